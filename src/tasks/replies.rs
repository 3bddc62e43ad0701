//! What the answer to a try means: whether it ends the call, what `then` gets, how long to wait.

use crate::calls::{Body, Reply};
use crate::core::Json;
use crate::core::json::write_string;
use std::time::Duration;

/// Milliseconds between two tries, doubling from the first to the second.
const PAUSE_FIRST: i64 = 5000;
const PAUSE_MAX: i64 = 2 * 3_600_000;
/// The least that a call waits which was not let through to its host.
const WAIT_MIN: i64 = 500;

pub(crate) fn is_success(status: u16) -> bool {
    (200..300).contains(&status)
}

/// Whether the receiver has dealt with the call, be it by a no.
pub(crate) fn is_answer(status: u16) -> bool {
    is_success(status) || (400..500).contains(&status) && !matches!(status, 408 | 425 | 429)
}

/// The request of `then`; none where the body broke off.
pub(super) fn answered(Reply { status, body, .. }: &Reply, attempts: u32) -> Option<Json> {
    let request = |body: &str, more: &str| {
        format!(r#"{{"attempts":{attempts},"body":{body},"status":{status}{more}}}"#)
    };
    let as_text = |bytes: &[u8], more: &str| {
        Json::trusted(request(&quoted(&String::from_utf8_lossy(bytes)), more))
    };
    match body {
        Body::Whole(bytes) => {
            // Read again as a whole, where it stands one level deeper.
            let as_json = Json::canonical(bytes)
                .and_then(|body| Json::canonical(request(body.as_str(), "").as_bytes()));
            Some(as_json.unwrap_or_else(|_| as_text(bytes, "")))
        }
        Body::Cut(bytes) => Some(as_text(bytes, r#","truncated":true"#)),
        Body::Broken => None,
    }
}

/// The request of `then` for a call that is given up.
pub(super) fn failed(reason: &str, attempts: u32) -> Json {
    Json::trusted(format!(r#"{{"attempts":{attempts},"failed":{}}}"#, quoted(reason)))
}

fn quoted(text: &str) -> String {
    let mut quoted = String::new();
    write_string(&mut quoted, text);
    quoted
}

pub(super) fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// The most milliseconds until the next try, after so many have failed.
pub(crate) fn whole_pause(attempts: u32) -> i64 {
    (PAUSE_FIRST << attempts.saturating_sub(1).min(20)).min(PAUSE_MAX)
}

/// A little less by chance, or as many as the receiver has asked for.
pub(super) fn pause(attempts: u32, asked_for: Option<Duration>) -> i64 {
    let whole = whole_pause(attempts);
    rand::random_range(whole - whole / 5..=whole).max(asked_for.map_or(0, millis))
}

/// The same for a call of this age that was not let through. It grows with the age, so that many
/// who wait for long cost the database little.
pub(super) fn wait(age: i64) -> i64 {
    rand::random_range(WAIT_MIN..=(age / 2).clamp(2 * WAIT_MIN, PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_may_pass_is_no_answer() {
        assert!([200, 204, 299, 400, 404, 410, 422].into_iter().all(is_answer));
        assert!(![101, 301, 307, 408, 425, 429, 500, 503].into_iter().any(is_answer));
    }

    #[test]
    fn a_body_is_its_json_or_else_its_text() {
        let request = |body| answered(&Reply { status: 200, retry_after: None, body }, 2);
        let deep = format!("{}{}", "[".repeat(100), "]".repeat(100));
        for (sent, got) in [
            (&br#" {"id": 9007199254740993}"#[..], r#"{"id":9007199254740993}"#),
            (b"", r#""""#),
            (b"fine\xff\n", "\"fine\u{fffd}\\n\""),
            (br#"1,"failed":1"#, r#""1,\"failed\":1""#),
            (b"123456789012345678901234567890", r#""123456789012345678901234567890""#),
            (deep.as_bytes(), &format!("\"{deep}\"")),
        ] {
            let expected = format!(r#"{{"attempts":2,"body":{got},"status":200}}"#);
            assert_eq!(request(Body::Whole(sent.into())).unwrap().as_str(), expected);
        }
        let cut = r#"{"attempts":2,"body":"12","status":200,"truncated":true}"#;
        assert_eq!(request(Body::Cut(b"12".into())).unwrap().as_str(), cut);
        assert_eq!(request(Body::Broken), None);
    }

    #[test]
    fn pauses_double_up_to_two_hours_unless_a_longer_one_is_asked_for() {
        for (attempts, most) in [(1, 5000), (2, 10_000), (11, 5_120_000), (u32::MAX, PAUSE_MAX)] {
            let pause = pause(attempts, Some(Duration::from_secs(1)));
            assert!((most * 4 / 5..=most).contains(&pause), "{attempts}: {pause}");
        }
        assert_eq!(pause(1, Some(Duration::from_secs(60))), 60_000);
        assert_eq!(pause(1, Some(Duration::MAX)), i64::MAX);
    }
}
