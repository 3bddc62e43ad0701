//! Unknown names: errors list the names that exist, and `quokka check` finds misspellings.

use crate::support::quokka::{client, get, post, send};
use crate::support::test_db::{TestDb, on_each_engine};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_for_unknown_names_list_the_available_ones() {
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().start();
    let check = |problem: &Value, code: &str, available: Value, nearest: Option<&str>| {
        assert_eq!(
            (problem["code"].as_str(), problem["nearest"].as_str()),
            (Some(code), nearest),
            "{problem}"
        );
        for name in available.as_array().unwrap() {
            assert!(problem["available"].as_array().unwrap().contains(name), "{problem}");
        }
    };
    let types = json!(["account", "message", "red_packet", "room"]);
    let commands = json!(["charge", "deposit", "open"]);
    let reply = post(&client(), &server.base, "acount/a/deposit", "1", "{}").await.unwrap();
    check(&reply.json(), "unknown-entity-type", types.clone(), Some("account"));
    for path in ["/v1/entities/acount/a", "/v1/entities/acount", "/v1/feed?types=acount"] {
        check(
            &get(&client(), &server.base, path).await.unwrap().json(),
            "unknown-entity-type",
            types.clone(),
            Some("account"),
        );
    }
    check(
        &get(&client(), &server.base, "/v1/entities/zzz/a").await.unwrap().json(),
        "unknown-entity-type",
        types,
        None,
    );
    let long = format!("/v1/entities/{}/a", "account".repeat(30));
    assert_eq!(
        get(&client(), &server.base, &long).await.unwrap().json().get("nearest"),
        None,
        "very long names get no suggestion"
    );
    let reply = post(&client(), &server.base, "account/a/despoit", "1", "{}").await.unwrap();
    check(&reply.json(), "unknown-command", commands.clone(), Some("deposit"));
    let line = json!({ "entity_type": "account", "entity_id": "a", "command": "despoit", "command_id": "2" });
    let bulk = client()
        .post(format!("{}/v1/commands", server.base))
        .header("content-type", "application/x-ndjson")
        .body(line.to_string());
    check(
        &serde_json::from_str(&send(bulk).await.unwrap().body).unwrap(),
        "unknown-command",
        commands.clone(),
        Some("deposit"),
    );
    let bundle =
        client().post(format!("{}/v1/bundles", server.base)).json(&json!({ "commands": [line] }));
    check(
        &send(bundle).await.unwrap().json()["problem"],
        "unknown-command",
        commands,
        Some("deposit"),
    );
    check(
        &get(&client(), &server.base, "/v1/fead").await.unwrap().json(),
        "not-found",
        json!(["/v1/feed"]),
        Some("/v1/feed"),
    );
}

#[test]
fn subcommands_suggest_the_nearest_name() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let server = db.setup().start();
    let file = directory.path().join("in.jsonl");
    let line = json!({"entity_type": "account", "entity_id": "a", "command": "despoit"});
    std::fs::write(&file, line.to_string()).unwrap();
    for (arguments, nearest) in [
        (&["run", "account/a", "despoit"][..], "deposit"),
        (&["run", "acount/a", "deposit"], "account"),
        (&["get", "acount/a"], "account"),
        (&["send", file.to_str().unwrap(), "--batch", "b"], "deposit"),
    ] {
        let (succeeded, printed) = db.setup().env("QUOKKA_URL", &server.base).run(arguments);
        assert!(printed.contains(&format!("did you mean {nearest:?}?")), "{printed}");
        assert!(!succeeded && !printed.contains("--internal"), "{printed}");
    }
}

fn check(storage: &str, directory: &Path) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_quokka"))
        .args(["check", "--storage", storage, "--entities"])
        .arg(directory)
        .output()
        .unwrap();
    (
        output.status.success(),
        String::from_utf8_lossy(&output.stdout).into_owned()
            + &String::from_utf8_lossy(&output.stderr),
    )
}

#[test]
fn unknown_schema_keywords_are_reported_with_file_and_line() {
    let directory = tempfile::tempdir().unwrap();
    let module = "export const state = {\n  properties: { n: { maximun: 3 } },\n};\nexport const commands = { a: { handle() {} } };\n";
    std::fs::write(directory.path().join("thing.js"), module).unwrap();
    let (is_fine, summary) = check("sqlite:none.db", directory.path());
    let location = format!("{}:2:", directory.path().join("thing.js").display());
    assert!(
        !is_fine && summary.contains(&location) && summary.contains("did you mean \"maximum\"?"),
        "{summary}"
    );
}

#[test]
fn unknown_view_columns_are_reported_before_any_event() {
    let directory = tempfile::tempdir().unwrap();
    let view = |member: &str| {
        format!(
            "export default {{ from: ['account'], columns: {{ owner: 'string' }},\n  map: ({{ entity_id, state }}) => ({{ key: entity_id, set: {{ {member}: state.owner }} }}) }};"
        )
    };
    for (member, is_right) in [("onwer", false), ("owner", true)] {
        std::fs::write(directory.path().join("by_owner.js"), view(member)).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_quokka"))
            .args(["check", "--storage", "sqlite:none.db", "--views"])
            .arg(directory.path())
            .output()
            .unwrap();
        let summary = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.success(), is_right, "{summary}");
        let expected =
            "by_owner.js:2:60: the view has no column \"onwer\"; did you mean \"owner\"?";
        assert_eq!(summary.contains(expected), !is_right, "{summary}");
    }
}

async fn check_database(db: TestDb) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("thing.js"),
        "export const commands = { a: { handle() {} } };\n",
    )
    .unwrap();
    let setup = db.setup();
    // Run it twice, to show that `check` creates nothing.
    for _ in 0..2 {
        let (is_fine, summary) = check(&setup.storage, directory.path());
        assert!(is_fine && !summary.contains("retired"), "{summary}");
    }
    setup.start().stop();
    let (is_fine, summary) = check(&setup.storage, directory.path());
    assert!(
        is_fine
            && summary.contains("the database is usable")
            && summary.contains("account is retired"),
        "{summary}"
    );
    let mut command = Command::new(env!("CARGO_BIN_EXE_quokka"));
    let output = command
        .args(["check", "--storage", &setup.storage])
        .env("QUOKKA_STORAGE__SHARDS", "3")
        .output()
        .unwrap();
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("shards"),
        "{output:?}"
    );
}

on_each_engine!(check_inspects_a_database_without_changing_it, check_database);

#[test]
fn check_reports_an_unreachable_database_without_its_password() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("thing.js"),
        "export const commands = { a: { handle() {} } };\n",
    )
    .unwrap();
    let (is_fine, summary) = check("mysql://nobody:secret@127.0.0.1:1/none", directory.path());
    assert!(!is_fine && !summary.contains("secret"), "{summary}");
}
