//! The keys that JWTs are signed with: a JSON Web Key Set in a file or at an address, read again
//! from time to time, since issuers change them.

use arc_swap::ArcSwap;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// How often keys are read again, and how soon after a failure, or where a token names a key that
/// is not known.
const EVERY: Duration = Duration::from_secs(600);
const SOON: Duration = Duration::from_secs(10);
/// How long an address may take to answer, and with how many bytes.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 1 << 20;

/// The keys as they are known now.
#[derive(Debug)]
pub struct Keys {
    place: Place,
    /// None until they were read.
    known: ArcSwap<Option<Vec<Arc<Key>>>>,
    is_missed: Notify,
}

/// What has become of the keys that were known before.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    /// They are all there.
    None,
    /// Some are of no use any more.
    Withdrawn,
}

#[derive(Debug, PartialEq)]
enum Place {
    File(std::path::PathBuf),
    Address(url::Url),
}

/// One key, and what may be signed with it.
#[derive(Debug)]
pub struct Key {
    id: Option<String>,
    source: Jwk,
    /// The key.
    pub key: DecodingKey,
    /// What may be signed with it.
    pub algorithms: Vec<Algorithm>,
}

impl Keys {
    /// The keys in a file or at an address; nothing is read yet.
    pub fn new(place: &str) -> Result<Keys, String> {
        let place = match url::Url::parse(place) {
            Ok(url) if matches!(url.scheme(), "http" | "https") => Place::Address(url),
            _ if place.is_empty() => {
                return Err(
                    "is empty: name a file or an address that holds a JSON Web Key Set".into()
                );
            }
            _ => Place::File(place.into()),
        };
        Ok(Keys { place, known: ArcSwap::default(), is_missed: Notify::new() })
    }

    /// Whether they were read.
    pub fn are_known(&self) -> bool {
        self.known.load().is_some()
    }

    /// The key that a token names; where it names none, the only one there is.
    pub fn find(&self, id: Option<&str>) -> Option<Arc<Key>> {
        let known = self.known.load();
        let keys = known.as_ref().as_ref()?;
        let found = match (id, keys.as_slice()) {
            (None, [only]) => Some(only),
            (None, _) => None,
            (Some(id), _) => keys.iter().find(|key| key.id.as_deref() == Some(id)),
        };
        if found.is_none() {
            self.is_missed.notify_one();
        }
        found.cloned()
    }

    /// Begins with the keys of others, where they are of the same place.
    pub fn take_over(&self, others: &Keys) {
        if self.place == others.place {
            self.known.store(others.known.load_full());
        }
    }

    /// Reads them once.
    pub async fn read(&self) -> Result<Change, String> {
        let text = match &self.place {
            Place::File(path) => tokio::fs::read(path).await.map_err(|error| error.to_string())?,
            Place::Address(url) => timeout(ANSWER_WITHIN, fetch(url))
                .await
                .map_err(|_| "no answer in time".to_owned())?
                .map_err(|error| error.to_string())?,
        };
        let set: JwkSet = serde_json::from_slice(&text)
            .map_err(|error| format!("this is no JSON Web Key Set: {error}"))?;
        let keys: Vec<Arc<Key>> = set.keys.into_iter().filter_map(Key::new).map(Arc::new).collect();
        if keys.is_empty() {
            return Err("there is no key that signs with RSA, ECDSA or Ed25519".into());
        }
        let are_kept = |old: &Vec<Arc<Key>>| {
            old.iter().all(|old| keys.iter().any(|key| key.source == old.source))
        };
        let change = match self.known.load().as_ref() {
            Some(old) if !are_kept(old) => Change::Withdrawn,
            _ => Change::None,
        };
        self.known.store(Arc::new(Some(keys)));
        Ok(change)
    }

    /// Waits until they should be read again.
    pub async fn pause(&self) {
        sleep(SOON).await;
        if self.are_known() {
            let _ = timeout(EVERY, self.is_missed.notified()).await;
        }
    }
}

async fn fetch(url: &url::Url) -> Result<Vec<u8>, reqwest::Error> {
    // Whoever stands between could have tokens of its own believed.
    let client = crate::proxy::client_for(url).https_only(url.scheme() == "https").build()?;
    let mut answer = client.get(url.clone()).send().await?.error_for_status()?;
    let mut text = Vec::new();
    while let Some(chunk) = answer.chunk().await? {
        text.extend_from_slice(&chunk);
        if text.len() > BYTES_MAX {
            break;
        }
    }
    Ok(text)
}

impl Key {
    /// None where nothing that anybody can check is signed with it: a secret that both ends know
    /// would let every reader of the set sign.
    fn new(jwk: Jwk) -> Option<Key> {
        if matches!(jwk.common.public_key_use, Some(PublicKeyUse::Encryption)) {
            return None;
        }
        let mut algorithms = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => vec![
                Algorithm::RS256,
                Algorithm::RS384,
                Algorithm::RS512,
                Algorithm::PS256,
                Algorithm::PS384,
                Algorithm::PS512,
            ],
            AlgorithmParameters::EllipticCurve(curve) => match curve.curve {
                EllipticCurve::P256 => vec![Algorithm::ES256],
                EllipticCurve::P384 => vec![Algorithm::ES384],
                _ => return None,
            },
            AlgorithmParameters::OctetKeyPair(pair) if pair.curve == EllipticCurve::Ed25519 => {
                vec![Algorithm::EdDSA]
            }
            _ => return None,
        };
        if let Some(only) = jwk.common.key_algorithm {
            let only = Algorithm::from_str(&only.to_string()).ok()?;
            algorithms.retain(|algorithm| *algorithm == only);
        }
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let is_usable = !algorithms.is_empty();
        is_usable.then(|| Key { id: jwk.common.key_id.clone(), source: jwk, key, algorithms })
    }
}
