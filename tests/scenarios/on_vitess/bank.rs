//! The bank example on two nodes, with transfers, a feed consumer and a view, while the database
//! topology changes.

use crate::store::until;
use crate::support::load::{Load, check};
use crate::support::quokka::{Reply, Setup, client, get, post, send};
use crate::support::vitess::Vitess;
use futures_util::future::join_all;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The number of accounts that transfer money, and their opening balance.
const ACCOUNTS: usize = 12;
const OPENING: i64 = 1_000_000;

/// Retries a request until its status is neither 503 nor 504.
async fn with_retries(request: impl Fn() -> reqwest::RequestBuilder) -> Reply {
    let mut responded = None;
    until("a request gets a final response", async || {
        responded = Some(send(request()).await.unwrap());
        responded.as_ref().is_some_and(|reply| !matches!(reply.status, 503 | 504))
    })
    .await;
    let reply = responded.unwrap();
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply
}

/// Transfers 1 between accounts until `stop` is set. Returns the source and target of each
/// transfer.
async fn transfer(
    base: &str,
    number: usize,
    stop: &AtomicBool,
    count: &AtomicUsize,
) -> Vec<[usize; 2]> {
    let (client, mut done) = (client(), Vec::new());
    while !stop.load(Ordering::Relaxed) {
        let from = (number + done.len()) % ACCOUNTS;
        let to = (from + 1 + done.len() % 5) % ACCOUNTS;
        let part = |account, command| {
            json!({
                "entity_type": "account", "entity_id": format!("t{account}"), "command": command,
                "command_id": format!("t{number}-{}", done.len()), "request": { "amount": 1 },
            })
        };
        let body = json!({ "commands": [part(from, "charge"), part(to, "deposit")] }).to_string();
        let request =
            || client.post(format!("{base}/v1/bundles")).header("content-type", "application/json");
        with_retries(|| request().body(body.clone())).await;
        done.push([from, to]);
        count.fetch_add(1, Ordering::Relaxed);
    }
    done
}

