//! No request can stall or exhaust a node.

mod expansion;
mod memory;
mod route_costs;
mod unread;
