//! Constructors for the failures of Rust handlers.

use quokka_core::execute::{HandlerFaultKind, SchemaError};
use quokka_core::{Failure, HandlerFault};

pub(super) fn invalid(
    failure: fn(Vec<SchemaError>) -> Failure,
    pointer: &str,
    message: impl std::fmt::Display,
) -> Failure {
    failure(vec![SchemaError { pointer: pointer.to_owned(), message: message.to_string() }])
}

pub(super) fn exception(message: String) -> Failure {
    Failure::HandlerFailed(HandlerFault::new(HandlerFaultKind::Exception, message))
}
