//! Node crashes, pauses and restarts, network partitions and database outages, while clients retry
//! on other nodes. No acknowledged command is lost, none is applied twice, and healthy nodes keep
//! serving.

use super::load::{Clients, judge};
use crate::support::cluster::{HEARTBEAT_TIMEOUT, Nodes};
use crate::support::load::check;
use crate::support::proxy::{Fault, Proxy};
use crate::support::server::Engine;
use crate::support::test_db::TestDb;
use crate::support::wire::Network;
use rustix::process::Signal;
use std::time::Duration;

/// The role of a node with respect to an entity.
#[derive(Debug, Clone, Copy)]
enum Role {
    Owner,
    Leader,
    Bystander,
}

const ROLES: [Role; 3] = [Role::Owner, Role::Leader, Role::Bystander];

/// Returns the node that has this role for `entity`.
async fn node_with_role(nodes: &Nodes, part: Role, entity: &str) -> usize {
    let (owner, leader) = (nodes.owner(entity, 0).await, nodes.leader(0).await);
    match part {
        Role::Owner => owner,
        Role::Leader => leader,
        Role::Bystander => {
            nodes.all().into_iter().find(|node| *node != owner && *node != leader).unwrap()
        }
    }
}

/// Prints how long the reassignment of shards took. It should take at most two heartbeat timeouts,
/// but the assertion allows much more because the machine is shared.
fn show(what: &str, part: Role, reowned: Duration, slowest: Duration) {
    println!(
        "{what} {part:?}: shards reassigned after {reowned:?} (two timeouts: {:?}), \
         slowest call to other nodes {slowest:?}",
        2 * HEARTBEAT_TIMEOUT
    );
    assert!(reowned < 6 * HEARTBEAT_TIMEOUT, "{reowned:?}");
}

