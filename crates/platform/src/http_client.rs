//! HTTP/1.1 connections to a quokka server, for other nodes and for the command line.
//!
//! Nothing here retries or times out. Callers do that, because only they know whether a request may
//! be sent twice.

use crate::task::{self, BoxFuture, Task};
use crate::tls::{Address, Connector};
use hyper::body::{Body, Incoming};
use hyper::client::conn::{TrySendError, http1};
use hyper::header::HOST;
use hyper::http::request::Builder;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::io;
use url::{Position, Url};

/// The base URL of a server.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// Where to connect.
    pub address: Address,
    /// The value of the `Host` header.
    pub authority: String,
    /// The prefix of all paths, without a trailing slash. Usually empty.
    pub base: String,
}

impl Endpoint {
    /// Returns `None` unless the string is an `http` or `https` URL.
    pub fn parse(url: &str) -> Option<Endpoint> {
        let url = Url::parse(url).ok()?;
        Some(Endpoint {
            address: Address::of(&url)?,
            authority: url[Position::BeforeHost..Position::AfterPort].to_owned(),
            base: url.path().trim_end_matches('/').to_owned(),
        })
    }

    /// Starts a request for a path below the base URL.
    pub fn request(&self, method: Method, path: &str) -> Builder {
        let uri = format!("{}{path}", self.base);
        Request::builder().method(method).uri(uri).header(HOST, &self.authority)
    }
}

/// One connection. It closes once it and the body of its last response are dropped.
pub struct Connection<B> {
    sender: http1::SendRequest<B>,
    driver: Task<hyper::Result<()>>,
}

impl<B> Connection<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    /// Connects. If that fails, no request was sent.
    pub fn open<'a>(
        connector: &'a Connector,
        endpoint: &'a Endpoint,
    ) -> BoxFuture<'a, io::Result<Connection<B>>> {
        Box::pin(async move {
            let stream = TokioIo::new(connector.connect(&endpoint.address).await?);
            let (sender, driver) = http1::handshake(stream).await.map_err(io::Error::other)?;
            Ok(Connection { sender, driver: task::run(driver) })
        })
    }

    /// Waits until the connection can take another request. Returns false if it has closed.
    pub async fn ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// Sends a request. The error contains the request only if none of it was sent.
    pub async fn send(
        &mut self,
        request: Request<B>,
    ) -> Result<Response<Incoming>, TrySendError<Request<B>>> {
        self.sender.try_send_request(request).await
    }

    /// Sends the last request of this connection.
    pub async fn send_last(mut self, request: Request<B>) -> hyper::Result<Response<Incoming>> {
        let error = match self.sender.send_request(request).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        drop(self.sender);
        // If the connection broke before it took the request, only its driver knows why.
        if (error.is_canceled() || error.is_closed())
            && let Ok(Err(cause)) = self.driver.await
        {
            return Err(cause);
        }
        Err(error)
    }
}

/// The root cause of an error, such as a refused connection or a bad certificate. The outer errors
/// add little, and may quote the URL.
pub(crate) fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
