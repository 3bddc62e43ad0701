//! Former paths of `quokka::archive`.

pub use quokka_maintenance::archive::{ArchivePolicy as Others, *};

pub mod status {
    pub use quokka_maintenance::archive::status::{ArchiveStatus as Status, *};
}
