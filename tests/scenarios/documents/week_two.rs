//! The second week of `examples/tickets`.

use super::*;
use crate::support::cluster::Nodes;
use crate::support::test_db::on_each_engine;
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
async fn meanwhile(db: TestDb) {
    let code = Code::new("");
    for entity_type in ["customer", "event", "order", "payment"] {
        let file = format!("entities/{entity_type}.js");
        code.write(&file, &example(&file));
    }
    code.write("views/order.js", &example("views/order.js"));
    let setup = code.on(&db).set("cluster.topology", "elected");
    let cluster = Nodes::start(vec![setup; 2]).await;
    cluster.agree(&cluster.all()).await;
    let nodes: Vec<Api> = cluster.bases().iter().map(|base| Api::at(base)).collect();
    let person = |id: &str| json!({"name": "Ann Mary Lee", "email": format!("{id}@example.org")});
    let categories = json!([{"name": "c", "price": 1, "seats": 100_000}]);
    nodes[0].ok("event/e/announce", json!({"title": "E", "categories": categories})).await;
    let seat = json!({"event": "e", "category": "c", "count": 1});
    let (bought, is_done) = (Cell::new(0), Cell::new(false));
    let buy = async |node: &Api| {
        let id = format!("c{}", bought.replace(bought.get() + 1));
        node.ok(&format!("customer/{id}/register"), person(&id)).await;
        let ordered = node.ok(&format!("customer/{id}/buy"), seat.clone()).await;
        let payment = json!({"order": ordered["response"]["order"], "amount": 1});
        node.ok(&format!("payment/{id}/receive"), payment).await;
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
    has(&node.command("customer/c0/buy", "", seat.clone()).await, 404, "entity-not-found");
    has(&node.command("customer/c0/register", "", person("C9")).await, 422, "not-unique");
    node.ok("customer/c0/register", person("c0")).await;
    node.ok("customer/c0/buy", seat.clone()).await;
    assert!(node.all("order").await.iter().all(|one| one["state"]["currency"] == "EUR"));
    assert!(
        node.all("customer").await.iter().all(|one| one["state"]["name"]["given"] == "Ann Mary")
    );
    node.until("views/order?status=paid&count", |found| {
        found.to_string().contains(&format!(r#""count":{}"#, bought.get()))
    })
    .await;
}
