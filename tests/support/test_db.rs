//! A separate database for each test, and macros that generate one test per engine.

use super::quokka::Setup;
use super::server::{Database, Engine, Settings};
use super::vitess::Keyspace;

/// A fresh database for one test.
pub enum TestDb {
    Sqlite(tempfile::TempDir),
    Server(Database),
    Vitess(Keyspace),
}

impl TestDb {
    pub fn sqlite() -> Option<TestDb> {
        Some(TestDb::Sqlite(tempfile::tempdir().unwrap()))
    }

    /// Returns `None` if the engine is not available.
    pub async fn on(engine: Engine) -> Option<TestDb> {
        engine.database().await.map(TestDb::Server)
    }

    /// Like [`TestDb::on`], on a server with these settings.
    pub async fn on_server_with(engine: Engine, settings: Settings) -> Option<TestDb> {
        engine.database_with(settings).await.map(TestDb::Server)
    }

    /// The value for `storage.url`.
    pub fn url(&self) -> String {
        match self {
            TestDb::Sqlite(directory) => {
                format!("sqlite:{}", directory.path().join("quokka.sqlite").display())
            }
            TestDb::Server(database) => database.url().to_owned(),
            TestDb::Vitess(keyspace) => keyspace.url().to_owned(),
        }
    }

    /// An admin connection to each of its database servers.
    pub async fn servers(&self) -> Vec<mysql_async::Conn> {
        match self {
            TestDb::Sqlite(_) => Vec::new(),
            TestDb::Server(database) => vec![database.admin().await],
            TestDb::Vitess(keyspace) => keyspace.servers().await,
        }
    }

    /// A setup that starts quokka on this database.
    pub fn setup(&self) -> Setup {
        Setup::on(&self.url())
    }
}

/// Generates one test per engine from an `async fn(TestDb)`. A trailing `on_vitess` adds a test on
/// Vitess with two shards.
macro_rules! on_each_engine {
    ($name:ident, $test:path $(, $on_vitess:ident)?) => {
        mod $name {
            use super::*;
            use crate::support::test_db::TestDb;
            use crate::support::server::Engine;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn sqlite() {
                if let Some(db) = TestDb::sqlite() {
                    $test(db).await;
                }
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn mariadb() {
                if let Some(db) = TestDb::on(Engine::MariaDb).await {
                    $test(db).await;
                }
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn mysql() {
                if let Some(db) = TestDb::on(Engine::MySql).await {
                    $test(db).await;
                }
            }

            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $on_vitess() {
                    if let Some(keyspace) = crate::support::vitess::Keyspace::of_two_shards().await {
                        $test(TestDb::Vitess(keyspace)).await;
                    }
                }
            )?
        }
    };
}
pub(crate) use on_each_engine;

/// Like `on_each_engine`, for logic that does not depend on the engine.
macro_rules! on_sqlite {
    ($name:ident, $test:path) => {
        mod $name {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn sqlite() {
                $test(crate::support::test_db::TestDb::sqlite().unwrap()).await;
            }
        }
    };
}
pub(crate) use on_sqlite;

/// Generates a MariaDB and a MySQL test from a function that needs exclusive use of the server.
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
