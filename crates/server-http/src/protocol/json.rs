//! Responses serialized with serde. Frequent or large responses are instead assembled from JSON
//! text that already exists.

use super::body;
use super::problem::{HttpResult, Problem};
use serde::Serialize;

/// A 200 response with a JSON document.
pub(crate) fn respond(document: &impl Serialize) -> HttpResult {
    serde_json::to_vec(document)
        .map(body::response)
        .map_err(|error| Problem::internal(error.to_string()))
}
