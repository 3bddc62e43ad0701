//! The body of a batch, and whether a response acknowledges it.
//!
//! Some receivers report an error inside a 2xx response. A reason quotes only their numeric codes,
//! because it is stored, and their messages may quote events.

use crate::feed::Delivered;
use quokka_core::json::write_string;
use quokka_platform::calls::{Body, Reply};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A bridge's response has an entry for each record, and must fit the 64 KiB that are read.
const KAFKA_RECORDS_MAX: usize = 500;

/// How a delivery encodes a batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Format {
    /// An object with the array `events`.
    #[default]
    Json,
    /// JSON Lines, with one event on each line.
    Jsonl,
    /// The `records` of a Kafka HTTP bridge, keyed by entity.
    Kafka,
}

impl Format {
    pub(super) fn content_type(self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::Jsonl => "application/x-ndjson",
            Format::Kafka => "application/vnd.kafka.json.v2+json",
        }
    }

    pub(super) fn events_max(self) -> usize {
        if self == Format::Kafka { KAFKA_RECORDS_MAX } else { usize::MAX }
    }

    pub(super) fn body(self, events: &[Delivered]) -> String {
        let (start, separator, end) = match self {
            Format::Json => ("{\"events\":[", ",", "]}"),
            Format::Jsonl => ("", "\n", "\n"),
            Format::Kafka => ("{\"records\":[{", "},{", "}]}"),
        };
        let mut body = String::new();
        for (number, Delivered { entry, .. }) in events.iter().enumerate() {
            body.push_str(if number == 0 { start } else { separator });
            if self == Format::Kafka {
                let key = format!("{}/{}", entry.partition.entity_type, entry.event().entity_id);
                body.push_str("\"key\":");
                write_string(&mut body, &key);
                body.push_str(",\"value\":");
            }
            entry.write(&mut body);
        }
        body + end
    }

    /// Fails with a reason unless the response acknowledges the whole batch.
    pub(super) fn check(self, Reply { status, body, .. }: &Reply) -> Result<(), String> {
        if !(200..300).contains(status) {
            return Err(format!("status {status}"));
        }
        self.error_in(body).map_or(Ok(()), |error| Err(format!("status {status}, but {error}")))
    }

    fn error_in(self, body: &Body) -> Option<String> {
        let Body::Whole(bytes) = body else {
            return (self != Format::Json).then(|| "the response is incomplete or too long".into());
        };
        // Confluent's v3 API responds with one value for each value of the request.
        let values = serde_json::Deserializer::from_slice(bytes).into_iter::<Value>();
        let values: Vec<Value> = values.map_while(Result::ok).collect();
        let mut codes = values.iter().filter_map(|value| value["error_code"].as_u64());
        if let Some(code) = codes.find(|code| *code >= 400) {
            return Some(format!("the response has error_code {code}"));
        }
        match self {
            Format::Json => None,
            Format::Jsonl => {
                let has_exception = String::from_utf8_lossy(bytes).contains("DB::Exception");
                (has_exception || values.iter().any(reports_error))
                    .then(|| "the response reports an error".into())
            }
            Format::Kafka => error_in_offsets(values.first().unwrap_or(&Value::Null)),
        }
    }
}

fn reports_error(value: &Value) -> bool {
    ["error", "errors", "exception"].into_iter().any(|name| match &value[name] {
        Value::Null => false,
        Value::Bool(is_set) => *is_set,
        Value::Number(count) => count.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    })
}

/// The entries are not counted, because a bridge may return one for each partition.
fn error_in_offsets(response: &Value) -> Option<String> {
    let Some(offsets) = response["offsets"].as_array().filter(|all| !all.is_empty()) else {
        return Some("the response has no offsets; use the bridge's synchronous v2 API".into());
    };
    offsets.iter().find_map(|record| match record["error_code"].as_i64() {
        None | Some(0) if record["offset"].is_number() && !reports_error(record) => None,
        None | Some(0) => Some("a record was not stored".into()),
        Some(code) => Some(format!("a record has error_code {code}")),
    })
}

#[cfg(test)]
mod tests {
    use super::Format::*;
    use super::*;

    fn check(format: Format, body: Body) -> Result<(), String> {
        format.check(&Reply { status: 200, retry_after: None, body })
    }

    #[test]
    fn an_error_inside_a_success_is_a_failure_that_quotes_no_message() {
        let v3 = r#"{"error_code":400,"message":"secret"}"#;
        for (format, body, reason) in [
            (Json, v3, "error_code 400"),
            (Kafka, v3, "error_code 400"),
            (Jsonl, &format!("{{\"error_code\":200}}\r\n{v3}"), "error_code 400"),
            (Jsonl, "Code: 27. DB::Exception: secret", "reports an error"),
            (Jsonl, r#"{"exception":"secret"}"#, "reports an error"),
            (Jsonl, r#"{"errors":true}"#, "reports an error"),
            (Kafka, "", "no offsets"),
            (Kafka, r#"{"offsets":[]}"#, "no offsets"),
            (Kafka, r#"{"offsets":[{"offset":1},{"error_code":404}]}"#, "error_code 404"),
            (Kafka, r#"{"offsets":[{"offset":-1,"error_code":2}]}"#, "error_code 2"),
            (Kafka, r#"{"offsets":[{"offset":null,"error":"secret"}]}"#, "not stored"),
            (Kafka, r#"{"offsets":[null]}"#, "not stored"),
        ] {
            let error = check(format, Body::Whole(body.into())).unwrap_err();
            assert!(error.contains(reason) && !error.contains("secret"), "{body}: {error}");
        }
        assert!(check(Jsonl, Body::Broken).is_err() && check(Kafka, Body::Cut(vec![])).is_err());
    }

    #[test]
    fn acknowledgements_are_recognized() {
        for (format, body) in [
            (Json, r#"{"error":"its own business","error_code":0}"#),
            (Jsonl, ""),
            (Jsonl, "Ok.\n"),
            (Jsonl, r#"{"error":null,"errors":[]}"#),
            (Kafka, r#"{"offsets":[{"partition":2,"offset":0}]}"#),
            (Kafka, r#"{"offsets":[{"partition":2,"offset":0,"error_code":null,"error":null}]}"#),
        ] {
            assert_eq!(check(format, Body::Whole(body.into())), Ok(()), "{body}");
        }
        assert_eq!(check(Json, Body::Broken), Ok(()));
    }
}
