//! Identifiers stay stable when a client is regenerated after names were added.

use super::names::{Scope, snake};
use super::{Declared, go, python, rust, typescript};
use serde_json::{Map, Value, json};

#[test]
fn identifiers_never_change_their_meaning() {
    let names = ["get", "get2", "payOut", "pay__out", "pay_out", "pay_out2", "pay_out_"];
    let mut meanings = std::collections::BTreeMap::new();
    let identifiers = |names: &[&str]| Scope::new(&["get"]).take_all(names, snake);
    for chosen in 0..1_u32 << names.len() {
        let is_chosen = |at: &usize| chosen & 1 << at != 0;
        let some: Vec<&str> = (0..names.len()).filter(is_chosen).map(|at| names[at]).collect();
        meanings.insert(chosen, identifiers(&some).into_iter().zip(some).collect::<Vec<_>>());
    }
    for (fewer, before) in &meanings {
        for (_, after) in meanings.iter().filter(|(more, _)| *more & fewer == *fewer) {
            for (identifier, name) in before {
                let is_taken_over = |(now, of): &(String, &str)| now == identifier && of != name;
                assert!(!after.iter().any(is_taken_over), "{before:?} became {after:?}");
            }
        }
    }
    assert_eq!(identifiers(&["get", "payOut"]), ["get2", "pay_out"]);
}

/// Declarations that use these names in every possible position.
fn declared(names: &[&str]) -> Declared {
    let each = |value: Value| -> Map<String, Value> {
        names.iter().map(|name| ((*name).to_owned(), value.clone())).collect()
    };
    let record = json!({"type": "object", "properties": each(json!({"enum": names}))});
    let command = json!({"request": record, "rejects": each(record.clone())});
    let entity = json!({"state": {"properties": each(record)}, "commands": each(command)});
    let views = each(each(json!("integer")).into());
    serde_json::from_value(json!({"entities": each(entity), "views": views})).unwrap()
}

#[test]
fn colliding_names_all_get_a_suffix_in_go_and_rust() {
    for files in [go::files, rust::files] {
        // Collects the suffixes that follow the shared spelling in identifiers.
        let endings = |names: &[&str]| {
            let (_, text) = files(&declared(names)).pop().unwrap();
            let mut endings = std::collections::BTreeSet::new();
            for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
                let code: String = line.split('"').step_by(2).collect();
                for spelling in ["PayOut", "pay_out", "PAY_OUT"] {
                    for rest in code.split(spelling).skip(1) {
                        let rest = rest.strip_prefix("View").unwrap_or(rest);
                        let digits = rest.chars().take_while(char::is_ascii_digit).take(4);
                        endings.insert(digits.collect::<String>());
                    }
                }
            }
            endings
        };
        assert!(endings(&["pay_out"]).contains(""));
        let both = endings(&["pay_out", "pay__out"]);
        assert!(both.iter().all(|number| number.len() == 4), "{both:?}");
    }
}

#[test]
fn queries_rename_nothing_and_are_not_views() {
    let names = ["a", "a_entities", "a_entity", "a_fields", "a_where", "entities", "query", "find"];
    let plain = declared(&names);
    let mut queryable = plain.clone();
    queryable.views.extend(names.map(|name| (format!("_{name}"), Default::default())));
    for files in [typescript::files, python::files, go::files, rust::files] {
        let [before, after] = [&plain, &queryable]
            .map(|declared| files(declared).into_iter().map(|(_, text)| text).collect::<String>());
        assert!(!after.contains("\"_a\""));
        // Every line stays, apart from those of the handles that gain their queries.
        let is_handle = |line: &&str| {
            ["Lookup", "EntityReader<", "entities["].iter().any(|word| line.contains(word))
        };
        let after: std::collections::BTreeSet<&str> = after.lines().collect();
        let lost = before.lines().filter(|line| !after.contains(line) && !is_handle(line));
        assert_eq!(lost.collect::<Vec<_>>(), [""; 0]);
    }
}
