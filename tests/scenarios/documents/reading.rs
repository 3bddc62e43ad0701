//! Batch reads and read-only commands.

use super::*;
use crate::support::test_db::on_each_engine;
use futures_util::future::join_all;

#[tokio::test]
async fn batch_reads_keep_the_request_order_and_are_paginated() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(""));
    code.write("entities/file.js", include_str!("user.js"));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.make_users(999).await;
    let read = async |names: &[String]| node.post("reads", json!({"entities": names})).await;
    let mut names: Vec<String> = (0..1000).rev().map(|number| format!("user/u{number}")).collect();
    let all = read(&names).await.json();
    assert_eq!(
        all["entities"][0],
        json!({"entity_type": "user", "entity_id": "u999", "code": "entity-not-found"})
    );
    assert_eq!(all["entities"][999], node.get("entities/user/u0").await.json());
    names.push("user/u0".into());
    has(&read(&names).await, 413, "at most 1000");
    has(&read(&[]).await, 200, r#"{"entities":[],"next":null}"#);
    has(&read(&["u0".into()]).await, 400, "type/id");
    has(&read(&["user/u0".into(), "no/u0".into()]).await, 404, r#""index":1"#);

    for number in 0..10 {
        node.ok(&format!("file/{number}/make"), json!({"large": "x".repeat(900_000)})).await;
    }
    assert!(node.get("entities/file?include=state").await.json()["next"].is_string());
    assert_eq!(node.all("file").await.len(), 10);
    let names: Vec<String> =
        (0..12).flat_map(|number| [format!("file/{}", number % 10), "user/u1".into()]).collect();
    let mut got = Vec::new();
    while got.len() < names.len() {
        let page = read(&names[got.len()..]).await.json();
        let found = page["entities"].as_array().unwrap();
        got.extend(
            found
                .iter()
                .map(|one| format!("{}/{}", one["entity_type"], one["entity_id"]).replace('"', "")),
        );
        assert!(found.len() < names.len());
        assert_eq!(page["next"], json!((got.len() < names.len()).then_some(found.len())));
    }
    assert_eq!(got, names);
}

on_each_engine!(a_read_only_command_sees_the_latest_state_and_records_no_event, newest, on_vitess);
async fn newest(db: TestDb) {
    let code = Code::new("");
    let servers = [code.on(&db).start(), code.on(&db).start()];
    let [one, other] = servers.each_ref().map(|server| Api::at(&server.base));
    one.ok("user/a/make", json!({"large": "x".repeat(100_000)})).await;
    for name in 0..2 {
        other.ok("user/a/set", json!({"name": name})).await;
        has(
            &one.command("user/a/look", "same", json!(null)).await,
            200,
            &format!(r#""response":{name}}}"#),
        );
    }
    has(&one.command("user/a/look", "", json!("delete")).await, 500, "handler-failed");
    // A read-only command does not use up its command id.
    let in_turn =
        [line("user/a/look", "k", json!(null)), line("user/a/set", "k", json!({"name": 2}))];
    let responses = one.stream(in_turn.into_iter()).await;
    assert_eq!((&responses[0]["response"], &responses[1]["version"]), (&json!(1), &json!(4)));
    let read = line("user/a/look", "", json!(null));
    has(
        &other.bundle(&[read.clone(), line("user/z/look", "", json!(null))]).await,
        200,
        r#""response":2}"#,
    );

    let mut copy = line("user/b/make", "copy", json!({}));
    copy["from"] = json!({"/name": [0, ""]});
    let first = one.bundle(&[read.clone(), copy.clone()]).await;
    has(&first, 200, r#"[{"entity_type":"user","entity_id":"a"},"#);
    has(&one.get("entities/user/b/events").await, 200, r#""size":1,"index":0"#);
    has(&one.get("entities/user/b").await, 200, r#"{"name":2}"#);
    other.ok("user/a/set", json!({"blocked": true})).await;
    let again = other.bundle(&[read.clone(), copy]).await;
    assert_eq!((&again.body, again.header("idempotency-mismatch")), (&first.body, None));
    has(&one.bundle(&[line("user/c/make", "", json!({})), read]).await, 422, "blocked");
    has(&one.command("user/a/look", "", json!(null)).await, 422, "blocked");
    assert!(!one.get("entities/user/a").await.body.contains("dropped"));
    assert_eq!(select(&db, "SELECT 1 FROM user").await, "1 1 1 1 1 1");

    // Each user of a pair may be blocked only while the other is not. Half do not exist yet.
    one.make_users(40).await;
    let block = async |node: &Api, own: usize, partner: usize| {
        let (read, set) = (format!("user/u{partner}/look"), format!("user/u{own}/set"));
        node.bundle(&[line(&read, "", json!(null)), line(&set, "", json!({"blocked": true}))])
            .await
            .status
    };
    for first in (0..80).step_by(2) {
        let mut statuses =
            join_all([block(&one, first, first + 1), block(&other, first + 1, first)]).await;
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 422], "u{first}");
    }
}
