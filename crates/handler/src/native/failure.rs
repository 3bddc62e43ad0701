//! The failure of a Rust handler whose document is invalid.

use quokka_core::Failure;
use quokka_core::execute::SchemaError;

pub(super) fn invalid(
    failure: fn(Vec<SchemaError>) -> Failure,
    pointer: &str,
    message: impl std::fmt::Display,
) -> Failure {
    failure(vec![SchemaError { pointer: pointer.to_owned(), message: message.to_string() }])
}
