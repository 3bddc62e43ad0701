//! What each difference between two sets of modules means for callers.

use super::keywords::Effect;
use super::schemas::{Difference, differences};
use crate::declared::{Declared, DeclaredCommand, DeclaredEntity};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Why an answer cannot even get narrower.
const RETRY: &str = "a retry gets its first answer in the old shape";

/// What a change means for callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Those that kept to what was declared go on working.
    Safe,
    /// That depends on what they do, or on more than can be read from the schemas.
    Undecided,
    /// Some that kept to it may fail.
    Breaks,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Verdict::Safe => "safe",
            Verdict::Undecided => "cannot tell",
            Verdict::Breaks => "breaks callers",
        })
    }
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Where it is and what, such as `account.close: new`.
    pub words: String,
    /// What it means.
    pub verdict: Verdict,
}

/// What a schema is for.
#[derive(Clone, Copy)]
enum Use {
    /// Callers send such values.
    Sent,
    /// They read such values, which are always of the modules in force.
    Read,
    /// They read such values, which may be of any modules that were ever in force.
    Recorded,
}

/// All changes from the modules that are served to new ones.
pub fn between(served: &Declared, new: &Declared) -> Vec<Change> {
    let mut changes = Changes(Vec::new());
    for (name, old, new) in pairs(&served.entities, &new.entities) {
        match (old, new) {
            // It is retired already.
            (Some(old), None) if old.commands.is_empty() => {}
            (Some(old), Some(new)) => changes.entity(name, old, new),
            _ => changes.came_or_went(name, new.is_some()),
        }
    }
    for (name, old, new) in pairs(&served.views, &new.views) {
        let (Some(old), Some(new)) = (old, new) else {
            changes.came_or_went(&format!("view {name}"), new.is_some());
            continue;
        };
        for (column, old, new) in pairs(old, new) {
            let of = &format!("view {name}, column {column}");
            match (old, new) {
                (Some(old), Some(new)) if old == new => {}
                (Some(old), Some(new)) => {
                    changes.add(of, &format!("is {new} now, was {old}"), Verdict::Breaks);
                }
                _ => changes.came_or_went(of, new.is_some()),
            }
        }
    }
    changes.0
}

/// All names of both, with what each has under it.
fn pairs<'m, T>(
    old: &'m BTreeMap<String, T>,
    new: &'m BTreeMap<String, T>,
) -> impl Iterator<Item = (&'m String, Option<&'m T>, Option<&'m T>)> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    names.into_iter().map(|name| (name, old.get(name), new.get(name)))
}

struct Changes(Vec<Change>);

impl Changes {
    fn add(&mut self, of: &str, words: &str, verdict: Verdict) {
        self.0.push(Change { words: format!("{of}: {words}"), verdict });
    }

    fn came_or_went(&mut self, of: &str, is_there: bool) {
        match is_there {
            true => self.add(of, "new", Verdict::Safe),
            false => self.add(of, "removed", Verdict::Breaks),
        }
    }

    fn entity(&mut self, name: &str, old: &DeclaredEntity, new: &DeclaredEntity) {
        // A retired type is read with ids of any length, whatever it allowed.
        if old.id_max != new.id_max && !old.commands.is_empty() {
            let words = format!("ids have up to {} characters, had {}", new.id_max, old.id_max);
            let verdict = if new.id_max > old.id_max { Verdict::Safe } else { Verdict::Breaks };
            self.add(name, &words, verdict);
        }
        self.schema(name, "the state", (old.state.as_ref(), new.state.as_ref()), Use::Read);
        for (command, old, new) in pairs(&old.commands, &new.commands) {
            let of = &format!("{name}.{command}");
            match (old, new) {
                (Some(old), Some(new)) => self.command(of, old, new),
                _ => self.came_or_went(of, new.is_some()),
            }
        }
    }

