//! Verifies the signature of an incoming webhook over its raw body, before anything parses it.

use crate::calls::Keys;
use data_encoding::{BASE64, HEXLOWER, HEXLOWER_PERMISSIVE};
use hyper::HeaderMap;
use ring::hmac;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use subtle::ConstantTimeEq;

const STRIPE_HEADER: &str = "stripe-signature";
const PADDLE_HEADER: &str = "paddle-signature";
const SLACK_HEADER: &str = "x-slack-signature";
const TEXT_KEY_BYTES_MIN: usize = 8;

/// How a sender signs. All use HMAC-SHA256.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scheme {
    /// Standard Webhooks: the id, the timestamp and the body.
    Standard,
    /// Stripe: the timestamp and the body.
    Stripe,
    /// Slack: the timestamp and the body.
    Slack,
    /// Paddle Billing: the timestamp and the body.
    Paddle,
    /// The body alone.
    Hmac {
        /// The lower-case name of the header with the signature.
        header: String,
    },
}

impl Scheme {
    /// Describes the secrets that [`Verifier::new`] accepts.
    pub fn secrets(&self) -> &'static str {
        match self {
            Scheme::Standard => "whsec_ and a key of at least 16 bytes in Base64",
            Scheme::Stripe => "the endpoint's signing secret, which starts with whsec_",
            Scheme::Slack | Scheme::Paddle | Scheme::Hmac { .. } => {
                "at least 8 characters, with one secret on each line"
            }
        }
    }

    /// Whether a header has credentials, which must not be recorded.
    pub fn is_secret(&self, name: &str) -> bool {
        let of_all = ["authorization", "proxy-authorization", "cookie"];
        let signatures = ["webhook-signature", "svix-signature", STRIPE_HEADER];
        of_all.contains(&name)
            || signatures.contains(&name)
            || match self {
                Scheme::Standard | Scheme::Stripe => false,
                Scheme::Slack => name == SLACK_HEADER,
                Scheme::Paddle => name == PADDLE_HEADER,
                Scheme::Hmac { header } => name == header,
            }
    }

    /// The id that all attempts of a delivery share. It depends only on what is signed, so a
    /// captured request cannot be replayed as a new delivery.
    pub(super) fn delivery_id(&self, headers: &HeaderMap, body: &[u8]) -> Option<String> {
        #[derive(Deserialize)]
        struct Event {
            id: String,
        }
        #[derive(Deserialize)]
        struct Notification {
            event_id: String,
        }
        let event_id = || Some(serde_json::from_slice::<Notification>(body).ok()?.event_id);
        let hash = || HEXLOWER.encode(&Sha256::digest(body));
        let id = match self {
            Scheme::Standard => standard_header(headers, "id")?.to_owned(),
            Scheme::Stripe => serde_json::from_slice::<Event>(body).ok()?.id,
            Scheme::Paddle => event_id()?,
            // Slash commands and interactions are forms without an event.
            Scheme::Slack => event_id().unwrap_or_else(hash),
            Scheme::Hmac { .. } => hash(),
        };
        Some(id).filter(|id| !id.is_empty())
    }

    /// The text to return if a verified request is not a delivery, but a test of the URL.
    pub fn challenge(&self, body: &[u8]) -> Option<String> {
        #[derive(Deserialize)]
        struct Handshake {
            r#type: String,
            challenge: String,
        }
        let body = (*self == Scheme::Slack).then_some(body)?;
        let handshake: Handshake = serde_json::from_slice(body).ok()?;
        (handshake.r#type == "url_verification").then_some(handshake.challenge)
    }
}

/// Why a request is not accepted as genuine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unverified {
    /// A header of the scheme is missing or malformed.
    Unsigned,
    /// No signature matches a secret.
    WrongSignature,
    /// The timestamp is outside the tolerance.
    Stale,
}

/// The scheme and the secrets of one sender.
#[derive(Clone)]
pub struct Verifier {
    pub(super) scheme: Scheme,
    keys: Vec<hmac::Key>,
    tolerance: Duration,
}

/// What the headers of a request claim.
pub struct Claim {
    /// The signed text before the body.
    prefix: String,
    /// Seconds since 1970.
    time: Option<u64>,
    signatures: Vec<Vec<u8>>,
}

