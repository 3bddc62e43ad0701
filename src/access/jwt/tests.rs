//! Tokens of a service that signs them, and what others make of them.

use super::*;
use crate::access::rule::Right;
use crate::access::settings;
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::get_current_timestamp;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::json;
use tempfile::NamedTempFile;

/// Somebody who signs tokens.
struct Issuer {
    pair: EcdsaKeyPair,
    random: SystemRandom,
}

impl Issuer {
    fn new() -> Issuer {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap();
        Issuer { pair, random }
    }

    fn public(&self) -> &[u8] {
        self.pair.public_key().as_ref()
    }

    /// A set with its public key, and one that both ends would have to know.
    fn keys(&self) -> String {
        let (x, y) = self.public()[1..].split_at(32);
        let (x, y) = (BASE64URL_NOPAD.encode(x), BASE64URL_NOPAD.encode(y));
        let own = json!({"kty": "EC", "crv": "P-256", "kid": "k1", "x": x, "y": y});
        json!({"keys": [own, {"kty": "oct", "kid": "shared", "k": "c2VjcmV0"}]}).to_string()
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        signed(header, claims, |text| self.pair.sign(&self.random, text).unwrap().as_ref().to_vec())
    }
}

fn signed(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let part = |value: &Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
    let text = format!("{}.{}", part(header), part(claims));
    let signature = BASE64URL_NOPAD.encode(&sign(text.as_bytes()));
    format!("{text}.{signature}")
}

fn header() -> Value {
    json!({"alg": "ES256", "kid": "k1"})
}

fn claims() -> Value {
    json!({"iss": "https://login", "aud": "quokka", "sub": "alice", "exp": get_current_timestamp() + 60,
        "tenant": 7, "roles": ["own", "admin", "of-another-service"], "email": "a@b"})
}

/// Callers with the keys of an issuer, which are in a file.
async fn callers(issuer: &Issuer) -> (JwtCallers, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), issuer.keys()).unwrap();
    let settings = Jwt {
        issuer: "https://login".into(),
        audience: "quokka".into(),
        keys: file.path().display().to_string(),
        roles: vec!["monitor".into()],
        roles_claim: Some("roles".into()),
        claims: vec!["tenant".into()],
    };
    let own =
        settings::Role { rules: vec!["read:account".into()], entity: Some("{tenant}-*".into()) };
    let roles = Roles::new(&[("own".to_owned(), own)].into()).unwrap();
    let callers = JwtCallers::new(&settings, Arc::new(roles)).unwrap();
    assert!(
        callers.recognise(issuer.sign(&header(), &claims()).as_bytes()).is_none(),
        "no keys yet"
    );
    assert_eq!(callers.keys.read().await, Ok(Change::None));
    (callers, file)
}

#[tokio::test]
async fn a_signed_token_says_who_asks_and_what_is_allowed() {
    let issuer = Issuer::new();
    let (callers, _keys) = callers(&issuer).await;
    let token = issuer.sign(&header(), &claims());
    for _ in 0..2 {
        let access = callers.recognise(token.as_bytes()).unwrap();
        let known: Value = access.caller().unwrap().parse().unwrap();
        assert_eq!(
            known,
            json!({"subject": "alice", "roles": ["monitor", "own"], "claims": {"tenant": "7"}})
        );
        assert!(access.allows_on(Right::Read("account"), "7-1") && access.allows(Right::Metrics));
        assert!(!access.allows_on(Right::Read("account"), "8-1"));
    }
    let known = callers.recognise(token.as_bytes()).unwrap();
    callers.end();
    assert!(known.has_ended());
}

#[tokio::test]
async fn a_key_that_was_withdrawn_lets_nobody_in() {
    let (issuer, next) = (Issuer::new(), Issuer::new());
    let (callers, keys) = callers(&issuer).await;
    let token = issuer.sign(&header(), &claims());
    let known = callers.recognise(token.as_bytes()).unwrap();
    assert_eq!(callers.keys.read().await, Ok(Change::None));
    std::fs::write(keys.path(), next.keys()).unwrap();
    let is_over = async { known.ended().await };
    tokio::select! {
        () = callers.follow_keys() => panic!("others are in force"),
        () = is_over => {}
    }
    assert!(callers.recognise(token.as_bytes()).is_none());
    assert!(callers.recognise(next.sign(&header(), &claims()).as_bytes()).is_some());
}

