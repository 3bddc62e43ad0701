//! How a server describes itself: OpenAPI, problem pages and compatibility checks of new modules.
//! Also covers the adjustable clock of a test server.

use crate::access::new_token;
use crate::support::quokka::{Reply, Server, client, get, post, send};
use crate::support::test_db::TestDb;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const TILL: &str = r##"
const amount = { $ref: "#cents", $defs: { cents: { $anchor: "cents", type: "integer", maximum: 100 } } };
export const commands = {
  pay: { creates: "if-missing", request: amount, rejects: { closed: true }, handle(state, request) {
    if (request === 0) throw reject("closed", "not now");
    state.paid = request;
  } },
  empty: { rejects: { locked: true }, handle(state) { state.paid = 0; } },
  stamp: { creates: "if-missing", handle(state, request, context) { return state.at = context.now; } },
};
"##;
const VAULT: &str =
    "export const commands = { unlock: { rejects: { alarm: true }, handle() {} } };";
const TAKINGS: &str = r#"export default {
  from: ["till"], columns: { last: "string" },
  map: (event) => ({ key: "all", set: { last: event.entity_id } }),
};"#;

/// A directory with modules, and a configuration file that points to them.
fn project(settings: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display();
    let config = format!(
        "[entities]\npath = '{root}/entities'\n[views]\npath = '{root}/views'\n\
         [handlers]\ntime_limit = '2s'\n{settings}"
    );
    for (name, text) in [
        ("entities/till.js", TILL),
        ("entities/vault.js", VAULT),
        ("views/takings.js", TAKINGS),
        ("quokka.toml", &config),
    ] {
        write(&directory, name, text);
    }
    directory
}

fn write(directory: &TempDir, name: &str, text: &str) {
    let file = directory.path().join(name);
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(file, text).unwrap();
}

fn serve(directory: &TempDir) -> (Server, TestDb) {
    let db = TestDb::sqlite().unwrap();
    let mut setup = db.setup();
    setup.config = Some(directory.path().join("quokka.toml"));
    (setup.start(), db)
}

