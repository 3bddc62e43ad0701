//! Calls to URLs that handlers supply (`any = true`).
//!
//! The host is resolved once, and the connection goes to the address that was checked, which
//! prevents DNS rebinding. No proxy is used, because it would resolve the host again. Each call has
//! its own connection.

use super::public_addresses::is_public;
use super::reply::{self, Reply};
use super::request::Request;
use crate::http_client::root_cause;
use crate::task;
use crate::tls::{Address, Connector};
use async_trait::async_trait;
use http_body_util::Full;
use hyper::header::{HOST, HeaderMap, HeaderValue};
use hyper_util::rt::TokioIo;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout, timeout_at};
use url::{Host, Position, Url};

/// The connect timeout for an address, if there is another one to try.
const CONNECT_MAX: Duration = Duration::from_secs(3);

pub(super) trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// The network operations of a call. Tests substitute their own.
#[async_trait]
pub(super) trait Network: Send + Sync {
    async fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>>;
    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn Wire>>;
}

pub(super) struct System;

#[async_trait]
impl Network for System {
    async fn resolve(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        Ok(lookup_host((name, 0)).await?.map(|found| found.ip()).collect())
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn Wire>> {
        let stream = TcpStream::connect(address).await?;
        let _ = stream.set_nodelay(true);
        Ok(Box::new(stream))
    }
}

/// Returns `None` if the deadline passes before the response starts.
pub(super) async fn send(
    network: &dyn Network,
    tls: &Connector,
    Request { method, url, mut headers, body }: Request,
    deadline: Instant,
) -> Option<Result<(Reply, HeaderMap), String>> {
    let url = &url;
    let begun = async {
        let address = Address::of(url).ok_or("the host can have no certificate")?;
        let wire = connect(network, url).await?;
        let wire = tls.secure(&address, wire).await.map_err(|error| root_cause(&error))?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(wire))
            .await
            .map_err(|error| root_cause(&error))?;
        let connection = task::run(connection).abort_on_drop();
        let host = HeaderValue::from_str(&url[Position::BeforeHost..Position::AfterPort]);
        headers.insert(HOST, host.map_err(|error| root_cause(&error))?);
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(&url[Position::BeforePath..Position::AfterQuery])
            .body(Full::new(body.unwrap_or_default()))
            .map_err(|error| root_cause(&error))?;
        *request.headers_mut() = headers;
        let response = sender.send_request(request).await.map_err(|error| root_cause(&error))?;
        Ok((response, connection))
    };
    Some(match timeout_at(deadline, begun).await.ok()? {
        Ok((response, _connection)) => Ok(reply::read(response, deadline).await),
        Err(reason) => Err(reason),
    })
}

async fn connect(network: &dyn Network, url: &Url) -> Result<Box<dyn Wire>, String> {
    let mut addresses = match url.host() {
        Some(Host::Domain(name)) => {
            network.resolve(name).await.map_err(|error| root_cause(&error))?
        }
        Some(Host::Ipv4(address)) => vec![address.into()],
        Some(Host::Ipv6(address)) => vec![address.into()],
        None => Vec::new(),
    };
    addresses.retain(|address| is_public(*address));
    let last = addresses.pop().ok_or("the host has no public address")?;
    let port = url.port().unwrap_or(443);
    for address in addresses {
        if let Ok(Ok(wire)) = timeout(CONNECT_MAX, network.connect((address, port).into())).await {
            return Ok(wire);
        }
    }
    network.connect((last, port).into()).await.map_err(|error| root_cause(&error))
}
