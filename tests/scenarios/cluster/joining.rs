//! Settings that prevent a node from joining its cluster. The node names the wrong setting and
//! exits. Healthy nodes are not affected.

use crate::support::cluster::{HEARTBEAT, Nodes};
use crate::support::port;
use crate::support::quokka::{Server, Setup, client, post};
use crate::support::server::Engine;
use crate::support::test_db::TestDb;
use crate::support::wire::{Network, Wire};
use quokka_platform::task;
use std::process::Command;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

/// A node in addition to those of [`Nodes`].
fn newcomer(db: &TestDb, name: &str) -> Setup {
    let heartbeat = format!("{}ms", HEARTBEAT.as_millis());
    db.setup()
        .set("cluster.topology", "elected")
        .set("cluster.node", name)
        .set("cluster.heartbeat", &heartbeat)
}

/// A new node that tries to reach its own address for only three seconds.
fn hasty(db: &TestDb, name: &str) -> Setup {
    newcomer(db, name).set("cluster.heartbeat", "50ms")
}

async fn start(setup: Setup) -> Result<Server, String> {
    task::run_blocking(move || setup.try_start()).await.unwrap()
}

/// Expects the node to fail at startup or soon after, and returns its last error message.
async fn refused(setup: Setup) -> String {
    let log = match start(setup).await {
        Ok(server) => {
            let (status, log) = server.ended().await;
            assert_eq!(status.code(), Some(1), "{log}");
            log
        }
        Err(log) => log,
    };
    let last = log
        .lines()
        .rfind(|line| line.starts_with("quokka: "))
        .unwrap_or_else(|| panic!("the node exited without an error message:\n{log}"));
    last.to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_duplicate_node_name_is_rejected() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let nodes = Nodes::elected(&db, 2).await;
    nodes.agree(&nodes.all()).await;
    // Neither the leader's name nor another node's name can be reused.
    for name in ["n0", "n1"] {
        let summary = refused(newcomer(&db, name)).await;
        assert!(
            summary.contains(
                "cluster.node: another node with the same name is running at http://127.0.0.1:"
            ),
            "{summary}"
        );
    }
    nodes.agree(&nodes.all()).await;
    assert!(!nodes.logs().contains("the leader rejected this node"), "{}", nodes.logs());
    // With a unique name, the node joins.
    let third = start(newcomer(&db, "n2")).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    while !nodes.status(0).await.is_some_and(|status| {
        status.nodes.iter().any(|node| node.id.as_str() == "n2" && node.shards > 0)
    }) {
        assert!(Instant::now() < deadline, "{}\n{}", third.log(), nodes.logs());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A crashed node rejoins under its name, at the same or a new address, before the others have
/// timed it out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashed_node_rejoins_immediately_under_its_name() {
    let Some(db) = TestDb::on(Engine::MySql).await else { return };
    let setup = || db.setup().set("cluster.topology", "elected");
    // Bypass the proxies, so that the port of a dead process refuses connections.
    let direct = |setup: Setup| {
        let url = format!("http://{}", setup.listen);
        setup.set("cluster.advertise", &url)
    };
    let mut nodes =
        Nodes::start_knowing(vec![setup(), setup(), setup()], |_, setup, _| direct(setup)).await;
    nodes.agree(&nodes.all()).await;
    let victim = nodes.others(nodes.leader(0).await)[0];
    for moves in [false, true] {
        nodes.kill(victim);
        if moves {
            let node = &mut nodes.nodes[victim];
            let listen = format!("127.0.0.1:{}", port::free());
            node.base = format!("http://{listen}");
            node.setup = direct(Setup { listen, ..node.setup.clone() });
        }
        nodes.restart(victim).await;
        nodes.agree(&nodes.all()).await;
        let log = nodes.server(victim).log();
        assert!(
            !log.contains("the leader rejected this node")
                && !log.contains("cannot join the cluster"),
            "{log}"
        );
        let base = &nodes.nodes[victim].base;
        let status = nodes.status(victim).await.unwrap();
        assert!(
            status
                .nodes
                .iter()
                .any(|node| node.id == status.node && node.url == *base && node.shards > 0),
            "{status:?}"
        );
        let reply = post(
            &client(),
            base,
            "account/back/deposit",
            &format!("moves-{moves}"),
            "{\"amount\":1}",
        )
        .await
        .unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_that_does_not_lead_to_the_node_is_rejected() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let nodes = Nodes::elected(&db, 1).await;
    nodes.agree(&[0]).await;
    let (dead, other) = (format!("http://127.0.0.1:{}", port::free()), nodes.bases()[0].clone());
    let [nobody, another] =
        [&dead, &other].map(|url| refused(hasty(&db, "n1").set("cluster.advertise", url)));
    let (nobody, another) = tokio::join!(nobody, another);
    let expected =
        format!("cluster.advertise: this node cannot be reached at {dead}: connection refused");
    assert!(nobody.contains(&expected), "{nobody}");
    let expected = format!(
        "cluster.advertise: this node cannot be reached at {other}: \
         a different process responds at that URL, as node n0"
    );
    assert!(another.contains(&expected), "{another}");
    // The same with a static topology: two processes claim the same entry of the node list.
    let (listen, second) =
        (format!("127.0.0.1:{}", port::free()), format!("http://127.0.0.1:{}", port::free()));
    let list = format!(
        "[{{ id = \"n1\", url = \"http://{listen}\" }}, {{ id = \"n2\", url = \"{second}\" }}]"
    );
    let listed = || hasty(&db, "n1").set("cluster.topology", "static").set("cluster.nodes", &list);
    let _first = start(Setup { listen: listen.clone(), ..listed() }).await.unwrap();
    let summary = refused(listed()).await;
    let expected = format!(
        "cluster.nodes: this node cannot be reached at http://{listen}: \
         a different process responds at that URL, as node n1"
    );
    assert!(summary.contains(&expected), "{summary}");
}

/// The node can reach its address but the leader cannot, as with a loopback address or a firewall.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_that_the_leader_cannot_reach_is_rejected() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let nodes = Nodes::elected(&db, 1).await;
    nodes.agree(&[0]).await;
    let listen = format!("127.0.0.1:{}", port::free());
    let door = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let advertise = format!("http://{}", door.local_addr().unwrap());
    let setup = Setup {
        listen: listen.clone(),
        ..newcomer(&db, "n1").set("cluster.advertise", &advertise)
    };
    let opened = async {
        // The first connection is the node checking its own address. All later ones are dropped.
        let (mut inside, _) = door.accept().await.unwrap();
        let mut node = TcpStream::connect(&listen).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut inside, &mut node).await;
        while door.accept().await.is_ok() {}
    };
    let summary = tokio::select! {
        summary = refused(setup) => summary,
        () = opened => panic!("the port is closed"),
    };
    assert!(
        summary.contains(&format!(
            "cluster.advertise: the leader cannot reach this node at {advertise}: "
        )),
        "{summary}"
    );
    nodes.agree(&[0]).await;
}

