//! Former paths of `quokka::log`.

pub use quokka_storage::log::{ReadStart as Mark, *};

pub mod archive {
    pub use quokka_storage::log::archive::*;
    pub use quokka_storage::log::{Catalog as Archived, Catalog as FileList};

    pub mod list {
        pub use quokka_storage::log::archive::list::{TableRows as InTable, *};
    }
}
