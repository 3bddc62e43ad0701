//! Deploys, their checks, and rollbacks, on one node.

use super::*;

on_each_engine!(one_release_switches_types_rules_and_views_together, switching, on_vitess);
async fn switching(db: TestDb) {
    let mut setup = without_files(&db);
    if matches!(db, TestDb::Vitess(_)) {
        setup = setup.set("storage.shards", "64");
    }
    let server = setup.start();
    let node = Api::at(&server.base);
    has(&node.command("account/a/open", "", Value::Null).await, 404, "unknown-entity-type");
    let with = |price, exports: &str| {
        let mut body = upload(price);
        for name in ["shop.js", "stall.js"] {
            body["entities"][name] = shop(price, exports).into();
        }
        body
    };
    has(&node.deploy(with(1, "")).await, 200, r#""release":1,"changed":true"#);
    has(&node.deploy(with(1, "")).await, 200, r#""release":1,"changed":false"#);
    assert_eq!(node.price().await, 1);
    node.ok("stall/a/price", Value::Null).await;
    node.shows_tag(1).await;

    // The second type has a duplicate, so the first one must not get its constraint either.
    let unique = "export const unique = { price: (state) => state.price };";
    node.ok("stall/b/price", Value::Null).await;
    has(&node.deploy(with(2, unique)).await, 422, "the same price as");
    node.ok("shop/b/price", Value::Null).await;
    for entity in ["shop/b", "stall/b"] {
        node.erase(entity).await;
    }
    has(&node.deploy(with(2, unique)).await, 200, r#""release":2"#);
    assert_eq!(node.price().await, 2);
    has(&node.command("stall/c/price", "", Value::Null).await, 200, "");
    has(&node.command("stall/d/price", "", Value::Null).await, 422, "not-unique");
    node.shows_tag(2).await;

    has(&node.deploy(json!({"rollback": 1})).await, 200, r#""release":3"#);
    assert_eq!(node.ok("shop/c/price", Value::Null).await["response"], 1);
    assert_eq!(node.price().await, 1);
    node.shows_tag(1).await;

    let reshape = "export const reshape = { cents: (state) => { state.price *= 100; } };";
    has(&node.deploy(with(4, reshape)).await, 200, r#""release":4"#);
    assert_eq!(node.get("entities/stall/a").await.json()["state"]["price"], 100);
    let refusal = "shop: reshape `cents` was added in release 4";
    has(&node.deploy(json!({"rollback": 2})).await, 422, refusal);
    has(&node.deploy(with(2, "")).await, 422, "reshape has fewer functions");
    has(&node.deploy(json!({"rollback": u64::MAX})).await, 422, "there is no release");

    server.stop();
    let server = setup.start();
    let node = Api::at(&server.base);
    assert_eq!(node.price().await, 4);
    node.shows_tag(4).await;
    has(&node.reload().await, 422, "release 4 is active");
    let listed = node.get("admin/releases?limit=2").await.json();
    assert_eq!((&listed["active"], &listed["releases"][0]["number"]), (&json!(4), &json!(4)));
    let changes = json!(["changed shop", "changed stall", "changed view tagged"]);
    assert_eq!(listed["releases"][1]["changes"], changes);
    assert_eq!(listed["releases"][1]["note"], "rollback to release 1");
    assert!(listed["releases"][2].is_null());

    has(&node.turn_off().await, 200, "breaks callers");
    has(&node.command("shop/a/price", "", Value::Null).await, 410, "entity-type-retired");
    has(&node.deploy(json!({"rollback": 4})).await, 200, r#""release":5"#);
    assert_eq!(node.price().await, 4);
}

#[tokio::test]
async fn a_refused_deploy_changes_nothing_and_says_why() {
    let (db, code) = (TestDb::sqlite().unwrap(), version(1));
    let server = without_files(&db).start();
    let node = Api::at(&server.base);
    let directories =
        ["entities", "views"].map(|name| code.0.path().join(name).display().to_string());
    let deploy = |flags: &[&str], is_fine, texts: &[&str]| {
        let arguments = ["deploy", "--entities", &directories[0], "--views", &directories[1]];
        node.cli(&[&arguments, flags].concat(), is_fine, texts);
    };
    let timed = include_str!("../tasks/timed.js");
    code.write("entities/clock.js", timed);
    code.write("entities/lib/tag.ts", "export const tag: number = 1;");
    let imports = "import { tag } from '../entities/lib/tag.ts';";
    code.write("views/tagged.js", &format!("{imports}{}", tagged(7).replace('7', "tag")));
    deploy(&["--note", "première"], true, &["release 1 is active", "added view tagged"]);
    node.price().await;
    node.shows_tag(1).await;
    node.ok("clock/a/change", json!({"ring": {"in": "1h"}})).await;

    let stored = "SELECT COUNT(*) FROM sqlite_schema UNION ALL SELECT edition FROM quokka_log \
        UNION ALL SELECT COUNT(*) FROM quokka_releases \
        UNION ALL SELECT COUNT(*) FROM quokka_handlers";
    let before = select(&db, stored).await;
    node.cli(&["deploy", "--entities", &directories[0]], false, &["no views were uploaded"]);
    code.write("entities/added.js", &shop(1, ""));
    let strict = "export const state = { required: ['name'] };";
    for (file, text, expected) in [
        ("entities/shop.js", shop(2, "\nexport const = 5;"), "entities/shop.js:3: "),
        ("views/tagged.js", tagged(2).replace("'shop'", "'shap'"), "views/tagged.js:1: "),
        ("entities/shop.js", shop(2, strict), "entities/shop.js: shop/a: "),
        ("entities/shop.js", shop(2, "").replace("price:", "cost:"), "pass --allow callers"),
        ("entities/clock.js", timed.replace("  ring: {", "  chime: {"), "pass --allow tasks"),
    ] {
        let original = std::fs::read_to_string(code.0.path().join(file)).unwrap();
        code.write(file, &text);
        deploy(&[], false, &["422 invalid-handlers", expected]);
        code.write(file, &original);
    }
    let renamed = timed.replace("  ring: {", "  chime: {").replace("  count: {", "  tally: {");
    code.write("entities/clock.js", &renamed);
    let allowed = ["--allow", "callers,tasks"];
    let warnings = ["warning: breaks callers", "warning: this code cannot run the pending task"];
    deploy(&[&allowed[..], &["--dry-run", "--documents"]].concat(), true, &warnings);
    assert_eq!(select(&db, stored).await, before);

    deploy(&allowed, true, &["release 2 is active", warnings[1]]);
    // The task could not run before this deploy either.
    code.write("entities/shop.js", &shop(3, ""));
    deploy(&[], true, &["release 3 is active", warnings[1]]);
    node.cli(&["rollback", "1"], true, &["release 4 is active", "removed added", warnings[0]]);
    node.cli(&["releases"], true, &["release 4 is active", "première", "allowed: callers, tasks"]);
    let absent = code.0.path().join("absent").display().to_string();
    for setup in [without_files(&db), without_files(&db).set("entities.path", &absent)] {
        let (is_fine, checked) = setup.run(&["check", "--documents"]);
        assert!(is_fine && checked.contains("release 4 is active"), "{checked}");
        assert!(checked.contains("shop: 1 doc"), "{checked}");
    }
    node.cli(&["releases", "off"], true, &["no release is active"]);
}

#[tokio::test]
async fn a_check_of_all_documents_reports_each_type() {
    let db = TestDb::sqlite().unwrap();
    let server = without_files(&db).start();
    let node = Api::at(&server.base);
    let types = |exports| json!({"shop.js": shop(1, exports), "stall.js": shop(1, exports)});
    has(&node.deploy_types(types(""), &[]).await, 200, "");
    for entity in ["shop/a", "shop/b", "stall/a", "stall/b"] {
        node.ok(&format!("{entity}/price"), Value::Null).await;
    }
    let unique = types("export const unique = { price: (state) => state.price };");
    let refused = node.deploy(json!({"entities": unique, "documents": true})).await;
    for name in ["shop", "stall"] {
        has(&refused, 422, &format!("{name}/b: it has the same price as a"));
    }
}

#[tokio::test]
async fn a_deploy_succeeds_only_if_its_views_are_rebuilt() {
    let (db, code) = (TestDb::sqlite().unwrap(), version(1));
    let server = without_files(&db).start();
    let node = Api::at(&server.base);
    let [entities, views] = ["entities", "views"].map(|name| code.0.path().join(name));
    let deploy =
        ["deploy", "--entities", entities.to_str().unwrap(), "--views", views.to_str().unwrap()];
    node.cli(&deploy, true, &["release 1 is active"]);
    node.price().await;
    node.shows_tag(1).await;

    code.write("views/tagged.js", &tagged(7).replace('7', "event.state.absent.tag"));
    let failure = "release 2 is active, but the rebuild of these views has stopped: tagged";
    node.cli(&deploy, false, &[failure]);
    node.cli(&["releases"], true, &["has stopped: tagged"]);
    node.shows_tag(1).await;

    code.write("views/tagged.js", &tagged(3));
    node.cli(&deploy, true, &["release 3 is active"]);
    let current = "SELECT MAX(generation) FROM quokka_views WHERE status = 'current'";
    assert_eq!(select(&db, current).await, "3");
    node.shows_tag(3).await;
}

#[tokio::test]
async fn only_a_check_of_all_documents_finds_an_old_invalid_one() {
    let db = TestDb::sqlite().unwrap();
    let server = without_files(&db).start();
    let node = Api::at(&server.base);
    let user = |exports: &str| json!({"user.js": format!("{exports}\n{}", include_str!("../documents/user.js"))});
    has(&node.deploy(json!({"entities": user("")})).await, 200, "");
    node.ok("user/old/make", json!({})).await;
    node.make_users(1100).await;
    let entities = user("export const state = { required: ['name'] };");
    let mut body = json!({"entities": entities, "dry_run": true, "allow": ["callers"]});
    has(&node.deploy(body.clone()).await, 200, r#""release":1,"changed":true"#);
    body["documents"] = true.into();
    has(&node.deploy(body).await, 422, "user/old: ");
}

#[tokio::test]
async fn an_import_has_no_release_and_accepts_the_same_code() {
    let (source, target) = (TestDb::sqlite().unwrap(), TestDb::sqlite().unwrap());
    let exports = "export const unique = { price: (state) => state.price }; \
        export const reshape = { same: () => {} }; export const query = {};";
    let body = json!({"entities": {"shop.js": shop(1, exports)}});
    let server = without_files(&source).start();
    has(&Api::at(&server.base).deploy(body.clone()).await, 200, "");
    Api::at(&server.base).price().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("all.jsonl").display().to_string();
    for (db, arguments) in [
        (&source, &["verify", "--views"][..]),
        (&source, &["export", "--to", &file]),
        (&target, &["import", &file]),
    ] {
        let (is_fine, output) = without_files(db).run(arguments);
        assert!(is_fine, "{output}");
    }
    let server = without_files(&target).start();
    let node = Api::at(&server.base);
    has(&node.deploy(body).await, 200, r#""release":1"#);
    has(&node.command("shop/b/price", "", Value::Null).await, 422, "not-unique");
    has(&node.get("entities/shop?count&wait=60s").await, 200, r#"{"count":1}"#);
}

#[tokio::test]
async fn a_rust_server_does_not_start_under_a_release() {
    let program = std::path::Path::new(env!("CARGO_BIN_EXE_quokka"));
    let program = program.with_file_name("examples/rust_handlers");
    if !program.exists() && std::env::var_os("TEST_REQUIRE_SERVERS").is_none() {
        return eprintln!("skipped: a Rust server, which needs `cargo build --examples`");
    }
    let db = TestDb::sqlite().unwrap();
    let server = without_files(&db).start();
    has(&Api::at(&server.base).deploy(upload(1)).await, 200, "");
    let mut command = std::process::Command::new(program);
    command.env("QUOKKA_STORAGE__URL", db.url()).env("QUOKKA_STORAGE__SHARDS", "6");
    command.env("QUOKKA_LISTEN", "127.0.0.1:0");
    let log = crate::support::quokka::Server::run(command).err().unwrap();
    assert!(log.contains("release 1 is active"), "{log}");
}
