//! Erasure of entities and callers.

pub mod entities;
mod person;
mod view_rows;
