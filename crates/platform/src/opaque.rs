//! Hides the fields of a large type from the compiler, to shorten the build.
//!
//! For each future that must be `Send`, the compiler walks through all fields of all types that the
//! future refers to, and it compiles their destructors again in each crate. For the components of a
//! node, that is thousands of types, and it took a fifth of the time of checking the workspace.

use std::borrow::Borrow;
use std::ops::Deref;

/// A `Box<T>` that is known to be `Send` and `Sync`. Each access costs one indirect call.
pub struct Opaque<T>(Box<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Only this checks the fields of `T`.
    pub fn new(value: T) -> Opaque<T> {
        Opaque(Box::new(value))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
