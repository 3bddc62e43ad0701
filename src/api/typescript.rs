//! The client for TypeScript.

use super::Declared;
use super::model::{Record, Type};
use serde_json::Value;

/// The largest integer that a `number` tells from its neighbours.
const NUMBER_MAX: u64 = (1 << 53) - 1;

/// The names and texts of its files.
pub fn files(_declared: &Declared) -> Vec<(&'static str, String)> {
    Vec::new()
}

/// The TypeScript for a type. It names records only, so that none of them can hide what it means.
pub fn type_of(holds: &Type) -> String {
    match holds {
        Type::Any => "unknown".to_owned(),
        Type::Null => "null".to_owned(),
        Type::Boolean => "boolean".to_owned(),
        Type::Text => "string".to_owned(),
        Type::Number | Type::Integer => "number".to_owned(),
        Type::Int64 | Type::Uint64 => "bigint".to_owned(),
        Type::Literal(Value::String(text)) => quoted(text),
        Type::Literal(value) => {
            let size = value.as_i64().map(i64::unsigned_abs).or(value.as_u64());
            if size > Some(NUMBER_MAX) { format!("{value}n") } else { value.to_string() }
        }
        Type::List(item) if item.options().len() > 1 => format!("({})[]", type_of(item)),
        Type::List(item) => format!("{}[]", type_of(item)),
        Type::Map(value) => format!("{{ [key: string]: {} }}", type_of(value)),
        Type::Record(name) => name.clone(),
        Type::Choice(options) => distinct(options.iter().map(type_of)).join(" | "),
    }
}

/// An exported interface with its comments, ending in a newline.
pub fn record(record: &Record) -> String {
    let mut text = comment(record.description.as_deref(), "");
    text += &format!("export interface {} {{\n", record.name);
    for member in &record.members {
        text += &comment(member.description.as_deref(), "  ");
        let mark = if member.is_required { "" } else { "?" };
        text += &format!("  {}{mark}: {};\n", key(&member.name), type_of(&member.holds));
    }
    if let Some(others) = &record.others {
        // TypeScript demands that this covers the named members, too.
        let named = record.members.iter().map(|member| member.holds.clone());
        let all = Type::choice(std::iter::once(others.clone()).chain(named));
        let or_absent = if all == Type::Any { "" } else { " | undefined" };
        text += &format!("  [key: string]: {}{or_absent};\n", type_of(&all));
    } else if record.members.is_empty() {
        text += "  [key: string]: never;\n";
    }
    text + "}\n"
}

/// The name of a property, quoted where it has to be. A method named `new` would be a constructor.
pub fn key(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_' || one == '$');
    if is_plain && name != "new" { name.to_owned() } else { quoted(name) }
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string().replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}

fn comment(text: Option<&str>, indent: &str) -> String {
    let text = text.unwrap_or_default().replace("*/", "*\\/");
    let is_unprintable = |one: char| one.is_control() || matches!(one, '\u{2028}' | '\u{2029}');
    let lines: Vec<String> =
        text.trim().lines().map(|line| line.replace(is_unprintable, " ")).collect();
    match lines.as_slice() {
        [] => String::new(),
        [line] => format!("{indent}/** {line} */\n"),
        lines => {
            let mut text = format!("{indent}/**\n");
            for line in lines {
                text += format!("{indent} * {line}").trim_end();
                text += "\n";
            }
            format!("{text}{indent} */\n")
        }
    }
}

fn distinct(texts: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut found = Vec::new();
    for text in texts {
        if !found.contains(&text) {
            found.push(text);
        }
    }
    found
}
