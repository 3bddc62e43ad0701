//! Opens the database, which may not be there yet.

use super::error::ServeError;
use super::warnings::warnings;
use crate::config::Config;
use quokka_core::ShardCount;
use quokka_storage::store::{self, Store};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the start waits before it tries again what the database did not do.
const START_RETRY: Duration = Duration::from_millis(200);

/// How the database of a configuration is opened.
pub fn store_options(config: &Config) -> Result<store::Options, ServeError> {
    Ok(store::Options {
        url: config.storage.url.expose().to_owned(),
        shards: ShardCount::new(config.storage.shards)
            .ok_or_else(|| store::OpenError::Unsuitable("storage.shards is out of range".into()))?,
        pool: config.storage.pool,
        statement_timeout: config.storage.statement_timeout,
    })
}

pub(super) async fn open_store(config: &Config) -> Result<Arc<dyn Store>, ServeError> {
    let options = store_options(config)?;
    let is_passing = |error: &store::OpenError| matches!(error, store::OpenError::Unavailable(_));
    let open = async || store::open(&options).await;
    let store = try_for(config.storage.retry_for, is_passing, open).await?;
    for warning in warnings(config, &store.findings().await) {
        tracing::warn!("{warning}");
    }
    Ok(store)
}

/// Tries something that may be repeated until it succeeds, or fails for a reason that does not
/// pass, or the time is over.
pub(super) async fn try_for<T, E: std::fmt::Display>(
    patience: Duration,
    is_passing: impl Fn(&E) -> bool,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let gives_up = Instant::now() + patience;
    loop {
        match attempt().await {
            Err(error) if is_passing(&error) && Instant::now() + START_RETRY <= gives_up => {
                tracing::warn!(%error, "the database cannot be prepared; trying again");
                tokio::time::sleep(START_RETRY).await;
            }
            ended => return ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_passes_while_the_server_starts_is_tried_again() {
        for (failures, is_passing, expected, tries) in [
            (0, true, Ok(1), 1),
            (3, true, Ok(4), 4),
            (3, false, Err(1), 1),
            (99, true, Err(11), 11),
        ] {
            let mut count = 0;
            let attempt = async || {
                count += 1;
                if count > failures { Ok(count) } else { Err(count) }
            };
            assert_eq!(try_for(Duration::from_secs(2), |_| is_passing, attempt).await, expected);
            assert_eq!(count, tries);
        }
    }
}
