//! Starts the listeners of a node and runs them until shutdown.

#[cfg(test)]
pub(super) mod tests;

use super::options::Options;
use super::{dispatch, routes};
use crate::policy::{Audience, ListenAddress};
use crate::state::{App, Shared};
use crate::transport::{connections_within, listener, raise_open_files, stop_linger};
use quokka_platform::metrics;
use quokka_platform::supervisor::Component;
use quokka_platform::task::{self, BoxFuture};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The connection limit of the admin listener.
const OPERATORS_MAX: usize = 100;

/// Serves until `shutdown` completes. It then stops accepting connections, drains the requests in
/// flight, and returns within the grace period.
///
/// The workers must run until this returns. It fails only if it cannot start.
pub async fn serve(
    listener: TcpListener,
    app: App,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    let stop = CancellationToken::new();
    let mut serving = boxed(listener, app, stop.clone());
    tokio::select! {
        biased;
        ended = &mut serving => return ended,
        () = shutdown => stop.cancel(),
    }
    serving.await
}

/// Keeps the endpoints from being compiled in the caller's crate, which is less optimized.
fn boxed(
    listener: TcpListener,
    app: App,
    stop: CancellationToken,
) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(serve_until(listener, app, stop))
}

async fn serve_until(
    listener: TcpListener,
    mut app: App,
    stop: CancellationToken,
) -> io::Result<()> {
    let options = &app.options;
    let connections_max =
        connections_within(options.connections_max, raise_open_files(), options.files_reserved);
    let options = Options { connections_max, ..options.clone() };
    metrics::node::CONNECTIONS_MAX.set(connections_max as f64);
    let _upkeep = Component::Upkeep.spawn(app.metrics.clone(), metrics::upkeep);
    let stop_reading = CancellationToken::new();
    let _stop_reading = AbortOnDropHandle::new(task::spawn(cancel_after(
        stop.clone(),
        stop_linger(options.grace),
        stop_reading.clone(),
    )));
    let operators = app.operators.take();
    let audience = if operators.is_some() { Audience::Clients } else { Audience::All };
    let address = Arc::new(ListenAddress::new(&listener, &options, audience)?);
    let requests = metrics::RequestMetrics::new(&routes::labels());
    let shared = Arc::new(Shared::new(app, requests, stop.clone(), stop_reading)?);
    let rates = shared.rates.clone();
    let _forgetting = Component::Upkeep.spawn(rates, |rates| async move { rates.forget().await });
    let service = |address: Arc<ListenAddress>| {
        let shared = shared.clone();
        move |request| {
            let (shared, address) = (shared.clone(), address.clone());
            async move { dispatch::respond(&shared, &address, request).await }
        }
    };
    let clients = listener::serve(listener, &options, service(address), stop.clone());
    match operators {
        None => clients.await,
        Some(listener) => {
            let address = Arc::new(ListenAddress::new(&listener, &options, Audience::Operators)?);
            let few = Options { connections_max: OPERATORS_MAX, ..options.clone() };
            let operators = listener::serve(listener, &few, service(address), stop);
            tokio::join!(clients, operators);
        }
    }
    Ok(())
}

/// Cancels `then` at `time` after `first` is cancelled.
async fn cancel_after(first: CancellationToken, time: Duration, then: CancellationToken) {
    first.cancelled().await;
    tokio::time::sleep(time).await;
    then.cancel();
}
