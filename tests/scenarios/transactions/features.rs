//! Transactions together with tasks, bulk requests, bundles, views, histories and erasure.

use super::*;
use crate::store::until;
use crate::support::test_db::on_sqlite;
use crate::tasks::provider::Provider;

on_each_engine!(timers_and_call_results_start_transactions, tasks, on_vitess);
async fn tasks(db: TestDb) {
    let (code, mut provider) = (code(), Provider::start().await);
    let server = setup(&db, &code).set("calls.bank.url", &provider.url).start();
    let docs = Docs::at(&server.base);
    let has = async |id: &str, n: u64| {
        until(&format!("{id} has {n}"), async || docs.state(id).await["n"] == n).await;
    };
    let refund = json!([["context"], ["run", "b", [["add", 1], ["context"]]]]);
    docs.run("a", json!([["run", "order", [["timer", "refund", 0, refund]]]])).await;
    has("b", 1).await;
    let response = docs.events("order").await[1]["response"].take();
    let (root, callee) = (&response[0], &response[1][1]);
    assert_eq!((&root[0], &callee[0], &root[1]), (&json!("refund"), &Value::Null, &callee[1]));

    // The tasks of a call that was rolled back do not exist.
    let undone = json!([["run", "c", [["timer", "never", "1h", []], ["call"]]], ["reject", "no"]]);
    docs.run("a", json!([["try", ["run", "b", undone]], ["run", "order", [["call"]]]])).await;
    provider.next().await.respond(200, r#"[["run", "b", [["add", 1]]]]"#);
    has("b", 2).await;

    // A timer is used up even if its transaction is rejected.
    let refused = json!([["run", "b", [["add", 1]]], ["reject", "no"]]);
    docs.run("order", json!([["timer", "refund", 0, refused]])).await;
    until("the timer has run", async || docs.events("order").await.len() == 6).await;
    assert_eq!(docs.get("tasks").await.json()["tasks"], json!([]));
    assert!(docs.state("b").await["n"] == 2 && provider.is_idle());
}

#[tokio::test]
async fn a_task_stores_no_exception_of_another_entity() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).start();
    let docs = Docs::at(&server.base);
    let timers = json!([
        ["timer", "callee", 0, [["run", "b", [["throw"]]]]],
        ["aim", "target", "b", [["throw"]]],
        ["aim", "own", "a", [["throw"]]],
    ]);
    docs.run("a", timers).await;
    let reason = async |name: &str| {
        let listed = docs.get("tasks").await.json();
        let task = listed["tasks"].as_array().unwrap().iter().find(|task| task["name"] == name);
        task.unwrap()["reason"].as_str().unwrap_or_default().to_owned()
    };
    for (name, is_quoted) in [("callee", false), ("target", false), ("own", true)] {
        until("it has failed", async || reason(name).await.starts_with("handler-failed")).await;
        let reason = reason(name).await;
        assert!(reason.contains("doc.js:") && reason.contains("broken") == is_quoted, "{reason}");
    }
    let is_logged = |line: &str| line.contains("callee") && line.contains("broken");
    until("the log has the text", async || server.log().lines().any(is_logged)).await;
}

on_each_engine!(a_bulk_request_keeps_its_order_around_transactions, bulk, on_vitess);
async fn bulk(db: TestDb) {
    let code = code();
    let server = setup(&db, &code).start();
    let docs = Docs::at(&server.base);
    let add = json!([["add", 1]]);
    let command = |number: usize| match number % 5 {
        0 | 1 => line("hot", "plain", add.clone()),
        _ => line("root", "any0", json!([["run", "hot", add]])),
    };
    let lines = (0..40).map(|number| format!("{}\n", command(number)));
    let results = docs.post("commands", "application/x-ndjson", lines.collect()).await.body;
    let count = |line: &str| {
        let response = serde_json::from_str::<Value>(line).unwrap()["response"].take();
        response[0].as_u64().or(response[0][0].as_u64()).unwrap_or_else(|| panic!("{line}"))
    };
    assert_eq!(results.lines().map(count).collect::<Vec<_>>(), (1..=40).collect::<Vec<_>>());

    let bundle = json!({"commands": [command(0), command(2)]}).to_string();
    let refused = docs.post("bundles", "application/json", bundle).await.json();
    assert_eq!(
        (&refused["index"], &refused["problem"]["code"]),
        (&json!(1), &json!("invalid-request"))
    );
    assert_eq!(docs.state("hot").await, json!({"n": 40}));
}

on_sqlite!(a_view_token_covers_the_callees, views);
async fn views(db: TestDb) {
    let view = "export default { from: ['doc'], columns: { n: 'integer' },
      map: ({ entity_id, state }) => ({ key: entity_id, set: { n: state.n ?? 0 } }) };";
    let (code, views) = (code(), Directory::new(&[("counts.js", view)]));
    let server = setup(&db, &code).set("views.path", views.path().to_str().unwrap()).start();
    let docs = Docs::at(&server.base);
    for number in 1..=12 {
        let steps = json!([["run", format!("c{number}"), [["add", number]]]]);
        let token = docs.send("a/any0", "", &steps).await.json()["token"].take();
        let path = format!("views/counts/c{number}?min={}&wait=30s", token.as_str().unwrap());
        let row = docs.get(&path).await;
        assert!(row.body.contains(&format!("\"n\":{number}")), "{}", row.body);
    }
}

