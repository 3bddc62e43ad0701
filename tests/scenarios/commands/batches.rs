//! How events are batched into statements, with a `max_allowed_packet` of 4 MiB and with the
//! engine's defaults.

use crate::support::quokka::{Reply, Server, client, get, patient_client, post, send};
use crate::support::server::{Engine, Settings};
use crate::support::test_db::{TestDb, on_each_engine};
use serde_json::{Value, json};

const COMMANDS: usize = 2000;
/// Events share a statement if commands arrive faster than statements finish. Without batching, the
/// mean would be 1.
const MEAN_ROWS_MIN: f64 = 8.0;

/// The sum and the count of the histogram `quokka_batch_rows`.
async fn batch_rows(server: &Server) -> (f64, f64) {
    let metrics = get(&client(), &server.base, "/metrics").await.unwrap().body;
    let total = |name: &str| -> f64 {
        let values = metrics
            .lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.rsplit_once(' '));
        values
            .filter(|(key, _)| key.split('{').next() == Some(name))
            .map(|(_, value)| value.parse::<f64>().unwrap())
            .sum()
    };
    (total("quokka_batch_rows_sum"), total("quokka_batch_rows_count"))
}

async fn hot_entities_share_statements(db: TestDb) {
    let server = db.setup().start();
    let line = |number: usize| {
        let request = json!({ "amount": 1 });
        json!({ "entity_type": "account", "entity_id": "hot", "command": "deposit", "command_id": number.to_string(), "request": request }).to_string() + "\n"
    };
    let lines: String = (0..COMMANDS).map(line).collect();
    let request = client()
        .post(format!("{}/v1/commands", server.base))
        .header("content-type", "application/x-ndjson")
        .body(lines);
    let Reply { body, .. } = send(request).await.unwrap();
    let responses: Vec<Value> =
        body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(
        responses.len() == COMMANDS && responses.iter().all(|response| response["status"] == 200),
        "{:?}",
        responses.last()
    );
    let (rows, statements) = batch_rows(&server).await;
    assert!(
        rows >= COMMANDS as f64 && rows / statements >= MEAN_ROWS_MIN,
        "{rows} rows in {statements} statements"
    );
}

/// Each string doubles in length when escaped, and nearly fills a 4 MiB statement. Oversized
/// batches are written in parts, every command succeeds, and nothing is lost.
async fn events_too_large_to_share_a_statement_are_written_one_by_one(db: TestDb) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("note.js"),
        "export const commands = { put: { creates: \"if-missing\", handle(state, request) { state.text = request.text; return 1 } } };",
    )
    .unwrap();
    // About 25 MB go through one entity, which takes a while on a slow machine.
    let server = db.setup().entities(directory.path()).set("commands.timeout", "60s").start();
    let text = r#"'\""#.repeat(180_000);
    let (client, base) = (patient_client(), server.base.as_str());
    let put = |number: usize| {
        let request = json!({ "text": format!("{number}{text}") }).to_string();
        let client = &client;
        async move { post(client, base, "note/large/put", &number.to_string(), &request).await.unwrap() }
    };
    let replies = futures_util::future::join_all((0..12).map(put)).await;
    for reply in &replies {
        assert_eq!(reply.status, 200, "{}", &reply.body[..reply.body.len().min(500)]);
    }
    let entity = get(&client, base, "/v1/entities/note/large").await.unwrap().json();
    assert_eq!(entity["version"], 12);
    let stored = entity["state"]["text"].as_str().unwrap();
    assert!(
        stored.ends_with(&text)
            && (0..12).any(|number| stored.len() == text.len() + number.to_string().len())
    );
}

on_each_engine!(share_statements, hot_entities_share_statements);
on_each_engine!(too_large_to_share, events_too_large_to_share_a_statement_are_written_one_by_one);

mod with_the_defaults_of_the_engine {
    use super::*;

    async fn both(engine: Engine) {
        if let Some(db) = TestDb::on_server_with(engine, Settings::Defaults).await {
            hot_entities_share_statements(db).await;
        }
        if let Some(db) = TestDb::on_server_with(engine, Settings::Defaults).await {
            events_too_large_to_share_a_statement_are_written_one_by_one(db).await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn mariadb() {
        both(Engine::MariaDb).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn mysql() {
        both(Engine::MySql).await;
    }
}
