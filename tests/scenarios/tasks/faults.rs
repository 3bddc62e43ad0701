//! A timer runs once or is cancelled, despite two owners, a frozen or killed owner, or clock skew.

use super::timed::*;
use crate::archive::{execute, rows};
use crate::cluster::faults::library;
use crate::cluster::owners::two_owners;
use crate::store::until;
use crate::support::cluster::Nodes;
use crate::support::test_db::{TestDb, on_each_engine};
use rustix::process::Signal;
use serde_json::{Value, json};

/// How many runs are recorded.
async fn runs(db: &TestDb) -> u64 {
    rows(db, "bell WHERE command_name = 'ring'").await
}

/// Sets `count` timers, ten per entity, that are all due in an hour.
async fn set_many(bells: &Bells, count: u64) {
    let timers = (0..10).map(|at| (format!("t{at}"), json!({"in": "1h", "run": "ring"})));
    let timers = Value::Object(timers.collect());
    bells.change_all((0..count / 10).map(|number| (format!("e{number}"), timers.clone()))).await;
}

/// Makes all timers overdue by `more` milliseconds.
async fn make_due(db: &TestDb, more: i64) {
    let due = now() - more;
    execute(db, &format!("UPDATE quokka_tasks SET planned_at = {due}, due_at = {due}")).await;
}

/// Both owners fire all timers, while each timer is cancelled or replaced around its due time.
async fn both_fire(db: TestDb) {
    let code = Code::new();
    let nodes = two_owners(code.on(&db)).await;
    let bells: Vec<Bells> = nodes.bases().iter().map(|base| Bells::at(base)).collect();
    let race = async |number: u64| {
        let (id, path) = (format!("r{number}"), format!("r{number}/change"));
        let node = |step: u64| &bells[((number + step) % 2) as usize];
        for step in 0..4 {
            let timer =
                if step % 2 == 0 { json!({"in": 20}) } else { json!({"in": 0, "every": 100}) };
            node(step).ok(&path, json!({"ring": timer})).await;
            if step == 1 {
                node(0).rung(&id, 1).await;
            }
            tokio::time::sleep(std::time::Duration::from_millis(number * 4)).await;
            if !number.is_multiple_of(3) || step == 3 {
                node(step + 1).ok(&path, json!({"ring": null})).await;
            }
        }
    };
    futures_util::future::join_all((0..12).map(race)).await;
    assert_eq!(pending(&db, "1 = 1").await, 0);
    let raced = runs(&db).await;
    set_many(&bells[0], 200).await;
    set_many(&bells[1], 100).await;
    make_due(&db, 0).await;
    until_pending(&db, "1 = 1", 0).await;
    assert_eq!(runs(&db).await, raced + 200);
    for number in 0..12 {
        // The version that set the pending timer, and the time of its last run.
        let (mut set_by, mut last) = (None, 0);
        for event in bells[0].events(&format!("r{number}")).await {
            if event["command"] == "change" {
                let timer = &event["tasks"]["ring"];
                set_by =
                    timer.is_object().then(|| (event["version"].clone(), timer["every"].is_u64()));
                last = 0;
                continue;
            }
            let (version, is_repeated) = set_by.clone().unwrap_or_else(|| panic!("{event}"));
            let id = event["command_id"].as_str().unwrap();
            assert!(id.starts_with(&format!("bell/r{number} ring {version} ")), "{event}");
            assert!(observed(&event, "planned") > last, "{event}");
            (set_by, last) = (set_by.filter(|_| is_repeated), observed(&event, "planned"));
        }
    }
}

on_each_engine!(two_owners_run_a_timer_once_and_never_after_its_cancellation, both_fire, on_vitess);

/// `TEST_LONG` makes it 10,000 timers.
async fn frozen_and_killed(db: TestDb) {
    let count = if std::env::var_os("TEST_LONG").is_some() { 10_000 } else { 600 };
    let code = Code::new();
    let setup = code.on(&db).set("cluster.topology", "elected").set("tasks.running_max", "16");
    let mut nodes = Nodes::start(vec![setup; 2]).await;
    nodes.agree(&nodes.all()).await;
    set_many(&Bells::at(&nodes.nodes[0].base), count).await;
    make_due(&db, 0).await;
    until("timers run", async || runs(&db).await > 0).await;
    nodes.freeze(1).await;
    nodes.agree(&[0]).await;
    nodes.signal(1, Signal::CONT);
    nodes.kill(0);
    until_pending(&db, "1 = 1", 0).await;
    assert_eq!(runs(&db).await, count, "{}", nodes.logs());
}

on_each_engine!(timers_still_run_when_their_owner_is_frozen_or_killed, frozen_and_killed);

/// In a static cluster, a node that is down keeps its shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_cross_nodes_and_any_node_runs_those_overdue_by_a_minute() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new());
    let mut nodes = Nodes::static_pair(code.on(&db)).await;
    let bells = Bells::at(&nodes.nodes[0].base);
    set_many(&bells, 300).await;
    // A bundle runs on the node that receives it, whichever node owns its entities.
    let on_next = |number: u64| {
        let timer = json!({"in": 0, "on": ["bell", format!("e{}", number + 1)]});
        line(&format!("e{number}"), "change", json!({"ring": timer}))
    };
    let bundle = json!({"commands": (0..20).map(on_next).collect::<Vec<_>>()});
    assert_eq!(bells.post("bundles", "application/json", bundle.to_string()).await.status, 200);
    until_pending(&db, "name = 'ring'", 0).await;
    assert!(nodes.metric(1, "quokka_forwarded_total").await > 0.0, "{}", nodes.logs());
    nodes.kill(0);
    nodes.kill(1);
    make_due(&db, 61_000).await;
    nodes.restart(0).await;
    until_pending(&db, "1 = 1", 0).await;
    assert_eq!(runs(&db).await, 320);
}

async fn clocks_are_off(db: TestDb) {
    let (Some(library), code) = (library(), Code::new()) else { return };
    for (id, shift) in [("ahead", "+1h"), ("behind", "-1h")] {
        let setup = code.on(&db).env("LD_PRELOAD", library).env("FAKETIME", shift);
        let server = setup.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").start();
        let bells = Bells::at(&server.base);
        // SQLite uses the node's clock.
        let soon = match db {
            TestDb::Sqlite(_) => json!({"in": "30m", "run": "ring"}),
            _ => json!({"at": now() + 1_800_000, "run": "ring"}),
        };
        let later = json!({"in": "30m", "run": "ring"});
        let tasks = json!({"ring": {"in": 200}, "soon": soon, "later": later});
        bells.ok(&format!("{id}/change"), tasks).await;
        let rung = bells.rung(id, 1).await;
        let (set, planned) =
            (committed_at(&bells.events(id).await[0]), observed(&rung[0], "planned"));
        assert!(planned >= set + 200 && committed_at(&rung[0]) >= planned, "{rung:?}");
        assert!(observed(&rung[0], "now") >= planned, "{rung:?}");
        assert_eq!(pending(&db, &format!("entity_id = '{id}'")).await, 2);
    }
    assert_eq!(runs(&db).await, 2);
}

on_each_engine!(no_timer_is_early_on_a_node_whose_clock_is_an_hour_off, clocks_are_off);
