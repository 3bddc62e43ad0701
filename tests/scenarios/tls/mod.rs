//! TLS for clients, the CLI and cluster nodes.

mod commands;
mod nodes;
mod served;
