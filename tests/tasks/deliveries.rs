//! Deliveries of the feed. `tests/torture` runs one under faults.

use super::provider::{Provider, Request};
use super::timed::{Bells, Code};
use crate::archive::erased::erase;
use crate::archive::{archive, execute, feed, with_archive};
use crate::store::until;
use crate::support::place::{Place, on_each_engine};
use crate::support::quokka::{Server, Setup, client, get};
use rustix::process::Signal;
use serde_json::{Value, json};

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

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
        request.answer(204, "");
    }
    all
}

async fn until_status(server: &Server, status: &str, lag: Value) {
    until(status, async || {
        let all = get(&client(), &server.base, "/v1/admin/deliveries").await.unwrap().json();
        all["deliveries"][0]["status"] == status && all["deliveries"][0]["lag_events"] == lag
    })
    .await;
}

on_each_engine!(a_delivery_retries_resumes_and_stops_after_a_restore, delivered, on_vitess);
async fn delivered(place: Place) {
    let (code, mut receiver, folder) =
        (Code::new(), Provider::start().await, tempfile::tempdir().unwrap());
    let setup = with_archive(with_receiver(code.on(&place), &receiver), folder.path());
    let setup = setup.set("deliveries.all", "{types=['bell'],to='copy'}");
    let server = setup.start();
    let bells = Bells::at(&server.base);
    bells.ok("a/set", json!({"name": "personal"})).await;
    let id = receiver.next().await.answer(500, "");
    let second = receiver.next().await;
    assert_eq!((second.header("webhook-id"), events(&second).len()), (&*id, 1));
    until_status(&server, "failing", json!(1)).await;
    let (_, listed) = setup.run(&["delivery", "list", "--url", &server.base]);
    assert!(listed.contains("failing") && listed.contains("all: status 500"), "{listed}");

    // The retry has the erasure instead of the data.
    assert_eq!(erase(&server, "bell/a").await.status, 200);
    second.answer(307, "");
    let notice = take(&mut receiver, 1).await;
    assert_eq!((&notice[0]["erased"], &notice[0]["version"]), (&json!(true), &json!(2)));
    assert!(!json!(notice).to_string().contains("personal"));
    until_status(&server, "running", json!(0)).await;

    // A batch that is not acknowledged before a crash is sent again, even from the archive.
    bells.ok("b/set", json!({})).await;
    let unanswered = receiver.next().await;
    assert_eq!(bells.send("b/refuse", json!({})).await.status, 422);
    bells.ok("b/remove", Value::Null).await;
    assert_eq!(archive(&server, "run").await.status, 200);
    server.kill();
    drop(unanswered);
    let server = setup.start();
    let too_large = receiver.next().await;
    assert_eq!(events(&too_large).len(), 2);
    too_large.answer(413, "");
    for event in feed(&server, "entity=bell/b").await {
        assert_eq!(take(&mut receiver, 1).await, [event]);
    }
    until_status(&server, "running", json!(0)).await;

    server.stop();
    execute(&place, "UPDATE quokka_log SET restored = restored + 1").await;
    let server = setup.start();
    until_status(&server, "stopped", Value::Null).await;
    until("it alerts", async || {
        let metrics = get(&client(), &server.base, "/metrics").await.unwrap().body;
        metrics.contains(r#"quokka_delivery_stopped{delivery="all"} 1"#)
    })
    .await;
    assert!(receiver.is_idle());
    let reset = |name, since| {
        setup.run(&["delivery", "reset", name, "--since", since, "--url", &server.base])
    };
    assert!(!reset("other", "now").0 && reset("all", "yesterday").1.contains("beginning, now"));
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

#[tokio::test]
async fn deliveries_are_validated_and_can_be_added_by_a_reload() {
    let (Some(place), code, mut receiver) = (Place::sqlite(), Code::new(), Provider::start().await)
    else {
        return;
    };
    let setup = with_receiver(code.on(&place), &receiver);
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
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("quokka.toml");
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
