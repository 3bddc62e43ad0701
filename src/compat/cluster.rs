//! Former paths of `quokka::cluster`.

pub use quokka_engine::cluster::*;

pub mod leader {
    pub use quokka_engine::cluster::leader::{
        Process as Holder, RequiredCheck as Doubt, Timeouts as Times, *,
    };
}

pub mod link {
    pub use quokka_engine::cluster::link::*;

    pub mod client {
        pub use quokka_engine::cluster::link::client::*;
        pub use quokka_engine::cluster::link::{
            Handled, LinkContext as Shared, RemotePending as Waiting, Sent,
            SessionHandle as Session,
        };
    }
}

pub mod member {
    pub use quokka_engine::cluster::member::{ClusterState as View, *};
}

pub mod reach {
    pub use quokka_engine::cluster::reach::{ProbeResult as Found, probe as find, *};
}
