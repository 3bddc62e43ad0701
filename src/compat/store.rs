//! Former paths of `quokka::store`.

pub use quokka_storage::store::*;

pub mod table {
    pub use quokka_storage::store::table::{IfExists as Known, *};
}
