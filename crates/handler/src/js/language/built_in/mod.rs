//! The modules that the host implements: `quokka:time` and `quokka:crypto`.
//!
//! They export frozen functions whose results depend only on their arguments. Importing one
//! therefore leaves a module stateless. Unlike `quokka:documents`, they have no source file.

mod crypto;
mod modules;
mod time;

pub(super) use modules::BuiltIn;
