//! A destination (`[calls.NAME]`), and one attempt of a call to it.

use super::anywhere::{self, Network, System};
use super::encode::encode;
use super::reply::{self, Reply, cause};
use super::signature::Keys;
use super::target;
use crate::proxy;
use crate::tls::{Connector, pem};
use bytes::Bytes;
use humantime_serde::re::humantime::format_duration;
use hyper::header::{ACCEPT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue, USER_AGENT};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};
use url::Url;

/// Below the idle timeout of common servers, so that no connection is reused as they close it.
const IDLE_MAX: Duration = Duration::from_millis(1500);
const JSON: &str = "application/json";

/// The configuration of a destination.
#[derive(Clone)]
pub struct Options {
    /// The base URL, or `None` if handlers supply the URL.
    pub url: Option<Url>,
    /// The signing keys.
    pub keys: Option<Keys>,
    /// Headers to send with every call.
    pub headers: HeaderMap,
    /// The certificate authorities to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// The time limit of one attempt, from the DNS lookup to the end of the response.
    pub timeout: Duration,
    /// How long a call is retried.
    pub give_up: Duration,
    /// The limit on concurrent attempts.
    pub running_max: usize,
}

/// The request of a call.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// The webhook id, which is the same for every attempt.
    pub id: &'a str,
    /// The entity's version after the event that set the call.
    pub version: u64,
    /// The handler's path, which is appended to the configured URL.
    pub path: Option<&'a str>,
    /// The handler's URL, if none is configured.
    pub url: Option<&'a str>,
    /// JSON.
    pub body: &'a str,
}

/// Why an attempt got no response. Handlers receive and record the reason, so it must not change.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// The call is not allowed. Nothing was sent, and it is not retried.
    Refused(&'static str),
    /// The request may have arrived.
    Unanswered(String),
}

/// The destination of the calls with one `to`.
pub struct Destination {
    options: Options,
    network: Arc<dyn Network>,
    /// Created on the first call, because the system's root certificates take memory.
    client: OnceCell<Client>,
}

enum Client {
    Named(reqwest::Client),
    Anywhere(Connector),
}

/// Finds a header that only quokka may set.
pub fn reserved_header(headers: &HeaderMap) -> Option<&'static str> {
    let of_calls = [
        "webhook-id",
        "webhook-timestamp",
        "webhook-signature",
        "quokka-version",
        "idempotency-key",
    ];
    let of_http = ["host", "content-length", "transfer-encoding", "connection", "upgrade"];
    of_calls.into_iter().chain(of_http).find(|name| headers.contains_key(*name))
}

impl Destination {
    /// Nothing is read or connected before the first call.
    pub fn new(options: Options) -> Destination {
        Destination::on(Arc::new(System), options)
    }

    pub(super) fn on(network: Arc<dyn Network>, options: Options) -> Destination {
        Destination { options, network, client: OnceCell::new() }
    }

    /// Its configuration.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The URL of a call, or the reason why it is not allowed.
    pub fn url_of(&self, call: &Call<'_>) -> Result<Url, &'static str> {
        match (&self.options.url, call.url, call.path) {
            (Some(base), None, path) => target::below(base, path.unwrap_or_default()),
            (Some(_), Some(_), _) => Err("the call has a url, which takes any = true"),
            (None, Some(url), None) => target::anywhere(url),
            (None, _, _) => Err("with any = true, a call has a url and no path"),
        }
    }

    fn body_of(&self, call: &Call<'_>) -> Result<String, &'static str> {
        let content_type = self.options.headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        encode(content_type.unwrap_or(JSON), call.body)
    }

    /// Makes one attempt of a call.
    pub async fn send(&self, call: &Call<'_>) -> Result<Reply, Failure> {
        let deadline = Instant::now() + self.options.timeout;
        let url = self.url_of(call).map_err(Failure::Refused)?;
        let body = Bytes::from(self.body_of(call).map_err(Failure::Refused)?);
        let headers = self.headers(call, &body).ok_or(Failure::Refused("the id fits no header"))?;
        let outcome = match self.client().await.map_err(Failure::Unanswered)? {
            Client::Anywhere(tls) => {
                anywhere::post(&*self.network, tls, &url, (headers, body), deadline).await
            }
            Client::Named(client) => {
                let sent = client.post(url).headers(headers).body(body).send();
                match timeout_at(deadline, sent).await {
                    Ok(Ok(response)) => Some(Ok(reply::read(response.into(), deadline).await)),
                    Ok(Err(error)) => Some(Err(cause(&error.without_url()))),
                    Err(_) => None,
                }
            }
        };
        let reason = match outcome {
            Some(Ok(reply)) => return Ok(reply),
            Some(Err(cause)) => format!("no answer: {cause}"),
            None => format!("no answer within {}", format_duration(self.options.timeout)),
        };
        Err(Failure::Unanswered(reason))
    }

    fn headers(&self, call: &Call<'_>, body: &[u8]) -> Option<HeaderMap> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        headers.insert(USER_AGENT, HeaderValue::from_static("quokka"));
        headers.extend(self.options.headers.clone());
        // Not the movable test clock: the receiver compares this with the real time.
        let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        headers.insert("webhook-id", call.id.try_into().ok()?);
        headers.insert("webhook-timestamp", seconds.into());
        headers.insert("idempotency-key", call.id.try_into().ok()?);
        headers.insert("quokka-version", call.version.into());
        if let Some(keys) = &self.options.keys {
            let signature = keys.sign(call.id, seconds, body);
            headers.insert("webhook-signature", signature.try_into().ok()?);
        }
        Some(headers)
    }

    async fn client(&self) -> Result<&Client, String> {
        let make = || async {
            let options = self.options.clone();
            let made = tokio::task::spawn_blocking(move || Client::new(&options)).await;
            made.map_err(|error| error.to_string())?
        };
        self.client.get_or_try_init(make).await
    }
}

impl Client {
    fn new(options: &Options) -> Result<Client, String> {
        let Some(url) = &options.url else {
            let tls = Connector::to_servers(options.ca.as_deref());
            return tls.map(Client::Anywhere).map_err(|error| error.to_string());
        };
        let mut client = proxy::client_for(url)
            .redirect(reqwest::redirect::Policy::none())
            .http1_only()
            .pool_idle_timeout(IDLE_MAX)
            .tls_built_in_root_certs(url.scheme() == "https" && options.ca.is_none());
        if let Some(ca) = &options.ca {
            for authority in pem::certificates(ca).map_err(|error| error.to_string())? {
                let authority = reqwest::Certificate::from_der(&authority);
                client = client.add_root_certificate(authority.map_err(|error| cause(&error))?);
            }
        }
        client.build().map(Client::Named).map_err(|error| cause(&error))
    }
}
