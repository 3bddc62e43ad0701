//! Events name their bundle in histories and in the feed, so that a consumer can tell when it has
//! received the whole bundle.

use crate::support::quokka::{client, get, post, send};
use crate::support::test_db::{TestDb, on_each_engine};
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};

async fn follow(db: TestDb) {
    let servers = [db.setup().start(), db.setup().start()];
    let (client, base) = (client(), servers[0].base.as_str());
    let account = |id: &str, command: &str, command_id: &str, amount: i64| json!({ "entity_type": "account", "entity_id": id, "command": command, "command_id": command_id, "request": { "amount": amount } });
    let packet = json!({ "entity_type": "red_packet", "entity_id": "gift", "command": "create", "command_id": "c", "request": { "amount": 10, "count": 2 } });
    let bundles = [
        vec![
            account("alice", "open", "1", 100),
            packet,
            account("bob", "open", "1", 0),
            account("alice", "charge", "2", 10),
        ],
        vec![account("alice", "charge", "3", 30), account("bob", "deposit", "3", 30)],
    ];
    for commands in &bundles {
        let body = json!({ "commands": commands }).to_string();
        // A retry does not create a second bundle.
        for server in &servers {
            let request = client
                .post(format!("{}/v1/bundles", server.base))
                .header("content-type", "application/json")
                .body(body.clone());
            assert_eq!(send(request).await.unwrap().status, 200);
        }
    }
    assert_eq!(
        post(&client, base, "account/alice/deposit", "alone", r#"{"amount":1}"#)
            .await
            .unwrap()
            .status,
        200
    );
    // Like a consumer, collect the events of each bundle until their number equals its size.
    let mut since = String::new();
    let mut events: Vec<Value> = Vec::new();
    loop {
        let page = get(
            &client,
            &servers[1].base,
            &format!("/v1/feed?types=account,red_packet&limit=2{since}"),
        )
        .await
        .unwrap()
        .json();
        let found = page["events"].as_array().unwrap();
        if found.is_empty() {
            break;
        }
        events.extend(found.iter().cloned());
        since = format!("&since={}", page["next_batch"].as_str().unwrap());
    }
    assert_eq!(events.len(), 7);
    let mut parts: HashMap<String, HashMap<u64, (&str, &str)>> = HashMap::new();
    for event in &events {
        let named = (event["entity_id"].as_str().unwrap(), event["command_id"].as_str().unwrap());
        if named.1 == "alone" {
            assert_eq!(event.get("bundle"), None);
            continue;
        }
        let bundle = &event["bundle"];
        let bundle_parts = parts.entry(bundle["id"].as_str().unwrap().to_owned()).or_default();
        assert_eq!(bundle_parts.insert(bundle["index"].as_u64().unwrap(), named), None);
        assert_eq!(bundle.as_object().unwrap().len(), 3);
    }
    assert_eq!(parts.len(), 2);
    for event in events.iter().filter(|event| event.get("bundle").is_some()) {
        let bundle = &event["bundle"];
        let bundle_parts = &parts[bundle["id"].as_str().unwrap()];
        assert_eq!(bundle["size"].as_u64(), Some(bundle_parts.len() as u64), "incomplete bundle");
        let commands =
            bundles.iter().find(|commands| commands.len() == bundle_parts.len()).unwrap();
        for (index, command) in commands.iter().enumerate() {
            let expected =
                (command["entity_id"].as_str().unwrap(), command["command_id"].as_str().unwrap());
            assert_eq!(bundle_parts[&(index as u64)], expected);
        }
    }
    // The history has the same fields.
    let history = get(&client, base, "/v1/entities/account/alice/events").await.unwrap().json();
    let summary: Vec<(u64, &Value)> = history["events"]
        .as_array()
        .unwrap()
        .iter()
        .map(|event| (event["version"].as_u64().unwrap(), &event["bundle"]))
        .collect();
    let of_feed = |version: u64| {
        &events
            .iter()
            .find(|event| event["entity_id"] == "alice" && event["version"] == version)
            .unwrap()["bundle"]
    };
    assert_eq!(summary, (1..=4).map(|version| (version, of_feed(version))).collect::<Vec<_>>());
    let sizes: HashSet<Option<u64>> =
        summary.iter().map(|(_, bundle)| bundle["size"].as_u64()).collect();
    assert_eq!(sizes, HashSet::from([Some(4), Some(2), None]));
}

on_each_engine!(a_consumer_can_tell_when_a_bundle_is_complete, follow, on_vitess);
