//! Predicts the callees of a transaction from those of recent runs of its command. A group starts
//! with them, which saves fetching them. One that is not cached is read ahead if it probably
//! exists, and is otherwise assumed to be new. A wrong prediction only costs performance. TPC-C
//! runs about 1.1 times as fast with the predictions, and 1.5 times just after a restart.
//!
//! Ids that come from states follow no pattern. A transaction that has many callees is expected to
//! use those of its last run on the same entity, if that used mostly those of the run before.

use super::id_pattern::{IdPattern, IdSources};
use crate::partition::bundle::address::Expect;
use crate::partition::bundle::request::RootCommand;
use crate::partition::command::Command;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use quokka_core::{EntityId, EntityKey};
use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The maximum number of patterns per command, and of predicted entities per transaction.
const PATTERNS_MAX: usize = 32;
const ENTITIES_MAX: usize = 128;
/// A score rises by `GAIN` in a run that uses most of the pattern's entities, and otherwise falls
/// by 1. So it grows if more than a quarter of the runs do.
const GAIN: u8 = 3;
const SCORE_MAX: u8 = 30;
/// The score from which a pattern is used for predictions.
const RELIABLE_MIN: u8 = 6;
/// How many runs are remembered, and the numbers of callees with which they are.
const RUNS_MAX: usize = 128;
const MANY: RangeInclusive<usize> = 16..=1000;

/// How to find some callees, and whether they exist before the transaction.
type Pattern = (IdPattern, Expect);

pub(crate) struct Callees {
    learned: Mutex<HashMap<RootCommand, Learned>>,
    last_runs: Cache<(RootCommand, EntityId), Arc<LastRun>>,
}

struct LastRun {
    callees: HashSet<EntityKey>,
    is_repeated: bool,
}

impl Default for Callees {
    fn default() -> Callees {
        Callees { learned: Mutex::default(), last_runs: Cache::new(RUNS_MAX) }
    }
}

#[derive(Default)]
struct Learned {
    scores: Vec<(Pattern, u8)>,
    reliable: Arc<[Pattern]>,
    /// Where the search for new patterns continues.
    next: usize,
}

impl Callees {
    /// Learns from the entities that one run has used.
    pub(crate) fn note(&self, name: RootCommand, command: &Command, used: &[(&EntityKey, Expect)]) {
        let sources = IdSources::of(command, !used.is_empty());
        self.learned.lock().entry(name.clone()).or_default().note(&sources, used);
        let root = (name, command.entity_id.clone());
        let before = self.last_runs.remove(&root);
        if MANY.contains(&used.len()) {
            let existing = used.iter().filter(|(_, expect)| *expect == Expect::Existing);
            let callees: HashSet<EntityKey> = existing.map(|(key, _)| (*key).clone()).collect();
            let again = before.map_or(0, |(_, run)| run.callees.intersection(&callees).count());
            let is_repeated = again * 2 > callees.len();
            self.last_runs.insert(root, Arc::new(LastRun { callees, is_repeated }));
        }
    }

    /// The entities that a transaction will probably use.
    pub(crate) fn expected(
        &self,
        name: &RootCommand,
        command: &Command,
    ) -> Vec<(EntityKey, Expect)> {
        let Some(patterns) = self.learned.lock().get(name).map(|it| it.reliable.clone()) else {
            return Vec::new();
        };
        let sources = IdSources::of(command, patterns.iter().any(|(ids, _)| ids.needs_request()));
        let keys =
            patterns.iter().flat_map(|(ids, expect)| ids.keys(&sources).map(|key| (key, *expect)));
        let last = self.last_runs.get(&(name.clone(), command.entity_id.clone()));
        let again = last.iter().filter(|run| run.is_repeated).flat_map(|run| &run.callees);
        keys.take(ENTITIES_MAX).chain(again.map(|key| (key.clone(), Expect::Existing))).collect()
    }
}

