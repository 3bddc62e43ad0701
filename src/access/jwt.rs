//! Callers who show a JWT of a service that signs them (OpenID Connect, or one's own).
//!
//! What is checked is fixed here, and nothing of it is chosen by the token: the algorithm follows
//! from the kind of the key, and issuer, audience, subject and times must be there and fit. What a
//! token says is remembered, so that its signature is computed once.

pub mod keys;
#[cfg(test)]
mod tests;
mod verify;

use super::caller::{Access, Caller, SUBJECT};
use super::role::Roles;
use super::settings::Jwt;
use super::token::{self, Hash};
use jsonwebtoken::{Validation, decode, decode_header};
use keys::{Change, Keys};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};
use tokio_util::sync::CancellationToken;

/// How far the clocks of issuer and server may differ.
const LEEWAY: Duration = Duration::from_secs(30);
/// How many tokens are remembered.
const REMEMBERED: usize = 10_000;

/// Recognises those who show a JWT.
#[derive(Debug)]
pub struct JwtCallers {
    settings: Jwt,
    roles: Arc<Roles>,
    /// What their tokens are signed with.
    pub keys: Keys,
    known: Cache<Hash, Arc<Caller>>,
    is_followed: AtomicBool,
    /// Cancelled when others are in force.
    retired: CancellationToken,
    /// Cancelled, and replaced, when those who were recognised so far are so no more.
    ended: Mutex<CancellationToken>,
}

impl JwtCallers {
    /// Those that the settings describe. The error names a key of the configuration.
    pub fn new(settings: &Jwt, roles: Arc<Roles>) -> Result<JwtCallers, (String, String)> {
        let wrong = |key: &str, reason: String| (format!("auth.jwt.{key}"), reason);
        if settings.issuer.is_empty() {
            return Err(wrong("issuer", "is empty: name who signs the tokens (iss)".into()));
        }
        if settings.audience.is_empty() {
            return Err(wrong("audience", "is empty: name whom the tokens are for (aud)".into()));
        }
        roles.check(&settings.roles).map_err(|reason| wrong("roles", reason))?;
        let keys = Keys::new(&settings.keys).map_err(|reason| wrong("keys", reason))?;
        verify::install();
        Ok(JwtCallers {
            settings: settings.clone(),
            roles,
            keys,
            known: Cache::new(REMEMBERED),
            is_followed: AtomicBool::new(false),
            retired: CancellationToken::new(),
            ended: Mutex::default(),
        })
    }

    /// Whether they are those that the settings describe.
    pub fn is_same(&self, other: &JwtCallers) -> bool {
        self.settings == other.settings && self.roles == other.roles
    }

    /// Others are in force: ends what these follow.
    pub fn end(&self) {
        self.retired.cancel();
        self.forget();
    }

    /// Ends what those follow who were recognised so far. They may show their tokens again.
    fn forget(&self) {
        std::mem::take(&mut *self.ended.lock()).cancel();
        self.known.clear();
    }

    /// Keeps the keys up to date until others are in force; does nothing where somebody does that
    /// already.
    pub async fn follow_keys(&self) {
        if self.is_followed.swap(true, Relaxed) {
            return;
        }
        let follow = async {
            loop {
                match self.keys.read().await {
                    // Whoever signed with a key that was withdrawn proves nothing any more.
                    Ok(Change::Withdrawn) => self.forget(),
                    Ok(Change::None) => {}
                    Err(reason) => {
                        tracing::warn!(reason, "auth.jwt.keys cannot be read; trying again")
                    }
                }
                self.keys.pause().await;
            }
        };
        self.retired.run_until_cancelled(follow).await;
    }

    /// Who shows this token; none where it proves nothing.
    pub fn recognise(&self, shown: &[u8]) -> Option<Access> {
        let hash = token::hash(shown);
        let remembered = self.known.get(&hash).map(Access::Of);
        if let Some(access) = remembered.filter(|access| !access.has_ended()) {
            return Some(access);
        }
        let caller = Arc::new(self.check(shown)?);
        self.known.insert(hash, caller.clone());
        Some(Access::Of(caller))
    }

    fn check(&self, shown: &[u8]) -> Option<Caller> {
        // Before the key is looked up: where it is withdrawn meanwhile, this caller ends, too.
        let ended = self.ended.lock().clone();
        let header = decode_header(shown).ok()?;
        let key = self.keys.find(header.kid.as_deref())?;
        let mut rules = Validation::new(header.alg);
        rules.algorithms = key.algorithms.clone();
        rules.leeway = LEEWAY.as_secs();
        rules.validate_nbf = true;
        rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        rules.set_issuer(&[&self.settings.issuer]);
        rules.set_audience(&[&self.settings.audience]);
        let claims: Map<String, Value> = decode(shown, &key.key, &rules).ok()?.claims;
        let until = claims.get("exp").and_then(Value::as_f64)?;
        let until = UNIX_EPOCH.checked_add(Duration::try_from_secs_f64(until).ok()? + LEEWAY)?;
        self.caller(&claims).map(|caller| caller.until(until, ended))
    }

    fn caller(&self, claims: &Map<String, Value>) -> Option<Caller> {
        let wanted = self.settings.claims.iter().map(String::as_str).chain([SUBJECT]);
        let known: BTreeMap<String, String> =
            wanted.filter_map(|name| Some((name.to_owned(), text(claims.get(name)?)?))).collect();
        known.get(SUBJECT).filter(|subject| !subject.is_empty())?;
        let mut roles = self.settings.roles.clone();
        let listed = self.settings.roles_claim.as_ref().and_then(|name| claims.get(name));
        // Issuers name roles of other services, too, and somebody may be their admin.
        roles.extend(names(listed).filter(|name| self.roles.is_own(name)));
        let grants = self.roles.grants(&roles, &known);
        Caller::new(&known, &roles, grants)
    }
}

/// A claim that can be compared and recorded.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The names in a claim: a list of texts, or one text with spaces between them, as scopes are.
fn names(value: Option<&Value>) -> impl Iterator<Item = String> {
    let names: Vec<String> = match value {
        Some(Value::String(text)) => text.split_whitespace().map(str::to_owned).collect(),
        Some(Value::Array(values)) => {
            values.iter().filter_map(Value::as_str).map(str::to_owned).collect()
        }
        _ => Vec::new(),
    };
    names.into_iter()
}
