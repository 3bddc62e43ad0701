//! One-way network partitions between two nodes, a node and its database, or a node and etcd.
//! Either the requests or the responses are lost. Every acknowledged command is in the history
//! exactly once.

use super::load::{Clients, judge};
use crate::support::cluster::{HEARTBEAT_TIMEOUT, Nodes};
use crate::support::load::check;
use crate::support::server::Engine;
use crate::support::test_db::TestDb;
use crate::support::wire::{Network, Wire};

const ONE_WAY: [Network; 2] = [Network::NothingArrives, Network::NothingReturns];

/// Sends traffic during a partition that lasts long enough to be detected, and after it heals.
async fn traffic(nodes: &Nodes, name: &str, through: &[usize], wire: &Wire, network: Network) {
    let bases: Vec<String> = through.iter().map(|number| nodes.bases()[*number].clone()).collect();
    let clients = Clients::start(name, &bases, 8, 8);
    clients.more(50).await;
    wire.set(network);
    clients.more(50).await;
    tokio::time::sleep(2 * HEARTBEAT_TIMEOUT).await;
    clients.more(50).await;
    wire.set(Network::Connected);
    nodes.agree(&nodes.all()).await;
    clients.more(50).await;
    let (deposits, calls) = clients.finish().await;
    println!("{network:?} {name}: slowest call {:?}", judge(&calls, &[]));
    check(&bases[0], &deposits).await;
}

/// Partitions the incoming connections of one node. The other node's commands and heartbeats are
/// lost, or their responses are.
async fn between_nodes(victim_leads: bool) {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let nodes = Nodes::elected(&db, 2).await;
    nodes.agree(&nodes.all()).await;
    for (number, network) in ONE_WAY.into_iter().enumerate() {
        let leader = nodes.leader(0).await;
        let victim = if victim_leads { leader } else { 1 - leader };
        traffic(&nodes, &format!("w{number}-"), &nodes.all(), &nodes.nodes[victim].wire, network)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_one_way_partition_of_the_leader_loses_no_command() {
    between_nodes(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_one_way_partition_of_another_node_loses_no_command() {
    between_nodes(false).await;
}

/// Either a node's statements run but their results are lost, or the statements do not arrive. Its
/// shards move to the other nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_one_way_partition_from_the_database_does_not_affect_other_nodes() {
    let Some(db) = TestDb::on(Engine::MySql).await else { return };
    let TestDb::Server(database) = &db else { return };
    let wire = Wire::to(database.server().port()).await;
    let setup = |url: &str| {
        crate::support::quokka::Setup::on(url)
            .set("cluster.topology", "elected")
            .set("storage.statement_timeout", "1s")
    };
    let nodes = Nodes::start(vec![
        setup(database.url()),
        setup(database.url()),
        setup(&database.url_through(wire.port())),
    ])
    .await;
    nodes.agree(&nodes.all()).await;
    for (number, network) in ONE_WAY.into_iter().enumerate() {
        traffic(&nodes, &format!("d{number}-"), &[0, 1], &wire, network).await;
    }
}

/// The leader's requests to etcd are lost, or the responses are. Another node becomes the leader,
/// and traffic is not affected.
#[cfg(feature = "etcd")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_one_way_partition_from_etcd_loses_no_command() {
    use crate::support::etcd::Etcd;
    let (Some(db), Some(etcd)) = (TestDb::on(Engine::MariaDb).await, Etcd::start().await) else {
        return;
    };
    let port = etcd.url().rsplit_once(':').unwrap().1.parse().unwrap();
    let wires = [Wire::to(port).await, Wire::to(port).await];
    let setup = |wire: &Wire| {
        let url = format!("http://127.0.0.1:{}", wire.port());
        db.setup()
            .set("cluster.topology", "elected")
            .set("cluster.election", "etcd")
            .set("cluster.etcd", &url)
    };
    let nodes = Nodes::start(wires.iter().map(setup).collect()).await;
    nodes.agree(&nodes.all()).await;
    for (number, network) in ONE_WAY.into_iter().enumerate() {
        let leader = nodes.leader(0).await;
        traffic(&nodes, &format!("e{number}-"), &nodes.all(), &wires[leader], network).await;
    }
}
