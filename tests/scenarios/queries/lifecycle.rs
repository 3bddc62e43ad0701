//! Filling, rebuilding and dropping the view of a type.

mod in_place;

use super::*;
use crate::archive::{archive, with_archive};
use crate::store::until;
use crate::support::cluster::Nodes;
use crate::support::server::Engine;

const QUERY: &str = "export const query = {};";

async fn drop_view(node: &Api, name: &str) -> Reply {
    send(node.0.delete(format!("{}/v1/admin/views/{name}", node.1))).await.unwrap()
}

on_each_engine!(a_new_index_reads_only_the_newest_states, seeding);
async fn seeding(db: TestDb) {
    let code = items("");
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let put = |n: usize| line(&format!("item/i{}/put", n % 1100), "", json!({"n": n}));
    node.stream((0..3300).map(put).chain([line("item/i7/delete", "", Value::Null)])).await;
    node.erase("item/i8").await;
    // A replay would stop at this gap.
    assert!(execute(&db, "DELETE FROM item WHERE version = 2").await);
    code.write("entities/item.js", &collection(QUERY));
    has(&node.reload().await, 200, "");
    // No response may show only some of the documents.
    let counted = node.until("entities/item?count&wait=0s", |page| page["groups"].is_array()).await;
    assert_eq!(counted["groups"][0]["count"], 1098);
    assert!(node.pages("entities/item?order=key&limit=1000").await == node.all("item").await);
    assert_eq!(select(&db, "SELECT COUNT(*) FROM quokka_v1__item WHERE `key` = 'i8'").await, "0");

    // An interrupted copy has rows but no offsets, and the documents change before it resumes.
    server.stop();
    assert!(execute(&db, "DELETE FROM quokka_views_offsets").await);
    code.write("entities/item.js", &collection(""));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("item/i9/delete", Value::Null).await;
    node.ok("item/i10/patch", json!({"n": -1})).await;
    code.write("entities/item.js", &collection(QUERY));
    has(&node.reload().await, 200, "");
    node.caught_up().await;
    assert!(node.pages("entities/item?order=key&limit=1000").await == node.all("item").await);
}

#[tokio::test]
async fn a_cursor_survives_a_new_column_and_names_the_deploy_that_changes_its_own() {
    let query = |fields: &str| format!("export const query = {{ {fields} }};");
    let code = items(&query("columns: { n: 'integer' }, indexes: [['n']]"));
    let db = TestDb::sqlite().unwrap();
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.put_items((0..4).map(|n| (format!("i{n}"), json!({"n": n, "area": -n})))).await;
    let activate = async |fields: &str, indexed: &str| {
        code.write("entities/item.js", &collection(&query(fields)));
        has(&node.reload().await, 200, "");
        let path = format!("entities/item?order={indexed}");
        until("the new index is used", async || {
            let reply = node.get(&path).await;
            reply.status == 200 && reply.json().get("scanned").is_none()
        })
        .await;
    };
    let mut paths = Vec::new();
    for parameters in ["order=n", "by=n&count"] {
        let path = format!("entities/item?{parameters}&limit=2");
        let next = node.get(&path).await.json()["next"].clone();
        let path = format!("{path}&cursor={}", next.as_str().unwrap());
        paths.push((node.get(&path).await.json(), path));
    }
    assert_eq!(ids(paths[0].0["entities"].as_array().unwrap()), ["i2", "i3"]);

    activate("columns: { n: 'integer', area: 'integer' }, indexes: [['n'], ['area']]", "area")
        .await;
    for (before, path) in &paths {
        assert_eq!(&node.get(path).await.json(), before);
    }
    activate("columns: { n: 'string', z: 'integer' }, indexes: [['n'], ['z']]", "z").await;
    for (_, path) in &paths {
        has(&node.get(path).await, 400, "a deploy has changed");
    }
}

#[tokio::test]
async fn the_sql_view_does_not_stay_with_a_replaced_generation() {
    let (db, code) = (TestDb::sqlite().unwrap(), items(QUERY));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("item/a/put", json!({"n": 1})).await;
    node.caught_up().await;
    let is_listed = async |what: &str| {
        select(&db, &format!("SELECT COUNT(*) FROM sqlite_master WHERE {what}")).await != "0"
    };
    let is_published = "name = 'quokka_documents_item' AND sql LIKE '%quokka_v2__item%'";
    let rebuild = node.0.post(format!("{}/v1/admin/views/_item/rebuild", node.1));
    assert!(send(rebuild).await.unwrap().status < 300);
    until("the new generation is published", async || is_listed(is_published).await).await;

    // As an updater of the old generation does if it restarts before it notices the switch.
    let late = "CREATE VIEW quokka_documents_item AS SELECT `key` FROM quokka_v1__item";
    assert!(execute(&db, "DROP VIEW quokka_documents_item").await);
    assert!(execute(&db, late).await);
    until("the old one is removed", async || !is_listed("name = 'quokka_v1__item'").await).await;
    assert!(is_listed(is_published).await);
}