/// Follows the feed to its end after `stop` is set. Returns each account's last version and
/// balance.
async fn follow(base: &str, stop: &AtomicBool) -> HashMap<String, (u64, i64)> {
    let (client, mut since, mut accounts) = (client(), String::new(), HashMap::new());
    loop {
        let is_last = stop.load(Ordering::Relaxed);
        let url = format!("{base}/v1/feed?types=account&limit=1000{since}");
        let page = with_retries(|| client.get(&url)).await.json();
        let events = page["events"].as_array().unwrap();
        for event in events {
            let now =
                (event["version"].as_u64().unwrap(), event["state"]["balance"].as_i64().unwrap());
            let before = accounts.insert(event["entity_id"].as_str().unwrap().to_owned(), now);
            assert_eq!(before.map_or(0, |(version, _)| version) + 1, now.0, "{event}");
        }
        if is_last && events.is_empty() {
            return accounts;
        }
        since = format!("&since={}", page["next_batch"].as_str().unwrap());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Asserts that nothing is lost or duplicated while these tool commands run, one after another.
async fn run_bank_during(vitess: &Vitess, changes: &[(&str, &[&str])]) {
    let views = tempfile::tempdir().unwrap();
    std::fs::copy("benches/views/account_by_owner.js", views.path().join("account_by_owner.js"))
        .unwrap();
    let setup = Setup::on(vitess.url()).set("views.path", views.path().to_str().unwrap());
    let nodes = [setup.start(), setup.start()];
    let bases = Arc::new(nodes.iter().map(|node| node.base.clone()).collect::<Vec<_>>());
    let client = client();
    for account in 0..ACCOUNTS {
        let (path, opening) = (format!("account/t{account}/open"), json!({ "amount": OPENING }));
        assert_eq!(
            post(&client, &bases[0], &path, "open", &opening.to_string()).await.unwrap().status,
            200
        );
    }
    let (stops_moving, stops_following) = (AtomicBool::new(false), AtomicBool::new(false));
    let transfers = AtomicUsize::new(0);
    let load = Load::start("d", &bases, 2, 16);
    let change = async {
        let makes_progress = async || {
            let before = transfers.load(Ordering::Relaxed);
            load.until(load.completed.load(Ordering::Relaxed) + 50).await;
            until("transfers continue", async || transfers.load(Ordering::Relaxed) > before + 20)
                .await;
        };
        for (command, arguments) in changes {
            makes_progress().await;
            vitess.tool(command, arguments).await;
        }
        makes_progress().await;
        stops_moving.store(true, Ordering::Relaxed);
        load.finish().await
    };
    let work = async {
        let moving =
            (0..2).map(|number| transfer(&bases[number], number, &stops_moving, &transfers));
        let done = tokio::join!(change, join_all(moving));
        stops_following.store(true, Ordering::Relaxed);
        done
    };
    let ((deposits, moved), followed) = tokio::join!(work, follow(&bases[1], &stops_following));

    check(&bases[0], &deposits).await;
    let mut expected: HashMap<String, (u64, i64)> =
        (0..ACCOUNTS).map(|account| (format!("t{account}"), (1, OPENING))).collect();
    let moved = moved
        .into_iter()
        .flatten()
        .flat_map(|[from, to]| [(format!("t{from}"), -1), (format!("t{to}"), 1)]);
    for (account, amount) in
        moved.chain(deposits.into_iter().map(|deposit| (deposit.entity, deposit.amount)))
    {
        let (version, balance) = expected.entry(account).or_default();
        (*version, *balance) = (*version + 1, *balance + amount);
    }
    assert_eq!(followed, expected);
    for (account, (_, balance)) in &expected {
        let path = format!("/v1/views/account_by_owner/{account}");
        until("the view has caught up", async || {
            get(&client, &bases[0], &path).await.unwrap().json()["document"]["balance"] == *balance
        })
        .await;
    }
    let (is_intact, report) = setup.run(&["verify"]);
    assert!(is_intact, "{report}");
    for node in nodes {
        assert!(!node.log().contains("the log was rolled back"), "{}", node.log());
    }
}

/// A single database shard is split in two, and the second half is split again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_or_duplicated_while_shards_are_split() {
    let Some(vitess) = Vitess::start(&["-"], "") else { return };
    let splits: [(&str, &[&str]); 2] =
        [("split", &["-", "-80", "80-"]), ("split", &["80-", "80-c0", "c0-"])];
    run_bank_during(&vitess, &splits).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_or_duplicated_when_the_primary_of_a_shard_is_killed() {
    let Some(vitess) = Vitess::start(&["-80", "80-"], "") else { return };
    vitess.tool("replicate", &["80-"]).await;
    run_bank_during(&vitess, &[("fail-over", &["80-"])]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_shard_affects_only_its_own_entities() {
    let Some(vitess) = Vitess::start(&["-80", "80-"], "") else { return };
    let node = Setup::on(vitess.url()).set("commands.timeout", "3s").start();
    let (client, [here, away]) = (client(), super::store::one_in_each());
    let send = async |account: &str, command: &str, id: &str| {
        let path = format!("account/{account}/{command}");
        post(&client, &node.base, &path, id, r#"{"amount":5}"#).await.unwrap().summary()
    };
    assert_eq!([send(&here, "deposit", "a").await, send(&away, "deposit", "a").await], ["200"; 2]);
    vitess.tool("kill", &["80-"]).await;
    assert_eq!(send(&away, "deposit", "b").await, "504 outcome-unknown");
    for (command, id, expected) in
        [("deposit", "a", "200"), ("charge", "b", "200"), ("charge", "c", "422 rejected")]
    {
        assert_eq!(send(&here, command, id).await, expected, "{command} {id}");
    }
    for (path, expected) in [
        ("/health/ready".to_owned(), 200),
        (format!("/v1/entities/account/{here}"), 200),
        (format!("/v1/entities/account/{away}"), 503),
        ("/v1/feed?types=account".to_owned(), 503),
    ] {
        assert_eq!(get(&client, &node.base, &path).await.unwrap().status, expected, "{path}");
    }
}
