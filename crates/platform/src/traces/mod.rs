//! Tracing: spans of requests and commands, exported to an OpenTelemetry collector.
//!
//! Like logging and metrics, tracing is global to the process. [`Tracer::installed`] returns `None`
//! unless the server has installed a tracer, and nothing here runs without one. Spans are built
//! from recorded timestamps, because one batch serves commands of many traces.
//!
//! No request waits for the collector. A dedicated thread exports spans from a bounded queue. Spans
//! that do not fit, or that the collector does not accept, are dropped and counted.

mod collector;
mod span;
mod traceparent;
mod tracer;

pub use collector::parse_headers;
pub use span::{Parent, Span};
pub use traceparent::Traceparent;
pub use tracer::{Options, Tracer};
