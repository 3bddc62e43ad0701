//! Nodes that serve their own files.

use super::*;
use rustix::process::Signal;

on_each_engine!(different_code_is_visible_and_old_files_do_not_revert_a_view, old_files);
async fn old_files(db: TestDb) {
    let codes = [version(1), version(1)];
    let (mut cluster, nodes) = elected(codes.iter().map(|code| code.on(&db))).await;
    nodes[0].price().await;
    nodes[1].shows_tag(1).await;
    assert_eq!(nodes[0].warns(&[]).await, json!({"status": "ready"}));

    codes[0].write("entities/shop.js", &shop(2, ""));
    codes[0].write("views/tagged.js", &tagged(2));
    has(&nodes[0].reload().await, 200, "");
    let digest = nodes[0].warns(&["code-differs"]).await["code"]["digest"].clone();
    nodes[1].warns(&["code-differs", "code-behind"]).await;
    let status = nodes[1].until("cluster", |status| status["code"]["n0"]["digest"] == digest).await;
    assert_ne!(status["code"]["n1"]["digest"], digest);
    let digest = digest.as_str().unwrap();
    nodes[0].cli(&["cluster"], true, &[&format!("own code ({digest}): n0\n")]);
    let info = format!(r#"quokka_code_info{{release="",digest="{digest}"}} 1"#);
    has(&nodes[0].get("../metrics").await, 200, &info);
    nodes[1].shows_tag(2).await;

    // A restart, SIGHUP and a rebuild on the node with the old file.
    cluster.stop(0).await;
    cluster.stop(1).await;
    cluster.restart(1).await;
    cluster.server(1).has_logged("newer code has replaced this node's version of the view").await;
    cluster.signal(1, Signal::HUP);
    cluster.server(1).has_logged("handlers reloaded").await;
    has(&nodes[1].post("admin/views/tagged/rebuild", Value::Null).await, 200, r#""generation":3"#);
    nodes[1].until("views", |status| status["views"][0]["generation"] == 3).await;
    assert_eq!(nodes[1].get("views/tagged/a").await.json()["document"]["tag"], 2);
    nodes[1].warns(&["code-behind"]).await;

    // A reload with changed files goes back.
    cluster.restart(0).await;
    codes[0].write("entities/shop.js", &shop(1, ""));
    codes[0].write("views/tagged.js", &tagged(1));
    has(&nodes[0].reload().await, 200, "");
    cluster.server(0).has_logged("the view returns to an earlier version").await;
    nodes[1].shows_tag(1).await;
    nodes[1].warns(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_files_do_not_revert_the_indexes_of_a_type_unless_they_are_edited() {
    let (db, code) = (TestDb::sqlite().unwrap(), version(1));
    let plain = "export const query = {};";
    let indexed = "export const query = { columns: { price: 'integer' }, indexes: [['price']] };";
    let unique = format!("{indexed} export const unique = {{ price: (state) => state.price }};");
    let newest = "SELECT MAX(generation) FROM quokka_views WHERE view = '_shop'";
    for (topology, text, generation) in [
        ("elected", shop(1, plain), "1"),
        ("elected", shop(1, indexed), "2"),
        ("elected", shop(1, plain), "2"),
        ("elected", shop(2, plain), "3"),
        ("single", shop(1, indexed), "4"),
        // The node then serves the type from the database too.
        ("elected", shop(1, &unique), "4"),
        ("elected", shop(1, plain), "4"),
    ] {
        code.write("entities/shop.js", &text);
        let server = code.on(&db).set("cluster.topology", topology).start();
        Api::at(&server.base).until("views", |status| status["views"][0]["view"] == "_shop").await;
        assert_eq!(select(&db, newest).await, generation, "{text}");
        server.stop();
    }
}

#[tokio::test]
async fn a_release_wins_over_files_even_if_they_are_broken() {
    let (db, code) = (TestDb::sqlite().unwrap(), version(1));
    let setup = code.on(&db).set("handlers.deploy", "true");
    let server = setup.start();
    let node = Api::at(&server.base);
    // The same code has the same versions, so its view is not rebuilt.
    has(&node.deploy(upload(1)).await, 200, r#""changed":true,"changes":[]"#);
    assert_eq!(node.warns(&[]).await["code"]["release"], 1);
    has(&node.deploy(upload(2)).await, 200, "");
    node.warns(&["files-ignored"]).await;
    server.stop();

    code.write("entities/shop.js", "export const = 5;");
    let server = setup.start();
    let node = Api::at(&server.base);
    node.warns(&["files-ignored"]).await;
    server.signal(Signal::HUP);
    server.has_logged("handlers not reloaded, because a release is active").await;
    has(&node.turn_off().await, 422, "shop.js");
    assert_eq!(node.price().await, 2);

    code.write("entities/shop.js", &shop(1, ""));
    has(&node.turn_off().await, 200, r#""release":null,"changed":true"#);
    assert_eq!(node.price().await, 1);
    node.shows_tag(1).await;
    let stored = "SELECT schema_version FROM quokka_meta UNION ALL SELECT shape FROM quokka_rules";
    assert_eq!(select(&db, stored).await, "9 0");
    has(&node.deploy(upload(1)).await, 200, r#""release":3"#);
    assert_eq!(select(&db, stored).await, "9 4294967296");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_of_all_nodes_are_checked_before_they_are_served_again() {
    let (db, codes) = (TestDb::sqlite().unwrap(), [version(1), version(1)]);
    let setups = codes.iter().map(|code| code.on(&db).set("handlers.deploy", "true"));
    let (_cluster, nodes) = elected(setups).await;
    let reshape = "export const reshape = { same: () => {} };";
    let unique = "export const unique = { price: (state) => state.price };";
    let mut body = upload(2);
    body["entities"]["shop.js"] = shop(2, &format!("{reshape} {unique}")).into();
    has(&nodes[0].deploy(body).await, 200, "");
    nodes[0].price().await;
    nodes[1].shows_tag(2).await;
    has(&nodes[0].turn_off().await, 422, "reshape has fewer functions");
    codes[0].write("entities/shop.js", &shop(3, reshape));
    has(&nodes[0].turn_off().await, 422, "node n1: shop.js: reshape has fewer functions");
    codes[1].write("entities/shop.js", &shop(3, reshape));
    nodes[0].cli(&["releases", "off", "--dry-run"], true, &["nothing was changed", "drops unique"]);
    assert_eq!(nodes[1].price().await, 2);

    has(&nodes[0].turn_off().await, 200, "drops unique.price");
    for node in &nodes {
        node.warns(&[]).await;
        node.shows_tag(1).await;
        assert_eq!(node.price().await, 3);
    }
}

#[tokio::test]
async fn the_examples_never_run_on_the_documents_of_a_release() {
    let db = TestDb::sqlite().unwrap();
    let follower = without_files(&db).set("handlers.deploy", "false");
    let (running, server) = (follower.start(), without_files(&db).start());
    let node = Api::at(&server.base);
    has(&node.deploy(json!({"entities": {"account.js": shop(1, "")}})).await, 200, "");
    node.ok("account/a/price", Value::Null).await;
    let deposit = async |base: &str| {
        Api::at(base).command("account/a/deposit", "", json!({"amount": 1})).await
    };
    Api::at(&running.base).until("../health/ready", |ready| ready["code"]["release"] == 1).await;
    has(&node.turn_off().await, 200, "");
    Api::at(&running.base).until("../health/ready", |ready| ready["code"].is_null()).await;
    has(&deposit(&running.base).await, 410, "entity-type-retired");
    has(&deposit(&follower.start().base).await, 410, "entity-type-retired");
}

#[tokio::test]
async fn mjs_files_are_deployed_and_count_only_if_they_are_imported() {
    let (db, code) = (TestDb::sqlite().unwrap(), version(1));
    let server = without_files(&db).start();
    let node = Api::at(&server.base);
    let [entities, views] = ["entities", "views"].map(|name| code.0.path().join(name));
    let directories =
        ["--entities", entities.to_str().unwrap(), "--views", views.to_str().unwrap()];
    let deploy =
        |expected: &str| node.cli(&[&["deploy"], &directories[..]].concat(), true, &[expected]);
    let comment = "// Built by './build.mjs' from './huge.mjs'.";
    code.write("entities/shop.js", &shop(1, comment));
    code.write("views/tagged.js", &(tagged(1) + comment));
    deploy("release 1 is active");
    for directory in ["entities", "views"] {
        code.write(&format!("{directory}/build.mjs"), "import fs from 'node:fs';");
        code.write(&format!("{directory}/huge.mjs"), &" ".repeat(9 << 20));
    }
    deploy("release 1 is already active");
    code.write("entities/shop.js", &shop(7, "import { n } from './n.mjs';").replace('7', "n"));
    let view = tagged(7).replace('7', "n") + "import { n } from '../entities/n.mjs';";
    code.write("views/tagged.js", &view);
    for number in [2, 3] {
        code.write("entities/n.mjs", &format!("export const n = {number};"));
        deploy(&format!("release {number} is active"));
        assert_eq!(node.price().await, number);
        node.shows_tag(number).await;
    }
    // A rollback loads the stored files.
    node.cli(&["rollback", "2"], true, &["release 4 is active"]);
    assert_eq!(node.price().await, 2);
    node.shows_tag(2).await;
}
