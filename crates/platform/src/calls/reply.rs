//! Reads the response to a call, within size and time limits.

use super::decode::{BODY_BYTES_MAX, Body, decode};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::header::{HeaderMap, RETRY_AFTER};
use std::num::IntErrorKind;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, timeout_at};

/// The response to one attempt.
#[derive(Debug, PartialEq, Eq)]
pub struct Reply {
    /// Its status.
    pub status: u16,
    /// The delay that `Retry-After` requests.
    pub retry_after: Option<Duration>,
    /// The body.
    pub body: Body,
}

pub(super) async fn read<B>(response: Response<B>, deadline: Instant) -> (Reply, HeaderMap)
where
    B: hyper::body::Body<Data = Bytes> + Unpin,
{
    let (head, body) = response.into_parts();
    let body = timeout_at(deadline, read_body(body)).await.unwrap_or(Body::Broken);
    let reply = Reply {
        status: head.status.as_u16(),
        retry_after: retry_after(&head.headers),
        body: decode(&head.headers, body),
    };
    (reply, head.headers)
}

async fn read_body(mut body: impl hyper::body::Body<Data = Bytes> + Unpin) -> Body {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return Body::Broken };
        let Some(data) = frame.data_ref() else { continue };
        let room = BODY_BYTES_MAX - bytes.len();
        bytes.extend_from_slice(&data[..data.len().min(room)]);
        if data.len() > room {
            return Body::Cut(bytes);
        }
    }
    Body::Whole(bytes)
}

/// The delay that a response with these headers requests.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    parse_delay(headers.get(RETRY_AFTER)?.to_str().ok()?, SystemTime::now())
}

/// Seconds, or a date (RFC 9110, 10.2.3).
fn parse_delay(text: &str, now: SystemTime) -> Option<Duration> {
    match text.trim().parse() {
        Ok(seconds) => return Some(Duration::from_secs(seconds)),
        Err(error) if *error.kind() == IntErrorKind::PosOverflow => {
            return Some(Duration::from_secs(u64::MAX));
        }
        Err(_) => {}
    }
    let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    SystemTime::from(time).duration_since(now).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_717);
        for (text, seconds) in [
            ("120", Some(120)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(60)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", None),
            ("99999999999999999999999", Some(u64::MAX)),
            ("-1", None),
            ("soon", None),
        ] {
            assert_eq!(parse_delay(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
