//! The document of a rejection. Events store it, so its form must never change.

use crate::json::{Json, write_string};

/// Whether a code is a letter followed by at most 63 letters, digits and `_ . : -`.
pub fn is_code(code: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.:-".contains(&byte);
    code.len() <= 64 && code.starts_with(char::is_alphabetic) && code.bytes().all(is_allowed)
}

/// Builds `{code, details, message}`. `details` must be canonical JSON.
pub fn document(code: &str, message: &str, details: Option<&str>) -> Json {
    let mut text = String::from(r#"{"code":"#);
    write_string(&mut text, code);
    if let Some(details) = details {
        text.push_str(r#","details":"#);
        text.push_str(details);
    }
    text.push_str(r#","message":"#);
    write_string(&mut text, message);
    Json::trusted(text + "}")
}