async fn nodes_are_killed(db: TestDb) {
    let mut nodes = Nodes::elected(&db, 3).await;
    nodes.agree(&nodes.all()).await;
    for (number, part) in ROLES.into_iter().enumerate() {
        let name = format!("k{number}-");
        let victim = node_with_role(&nodes, part, &format!("{name}0")).await;
        let clients = Clients::start(&name, &nodes.bases(), 12, 3);
        clients.more(100).await;
        nodes.kill(victim);
        let reowned = nodes.agree(&nodes.others(victim)).await;
        clients.more(200).await;
        nodes.restart(victim).await;
        nodes.agree(&nodes.all()).await;
        clients.more(100).await;
        let (deposits, calls) = clients.finish().await;
        show("kill -9 of the", part, reowned, judge(&calls, &[victim]));
        check(&nodes.nodes[0].base, &deposits).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_loses_no_command() {
    if let Some(db) = TestDb::on(Engine::MariaDb).await {
        nodes_are_killed(db).await;
    }
}

async fn nodes_are_paused(db: TestDb) {
    let nodes = Nodes::elected(&db, 3).await;
    nodes.agree(&nodes.all()).await;
    for (number, part) in ROLES.into_iter().enumerate() {
        let name = format!("p{number}-");
        let victim = node_with_role(&nodes, part, &format!("{name}0")).await;
        let clients = Clients::start(&name, &nodes.bases(), 12, 3);
        clients.more(100).await;
        nodes.freeze(victim).await;
        let reowned = nodes.agree(&nodes.others(victim)).await;
        clients.more(100).await;
        nodes.signal(victim, Signal::CONT);
        nodes.agree(&nodes.all()).await;
        clients.more(200).await;
        let (deposits, calls) = clients.finish().await;
        show("pause of the", part, reowned, judge(&calls, &[victim]));
        check(&nodes.nodes[victim].base, &deposits).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_node_loses_no_command_and_resumes_with_current_state() {
    if let Some(db) = TestDb::on(Engine::MySql).await {
        nodes_are_paused(db).await;
    }
}

/// Restarts the nodes one at a time under load. Only connections to the stopped node fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_fails_no_request() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let mut nodes = Nodes::elected(&db, 3).await;
    nodes.agree(&nodes.all()).await;
    let clients = Clients::start("roll", &nodes.bases(), 12, 6);
    clients.more(100).await;
    for victim in nodes.all() {
        let (status, took) = nodes.stop(victim).await;
        println!("n{victim} shut down in {took:?}");
        assert!(status.success() && took < Duration::from_secs(10), "{status} after {took:?}");
        clients.more(50).await;
        nodes.agree(&nodes.others(victim)).await;
        nodes.restart(victim).await;
        nodes.agree(&nodes.all()).await;
        clients.more(50).await;
    }
    let (deposits, calls) = clients.finish().await;
    let summary: Vec<_> =
        calls.iter().filter(|call| !matches!(call.status, Some(200) | None)).collect();
    assert!(
        summary.iter().all(|call| call.status == Some(503) && call.has_retry_after),
        "{summary:?}"
    );
    println!(
        "{} calls, of which {} got 503 and {} went to a stopped node",
        calls.len(),
        summary.len(),
        calls.iter().filter(|call| call.status.is_none()).count()
    );
    check(&nodes.nodes[0].base, &deposits).await;
}

/// Partitions two nodes in both directions or in one, by refusing connections or by dropping
/// traffic. Both nodes still reach the database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_network_partition_loses_no_command() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let nodes = Nodes::elected(&db, 2).await;
    nodes.agree(&nodes.all()).await;
    for (number, (network, cut)) in [
        (Network::Silent, &[0, 1][..]),
        (Network::Refused, &[0, 1]),
        (Network::Silent, &[0]),
        (Network::Silent, &[1]),
    ]
    .into_iter()
    .enumerate()
    {
        let clients = Clients::start(&format!("c{number}-"), &nodes.bases(), 8, 8);
        clients.more(100).await;
        cut.iter().for_each(|node| nodes.nodes[*node].wire.set(network));
        clients.more(150).await;
        // Long enough for the leader to time out the other node.
        tokio::time::sleep(2 * HEARTBEAT_TIMEOUT).await;
        clients.more(150).await;
        cut.iter().for_each(|node| nodes.nodes[*node].wire.set(Network::Connected));
        nodes.agree(&nodes.all()).await;
        clients.more(100).await;
        let (deposits, calls) = clients.finish().await;
        let slowest = judge(&calls, &[]);
        println!("{network:?} towards {cut:?}: slowest call {slowest:?}");
        check(&nodes.nodes[1].base, &deposits).await;
    }
}

/// One node loses its database connection. The others keep serving, and take over its shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_nodes_keep_serving_when_one_loses_the_database() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let TestDb::Server(database) = &db else { return };
    let proxy = Proxy::start(database.server().port()).await;
    let setup = |url: &str| {
        crate::support::quokka::Setup::on(url)
            .set("cluster.topology", "elected")
            .set("storage.statement_timeout", "2s")
    };
    let through = database.url_through(proxy.port());
    let nodes =
        Nodes::start(vec![setup(database.url()), setup(database.url()), setup(&through)]).await;
    nodes.agree(&nodes.all()).await;
    for (number, fault) in [Fault::BlackHole, Fault::RefuseConnections].into_iter().enumerate() {
        let clients = Clients::start(&format!("d{number}-"), &nodes.bases()[..2], 8, 12);
        clients.more(100).await;
        proxy.set(fault);
        let reowned = nodes.agree(&[0, 1]).await;
        clients.more(200).await;
        proxy.set(Fault::PassThrough);
        nodes.agree(&nodes.all()).await;
        clients.more(100).await;
        let (deposits, calls) = clients.finish().await;
        let slowest = judge(&calls, &[]);
        println!(
            "{fault:?}: shards reassigned after {reowned:?}, slowest call elsewhere {slowest:?}"
        );
        check(&nodes.nodes[2].base, &deposits).await;
    }
}

/// The path of libfaketime, which shifts a process's wall clock. `None` if it is not installed.
pub fn library() -> Option<&'static str> {
    const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1";
    if std::path::Path::new(LIBRARY).is_file() {
        return Some(LIBRARY);
    }
    crate::support::missing::server("libfaketime")
}

