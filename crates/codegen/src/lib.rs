//! What modules promise their callers, and the code that is printed from it.
//!
//! [`Declared`] has the schemas as they were written. [`model`] makes of them what programming
//! languages can say, and each printer writes that in its language. Nothing here does I/O.

pub mod changes;
mod convert;
pub mod declarations;
pub mod declared;
pub mod go;
pub mod model;
pub mod names;
#[cfg(test)]
mod names_tests;
pub mod openapi;
pub mod python;
mod references;
pub mod rust;
mod served;
pub mod typescript;

pub use declared::Declared;
