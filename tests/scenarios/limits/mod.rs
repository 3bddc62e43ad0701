//! No request can stall or exhaust a node.

mod unread;
mod route_costs;
mod memory;
mod expansion;
