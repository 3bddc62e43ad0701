//! Former paths of `quokka::core`.

pub use quokka_core::{Invocation as Task, SystemCommand as Chore, *};

pub mod batch {
    pub use quokka_core::batch::{Invocation as Task, *};
}

pub mod chore {
    pub use quokka_core::SystemCommand as Chore;
}
