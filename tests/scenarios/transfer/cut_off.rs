//! Exports and imports that are interrupted and resumed.

use super::*;
use crate::archive::{execute, rows};
use crate::store::until;
use crate::support::test_db::on_each_engine;
use std::io::Write;
use std::process::{Command, Stdio};

on_each_engine!(complete_import_when_an_import_is_killed_and_resumed, import_killed);

fn importer(setup: &Setup) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quokka"));
    command.args(["import", "--storage", &setup.storage, "-"]);
    command
}

/// Imports from standard input, which cannot be validated in advance.
pub fn import_piped(setup: &Setup, file: &str) -> (bool, String) {
    let output = importer(setup).stdin(std::fs::File::open(file).unwrap()).output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

async fn import_killed(db: TestDb) {
    let (directory, source, other) = (Directory::new(), sqlite(), sqlite());
    let (old, new) = (directory.on(&source), directory.on(&db));
    let server = old.start();
    make_notes(&server, 0..100).await;
    let earlier = directory.export(&old, "earlier.jsonl", &[]);
    make_notes(&server, 100..600).await;
    let text = text_of(&directory.export(&old, "all.jsonl", &[]));
    let mut importing = importer(&new).stdin(Stdio::piped()).spawn().unwrap();
    let third = text.find("\"shard\":2,").unwrap();
    let half = &text.as_bytes()[..third + 5000];
    importing.stdin.as_mut().unwrap().write_all(half).unwrap();
    let are_written = async || new.run(&["verify"]).1.contains("of 2 partitions");
    until("two partitions are written", are_written).await;
    importing.kill().unwrap();
    importing.wait().unwrap();
    assert!((1..600).contains(&rows(&db, "note").await));

    let log = new.try_start().err().unwrap();
    assert!(log.contains("the import of its events has not finished"), "{log}");
    assert_output(new.run(&["check"]), false, &["has not finished"]);
    assert_output(
        new.run(&["export", "--to", &directory.path("half")]),
        false,
        &["has not finished"],
    );
    drop(directory.on(&other).start());
    let foreign = directory.export(&directory.on(&other), "other.jsonl", &[]);
    assert_output(
        new.run(&["import", &foreign]),
        false,
        &["the import of another export has not finished"],
    );
    assert_output(new.run(&["import", &earlier]), false, &["has more events than this export"]);
    // A later export resumes the import, even if an entity with imported rows has been erased
    // since.
    let first: Value = serde_json::from_str(text.lines().nth(1).unwrap()).unwrap();
    erase(&server, &format!("note/{}", first["entity_id"].as_str().unwrap())).await;
    let later = directory.export(&old, "later.jsonl.zst", &[]);
    let shift = |by: i32| format!("UPDATE note SET handled_at = handled_at + {by} WHERE shard = 1");
    execute(&db, &shift(1)).await;
    assert_output(new.run(&["import", &later]), false, &["note/1", "has different events"]);
    execute(&db, &shift(-1)).await;
    execute(&db, "UPDATE note SET shard = 9 WHERE shard = 1 AND event_id = 2").await;
    assert_output(new.run(&["import", &later]), false, &["note/1", "has different events"]);
    execute(&db, "UPDATE note SET shard = 1 WHERE shard = 9").await;
    assert_output(
        import_piped(&new, &later),
        true,
        &["imported 601 events", "an earlier run had written"],
    );
    assert_eq!(event_lines(&directory.export(&new, "back.jsonl", &[])), event_lines(&later));
    assert_eq!(read(&new.start(), "/v1/entities/note/n599").await.status, 200);
}

#[test]
fn corrupt_data_from_a_pipe_does_not_count_as_imported() {
    let (directory, full) = (Directory::new(), "tests/samples/export-1.jsonl");
    for (old, new) in [("\"response\":2,", "\"response\":7,"), ("\"count\":1,", "\"count\":7,")] {
        let db = sqlite();
        std::fs::write(directory.path("changed"), text_of(full).replacen(old, new, 1)).unwrap();
        assert_output(import_piped(&db.setup(), &directory.path("changed")), false, &["checksum"]);
        assert_output(
            db.setup().run(&["import", full]),
            false,
            &["note/4", "has different events"],
        );
    }
}

#[tokio::test]
async fn an_import_fails_if_the_database_loses_rows_during_it() {
    let (db, text) = (sqlite(), text_of("tests/samples/export-1.jsonl"));
    let (most, last) = text.split_at(text.rfind("{\"events\"").unwrap());
    let mut command = importer(&db.setup());
    let mut importing = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    importing.stdin.as_mut().unwrap().write_all(most.as_bytes()).unwrap();
    let setup = db.setup().set("storage.shards", "6");
    until("the notes are written", async || setup.run(&["verify"]).1.contains("read 5 ")).await;
    assert_eq!(execute(&db, "DELETE FROM note WHERE command_id = 'c2'").await, 1);
    importing.stdin.as_mut().unwrap().write_all(last.as_bytes()).unwrap();
    let output = importing.wait_with_output().unwrap();
    let ended = (output.status.success(), String::from_utf8(output.stderr).unwrap());
    assert_output(ended, false, &["has lost events of note/4"]);
}

#[tokio::test]
async fn an_export_resumes_from_its_last_complete_frame_up_to_the_current_log() {
    let (directory, source) = (Directory::new(), sqlite());
    let setup = directory.on(&source);
    let server = setup.start();
    make_notes(&server, 0..2500).await;
    let file = directory.export(&setup, "all.jsonl.zst", &[]);
    let (full, part) = (std::fs::read(&file).unwrap(), format!("{file}.part"));
    make_notes(&server, 2500..2510).await;
    let resume = |left: &[u8], expected: &[String]| {
        std::fs::write(&part, left).unwrap();
        let printed = assert_output(setup.run(&["export", "--to", &file]), true, &[]);
        assert!(event_lines(&file) == expected && !Path::new(&part).exists());
        printed.contains("resuming after")
    };
    let expected = event_lines(&directory.export(&setup, "expected.jsonl", &[]));
    let most = &full[..full.len() * 3 / 4];
    let torn = [most, &[0; 5000]].concat();
    for (left, resumes) in [(&full[..20], false), (most, true), (&full, true), (&torn, true)] {
        assert_eq!(resume(left, &expected), resumes, "{} of {} bytes", left.len(), full.len());
    }
    assert_output(directory.on(&sqlite()).run(&["import", &file]), true, &["imported 2510 events"]);

    // A running server would detect the change and record a rollback in the database.
    drop(server);
    for (change, back) in [("+ 1", false), ("- 1", true)] {
        execute(&source, &format!("UPDATE note SET handled_at = handled_at {change}")).await;
        let expected = event_lines(&directory.export(&setup, "expected.jsonl", &[]));
        assert_eq!(resume(most, &expected), back, "only events that match the log are kept");
    }
    erase(&setup.start(), "note/n0").await;
    let expected = event_lines(&directory.export(&setup, "expected.jsonl", &[]));
    assert!(!resume(most, &expected), "the partial file may contain the erased entity");
}
