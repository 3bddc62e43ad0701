//! Erasure of entities and callers.

use super::client::Client;
use super::error::{Error, Failure};
use super::transport::{Request, path};
use reqwest::Method;
use serde_json::Value;
use std::time::Duration;

/// The deadline for erasing a caller, which reads every event.
const CALLER_DEADLINE: Duration = Duration::from_secs(30 * 60);

/// Returns false if the entity never existed.
pub(super) async fn entity(client: &Client, entity_type: &str, id: &str) -> Result<bool, Error> {
    match erase(client, &["entities", entity_type, id], client.transport.deadline).await {
        Err(error) if error.is_refused_as(404, "entity-not-found") => Ok(false),
        erased => erased.map(|()| true),
    }
}

pub(super) async fn caller(client: &Client, name: &str) -> Result<(), Error> {
    erase(client, &["callers", name], CALLER_DEADLINE).await
}

/// Repeats an erasure until the server confirms that it is complete.
async fn erase(client: &Client, parts: &[&str], deadline: Duration) -> Result<(), Error> {
    let (method, path) = (Method::DELETE, path(parts, &[])?);
    // An attempt may use the whole deadline, because the server responds only when it has finished.
    let request = Request { method, path, poll: deadline, ..Request::default() };
    let read = |json: Value| (json["erased"] == true).then_some(());
    match client.transport.attempts().with_deadline(deadline).settle(&request, &[], read).await {
        // Even after a 503, the erasure may have started.
        Err(Error::Unavailable(Failure { cause, .. })) => {
            let cause = format!("the erasure may be incomplete, so repeat it: {cause}");
            Err(Error::Unknown(Failure::new(cause)))
        }
        other => other,
    }
}
