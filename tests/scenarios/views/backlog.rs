//! A view that is several batches behind, and therefore reads one while it writes another.

use super::served::{until, view, with_views};
use crate::support::quokka::{client, send};
use crate::support::test_db::TestDb;
use serde_json::json;

const ENTITIES: usize = 7;
const VERSIONS: usize = 650;

/// One row for each event.
const EVENTS: &str = "export default { from: ['account'], columns: { n: 'integer' }, scans: true,
    map: ({ entity_id, version }) => ({ key: `${entity_id}.${version}`, set: { n: version } }) };";

#[tokio::test]
async fn view_catches_up_with_every_event_of_a_backlog() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let setup = db.setup().set("storage.shards", "3");
    let server = setup.start();
    let line = |number: usize| {
        let id = format!("a{}", number % ENTITIES);
        let command = json!({"entity_type": "account", "entity_id": id, "command": "deposit",
            "command_id": format!("c{number}"), "request": {"amount": 1}});
        format!("{command}\n")
    };
    let request = client().post(format!("{}/v1/commands", server.base));
    let request = request.header("content-type", "application/x-ndjson");
    let lines: String = (0..ENTITIES * VERSIONS).map(line).collect();
    let results = send(request.body(lines)).await.unwrap().body;
    assert_eq!(results.matches(r#""status":200"#).count(), ENTITIES * VERSIONS);
    assert!(server.stop().success());

    std::fs::write(directory.path().join("events.js"), EVENTS).unwrap();
    let server = with_views(setup.clone(), directory.path()).start();
    for entity in 0..ENTITIES {
        until(&server, &format!("/v1/views/events/a{entity}.{VERSIONS}"), |row| !row.is_null())
            .await;
    }
    assert_eq!(view(&server, "events?count").await["groups"][0]["count"], ENTITIES * VERSIONS);
}
