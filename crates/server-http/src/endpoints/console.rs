//! Serves the files of the web console, unchanged except that comments are removed.
//!
//! The files contain no data, so they are public. The page loads everything it shows through the
//! ordinary API, with its user's token.

use super::openapi::tagged;
use crate::protocol::{Code, HttpResult, MOVED, Problem, status_only, with_headers};
use crate::state::App;
use hyper::header::{
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;

/// The file served at `/console`.
const PAGE: &str = "index.html";
/// The last three directives do not fall back to the first.
const POLICY: &str =
    "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../assets/console/", $name)))),*]
    };
}

/// Names and contents.
const FILES: &[(&str, &str)] = files![
    "api.js",
    "changes.js",
    "clock.js",
    "documents.js",
    "dom.js",
    "editing.js",
    "entity.js",
    "failures.js",
    "form.js",
    "health.js",
    "icon.svg",
    "index.html",
    "jobs.js",
    "json.js",
    "live.js",
    "main.js",
    "offer.js",
    "send.js",
    "snippets.js",
    "statistics.js",
    "style.css",
    "tasks.js",
    "tree.js",
    "views.js",
];

/// Removes comments that occupy whole lines. The lines are left empty, so that line
/// numbers in the browser match the source.
fn without_comments(script: &str) -> String {
    let (mut served, mut is_comment) = (String::new(), false);
    for line in script.lines() {
        let opens = line.trim_start().starts_with("/**");
        is_comment |= opens && line.find("*/").is_none_or(|end| end + 2 == line.len());
        served.push_str(if is_comment || line.trim_start().starts_with("// ") { "" } else { line });
        served.push('\n');
        is_comment &= !line.ends_with("*/");
    }
    served
}

/// `GET /console` and `GET /console/{file}`.
pub(crate) fn file(app: &App, name: Option<&str>, parts: &Parts) -> HttpResult {
    if !app.options.has_console {
        let detail = "the console is disabled; set console.enabled = true to enable it";
        return Err(Problem::new(Code::NotFound, detail));
    }
    // The page uses relative URLs so that a proxy can serve it under a prefix. They resolve
    // correctly only from `/console`.
    if matches!(name, Some("" | PAGE)) {
        return Ok(with_headers(status_only(MOVED), [(LOCATION, "../console")]));
    }
    let name = name.unwrap_or(PAGE);
    let found = FILES.iter().find(|(known, _)| *known == name);
    let (_, text) =
        found.ok_or_else(|| Problem::new(Code::NotFound, "the console has no such file"))?;
    let media = match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    };
    let is_code = name.ends_with(".js") || name.ends_with(".css");
    let text = if is_code { without_comments(text) } else { (*text).to_owned() };
    let headers = [
        (CONTENT_TYPE, media),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    Ok(with_headers(tagged(text.into_bytes(), parts), headers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comments_with_lines_of_their_own_are_left_out() {
        for (script, expected) in [
            ("/** a */\nb\n", "\nb\n"),
            ("  // a\nb // c\n", "\nb // c\n"),
            ("  /**\n   * a\n   */\n  b\n", "\n\n\n  b\n"),
            ("/** a */ (b)\nc\n", "/** a */ (b)\nc\n"),
            ("/** a */ b /** c */\nd /** e */\n", "/** a */ b /** c */\nd /** e */\n"),
        ] {
            assert_eq!(without_comments(script), expected, "{script}");
        }
    }
}
