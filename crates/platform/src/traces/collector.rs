//! Exports spans to the collector with the library's OTLP/HTTP exporter, using the same HTTP client
//! and TLS as the rest of quokka.

use crate::http_client::root_cause;
use crate::proxy;
use async_trait::async_trait;
use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, Response};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use percent_encoding::percent_decode_str;
use prost::Message;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use url::Url;

/// The path for spans, relative to the collector's URL.
const PATH: &str = "/v1/traces";
/// The timeout for exporting one batch.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How many bytes of a response are kept, and how many characters of its message are logged.
const RESPONSE_MAX: usize = 64 << 10;
const MESSAGE_MAX: usize = 500;

/// Parses `name=value,name=value`, the format of `OTEL_EXPORTER_OTLP_HEADERS`. Values may be
/// percent-encoded. Returns `None` if the input is malformed.
pub fn parse_headers(text: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for pair in text.split(',') {
        let (name, value) = pair.split_once('=')?;
        let value: Vec<u8> = percent_decode_str(value.trim()).collect();
        let mut value = HeaderValue::from_bytes(&value).ok()?;
        value.set_sensitive(true);
        headers.insert(HeaderName::try_from(name.trim()).ok()?, value);
    }
    Some(headers)
}

/// An exporter that encodes and sends spans, and retries if the collector asks for it. It adds to
/// `rejected` the spans that the collector rejects in a successful response.
pub(super) fn exporter(
    url: &str,
    headers: Option<&str>,
    rejected: Arc<AtomicUsize>,
) -> io::Result<SpanExporter> {
    let headers = headers.map_or(Some(HeaderMap::new()), parse_headers);
    let headers = headers.ok_or_else(|| io::Error::other("traces.headers is malformed"))?;
    let mut url = Url::parse(url).map_err(|_| io::Error::other("traces.url is not a valid URL"))?;
    let above = url.path().trim_end_matches('/').trim_end_matches(PATH);
    url.set_path(&format!("{above}{PATH}"));
    let client = proxy::client_for(&url)
        .timeout(TIMEOUT)
        // The headers are secrets, meant only for this URL.
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .map_err(io::Error::other)?;
    // Without an endpoint, the library would use the environment's. The origin has no password.
    let origin = url.origin().ascii_serialization();
    let runtime = Handle::current();
    let (is_failing, is_rejecting) = (AtomicBool::new(false), AtomicBool::new(false));
    let collector = Collector { client, url, headers, runtime, is_failing, is_rejecting, rejected };
    SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint(origin)
        .with_timeout(TIMEOUT)
        .with_http_client(collector)
        .build()
        .map_err(io::Error::other)
}

#[derive(Debug)]
struct Collector {
    client: reqwest::Client,
    url: Url,
    headers: HeaderMap,
    /// The library's export thread has no runtime.
    runtime: Handle,
    is_failing: AtomicBool,
    is_rejecting: AtomicBool,
    rejected: Arc<AtomicUsize>,
}

#[async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (head, body) = request.into_parts();
        let request = self.client.post(self.url.clone());
        let request = request.headers(head.headers).headers(self.headers.clone()).body(body);
        let result = self.runtime.spawn(send(request)).await?;
        self.note(match &result {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(format!("it returned {}", response.status())),
            Err(error) => Some(root_cause(error)),
        });
        let (head, body) = result?.into_parts();
        if head.status.is_success() {
            let response = ExportTraceServiceResponse::decode(body).unwrap_or_default();
            self.note_rejected(response.partial_success.unwrap_or_default());
        }
        // The library would log the body.
        Ok(Response::from_parts(head, Bytes::new()))
    }
}

impl Collector {
    /// Logs when exports start to fail, and when they recover.
    fn note(&self, failure: Option<String>) {
        let was_failing = self.is_failing.swap(failure.is_some(), Ordering::Relaxed);
        match (failure, was_failing) {
            (Some(reason), false) => tracing::warn!(reason, "cannot export spans to the collector"),
            (None, true) => tracing::info!("span export has recovered"),
            (Some(_), true) | (None, false) => {}
        }
    }

    /// Counts rejected spans, and logs the first of consecutive batches that have some.
    fn note_rejected(&self, partial: ExportTracePartialSuccess) {
        let count = usize::try_from(partial.rejected_spans).unwrap_or_default();
        self.rejected.fetch_add(count, Ordering::Relaxed);
        if !self.is_rejecting.swap(count > 0, Ordering::Relaxed) && count > 0 {
            let reason: String = partial.error_message.chars().take(MESSAGE_MAX).collect();
            tracing::warn!(count, reason, "the collector rejects some spans");
        }
    }
}

/// The response, with the start of its body. The rest is read so that the connection can be reused.
async fn send(request: reqwest::RequestBuilder) -> reqwest::Result<Response<Bytes>> {
    let mut received = request.send().await.map_err(reqwest::Error::without_url)?;
    let mut body = Vec::new();
    while let Ok(Some(chunk)) = received.chunk().await {
        body.extend(chunk.iter().take(RESPONSE_MAX - body.len()));
    }
    let mut response = Response::new(Bytes::from(body));
    *response.status_mut() = received.status();
    *response.headers_mut() = std::mem::take(received.headers_mut());
    Ok(response)
}
