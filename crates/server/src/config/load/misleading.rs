//! Detects mistakes in URLs, paths and names that would silently point somewhere unintended, such
//! as to a new, empty database.
//!
//! A path that exists exactly as written is accepted, because it may already hold data.

use crate::config::units::{MASK, has_secret_path};
use figment::value::Value;
use std::path::Path;
use url::Url;

/// Calls `refuse` with the full key and the reason for each misleading string in a value.
pub(super) fn find(key: &str, value: &Value, refuse: &mut impl FnMut(&str, String)) {
    match value {
        Value::String(_, text) => {
            in_setting(key, text).into_iter().for_each(|why| refuse(key, why))
        }
        Value::Array(_, values) => values.iter().for_each(|value| find(key, value, refuse)),
        Value::Dict(_, members) => {
            members.iter().for_each(|(name, value)| find(&format!("{key}.{name}"), value, refuse));
        }
        _ => {}
    }
}

/// Explains why a setting is misleading. Never quotes the value, which may contain a password.
pub(super) fn in_setting(key: &str, text: &str) -> Option<String> {
    let unless_there = |path: &str| in_path(path).filter(|_| !Path::new(path).exists());
    if let Some(path) = sqlite_path(text) {
        return unless_there(path);
    }
    match key.rsplit('.').next()? {
        "level" if super::ranges::is_log_level(text) => None,
        "sha256" => None,
        "etcd_password" => invisible_character(text),
        "url" if has_secret_path(key) && text.ends_with(&format!("/{MASK}")) => Some(format!(
            "ends with {MASK}, the mask that `quokka config` prints: restore the real path"
        )),
        "url" if key == "archive.url" => in_url(text).or_else(|| in_archive_url(text.trim())),
        "url" | "replica_url" | "advertise" | "etcd" => in_url(text),
        "keys" if text.contains("://") => invisible_character(text.trim_ascii()),
        "path" | "url_file" | "replica_url_file" | "etcd_password_file" | "certificate" | "key"
        | "keys" | "ca" | "client_ca" | "headers_file" | "secret_file" => unless_there(text),
        _ => in_name(text),
    }
}

fn sqlite_path(url: &str) -> Option<&str> {
    url.strip_prefix("sqlite:").map(|path| path.strip_prefix("//").unwrap_or(path))
}

/// Explains why the name of a SQLite file is suspicious, even if the file exists.
pub(crate) fn in_sqlite_url(url: &str) -> Option<String> {
    in_path(sqlite_path(url)?)
}

/// Whether a character is invisible in a terminal or an editor.
pub(super) fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{a0}' | '\u{200b}' | '\u{202a}'..='\u{202e}' | '\u{feff}')
}

fn invisible_character(text: &str) -> Option<String> {
    text.chars().find_map(|character| match character {
        '\r' => Some("contains a carriage return, probably from a Windows line ending".into()),
        '\n' => Some("contains a line break".into()),
        char::REPLACEMENT_CHARACTER => Some("contains bytes that are not UTF-8".into()),
        _ if is_invisible(character) => {
            Some(format!("contains the invisible character U+{:04X}", u32::from(character)))
        }
        _ => None,
    })
}

fn in_name(text: &str) -> Option<String> {
    const QUOTES: [char; 4] = ['"', '\'', '“', '”'];
    if let Some(reason) = invisible_character(text) {
        Some(reason)
    } else if text.trim() != text {
        Some("begins or ends with a space".into())
    } else if text.starts_with(QUOTES) && text.ends_with(QUOTES) {
        Some("has quotes that would become part of the value".into())
    } else {
        None
    }
}

fn in_path(path: &str) -> Option<String> {
    let reason = if path.starts_with("~/") || path.starts_with("/~/") {
        "has a ~, which only a shell expands to the home directory"
    } else if path.contains("${") || path.split('/').any(|part| part.starts_with('$')) {
        "has an unexpanded variable"
    } else if path.split_once('?').is_some_and(|(_, rest)| rest.contains('=')) {
        "has parameters after a ?, which would become part of the file name"
    } else if path.contains(" #") {
        "has a comment after a #, which would become part of the file name"
    } else if path.starts_with("file:") {
        "has a file: URL instead of a path"
    } else {
        return in_name(path);
    };
    Some(reason.into())
}

