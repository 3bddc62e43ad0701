//! The event log. No other crate contains SQL for event tables.
//!
//! - [`store`] defines what a database must provide, and implements it for MySQL, MariaDB, Vitess
//!   and SQLite.
//! - [`log`] is the only way to read events, from tables and from archive files. It returns only
//!   what is durable.

pub mod log;
pub mod store;