/// Runs the binary, and returns its exit code and output.
fn quokka(directory: &Path, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quokka"));
    let output = command.current_dir(directory).args(arguments).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

async fn get_with(server: &Server, path: &str, header: &str, value: &str) -> Reply {
    send(client().get(format!("{}{path}", server.base)).header(header, value)).await.unwrap()
}

#[tokio::test]
async fn openapi_follows_the_active_modules() {
    let directory = project("");
    let ((server, _db), path) = (serve(&directory), "/v1/openapi.json");
    let first = get(&client(), &server.base, path).await.unwrap();
    let document = first.json();
    let pay = &document["paths"]["/v1/entities/till/{id}/pay"]["post"];
    assert_eq!((&document["openapi"], &pay["operationId"]), (&json!("3.1.0"), &json!("till_pay")));
    let follow = |from: &Value| document.pointer(&from["$ref"].as_str().unwrap()[1..]).unwrap();
    let request = follow(&pay["requestBody"]["content"]["application/json"]["schema"]);
    assert_eq!(*follow(request), json!({"type": "integer", "maximum": 100}));
    let key = follow(&pay["parameters"][1]);
    assert_eq!((&key["name"], &key["required"]), (&json!("Idempotency-Key"), &json!(true)));
    assert!(document["paths"]["/v1/views/takings/{key}"].is_object());
    assert!(!first.body.contains("bearer") && !first.body.contains("clock"));

    let tag = first.header("etag").unwrap();
    let again = get_with(&server, path, "if-none-match", tag).await;
    assert_eq!((again.status, again.header("etag"), again.body.as_str()), (304, Some(tag), ""));

    write(&directory, "entities/till.js", &TILL.replace("empty:", "clear:"));
    std::fs::remove_file(directory.path().join("entities/vault.js")).unwrap();
    let reload = client().post(format!("{}/v1/admin/handlers/reload", server.base));
    assert_eq!(send(reload).await.unwrap().status, 200);
    let later = get_with(&server, path, "if-none-match", tag).await;
    assert_eq!(later.status, 200);
    let ids = ["till_clear", "till_empty", "get_vault", "vault_unlock"];
    assert_eq!(ids.map(|id| later.body.contains(id)), [true, false, true, false]);
}

#[tokio::test]
async fn descriptions_omit_what_the_caller_may_not_access() {
    let ((admin, of_admin), (alice, of_alice)) =
        (new_token("a", "admin"), new_token("alice", "own"));
    let role = "[auth.roles.own]\nrules = ['command:till.pay']\nentity = '{sub}'\n";
    let directory = project(&format!("{role}{of_admin}{of_alice}"));
    let (server, _db) = serve(&directory);
    let request = async |token: &str, path: &str| {
        get_with(&server, path, "authorization", &format!("Bearer {token}")).await
    };
    assert_eq!(request("none", "/v1/openapi.json").await.summary(), "401 unauthenticated");
    assert_eq!(request(&alice, "/v1/schemas").await.summary(), "403 forbidden");
    let names = ["till_pay", "till_pay_with_new_id", "till_empty", "vault", "takings", "/v1/admin"];
    for (token, expected) in
        [(&admin, [true; 6]), (&alice, [true, false, false, false, false, false])]
    {
        let reply = request(token, "/v1/openapi.json").await;
        assert_eq!(names.map(|name| reply.body.to_lowercase().contains(name)), expected);
        assert_eq!(reply.json()["security"], json!([{"bearer": []}]));
    }
    let refusals = ["till.pay: closed", "till.empty: locked", "vault"];
    for (token, expected) in
        [(&*admin, [true; 3]), (&alice, [true, false, false]), ("", [false; 3])]
    {
        let page = request(token, "/problems/rejected").await;
        assert_eq!((page.status, refusals.map(|it| page.body.contains(it))), (200, expected));
    }
}

#[tokio::test]
async fn a_problem_type_links_to_the_output_of_explain() {
    let directory = project("");
    let (server, _db) = serve(&directory);
    let problem = post(&client(), &server.base, "till/a/empty", "1", "").await.unwrap().json();
    let path = problem["type"].as_str().unwrap();
    let text = get(&client(), &server.base, path).await.unwrap();
    assert_eq!(text.header("content-type"), Some("text/plain; charset=utf-8"));
    assert!(text.body.starts_with("404 entity-not-found: ") && text.body.contains("What to do"));
    assert_eq!(quokka(directory.path(), &["explain", "entity-not-found"]), (0, text.body));
    let page = get_with(&server, path, "accept", "text/html,*/*;q=0.8").await;
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    assert!(page.body.contains("<h1>404 entity-not-found: "), "{}", page.body);

    let unknown = get(&client(), &server.base, "/problems/rejeced").await.unwrap();
    assert_eq!((unknown.status, &unknown.json()["nearest"]), (404, &json!("rejected")));
    assert_eq!(quokka(directory.path(), &["explain", "rejeced"]).0, 1);
    assert!(quokka(directory.path(), &["explain"]).1.contains("\n504 outcome-unknown: "));
}

#[test]
fn modules_are_compared_with_those_that_are_served() {
    // This role can see all types and views, but can access only entities that are not in use.
    let role = "[auth.roles.ci]\nrules = ['command:*', 'read:*', 'view:*']\nentity = '{sub}'\n";
    let (token, section) = new_token("ci", "ci");
    let directory = project(&format!("{role}{section}"));
    let (server, _db) = serve(&directory);
    let arguments = ["check", "--config", "quokka.toml", "--url", &server.base, "--token", &token];
    let (code, printed) = quokka(directory.path(), &arguments[..5]);
    assert!(code == 1 && printed.contains("401 unauthenticated"), "{printed}");
    assert!(printed.contains("pass the token with --token or QUOKKA_TOKEN"), "{printed}");
    for (from, to, expected, line) in [
        ("", "", 0, "no changes to the declared API"),
        ("100", "200", 0, "safe            till.pay: the request changed maximum from 100 to 200"),
        ("100", "50", 1, "breaks callers  till.pay: the request changed maximum from 100 to 50"),
        (
            "empty: {",
            "empty: { creates: 'if-missing',",
            3,
            "cannot tell     till.empty: now accepts",
        ),
    ] {
        write(&directory, "entities/till.js", &TILL.replace(from, to));
        let (code, printed) = quokka(directory.path(), &arguments);
        assert!(code == expected && printed.contains(line), "{code}: {printed}");
    }
    write(&directory, "views/takings.js", &TAKINGS.replace("string", "json"));
    let (code, printed) = quokka(directory.path(), &arguments);
    assert!(
        code == 1 && printed.contains("view takings, column last: changed from string to json"),
        "{printed}"
    );
    assert!(!directory.path().join("quokka-data").exists());
}

async fn move_clock(base: &str, body: Value) -> Reply {
    send(client().post(format!("{base}/v1/admin/clock")).json(&body)).await.unwrap()
}

#[tokio::test]
async fn a_regular_server_has_no_clock_route() {
    let directory = project("");
    let (server, _db) = serve(&directory);
    let moved = move_clock(&server.base, json!({"advance": "1s"})).await;
    for reply in [moved, get(&client(), &server.base, "/v1/admin/clock").await.unwrap()] {
        assert_eq!(reply.summary(), "404 not-found");
        assert!(!reply.body.contains("clock"), "{}", reply.body);
    }
}

#[tokio::test]
async fn a_test_moves_the_clock_of_its_server() {
    let directory = project("");
    // The script runs as long as the server does. A killed server leaves its data in TMPDIR.
    let program = "echo quokka listens on $QUOKKA_URL; while kill -0 $PPID; do sleep 0.1; done";
    let mut command = Command::new(env!("CARGO_BIN_EXE_quokka"));
    command.current_dir(&directory).env("TMPDIR", directory.path());
    command.args(["test", "--", "sh", "-c", program]);
    let server = Server::run(command).unwrap();
    let base = &server.base;
    let read = async |path: &str| get(&client(), base, path).await.unwrap().json();
    let day = |time: &Value| time.as_str().unwrap()[..10].to_owned();
    let stamp = async |id: &str, key: &str| {
        let path = format!("till/{id}/stamp");
        let response = post(&client(), base, &path, key, "").await.unwrap().json();
        let received =
            jiff::Timestamp::from_millisecond(response["response"].as_i64().unwrap()).unwrap();
        let committed = read(&format!("/v1/entities/till/{id}")).await["committed_at"].clone();
        ([day(&json!(received.to_string())), day(&committed)], response["token"].clone())
    };
    // Before the first event, the clock can also be set back.
    let set = move_clock(base, json!({"now": "2001-02-03T01:00:00+01:00"})).await;
    assert_eq!(day(&set.json()["now"]), "2001-02-03");
    assert_eq!(stamp("a", "1").await.0, ["2001-02-03"; 2]);
    assert_eq!(move_clock(base, json!({"advance": "10days"})).await.status, 200);
    assert_eq!(stamp("a", "2").await.0, ["2001-02-13"; 2]);
    assert_eq!(read("/v1/entities/till/a?at=2001-02-10T00:00:00Z").await["version"], 1);
    assert_eq!(move_clock(base, json!({"now": "2261-06-01T00:00:00Z"})).await.status, 200);
    let (days, token) = stamp("b", "3").await;
    assert_eq!(days, ["2261-06-01"; 2]);
    let path = format!("/v1/views/takings/all?wait=25s&min={}", token.as_str().unwrap());
    assert_eq!(read(&path).await["document"]["last"], "b");

    for (body, reason) in [
        (json!({"now": "2100-01-01T00:00:00Z"}), "later than the newest event (2261-06-01"),
        (json!({"advance": "1year"}), "1971 to 2261"),
        (json!({"now": "1960-01-01T00:00:00Z"}), "1971 to 2261"),
        (json!({"advance": "-1m"}), "positive duration"),
        (json!({"now": "tomorrow"}), "RFC 3339"),
        (json!({"now": "2261-07-01T00:00:00Z", "advance": "1s"}), "the body must be"),
        (json!({}), "the body must be"),
    ] {
        let reply = move_clock(base, body).await;
        assert!(reply.status == 400 && reply.body.contains(reason), "{}", reply.body);
    }
    assert_eq!(day(&read("/v1/admin/clock").await["now"]), "2261-06-01");
    assert!(read("/v1/openapi.json").await["paths"]["/v1/admin/clock"]["post"].is_object());
}
