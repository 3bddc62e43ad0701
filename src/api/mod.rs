//! What modules promise their callers, and the code that is printed from it.
//!
//! [`Declared`] has the schemas as they were written. [`model`] makes of them what programming
//! languages can say, and each printer writes that in its language. Nothing here does I/O.

mod convert;
pub mod declared;
pub mod model;
pub mod names;
mod served;

pub use declared::Declared;