    fn command(&mut self, of: &str, old: &DeclaredCommand, new: &DeclaredCommand) {
        for (did, does, which, problem) in [
            (old.is_for_new, new.is_for_new, "are missing", "entity-not-found"),
            (old.is_for_existing, new.is_for_existing, "exist", "entity-exists"),
        ] {
            if did && !does {
                self.add(of, &format!("no longer takes entities that {which}"), Verdict::Breaks);
            } else if does && !did {
                let words = format!("takes entities that {which}; callers may rely on `{problem}`");
                self.add(of, &words, Verdict::Undecided);
            }
        }
        match (old.reads, new.reads) {
            (false, true) => self.add(of, "only reads now, and records nothing", Verdict::Breaks),
            (true, false) => self.add(of, "no longer only reads", Verdict::Breaks),
            _ => {}
        }
        let answers = if old.reads { Use::Read } else { Use::Recorded };
        self.schema(of, "the request", (old.request.as_ref(), new.request.as_ref()), Use::Sent);
        self.schema(of, "the response", (old.response.as_ref(), new.response.as_ref()), answers);
        match (&old.rejects, &new.rejects) {
            (None, None) => {}
            (Some(_), None) => self.add(of, "no longer declares its rejections", Verdict::Breaks),
            (None, Some(_)) if old.reads => self.add(of, "declares its rejections", Verdict::Safe),
            (None, Some(_)) => {
                let words = "declares its rejections; recorded ones may be others";
                self.add(of, words, Verdict::Undecided);
            }
            (Some(old), Some(new)) => self.rejects(of, old, new, answers),
        }
    }

    fn rejects(
        &mut self,
        of: &str,
        old: &BTreeMap<String, Value>,
        new: &BTreeMap<String, Value>,
        used: Use,
    ) {
        for (code, old, new) in pairs(old, new) {
            let gone = format!("no longer rejects with `{code}`");
            match (old, new, used) {
                (None, ..) => self.add(of, &format!("can reject with `{code}`"), Verdict::Breaks),
                (_, None, Use::Recorded) => {
                    self.add(of, &format!("{gone}, which a retry still hears"), Verdict::Breaks);
                }
                (_, None, Use::Read | Use::Sent) => self.add(of, &gone, Verdict::Safe),
                _ => self.schema(of, &format!("the rejection `{code}`"), (old, new), used),
            }
        }
    }

    fn schema(&mut self, of: &str, what: &str, both: (Option<&Value>, Option<&Value>), used: Use) {
        let anything = &Value::Bool(true);
        let (old, new) = (both.0.unwrap_or(anything), both.1.unwrap_or(anything));
        for Difference { place, effect, words } in differences(old, new) {
            let (verdict, why) = match (both.0, used) {
                (None, Use::Recorded) => (Verdict::Undecided, "recorded answers may not fit it"),
                _ => judge(effect, used),
            };
            let place = if place.is_empty() { place } else { format!("`{place}` of ") };
            let why = if why.is_empty() { String::new() } else { format!("; {why}") };
            self.add(of, &format!("{place}{what} {words}{why}"), verdict);
        }
    }
}

/// The verdict, and its reason where that is not plain.
fn judge(effect: Effect, used: Use) -> (Verdict, &'static str) {
    use Effect::{
        Added, Demanded, Named, Narrower, Opened, Other, Removed, Unknown, Unnamed, Wider,
    };
    match (effect, used) {
        (Unknown, _) => (Verdict::Undecided, ""),
        (Named, Use::Sent) => (Verdict::Undecided, "callers could send anything under that name"),
        (Unnamed, Use::Sent) => (Verdict::Undecided, "it is still taken, and perhaps ignored"),
        (Added | Opened, _) | (Named, Use::Read | Use::Recorded) => (Verdict::Safe, ""),
        (Wider, Use::Sent) | (Narrower | Demanded, Use::Read) => (Verdict::Safe, ""),
        (Narrower | Demanded, Use::Recorded) => (Verdict::Breaks, RETRY),
        (Narrower | Demanded, Use::Sent) | (Other | Removed, _) => (Verdict::Breaks, ""),
        (Wider | Unnamed, Use::Read | Use::Recorded) => (Verdict::Breaks, ""),
    }
}
