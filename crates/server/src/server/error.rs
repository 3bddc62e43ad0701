//! Why a server does not start.

use metrics_exporter_prometheus::BuildError;
use quokka_core::EntityType;
use quokka_engine::cluster;
use quokka_handler::js::LoadError;
use quokka_handler::native::EntityError;
use quokka_platform::tls::FileError;
use quokka_storage::store;
use quokka_views::ViewError;
use std::io;

/// Why the server does not start, or had to give up.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The database cannot be used.
    #[error(transparent)]
    Storage(#[from] store::OpenError),
    /// The database can have no replica.
    #[error(transparent)]
    Replica(#[from] quokka_storage::log::ReplicaError),
    /// The URL of the replica cannot be read.
    #[error("storage.replica_url: {0}")]
    ReplicaUrl(String),
    /// A table cannot be made.
    #[error("the tables cannot be made: {0}")]
    Tables(store::StoreError),
    /// The JavaScript handlers cannot be loaded.
    #[error(transparent)]
    Handlers(#[from] LoadError),
    /// The code does not fit what is stored.
    #[error(transparent)]
    Rules(#[from] quokka_engine::rules::RulesError),
    /// Documents are to be tried in tables of an earlier format.
    #[error("no document was tried: first start this version with the modules in force")]
    NotUpgraded,
    /// An entity type written in Rust is not valid.
    #[error(transparent)]
    Entity(#[from] EntityError),
    /// A view written in Rust is not valid.
    #[error(transparent)]
    View(#[from] ViewError),
    /// Two entity types of the program have the same name.
    #[error("the entity type {0} is given twice")]
    EntityTwice(EntityType),
    /// A place for documents of views cannot be used.
    #[error("sinks.{name} cannot be used: {reason}")]
    Sink {
        /// Its name.
        name: String,
        /// What is wrong.
        reason: String,
    },
    /// This setting of where calls go cannot be used.
    #[error("{0} cannot be used")]
    Call(String),
    /// Who may ask is not said in a way that can be used.
    #[error("{key}: {reason}")]
    Callers {
        /// The setting.
        key: String,
        /// What is wrong.
        reason: String,
    },
    /// Archived events cannot be kept there.
    #[error("archive.url cannot be used: {0}")]
    Archive(String),
    /// A certificate or key cannot be used.
    #[error("TLS: {0}")]
    Certificates(#[from] FileError),
    /// The address cannot be listened on.
    #[error("listen: {address} cannot be used")]
    Listen {
        /// What the configuration says.
        address: String,
        /// What the system says.
        source: io::Error,
    },
    /// The database is new, others can reach the server, and it would ask nobody who they are.
    #[error(
        "others can reach {address}, and nobody is asked who they are. To let in only who has a token:\n\n  \
         quokka token new admin --role admin >> quokka.toml\n  \
         quokka serve --config quokka.toml --listen {address}\n  \
         curl -H 'Authorization: Bearer TOKEN' http://{address}/\n\n\
         To serve a new database to everybody all the same, set auth.allow_open = true."
    )]
    Open {
        /// Where the server is to listen.
        address: String,
    },
    /// The system refuses what every server needs.
    #[error(transparent)]
    System(#[from] io::Error),
    /// The node cannot be part of its cluster with these settings.
    #[error(transparent)]
    Cluster(#[from] cluster::JoinError),
    /// Something else in this process takes the metrics already.
    #[error(transparent)]
    Metrics(#[from] BuildError),
}
