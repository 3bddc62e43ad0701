//! Vitess-specific tests, and the conformance suites on Vitess. Tests in other directories that
//! also run on Vitess declare that with `on_vitess`.

mod bank;
mod store;

mod one_shard {
    use crate::support::vitess::Keyspace;

    quokka::store_conformance! { Keyspace::of_one_shard().await }
    quokka::store_conformance! { sql: Keyspace::of_one_shard().await }
    quokka::log_conformance! { Keyspace::of_one_shard().await }
}

mod views {
    use crate::support::vitess::Keyspace;
    use quokka::view::sink::conformance::{Make, in_database};

    async fn sink() -> Option<(Make, Keyspace)> {
        let keyspace = Keyspace::of_two_shards().await?;
        Some((in_database(quokka::store::conformance::store(keyspace.url()).await), keyspace))
    }

    quokka::sink_conformance! { documents: sink().await }
    quokka::sink_conformance! { queries: sink().await }
    quokka::sink_conformance! { sums: sink().await }
}
