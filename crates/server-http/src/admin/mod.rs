//! The endpoints for operators, monitors and the other nodes of a cluster.

pub(super) mod archive;
pub(super) mod clock;
pub(super) mod cluster;
pub(super) mod deliveries;
pub(super) mod failures;
pub(super) mod handlers;
pub(super) mod jobs;
pub(super) mod monitoring;
pub(super) mod releases;
pub(super) mod statistics;
pub(super) mod tasks;
pub(super) mod views;
