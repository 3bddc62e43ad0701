//! Nodes that know each other by certificates.

use crate::support::certificates::{Authority, with_tls};
use crate::support::cluster::Nodes;
use crate::support::place::Place;
use crate::support::quokka::{Setup, client, post};
use crate::support::server::Engine;
use quokka::cluster::peer::{Peer, PeerError};
use quokka::cluster::{Question, heartbeat, link};
use quokka::core::{LogIdentity, NodeId, ShardCount};
use quokka::store;
use quokka::tls::{Certificates, Connector, Files, Pair};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The setting that names the authority of nodes.
fn with_authority(setup: Setup, authority: &Authority) -> Setup {
    setup.set("cluster.ca", &authority.ca().display().to_string())
}

/// A node's URL, over TLS.
fn secure(url: &str) -> String {
    url.replace("http://", "https://")
}

/// Sends a command to every node; each must be recorded.
async fn pay(nodes: &Nodes, entity: &str) {
    let client = client();
    for (number, base) in nodes.bases().iter().enumerate() {
        let path = format!("account/{entity}/deposit");
        let paid = post(&client, base, &path, &format!("k{number}"), "{\"amount\":1}").await;
        let paid = paid.unwrap();
        assert_eq!(
            (paid.status, paid.json()["version"].as_u64()),
            (200, Some(number as u64 + 1)),
            "{}",
            paid.body
        );
    }
}

/// What the cluster keeps in its database, from which nodes without an authority derive their proof.
async fn secret(place: &Place) -> LogIdentity {
    let options = store::Options {
        url: place.url(),
        shards: ShardCount::new(64).unwrap(),
        pool: 1,
        statement_timeout: Duration::from_secs(10),
    };
    store::open(&options).await.unwrap().identity().clone()
}

/// Asks a node all that only nodes may ask; the statuses of its refusals.
async fn refusals(url: &str, secret: &LogIdentity, connector: Connector) -> Vec<u16> {
    let peer = Peer::new(&NodeId::trusted("n9"), secret, connector);
    let beat = peer.post::<_, Value>(url, heartbeat::PATH, &Question::Identity).await;
    let question = json!({ "view": "v", "generation": 1, "places": [], "wait_ms": 0 });
    let view = peer.post::<_, Value>(url, quokka::http::VIEW_QUESTION, &question).await;
    let link = peer.open(url, link::PATH, link::MEDIA_TYPE).await.map(|_| Value::Null);
    let refusal = |asked| match asked {
        Ok(_) => None,
        Err(PeerError::Refused { status, .. }) => Some(status.as_u16()),
        Err(error) => panic!("{error}"),
    };
    [beat, view, link].into_iter().filter_map(refusal).collect()
}

/// Begins connections to nodes, and shows this certificate.
fn showing(authority: &Authority, node: Option<Pair>) -> Connector {
    let files = Files { node, nodes: Some(authority.ca()), ..Files::default() };
    Certificates::load(files).unwrap().connector().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_an_authority_hear_nobody_without_its_certificate() {
    let Some(place) = Place::on(Engine::MariaDb).await else { return };
    let authority = Authority::new();
    let setups = (0..3).map(|number| {
        let own = authority.node(&format!("n{number}"));
        let setup = place.setup().set("cluster.topology", "elected");
        with_authority(with_tls(setup, &own), &authority)
    });
    let nodes = Nodes::start_knowing(setups.collect(), |number, setup, urls| {
        setup.set("cluster.advertise", &secure(&urls[number]))
    })
    .await;
    nodes.agree(&nodes.all()).await;
    // Commands reach their owners, once the links are there.
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut round = 0;
    while nodes.metric(0, "quokka_forwarded_total").await == 0.0 {
        assert!(Instant::now() < deadline, "{}", nodes.logs());
        round += 1;
        pay(&nodes, &format!("a-{round}")).await;
    }

    let (url, secret) = (&nodes.bases()[0], secret(&place).await);
    // The proof from the database is worth nothing, and so is the certificate of a client.
    let nobody = Connector::to_server(url, Some(&authority.ca())).unwrap();
    assert_eq!(refusals(url, &secret, nobody).await, [403, 403, 403]);
    let till = showing(&authority, Some(authority.client("till")));
    assert_eq!(refusals(url, &secret, till).await, [403, 403, 403]);
    let node = showing(&authority, Some(authority.node("n9")));
    assert_eq!(refusals(url, &secret, node.clone()).await, [0; 0]);
    // Another cluster may have the same authority.
    assert_eq!(refusals(url, &LogIdentity::new([9; 32]), node).await, [403, 403, 403]);

    // Who has one that is for servers alone is told what is wrong with it.
    let server = showing(&authority, Some(authority.server_alone("n8")));
    let peer = Peer::new(&NodeId::trusted("n8"), &secret, server);
    let asked = peer.post::<_, Value>(url, heartbeat::PATH, &Question::Identity).await;
    assert!(matches!(asked, Err(PeerError::Certificate(_))), "{asked:?}");

    // A node does not ask who is none: neither without TLS, nor by another authority's certificate.
    let other = Authority::new();
    let peer = Peer::new(&NodeId::trusted("n9"), &secret, showing(&other, None));
    for url in [url.clone(), url.replace("https://", "http://")] {
        let asked = peer.post::<_, Value>(&url, heartbeat::PATH, &Question::Identity).await;
        assert!(matches!(asked, Err(PeerError::Connect(_))), "{asked:?}");
    }
}

/// As docs/operations/database.md says: first certificates everywhere, then the authority.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_runs_gets_certificates_one_node_after_another() {
    let Some(place) = Place::on(Engine::MariaDb).await else { return };
    let authority = Authority::new();
    let mut nodes = Nodes::elected(&place, 3).await;
    nodes.agree(&nodes.all()).await;
    for number in nodes.all() {
        let url = format!("https://127.0.0.1:{}", nodes.nodes[number].wire.port());
        let setup = nodes.nodes[number].setup.clone().set("cluster.advertise", &url);
        nodes.nodes[number].setup = with_tls(setup, &authority.node(&format!("n{number}")));
        assert!(nodes.stop(number).await.0.success());
        nodes.restart(number).await;
        nodes.agree(&nodes.all()).await;
        pay(&nodes, &format!("certificate-{number}")).await;
    }
    for number in nodes.all() {
        nodes.nodes[number].setup = with_authority(nodes.nodes[number].setup.clone(), &authority);
        assert!(nodes.stop(number).await.0.success());
        nodes.restart(number).await;
        nodes.agree(&nodes.all()).await;
        pay(&nodes, &format!("authority-{number}")).await;
    }
    assert!(!nodes.logs().contains("does not take this node"), "{}", nodes.logs());
}
