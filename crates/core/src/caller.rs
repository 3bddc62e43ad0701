//! The `caller` field of an event: `{"claims":…,"roles":…,"subject":…}`.

use crate::Json;
use serde::Deserialize;

#[derive(Deserialize)]
struct Recorded {
    subject: String,
    #[serde(default)]
    roles: Vec<String>,
}

/// The caller's name, unless it was erased.
pub fn subject(caller: &Json) -> Option<String> {
    caller.parse::<Recorded>().ok().map(|it| it.subject).filter(|subject| !subject.is_empty())
}

/// What remains of an erased caller: its roles.
pub fn anonymous(caller: &Json) -> Json {
    let roles = caller.parse::<Recorded>().map(|it| it.roles).unwrap_or_default();
    Json::trusted(format!(r#"{{"claims":{{}},"roles":{},"subject":""}}"#, serde_json::json!(roles)))
}

/// Whether it is the result of [`anonymous`].
pub fn is_anonymous(caller: &Json) -> bool {
    caller.as_str().ends_with(r#""subject":""}"#)
}
