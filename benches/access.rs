//! The cost of authenticating and authorizing a request.
//!
//! ```sh
//! cargo bench --bench access
//! ```

use data_encoding::BASE64URL_NOPAD;
use quokka_platform::access::settings::{Auth, Jwt, Role, Token};
use quokka_platform::access::{Access, Callers, Credentials, Right, token};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::json;
use std::hint::black_box;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const ROUNDS: u32 = 200_000;

/// Returns a signed JWT and the key set that verifies it.
fn jwt(subject: &str) -> anyhow::Result<(String, String)> {
    let (random, algorithm) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
    let unspecified = |_| anyhow::anyhow!("the random number generator failed");
    let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).map_err(unspecified)?;
    let pair = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random)?;
    let until = SystemTime::now().duration_since(UNIX_EPOCH)? + Duration::from_secs(3600);
    let claims = json!({
        "iss": "https://login", "aud": "quokka", "sub": subject, "exp": until.as_secs(),
        "roles": ["customer"], "email": "alice@example.com", "scope": "openid profile email",
    });
    let part = |value: serde_json::Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
    let text = format!("{}.{}", part(json!({"alg": "ES256", "kid": "k"})), part(claims));
    let signature = pair.sign(&random, text.as_bytes()).map_err(unspecified)?;
    let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
    let (x, y) = (BASE64URL_NOPAD.encode(x), BASE64URL_NOPAD.encode(y));
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "k", "x": x, "y": y}]});
    Ok((format!("{text}.{}", BASE64URL_NOPAD.encode(signature.as_ref())), keys.to_string()))
}

/// Returns the mean time in microseconds to authorize a request with this header.
fn measure(callers: &Callers, header: &str) -> f64 {
    let shown = Credentials { authorization: Some(header.as_bytes()), certificate: &[] };
    let right = Right::Command { entity_type: "account", name: "charge" };
    let started = Instant::now();
    for _ in 0..ROUNDS {
        let access = callers.recognise(black_box(shown)).unwrap_or(Access::Nobody);
        assert!(black_box(access.allows_on(right, "alice")), "{header} was not authorized");
    }
    started.elapsed().as_secs_f64() * 1e6 / f64::from(ROUNDS)
}

fn main() -> anyhow::Result<()> {
    let (signed, keys) = jwt("alice")?;
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("keys.json");
    std::fs::write(&file, keys)?;
    let customer = Role {
        rules: vec!["command:account.*".into(), "read:account".into()],
        entity: Some("{sub}".into()),
    };
    let secret = token::make();
    let known = Token {
        sha256: token::write_hash(&token::hash(secret.as_bytes())),
        roles: vec!["customer".into()],
        claims: Default::default(),
    };
    let auth = Auth {
        tokens: [("alice".to_owned(), known)].into(),
        roles: [("customer".to_owned(), customer)].into(),
        jwt: Some(Jwt {
            issuer: "https://login".into(),
            audience: "quokka".into(),
            keys: file.display().to_string(),
            roles: Vec::new(),
            roles_claim: Some("roles".into()),
            claims: Vec::new(),
        }),
        ..Auth::default()
    };
    let callers =
        Callers::new(&auth).map_err(|(key, reason)| anyhow::anyhow!("{key}: {reason}"))?;
    let by_jwt = callers.by_jwt().ok_or_else(|| anyhow::anyhow!("JWTs are not configured"))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(by_jwt.keys.read()).map_err(anyhow::Error::msg)?;
    println!("static token: {:.2} µs per request", measure(&callers, &format!("Bearer {secret}")));
    println!("cached JWT: {:.2} µs per request", measure(&callers, &format!("Bearer {signed}")));
    Ok(())
}
