//! What a client is made with.

use reqwest::ClientBuilder;
use std::fmt::Display;
use std::future::{Future, ready};
use std::pin::Pin;
use std::time::Duration;

pub(super) type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;
pub(super) type TokenSource = Box<dyn Fn() -> Pending<Result<String, String>> + Send + Sync>;

/// The settings for [`connect_with`](super::connect_with).
#[must_use]
pub struct Options {
    pub(super) deadline: Duration,
    pub(super) try_timeout: Duration,
    pub(super) token: Option<TokenSource>,
    pub(super) http: ClientBuilder,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            deadline: Duration::from_secs(30),
            try_timeout: Duration::from_secs(15),
            token: None,
            // HTTP/2 would keep a connection that has fallen silent, and try on it again and again.
            http: reqwest::Client::builder().no_proxy().http1_only(),
        }
    }
}

impl Options {
    /// How long a call may take with all its tries; else 30 seconds.
    pub fn deadline(self, deadline: Duration) -> Options {
        Options { deadline, ..self }
    }

    /// How long one try may take; else 15 seconds.
    pub fn try_timeout(self, try_timeout: Duration) -> Options {
        Options { try_timeout, ..self }
    }

    /// The token that is shown to the server.
    pub fn token(self, token: impl Into<String>) -> Options {
        let token = token.into();
        self.token_from(move || ready(Ok::<_, String>(token.clone())))
    }

    /// A function that is asked for the token before each try. Its error ends the call.
    pub fn token_from<Token, Fault>(
        self,
        source: impl Fn() -> Token + Send + Sync + 'static,
    ) -> Options
    where
        Token: Future<Output = Result<String, Fault>> + Send + 'static,
        Fault: Display,
    {
        let source: TokenSource = Box::new(move || {
            let token = source();
            Box::pin(async { token.await.map_err(|fault| fault.to_string()) })
        });
        Options { token: Some(source), ..self }
    }

    /// Sets up `reqwest`: a CA of your own, a client certificate, a proxy.
    pub fn http(self, change: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Options {
        Options { http: change(self.http), ..self }
    }
}

/// One address, such as `"http://127.0.0.1:9865"`, or a list of them.
pub trait Addresses {
    /// In the order in which they are tried.
    fn list(&self) -> Vec<&str>;
}

impl Addresses for str {
    fn list(&self) -> Vec<&str> {
        vec![self]
    }
}

impl Addresses for String {
    fn list(&self) -> Vec<&str> {
        vec![self]
    }
}

impl<T: AsRef<str>> Addresses for [T] {
    fn list(&self) -> Vec<&str> {
        self.iter().map(AsRef::as_ref).collect()
    }
}

impl<T: AsRef<str>, const N: usize> Addresses for [T; N] {
    fn list(&self) -> Vec<&str> {
        self[..].list()
    }
}

impl<T: AsRef<str>> Addresses for Vec<T> {
    fn list(&self) -> Vec<&str> {
        self[..].list()
    }
}

impl<T: Addresses + ?Sized> Addresses for &T {
    fn list(&self) -> Vec<&str> {
        (**self).list()
    }
}
