//! Customers with tokens for their own entities compete for seats, while a node is killed.

use super::*;
use crate::support::cluster::Nodes;
use futures_util::{StreamExt, stream};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const CUSTOMERS: usize = 2000;
const SEATS: u64 = 100;
const CUSTOMER: &str = "export const commands = {
  buy: {
    creates: 'if-missing',
    uses: ['show.reserve', 'order.place'],
    handle(state, request, context) {
      const { seat, price } = context.run('show', 'jazz', 'reserve');
      context.run('order', `jazz-${seat}`, 'place', { customer: context.entityId, price });
      state.balance = (state.balance ?? 0) - price;
      return { seat };
    },
  },
};";
const SHOW: &str = "export const commands = {
  reserve: {
    creates: 'if-missing',
    internal: true,
    handle(state) {
      if (state.sold === 100) throw reject('sold_out', 'no seat is left');
      state.sold = (state.sold ?? 0) + 1;
      state.takings = (state.takings ?? 0) + 25;
      return { seat: state.sold, price: 25 };
    },
  },
};";
const ORDER: &str = "export const commands = {
  place: { creates: true, internal: true, handle: (state, order) => void Object.assign(state, order) },
};";

/// The configuration of a token whose secret is its name.
fn token(name: &str, role: &str) -> String {
    format!("[auth.tokens.{name}]\nsha256 = '{:x}'\nroles = ['{role}']\n", Sha256::digest(name))
}

on_each_engine!(each_seat_is_sold_once_while_a_node_is_killed, rush);
async fn rush(db: TestDb) {
    let role = "[auth.roles.customer]\nrules = ['command:customer.buy']\nentity = '{sub}'\n";
    let tokens = (0..CUSTOMERS).map(|number| token(&format!("c{number}"), "customer"));
    let config: String = tokens.chain([token("admin", "admin"), role.into()]).collect();
    let files = [("customer.js", CUSTOMER), ("show.js", SHOW), ("order.js", ORDER)];
    let (code, directory) = (Directory::new(&files), Directory::new(&[("quokka.toml", &config)]));
    let setup = setup(&db, &code).set("cluster.topology", "elected");
    let with_tokens = Setup { config: Some(directory.path().join("quokka.toml")), ..setup };
    let mut nodes = Nodes::start(vec![with_tokens.clone(); 3]).await;
    let (client, bases, responded) = (client(), nodes.bases(), AtomicUsize::new(0));
    let read = async |node: usize, path: String| {
        let request = client.get(format!("{}/v1/{path}", bases[node])).bearer_auth("admin");
        send(request).await.unwrap().json()
    };
    let owners = async || {
        let status = read(0, "cluster".into()).await;
        let owners = status["shards"].as_array().unwrap().iter().filter_map(Value::as_str);
        owners.map(|name| name[1..].parse().unwrap()).collect::<Vec<usize>>()
    };
    let is_spread = async || BTreeSet::from_iter(owners().await).len() == 3;
    crate::store::until("every node owns shards", is_spread).await;
    let shard = quokka_core::ShardCount::new(6).unwrap();
    let shard = shard.shard_of(&quokka_core::EntityId::trusted("jazz"));
    let victim = owners().await[usize::from(shard.0)];

    let request = |node: usize, path: &str, token: &str| {
        let request = client.post(format!("{}/v1/entities/{path}", bases[node % 3]));
        send(request.bearer_auth(token).header("idempotency-key", "buy").json(&Value::Null))
    };
    let buy = async |number: usize| {
        let (path, token) = (format!("customer/c{number}/buy"), format!("c{number}"));
        for node in number..number + 1000 {
            match request(node, &path, &token).await {
                Ok(reply) if ![503, 504].contains(&reply.status) => {
                    responded.fetch_add(1, Ordering::Relaxed);
                    return reply;
                }
                _ => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
        panic!("{token} got no final response");
    };
    assert_eq!(request(0, "customer/c1/buy", "c0").await.unwrap().summary(), "403 forbidden");
    assert_eq!(
        request(0, "show/jazz/reserve", "admin").await.unwrap().summary(),
        "404 unknown-command"
    );
    let all = || stream::iter(0..CUSTOMERS).map(&buy).buffered(250).collect::<Vec<_>>();
    let kill = async {
        while responded.load(Ordering::Relaxed) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        nodes.kill(victim);
    };
    let (replies, ()) = tokio::join!(all(), kill);

    let survivor = (victim + 1) % 3;
    let state =
        async |path: String| read(survivor, format!("entities/{path}")).await["state"].take();
    let (mut seats, mut balances) = (Vec::new(), 0);
    for (number, reply) in replies.iter().enumerate() {
        let Some(seat) = result(reply)["seat"].as_u64() else {
            assert_eq!(result(reply), "sold_out");
            continue;
        };
        assert_eq!(state(format!("order/jazz-{seat}")).await["customer"], format!("c{number}"));
        balances += state(format!("customer/c{number}")).await["balance"].as_i64().unwrap();
        seats.push(seat);
    }
    seats.sort_unstable();
    assert_eq!(seats, (1..=SEATS).collect::<Vec<_>>());
    assert_eq!(state("show/jazz".into()).await, json!({"sold": SEATS, "takings": -balances}));
    for (again, first) in all().await.iter().zip(&replies) {
        assert_eq!(
            (&again.body, again.header("idempotency-replayed")),
            (&first.body, Some("true"))
        );
    }
    let (is_fine, printed) = with_tokens.run(&["verify"]);
    assert!(is_fine, "{printed}");
}
