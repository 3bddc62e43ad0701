//! One try of an outside call: where it may go, how it is signed, and how much of its answer is
//! read. When a call is tried, and what its answer leads to, is decided in `tasks`.
//!
//! A [`Destination`] is one `[calls.NAME]` of the configuration. Whoever wrote that is trusted,
//! and may name an address inside the network. Handlers are not, since they pass on what callers
//! send: their `path` stays below the configured one, and their `url` reaches public addresses only.
//!
//! No redirect is followed, and no reason quotes a body, a secret or a path.

mod anywhere;
mod decode;
mod destination;
mod encode;
mod public;
mod reply;
mod signature;
mod target;
#[cfg(test)]
mod tests;

pub use decode::Body;
pub use decode::{BODY_BYTES_MAX, decode};
pub use destination::{Call, Destination, Failure, Options, reserved_header};
pub use reply::Reply;
pub use signature::Keys;