impl Verifier {
    /// Returns `None` unless there are secrets, and all have the form of [`Scheme::secrets`].
    pub fn new(scheme: Scheme, secrets: &str, tolerance: Duration) -> Option<Verifier> {
        let key = |text: &str| {
            let is_long = text.len() >= TEXT_KEY_BYTES_MIN;
            is_long.then(|| hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes()))
        };
        let keys: Vec<hmac::Key> = match scheme {
            Scheme::Standard => Keys::parse(secrets)?.0,
            Scheme::Stripe => (secrets.split_whitespace())
                .map(|text| key(text).filter(|_| text.starts_with("whsec_")))
                .collect::<Option<_>>()?,
            // Such a secret may be a phrase, whose words must not become keys.
            Scheme::Slack | Scheme::Paddle | Scheme::Hmac { .. } => {
                (secrets.lines().map(str::trim))
                    .filter(|line| !line.is_empty())
                    .map(key)
                    .collect::<Option<_>>()?
            }
        };
        (!keys.is_empty()).then_some(Verifier { scheme, keys, tolerance })
    }

    /// Checks what can be checked before the body is read: that the headers have a signature, which
    /// claims to be of about `now`.
    pub fn claim(&self, headers: &HeaderMap, now: SystemTime) -> Result<Claim, Unverified> {
        let claim = self.parse(headers).filter(|claim| !claim.signatures.is_empty());
        let claim = claim.ok_or(Unverified::Unsigned)?;
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        match claim.time.is_some_and(|time| time.abs_diff(now) > self.tolerance.as_secs()) {
            true => Err(Unverified::Stale),
            false => Ok(claim),
        }
    }

    /// Checks that one of the secrets has signed the claim and the body.
    pub fn verify(&self, claim: &Claim, body: &[u8]) -> Result<(), Unverified> {
        let Claim { prefix, signatures, .. } = claim;
        // The body is hashed once for each key, however many signatures the request has.
        let matches = |key| {
            let mut signer = hmac::Context::with_key(key);
            signer.update(prefix.as_bytes());
            signer.update(body);
            let expected = signer.sign();
            signatures.iter().any(|given| given.ct_eq(expected.as_ref()).into())
        };
        if self.keys.iter().any(matches) { Ok(()) } else { Err(Unverified::WrongSignature) }
    }

    fn parse(&self, headers: &HeaderMap) -> Option<Claim> {
        let base64 = |text: &str| BASE64.decode(text.as_bytes()).ok();
        let hex = |text: &str| HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
        // One header with the timestamp and the signatures, such as `t=1,v1=ab,v1=cd`.
        let listed = |header, separator: char, [time, signature]: [&str; 2], joint: char| {
            let parts = text(headers, header)?.split(separator).map(str::trim);
            let time = parts.clone().find_map(|part| part.strip_prefix(time))?;
            Some(Claim {
                prefix: format!("{time}{joint}"),
                time: Some(time.parse().ok()?),
                signatures: parts.filter_map(|part| hex(part.strip_prefix(signature)?)).collect(),
            })
        };
        Some(match &self.scheme {
            Scheme::Standard => {
                let id = standard_header(headers, "id").filter(|id| !contains_timestamp(id))?;
                let time = standard_header(headers, "timestamp")?;
                let signatures = standard_header(headers, "signature")?.split(' ');
                let signatures = signatures.filter_map(|it| base64(it.strip_prefix("v1,")?));
                Claim {
                    prefix: format!("{id}.{time}."),
                    time: Some(time.parse().ok()?),
                    signatures: signatures.collect(),
                }
            }
            Scheme::Stripe => listed(STRIPE_HEADER, ',', ["t=", "v1="], '.')?,
            Scheme::Paddle => listed(PADDLE_HEADER, ';', ["ts=", "h1="], ':')?,
            Scheme::Slack => {
                let time = text(headers, "x-slack-request-timestamp")?;
                Claim {
                    prefix: format!("v0:{time}:"),
                    time: Some(time.parse().ok()?),
                    signatures: vec![hex(text(headers, SLACK_HEADER)?.strip_prefix("v0=")?)?],
                }
            }
            Scheme::Hmac { header } => {
                let value = text(headers, header)?;
                let value = value.strip_prefix("sha256=").unwrap_or(value);
                let signatures = hex(value).into_iter().chain(base64(value)).collect();
                Claim { prefix: String::new(), time: None, signatures }
            }
        })
    }
}

/// The signed text joins the id, the timestamp and the body with dots. Whoever has seen a request
/// could move its timestamp into the id, and pass the end of its body off as a new delivery.
fn contains_timestamp(id: &str) -> bool {
    id.split('.').skip(1).any(|part| part.len() >= 10 && part.parse::<u64>().is_ok())
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

fn standard_header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    text(headers, &format!("webhook-{name}")).or_else(|| text(headers, &format!("svix-{name}")))
}

#[cfg(test)]
mod tests;
