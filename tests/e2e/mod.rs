//! The whole server from outside, as services, operators and accidents meet it.

pub mod access;
mod batches;
mod bulk;
mod bulk_whole;
mod bundle_limits;
mod bundle_parts;
mod bundles;
mod commands;
mod crash;
mod developing;
mod feed;
mod feed_faults;
pub mod follow;
mod found;
mod hang_up;
mod hanging;
pub mod load;
mod lost_answers;
mod memory;
mod on_sale;
mod operations;
mod retired;
mod secrets;
mod stop;
mod two_servers;
mod unread;
mod went_back;
