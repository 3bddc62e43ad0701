//! Bundles: atomic batches of commands.

mod atomicity;
mod limits;
mod parts;
