//! The trace span of one run of a timer, or of one attempt of a call.
//!
//! Events do not store trace context, so each run starts a new trace, sampled at `traces.ratio`.
//! A call continues a trace if its handler passed a `traceparent` header.

use quokka_core::CommandName;
use quokka_core::tasks::HttpOptions;
use quokka_platform::traces::{Parent, Span, Traceparent, Tracer};
use quokka_storage::store::tasks::Row;
use std::time::SystemTime;

/// Ends when it is dropped. It does nothing if tracing is off, or the run is not sampled.
pub(super) struct TaskSpan(Option<Box<(&'static Tracer, Span)>>);

impl TaskSpan {
    /// For a task that sends this command.
    pub(super) fn of_timer(row: &Row, command: &CommandName) -> TaskSpan {
        TaskSpan::begin(row, |tracer| {
            let parent = tracer.draw()?;
            Some(Span::new(format!("timer {command}"), parent, SystemTime::now()))
        })
    }

    /// The URL is left out, because it may contain secrets or personal data.
    pub(super) fn of_call(
        row: &Row,
        HttpOptions { method, headers, .. }: &HttpOptions,
    ) -> TaskSpan {
        TaskSpan::begin(row, |tracer| {
            let parent = match headers.get("traceparent").and_then(|it| Traceparent::parse(it)) {
                Some(traceparent) => Parent::remote(traceparent)?,
                None => tracer.draw()?,
            };
            let mut span = Span::of_call(format!("{method} {}", row.address), parent);
            span.set("http.request.method", *method);
            span.set("quokka.call.to", row.address.clone());
            Some(span)
        })
    }

    fn begin(row: &Row, make: impl FnOnce(&Tracer) -> Option<Span>) -> TaskSpan {
        TaskSpan(Tracer::installed().and_then(|tracer| {
            let mut span = make(tracer)?;
            span.set("quokka.entity.type", row.task.entity.entity_type.to_string());
            span.count("quokka.task.attempt", row.attempts.saturating_add(1));
            span.count("quokka.task.delay_ms", (row.now - row.planned_at).max(0));
            // Names of tasks often contain ids.
            if tracer.records_ids() {
                span.set("quokka.entity.id", row.task.entity.entity_id.to_string());
                span.set("quokka.task.name", row.task.name.to_string());
            }
            Some(Box::new((tracer, span)))
        }))
    }

    /// The context for the request of a call, and for the task's command.
    pub(super) fn traceparent(&self) -> Option<String> {
        self.0.as_deref().map(|(_, span)| span.traceparent())
    }

    /// Ends the span of a call with the status of its response, or `None` if there was none.
    pub(super) fn responded(mut self, status: Option<u16>) {
        let Some((_, span)) = self.0.as_deref_mut() else { return };
        let Some(status) = status else { return span.fail("no_response") };
        span.count("http.response.status_code", status);
        if status >= 400 {
            span.fail(status.to_string());
        }
    }
}

impl Drop for TaskSpan {
    fn drop(&mut self) {
        if let Some((tracer, span)) = self.0.take().map(|both| *both) {
            tracer.send(vec![span.ended(SystemTime::now())]);
        }
    }
}
