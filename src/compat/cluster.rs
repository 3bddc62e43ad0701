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

pub mod peer {
    pub use crate::tools::client::Client as Server;
    pub use quokka_engine::cluster::peer::*;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    /// Sends a GET request and reads the JSON response.
    pub async fn get<R: DeserializeOwned>(server: &Server, path: &str) -> Result<R, PeerError> {
        server.get(path).await.map_err(|error| error.cause)
    }

    /// Posts a document and reads the JSON response.
    pub async fn post<T: Serialize, R: DeserializeOwned>(
        server: &Server,
        path: &str,
        document: &T,
    ) -> Result<R, PeerError> {
        server.post(path, document).await.map_err(|error| error.cause)
    }

    /// Sends a DELETE request and reads the JSON response.
    pub async fn delete<R: DeserializeOwned>(server: &Server, path: &str) -> Result<R, PeerError> {
        server.delete(path).await.map_err(|error| error.cause)
    }
}

pub mod reach {
    pub use quokka_engine::cluster::reach::{ProbeResult as Found, probe as find, *};
}
