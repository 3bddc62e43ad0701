//! Erasure of entities and callers.

mod person;
pub mod entities;
mod view_rows;
