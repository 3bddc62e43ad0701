//! Two servers that share a database but do not know each other, writing to the same entities.

use crate::support::load::{Load, check};
use crate::support::test_db::{TestDb, on_each_engine};
use std::sync::Arc;

async fn one_entity(db: TestDb) {
    both_own_everything(db, 1).await;
}

/// Batches contain several entities, in arbitrary order.
async fn ten_entities(db: TestDb) {
    both_own_everything(db, 10).await;
}

async fn both_own_everything(db: TestDb, entities: usize) {
    let servers = [db.setup().start(), db.setup().start()];
    let targets = Arc::new(servers.iter().map(|server| server.base.clone()).collect());
    let load = Load::start("both", &targets, 16, entities);
    load.until(1500).await;
    let deposits = load.finish().await;
    check(&servers[0].base, &deposits).await;
    check(&servers[1].base, &deposits).await;
    let client = crate::support::quokka::client();
    let mut conflicts = 0.0;
    for server in &servers {
        let metrics =
            crate::support::quokka::get(&client, &server.base, "/metrics").await.unwrap().body;
        let counts = metrics.lines().filter(|line| line.starts_with("quokka_conflicts_total{"));
        conflicts +=
            counts.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum::<f64>();
    }
    assert!(conflicts > 0.0, "two owners must cause conflicts in quokka_conflicts_total");
}

on_each_engine!(keys_decide_two_servers_write_one_entity_without_an_error, one_entity);
on_each_engine!(keys_decide_two_servers_write_ten_entities_without_an_error, ten_entities);
