//! Responses serialized with serde. Frequent or large responses are instead assembled from JSON
//! text that already exists.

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
