//! Table format 9 stores less, and nothing that is read shows it.

use super::assert_output;
use crate::documents::*;
use crate::store::until;
use crate::support::test_db::on_each_engine;
use quokka_storage::log::archive::Archive;

const ITEM: &str = "import { documents } from 'quokka:documents';
    export const commands = documents();";
const NAMES: &str = "export default { from: ['item'], columns: { name: 'string' },
    map: ({ entity_id, state }) => ({ key: entity_id, set: { name: state.name } }) };";

/// The stored request of an item's first event, and the first character of its rows' origins.
async fn stored(db: &TestDb, node: &Api, id: &str) -> [String; 3] {
    has(&node.get("entities/item?min=$now").await, 200, id);
    has(&node.get(&format!("views/names/{id}?min=$now")).await, 200, id);
    let origin = |table| format!("SELECT SUBSTR(_origin, 1, 1) FROM {table} WHERE `key` = '{id}'");
    let request = format!("SELECT request FROM item WHERE entity_id = '{id}' AND version = 1");
    let (of_type, of_view) = (origin("quokka_v1__item"), origin("quokka_v1_names"));
    [select(db, &request).await, select(db, &of_type).await, select(db, &of_view).await]
}

on_each_engine!(rows_of_both_formats_are_read_alike, both_formats);
async fn both_formats(db: TestDb) {
    let code = Code(tempfile::tempdir().unwrap());
    code.write("entities/item.js", ITEM);
    code.on(&db).start().stop();
    code.write("entities/item.js", &format!("{ITEM} export const query = {{}};"));
    code.write("views/names.js", NAMES);
    let (request, text) = (json!({"name": "Zoë"}), r#"{"name":"Zoë"}"#);
    let archive = Archive::new(open(&db).await, None, u64::MAX);
    assert!(execute(&db, "UPDATE quokka_meta SET schema_version = 8").await);
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let first = node.command("item/old/put", "c", request.clone()).await;
    assert_eq!(stored(&db, &node, "old").await, [text, "{", "{"]);
    let history = node.get("entities/item/old/events").await.body;
    let hashes = code.0.path().join("hashes").display().to_string();
    assert_output(code.on(&db).run(&["verify", "--save", &hashes]), true, &[]);

    // A running node learns of the format with its next append.
    archive.list.begin_lean_format().await.unwrap();
    let second = node.command("item/new/put", "c", request.clone()).await;
    assert_eq!(stored(&db, &node, "new").await[0], "=");
    server.stop();
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    for (id, original) in [("old", first), ("new", second)] {
        let path = format!("item/{id}/put");
        assert_eq!(node.command(&path, "c", request.clone()).await.body, original.body);
        has(&node.command(&path, "c", json!({"name": "Ada"})).await, 422, "command-id-reused");
        let events = node.get(&format!("entities/item/{id}/events")).await;
        has(&events, 200, &format!(r#""request":{text}"#));
    }
    assert_eq!(node.get("entities/item/old/events").await.body, history);
    let feed = node.get("feed?types=item").await.body;
    assert_eq!(feed.matches(&format!(r#""request":{text}"#)).count(), 2, "{feed}");

    node.ok("item/old/patch", json!({"name": "Ada"})).await;
    assert_eq!(stored(&db, &node, "old").await, [text, "", "["]);
    node.erase("item/new").await;
    let rows = "SELECT COUNT(*) FROM quokka_v1_names";
    until("the row is gone", async || select(&db, rows).await == "1").await;
    assert_output(code.on(&db).run(&["verify", "--views", "--against", &hashes]), true, &[]);
    let limit = "SELECT oldest_program FROM quokka_formats WHERE format = 9";
    assert_eq!(select(&db, limit).await, "0.31.0");
}
