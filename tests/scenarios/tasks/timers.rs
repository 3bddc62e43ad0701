//! The timers that handlers can schedule.

use super::timed::*;
use crate::archive::execute;
use crate::support::test_db::{TestDb, on_each_engine};
use serde_json::{Value, json};

async fn own_and_other(db: TestDb) {
    let code = Code::new();
    let server = code.on(&db).start();
    let bells = Bells::at(&server.base);
    let request = json!({"text": "it's ? \\ ü"});
    let tasks = json!({
        "ring": {"in": 150, "request": request},
        "later": {"in": "1h", "run": "ring"},
        "never_set": null,
    });
    bells.ok("a/change", tasks.clone()).await;
    assert_eq!(pending(&db, "name = 'later'").await, 1);
    let (set, rung) = (bells.events("a").await.remove(0), bells.rung("a", 1).await.remove(0));
    assert_eq!((&set["tasks"], &rung["request"]), (&tasks, &request));
    let planned = observed(&rung, "planned");
    assert!(planned >= committed_at(&set) + 150, "{set} {rung}");
    assert!(observed(&rung, "now") >= planned && committed_at(&rung) >= planned, "{rung}");
    assert!(
        rung["command_id"].as_str().unwrap().starts_with(&format!("bell/a ring 1 {planned} #"))
    );
    assert_eq!((&rung["response"]["name"], observed(&rung, "missed")), (&json!("ring"), 0));
    assert_eq!((&rung["response"]["caller"], rung.get("tasks")), (&Value::Null, None));
    assert_eq!(pending(&db, "name = 'ring'").await, 0);

    // The same name replaces a timer, and a time in the past is due immediately.
    bells.ok("a/change", json!({"later": {"at": "2020-01-01T00:00:00Z", "run": "ring"}})).await;
    assert_eq!(observed(&bells.rung("a", 2).await[1], "planned"), 1_577_836_800_000);

    // Some of these are on a different database server than the entity that sets the timer.
    let others: Vec<String> = (0..6).map(|number| format!("o{number}")).collect();
    bells.change_all(others.iter().map(|id| (id.clone(), Value::Null))).await;
    let on = |id: &String| (id.clone(), json!({"in": 0, "on": ["bell", id], "run": "ring"}));
    bells.ok("a/change", Value::Object(others.iter().map(on).collect())).await;
    for id in &others {
        assert_eq!(bells.rung(id, 1).await[0]["response"]["name"], **id);
    }

    // A rejection is a final outcome, and ends the timer.
    bells.ok("b/change", json!({"ring": {"in": 0, "request": {"refuse": true}}})).await;
    assert_eq!(bells.rung("b", 1).await[0]["rejected"], true);
    assert_eq!(bells.send("b/refuse", json!({"ring": {"in": "1h"}})).await.status, 422);
    assert_eq!(pending(&db, "1 = 1").await, 0);

    let bundle = |last: &str| {
        let tasks = json!({"ring": {"in": "1h"}, "now": {"in": 0, "run": "ring"}});
        let mut commands: Vec<_> =
            others.iter().map(|id| line(id, "change", tasks.clone())).collect();
        commands.push(line("b", last, json!({"ring": {"daily": "03:00", "zone": "Asia/Tokyo"}})));
        bells.post("bundles", "application/json", json!({"commands": commands}).to_string())
    };
    assert_eq!((bundle("refuse").await.status, pending(&db, "1 = 1").await), (422, 0));
    assert_eq!((bundle("change").await.status, pending(&db, "name = 'ring'").await), (200, 7));
    let at_three = format!(
        "entity_id = 'b' AND planned_at % 86400000 = 18 * 3600000 AND due_at = planned_at \
         AND planned_at BETWEEN {0} - 600000 AND {0} + 86400000",
        now()
    );
    assert_eq!(pending(&db, &at_three).await, 1);
    bells.rung("o5", 2).await;
    bells.change_all(others.iter().map(|id| (id.clone(), json!({"ring": null})))).await;
    assert_eq!(pending(&db, "name = 'ring'").await, 1);
}

on_each_engine!(
    a_timer_runs_its_command_once_on_its_own_or_another_entity,
    own_and_other,
    on_vitess
);

