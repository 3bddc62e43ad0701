//! What a route requires of its caller.

use hyper::Method;
use quokka_platform::access::Right;

/// What a caller has to be, or to be allowed, before anything else of a request is looked at.
#[derive(Debug, PartialEq)]
pub enum Needs<'r> {
    /// Nothing: anybody may ask.
    Nothing,
    /// To be a node of this cluster, which it proves by itself.
    Node,
    /// To be known. What it may do is decided for each thing that the request names.
    Caller,
    /// To be known. What it is told depends on what it may do, and on the address that it asks at.
    Reader,
    /// This, on some entities at least.
    Right(Right<'r>),
    /// This, on this entity.
    On(Right<'r>, &'r str),
}

impl Needs<'_> {
    /// Whether the log says who did it: what erases, and what changes how the server works.
    pub fn is_audited(&self, method: &Method) -> bool {
        let changes = !matches!(*method, Method::GET | Method::HEAD);
        changes && matches!(self, Needs::Right(Right::Admin(_)) | Needs::On(Right::Erase(_), _))
    }
}
