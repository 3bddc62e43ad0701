//! A mock receiver of outgoing calls. It hands each request to the test, which may or may not
//! respond.

use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use data_encoding::BASE64;
use quokka_platform::task;
use ring::hmac;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::{mpsc, oneshot};

pub struct Provider {
    pub url: String,
    requests: mpsc::UnboundedReceiver<Request>,
    _task: task::Task<std::io::Result<()>>,
}

pub struct Request {
    pub method: Method,
    pub path: String,
    pub body: String,
    pub headers: HeaderMap,
    response: oneshot::Sender<Response>,
}

impl Provider {
    pub async fn start() -> Provider {
        let (send_line, requests) = mpsc::unbounded_channel();
        let take = move |method: Method, uri: Uri, headers: HeaderMap, body: String| {
            let (reply, responded) = oneshot::channel();
            let _ = send_line.send(Request {
                method,
                path: uri.to_string(),
                body,
                headers,
                response: reply,
            });
            async move { responded.await.unwrap_or(StatusCode::BAD_GATEWAY.into_response()) }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/v1", listener.local_addr().unwrap());
        let router = axum::Router::new().fallback(take);
        let serving = task::run(axum::serve(listener, router).into_future());
        Provider { url, requests, _task: serving.abort_on_drop() }
    }

    pub async fn next(&mut self) -> Request {
        let next = tokio::time::timeout(Duration::from_secs(60), self.requests.recv());
        next.await.expect("no call arrived").unwrap()
    }

    /// Whether the test has taken every request that has arrived.
    pub fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }
}

impl Request {
    pub fn header(&self, name: &str) -> &str {
        self.headers[name].to_str().unwrap()
    }

    /// Verifies the signature as docs/guides/calls.md describes.
    pub fn is_signed_with(&self, secret: &str) -> bool {
        let key = BASE64.decode(secret.trim_start_matches("whsec_").as_bytes()).unwrap();
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        let sent = self.header("webhook-timestamp");
        let signed = format!("{}.{sent}.{}", self.header("webhook-id"), self.body);
        let expected =
            format!("v1,{}", BASE64.encode(hmac::sign(&key, signed.as_bytes()).as_ref()));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        self.header("webhook-signature").split(' ').any(|one| one == expected)
            && now.abs_diff(sent.parse().unwrap()) < 300
    }

    /// Responds to the request and returns its `webhook-id`.
    pub fn respond(self, status: u16, body: &str) -> String {
        self.respond_with((StatusCode::from_u16(status).unwrap(), body.to_owned()))
    }

    pub fn respond_with(self, response: impl IntoResponse) -> String {
        let id = self.header("webhook-id").to_owned();
        let _ = self.response.send(response.into_response());
        id
    }
}
