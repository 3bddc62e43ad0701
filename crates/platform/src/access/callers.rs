//! Everybody who may come, and how they are recognised.

use super::caller::{Access, Caller, KNOWN_MAX, SUBJECT};
use super::jwt::JwtCallers;
use super::refusal::{Reason, Refusal};
use super::role::Roles;
use super::settings::{Auth, Certificate, Token};
use super::token::{self, Hash};
use arc_swap::ArcSwap;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tracing::field::Empty;

/// How every JWT starts: `{"` and a letter, in Base64.
const JWT_START: &[u8] = b"eyJ";

/// What a request shows of who sends it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Credentials<'a> {
    /// The header `Authorization`.
    pub authorization: Option<&'a [u8]>,
    /// The names in the client's certificate, which was checked.
    pub certificate: &'a [String],
}

/// Why nobody is recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unrecognised {
    /// What the request shows proves nothing.
    Unknown,
    /// It cannot be checked yet.
    NotYet,
}

/// Everybody who may come.
#[derive(Debug)]
pub struct Callers {
    book: ArcSwap<Book>,
}

/// Whom one state of the configuration names.
#[derive(Debug)]
enum Book {
    /// Nobody is asked who they are.
    Open(Access),
    Named(Named),
}

#[derive(Debug, Default)]
struct Named {
    by_token: HashMap<Hash, Arc<Caller>>,
    by_certificate: HashMap<String, Arc<Caller>>,
    by_jwt: Option<Arc<JwtCallers>>,
}

impl Callers {
    /// Those of the configuration. The error names a key, and says what is wrong with it.
    pub fn new(auth: &Auth) -> Result<Callers, (String, String)> {
        Ok(Callers { book: ArcSwap::from_pointee(Book::new(auth)?) })
    }

    /// Puts others in force. Who may do the same as before goes on undisturbed; what the others
    /// follow ends.
    pub fn replace(&self, auth: &Auth) -> Result<(), (String, String)> {
        let mut new = Book::new(auth)?;
        match (&**self.book.load(), &mut new) {
            (Book::Open(_), Book::Open(_)) => return Ok(()),
            (Book::Open(_), Book::Named(_)) => {}
            (Book::Named(_), Book::Open(_)) => {
                let reason = "names nobody any more; a server that asks who calls does not begin to serve everybody while it runs";
                return Err(("auth.tokens".to_owned(), reason.to_owned()));
            }
            (Book::Named(old), Book::Named(new)) => new.keep(old),
        }
        // Only then the others, who would get in again else.
        match &*self.book.swap(Arc::new(new)) {
            Book::Open(Access::Open(ended)) => ended.cancel(),
            Book::Open(_) => {}
            Book::Named(old) => old.end(&self.book.load()),
        }
        Ok(())
    }

    /// Who sends a request.
    pub fn recognise(&self, shown: Credentials<'_>) -> Result<Access, Unrecognised> {
        self.check(shown).map_err(|refusal| match refusal.reason {
            Reason::KeysUnavailable => Unrecognised::NotYet,
            _ => Unrecognised::Unknown,
        })
    }

    /// Like [`Callers::recognise`], but waits for the signing key of a JWT if that may be new, and
    /// logs why a JWT is refused.
    pub async fn authenticate(&self, shown: Credentials<'_>) -> Result<Access, Reason> {
        match self.check(shown) {
            Ok(access) => Ok(access),
            Err(Refusal { reason: Reason::Unknown, .. }) => Err(Reason::Unknown),
            // Boxed, so that the future of every request stays small.
            Err(refusal) => Box::pin(self.recheck(shown, refusal)).await,
        }
    }

    fn check(&self, shown: Credentials<'_>) -> Result<Access, Refusal> {
        match &**self.book.load() {
            Book::Open(access) => Ok(access.clone()),
            Book::Named(named) => named.check(shown),
        }
    }

    async fn recheck(&self, shown: Credentials<'_>, refusal: Refusal) -> Result<Access, Reason> {
        let result = match self.by_jwt().zip(shown.authorization.and_then(bearer)) {
            Some((by_jwt, token)) => by_jwt.recheck(token, refusal).await,
            None => Err(refusal),
        };
        result.map_err(|Refusal { reason, found }| {
            let text = reason.description();
            tracing::info!(reason = text, found, throttled = Empty, "a JWT was refused");
            reason
        })
    }