impl Learned {
    fn note(&mut self, sources: &IdSources, used: &[(&EntityKey, Expect)]) {
        let all: HashMap<&EntityKey, Expect> = used.iter().copied().collect();
        let mut explained = HashSet::new();
        self.scores.retain_mut(|((ids, expect), score)| {
            let (hits, misses): (Vec<_>, Vec<_>) =
                ids.keys(sources).partition(|key| all.get(key) == Some(expect));
            if hits.len() > misses.len() {
                *score = (*score + GAIN).min(SCORE_MAX);
                explained.extend(hits);
            } else {
                *score -= 1;
            }
            *score > 0
        });
        // Round-robin, so that unpredictable ids cannot keep out those after them.
        for _ in 0..used.len() {
            if self.scores.len() == PATTERNS_MAX {
                break;
            }
            self.next = (self.next + 1) % used.len();
            let (key, expect) = used[self.next];
            if explained.contains(key) {
                continue;
            }
            let pattern = (IdPattern::explaining(key, sources), expect);
            if self.scores.iter().all(|(known, _)| *known != pattern) {
                self.scores.push((pattern, GAIN));
            }
        }
        let reliable = self.scores.iter().filter(|(_, score)| *score >= RELIABLE_MIN);
        self.reliable = reliable.map(|(pattern, _)| pattern.clone()).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::simulation::{account, command};
    use quokka_core::{CommandName, EntityId, Json};
    use serde_json::{Value, json};

    fn name() -> RootCommand {
        (account(), CommandName::trusted("pay"))
    }

    fn pay(root: &str, request: &Value) -> Command {
        Command { request: Json::from_serialize(request).unwrap(), ..command(root, "c", "pay") }
    }

    fn note(callees: &Callees, command: &Command, ids: &[String]) {
        let key =
            |id: &String| EntityKey { entity_type: account(), entity_id: EntityId::trusted(id) };
        let keys = Vec::from_iter(ids.iter().map(key));
        callees.note(
            name(),
            command,
            &Vec::from_iter(keys.iter().map(|key| (key, Expect::Existing))),
        );
    }

    fn expected(callees: &Callees, command: &Command) -> Vec<String> {
        let keys = callees.expected(&name(), command);
        let mut ids = Vec::from_iter(keys.iter().map(|(key, _)| key.entity_id.to_string()));
        ids.sort();
        ids
    }

    #[test]
    fn frequent_callees_are_found_among_many_others_and_forgotten() {
        let sizes = [14, 30, 31, 32, 50, 62].map(|others| (others, 100));
        for (others, runs) in sizes.into_iter().chain([(64, 200), (200, 200)]) {
            let (callees, command) = (Callees::default(), pay("a", &json!({})));
            for run in 0..runs {
                let mut ids = Vec::from_iter((0..others).map(|at| format!("payer{run}x{at}")));
                ids.extend(["rates", "shop"][..1 + run % 2].iter().map(|id| (*id).to_owned()));
                note(&callees, &command, &ids);
            }
            assert_eq!(expected(&callees, &command), ["rates", "shop"], "{others}");
            (0..SCORE_MAX).for_each(|_| note(&callees, &command, &[]));
            assert_eq!(expected(&callees, &command), [""; 0]);
        }
    }

    #[test]
    fn many_callees_are_expected_again_while_the_runs_on_an_entity_agree() {
        let callees = Callees::default();
        let run = |root: &str, first: usize, count: usize| {
            let ids = Vec::from_iter((first..first + count).map(|at| format!("line{at}")));
            note(&callees, &pay(root, &json!({})), &ids);
        };
        let expects = |root: &str, id: usize| {
            expected(&callees, &pay(root, &json!({}))).contains(&format!("line{id}"))
        };
        run("a", 0, 100);
        assert!(!expects("a", 99));
        run("a", 10, 100);
        assert!(expects("a", 109) && !expects("b", 109));
        run("a", 100, 100);
        assert!(!expects("a", 199));
        run("a", 100, 100);
        assert!(expects("a", 199));
        run("a", 100, 3);
        assert!(!expects("a", 199));
    }

    #[test]
    fn ids_are_predicted_from_the_root_and_the_request() {
        let callees = Callees::default();
        let order = |shop: usize, buyer: &str, [first, second]: [usize; 2]| {
            let lines = json!([{"sku": first, "count": 7}, {"sku": second, "count": 1}]);
            pay(&format!("s{shop}-till"), &json!({"buyer": buyer, "lines": lines}))
        };
        for run in 0..10 {
            // In two runs, the id of the shop happens to end with a count.
            let (buyer, skus) = (format!("b-{run}"), [run + 20, run + 100]);
            let mut ids = vec![format!("s{run}"), buyer.clone(), format!("receipt{}", run * run)];
            ids.extend(skus.map(|sku| format!("s{run}-stock_{sku}")));
            note(&callees, &order(run, &buyer, skus), &ids);
        }
        assert_eq!(
            expected(&callees, &order(77, "ann", [55, 66])),
            ["ann", "s77", "s77-stock_55", "s77-stock_66"]
        );
        let invalid = order(77, "not an id", [55, 55]);
        assert_eq!(expected(&callees, &invalid), ["s77", "s77-stock_55", "s77-stock_55"]);
    }
}
