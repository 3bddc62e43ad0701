//! Generates the Java client: the files of `clients/java`, plus one file for each record, handle
//! and set of rejections. All files are ASCII, so that the compiler's encoding does not matter.

mod handles;
mod package;
mod records;
mod syntax;
#[cfg(test)]
mod tests;

pub use package::{Package, files};
