//! Cron timers, against Python's `zoneinfo` and in each database.

use super::timed::{Bells, Code, now, pending};
use crate::develop::project::Project;
use crate::support::python;
use crate::support::quokka::client;
use crate::support::test_db::{TestDb, on_each_engine};
use quokka_core::tasks::Wanted;
use quokka_core::{CommandName, EntityId, EntityKey, EntityType};
use serde_json::json;

#[test]
fn cron_times_agree_with_python_over_the_clock_changes_of_six_zones() {
    let Some(output) = python::with_zoneinfo(include_str!("cron.py")) else { return };
    let cases: Vec<(String, String, Vec<i64>)> = serde_json::from_str(&output).unwrap();
    assert_eq!(cases.len(), 36);
    let entity =
        EntityKey { entity_type: EntityType::trusted("job"), entity_id: EntityId::trusted("a") };
    for (zone, pattern, expected) in cases {
        let options = json!({"cron": pattern, "zone": zone}).to_string();
        let Ok(Wanted::Timer(timer)) = Wanted::parse(&CommandName::trusted("run"), &options) else {
            panic!("{options} is invalid");
        };
        assert!(expected.len() >= 23, "{options}");
        for pair in expected.windows(2) {
            let next = timer.times.next(&entity, pair[0], pair[0]);
            assert_eq!(next, Some((pair[1], 0)), "{options} after {}", pair[0]);
            // Also if the timer is set at any time in between.
            for set in [pair[1] - 1, pair[1] - 1_500_000, pair[1] - 4_000_000] {
                let set = set.max(pair[0]);
                let first = timer.times.first(&entity, set).planned(set);
                assert_eq!(first, pair[1], "{options} set at {set}");
            }
        }
    }
}

on_each_engine!(a_cron_timer_is_stored_with_its_first_match_and_kept_if_set_again, stored);
async fn stored(db: TestDb) {
    let code = Code::new();
    let server = code.on(&db).start();
    // About half a year ahead, so that the match is the same while the test runs.
    let today = jiff::Timestamp::from_millisecond(now()).unwrap().in_tz("UTC").unwrap().date();
    let day = today.saturating_add(jiff::Span::new().months(6)).first_of_month();
    let planned = day.in_tz("Asia/Kathmandu").unwrap().timestamp().as_millisecond();
    let options = json!({"cron": format!("0 0 1 {} *", day.month()), "zone": "Asia/Kathmandu"});
    for _ in 0..2 {
        Bells::at(&server.base).ok("a/change", json!({"ring": options})).await;
        assert_eq!(pending(&db, &format!("planned_at = {planned} AND version = 1")).await, 1);
    }
}

#[tokio::test]
async fn a_misleading_pattern_causes_one_warning_in_tests_and_in_the_log() {
    const WARNING: &str = "matches only one minute with */90";
    let job = "export const commands = { tick: { creates: 'if-missing', handle(state, _, context) {
        context.schedule('tick', { cron: '*/90 * * * *', zone: 'UTC' }); } } };";
    let test = "import { entity, test } from 'quokka:test';
        for (const id of ['a', 'b']) test(id, () => void entity('job', id).tick());";
    let project = Project::with(&[("entities/job.js", job), ("entities/tests/job.js", test)]);
    assert_eq!(project.run(&["test"], 0).matches(WARNING).count(), 1);
    let db = TestDb::sqlite().unwrap();
    let setup = db.setup().entities(&project.path().join("entities"));
    let server = setup.start();
    let request = client().post(format!("{}/v1/entities/job/a/tick", server.base));
    assert_eq!(request.send().await.unwrap().status(), 200);
    server.has_logged(WARNING).await;
    server.stop();
    // A timer that is already pending is found at startup.
    setup.start().has_logged(WARNING).await;
}
