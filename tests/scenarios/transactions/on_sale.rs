//! A ticket sale: many buyers compete for the seats of one event, each with a transaction that
//! reserves a seat and places an order.

use crate::support::load::history;
use crate::support::quokka::{Reply, Setup, client, get, post, send};
use crate::support::test_db::{TestDb, on_each_engine, on_sqlite};
use quokka_platform::task;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const BUYERS: usize = 1000;
const SEATS: usize = 100;

const SEAT: &str = r#"{"event":"jazz","category":"stalls","count":1}"#;

/// Registers the customers `c0`, `c1` …, so that the first order of `cN` is `cN-1`.
async fn register(client: &reqwest::Client, base: &str) {
    let line = |buyer: usize| {
        let line = json!({
            "entity_type": "customer",
            "entity_id": format!("c{buyer}"),
            "command": "register",
            "request": { "name": "Ann", "email": format!("c{buyer}@example.org") },
        });
        format!("{line}\n")
    };
    let request = client
        .post(format!("{base}/v1/commands"))
        .header("content-type", "application/x-ndjson")
        .body((0..BUYERS).map(line).collect::<String>());
    let reply = send(request).await.unwrap();
    assert_eq!(reply.body.matches(r#""status":200"#).count(), BUYERS, "{}", reply.body);
}

/// Retries the purchase until it is accepted or rejected. Returns whether the buyer got a seat.
async fn buy(client: &reqwest::Client, base: &str, buyer: usize) -> bool {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(90);
    let path = format!("customer/c{buyer}/buy");
    loop {
        match post(client, base, &path, "buy", SEAT).await {
            Ok(Reply { status: 200, .. }) => return true,
            Ok(reply) if reply.status == 422 => {
                assert_eq!(reply.json()["rejection"]["code"], "sold_out", "{}", reply.body);
                return false;
            }
            // A thousand buyers who ignored this header would leave the node time only to refuse.
            Ok(reply @ Reply { status: 503, .. }) => {
                let seconds = reply.header("retry-after").unwrap().parse().unwrap();
                tokio::time::sleep(Duration::from_secs(seconds)).await
            }
            Ok(Reply { status: 504, .. }) | Err(_) => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            Ok(reply) => panic!("{buyer}: {reply:?}"),
        }
        assert!(tokio::time::Instant::now() < deadline, "{buyer} got no final response");
    }
}

async fn sale(db: TestDb) {
    let setup = db
        .setup()
        .entities(&Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/tickets/entities"));
    let mut server = setup.start();
    let setup = Setup { listen: format!("127.0.0.1:{}", server.port()), ..setup };
    let (client, base) = (client(), server.base.clone());
    let announced = json!({ "title": "Jazz", "categories": [{ "name": "stalls", "price": 1250, "seats": SEATS }] });
    let announced = client
        .post(format!("{base}/v1/entities/event/jazz/announce"))
        .header("idempotency-key", "a")
        .json(&announced);
    assert_eq!(send(announced).await.unwrap().status, 200);
    register(&client, &base).await;
    let sold = Arc::new(AtomicUsize::new(0));
    let buyers: Vec<_> = (0..BUYERS)
        .map(|buyer| {
            let (client, base, sold) = (client.clone(), base.clone(), sold.clone());
            task::run(async move {
                let has_seat = buy(&client, &base, buyer).await;
                sold.fetch_add(usize::from(has_seat), Ordering::Relaxed);
                has_seat
            })
        })
        .collect();
    // Kill the server in the middle of the sale.
    while sold.load(Ordering::Relaxed) == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    server.kill();
    server = setup.start();
    let mut winners = Vec::new();
    for (buyer, summary) in buyers.into_iter().enumerate() {
        winners.extend(summary.await.unwrap().then_some(buyer));
    }
    assert_eq!(winners.len(), SEATS);
    let mut seats = HashSet::new();
    for buyer in &winners {
        let order = get(&client, &server.base, &format!("/v1/entities/order/c{buyer}-1"))
            .await
            .unwrap()
            .json();
        assert_eq!(order["state"]["total"], 1250, "{order}");
        seats.insert(order["state"]["seats"][0].as_u64().unwrap());
    }
    assert_eq!(seats, (1..=SEATS as u64).collect());
    // The rejected purchases left no events on the event, and no orders.
    assert_eq!(history(&client, &server.base, "event/jazz").await.len(), 1 + SEATS);
    let loser = (0..BUYERS).find(|buyer| !winners.contains(buyer)).unwrap();
    let order = format!("/v1/entities/order/c{loser}-1");
    assert_eq!(get(&client, &server.base, &order).await.unwrap().status, 404);
    // A retry gets the original response.
    let path = format!("customer/c{}/buy", winners[0]);
    let again = post(&client, &server.base, &path, "buy", SEAT).await.unwrap();
    assert_eq!(
        (again.status, again.header("idempotency-replayed")),
        (200, Some("true")),
        "{}",
        again.body
    );
    let (is_same, printed) = setup.run(&["replay"]);
    assert!(is_same && printed.contains(&format!("order: {SEATS} commands")), "{printed}");
}

on_each_engine!(each_seat_is_sold_once_under_contention, sale, on_vitess);

async fn references(db: TestDb) {
    let server = db.setup().start();
    let client = client();
    let account = |id: &str, command: &str, key: &str| json!({ "entity_type": "account", "entity_id": id, "command": command, "command_id": key });
    let with = |mut command: Value, members: Value| {
        command.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        command
    };
    let opening = with(account("a", "open", "o"), json!({ "request": { "amount": 30 } }));
    for (from, summary) in [
        (json!({ "/amount": [0, "/balance"] }), "200"),
        (json!({ "/amount": [0, "/balance"] }), "200 again"),
        (
            json!({ "/amount": [1, "/balance"] }),
            "422 invalid-request `from` takes \"/amount\" from command 1, which does not come \
             before this one, command 1; indexes start at 0",
        ),
        (
            json!({ "/amount": [0, "balance"] }),
            "422 invalid-request `from` takes \"/amount\" from \"balance\", but \"balance\" is not \
             a JSON pointer, such as \"/amount\"",
        ),
        (
            json!({ "amount": [0, "/balance"] }),
            "422 invalid-request `from` takes \"amount\" from \"/balance\", but \"amount\" is not \
             a JSON pointer, such as \"/amount\"",
        ),
    ] {
        let commands = [opening.clone(), with(account("b", "open", "o"), json!({ "from": from }))];
        let reply = send(
            client
                .post(format!("{}/v1/bundles", server.base))
                .json(&json!({ "commands": commands })),
        )
        .await
        .unwrap();
        let problem = &reply.json()["problem"];
        let is = match problem["code"].as_str() {
            Some(code) => {
                format!("{} {code} {}", reply.status, problem["detail"].as_str().unwrap())
            }
            None => format!(
                "{}{}",
                reply.status,
                if reply.header("idempotency-replayed").is_some() { " again" } else { "" }
            ),
        };
        assert_eq!(is, summary, "{}", reply.body);
    }
    // The event records the request that the handler received.
    let events = history(&client, &server.base, "account/b").await;
    assert_eq!(events[0]["request"], json!({ "amount": 30 }));
    // A reference to a field that the response does not have.
    let missing =
        with(account("b", "deposit", "d"), json!({ "from": { "/amount": [0, "/nothing"] } }));
    let commands =
        [with(account("a", "deposit", "d"), json!({ "request": { "amount": 1 } })), missing];
    let reply = send(
        client.post(format!("{}/v1/bundles", server.base)).json(&json!({ "commands": commands })),
    )
    .await
    .unwrap();
    assert_eq!(
        (reply.status, reply.json()["index"].as_u64(), reply.json()["problem"]["code"].as_str()),
        (422, Some(1), Some("invalid-request")),
        "{}",
        reply.body
    );
}

on_sqlite!(a_bundle_command_can_use_an_earlier_response, references);
