//! Reads from a replica, with real replication. The steps for an engine share one pair of servers
//! and pause its replication, so they run sequentially.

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
