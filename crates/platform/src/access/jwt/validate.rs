//! Validates the signature and the registered claims of a JWT, and names what is wrong.

use super::key::Key;
use crate::access::caller::SUBJECT;
use crate::access::refusal::{Reason, Refusal};
use crate::access::settings::Jwt;
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, Validation, decode};
use serde_json::{Map, Value};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How far the clocks of issuer and server may differ.
const LEEWAY: Duration = Duration::from_secs(30);
/// Marks an `audience` that is compared with the claim `client_id`. No `aud` can start like this:
/// one that contains a colon must be a URI (RFC 7519, section 2), and no scheme has an underscore.
pub(super) const CLIENT_ID: &str = "client_id:";

pub(super) type Payload = Map<String, Value>;

/// Decodes the header (0) or the payload (1) without verifying anything.
fn unverified(token: &[u8], part: usize) -> Option<Payload> {
    let encoded = token.split(|byte| *byte == b'.').nth(part)?;
    serde_json::from_slice(&BASE64URL_NOPAD.decode(encoded).ok()?).ok()
}

/// The id of the key that the token claims to be signed with.
pub(super) fn key_id(token: &[u8]) -> Result<Option<String>, Refusal> {
    let has_three_parts = token.iter().filter(|byte| **byte == b'.').count() == 2;
    let header = unverified(token, 0).filter(|_| has_three_parts).ok_or(Reason::Malformed)?;
    let algorithm = header.get("alg").and_then(|name| name.as_str()?.parse::<Algorithm>().ok());
    if algorithm.is_none_or(|algorithm| algorithm.family() == AlgorithmFamily::Hmac) {
        return Err(Reason::UnsupportedAlgorithm.found(header.get("alg")));
    }
    Ok(header.get("kid").and_then(Value::as_str).map(str::to_owned))
}

/// The payload of a valid token, and the time until which it is valid.
pub(super) fn validate(
    token: &[u8],
    key: &Key,
    settings: &Jwt,
) -> Result<(Payload, SystemTime), Refusal> {
    let client = settings.audience.strip_prefix(CLIENT_ID);
    let mut rules = Validation {
        algorithms: key.algorithms.clone(),
        leeway: LEEWAY.as_secs(),
        validate_nbf: true,
        ..Validation::default()
    };
    rules.set_issuer(&[&settings.issuer]);
    rules.set_required_spec_claims(&["exp", "iss", SUBJECT]);
    if client.is_none() {
        rules.required_spec_claims.insert("aud".into());
        rules.set_audience(&[&settings.audience]);
    }
    let payload: Payload =
        decode(token, &key.key, &rules).map_err(|error| explain(error.kind(), token))?.claims;
    if let Some(client) = client {
        // The client obtained such a token for another service.
        if let Some(audience) = payload.get("aud") {
            return Err(Reason::Audience.found(Some(audience)));
        }
        if payload.get("client_id").and_then(Value::as_str) != Some(client) {
            return Err(Reason::Client.found(payload.get("client_id")));
        }
    }
    if payload.get(SUBJECT).and_then(Value::as_str).is_none_or(str::is_empty) {
        return Err(Reason::Subject.into());
    }
    let expiry = payload.get("exp").and_then(|exp| Duration::try_from_secs_f64(exp.as_f64()?).ok());
    let until = expiry.and_then(|expiry| UNIX_EPOCH.checked_add(expiry.checked_add(LEEWAY)?));
    Ok((payload, until.ok_or(Reason::Times)?))
}

fn explain(error: &ErrorKind, token: &[u8]) -> Refusal {
    let found = |reason: Reason, part, field: &str| {
        reason.found(unverified(token, part).as_ref().and_then(|fields| fields.get(field)))
    };
    match error {
        ErrorKind::InvalidAlgorithm => found(Reason::WrongAlgorithm, 0, "alg"),
        ErrorKind::InvalidSignature => found(Reason::Signature, 0, "kid"),
        ErrorKind::ExpiredSignature => found(Reason::Expired, 1, "exp"),
        ErrorKind::ImmatureSignature => found(Reason::NotYetValid, 1, "nbf"),
        ErrorKind::InvalidIssuer => found(Reason::Issuer, 1, "iss"),
        ErrorKind::InvalidAudience => found(Reason::Audience, 1, "aud"),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            let reason = match claim.as_str() {
                "iss" => Reason::Issuer,
                "aud" if matches!(error, ErrorKind::MissingRequiredClaim(_)) => Reason::NoAudience,
                "aud" => Reason::Audience,
                SUBJECT => return Reason::Subject.into(),
                _ => Reason::Times,
            };
            found(reason, 1, claim)
        }
        _ => Reason::Malformed.into(),
    }
}
