//! Former paths of `quokka::log`.

pub use quokka_storage::log::*;

pub mod archive {
    pub use quokka_storage::log::archive::*;

    #[deprecated = "use `quokka::log::Catalog`"]
    pub type FileList = quokka_storage::log::Catalog;
}