/// If the leader gets a member's heartbeats but can no longer reach it, the member logs this and
/// keeps serving without shards. It gets shards again once it is reachable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_node_keeps_serving_without_shards() {
    let Some(db) = TestDb::on(Engine::MySql).await else { return };
    let nodes = Nodes::elected(&db, 3).await;
    nodes.agree(&nodes.all()).await;
    let leader = nodes.leader(0).await;
    let cut = nodes.others(leader)[0];
    nodes.nodes[cut].wire.set(Network::Refused);
    nodes.agree(&nodes.others(cut)).await;
    let deadline = Instant::now() + Duration::from_secs(30);
    while !nodes
        .server(cut)
        .log()
        .contains("the leader can no longer reach this node; it owns no shards until this is fixed")
    {
        assert!(Instant::now() < deadline, "{}", nodes.logs());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    nodes
        .server(leader)
        .has_logged("node sends heartbeats but is unreachable at its cluster.advertise")
        .await;
    for observer in [leader, cut] {
        let status = nodes.status(observer).await.unwrap();
        let is_cut_off = |number: usize| {
            status
                .nodes
                .iter()
                .find(|node| node.id.as_str() == format!("n{number}"))
                .unwrap()
                .is_cut_off
        };
        assert!(
            nodes.all().into_iter().all(|number| is_cut_off(number) == (number == cut)),
            "{status:?}"
        );
    }
    let shown = Command::new(env!("CARGO_BIN_EXE_quokka"))
        .args(["cluster", "--url", &nodes.bases()[cut]])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&shown.stdout)
            .contains(&format!("the leader gets heartbeats from n{cut} but cannot reach it")),
        "{shown:?}"
    );
    let client = client();
    for (number, base) in nodes.bases().iter().enumerate() {
        let reply =
            post(&client, base, "account/cut/deposit", &format!("k{number}"), "{\"amount\":1}")
                .await
                .unwrap();
        assert_eq!(
            (reply.status, reply.json()["version"].as_u64()),
            (200, Some(number as u64 + 1)),
            "{}",
            reply.body
        );
    }
    nodes.nodes[cut].wire.set(Network::Connected);
    nodes.agree(&nodes.all()).await;
}

