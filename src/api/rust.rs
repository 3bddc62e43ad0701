//! The client for rust.

use super::Declared;

/// The names and texts of its files.
pub fn files(_declared: &Declared) -> Vec<(&'static str, String)> {
    Vec::new()
}
