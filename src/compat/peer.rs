//! The requests that a program could send to a server.

use crate::tools::client::Client as Server;
use quokka_engine::cluster::peer::PeerError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Sends a GET request and reads the JSON response.
pub async fn get<R: DeserializeOwned>(server: &Server, path: &str) -> Result<R, PeerError> {
    server.get(path).await.map_err(|error| error.cause)
}

/// Posts a document and reads the JSON response.
pub async fn post<T: Serialize, R: DeserializeOwned>(
    server: &Server,
    path: &str,
    document: &T,
) -> Result<R, PeerError> {
    server.post(path, document).await.map_err(|error| error.cause)
}

/// Sends a DELETE request and reads the JSON response.
pub async fn delete<R: DeserializeOwned>(server: &Server, path: &str) -> Result<R, PeerError> {
    server.delete(path).await.map_err(|error| error.cause)
}