fn in_url(text: &str) -> Option<String> {
    // URL parsers ignore surrounding whitespace.
    let text = text.trim_ascii();
    if let Some(reason) = in_name(text) {
        return Some(reason);
    }
    let (_, rest) = text.split_once("://")?;
    let (authority, behind) = rest.split_at(rest.find(['/', '?', '#'])?);
    let path = if behind.starts_with('/') { behind.split('?').next()? } else { behind };
    let is_cut_short = path.split_once('@').is_some_and(|(_, host)| host.contains(['/', ':', '.']))
        || (behind.contains('@') && Url::parse(text).is_err());
    if authority.contains(':') && is_cut_short {
        return Some(
            "has a password with unescaped characters: write @ as %40, # as %23, / as %2F, \
             ? as %3F and % as %25"
                .into(),
        );
    }
    behind
        .contains('#')
        .then(|| "has a #, and everything after it would be ignored: write it as %23".into())
}

fn in_archive_url(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    if url.port().is_some() {
        return Some("has a port after the bucket name: set the server in AWS_ENDPOINT".into());
    }
    let directory = url.to_file_path().ok().filter(|directory| !directory.exists())?;
    if !text.starts_with("file:/") || text.starts_with("file:///./") {
        return Some(format!("would resolve to {}: use an absolute path", directory.display()));
    }
    in_path(&directory.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misleading_values_are_reported() {
        for (key, text, expected) in [
            ("storage.url", "sqlite:q.sqlite\r", "carriage return"),
            ("storage.url", "sqlite: q.sqlite", "space"),
            ("storage.url", "sqlite:\"q.sqlite\"", "quotes"),
            ("storage.url", "sqlite:~/q.sqlite", "~"),
            ("storage.url", "sqlite://$HOME/q.sqlite", "variable"),
            ("storage.url", "sqlite:q.sqlite?mode=rwc", "parameters"),
            ("storage.url", "sqlite:q.sqlite # ours", "comment"),
            ("storage.url", "sqlite:file:q.sqlite", "file:"),
            ("storage.url", "sqlite:b\u{fffd}r.sqlite", "UTF-8"),
            ("storage.url", "mysql://u:p@db/quokka\u{200b}", "U+200B"),
            ("storage.url", "mysql://u:12/x@db/quokka", "%2F"),
            ("storage.url", "mysql://u:p@s#x@db:3306/quokka", "%40"),
            ("storage.url", "mysql://u:p?x@db/quokka", "%3F"),
            ("storage.url", "mysql://u:p/x?y@db/quokka", "%3F"),
            ("storage.url", "mysql://u:p@db/quokka#2", "ignored"),
            ("sinks.cache.url", "redis://:a/b@cache:6379", "%2F"),
            ("archive.url", "file:no-such-folder", "absolute path"),
            ("archive.url", "file:///data/${STAGE}", "variable"),
            ("archive.url", "file:///data/a#1", "ignored"),
            ("archive.url", "s3://store:9000/bucket", "AWS_ENDPOINT"),
            ("calls.chat.url", "https://chat.test/***", "real path"),
            ("views.path", "views\r", "carriage return"),
            ("auth.jwt.audience", "shop\n", "line break"),
        ] {
            let found = in_setting(key, text).unwrap_or_default();
            assert!(found.contains(expected), "{text:?}: {found}");
        }
    }

    #[test]
    fn unusual_but_correct_values_are_accepted() {
        let directory = tempfile::tempdir().unwrap();
        let used_before = directory.path().join("q.sqlite\r");
        std::fs::write(&used_before, "").unwrap();
        for (key, text) in [
            ("storage.url", &*format!("sqlite:{}", used_before.display())),
            ("storage.url", "sqlite:My Documents/bär.sqlite"),
            ("storage.url", "mysql://u:p@db:3306/quokka\r\n"),
            ("storage.url", "mysql://u@tenant:p@ss$@db/quokka?ssl-ca=/run/quokka@1/ca.pem"),
            ("archive.url", "file:///var/lib/quokka@1/archive\r"),
            ("archive.url", "s3://bucket/folder"),
            ("cluster.etcd_password", " \"x\""),
        ] {
            assert_eq!(in_setting(key, text), None, "{text:?}");
        }
    }
}
