//! `export const expires`.

use super::*;

const EXPIRES: &str = "export const expires = (state) => state.until;";
const PAST: &str = "2020-01-01T00:00:00Z";
const FUTURE: &str = "2200-01-01T00:00:00Z";

on_each_engine!(stored_and_new_documents_expire_with_an_ordinary_event, expiring, on_vitess);
async fn expiring(db: TestDb) {
    let code = users("");
    let server = code.on(&db).set("entities.allow_expiry", "['*']").start();
    let node = Api::at(&server.base);
    let times = [json!(PAST), json!(FUTURE), json!(null), json!(1_600_000_000)];
    let make = |it: usize| {
        line(
            &format!("user/u{it}/make"),
            "",
            json!({"name": it, "euros": 1, "until": times[it % 4]}),
        )
    };
    node.stream((0..40).map(make)).await;
    shows_euros(&node, 40).await;
    code.export(&format!("{UNIQUE} {QUERY} {EXPIRES}"));
    let reloaded = node.reload().await;
    has(&reloaded, 200, "expires deletes 10 of 40 documents");
    has(&reloaded, 200, "user/u11 cannot expire");
    shows_euros(&node, 30).await;
    let events = feed(&server, "entity=user/u0").await;
    assert_eq!((&events[1]["command"], &events[1]["state"]), (&json!("EXPIRED"), &Value::Null));
    assert_eq!(feed(&server, "types=user").await.len(), 50);
    assert!(node.command("user/u1/EXPIRED", "", Value::Null).await.status >= 400);

    // A time in seconds blocks only a command that sets it.
    node.ok("user/u3/set", json!({"other": 1})).await;
    has(&node.command("user/u2/set", "", json!({"until": times[3]})).await, 422, "invalid-expiry");
    // Only the last time counts. The name of an expired document is free.
    for (user, last) in [("u1", json!(null)), ("u2", json!(FUTURE)), ("u5", json!(PAST))] {
        let set = |until| line(&format!("user/{user}/set"), "", json!({"until": until}));
        has(&node.bundle(&[set(json!(PAST)), set(last)]).await, 200, "");
    }
    assert_eq!(node.ok("user/u0/make", json!({"name": 4, "euros": 100})).await["version"], 3);
    node.ok("user/u9/remove", Value::Null).await;
    node.erase("user/u13").await;
    shows_euros(&node, 127).await;
    until("only future times have timers", async || rows(&db, "quokka_tasks").await == 7).await;
    assert_output(code.on(&db).run(&["verify"]), true, &[]);

    // The timers that no event has set are also in a copy.
    let copy = copied(&code, &code.on(&db));
    let _server = code.on(&copy).start();
    until("the copy has its timers", async || rows(&copy, "quokka_tasks").await == 7).await;
}

#[tokio::test]
async fn the_sample_continues_after_a_page_without_documents() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(""));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.make_users(1000).await;
    to_each(&node, "remove", 0..1000).await;
    node.ok("user/z/make", json!({"until": PAST})).await;
    code.export(EXPIRES);
    has(&node.reload().await, 200, "expires deletes 1 of 1 documents");
}

#[tokio::test]
async fn a_changed_function_applies_to_stored_documents() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(EXPIRES));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"until": FUTURE, "other": PAST})).await;
    node.ok("user/b/make", json!({"until": FUTURE})).await;
    server.stop();
    code.export("export const expires = (state) => state.other;");
    // This timer fires although its document no longer expires.
    assert!(execute(&db, "UPDATE quokka_tasks SET due_at = 0 WHERE entity_id = 'b'").await);
    let server = code.on(&db).set("entities.allow_expiry", "['*']").start();
    let node = Api::at(&server.base);
    until("the timers have ended", async || rows(&db, "quokka_tasks").await == 0).await;
    has(&node.get("entities/user/a").await, 404, "");
    has(&node.get("entities/user/b").await, 200, r#""version":1"#);
}

#[tokio::test]
async fn a_node_with_an_outdated_function_does_not_postpone_the_timer() {
    // A frozen process could hold the lock of SQLite.
    let Some(db) = TestDb::on(crate::support::server::Engine::MariaDb).await else { return };
    let (old, new) = (Code::new(EXPIRES), Code::new("export const expires = (it) => it.other;"));
    let stale = old.on(&db).start();
    let node = Api::at(&stale.base);
    node.ok("user/a/make", json!({"until": FUTURE, "other": "2100-01-01T00:00:00Z"})).await;
    stale.has_logged("expiry timers of stored documents are set").await;
    stale.freeze().await;
    let current = new.on(&db).start();
    current.has_logged("expiry timers of stored documents are set").await;
    current.stop();
    let due = select(&db, "SELECT due_at FROM quokka_tasks").await;
    assert!(execute(&db, "UPDATE quokka_tasks SET due_at = UNIX_TIMESTAMP() * 1000").await);
    stale.signal(rustix::process::Signal::CONT);
    let moved = "SELECT due_at FROM quokka_tasks WHERE due_at > 4000000000000";
    until("the timer has fired", async || !select(&db, moved).await.is_empty()).await;
    assert!(select(&db, moved).await <= due);
    // A scan does not postpone it either, since its code may be the outdated one.
    stale.stop();
    old.on(&db).start().has_logged("expiry timers of stored documents are set").await;
    assert!(select(&db, moved).await <= due);
}