on_each_engine!(a_new_index_reuses_only_current_rows_and_a_rebuild_none, reuse);
async fn reuse(db: TestDb) {
    let code = items(QUERY);
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.put_items(["a", "b", "c", "d"].map(|id| (id.into(), json!({"s": "logged"})))).await;
    for change in [
        r#"entity_state = '{"s":"cached"}'"#,
        "entity_version = 2 WHERE `key` = 'b'",
        "committed_at = '2020-01-01 00:00:00' WHERE `key` = 'c'",
        "`key` = 'e' WHERE `key` = 'd'",
    ] {
        assert!(execute(&db, &format!("UPDATE quokka_v1__item SET {change}")).await);
    }
    let indexed = "export const query = { columns: { s: 'string' }, indexes: [['s']] };";
    code.write("entities/item.js", &collection(indexed));
    has(&node.reload().await, 200, "");
    node.until("views", |status| status["views"][0]["generation"] == 2).await;
    assert_eq!(ids(&node.pages("entities/item?s=cached").await), ["a"]);
    assert_eq!(ids(&node.pages("entities/item?s=logged").await), ["b", "c", "d"]);
    has(&node.post("admin/views/_item/rebuild", Value::Null).await, 200, "");
    node.until("views", |status| status["views"][0]["generation"] == 3).await;
    assert_eq!(ids(&node.pages("entities/item?s=logged").await), ["a", "b", "c", "d"]);

    // The database must take the order from the index, instead of sorting all matching rows.
    if !db.url().starts_with("sqlite") {
        let explain = "EXPLAIN FORMAT=JSON SELECT * FROM quokka_v3__item FORCE INDEX \
            (quokka_i0_3__item) WHERE _deleted = FALSE ORDER BY s DESC, `key` DESC LIMIT 2";
        let plan = select(&db, explain).await.replace(r#""using_filesort": false"#, "");
        assert!(!plan.to_lowercase().contains("sort"), "{plan}");
    }
}

on_each_engine!(queries_are_the_same_after_archiving_and_after_an_import, archived_and_imported);
async fn archived_and_imported(target: TestDb) {
    let (source, code) = (TestDb::sqlite().unwrap(), items(""));
    let directory = tempfile::tempdir().unwrap();
    let archiving = || with_archive(code.on(&source), &directory.path().join("archive"));
    let server = code.on(&source).start();
    let node = Api::at(&server.base);
    // The states of `large` are stored as patches.
    for (id, length) in [("small", 1), ("large", 50_000), ("deleted", 1), ("erased", 1)] {
        node.ok(&format!("item/{id}/put"), json!({"text": "x".repeat(length)})).await;
        for n in 0..20 {
            node.ok(&format!("item/{id}/patch"), json!({"n": length + n})).await;
        }
    }
    node.ok("item/deleted/delete", Value::Null).await;
    node.erase("item/erased").await;
    server.stop();
    let server = archiving().start();
    has(&archive(&server, "run").await, 200, "");
    assert_eq!(select(&source, "SELECT COUNT(*) < 60 FROM item").await, "1");
    server.stop();

    let indexed = "export const query = { columns: { n: 'integer' }, indexes: [['n']] };";
    code.write("entities/item.js", &collection(indexed));
    let check = async |setup: Setup| {
        let server = setup.start();
        let node = Api::at(&server.base);
        node.caught_up().await;
        let found = node.pages("entities/item?n[gte]=20&order=-n").await;
        assert_eq!(ids(&found), ["large", "small"]);
        assert!(found == node.all("item").await);
        server.stop();
        found
    };
    let original = check(archiving()).await;
    let file = directory.path().join("all.jsonl").display().to_string();
    for (is_fine, printed) in
        [archiving().run(&["export", "--to", &file]), code.on(&target).run(&["import", &file])]
    {
        assert!(is_fine, "{printed}");
    }
    assert!(check(code.on(&target)).await == original);
}

on_each_engine!(a_dropped_view_leaves_nothing_and_can_return, dropping);
async fn dropping(db: TestDb) {
    let codes = [items(QUERY), items(QUERY)];
    let setups = codes.iter().map(|code| code.on(&db).set("cluster.topology", "elected"));
    let cluster = Nodes::start(setups.collect()).await;
    cluster.agree(&cluster.all()).await;
    let nodes: Vec<Api> = cluster.bases().iter().map(|base| Api::at(base)).collect();
    let export = async |number: usize, exports: &str| {
        codes[number].write("entities/item.js", &collection(exports));
        has(&nodes[number].reload().await, 200, "");
    };
    nodes[0].put_items((0..20).map(|n| (format!("i{n}"), json!({"n": n})))).await;
    has(&drop_view(&nodes[0], "_item").await, 409, "view-in-use");
    // One of them is the owner. Without its code, no node updates the view for some seconds.
    for (number, node) in nodes.iter().enumerate() {
        export(number, "").await;
        has(&drop_view(node, "_item").await, 409, "view-in-use");
        export(number, QUERY).await;
    }
    has(&drop_view(&nodes[0], "other").await, 404, "unknown-view");
    has(&drop_view(&nodes[0], "a%20b").await, 404, "unknown-view");
    export(0, "").await;
    export(1, "").await;
    // Until it is dropped, erasure reaches its rows.
    nodes[0].erase("item/i3").await;
    assert_eq!(select(&db, "SELECT COUNT(*) FROM quokka_documents_item").await, "19");
    let (is_dropped, output) = db.setup().run(&["view", "drop", "_item", "--url", &nodes[0].1]);
    assert!(is_dropped, "{output}");
    for table in ["quokka_v1__item", "quokka_documents_item"] {
        assert!(!execute(&db, &format!("CREATE TABLE copy AS SELECT * FROM {table}")).await);
    }
    let left =
        "SELECT COUNT(*) FROM quokka_views UNION ALL SELECT COUNT(*) FROM quokka_views_offsets";
    assert_eq!(select(&db, left).await, "0 0");
    has(&drop_view(&nodes[1], "_item").await, 404, "unknown-view");

    // An updater may save its offsets just after the drop.
    let late = "INSERT INTO quokka_views_offsets VALUES ('_item', 1, 'item', 0, 1, '')";
    assert!(execute(&db, late).await);
    export(0, QUERY).await;
    export(1, QUERY).await;
    for node in &nodes {
        has(&node.get("entities/item?count&wait=60s").await, 200, r#"{"count":19}"#);
        assert_eq!(node.get("views").await.json()["views"][0]["generation"], 1);
    }
}

#[tokio::test]
async fn a_first_query_that_arrives_by_reload_polls_at_the_interval_of_views() {
    let (db, codes) = (TestDb::sqlite().unwrap(), [items(""), items("")]);
    let servers = codes.each_ref().map(|code| code.on(&db).set("feed.poll", "60s").start());
    let [reader, writer] = servers.each_ref().map(|server| Api::at(&server.base));
    codes[0].write("entities/item.js", &collection(QUERY));
    has(&reader.reload().await, 200, "");
    // At the interval of the feed, this would take two minutes. A query would poll by itself.
    let followed = async {
        for count in 1..=3 {
            writer.ok(&format!("item/i{count}/put"), json!({})).await;
            let rows = || select(&db, "SELECT COUNT(*) FROM quokka_v1__item");
            while !execute(&db, "UPDATE quokka_v1__item SET _deleted = 0").await
                || rows().await != count.to_string()
            {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(90), followed).await.unwrap();
}

#[tokio::test]
async fn a_row_that_is_too_large_for_the_database_is_a_dead_letter_until_it_shrinks() {
    let Some(db) = TestDb::on(Engine::MariaDb).await else { return };
    // The searchable text is stored a second time.
    let code = items("export const query = { search: ['a', 'b'] };");
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("item/large/put", json!({"a": "x ".repeat(400_000)})).await;
    node.caught_up().await;
    node.ok("item/large/patch", json!({"b": "y ".repeat(200_000)})).await;
    node.ok("item/small/put", json!({"a": "z"})).await;
    node.until("views", |status| status["views"][0]["dead_letters"] == 1).await;
    has(&node.get("admin/views/_item/dead-letters").await, 200, "over the database's limit");
    has(&node.get("entities/item?a=z").await, 409, "view-incomplete");
    node.until("entities/item?a=z&min=$any", |page| page["entities"][0]["entity_id"] == "small")
        .await;

    node.ok("item/large/put", json!({"a": "z"})).await;
    node.until("entities/item?a=z&count", |page| page["groups"][0]["count"] == 2).await;
    node.until("views", |status| status["views"][0]["dead_letters"] == 0).await;
}
