//! The endpoints for operators, monitors and the other nodes of a cluster.

pub mod archive;
pub mod clock;
pub mod cluster;
pub mod deliveries;
pub mod handlers;
pub mod monitoring;
pub mod releases;
pub mod tasks;
pub mod views;
