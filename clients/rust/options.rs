//! Client options and addresses.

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
            // HTTP/2 would keep an unresponsive connection and send every retry on it.
            http: reqwest::Client::builder().no_proxy().http1_only(),
        }
    }
}

impl Options {
    /// Sets the time limit for a call, including retries. The default is 30 seconds.
    pub fn deadline(self, deadline: Duration) -> Options {
        Options { deadline, ..self }
    }

    /// Sets the time limit for one attempt. The default is 15 seconds.
    pub fn try_timeout(self, try_timeout: Duration) -> Options {
        Options { try_timeout, ..self }
    }

    /// Sets the bearer token that is sent to the server.
    pub fn token(self, token: impl Into<String>) -> Options {
        let token = token.into();
        self.token_from(move || ready(Ok::<_, String>(token.clone())))
    }

    /// Sets a function that provides the token before each attempt. If it fails, the call fails.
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

    /// Configures `reqwest`, for example with your own CA, a client certificate or a proxy.
    pub fn http(self, change: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Options {
        Options { http: change(self.http), ..self }
    }
}

/// One address, such as `"http://127.0.0.1:9865"`, or a list of them.
pub trait Addresses {
    /// Returns the addresses in the order in which they are tried.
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
