//! Runs the components of each configured delivery: its sender, and the measurement of its lag.

use super::deliveries::{Deliveries, Delivery, DeliveryError};
use super::sender::Sender;
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use quokka_platform::clock::now_micros;
use quokka_platform::metrics::DeliveryMetrics;
use quokka_platform::supervisor::Component;
use quokka_platform::task::BoxFuture;
use std::collections::HashSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often each node measures the lag, and how long that may take.
const MEASURE_EVERY: Duration = Duration::from_secs(5);
const MEASURE_MAX: Duration = Duration::from_secs(30);

impl Deliveries {
    /// Runs the deliveries that this node owns. Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut configured = self.configured.subscribe();
            let (mut sections, mut names) = (FuturesUnordered::new(), HashSet::new());
            loop {
                for name in configured.borrow_and_update().keys() {
                    if names.insert(name.clone()) {
                        sections.push(self.run_section(name.clone()));
                    }
                }
                tokio::select! {
                    Some(removed) = sections.next() => {
                        names.remove(&removed);
                    }
                    _ = configured.changed() => {}
                }
            }
        })
    }

    /// Runs a delivery, and restarts it when its own section changes. Returns its name once the
    /// section is removed.
    async fn run_section(&self, name: String) -> String {
        let mut configured = self.configured.subscribe();
        loop {
            let Some(delivery) = configured.borrow().get(&name).cloned() else { return name };
            let metrics = DeliveryMetrics::new(&name);
            let jobs = join(
                Component::Deliveries.run(|| Sender::new(self, &name, &delivery, &metrics).run()),
                Component::Deliveries.run(|| self.keep_lag(&name, &delivery, &metrics)),
            );
            tokio::select! {
                _ = jobs => {}
                _ = configured.wait_for(|all| all.get(&name) != Some(&delivery)) => {}
            }
        }
    }

    /// Measures the lag at the stored position, whatever the sender is waiting for. Every node
    /// does, because the owner may lack the section. Never returns.
    async fn keep_lag(&self, name: &str, delivery: &Delivery, metrics: &DeliveryMetrics) {
        metrics.set_lag(None, None);
        loop {
            let mut events = None;
            let measure = async {
                let follower = self.verify(name, delivery).await?.follower;
                events = Some(follower.lag());
                let oldest = follower.oldest().await?;
                let micros = oldest.map_or(0, |committed_at| now_micros() - committed_at);
                Ok::<_, DeliveryError>(Duration::from_micros(micros.try_into().unwrap_or(0)))
            };
            let age = timeout(MEASURE_MAX, measure).await.ok().and_then(|age| {
                // The status and the sender report the error.
                age.inspect_err(|error| {
                    tracing::debug!(delivery = name, %error, "cannot measure the lag");
                })
                .ok()
            });
            metrics.set_lag(events, age);
            sleep(MEASURE_EVERY).await;
        }
    }
}
