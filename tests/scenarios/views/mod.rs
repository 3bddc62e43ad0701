//! Views on real servers: the conformance suite for sinks, and end-to-end tests.

mod backlog;
mod imports;
mod live_queries;
mod refusing;
pub mod served;
mod sinks;
mod totals;
mod watch;
mod watch_limits;
mod writes;

use crate::support::front::Front;
use crate::support::server::{Database, Engine};
use crate::support::sinks::SinkServer;
use quokka_storage::store::conformance::store;
use quokka_views::sink::conformance::{Make, at, in_database};
use quokka_views::sink::elasticsearch::Elasticsearch;
use quokka_views::sink::redis::Redis;
use std::sync::Arc;

async fn redis() -> Option<(Make, SinkServer)> {
    let server = SinkServer::redis()?;
    Some((at(Arc::new(Redis::new(&server.url()).unwrap())), server))
}

async fn stand_in() -> Option<(Make, (SinkServer, Front))> {
    let server = SinkServer::search()?;
    let front = Front::before(server.url(), refusing::as_elasticsearch).await;
    Some((at(Arc::new(Elasticsearch::new(&front.url).unwrap())), (server, front)))
}

fn opensearch() -> Option<(Make, Arc<SinkServer>)> {
    let server = SinkServer::opensearch()?;
    Some((at(Arc::new(Elasticsearch::new(&server.url()).unwrap())), server))
}

async fn on(engine: Engine) -> Option<(Make, Database)> {
    let database = engine.database().await?;
    Some((in_database(store(database.url()).await), database))
}

mod mariadb {
    quokka_views::sink_conformance! { documents: super::on(super::Engine::MariaDb).await }
    quokka_views::sink_conformance! { queries: super::on(super::Engine::MariaDb).await }
    quokka_views::sink_conformance! { sums: super::on(super::Engine::MariaDb).await }
}

mod mysql {
    quokka_views::sink_conformance! { documents: super::on(super::Engine::MySql).await }
    quokka_views::sink_conformance! { queries: super::on(super::Engine::MySql).await }
    quokka_views::sink_conformance! { sums: super::on(super::Engine::MySql).await }
}

mod in_redis {
    quokka_views::sink_conformance! { documents: super::redis().await }
}

mod in_opensearch {
    quokka_views::sink_conformance! { documents: super::opensearch() }
    quokka_views::sink_conformance! { queries: super::opensearch() }
}

mod in_stand_in {
    quokka_views::sink_conformance! { documents: super::stand_in().await }
    quokka_views::sink_conformance! { queries: super::stand_in().await }
}
