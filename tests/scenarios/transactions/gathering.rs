//! Transactions that conflict between nodes move to one node, and others stay at their roots.

use super::*;
use crate::support::cluster::Nodes;
use futures_util::future::join_all;
use std::collections::BTreeSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_family_is_gathered_while_it_conflicts_and_survives_its_node() {
    let Some(db) = TestDb::on(crate::support::server::Engine::MariaDb).await else { return };
    let code = Directory::new(&[("doc.js", &DOC.replace("export const unique", "const unique"))]);
    let mut nodes = Nodes::static_pair(setup(&db, &code)).await;
    let docs = Vec::from_iter(nodes.bases().iter().map(|base| Docs::at(base)));
    let (steps, mut sent) = (json!([["run", "hot", [["add", 1]]]]), 0);
    // Returns the node that has run it.
    let send = async |node: usize, root: usize, key: usize| loop {
        let reply = docs[node].send(&format!("r{root}/any0"), &key.to_string(), &steps).await;
        if ![503, 504].contains(&reply.status) {
            assert_eq!(reply.status, 200, "{}", reply.body);
            break reply.header("quokka-handled-by").unwrap().to_owned();
        }
    };
    // A node runs transactions itself until its link is open.
    let mut spread = BTreeSet::new();
    while spread.len() < 2 {
        assert!(sent < 1000, "transactions without conflicts do not reach both nodes");
        spread.insert(send(0, sent % 16, sent).await);
        sent += 1;
    }
    let gathered = loop {
        assert!(sent < 20_000, "the family is not gathered");
        let client = async |root: usize| {
            let mut used = BTreeSet::new();
            for step in 0..5 {
                used.insert(send((root + step) % 2, root, sent + root * 5 + step).await);
            }
            used
        };
        let mut used =
            BTreeSet::from_iter(join_all((0..16).map(client)).await.into_iter().flatten());
        sent += 80;
        if used.len() == 1 {
            break used.pop_first().unwrap();
        }
    };
    let survivor = usize::from(gathered == "n0");
    nodes.kill(1 - survivor);
    assert_ne!(send(survivor, 0, sent).await, gathered);
    assert_eq!(docs[survivor].state("hot").await, json!({"n": sent + 1}));
}
