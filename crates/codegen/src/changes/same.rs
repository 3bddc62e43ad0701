//! Whether two schemas demand the same in the same words, whatever they describe and wherever their
//! references lead through.

use crate::references::follow;
use quokka_handler::keywords::{NAMED, OTHER, holds_schemas};
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};
use std::ptr;

/// A chain of references that is longer goes round in circles.
const CHAIN_MAX: usize = 32;

/// The keywords of a schema that demand something.
pub fn demands(schema: &Value) -> BTreeSet<&str> {
    let all = schema.as_object().into_iter().flat_map(|all| all.keys().map(String::as_str));
    let is_known =
        |name: &&str| holds_schemas(name) || NAMED.contains(name) || OTHER.contains(name);
    let only_names = |name: &str| name.starts_with('$') && name != "$ref" || name == "definitions";
    all.filter(is_known).filter(|name| !only_names(name) && *name != "default").collect()
}

/// Whether all values fit.
pub fn takes_all(schema: &Value) -> bool {
    *schema != false && demands(schema).is_empty()
}

/// What a schema stands for that is only a reference; else itself.
pub fn resolved<'s>(whole: &'s Value, mut schema: &'s Value) -> &'s Value {
    for _ in 0..CHAIN_MAX {
        match follow(whole, &schema["$ref"]).filter(|_| demands(schema).len() == 1) {
            Some(target) => schema = target,
            None => break,
        }
    }
    schema
}

/// Two whole schemas, whose references are pointers.
#[derive(Clone, Copy)]
pub struct Wholes<'s> {
    pub old: &'s Value,
    pub new: &'s Value,
}

/// Pairs of parts that were met, so that schemas may refer to themselves.
pub type Met = HashSet<(*const Value, *const Value)>;

impl Wholes<'_> {
    /// Whether a part of each is the same.
    pub fn is_same(self, old: &Value, new: &Value) -> bool {
        self.same(old, new, &mut Met::new())
    }

    /// Whether a keyword of a part of each is.
    pub fn has_same(self, keyword: &str, old: &Value, new: &Value) -> bool {
        self.same_keyword(keyword, old, new, &mut Met::new())
    }

    fn same(self, old: &Value, new: &Value, met: &mut Met) -> bool {
        let (old, new) = (resolved(self.old, old), resolved(self.new, new));
        if !met.insert((ptr::from_ref(old), ptr::from_ref(new))) {
            return true;
        }
        if old.is_array() || new.is_array() || *old == false || *new == false {
            // The lists are those of `dependencies`.
            return old == new;
        }
        let keywords = demands(old);
        keywords == demands(new)
            && keywords.into_iter().all(|keyword| self.same_keyword(keyword, old, new, met))
    }

    fn same_keyword(self, keyword: &str, old: &Value, new: &Value, met: &mut Met) -> bool {
        let (Some(old), Some(new)) = (old.get(keyword), new.get(keyword)) else {
            return old.get(keyword) == new.get(keyword);
        };
        match (old, new) {
            _ if keyword == "$ref" => match (follow(self.old, old), follow(self.new, new)) {
                (Some(old), Some(new)) => self.same(old, new, met),
                _ => old == new,
            },
            (Value::Array(old), Value::Array(new)) if holds_schemas(keyword) => {
                old.len() == new.len() && old.iter().zip(new).all(|(a, b)| self.same(a, b, met))
            }
            _ if holds_schemas(keyword) => self.same(old, new, met),
            (Value::Object(old), Value::Object(new)) if NAMED.contains(&keyword) => {
                old.len() == new.len()
                    && old
                        .iter()
                        .all(|(name, a)| new.get(name).is_some_and(|b| self.same(a, b, met)))
            }
            _ => old == new,
        }
    }
}
