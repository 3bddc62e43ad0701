//! Scenarios on real servers, by feature. They form one binary, so that they share one database
//! server of each kind.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod handlers;
mod views;
mod operations;
mod erasure;
mod limits;
mod feed;
mod bundles;
mod commands;
mod queries;
mod releases;
mod deliveries;
mod webhooks;
mod send;
mod access;
mod archive;
#[allow(dead_code, reason = "only its test runs here")]
#[path = "../../benches/chart.rs"]
mod chart;
mod cluster;
mod develop;
mod documents;
mod http;
mod on_vitess;
mod replica;
mod store;
#[path = "../support/mod.rs"]
mod support;
mod tasks;
mod tls;
mod transactions;
mod transfer;