/// A node can join even if its address takes a while to become reachable, as in container networks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_waits_for_its_address_to_become_reachable() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    let port = port::free();
    let wire = Wire::to(port).await;
    wire.set(Network::Refused);
    let setup = newcomer(&db, "n0")
        .set("cluster.heartbeat", "1s")
        .set("cluster.advertise", &format!("http://127.0.0.1:{}", wire.port()));
    let started = task::run(start(Setup { listen: format!("127.0.0.1:{port}"), ..setup }));
    // The node serves in the meantime, so that readiness probes succeed.
    let (client, base, deadline) =
        (client(), format!("http://127.0.0.1:{port}"), Instant::now() + Duration::from_secs(30));
    while client.get(format!("{base}/health/ready")).send().await.is_err() {
        assert!(Instant::now() < deadline && !started.is_finished());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(
        post(&client, &base, "account/early/deposit", "k", "{\"amount\":1}").await.unwrap().status,
        200
    );
    assert!(!started.is_finished());
    wire.set(Network::Connected);
    let server = started.await.unwrap().unwrap();
    server.has_logged("cannot join the cluster yet").await;
    while server.log().lines().all(|line| !line.contains("shards reassigned")) {
        assert!(Instant::now() < deadline, "{}", server.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Both `quokka check` and `quokka serve` report the errors that can be found without a network.
#[test]
fn invalid_cluster_settings_are_reported_without_a_network() {
    let node =
        |name: &str, port: u16| format!("{{ id = \"{name}\", url = \"http://10.0.0.1:{port}\" }}");
    for (settings, expected) in [
        (
            vec![("TOPOLOGY", "static".to_owned()), ("NODES", format!("[{}]", node("a", 1)))],
            "cluster.nodes (from all layers together): does not list this node",
        ),
        (
            vec![
                ("TOPOLOGY", "static".to_owned()),
                ("NODES", format!("[{}, {}]", node("me", 1), node("me", 2))),
            ],
            "cluster.nodes (from all layers together): lists me twice",
        ),
        (
            vec![
                ("TOPOLOGY", "elected".to_owned()),
                ("ADVERTISE", "http://0.0.0.0:9865".to_owned()),
            ],
            "cluster.advertise (from all layers together): is http://0.0.0.0:9865",
        ),
    ] {
        for command in ["check", "serve"] {
            let settings =
                settings.iter().map(|(key, value)| (format!("QUOKKA_CLUSTER__{key}"), value));
            let directory = tempfile::tempdir().unwrap();
            let mut quokka = Command::new(env!("CARGO_BIN_EXE_quokka"));
            quokka
                .arg(command)
                .env("QUOKKA_CLUSTER__NODE", "me")
                .envs(settings)
                .current_dir(directory.path());
            let summary = quokka.output().unwrap();
            assert_eq!(summary.status.code(), Some(1), "{summary:?}");
            assert!(
                String::from_utf8_lossy(&summary.stderr).contains(expected),
                "{command}: {summary:?}"
            );
        }
    }
}
