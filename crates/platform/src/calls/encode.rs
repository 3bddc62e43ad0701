//! Encodes the query and the body of a call.

use quokka_core::Json;
use quokka_core::tasks::is_form;
use serde_json::{Map, Value};
use url::form_urlencoded::Serializer;

/// The most bytes of a form. Each nested value repeats the names above it, so a form can be far
/// larger than its JSON.
const FORM_BYTES_MAX: usize = 1 << 20;

/// What becomes of a field that is `null`.
#[derive(Clone, Copy, PartialEq)]
enum Nulls {
    Empty,
    Omitted,
}

/// `body` is JSON, and is sent as that unless the type says otherwise.
pub(super) fn encode(content_type: &str, body: &str) -> Result<String, &'static str> {
    let media_type = content_type.split(';').next().unwrap_or_default().to_ascii_lowercase();
    if media_type.contains("json") {
        return Ok(body.to_owned());
    }
    let is_form = is_form(content_type);
    match serde_json::from_str(body) {
        Ok(Value::String(text)) => Ok(text),
        Ok(Value::Null) if is_form => Ok(String::new()),
        Ok(Value::Object(fields)) if is_form => join(&fields, Nulls::Empty),
        _ if is_form => Err("the body of a form must be an object or a string"),
        _ => Ok(body.to_owned()),
    }
}

/// Encodes the option `form` or `query`.
pub(super) fn form(object: &Json) -> Result<String, &'static str> {
    join(&object.parse().map_err(|_| "the form is nested too deeply")?, Nulls::Omitted)
}

fn join(fields: &Map<String, Value>, nulls: Nulls) -> Result<String, &'static str> {
    let mut form = String::new();
    fields.iter().try_for_each(|(name, value)| append(&mut form, name, value, nulls))?;
    Ok(form)
}

/// Nested values get names such as `items[0][price]`.
fn append(form: &mut String, name: &str, value: &Value, nulls: Nulls) -> Result<(), &'static str> {
    let mut nested = |key: &str, value| append(form, &format!("{name}[{key}]"), value, nulls);
    let text = match value {
        Value::Object(fields) => return fields.iter().try_for_each(|(key, it)| nested(key, it)),
        Value::Array(items) => {
            return items.iter().enumerate().try_for_each(|(at, it)| nested(&at.to_string(), it));
        }
        Value::String(text) => text.clone(),
        Value::Null if nulls == Nulls::Omitted => return Ok(()),
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    };
    Serializer::for_suffix(&mut *form, 0).append_pair(name, &text);
    if form.len() > FORM_BYTES_MAX { Err("the form would be larger than 1 MiB") } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";

    #[test]
    fn a_body_is_sent_as_its_content_type_says() {
        for (content_type, body, sent) in [
            ("application/json", r#""a=1""#, r#""a=1""#),
            ("application/vnd.api+json", r#""a""#, r#""a""#),
            ("text/xml", r#""<a b=\"c\"/>""#, r#"<a b="c"/>"#),
            ("text/plain", r#"{"a":1}"#, r#"{"a":1}"#),
            (FORM, r#""amount=100&currency=eur""#, "amount=100&currency=eur"),
            (FORM, "null", ""),
            (
                FORM,
                r#"{"a":9007199254740993,"b":"x &y","c":null}"#,
                "a=9007199254740993&b=x+%26y&c=",
            ),
            (FORM, r#"{"items":[{"ok":true}]}"#, "items%5B0%5D%5Bok%5D=true"),
        ] {
            assert_eq!(encode(content_type, body).as_deref(), Ok(sent));
        }
        assert!(encode(FORM, "[1]").is_err());
    }

    #[test]
    fn a_form_is_bounded_while_it_is_built() {
        let body = format!(r#"{{"{}":[{}0]}}"#, "n".repeat(30_000), "0,".repeat(15_000));
        assert_eq!(encode(FORM, &body), Err("the form would be larger than 1 MiB"));
    }
}