    /// Those who show a JWT.
    pub fn by_jwt(&self) -> Option<Arc<JwtCallers>> {
        match &**self.book.load() {
            Book::Open(_) => None,
            Book::Named(named) => named.by_jwt.clone(),
        }
    }
}

impl Named {
    fn check(&self, shown: Credentials<'_>) -> Result<Access, Refusal> {
        let Some(header) = shown.authorization else {
            let caller = shown.certificate.iter().find_map(|name| self.by_certificate.get(name));
            return caller.cloned().map(Access::Of).ok_or(Reason::Unknown.into());
        };
        let token = bearer(header).ok_or(Reason::Unknown)?;
        // Whoever measures how long this takes learns of hashes, which lead to no token.
        if let Some(caller) = self.by_token.get(&token::hash(token)) {
            return Ok(Access::Of(caller.clone()));
        }
        match &self.by_jwt {
            Some(by_jwt) if token.contains(&b'.') => by_jwt.check(token),
            None if token.starts_with(JWT_START) => Err(Reason::NotConfigured.into()),
            _ => Err(Reason::Unknown.into()),
        }
    }

    /// Keeps those of the old ones who may do the same as before.
    fn keep(&mut self, old: &Named) {
        keep_same(&old.by_token, &mut self.by_token);
        keep_same(&old.by_certificate, &mut self.by_certificate);
        match (&old.by_jwt, &mut self.by_jwt) {
            (Some(old), Some(new)) if new.is_same(old) => *new = old.clone(),
            (Some(old), Some(new)) => new.keys.take_over(&old.keys),
            _ => {}
        }
    }

    /// Ends what those follow who are not in the new book.
    fn end(&self, new: &Book) {
        let Book::Named(new) = new else { return };
        end_others(&self.by_token, &new.by_token);
        end_others(&self.by_certificate, &new.by_certificate);
        if let Some(by_jwt) = &self.by_jwt
            && !new.by_jwt.as_ref().is_some_and(|new| Arc::ptr_eq(by_jwt, new))
        {
            by_jwt.end();
        }
    }
}

fn keep_same<K: Eq + std::hash::Hash>(
    old: &HashMap<K, Arc<Caller>>,
    new: &mut HashMap<K, Arc<Caller>>,
) {
    for (key, caller) in old {
        if let Some(same) = new.get_mut(key).filter(|new| new.is_same(caller)) {
            *same = caller.clone();
        }
    }
}

fn end_others<K: Eq + std::hash::Hash>(
    old: &HashMap<K, Arc<Caller>>,
    new: &HashMap<K, Arc<Caller>>,
) {
    for (key, caller) in old {
        if !new.get(key).is_some_and(|new| Arc::ptr_eq(caller, new)) {
            caller.end();
        }
    }
}

/// The token of the header `Authorization: Bearer TOKEN`. `limits.header_bytes_max` bounds it.
fn bearer(header: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = header.split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
}

impl Book {
    fn new(auth: &Auth) -> Result<Book, (String, String)> {
        let roles = Arc::new(Roles::new(&auth.roles)?);
        if auth.is_open() {
            return Ok(Book::Open(Access::open()));
        }
        let mut named = Named::default();
        for (name, Token { sha256, roles: own, claims }) in &auth.tokens {
            let place = format!("auth.tokens.{name}");
            let wrong = |reason: &str| (format!("{place}.sha256"), reason.to_owned());
            let hash = token::read_hash(sha256).ok_or_else(|| {
                wrong("must be the SHA-256 of a token, 64 hexadecimal digits; `quokka token new` prints it")
            })?;
            let caller = caller(&roles, &place, name, own, claims)?;
            if named.by_token.insert(hash, caller).is_some() {
                return Err(wrong(
                    "is the hash of another caller's token, too: give each one of its own",
                ));
            }
        }
        for (name, Certificate { roles: own, claims }) in &auth.certificates {
            let place = format!("auth.certificates.{name}");
            named.by_certificate.insert(name.clone(), caller(&roles, &place, name, own, claims)?);
        }
        named.by_jwt =
            auth.jwt.as_ref().map(|jwt| JwtCallers::new(jwt, roles).map(Arc::new)).transpose()?;
        Ok(Book::Named(named))
    }
}

