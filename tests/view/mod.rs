//! Views on real servers: the conformance suite for sinks, and end-to-end tests.

mod followed;
mod imports;
mod refusing;
pub mod served;
mod sinks;
mod totals;
mod watch;
mod watch_limits;

use crate::support::front::Front;
use crate::support::server::{Database, Engine};
use crate::support::sinks::SinkServer;
use quokka::store::conformance::store;
use quokka::view::sink::conformance::{Make, at, in_database};
use quokka::view::sink::elasticsearch::Elasticsearch;
use quokka::view::sink::redis::Redis;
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
    quokka::sink_conformance! { documents: super::on(super::Engine::MariaDb).await }
    quokka::sink_conformance! { queries: super::on(super::Engine::MariaDb).await }
    quokka::sink_conformance! { sums: super::on(super::Engine::MariaDb).await }
}

mod mysql {
    quokka::sink_conformance! { documents: super::on(super::Engine::MySql).await }
    quokka::sink_conformance! { queries: super::on(super::Engine::MySql).await }
    quokka::sink_conformance! { sums: super::on(super::Engine::MySql).await }
}

mod in_redis {
    quokka::sink_conformance! { documents: super::redis().await }
}

mod in_opensearch {
    quokka::sink_conformance! { documents: super::opensearch() }
    quokka::sink_conformance! { queries: super::opensearch() }
}

mod in_stand_in {
    quokka::sink_conformance! { documents: super::stand_in().await }
    quokka::sink_conformance! { queries: super::stand_in().await }
}
