//! The tracer of the process: decides which requests are traced, and queues their spans.

use super::collector;
use super::span::{Parent, Span};
use crate::metrics::SpanMetrics;
use crate::program::Program;
use crate::task;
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

/// How long a shutdown waits for the collector.
const FLUSH_MAX: Duration = Duration::from_secs(2);

static INSTALLED: OnceLock<Tracer> = OnceLock::new();

/// Settings of traces.
pub struct Options {
    /// The collector's URL.
    pub url: String,
    /// Headers for each export request, in the format of [`collector::parse_headers`].
    pub headers: Option<String>,
    /// The service name. It defaults to that of the environment, then to `quokka`.
    pub service: Option<String>,
    /// The name of this node.
    pub node: String,
    /// The fraction of requests without a `traceparent` that is traced, from 0 to 1.
    pub ratio: f64,
    /// Whether spans include entity ids and command ids.
    pub records_ids: bool,
    /// The limit on spans waiting for export.
    pub queue_max: usize,
}

/// Queues spans without blocking.
pub struct Tracer {
    processor: BatchSpanProcessor,
    queue: Arc<Queue>,
    ratio: f64,
    records_ids: bool,
}

/// Tracks the length of the library's queue, which would drop single spans without counting them.
#[derive(Debug)]
struct Queue {
    length: AtomicUsize,
    length_max: usize,
    metrics: SpanMetrics,
}

impl Tracer {
    /// Installs the tracer. Call it once, within the runtime, after metrics are installed.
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
            Tracer { processor, queue, ratio: options.ratio, records_ids: options.records_ids };
        tracing::info!(ratio = options.ratio, "tracing enabled");
        INSTALLED.set(tracer).map_err(|_| io::Error::other("a tracer is already installed"))
    }

    /// Returns `None` if tracing is off.
    pub fn installed() -> Option<&'static Tracer> {
        INSTALLED.get()
    }

    /// Samples a request that belongs to no trace, and returns the root of a new trace if selected.
    pub fn draw(&self) -> Option<Parent> {
        (rand::random::<f64>() < self.ratio).then(Parent::root)
    }

    /// Whether spans may include entity ids and command ids.
    pub fn records_ids(&self) -> bool {
        self.records_ids
    }

    /// Queues all of these spans, or drops all.
    pub fn send(&self, spans: Vec<Span>) {
        let Queue { length, length_max, metrics } = &*self.queue;
        let with_them = |length| Some(length + spans.len()).filter(|length| length <= length_max);
        match length.fetch_update(Ordering::AcqRel, Ordering::Acquire, with_them) {
            Ok(_) => spans.into_iter().for_each(|Span(data)| self.processor.on_end(data)),
            Err(_) => metrics.queue_full.increment(spans.len() as u64),
        }
    }

    /// Flushes the queue, for at most [`FLUSH_MAX`]. Later spans are dropped.
    pub async fn shut_down(&'static self) {
        let flush = || self.processor.shutdown_with_timeout(FLUSH_MAX);
        if !matches!(task::run_blocking(flush).await, Ok(Ok(()))) {
            tracing::warn!("timed out exporting the last spans");
        }
    }
}

/// The resource attributes. Settings override `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES`,
/// which override the defaults.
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
    /// Rejected spans of the current batch. Batches are exported one at a time.
    rejected: Arc<AtomicUsize>,
}

impl SpanExporter for Counting {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len();
        self.queue.length.fetch_sub(count, Ordering::AcqRel);
        let exported = self.exporter.export(batch).await;
        let rejected = self.rejected.swap(0, Ordering::Relaxed).min(count);
        let lost = if exported.is_ok() { rejected } else { count };
        self.queue.metrics.sent.increment((count - lost) as u64);
        self.queue.metrics.not_taken.increment(lost as u64);
        exported
    }
}
