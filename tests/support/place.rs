//! Where a test's events are kept: a database of its own on one engine. And a macro that makes one
//! test an engine.

use super::quokka::Setup;
use super::server::{Database, Engine, Settings};
use super::vitess::Keyspace;

/// A fresh database, gone when the test ends.
pub enum Place {
    Sqlite(tempfile::TempDir),
    Server(Database),
    Vitess(Keyspace),
}

impl Place {
    pub fn sqlite() -> Option<Place> {
        Some(Place::Sqlite(tempfile::tempdir().unwrap()))
    }

    /// None where there is no such server.
    pub async fn on(engine: Engine) -> Option<Place> {
        engine.database().await.map(Place::Server)
    }

    /// The same on a server with these settings.
    pub async fn on_server_with(engine: Engine, settings: Settings) -> Option<Place> {
        engine.database_with(settings).await.map(Place::Server)
    }

    /// Where it is, as quokka takes it.
    pub fn url(&self) -> String {
        match self {
            Place::Sqlite(folder) => {
                format!("sqlite:{}", folder.path().join("quokka.sqlite").display())
            }
            Place::Server(database) => database.url().to_owned(),
            Place::Vitess(keyspace) => keyspace.url().to_owned(),
        }
    }

    /// A connection of the administrator to each of its servers.
    pub async fn servers(&self) -> Vec<mysql_async::Conn> {
        match self {
            Place::Sqlite(_) => Vec::new(),
            Place::Server(database) => vec![database.admin().await],
            Place::Vitess(keyspace) => keyspace.servers().await,
        }
    }

    /// How to start quokka on it.
    pub fn setup(&self) -> Setup {
        Setup::on(&self.url())
    }
}

/// Makes one test an engine of an `async fn(Place)`; with `on_vitess` behind it, one more on two
/// shards of Vitess.
macro_rules! on_each_engine {
    ($name:ident, $test:path $(, $on_vitess:ident)?) => {
        mod $name {
            use super::*;
            use crate::support::place::Place;
            use crate::support::server::Engine;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn sqlite() {
                if let Some(place) = Place::sqlite() {
                    $test(place).await;
                }
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn mariadb() {
                if let Some(place) = Place::on(Engine::MariaDb).await {
                    $test(place).await;
                }
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn mysql() {
                if let Some(place) = Place::on(Engine::MySql).await {
                    $test(place).await;
                }
            }

            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $on_vitess() {
                    if let Some(keyspace) = crate::support::vitess::Keyspace::of_two_shards().await {
                        $test(Place::Vitess(keyspace)).await;
                    }
                }
            )?
        }
    };
}
pub(crate) use on_each_engine;

/// Makes a test for each server of a function that takes a database of a server that it has alone.
macro_rules! alone_on_both {
    ($($name:ident: $test:path;)*) => {
        $(
            mod $name {
                use super::*;
                use crate::support::server::Engine;

                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn mariadb() {
                    if let Some(database) = Engine::MariaDb.database_alone().await {
                        $test(database).await;
                    }
                }

                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn mysql() {
                    if let Some(database) = Engine::MySql.database_alone().await {
                        $test(database).await;
                    }
                }
            }
        )*
    };
}
pub(crate) use alone_on_both;
