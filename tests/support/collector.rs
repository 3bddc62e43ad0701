//! An OpenTelemetry collector that stores the spans it receives.

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use data_encoding::HEXLOWER;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::trace::v1::{span::SpanKind, status};
use parking_lot::Mutex;
use prost::Message;
use quokka_platform::task;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// One span. Its attributes include those of its resource.
#[derive(Debug, Clone)]
pub struct Span {
    pub name: String,
    pub trace: String,
    pub id: String,
    pub parent: String,
    pub is_server: bool,
    pub is_error: bool,
    pub began: u64,
    pub ended: u64,
    pub attributes: BTreeMap<String, String>,
}

impl Span {
    /// An attribute as a string, or an empty string if it is missing.
    pub fn get(&self, key: &str) -> &str {
        self.attributes.get(key).map_or("", String::as_str)
    }
}

pub struct Collector {
    pub url: String,
    requests: Arc<Mutex<Vec<(HeaderMap, Bytes)>>>,
    response: watch::Sender<Option<StatusCode>>,
    _task: task::Task<std::io::Result<()>>,
}

impl Collector {
    pub async fn start() -> Collector {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (reply, responses) = watch::channel(Some(StatusCode::OK));
        let kept = requests.clone();
        let take = move |headers: HeaderMap, body: Bytes| {
            let (kept, mut responses) = (kept.clone(), responses.clone());
            async move {
                let status =
                    responses.wait_for(Option::is_some).await.ok().and_then(|found| *found);
                if status == Some(StatusCode::OK) {
                    kept.lock().push((headers, body));
                }
                status.unwrap_or(StatusCode::GONE)
            }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let router = axum::Router::new().route("/v1/traces", axum::routing::post(take));
        let serving = task::run(axum::serve(listener, router).into_future());
        Collector { url, requests, response: reply, _task: serving.abort_on_drop() }
    }

    /// Sets the status of all further responses. With `None`, requests hang.
    pub fn respond(&self, status: Option<StatusCode>) {
        self.response.send_replace(status);
    }

    /// The accepted requests.
    pub fn requests(&self) -> Vec<(HeaderMap, Bytes)> {
        self.requests.lock().clone()
    }

    /// All spans, ordered by start time.
    pub fn spans(&self) -> Vec<Span> {
        let mut found = Vec::new();
        let decode = |(_, body): (_, Bytes)| ExportTraceServiceRequest::decode(body).unwrap();
        for sent in self.requests().into_iter().map(decode).flat_map(|one| one.resource_spans) {
            let resource = sent.resource.unwrap().attributes;
            for span in sent.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let pair = |one: &KeyValue| (one.key.clone(), text(one.value.as_ref().unwrap()));
                found.push(Span {
                    trace: HEXLOWER.encode(&span.trace_id),
                    id: HEXLOWER.encode(&span.span_id),
                    parent: HEXLOWER.encode(&span.parent_span_id),
                    is_server: span.kind() == SpanKind::Server,
                    is_error: span.status.as_ref().unwrap().code() == status::StatusCode::Error,
                    began: span.start_time_unix_nano,
                    ended: span.end_time_unix_nano,
                    attributes: resource.iter().chain(&span.attributes).map(pair).collect(),
                    name: span.name,
                });
            }
        }
        found.sort_by_key(|span| span.began);
        found
    }
}

fn text(value: &AnyValue) -> String {
    match value.value.as_ref().unwrap() {
        Value::StringValue(text) => text.clone(),
        Value::IntValue(number) => number.to_string(),
        Value::ArrayValue(list) => list.values.iter().map(text).collect::<Vec<_>>().join(" "),
        other => panic!("unexpected attribute value: {other:?}"),
    }
}
