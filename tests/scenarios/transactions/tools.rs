//! Transactions in `quokka test` and `quokka replay`.

use super::*;
use crate::develop::project::{Project, has};

const FILE: &str = "entities/doc.js";

#[test]
fn tests_run_transactions_with_their_timers_and_unique_values() {
    let test = "import { test, entity, advance } from 'quokka:test';
    test('a refund', () => {
      const [a, b, c] = ['a', 'b', 'c'].map((id) => entity('doc', id));
      a.any0([['run', 'b', [['set', 'name', 'x'], ['timer', 't', '1m', [['run', 'c', [['add', 2]]]]]]]]);
      a.any0([['try', ['run', 'c', [['add', 5], ['set', 'name', 'x']]]]]);
      advance('1m');
      b.is({ name: 'x' });
      c.is({ n: 2 });
    });
    test('limits', () => {
      const [a, large] = ['a', 'large'].map((id) => entity('doc', id));
      large.any0([['fill', 320000]]);
      a.any0([['repeat', 40, ['run', 'large', [['add', 1]]]]]);
      large.is({ n: 40, text: 'x'.repeat(320000) });
      a.any0([['repeat', 1001, ['read', 'b']]]);
    });";
    let project = Project::with(&[(FILE, DOC), ("entities/tests/doc.js", test)]);
    has(&project.run(&["test"], 1), &["exceeded a limit: 1000 calls and reads"]);
}

#[tokio::test]
async fn replay_reports_changed_calls() {
    let (db, project) = (TestDb::sqlite().unwrap(), Project::with(&[(FILE, DOC)]));
    let server = db.setup().entities(&project.path().join("entities")).start();
    let steps =
        json!([["repeat", 1, ["run", "b", []]], ["add", 1], ["next", 5, [["set", "name", "x"]]]]);
    assert_eq!(Docs::at(&server.base).run("a", steps).await, json!([1, []]));
    let replay = |code| project.run(&["replay", "--storage", &db.url()], code);
    has(&replay(0), &["doc: 3 commands, 0 would differ"]);
    project.replace(FILE, "% count}`, steps)", "% count}`, [...steps, ['set', 'more', 1]])");
    has(&replay(1), &["the request to doc/d1 any1 had", "1 command of 3 would differ"]);
    project.write(FILE, &DOC.replace("index < count", "index < 0"));
    has(&replay(1), &["it no longer runs doc/b any1", "1 command of 3 would differ"]);
}

#[tokio::test]
async fn replay_finds_no_difference_in_large_states() {
    let (db, project) = (TestDb::sqlite().unwrap(), Project::with(&[(FILE, DOC)]));
    let server = db.setup().entities(&project.path().join("entities")).start();
    let (docs, fill) = (Docs::at(&server.base), json!(["fill", 100_000]));
    let twice = json!([["add", 1], ["repeat", 2, ["run", "b", [["add", 1]]]]]);
    for steps in [json!([fill, ["run", "b", [fill]]]), twice.clone(), twice] {
        assert!(docs.run("a", steps).await.is_array());
    }
    has(&project.run(&["replay", "--storage", &db.url()], 0), &["8 commands, 0 would differ"]);
}

#[tokio::test]
async fn replay_does_not_blame_the_code_for_reads_of_uncertain_order() {
    let (db, project) = (TestDb::sqlite().unwrap(), Project::with(&[(FILE, DOC)]));
    let server = db.setup().entities(&project.path().join("entities")).start();
    let docs = Docs::at(&server.base);
    let (add, delete) = (json!([["add", 1]]), json!([["delete"]]));
    for (id, steps) in [
        ("slow", &add),
        ("brief", &add),
        ("a", &json!([["read", "brief"]])),
        ("b", &json!([["read", "slow"]])),
        ("brief", &delete),
        ("slow", &add),
    ] {
        assert!(docs.run(id, steps.clone()).await.is_array());
    }
    server.stop();
    // `brief` lives only during the commit of `a`. The last change of `slow` began before `b`.
    let seconds = "CASE entity_id WHEN 'slow' THEN 10 * version WHEN 'b' THEN 30 ELSE 40 END";
    let update = format!("UPDATE doc SET committed_at = 1700000000000000 + 1000000 * {seconds}");
    crate::archive::execute(&db, &update).await;
    let replay = |code| project.run(&["replay", "--storage", &db.url()], code);
    has(&replay(0), &["0 would differ", "or are erased): 2"]);
    project.replace(FILE, "found && (found.n ?? 0)", "found && found.n + 5");
    has(&replay(1), &["doc/b version 1", "or are erased): 1"]);
}

#[tokio::test]
async fn replay_does_not_blame_the_code_for_a_value_that_was_taken() {
    let (db, project) = (TestDb::sqlite().unwrap(), Project::with(&[(FILE, DOC)]));
    let server = db.setup().entities(&project.path().join("entities")).start();
    let (docs, name) = (Docs::at(&server.base), json!([["set", "name", "x"]]));
    assert_eq!(docs.run("holder", name.clone()).await, json!([]));
    let (accepted, taken) = (json!(["run", "b", []]), json!(["try", ["run", "b", name]]));
    assert_eq!(docs.run("a", json!([accepted, taken])).await, json!([[], "not-unique"]));
    assert_eq!(docs.run("a", json!([taken, accepted])).await, json!(["not-unique", []]));
    let report = project.run(&["replay", "--storage", &db.url()], 0);
    has(&report, &["0 would differ", "or are erased): 2"]);
}

/// Version 0.18.0 wrote this log. It restarted a handler at each call.
#[test]
fn replay_finds_no_difference_in_a_released_log() {
    let project = Project::with(&[("entities/shop.js", include_str!("released/shop.js"))]);
    let file = project.path().join("released.sqlite");
    rusqlite::Connection::open(&file)
        .unwrap()
        .execute_batch(include_str!("released/log.sql"))
        .unwrap();
    let report = project.run(&["replay", "--storage", &format!("sqlite:{}", file.display())], 0);
    has(&report, &["shop: 9 commands, 0 would differ"]);
    assert!(!report.contains("not checked"), "{report}");
}
