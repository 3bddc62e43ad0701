//! Bundles: atomic batches of commands.

mod parts;
mod limits;
mod atomicity;