on_each_engine!(an_event_leads_to_the_others_of_its_transaction, history_and_erasure, on_vitess);
async fn history_and_erasure(db: TestDb) {
    let code = code();
    let server = setup(&db, &code).start();
    let docs = Docs::at(&server.base);
    let steps = json!([["run", "b", [["run", "c", []]]], ["run", "b", []]]);
    docs.send("b/plain", "", &json!([])).await;
    let original = docs.send("a/any0", "secret-key", &steps).await;
    docs.send("b/plain", "", &json!([])).await;
    let list = async |path: &str| {
        let page = docs.get(&format!("entities/doc/{path}")).await.json();
        let name =
            |event: &Value| format!("{}{}", event["command"].as_str().unwrap(), event["version"]);
        page["events"].as_array().unwrap().iter().map(name).collect::<Vec<_>>().join(" ")
    };
    for start in ["a/events/1", "b/events/3", "c/events/1"] {
        assert_eq!(list(&format!("{start}/bundle")).await, "any21 any12 any13 any01");
    }
    assert_eq!(list("b/events/1/bundle").await, "plain1");
    assert_eq!(docs.get("entities/doc/b/events/5/bundle").await.summary(), "404 version-not-found");
    assert_eq!(list("b/events?command=plain").await, "plain1 plain4");
    assert_eq!(list("b/events?command=any1&order=desc&limit=1").await, "any13");
    assert_eq!(docs.get("entities/doc/b/events?command=any1&limit=1").await.json()["next"], 2);
    assert_eq!(docs.get("entities/doc/b/events?command=").await.status, 400);
    let id = docs.events("c").await[0]["command_id"].take();
    assert!(id.as_str().unwrap().starts_with("via doc/b any1 0 "), "{id}");
    assert!(!docs.get("entities/doc/b/events").await.body.contains("secret-key"));

    let erased = send(docs.0.delete(format!("{}/v1/entities/doc/c", docs.1))).await.unwrap();
    assert!(erased.status < 300, "{}", erased.body);
    assert_eq!(docs.send("a/any0", "secret-key", &steps).await.body, original.body);
    assert_eq!(docs.run("a", steps).await, "erased");
    assert_eq!(docs.run("a", json!([["read", "c"]])).await, json!([null]));
    for command in ["verify", "replay"] {
        let (is_fine, printed) = setup(&db, &code).run(&[command]);
        assert!(is_fine, "{printed}");
    }
}

#[tokio::test]
async fn retries_keep_their_responses_when_a_command_becomes_a_transaction() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let mut commands = ["a", "b"].map(|id| line(id, "plain", json!([["add", 1]])));
    commands.iter_mut().for_each(|command| command["command_id"] = json!("bundled"));
    let send_all = async || {
        let server = setup(&db, &code).start();
        let (docs, bundle) = (Docs::at(&server.base), json!({"commands": commands}).to_string());
        let single = docs.send("a/plain", "single", &json!([["add", 1]])).await;
        [single, docs.post("bundles", "application/json", bundle).await]
            .map(|it| (it.status, it.body))
    };
    let original = send_all().await;
    assert_eq!((original[0].0, original[1].0), (200, 200));
    code.write("doc.js", &format!("{DOC}commands.plain.uses = ['doc'];"));
    assert_eq!(send_all().await, original);
}

on_each_engine!(an_import_keeps_transactions_and_their_timers, export_and_import);
async fn export_and_import(target: TestDb) {
    let (source, code) = (TestDb::sqlite().unwrap(), code());
    let call = json!(["run", "b", [["add", 1]]]);
    let requests = [
        json!([call, ["run", "c", [["timer", "later", "1h", [call]]]]]),
        json!([call, ["reject", "no"]]),
    ];
    let send_all = async |docs: &Docs| {
        let mut results = Vec::new();
        for (key, steps) in requests.iter().enumerate() {
            results.push(result(&docs.send("a/any0", &key.to_string(), steps).await));
        }
        results.push(docs.get("entities/doc/b/events/1/bundle").await.json());
        results
    };
    let server = setup(&source, &code).start();
    let original = send_all(&Docs::at(&server.base)).await;
    server.stop();
    let directory = Directory::new(&[]);
    let file = directory.path().join("all.jsonl").display().to_string();
    for (db, arguments) in
        [(&source, &["export", "--to", &file][..]), (&target, &["import", &file])]
    {
        let (is_fine, printed) = setup(db, &code).run(arguments);
        assert!(is_fine, "{printed}");
    }

    let server = setup(&target, &code).start();
    let docs = Docs::at(&server.base);
    assert_eq!(send_all(&docs).await, original);
    assert_eq!(docs.state("b").await, json!({"n": 1}));
    let ran = docs.post("entities/doc/c/tasks/later/run", "application/json", String::new()).await;
    assert!(ran.status < 300, "{}", ran.body);
    until("the timer has run", async || docs.state("b").await["n"] == 2).await;
}
