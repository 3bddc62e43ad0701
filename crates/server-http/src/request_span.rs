//! The trace span of a request, following OpenTelemetry's conventions for HTTP servers.
//!
//! Paths contain entity ids, and erasing an entity does not reach the trace collector. A span
//! therefore records the route's template, and the path only if the operator opts in. It never
//! records the query, the body or the caller.

use super::routes::{Flag, Route};
use crate::protocol::{HANDLED_BY, RequestId, traceparent};
use hyper::http::request::Parts;
use hyper::{Response, Version};
use parking_lot::Mutex;
use quokka_platform::traces::{Parent, Span, Tracer};
use std::sync::Arc;
use std::time::SystemTime;

/// Any other method is arbitrary client input, and is not recorded.
const METHODS: [&str; 9] =
    ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];

/// Ends when it is dropped, even if the client has disconnected. It is a request extension, so it
/// lasts as long as any task that keeps the request's head.
pub(super) struct RequestSpan {
    tracer: &'static Tracer,
    span: Mutex<Option<Span>>,
}

impl RequestSpan {
    /// Returns `None` if the request is not sampled. Otherwise `request_id` propagates this span.
    pub(super) fn begin(
        tracer: &'static Tracer,
        parts: &Parts,
        route: Option<&Route>,
        request_id: &mut RequestId,
        scheme: &'static str,
    ) -> Option<Arc<RequestSpan>> {
        let parent = match traceparent(&parts.headers) {
            Some(traceparent) => Parent::remote(traceparent)?,
            None if route.is_some_and(|route| route.has(Flag::Untraced)) => return None,
            None => tracer.draw()?,
        };
        let path = parts.uri.path();
        let method = METHODS.into_iter().find(|known| *known == parts.method.as_str());
        let template = route.map(|route| route.template);
        let name = match (method.unwrap_or("HTTP"), template) {
            (method, Some(template)) => format!("{method} {template}"),
            (method, None) => method.to_owned(),
        };
        let mut span = Span::of_request(name, parent);
        span.set("http.request.method", method.unwrap_or("_OTHER"));
        if let Some(template) = template {
            span.set("http.route", template.to_owned());
        }
        if tracer.records_ids() {
            span.set("url.path", path.to_owned());
        }
        span.set("url.scheme", scheme);
        let version = match parts.version {
            Version::HTTP_10 => "1.0",
            Version::HTTP_2 => "2",
            _ => "1.1",
        };
        span.set("network.protocol.version", version);
        span.set("quokka.request.id", request_id.as_str().to_owned());
        request_id.sample(span.traceparent());
        Some(Arc::new(RequestSpan { tracer, span: Mutex::new(Some(span)) }))
    }

    /// Records the status and headers of the response.
    pub(super) fn responded<B>(&self, response: &Response<B>) {
        let mut span = self.span.lock();
        let Some(span) = span.as_mut() else { return };
        let status = response.status();
        span.count("http.response.status_code", status.as_u16());
        if status.is_server_error() {
            span.fail(status.as_str().to_owned());
        }
        if let Some(node) = response.headers().get(HANDLED_BY).and_then(|node| node.to_str().ok()) {
            span.set("quokka.handled_by", node.to_owned());
        }
    }
}

impl Drop for RequestSpan {
    fn drop(&mut self) {
        if let Some(span) = self.span.get_mut().take() {
            self.tracer.send(vec![span.ended(SystemTime::now())]);
        }
    }
}
