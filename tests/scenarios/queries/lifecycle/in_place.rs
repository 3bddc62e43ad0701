//! A new index of fields that the schema bounds is added to the table, without a rebuild.

use crate::queries::backups::begin_dump;
use crate::queries::*;
use crate::store::until;
use crate::support::server::Database;
use mysql_async::prelude::Queryable;

crate::store::on_both_servers! { database:
    indexes_are_added_in_place_and_find_what_a_scan_found
    a_table_that_cannot_be_altered_is_rebuilt
    a_view_is_building_from_its_reload_until_it_has_the_index
}

const STATE: &str = "export const state = { properties: { n: { type: 'integer' }, \
    code: { type: 'string', maxLength: 9 }, note: { type: 'string' } } };";

fn indexed(indexes: &str) -> String {
    format!("{STATE} export const query = {{ indexes: [{indexes}] }};")
}

/// Reloads with these indexes, waits until one serves a query, and returns the generation.
async fn add_indexes(node: &Api, code: &Code, indexes: &str, query: &str) -> Value {
    code.write("entities/item.js", &collection(&indexed(indexes)));
    has(&node.reload().await, 200, "");
    // An index leaves only the documents that do not fit to a scan.
    let is_served =
        |page: &Value| page["entities"].is_array() && page["scanned"].as_u64() < Some(3);
    node.until(&format!("entities/item?{query}"), is_served).await;
    node.caught_up().await;
    node.get("views").await.json()["views"][0]["generation"].clone()
}

async fn indexes_are_added_in_place_and_find_what_a_scan_found(database: Database) {
    let mut dump = database.admin().await;
    let db = TestDb::Server(database);
    // These documents are older than the schema, and do not fit it.
    let code = items("");
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("item/long/put", json!({"code": "x".repeat(300), "n": 2.5})).await;
    node.ok("item/array/put", json!({"code": ["c1"], "n": 1})).await;
    server.stop();
    code.write("entities/item.js", &collection(&indexed("")));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let item = |n: usize| (format!("i{n}"), json!({"n": n % 3, "code": format!("c{}", n % 5)}));
    node.put_items((0..30).map(item)).await;
    node.ok("item/i1/delete", Value::Null).await;
    let results = async |node: &Api| {
        let mut all = Vec::new();
        for query in
            ["code=c1&order=key", "code[gt]=c3&order=code,n", "order=-n", "n[gt]=1&order=n"]
        {
            all.push(node.pages(&format!("entities/item?{query}&limit=7&min=$now")).await);
        }
        all
    };
    let scanned = results(&node).await;
    assert!(!node.get("openapi.json").await.body.contains("\\u0000"));

    begin_dump(&mut dump).await;
    assert_eq!(add_indexes(&node, &code, "['n']", "n=7").await, 1);
    let dumped = dump.query::<mysql_async::Row, _>("SELECT * FROM quokka_v1__item").await;
    assert_eq!(dumped.unwrap().len(), 32);
    dump.query_drop("COMMIT").await.unwrap();
    assert_eq!(add_indexes(&node, &code, "['code', 'n'], ['n'], ['code']", "code=none").await, 1);
    assert_eq!(results(&node).await, scanned);

    node.ok("item/later/put", json!({"n": 7, "code": "c1"})).await;
    let found = node.pages("entities/item?code=c1&n=7&min=$now").await;
    assert_eq!(ids(&found), ["later"]);
    assert_eq!(select(&db, "SELECT code FROM quokka_documents_item WHERE n = 7").await, "c1");
    let job = json!({"type": "item", "run": "patch", "request": {}, "where": {"n": 7}});
    assert!(node.post("admin/jobs/touch", job).await.status < 300);
    let job = node.until("admin/jobs/touch", |job| job["state"] == "finished").await;
    assert!(job["accepted"] == 1 && job["examined"].as_u64() < Some(5), "{job}");
    node.erase("item/later").await;
    server.stop();
    let (is_intact, report) = code.on(&db).run(&["verify", "--views"]);
    assert!(is_intact, "{report}");

    // A rebuild keeps the indexes, and a field without a bound needs one.
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    has(&node.post("admin/views/_item/rebuild", Value::Null).await, 200, "");
    let status = node.until("views", |status| status["views"][0]["generation"] != 1).await;
    assert_eq!(results(&node).await, scanned);
    let generation = add_indexes(&node, &code, "['n'], ['code'], ['note']", "note=x").await;
    assert_ne!(generation, status["views"][0]["generation"]);
    assert_eq!(results(&node).await, scanned);
}

async fn a_table_that_cannot_be_altered_is_rebuilt(database: Database) {
    let (mut admin, user) = (database.admin().await, database.name().to_owned());
    admin.query_drop(format!("REVOKE ALTER ON `{user}`.* FROM {user}@'%'")).await.unwrap();
    let (db, code) = (TestDb::Server(database), items(&indexed("")));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.put_items((0..5).map(|n| (format!("i{n}"), json!({"n": n})))).await;
    assert_eq!(add_indexes(&node, &code, "['n']", "n=1").await, 2);
    assert_eq!(ids(&node.pages("entities/item?n=1").await), ["i1"]);
    until("the cause is logged", async || server.log().contains("cannot add an index")).await;
}

async fn a_view_is_building_from_its_reload_until_it_has_the_index(database: Database) {
    let (db, code) = (TestDb::Server(database), items(&indexed("")));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.put_items((0..5).map(|n| (format!("i{n}"), json!({"n": n})))).await;
    code.write("entities/item.js", &collection(&indexed("['n']")));
    has(&node.reload().await, 200, "");
    node.caught_up().await;
    let found = node.get("entities/item?n=1").await;
    assert!(found.status == 200 && !found.body.contains("scanned"), "{}", found.body);
}
