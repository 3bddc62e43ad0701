//! What transactions and reads take from the cache is never stale, and what they guess is never
//! seen.

use super::*;
use crate::archive::execute;

async fn read(docs: &Docs, ids: &[&str]) -> Vec<Value> {
    let entities = Vec::from_iter(ids.iter().map(|id| format!("doc/{id}")));
    let body = json!({ "entities": entities }).to_string();
    docs.post("reads", "application/json", body).await.json()["entities"]
        .as_array()
        .unwrap()
        .clone()
}

on_each_engine!(cached_states_are_validated, validated);
async fn validated(db: TestDb) {
    let code = code();
    let servers = [setup(&db, &code).start(), setup(&db, &code).start()];
    let [one, other] = [0, 1].map(|node| Docs::at(&servers[node].base));
    let add = async |docs: &Docs, id: &str, amount: i64| {
        let reply = docs.send(&format!("{id}/plain"), "", &json!([["add", amount]])).await;
        assert_eq!(reply.status, 200, "{}", reply.body);
    };
    let reads = json!([["read", "x"], ["read", "y"]]);
    add(&one, "a", 1).await;
    add(&one, "x", 1).await;
    add(&one, "y", 1).await;
    assert_eq!(read(&one, &["x", "none", "y"]).await, read(&other, &["x", "none", "y"]).await);
    for (round, command) in (2..).zip(["a/any0", "a/look", "a/any0", "a/look"]) {
        add(&other, "x", 1).await;
        assert_eq!(result(&one.send(command, "", &reads).await), json!([round, 1]), "{command}");
    }
    add(&other, "x", 1).await;
    assert_eq!(read(&one, &["y", "x"]).await[1]["state"], json!({"n": 6}));

    // After a failover, another event may have the version that a node has written and cached.
    add(&one, "z", 1).await;
    let replace = r#"UPDATE doc SET command_id = 'other', state = '{"n":9}' WHERE entity_id = 'z'"#;
    assert_eq!(execute(&db, replace).await, 1);
    assert_eq!(read(&one, &["z"]).await[0]["state"], json!({"n": 9}));
}

#[tokio::test]
async fn a_scout_neither_logs_nor_fails() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let setup = setup(&db, &code).set("log.level", "info,quokka::handler::console=debug");
    let server = setup.start();
    for (id, amount) in [("other", 666), ("cold", 7)] {
        Docs::at(&server.base).run(id, json!([["add", amount]])).await;
    }
    server.stop();
    let server = setup.start();
    let docs = Docs::at(&server.base);
    assert_eq!(docs.run("a", json!([["read", "other"]])).await, json!([666]));
    let steps = json!([["run", "cold", [["log", "saw"], ["throw", 666]], "old"], ["log", "done"]]);
    assert_eq!(docs.run("b", steps).await, json!([[]]));
    server.has_logged("done b").await;
    let log = server.log();
    assert_eq!(log.matches("saw cold").count(), 1, "{log}");
    assert!(log.contains("saw cold 7") && !log.contains("broken"), "{log}");
    let metrics = get(&docs.0, &docs.1, "/metrics").await.unwrap().body;
    assert!(metrics.contains("quokka_transaction_discarded_total{reason=\"cold\"} 2"), "{metrics}");
}

#[tokio::test]
async fn a_failure_names_no_entity_whose_id_came_from_a_stand_in() {
    let order = r#"export const commands = { place: { creates: true, uses: ["link"],
        handle(state, id, context) {
          const { to } = context.read("link", [...id].reverse().join(""));
          state.to = context.read("link", to);
        } } };"#;
    let link = "export const commands = \
        { make: { creates: true, handle(state, to) { state.to = to; } } };";
    let (db, code) =
        (TestDb::sqlite().unwrap(), Directory::new(&[("order.js", order), ("link.js", link)]));
    let setup = setup(&db, &code).set("storage.retry_for", "100ms");
    let run = async |base: &str, path: &str, id: &str| {
        post(&client(), base, path, "", &format!("{id:?}")).await.unwrap().status
    };
    let server = setup.start();
    for (id, to) in [("foreign", "secret"), ("secret", "secret"), ("own", "own")] {
        assert_eq!(run(&server.base, &format!("link/{id}/make"), to).await, 200);
    }
    server.stop();
    let server = setup.start();
    assert_eq!(run(&server.base, "order/a/place", "ngierof").await, 200);
    execute(&db, "ALTER TABLE link RENAME TO away").await;
    assert_eq!(run(&server.base, "order/b/place", "nwo").await, 503);
    let listed = Docs::at(&server.base).get("admin/failures").await.body;
    assert!(listed.contains("order/b") && !listed.contains("secret"), "{listed}");
}

#[tokio::test]
async fn the_log_says_that_it_has_omitted_lines() {
    let (db, code) = (TestDb::sqlite().unwrap(), code());
    let server = setup(&db, &code).set("log.level", "info,quokka::handler::console=debug").start();
    let steps = json!([["repeat", 300, ["run", "callee", [["log", "saw"]]]]]);
    Docs::at(&server.base).run("a", steps).await;
    server.has_logged("the transaction has logged more than 200 lines").await;
    assert_eq!(server.log().matches("saw callee").count(), 200);
}