/// Nodes whose clocks are ten minutes apart elect a leader, assign shards and serve as usual.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_skew_has_no_effect() {
    let (Some(db), Some(library)) = (TestDb::on(Engine::MySql).await, library()) else { return };
    let setup = |shift: &str| {
        let mut setup = db.setup().set("cluster.topology", "elected");
        setup.settings.extend([
            ("LD_PRELOAD".into(), library.into()),
            ("FAKETIME".into(), shift.into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC".into(), "1".into()),
        ]);
        setup
    };
    let mut nodes = Nodes::start(vec![setup("+5m"), setup("-5m"), setup("+0")]).await;
    nodes.agree(&nodes.all()).await;
    let clients = Clients::start("clock", &nodes.bases(), 8, 8);
    clients.more(200).await;
    let leader = nodes.leader(0).await;
    nodes.kill(leader);
    nodes.agree(&nodes.others(leader)).await;
    nodes.restart(leader).await;
    nodes.agree(&nodes.all()).await;
    clients.more(100).await;
    let (deposits, calls) = clients.finish().await;
    judge(&calls, &[leader]);
    check(&nodes.nodes[0].base, &deposits).await;
}

/// No request fails when clocks jump forward and backward at run time, first on the leader and then
/// on all nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_jumps_have_no_effect() {
    let (Some(db), Some(library)) = (TestDb::on(Engine::MariaDb).await, library()) else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let clock = |node: usize| directory.path().join(format!("clock-{node}"));
    // Replace the file atomically, so that no process reads a partial one.
    let set = |node: usize, shift: &str| {
        std::fs::write(directory.path().join("new"), shift).unwrap();
        std::fs::rename(directory.path().join("new"), clock(node)).unwrap();
    };
    let setup = |node: usize| {
        set(node, "+0");
        let mut setup = db.setup().set("cluster.topology", "elected");
        let file = clock(node).display().to_string();
        let fake = [
            ("LD_PRELOAD", library),
            ("FAKETIME_TIMESTAMP_FILE", &file),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ];
        setup.settings.extend(fake.map(|(name, value)| (name.to_owned(), value.to_owned())));
        setup
    };
    let nodes = Nodes::start((0..3).map(setup).collect()).await;
    nodes.agree(&nodes.all()).await;
    let clients = Clients::start("set", &nodes.bases(), 8, 8);
    clients.more(50).await;
    let leader = nodes.leader(0).await;
    let steps = [
        (vec![leader], "+2h"),
        (vec![leader], "-2h"),
        (nodes.others(leader), "-30d"),
        (nodes.all(), "-1d"),
        (nodes.all(), "+0"),
    ];
    for (whose, shift) in steps {
        whose.iter().for_each(|node| set(*node, shift));
        clients.more(50).await;
        tokio::time::sleep(HEARTBEAT_TIMEOUT).await;
        nodes.agree(&nodes.all()).await;
    }
    let (deposits, calls) = clients.finish().await;
    assert!(
        calls.iter().all(|call| call.status == Some(200)),
        "{:?}",
        calls.iter().find(|call| call.status != Some(200))
    );
    judge(&calls, &[]);
    check(&nodes.bases()[0], &deposits).await;
    // The `Date` headers confirm that the clocks really change.
    set(leader, "+60d");
    let month = |date: &str| date.split(' ').nth(2).unwrap().to_owned();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
    loop {
        let mut dates = Vec::new();
        for base in nodes.bases() {
            dates.push(month(
                crate::support::quokka::client()
                    .get(format!("{base}/health/live"))
                    .send()
                    .await
                    .unwrap()
                    .headers()["date"]
                    .to_str()
                    .unwrap(),
            ));
        }
        if dates
            .iter()
            .enumerate()
            .all(|(node, date)| (node == leader) == (*date != dates[(leader + 1) % 3]))
        {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "{dates:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Wall clocks cannot be trusted, so the cluster code reads neither its own nor another node's.
#[test]
fn the_cluster_code_reads_no_wall_clock() {
    let mut directories =
        vec![std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/engine/src/cluster")];
    let mut files = 0;
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).unwrap().flatten() {
            let path = entry.path();
            if path.is_dir() {
                directories.push(path);
                continue;
            }
            let text = std::fs::read_to_string(&path).unwrap();
            for clock in ["SystemTime", "UNIX_EPOCH", "jiff::", "Timestamp::now", "Zoned::now"] {
                assert!(!text.contains(clock), "{} uses {clock}", path.display());
            }
            files += 1;
        }
    }
    assert!(files > 10);
}
