//! Measures view lag: the time from a command's response until a view reflects it.

use super::report::Tally;
use super::{BenchError, Options};
use crate::tools::client::{Client, RequestError};
use quokka_platform::xid;
use serde_json::Value;
use std::time::{Duration, Instant};

/// How long each query waits for the view.
const WAIT: &str = "30s";
/// The pause between two samples.
const PAUSE: Duration = Duration::from_millis(5);

/// Sends its own commands during the load test, and waits until the view reflects each. Returns the
/// lags as latencies.
pub(super) async fn sample(
    options: &Options,
    view: &str,
    stop: Instant,
) -> Result<Tally, BenchError> {
    let mut lag = Tally::default();
    let failed = |RequestError { cause, .. }| {
        BenchError::Argument(format!("--view {view} cannot be measured: {cause}"))
    };
    let request: Value = serde_json::from_str(&options.request)
        .map_err(|error| BenchError::Argument(format!("--request is not valid JSON: {error}")))?;
    let client = Client::new(&options.url, options.token.as_deref(), options.ca.as_deref())
        .map_err(|error| BenchError::Argument(format!("--ca {error}")))?;
    while Instant::now() < stop {
        let path =
            format!("/v1/entities/{}/{}/{}", options.entity_type, xid::new(), options.command);
        let response: Value = client.post(&path, &request).await.map_err(failed)?;
        let responded_at = Instant::now();
        let token = response["token"].as_str().unwrap_or_default();
        let _: Value = client
            .get(&format!("/v1/views/{view}?limit=1&min={token}&wait={WAIT}"))
            .await
            .map_err(failed)?;
        lag.record(responded_at.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    Ok(lag)
}
