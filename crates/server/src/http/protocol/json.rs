//! Answers that serde writes. Those that are many or large, and documents, are put together from
//! the texts that are there.

use super::body::{self, Body};
use super::problem::Problem;
use hyper::Response;
use serde::Serialize;

/// A success that shows a document.
pub fn respond(document: &impl Serialize) -> Result<Response<Body>, Problem> {
    serde_json::to_vec(document)
        .map(body::response)
        .map_err(|error| Problem::internal(error.to_string()))
}
