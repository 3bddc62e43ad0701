//! Former paths of `quokka::view`.

pub use quokka_views::{DeadLetter as Letter, LiveView as Shown, *};

pub mod definition {
    pub use quokka_views::definition::{KnownNames as Known, *};
}

pub mod records {
    pub use quokka_views::catalog::{
        Catalog as Records, Code, DeadLetter as Letter, Generation, GenerationStatus as Status,
        Settle,
    };
}

pub mod sink {
    pub use quokka_views::sink::{Documents as Found, SinkFactory as Place, *};
}

pub mod status {
    pub use quokka_views::status::{ViewsStatus as Status, *};
}
