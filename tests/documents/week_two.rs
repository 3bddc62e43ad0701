//! The second week of `examples/tickets`.

use super::*;
use crate::support::cluster::Nodes;
use crate::support::place::on_each_engine;
use futures_util::future::join_all;
use std::cell::Cell;

const CHANGED: [&str; 2] = ["customer.js", "order.js"];

fn example(file: &str) -> String {
    std::fs::read_to_string(format!("examples/tickets/{file}")).unwrap()
}

#[test]
fn the_change_takes_under_thirty_lines() {
    let new_lines = |file| {
        let before = example(&format!("entities/{file}"));
        example(&format!("week-two/{file}"))
            .lines()
            .filter(|line| before.lines().all(|old| old != *line))
            .count()
    };
    assert!(CHANGED.map(new_lines).iter().sum::<usize>() < 30);
}

on_each_engine!(no_request_fails_during_the_deployment, meanwhile);
async fn meanwhile(place: Place) {
    let code = Code::new("");
    for file in ["entities/customer.js", "entities/order.js", "views/order.js"] {
        code.write(file, &example(file));
    }
    let setup = code.on(&place).set("cluster.topology", "elected");
    let cluster = Nodes::start(vec![setup; 2]).await;
    cluster.agree(&cluster.all()).await;
    let nodes: Vec<Api> = cluster.bases().iter().map(|base| Api::at(base)).collect();
    let person = |id: &str| json!({"name": "Ann Mary Lee", "email": format!("{id}@example.org")});
    let order = json!({"customer": "c", "event": "e", "category": "c", "seats": [1], "total": 1});
    let (bought, is_done) = (Cell::new(0), Cell::new(false));
    let buy = async |node: &Api| {
        let id = format!("c{}", bought.replace(bought.get() + 1));
        node.ok(&format!("customer/{id}/register"), person(&id)).await;
        has(&node.bundle(&[line(&format!("order/{id}/place"), "p", order.clone())]).await, 200, "");
        node.ok(&format!("order/{id}/pay"), json!(null)).await;
        has(&node.get(&format!("entities/customer/{id}")).await, 200, "Lee");
    };
    join_all((0..20).map(|_| buy(&nodes[1]))).await;
    let buyers = nodes.iter().map(async |node| {
        while !is_done.get() {
            buy(node).await;
        }
    });
    tokio::join!(join_all(buyers), async {
        for file in CHANGED {
            code.write(&format!("entities/{file}"), &example(&format!("week-two/{file}")));
        }
        has(&nodes[0].reload().await, 200, "");
        for id in 0..8 {
            nodes[1].ok(&format!("customer/c{id}/leave"), json!(null)).await;
        }
        nodes[1].until("admin/reshape", |status| !status.to_string().contains("false")).await;
        has(&nodes[1].reload().await, 200, "");
        is_done.set(true);
    });
    let node = &nodes[1];
    let placed =
        [line("customer/c0/is_registered", "", json!(null)), line("order/o/place", "p", order)];
    has(&node.bundle(&placed).await, 422, "entity-not-found");
    has(&node.command("customer/c0/register", "", person("C9")).await, 422, "not-unique");
    node.ok("customer/c0/register", person("c0")).await;
    has(&node.bundle(&placed).await, 200, "");
    assert!(node.all("order").await.iter().all(|one| one["state"]["currency"] == "EUR"));
    assert!(
        node.all("customer").await.iter().all(|one| one["state"]["name"]["given"] == "Ann Mary")
    );
    node.until("views/order?status=paid&count", |found| {
        found.to_string().contains(&format!(r#""count":{}"#, bought.get()))
    })
    .await;
}