async fn repeated(db: TestDb) {
    let code = Code::new();
    let setup = code.on(&db);
    let server = setup.start();
    let bells = Bells::at(&server.base);
    bells.ok("chain/change", json!({"ring": {"in": 0, "request": {"until": 4}}})).await;
    bells.ok("beat/change", json!({"ring": {"every": 100}})).await;
    let until_first = json!({"every": 100, "request": {"then": {"ring": null}}});
    bells.ok("once/change", json!({"ring": until_first})).await;
    bells.ok("hourly/change", json!({"ring": {"every": "1h"}})).await;
    for pair in bells.rung("beat", 4).await.windows(2) {
        let beats = 1 + observed(&pair[0], "missed");
        assert_eq!(observed(&pair[1], "planned"), observed(&pair[0], "planned") + 100 * beats);
    }
    for pair in bells.rung("chain", 4).await.windows(2) {
        assert!(committed_at(&pair[1]) >= committed_at(&pair[0]) + 100, "{pair:?}");
    }
    bells.ok("beat/change", json!({"ring": null})).await;
    until_pending(&db, "entity_id <> 'hourly'", 0).await;
    assert_eq!(bells.rung("once", 1).await.len(), 1);

    // As if the server had been stopped for five and a half hours.
    server.kill();
    let back = "planned_at = planned_at - 19800000, due_at = due_at - 19800000";
    execute(&db, &format!("UPDATE quokka_tasks SET {back}")).await;
    let server = setup.start();
    let bells = Bells::at(&server.base);
    let late = bells.rung("hourly", 1).await;
    assert_eq!((late.len(), observed(&late[0], "missed")), (1, 4));
    let next = observed(&late[0], "planned") + 5 * 3_600_000;
    assert_eq!(pending(&db, &format!("planned_at = {next} AND due_at = {next}")).await, 1);
    assert_eq!(bells.events("beat").await.pop().unwrap()["tasks"], json!({"ring": null}));
    let (is_same, printed) = setup.run(&["replay"]);
    assert!(is_same, "{printed}");
}

on_each_engine!(
    a_repeating_timer_keeps_its_schedule_and_runs_once_after_a_pause,
    repeated,
    on_vitess
);

async fn failing(db: TestDb) {
    let code = Code::new();
    let server = code.on(&db).start();
    let bells = Bells::at(&server.base);
    bells.ok("a/set", json!({"isBroken": true})).await;
    let lost = json!({"in": "1h", "run": "ring"});
    let early = json!({"in": 0, "on": ["bell", "b"], "run": "ring"});
    bells.ok("a/change", json!({"ring": {"in": 0}, "lost": lost, "early": early})).await;
    // As an earlier version, which did not check the type, may have left it.
    let unchecked = format!(r#"options = '{{"in":0,"on":["nothing","x"]}}', due_at = {}"#, now());
    execute(&db, &format!("UPDATE quokka_tasks SET {unchecked} WHERE name = 'lost'")).await;
    for reason in
        ["handler-failed: %the bell is broken", "unknown entity type nothing", "entity-not-found"]
    {
        until_pending(&db, &format!("attempts > 0 AND reason LIKE '{reason}%'"), 1).await;
    }
    bells.ok("b/set", Value::Null).await;
    bells.ok("a/change", json!({"lost": null})).await;
    // As if it had failed for a day. An attempt in flight may overwrite the count, so repeat this.
    crate::store::until("the task is stuck", async || {
        execute(&db, "UPDATE quokka_tasks SET attempts = 35 WHERE attempts < 35").await;
        pending(&db, "name = 'ring' AND due_at IS NULL").await == 1
    })
    .await;
    server.has_logged("a task is stuck").await;
    bells.ok("a/set", json!({"isBroken": false})).await;
    assert_eq!(
        bells.post("admin/handlers/reload", "application/json", "".into()).await.status,
        200
    );
    until_pending(&db, "1 = 1", 0).await;
    assert_eq!((bells.rung("a", 1).await.len(), bells.rung("b", 1).await.len()), (1, 1));
}

on_each_engine!(a_failing_command_is_retried_and_never_dropped_silently, failing);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_is_checked_and_copied_when_it_is_set() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new());
    let server = code.on(&db).set("handlers.dev", "true").start();
    let bells = Bells::at(&server.base);
    bells.ok("a/set", json!({"kept": {"count": 0}, "pad": "x".repeat(100_000)})).await;
    for (command, tasks, printed) in [
        ("change", json!({"ring": {"delay": 5}}), "unknown option delay"),
        ("change", json!({"rang": {"in": 5}}), "bell has no command rang"),
        ("change", json!({"look": {"in": 5}}), "bell has no command look that writes"),
        ("change", json!({"ring": 5}), "schedule takes a name and says when"),
        ("look", json!({"ring": null}), "the command only reads"),
    ] {
        let reply = bells.send(&format!("a/{command}"), tasks).await;
        assert!(
            reply.summary() == "500 handler-failed" && reply.body.contains(printed),
            "{}",
            reply.body
        );
    }
    assert_eq!((bells.events("a").await.len(), pending(&db, "1 = 1").await), (1, 0));
    for count in 0..3 {
        bells.ok("a/remember", Value::Null).await;
        let timer = bells.events("a").await.pop().unwrap()["tasks"]["ring"].take();
        assert_eq!(timer["request"], json!({"exact": 1_u64 << 60, "kept": {"count": count}}));
    }
    assert_eq!(pending(&db, &format!("version = 4 AND planned_at > {}", now())).await, 1);
}