/// A caller that the configuration names, at this place.
fn caller(
    roles: &Roles,
    place: &str,
    name: &str,
    own: &[String],
    claims: &BTreeMap<String, String>,
) -> Result<Arc<Caller>, (String, String)> {
    roles.check(own).map_err(|reason| (format!("{place}.roles"), reason))?;
    let mut claims = claims.clone();
    claims.entry(SUBJECT.to_owned()).or_insert_with(|| name.to_owned());
    let grants = roles.grants(own, &claims);
    Caller::new(&claims, own, grants).map(Arc::new).ok_or_else(|| {
        (
            format!("{place}.claims"),
            format!("take more than {KNOWN_MAX} bytes, and stand in each event"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::rule::Right;
    use crate::access::settings::Role;
    use quokka_core::Json;

    const READ: Right<'_> = Right::Read("account");

    fn auth(tokens: &[(&str, &str, &str)]) -> Auth {
        let token = |(name, secret, role): &(&str, &str, &str)| {
            let sha256 = token::write_hash(&token::hash(secret.as_bytes()));
            let roles = vec![role.to_string()];
            (name.to_string(), Token { sha256, roles, claims: BTreeMap::new() })
        };
        let own = Role { rules: vec!["read:account".into()], entity: Some("{sub}".into()) };
        Auth {
            tokens: tokens.iter().map(token).collect(),
            roles: [("own".to_owned(), own)].into(),
            ..Auth::default()
        }
    }

    fn ask(callers: &Callers, header: &str) -> Result<Access, Unrecognised> {
        callers.recognise(Credentials { authorization: Some(header.as_bytes()), certificate: &[] })
    }

    #[test]
    fn callers_are_known_by_their_tokens() {
        let callers = Callers::new(&auth(&[("shop", "one", "service"), ("bob", "two", "own")]));
        let callers = callers.unwrap();
        for header in ["Bearer one", "bearer  one ", "BEARER one"] {
            let access = ask(&callers, header).unwrap();
            assert_eq!(access.name(), Some("shop"), "{header}");
            assert!(access.allows_on(READ, "anybody") && !access.allows(Right::Erase("account")));
        }
        for header in ["", "Bearer", "Bearer ", "Bearer on", "Basic one", "one", "Bearer one two"] {
            assert_eq!(ask(&callers, header).err(), Some(Unrecognised::Unknown), "{header}");
        }
        assert!(callers.recognise(Credentials::default()).is_err());
        let bob = ask(&callers, "Bearer two").unwrap();
        assert_eq!(
            bob.caller().map(Json::as_str),
            Some(r#"{"claims":{},"roles":["own"],"subject":"bob"}"#)
        );
        assert!(bob.allows_on(READ, "bob") && !bob.allows_on(READ, "alice"));
        assert!(bob.allows(READ) && !bob.allows(Right::Feed("account")));
        let open = Callers::new(&Auth::default()).unwrap();
        assert!(ask(&open, "Bearer one").unwrap().caller().is_none());
    }

    #[test]
    fn only_those_who_may_do_something_else_now_are_cut_off() {
        let before = [("shop", "one", "service"), ("bob", "two", "own"), ("eve", "three", "own")];
        let callers = Callers::new(&auth(&before)).unwrap();
        let known =
            ["one", "two", "three"].map(|token| ask(&callers, &format!("Bearer {token}")).unwrap());
        callers.replace(&auth(&[("shop", "one", "service"), ("bob", "two", "service")])).unwrap();
        assert_eq!(known.map(|access| access.has_ended()), [false, true, true]);
        assert!(ask(&callers, "Bearer three").is_err());
        assert!(ask(&callers, "Bearer two").unwrap().allows_on(READ, "alice"));
        assert!(callers.replace(&auth(&[("shop", "one", "boss")])).is_err());
        assert!(ask(&callers, "Bearer one").is_ok(), "what was in force stays");
        assert!(callers.replace(&Auth::default()).is_err(), "nothing opens it while it runs");
        assert!(ask(&callers, "").is_err());
        let open = Callers::new(&Auth::default()).unwrap();
        let before_that = ask(&open, "").unwrap();
        open.replace(&auth(&before)).unwrap();
        assert!(ask(&open, "").is_err() && before_that.has_ended());
    }

    #[test]
    fn a_server_that_stays_open_ends_nobodys_stream() {
        let callers = Callers::new(&Auth::default()).unwrap();
        let anybody = callers.recognise(Credentials { authorization: None, certificate: &[] });
        callers.replace(&Auth::default()).unwrap();
        assert!(!anybody.unwrap().has_ended());
    }
}
