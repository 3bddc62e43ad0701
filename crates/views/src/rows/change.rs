//! Parses and validates the row changes that `map` returns for an event.
//!
//! The reasons for failures are logged, where erasure cannot reach them, so they quote no values.

use crate::definition::Definition;
use crate::definition::sums::SUMMED_MAX;
use crate::definition::value::Value;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The longest key, in characters.
pub(crate) const KEY_MAX: usize = 512;
/// The longest string in an indexed column, in characters.
pub const INDEXED_MAX: usize = 255;
/// The most bytes that one event may write to one row.
const BYTES_MAX: usize = 4 << 20;

/// One change of one row.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    /// The row's key.
    pub key: String,
    /// The columns to set, by position, or `None` to delete the row.
    pub set: Option<Vec<(usize, Value)>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReturnedChange<'a> {
    key: String,
    #[serde(borrow, default)]
    set: Option<BTreeMap<String, &'a RawValue>>,
    #[serde(default)]
    delete: bool,
}

/// Reads what `map` returned: null, one change, or an array of them.
pub(crate) fn read(returned: &str, definition: &Definition) -> Result<Vec<Change>, String> {
    let wrong = |error: serde_json::Error| {
        let text = error.to_string();
        // What was found comes before what was expected.
        let expected = &text[text.rfind("expected ").unwrap_or(0)..];
        let reason = expected.split(" at line ").next().unwrap_or_default();
        format!(
            "map returned an invalid change ({reason}); return {{ key, set }}, \
             {{ key, delete: true }}, an array of those, or null"
        )
    };
    let changes: Vec<ReturnedChange<'_>> = match returned.as_bytes().first() {
        Some(b'n') => return Ok(Vec::new()),
        Some(b'[') => serde_json::from_str(returned).map_err(wrong)?,
        _ => vec![serde_json::from_str(returned).map_err(wrong)?],
    };
    changes.into_iter().map(|returned| check(returned, definition)).collect()
}

fn check(
    ReturnedChange { key, set, delete }: ReturnedChange<'_>,
    definition: &Definition,
) -> Result<Change, String> {
    check_key(&key)?;
    let set = match (set, delete) {
        (None, true) => None,
        (Some(set), false) => {
            if set.values().map(|text| text.get().len()).sum::<usize>() > BYTES_MAX {
                return Err(format!("a change sets more than {BYTES_MAX} bytes"));
            }
            let names = definition.columns.keys().enumerate().filter(|_| definition.replace);
            let omitted = names.filter(|(_, name)| !set.contains_key(*name));
            let given = set.iter().map(|(name, json)| value(name, json.get(), definition));
            let all = given.chain(omitted.map(|(column, _)| Ok((column, Value::Null))));
            Some(all.collect::<Result<_, String>>()?)
        }
        _ => return Err("a change must have either set or delete: true".into()),
    };
    Ok(Change { key, set })
}

/// Checks that a string is a valid row key.
pub fn check_key(key: &str) -> Result<(), String> {
    let length = key.chars().count();
    if (1..=KEY_MAX).contains(&length) {
        Ok(())
    } else {
        Err(format!("a key must have 1 to {KEY_MAX} characters; this one has {length}"))
    }
}

fn value(name: &str, json: &str, definition: &Definition) -> Result<(usize, Value), String> {
    let (column, kind) = definition.column(name).ok_or_else(|| definition.no_column(name))?;
    let value = kind
        .from_json(json)
        .map_err(|expected| format!("the column {name:?} expects {expected}"))?;
    check_limits(name, &value, definition).map(|()| (column, value))
}

/// Fails if a value is too large for an index or a total of its column.
pub(crate) fn check_limits(
    name: &str,
    value: &Value,
    definition: &Definition,
) -> Result<(), String> {
    let is_long = |text: &str| text.len() > INDEXED_MAX && text.chars().count() > INDEXED_MAX;
    match value {
        Value::Text(text) if is_long(text) && definition.is_bounded(name) => Err(format!(
            "an index or a total has the column {name:?}, so it allows at most {INDEXED_MAX} \
             characters"
        )),
        Value::Number(number) if number.abs() >= SUMMED_MAX && definition.is_summed(name) => {
            Err(format!(
                "a total sums the column {name:?}, so it allows only numbers below {SUMMED_MAX:e}"
            ))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_results_are_parsed_or_reported_as_invalid() {
        let text = r#"{"from":["a"],"columns":{"s":"string","i":"integer","t":"time","owner":"string"},"indexes":[["s"]]}"#;
        let definition: Definition = serde_json::from_str(text).unwrap();
        let long = format!(r#"{{"key":"k","set":{{"s":"{}"}}}}"#, "x".repeat(256));
        for (returned, expected) in [
            ("null", Ok(0)),
            ("[]", Ok(0)),
            (r#"{"key":"k","delete":true}"#, Ok(1)),
            (r#"[{"key":"k","set":{}},{"key":"l","set":{"i":5,"s":null}}]"#, Ok(2)),
            ("5", Err("an invalid change")),
            ("false", Err("an invalid change")),
            (r#"{"key":5,"set":{}}"#, Err("an invalid change")),
            (r#"{"key":"","set":{}}"#, Err("a key must have 1 to 512 characters")),
            (r#"{"key":"k"}"#, Err("either set or delete")),
            (r#"{"key":"k","set":{"x":1}}"#, Err("no column \"x\"")),
            (r#"{"key":"k","set":{"onwer":1}}"#, Err("\"onwer\"; did you mean \"owner\"?")),
            (r#"{"key":"k","set":{"i":1.5}}"#, Err("expects an integer")),
            (r#"{"key":"k","set":{"t":"tomorrow"}}"#, Err("expects an RFC 3339 time")),
            (&long, Err("at most 255 characters")),
        ] {
            match (read(returned, &definition), expected) {
                (Ok(changes), Ok(count)) => assert_eq!(changes.len(), count, "{returned}"),
                (Err(reason), Err(part)) => assert!(reason.contains(part), "{returned}: {reason}"),
                (read, _) => panic!("{returned}: {read:?}"),
            }
        }
        let set = read(r#"{"key":"l","set":{"s":null,"i":5}}"#, &definition).unwrap();
        assert_eq!(
            set,
            [Change { key: "l".into(), set: Some(vec![(0, Value::Integer(5)), (2, Value::Null)]) }]
        );
    }

    #[test]
    fn a_reason_quotes_no_value() {
        let text = r#"{"from":["a"],"columns":{"i":"integer"}}"#;
        let definition: Definition = serde_json::from_str(text).unwrap();
        let large = format!(r#"{{"key":"secret","set":{{"i":"{}"}}}}"#, "x".repeat(BYTES_MAX));
        for returned in [
            r#""secret at line 1, expected secret""#,
            r#"{"secret":1}"#,
            r#"{"key":"secret"}"#,
            r#"{"key":"k","set":"secret"}"#,
            r#"{"key":"k","delete":"secret"}"#,
            r#"{"key":"k","set":{"i":"secret"}}"#,
            large.as_str(),
        ] {
            let reason = read(returned, &definition).unwrap_err();
            assert!(!reason.contains("secret"), "{reason}");
        }
    }
}
