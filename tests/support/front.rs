//! An HTTP proxy that responds to some requests itself, to imitate the documented behaviour of
//! other servers.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::Response;
use axum::http::request::Parts;
use quokka_platform::task;

pub struct Front {
    pub url: String,
    _task: task::Task<std::io::Result<()>>,
}

impl Front {
    /// `reply` returns a status and a body, or `None` to forward the request to `behind`.
    pub async fn before(
        behind: String,
        reply: impl Fn(&Parts, &[u8]) -> Option<(u16, String)> + Clone + Send + Sync + 'static,
    ) -> Front {
        let client = super::quokka::client();
        let handle = move |request: Request| async move {
            let (parts, body) = request.into_parts();
            let body = to_bytes(body, usize::MAX).await.unwrap();
            if let Some((status, text)) = reply(&parts, &body) {
                return Response::builder().status(status).body(Body::from(text)).unwrap();
            }
            let passed_on = client.request(parts.method, format!("{behind}{}", parts.uri));
            let response = passed_on.headers(parts.headers).body(body).send().await.unwrap();
            Response::from(response).map(Body::new)
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serving = axum::serve(listener, axum::Router::new().fallback(handle));
        Front { url, _task: task::run(serving.into_future()).abort_on_drop() }
    }
}
