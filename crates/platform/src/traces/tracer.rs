//! The tracer of the process: decides which requests are traced, and queues their spans.

use super::collector;
use super::span::{Parent, Span};
use crate::metrics::SpanMetrics;
use crate::program::Program;
use opentelemetry::{Key, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter, SpanProcessor,
};
use percent_encoding::percent_decode_str;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long a stop waits for the collector.
const FLUSH_MAX: Duration = Duration::from_secs(2);

static INSTALLED: OnceLock<Tracer> = OnceLock::new();

/// Settings of traces.
pub struct Options {
    /// The collector.
    pub url: String,
    /// What it wants to see in each request, as [`collector::parse_headers`] reads it.
    pub headers: Option<String>,
    /// The name of the service; none for that of the environment, else `quokka`.
    pub service: Option<String>,
    /// The name of this node.
    pub node: String,
    /// Which part of the requests without a `traceparent` is traced, from 0 to 1.
    pub ratio: f64,
    /// Whether spans tell ids of entities and commands.
    pub tells_ids: bool,
    /// The most spans that wait for the collector.
    pub queue_max: usize,
}

/// Takes spans, and never makes anybody wait.
pub struct Tracer {
    processor: BatchSpanProcessor,
    queue: Arc<Queue>,
    ratio: f64,
    tells_ids: bool,
}

/// The length of the library's queue, which would drop single spans and count them nowhere.
#[derive(Debug)]
struct Queue {
    length: AtomicUsize,
    length_max: usize,
    metrics: SpanMetrics,
}

impl Tracer {
    /// Traces from now on. To be called once, within the runtime, and after metrics are installed.
    pub fn install(options: Options) -> io::Result<()> {
        let resource = resource(options.service, options.node);
        let queue = Arc::new(Queue {
            length: AtomicUsize::new(0),
            length_max: options.queue_max,
            metrics: SpanMetrics::new(),
        });
        let rejected = Arc::new(AtomicUsize::new(0));
        let mut exporter =
            collector::exporter(&options.url, options.headers.as_deref(), rejected.clone())?;
        exporter.set_resource(&resource);
        let batches = BatchConfigBuilder::default().with_max_queue_size(options.queue_max).build();
        let processor =
            BatchSpanProcessor::new(Counting { exporter, queue: queue.clone(), rejected }, batches);
        let tracer =
            Tracer { processor, queue, ratio: options.ratio, tells_ids: options.tells_ids };
        tracing::info!(ratio = options.ratio, "traces are on");
        INSTALLED.set(tracer).map_err(|_| io::Error::other("this process has a tracer already"))
    }

    /// None where traces are off.
    pub fn installed() -> Option<&'static Tracer> {
        INSTALLED.get()
    }

    /// Draws whether a request that belongs to no trace begins one.
    pub fn draw(&self) -> Option<Parent> {
        (rand::random::<f64>() < self.ratio).then(Parent::root)
    }

    /// Whether spans may tell ids of entities and commands.
    pub fn tells_ids(&self) -> bool {
        self.tells_ids
    }

    /// Queues all of these spans, or drops all.
    pub fn send(&self, spans: Vec<Span>) {
        let Queue { length, length_max, metrics } = &*self.queue;
        let with_them = |length| Some(length + spans.len()).filter(|length| length <= length_max);
        match length.fetch_update(Ordering::AcqRel, Ordering::Acquire, with_them) {
            Ok(_) => spans.into_iter().for_each(|Span(data)| self.processor.on_end(data)),
            Err(_) => metrics.found_no_place(spans.len()),
        }
    }

    /// Sends what waits, within [`FLUSH_MAX`]. Later spans are dropped.
    pub async fn shut_down(&'static self) {
        let flush = || self.processor.shutdown_with_timeout(FLUSH_MAX);
        if !matches!(tokio::task::spawn_blocking(flush).await, Ok(Ok(()))) {
            tracing::warn!("the collector has not taken the last spans in time");
        }
    }
}

/// Who the spans are of. Settings come before `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES`,
/// and these before the defaults.
fn resource(service: Option<String>, node: String) -> Resource {
    // The specification has `OTEL_RESOURCE_ATTRIBUTES` percent-encoded; the library ignores that.
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let of_environment = Resource::builder().build();
    let attribute =
        of_environment.get(&Key::new("service.name")).map(|name| decode(&name.as_str()));
    let service = service
        .or(std::env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty()))
        .or(attribute.filter(|name| !name.starts_with("unknown_service")));
    let given = of_environment
        .iter()
        .map(|(key, value)| KeyValue::new(decode(key.as_str()), decode(&value.as_str())));
    Resource::builder_empty()
        .with_attribute(KeyValue::new("service.version", Program::this().version))
        .with_attribute(KeyValue::new("service.instance.id", node))
        .with_attributes(given)
        .with_service_name(service.unwrap_or_else(|| "quokka".into()))
        .build()
}

/// Counts the spans that leave the queue.
#[derive(Debug)]
struct Counting {
    exporter: opentelemetry_otlp::SpanExporter,
    queue: Arc<Queue>,
    /// Of the current batch; batches are exported one at a time.
    rejected: Arc<AtomicUsize>,
}

impl SpanExporter for Counting {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len();
        self.queue.length.fetch_sub(count, Ordering::AcqRel);
        let exported = self.exporter.export(batch).await;
        let rejected = self.rejected.swap(0, Ordering::Relaxed).min(count);
        let lost = if exported.is_ok() { rejected } else { count };
        self.queue.metrics.sent(count - lost);
        self.queue.metrics.not_taken(lost);
        exported
    }
}
