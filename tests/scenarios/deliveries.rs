//! Deliveries of the feed. `tests/system/torture` runs one under faults.

use super::tasks::provider::{Provider, Request};
use super::tasks::timed::{Bells, Code};
use crate::archive::{archive, execute, feed, with_archive};
use crate::erasure::entities::erase;
use crate::store::until;
use crate::support::cluster::Nodes;
use crate::support::quokka::{Server, Setup, client, get, post};
use crate::support::test_db::{TestDb, on_each_engine};
use axum::http::StatusCode;
use quokka_platform::task;
use rustix::process::Signal;
use serde_json::{Value, json};

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const ALL: &str = "{types=['bell'],to='copy'}";

fn with_receiver(setup: Setup, receiver: &Provider) -> Setup {
    let settings = [("url", &*receiver.url), ("secret", SECRET), ("timeout", "5m")];
    settings.into_iter().fold(setup, |setup, (key, it)| setup.set(&format!("calls.copy.{key}"), it))
}

fn events(request: &Request) -> Vec<Value> {
    assert!(request.is_signed_with(SECRET));
    serde_json::from_str::<Value>(&request.body).unwrap()["events"].as_array().unwrap().clone()
}

/// Acknowledges batches until they have this many events.
async fn take(receiver: &mut Provider, count: usize) -> Vec<Value> {
    let mut all = Vec::new();
    while all.len() < count {
        let request = receiver.next().await;
        all.extend(events(&request));
        request.respond(204, "");
    }
    all
}

async fn first_status(server: &Server) -> Value {
    let all = get(&client(), &server.base, "/v1/admin/deliveries").await.unwrap().json();
    all["deliveries"][0].clone()
}

async fn until_status(server: &Server, status: &str, lag: Value) {
    until(status, async || {
        let first = first_status(server).await;
        first["status"] == status && first["lag_events"] == lag
    })
    .await;
}

on_each_engine!(a_delivery_retries_resumes_and_stops_after_a_restore, delivered, on_vitess);
async fn delivered(db: TestDb) {
    let (code, mut receiver, directory) =
        (Code::new(), Provider::start().await, tempfile::tempdir().unwrap());
    let setup = with_archive(with_receiver(code.on(&db), &receiver), directory.path());
    let setup = setup.set("deliveries.all", ALL);
    let server = setup.start();
    let bells = Bells::at(&server.base);
    bells.ok("a/set", json!({"name": "personal"})).await;
    let id = receiver.next().await.respond(500, "");
    let second = receiver.next().await;
    assert_eq!((second.header("webhook-id"), events(&second).len()), (&*id, 1));
    until_status(&server, "failing", json!(1)).await;
    let (_, listed) = setup.run(&["delivery", "list", "--url", &server.base]);
    assert!(listed.contains("failing") && listed.contains("all: status 500"), "{listed}");

    // The retry has the erasure instead of the data.
    assert_eq!(erase(&server, "bell/a").await.status, 200);
    second.respond(307, "");
    let notice = take(&mut receiver, 1).await;
    assert_eq!((&notice[0]["erased"], &notice[0]["version"]), (&json!(true), &json!(2)));
    assert!(!json!(notice).to_string().contains("personal"));
    until_status(&server, "running", json!(0)).await;

    // A batch that is not acknowledged before a crash is sent again, even from the archive.
    bells.ok("b/set", json!({})).await;
    let pending = receiver.next().await;
    assert_eq!(bells.send("b/refuse", json!({})).await.status, 422);
    bells.ok("b/remove", Value::Null).await;
    assert_eq!(archive(&server, "run").await.status, 200);
    server.kill();
    drop(pending);
    let server = setup.start();
    let too_large = receiver.next().await;
    assert_eq!(events(&too_large).len(), 2);
    too_large.respond(413, "");
    for event in feed(&server, "entity=bell/b").await {
        assert_eq!(take(&mut receiver, 1).await, [event]);
    }
    until_status(&server, "running", json!(0)).await;

    server.stop();
    execute(&db, "UPDATE quokka_log SET restored = restored + 1").await;
    let server = setup.start();
    until_status(&server, "stopped", Value::Null).await;
    until("it alerts", async || gauge(&server, "stopped").await == Some(1.0)).await;
    assert!(gauge(&server, "lag_events").await.unwrap().is_nan());
    assert!(receiver.is_idle());
    let reset = |name, since| {
        setup.run(&["delivery", "reset", name, "--since", since, "--url", &server.base])
    };
    assert!(!reset("other", "now").0 && reset("all", "yesterday").1.contains("beginning, oldest"));
    assert_eq!(reset("all", "beginning"), (true, "all was reset; 5 events left\n".into()));
    let sorted = |mut events: Vec<Value>| {
        events.sort_by_key(|event| event["entity_id"].to_string());
        events
    };
    assert_eq!(
        sorted(take(&mut receiver, 3).await),
        sorted(feed(&server, "types=bell&erased=true").await)
    );
}

