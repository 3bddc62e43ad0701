//! Who may deploy, and what may be uploaded.

use super::*;
use crate::access::new_token;

#[tokio::test]
async fn a_deploy_needs_the_setting_and_the_permission_and_is_audited() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let mut config = "[auth.roles.ci]\nrules = ['admin:releases']\n\
        [auth.roles.operator]\nrules = ['admin:handlers']\n"
        .to_owned();
    let [admin, ci, operator] = ["admin", "ci", "operator"].map(|name| {
        let (token, section) = new_token(name, name);
        config += &section;
        token
    });
    let file = directory.path().join("quokka.toml");
    std::fs::write(&file, config).unwrap();
    let deploy = async |base: &str, token: &str| {
        let request = client().post(format!("{base}/v1/admin/releases")).bearer_auth(token);
        let mut body = upload(1);
        body["allow"] = json!(["tasks"]);
        send(request.header("content-type", "application/json").body(body.to_string()))
            .await
            .unwrap()
    };
    let setup = Setup { config: Some(file), ..without_files(&db) };
    let server = setup.clone().set("handlers.deploy", "false").start();
    has(&deploy(&server.base, &admin).await, 403, "handlers.deploy");
    server.stop();

    let operators = format!("127.0.0.1:{}", crate::support::port::free());
    let server = setup.set("admin.listen", &operators).start();
    let operators = format!("http://{operators}");
    has(&deploy(&server.base, &ci).await, 404, "admin.listen");
    has(&deploy(&operators, &operator).await, 403, "forbidden");
    has(&deploy(&operators, &ci).await, 200, r#""release":1"#);
    server.has_logged("a release was activated").await;
    let log = server.log();
    let line = log.lines().find(|line| line.contains("a release was activated")).unwrap();
    assert!(
        ["caller=", "ci", "allowed=", "tasks"].iter().all(|text| line.contains(text)),
        "{line}"
    );
    assert_eq!(select(&db, "SELECT caller, allowed FROM quokka_releases").await, "ci tasks");
    let ready = get(&client(), &server.base, "/health/ready").await.unwrap();
    assert_eq!(ready.json(), json!({"status": "ready"}));
}

#[tokio::test]
async fn without_authentication_only_a_loopback_address_accepts_deploys() {
    let (db, port) = (TestDb::sqlite().unwrap(), crate::support::port::free());
    let setup = Setup { listen: format!("0.0.0.0:{port}"), ..without_files(&db) };
    let _server = setup.set("auth.allow_open", "true").start();
    let node = Api::at(&format!("http://127.0.0.1:{port}"));
    has(&node.deploy(upload(1)).await, 403, "loopback");
    has(&node.turn_off().await, 403, "loopback");
}

#[tokio::test]
async fn malformed_and_oversized_uploads_are_refused() {
    let db = TestDb::sqlite().unwrap();
    let server = without_files(&db).start();
    let node = Api::at(&server.base);
    let entities =
        |name: &str, text: String| json!({"entities": {"shop.js": shop(1, ""), name: text}});
    for (body, status, expected) in [
        (json!({}), 400, "either"),
        (json!({"entities": upload(1)["entities"], "rollback": 1}), 400, "either"),
        (json!({"rollback": 1, "force": true}), 400, "unknown field"),
        (json!({"rollback": 1, "allow": ["all"]}), 400, "callers"),
        (json!({"rollback": 1, "note": "two\nlines"}), 400, "one line"),
        (json!({"entities": {"lib/only.js": ""}}), 422, "contains no module"),
        (entities("quokka_meta.js", shop(1, "")), 422, "reserved"),
        (entities("Shop'.js", shop(1, "")), 422, "file name"),
        (entities("quokka:documents", String::new()), 422, "only .js, .mjs and .ts"),
        (entities("lib/large.js", " ".repeat(8 << 20)), 422, "more than 8 MiB"),
        // Each control character takes six bytes in the stored JSON.
        (entities("large.js", shop(1, &format!("//{}", "\x01".repeat(3 << 19)))), 422, "in a row"),
        (entities("lib/large.js", " ".repeat(20 << 20)), 413, ""),
    ] {
        has(&node.deploy(body).await, status, expected);
    }
    assert_eq!(node.get("admin/releases").await.json()["releases"], json!([]));
}

#[tokio::test]
async fn sighup_warns_about_changed_settings_that_need_a_restart() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let file = directory.path().join("quokka.toml");
    for changed in ["handlers.deploy = true", "views.scan_max = 7", "commands.timeout = '7s'"] {
        std::fs::write(&file, "").unwrap();
        let server = Setup { config: Some(file.clone()), ..db.setup() }.start();
        std::fs::write(&file, changed).unwrap();
        server.signal(rustix::process::Signal::HUP);
        server.has_logged("they take effect at the next start").await;
        server.stop();
    }
}
