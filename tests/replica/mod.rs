//! Reads from a replica, on real replication. The steps of an engine share one pair of servers and
//! hold its replication up, so they run one after another.

mod pair;
mod steps;

use crate::support::server::Engine;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mariadb() {
    steps::all(Engine::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql() {
    steps::all(Engine::MySql).await;
}