async fn gauge(server: &Server, name: &str) -> Option<f64> {
    let metrics = get(&client(), &server.base, "/metrics").await.unwrap().body;
    let name = format!(r#"quokka_delivery_{name}{{delivery="all"}} "#);
    metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok())
}

/// Waits until the metrics report this many events, and returns the lag in seconds.
async fn until_lag(server: &Server, events: f64) -> f64 {
    until("the lag is reported", async || gauge(server, "lag_events").await == Some(events)).await;
    gauge(server, "lag_seconds").await.unwrap()
}

fn reset(setup: &Setup, server: &Server, since: &str) {
    let (is_reset, printed) =
        setup.run(&["delivery", "reset", "all", "--since", since, "--url", &server.base]);
    assert!(is_reset, "{printed}");
}

#[tokio::test]
async fn the_lag_grows_during_a_pause_that_the_receiver_asked_for() {
    let (db, code, mut receiver) =
        (TestDb::sqlite().unwrap(), Code::new(), Provider::start().await);
    let setup = with_receiver(code.on(&db), &receiver).set("deliveries.all", ALL);
    let server = setup.start();
    let bells = Bells::at(&server.base);
    bells.ok("oldest/set", json!({})).await;
    receiver.next().await.respond_with((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "600")]));
    let before = until_lag(&server, 1.0).await;
    // Younger events count too, whatever their partition, and even if they will not be sent.
    for id in ["a", "b", "c", "d", "e"] {
        bells.ok(&format!("{id}/set"), json!({})).await;
    }
    assert_eq!(bells.send("a/refuse", json!({})).await.status, 422);
    let after = until_lag(&server, 7.0).await;
    // Measurements are at least five seconds apart.
    assert!(after > before + 4.9, "{before} s, then {after} s");
    assert!(receiver.is_idle());

    // A reset ends the pause.
    reset(&setup, &server, "beginning");
    assert_eq!(take(&mut receiver, 6).await.len(), 6);
    assert_eq!(until_lag(&server, 0.0).await, 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_reports_the_lag() {
    let (db, code, mut receiver) =
        (TestDb::sqlite().unwrap(), Code::new(), Provider::start().await);
    let setup = with_receiver(code.on(&db), &receiver);
    let server = setup.start();
    for path in ["a/set", "b/set"] {
        Bells::at(&server.base).ok(path, json!({})).await;
    }
    server.stop();
    let nodes = Nodes::static_pair(setup.clone().set("deliveries.all", ALL)).await;
    let _failing = task::run(async move {
        loop {
            receiver.next().await.respond(500, "");
        }
    })
    .abort_on_drop();
    for node in [0, 1] {
        assert!(until_lag(nodes.server(node), 2.0).await > 0.0);
    }
    reset(&setup, nodes.server(0), "now");
    for node in [0, 1] {
        assert_eq!(until_lag(nodes.server(node), 0.0).await, 0.0);
    }
}

#[tokio::test]
async fn deliveries_are_validated_and_can_be_added_by_a_reload() {
    let (Some(db), code, mut receiver) = (TestDb::sqlite(), Code::new(), Provider::start().await)
    else {
        return;
    };
    let setup = with_receiver(code.on(&db), &receiver);
    for (section, expected) in [
        ("{to='copy'}", "deliveries.all.types"),
        ("{types=['bell'],to='other'}", "must name a section [calls.NAME]"),
        ("{types=['bell'],to='copy',since='today'}", "beginning"),
        ("{types=['bell'],url='x'}", "deliveries.all.url"),
        ("{types=['bel'],to='copy'}", "warning: deliveries.all: there is no entity type bel"),
    ] {
        let (_, printed) = setup.clone().set("deliveries.all", section).run(&["check"]);
        assert!(printed.contains(expected), "{section}: {printed}");
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("quokka.toml");
    std::fs::write(&file, "").unwrap();
    let server = Setup { config: Some(file.clone()), ..setup }.start();
    Bells::at(&server.base).ok("before/set", json!({})).await;
    std::fs::write(&file, "[deliveries.new]\ntypes = ['bell']\nto = 'copy'\nsince = 'now'")
        .unwrap();
    server.signal(Signal::HUP);
    until_status(&server, "running", json!(0)).await;
    Bells::at(&server.base).ok("after/set", json!({})).await;
    assert_eq!(take(&mut receiver, 1).await[0]["entity_id"], "after");
    assert!(!server.log().contains("cannot be reloaded"), "{}", server.log());
}

#[tokio::test]
async fn since_now_sends_every_event_of_a_type_that_is_added_later() {
    let (db, code, mut receiver) =
        (TestDb::sqlite().unwrap(), Code::new(), Provider::start().await);
    let setup = with_receiver(code.on(&db), &receiver);
    let server = setup.start();
    Bells::at(&server.base).ok("before/set", json!({})).await;
    server.stop();
    let section = "{types=['bell','gong'],to='copy',since='now'}";
    let delivering = setup.clone().set("deliveries.all", section);
    let server = delivering.start();
    until_status(&server, "stopped", Value::Null).await;
    server.stop();

    // The new type gets its first event before the delivery sees it.
    code.write("gong.js", "export const commands = { add: { creates: true, handle() {} } };");
    let server = setup.start();
    assert_eq!(post(&client(), &server.base, "gong/a/add", "", "null").await.unwrap().status, 200);
    server.stop();
    let server = delivering.start();
    Bells::at(&server.base).ok("after/set", json!({})).await;
    let mut ids: Vec<String> =
        take(&mut receiver, 2).await.iter().map(|event| event["entity_id"].to_string()).collect();
    ids.sort();
    assert_eq!(ids, [r#""a""#, r#""after""#]);
}

#[tokio::test]
async fn batches_shrink_to_the_blocking_event_and_grow_again_while_clients_hold_all_slots() {
    let (db, code, mut receiver) =
        (TestDb::sqlite().unwrap(), Code::new(), Provider::start().await);
    let setup = with_receiver(code.on(&db), &receiver).set("feed.followers_max", "1");
    let server = setup.start();
    for _ in 0..7 {
        Bells::at(&server.base).ok("a/set", json!({})).await;
    }
    server.stop();
    let server = setup.set("deliveries.all", ALL).start();
    let stream = client().get(format!("{}/v1/feed?types=bell", server.base));
    let stream = stream.header("accept", "text/event-stream").send().await.unwrap();
    assert_eq!(stream.status(), 200);
    assert_eq!(get(&client(), &server.base, "/v1/feed?types=bell").await.unwrap().status, 503);

    for size in [7, 7, 4, 2, 1] {
        let request = receiver.next().await;
        assert_eq!(events(&request).len(), size);
        request.respond(500, "");
    }
    for size in [1, 2, 4] {
        let request = receiver.next().await;
        assert_eq!(events(&request).len(), size);
        if size == 1 {
            let status = first_status(&server).await;
            assert_eq!(status["reason"], "status 500 (the event bell/a version 1)");
            assert_eq!(status["lag_events"], 7);
        }
        request.respond(204, "");
    }
    until_status(&server, "running", json!(0)).await;
}

#[tokio::test]
async fn a_damaged_log_appears_in_the_status() {
    let (db, code, receiver) = (TestDb::sqlite().unwrap(), Code::new(), Provider::start().await);
    let setup = with_receiver(code.on(&db), &receiver);
    let server = setup.start();
    for _ in 0..2 {
        Bells::at(&server.base).ok("a/set", json!({})).await;
    }
    server.stop();
    execute(&db, "DELETE FROM bell WHERE version = 1").await;
    let server = setup.set("deliveries.all", ALL).start();
    until_status(&server, "failing", json!(2)).await;
    let reason = first_status(&server).await["reason"].to_string();
    assert!(reason.contains("cannot read") && reason.contains("bell"), "{reason}");
    assert!(until_lag(&server, 2.0).await.is_nan());
}

#[tokio::test]
async fn a_reload_restarts_only_the_sections_that_changed() {
    let (db, code, mut receiver) =
        (TestDb::sqlite().unwrap(), Code::new(), Provider::start().await);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("quokka.toml");
    std::fs::write(&file, format!("deliveries.all = {ALL}")).unwrap();
    let setup = with_receiver(code.on(&db), &receiver);
    let server = Setup { config: Some(file.clone()), ..setup }.start();
    Bells::at(&server.base).ok("a/set", json!({})).await;
    let paused = receiver
        .next()
        .await
        .respond_with((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "600")]));
    until_status(&server, "failing", json!(1)).await;

    // The new section, and then its changed version, send. The paused one does not.
    for section in [ALL, "{types=['bell'],to='copy',since='now'}"] {
        std::fs::write(&file, format!("deliveries.all = {ALL}\ndeliveries.new = {section}"))
            .unwrap();
        server.signal(Signal::HUP);
        let pause = (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "600")]);
        assert_ne!(receiver.next().await.respond_with(pause), paused);
    }
    assert!(receiver.is_idle());
}
