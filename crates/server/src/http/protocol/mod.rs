//! The HTTP vocabulary that the other modules share: parsing requests and building responses.
//!
//! Nothing here knows about routes or the state of the node. Every error response is a [`Problem`].

pub mod body;
pub mod command_response;
mod event_stream;
pub mod json;
pub mod problem;
pub mod request;
mod request_body;
mod request_id;

pub use body::{Body, Chunk, status_only, streamed, uncached, with_headers};
pub use command_response::{HANDLED_BY, etag};
pub use event_stream::{CHUNK_BYTES, EventStream, Gone, HEARTBEAT};
pub use problem::{Code, HttpResult, MOVED, NO_CONTENT, NOT_MODIFIED, NOT_READY, Problem};
pub use request::{IDEMPOTENCY_KEY, Media};
pub use request_body::{RequestBody, read_body, read_raw_body, without_mark};
pub use request_id::{REQUEST_ID, RequestId, traceparent};
