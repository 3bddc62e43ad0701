//! Vitess-specific tests, and the conformance suites on Vitess. Tests in other directories that
//! also run on Vitess declare that with `on_vitess`.

mod bank;
mod store;

mod one_shard {
    use crate::support::vitess::Keyspace;

    quokka_storage::store_conformance! { Keyspace::of_one_shard().await }
    quokka_storage::store_conformance! { sql: Keyspace::of_one_shard().await }
    quokka_storage::log_conformance! { Keyspace::of_one_shard().await }
}

mod views {
    use crate::support::vitess::Keyspace;
    use quokka_views::sink::conformance::{Make, in_database};

    async fn sink() -> Option<(Make, Keyspace)> {
        let keyspace = Keyspace::of_two_shards().await?;
        Some((
            in_database(quokka_storage::store::conformance::store(keyspace.url()).await),
            keyspace,
        ))
    }

    quokka_views::sink_conformance! { documents: sink().await }
    quokka_views::sink_conformance! { queries: sink().await }
    quokka_views::sink_conformance! { sums: sink().await }
}
