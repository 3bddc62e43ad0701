//! The HTTP client with which subcommands talk to a running server.

use clap::Args;
use quokka_engine::cluster::peer::{self, PeerError, Server};
use quokka_platform::tls::FileError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// How long to wait for a response that a server gives from memory.
pub const QUICK_RESPONSE_WITHIN: Duration = Duration::from_secs(5);

/// The flags with which the client and the server authenticate each other.
#[derive(Debug, Clone, Default, Args)]
pub struct Trust {
    /// The token that shows the server who asks. Better in QUOKKA_TOKEN: all users of the machine
    /// see flags
    #[arg(long, value_name = "TOKEN", env = "QUOKKA_TOKEN", hide_env_values = true, global = true)]
    pub token: Option<String>,
    /// Trust the servers of this authority alone, where the URL is https (a PEM file) [default:
    /// those that the system trusts]
    #[arg(long, value_name = "FILE", env = "QUOKKA_CA", hide_env_values = true, global = true)]
    pub ca: Option<PathBuf>,
}

/// A client of one server. Displays as its URL.
#[derive(Debug, Clone)]
pub struct Client(Server);

/// A request that failed, or whose response was not 200.
#[derive(Debug)]
pub struct RequestError {
    url: String,
    pub cause: PeerError,
}

impl Trust {
    pub(crate) fn client(&self, url: &str) -> Result<Client, FileError> {
        Server::new(url, self.token.as_deref(), self.ca.as_deref()).map(Client)
    }
}

impl Client {
    pub(crate) async fn get<R: DeserializeOwned>(&self, path: &str) -> Result<R, RequestError> {
        peer::get(&self.0, path).await.map_err(|cause| self.failed(cause))
    }

    pub(crate) async fn post<R: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<R, RequestError> {
        peer::post(&self.0, path, body).await.map_err(|cause| self.failed(cause))
    }

    pub(crate) async fn delete<R: DeserializeOwned>(&self, path: &str) -> Result<R, RequestError> {
        peer::delete(&self.0, path).await.map_err(|cause| self.failed(cause))
    }

    fn failed(&self, cause: PeerError) -> RequestError {
        RequestError { url: self.to_string(), cause }
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for RequestError {}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequestError { url, cause } = self;
        if let PeerError::Refused { status, body } = cause
            && let Ok(problem) = serde_json::from_str::<Value>(body)
            && let (Some(code), Some(detail)) =
                (problem["code"].as_str(), problem["detail"].as_str())
        {
            write!(f, "{url} answered {} {code}: {detail}", status.as_u16())?;
            return problem["request_id"]
                .as_str()
                .map_or(Ok(()), |id| write!(f, " (request {id})"));
        }
        write!(f, "cannot ask {url}: {cause}")
    }
}