/// A request may remember a caller just when all of them are to show their tokens again.
#[tokio::test]
async fn who_was_remembered_too_late_gets_in_all_the_same() {
    let issuer = Issuer::new();
    let (callers, _keys) = callers(&issuer).await;
    let token = issuer.sign(&header(), &claims());
    let late = callers.recognise(token.as_bytes()).unwrap();
    callers.forget();
    let Access::Of(caller) = &late else { panic!() };
    callers.known.insert(token::hash(token.as_bytes()), caller.clone());
    let again = callers.recognise(token.as_bytes()).unwrap();
    assert!(late.has_ended() && !again.has_ended());
}

#[tokio::test]
async fn no_forged_token_gets_in() {
    let (issuer, stranger) = (Issuer::new(), Issuer::new());
    let (callers, _keys) = callers(&issuer).await;
    let with = |name: &str, value: Value| {
        let mut claims = claims();
        claims[name] = value;
        issuer.sign(&header(), &claims)
    };
    let without = |name: &str| {
        let mut claims = claims();
        claims.as_object_mut().unwrap().remove(name);
        issuer.sign(&header(), &claims)
    };
    let now = get_current_timestamp();
    let hmac_by = |secret: &[u8], kid: &str| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let header = json!({"alg": "HS256", "kid": kid});
        signed(&header, &claims(), |text| hmac::sign(&key, text).as_ref().to_vec())
    };
    let nested = format!("{}{}", "[".repeat(2000), "]".repeat(2000));
    let forged = [
        signed(&json!({"alg": "none"}), &claims(), |_| Vec::new()),
        signed(&json!({"alg": "none", "kid": "k1"}), &claims(), |_| Vec::new()),
        signed(&header(), &claims(), |_| vec![0; 64]),
        hmac_by(issuer.public(), "k1"),
        hmac_by(b"secret", "shared"),
        stranger.sign(&header(), &claims()),
        issuer.sign(&json!({"alg": "ES256", "kid": "k2"}), &claims()),
        issuer.sign(&json!({"alg": "ES384", "kid": "k1"}), &claims()),
        with("iss", json!("https://elsewhere")),
        with("aud", json!("another")),
        with("exp", json!(now - 60)),
        with("exp", json!("never")),
        with("nbf", json!(now + 60)),
        with("nbf", json!("tomorrow")),
        with("sub", json!("")),
        with("sub", json!(["alice"])),
        with("tenant", json!("x".repeat(2000))),
        without("iss"),
        without("aud"),
        without("exp"),
        without("sub"),
        format!("{}.{}.", BASE64URL_NOPAD.encode(nested.as_bytes()), BASE64URL_NOPAD.encode(b"{}")),
        "..".to_owned(),
        "a.b.c.d".to_owned(),
    ];
    for token in &forged {
        assert!(callers.recognise(token.as_bytes()).is_none(), "{token}");
    }
    // Every bit counts.
    let token = issuer.sign(&header(), &claims());
    for at in (0..token.len()).step_by(7) {
        let mut changed = token.clone().into_bytes();
        changed[at] = if changed[at] == b'A' { b'Q' } else { b'A' };
        let is_same = changed == token.as_bytes();
        assert!(is_same || callers.recognise(&changed).is_none(), "changed at {at}");
    }
    assert!(callers.recognise(token.as_bytes()).is_some());
}

#[test]
fn settings_that_check_nothing_are_refused() {
    let fine = Jwt {
        issuer: "i".into(),
        audience: "a".into(),
        keys: "k.json".into(),
        roles: Vec::new(),
        roles_claim: None,
        claims: Vec::new(),
    };
    let roles = Arc::new(Roles::new(&BTreeMap::new()).unwrap());
    for (settings, key) in [
        (Jwt { issuer: String::new(), ..fine.clone() }, "auth.jwt.issuer"),
        (Jwt { audience: String::new(), ..fine.clone() }, "auth.jwt.audience"),
        (Jwt { keys: String::new(), ..fine.clone() }, "auth.jwt.keys"),
        (Jwt { roles: vec!["boss".into()], ..fine.clone() }, "auth.jwt.roles"),
    ] {
        assert_eq!(JwtCallers::new(&settings, roles.clone()).unwrap_err().0, key);
    }
    assert!(JwtCallers::new(&fine, roles).is_ok());
}
