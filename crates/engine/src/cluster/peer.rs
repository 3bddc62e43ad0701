//! Requests to other nodes: HTTP/1.1, one connection each, every wait bounded by the caller.
//!
//! Requests that only nodes may send carry a proof that the sender knows the database: a value
//! derived from a random secret that was stored in the database when it was first used. A node of
//! another cluster, or a client that can merely reach the port, is refused.
//!
//! Where nodes have an authority (`cluster.ca`), that proves nothing any more: both ends have to show
//! certificates. It only tells the nodes of two clusters apart that have one authority.

use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt, Either, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use quokka_core::{LogIdentity, NodeId};
use quokka_platform::tls::{self, Address, Connector, FileError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::fmt;
use std::path::Path;
use tokio::sync::mpsc;
use url::Url;

/// The header that carries the proof.
const PROOF: HeaderName = HeaderName::from_static("quokka-cluster");
/// The header that says that a request was forwarded, and by which node.
pub const FORWARDED: HeaderName = HeaderName::from_static("quokka-forwarded");
/// The header in which a node tells the schema of its program. Those before 0.2.0 do not.
pub const SCHEMA: HeaderName = HeaderName::from_static("quokka-schema");

/// The most bytes of an answer that is read whole.
const ANSWER_MAX: usize = 4 << 20;
/// How many chunks wait to be sent.
const CHUNKS: usize = 4;

/// Why another node gave no answer.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// Its address cannot be used.
    #[error("{0:?} is no http URL of a node")]
    Url(String),
    /// It cannot be connected to.
    #[error("cannot connect: {0}")]
    Connect(std::io::Error),
    /// It does not take this node's certificate.
    #[error("does not take the certificate of this node: {0}")]
    Certificate(String),
    /// The connection broke, or what came is no HTTP.
    #[error("the connection broke: {0}")]
    Http(hyper::Error),
    /// The node refused the request.
    #[error("answered {status}: {body}")]
    Refused {
        /// With this status.
        status: StatusCode,
        /// And this body.
        body: String,
    },
    /// The answer is not of the expected form.
    #[error("the answer cannot be read: {0}")]
    Unreadable(String),
}

impl From<hyper::Error> for PeerError {
    fn from(error: hyper::Error) -> PeerError {
        tls::objection(&error).map_or(PeerError::Http(error), PeerError::Certificate)
    }
}

type Body =
    Either<Full<Bytes>, StreamBody<stream::BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

/// Stands among the extensions of requests whose sender has shown the certificate of a node.
#[derive(Debug, Clone, Copy)]
pub struct ShownByNode;

/// Asks other nodes.
#[derive(Debug, Clone)]
pub struct Peer {
    proof: HeaderValue,
    node: HeaderValue,
    log: LogIdentity,
    connector: Connector,
}

