//! Integration tests. They form one binary, so that they share one database server of each kind.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod archive;
#[allow(dead_code, reason = "only its test runs here")]
#[path = "../benches/chart.rs"]
mod chart;
mod cluster;
mod develop;
mod documents;
mod e2e;
mod handler;
mod http;
mod on_vitess;
mod replica;
mod running;
mod store;
mod support;
mod tasks;
mod tls;
mod transactions;
mod transfer;
mod view;
