//! Traces: spans of requests and commands, sent to a collector of OpenTelemetry.
//!
//! Like the log and the metrics, they belong to the process: [`Tracer::installed`] is none unless
//! the server has started one, and then nothing here runs. Spans are made from times that were
//! noted, since one batch works for commands of many traces.
//!
//! Nobody waits for the collector. Spans wait in a bounded queue for a thread of their own; those
//! that find no place, or that the collector does not take, are dropped and counted.

mod collector;
mod span;
mod traceparent;
mod tracer;

pub use collector::parse_headers;
pub use span::{Parent, Span};
pub use traceparent::Traceparent;
pub use tracer::{Options, Tracer};