impl Peer {
    /// Asks in the name of a node.
    pub fn new(node: &NodeId, log: &LogIdentity, connector: Connector) -> Peer {
        let proof = data_encoding::BASE64URL_NOPAD.encode(&log.derive("cluster", &[]));
        let header =
            |text: &str| HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static("-"));
        Peer { proof: header(&proof), node: header(node.as_str()), log: log.clone(), connector }
    }

    /// Whether whoever sent this request is a node of this cluster.
    pub fn is_of_this_cluster(&self, request: &Parts) -> bool {
        if self.connector.is_mutual() && request.extensions.get::<ShownByNode>().is_none() {
            return false;
        }
        // Hashes are compared, so that the time it takes tells nothing of the proof itself.
        let hash = |value: &[u8]| self.log.derive("cluster proof", &[value]);
        request
            .headers
            .get(PROOF)
            .is_some_and(|given| hash(given.as_bytes()) == hash(self.proof.as_bytes()))
    }

    /// Opens an endless request: chunks go out through the sender, the answer's come in through its
    /// body.
    pub async fn open(
        &self,
        url: &str,
        path: &str,
        media_type: &'static str,
    ) -> Result<(mpsc::Sender<Bytes>, Response<Incoming>), PeerError> {
        let (sender, chunks) = mpsc::channel(CHUNKS);
        let chunks = stream::unfold(chunks, |mut chunks: mpsc::Receiver<Bytes>| async move {
            chunks.recv().await.map(|chunk| (Ok(Frame::data(chunk)), chunks))
        });
        let body =
            Either::Right(StreamBody::new(Box::pin(chunks) as stream::BoxStream<'static, _>));
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
        let response = self.send(url, path, request).await?;
        if response.status() != StatusCode::OK {
            return Err(refused(response).await);
        }
        Ok((sender, response))
    }

    /// Posts a document and reads the one that is answered.
    pub async fn post<T: Serialize, R: DeserializeOwned>(
        &self,
        url: &str,
        path: &str,
        document: &T,
    ) -> Result<R, PeerError> {
        read(self.send(url, path, posting(document)?).await?).await
    }

    async fn send(
        &self,
        url: &str,
        path: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, PeerError> {
        request.headers_mut().insert(PROOF, self.proof.clone());
        request.headers_mut().insert(SCHEMA, quokka_platform::program::SCHEMA.into());
        request.headers_mut().insert(FORWARDED, self.node.clone());
        send(&self.connector, url, path, request).await
    }
}

/// A server, as any client may ask it. Shown as its URL.
#[derive(Debug, Clone)]
pub struct Server {
    url: String,
    connector: Connector,
    /// Who asks; none where the server asks nobody.
    authorization: Option<HeaderValue>,
}

impl Server {
    /// The server at this URL, asked by whoever the token belongs to. Under an `https` URL it needs
    /// a certificate of an authority that is in this file, else of one that the system trusts.
    pub fn new(url: &str, token: Option<&str>, ca: Option<&Path>) -> Result<Server, FileError> {
        let header = |token| HeaderValue::from_str(&format!("Bearer {token}")).ok();
        Ok(Server {
            url: url.to_owned(),
            connector: Connector::to_server(url, ca)?,
            authorization: token.and_then(header),
        })
    }

    async fn send(
        &self,
        path: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, PeerError> {
        if let Some(value) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, value.clone());
        }
        send(&self.connector, &self.url, path, request).await
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

/// Asks a server for a document.
pub async fn get<R: DeserializeOwned>(server: &Server, path: &str) -> Result<R, PeerError> {
    read(server.send(path, Request::new(Either::Left(Full::default()))).await?).await
}

/// Posts a document to a server and reads the one that is answered.
pub async fn post<T: Serialize, R: DeserializeOwned>(
    server: &Server,
    path: &str,
    document: &T,
) -> Result<R, PeerError> {
    read(server.send(path, posting(document)?).await?).await
}

/// Has a server delete something, and reads the document that is answered.
pub async fn delete<R: DeserializeOwned>(server: &Server, path: &str) -> Result<R, PeerError> {
    let mut request = Request::new(Either::Left(Full::default()));
    *request.method_mut() = Method::DELETE;
    read(server.send(path, request).await?).await
}

fn posting<T: Serialize>(document: &T) -> Result<Request<Body>, PeerError> {
    let text =
        serde_json::to_vec(document).map_err(|error| PeerError::Unreadable(error.to_string()))?;
    let mut request = Request::new(Either::Left(Full::new(Bytes::from(text))));
    *request.method_mut() = Method::POST;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(request)
}

async fn send(
    connector: &Connector,
    url: &str,
    path: &str,
    mut request: Request<Body>,
) -> Result<Response<Incoming>, PeerError> {
    let (address, authority, path) =
        target(url, path).ok_or_else(|| PeerError::Url(url.to_owned()))?;
    request.headers_mut().insert(
        HOST,
        HeaderValue::from_str(&authority).map_err(|_| PeerError::Url(url.to_owned()))?,
    );
    *request.uri_mut() = path.parse().map_err(|_| PeerError::Url(url.to_owned()))?;
    let stream = connector.connect(&address).await.map_err(PeerError::Connect)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Ends with the last of its bodies.
    let connection = tokio::spawn(connection);
    let failed = match sender.send_request(request).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };
    drop(sender);
    // Where it broke before it had the request, only the connection knows why.
    if (failed.is_canceled() || failed.is_closed())
        && let Ok(Err(cause)) = connection.await
    {
        return Err(cause.into());
    }
    Err(failed.into())
}

/// Where to connect to, what stands in `Host`, and the path.
fn target(url: &str, path: &str) -> Option<(Address, String, String)> {
    let url = Url::parse(url).ok()?;
    let (address, host) = (Address::of(&url)?, url.host_str()?);
    let authority = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    Some((address, authority, format!("{}{path}", url.path().trim_end_matches('/'))))
}

async fn read<R: DeserializeOwned>(response: Response<Incoming>) -> Result<R, PeerError> {
    if response.status() != StatusCode::OK {
        return Err(refused(response).await);
    }
    let body = Limited::new(response.into_body(), ANSWER_MAX)
        .collect()
        .await
        .map_err(|error| PeerError::Unreadable(error.to_string()))?;
    serde_json::from_slice(&body.to_bytes())
        .map_err(|error| PeerError::Unreadable(error.to_string()))
}

async fn refused(response: Response<Incoming>) -> PeerError {
    let status = response.status();
    let body = Limited::new(response.into_body(), ANSWER_MAX)
        .collect()
        .await
        .map(|body| body.to_bytes())
        .unwrap_or_default();
    PeerError::Refused { status, body: String::from_utf8_lossy(&body).into_owned() }
}

/// Whether a text can be the address of a node: an `http` or `https` URL without user, query or
/// fragment.
pub fn is_node_url(text: &str) -> bool {
    Url::parse(text).is_ok_and(|url| {
        Address::of(&url).is_some()
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
            && url.fragment().is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_with_port_and_path() {
        for (url, expected) in [
            ("http://a:1", Some(("a:1", "a:1", "/p"))),
            ("http://a", Some(("a:80", "a", "/p"))),
            ("http://[::1]:2/x/", Some(("[::1]:2", "[::1]:2", "/x/p"))),
            ("https://a:1", Some(("a:1", "a:1", "/p"))),
            ("https://[::1]", Some(("[::1]:443", "[::1]", "/p"))),
            ("tcp://a:1", None),
            ("a:1", None),
        ] {
            let found = target(url, "/p");
            let found = found.as_ref().map(|(address, authority, path)| {
                (address.host_and_port.as_str(), authority.as_str(), path.as_str())
            });
            assert_eq!(found, expected, "{url}");
        }
        assert!(
            is_node_url("http://10.0.0.1:9865")
                && is_node_url("https://a")
                && !is_node_url("http://user@a")
                && !is_node_url("http://a?b")
                && !is_node_url("tcp://a")
        );
    }

    /// A request with the proof of a node, where there is one.
    fn sent_by(peer: Option<&Peer>) -> Parts {
        let mut request = Request::new(()).into_parts().0;
        if let Some(peer) = peer {
            request.headers.insert(PROOF, peer.proof.clone());
        }
        request
    }

    #[test]
    fn only_nodes_on_the_same_database_have_the_proof() {
        let (own, other) = (LogIdentity::new([1; 32]), LogIdentity::new([2; 32]));
        let node = |id: &str, log| Peer::new(&NodeId::trusted(id), log, Connector::plain());
        let peer = node("a", &own);
        assert!(peer.is_of_this_cluster(&sent_by(Some(&node("b", &own)))));
        assert!(!peer.is_of_this_cluster(&sent_by(Some(&node("a", &other)))));
        assert!(!peer.is_of_this_cluster(&sent_by(None)));
    }
}
