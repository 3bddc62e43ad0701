//! `POST /v1/watch`, and which live queries run again after a change.

use super::served::{command, keys, with_views};
use super::sinks::module;
use crate::access::new_token;
use crate::erasure::entities::erase;
use crate::support::cluster::Nodes;
use crate::support::follow::Stream;
use crate::support::quokka::{Server, client, send};
use crate::support::test_db::TestDb;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(super) fn request(server: &Server, body: Value) -> RequestBuilder {
    // As `curl --json` does.
    let request =
        client().post(format!("{}/v1/watch", server.base)).header("accept", "application/json");
    request.json(&body).timeout(Duration::from_secs(120))
}

pub(super) struct Watch {
    stream: Stream,
    /// The last event of each path.
    pub newest: BTreeMap<usize, Value>,
}

impl Watch {
    pub async fn of(request: RequestBuilder) -> Watch {
        Watch { stream: Stream::of(request).await, newest: BTreeMap::new() }
    }

    /// Reads events until the last one of a path meets a condition.
    pub async fn until(&mut self, index: usize, holds: impl Fn(&Value) -> bool) {
        // Sooner than a query runs without a reason. Heartbeats make the loop check it.
        let give_up = Instant::now() + Duration::from_secs(45);
        while !self.newest.get(&index).is_some_and(&holds) {
            assert!(Instant::now() < give_up, "{index} is still {:?}", self.newest.get(&index));
            let block = self.stream.block().await.unwrap_or_else(|| panic!("{:?}", self.newest));
            if let [id, event, data] = Vec::from_iter(block.trim_end().lines())[..] {
                let data: Value = serde_json::from_str(&data["data: ".len()..]).unwrap();
                assert_eq!(event == "event: problem", data["status"].is_u64(), "{block}");
                self.newest.insert(id["id: ".len()..].parse().unwrap(), data);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_stream_follows_documents_rows_and_queries_on_any_node() {
    let (db, views) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    module(views.path(), "kept", "database");
    let nodes = Nodes::static_pair(with_views(db.setup(), views.path())).await;
    let mut paths = Vec::from(
        [
            "entities/account/a",
            "views/kept/a",
            "views/kept?owner=bob&count",
            "views/kept?balance=1",
            "feed",
        ]
        .map(|path| format!("/v1/{path}")),
    );
    paths.extend((5..100).map(|number| format!("/v1/views/kept?owner=o{number}")));
    for node in [0, 1] {
        let (server, other) = (nodes.server(node), nodes.server(1 - node));
        let id = ["a", "b"][node];
        (paths[0], paths[1]) =
            (format!("/v1/entities/account/{id}"), format!("/v1/views/kept/{id}"));
        let mut watch = Watch::of(request(server, json!({"paths": paths}))).await;
        watch.until(0, |it| it["code"] == "entity-not-found").await;
        watch.until(3, |it| it["code"] == "invalid-query").await;
        watch.until(4, |it| it["status"] == 404).await;
        command(other, &format!("account/{id}/open"), &json!({"owner": "bob", "amount": 101}))
            .await;
        watch.until(2, |it| it["groups"][0]["count"] == 1).await;
        watch.until(99, |it| keys(it).is_empty()).await;

        // At first, all queries run several times. Later, a change concerns three of them.
        let (mut balance, mut quiet) = (101, 0);
        while quiet < 5 {
            let before = nodes.metric(node, "quokka_live_query_runs_total").await;
            command(other, &format!("account/{id}/deposit"), &json!({"amount": 100})).await;
            balance += 100;
            watch.until(0, |it| it["state"]["balance"] == balance).await;
            watch.until(1, |it| it["document"]["balance"] == balance).await;
            let runs = nodes.metric(node, "quokka_live_query_runs_total").await - before;
            quiet = if runs <= 6.0 { quiet + 1 } else { 0 };
            assert!(balance < 10_000, "{runs} queries ran");
        }
        assert_eq!(erase(other, &format!("account/{id}")).await.status, 200);
        watch.until(0, |it| it["code"] == "erased").await;
        watch.until(1, |it| it["document"].is_null()).await;
        watch.until(2, |it| it["groups"][0]["count"] == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aggregate_follows_rows_that_leave_its_filter() {
    let (db, dir) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let (entities, views) = (dir.path().join("entities"), dir.path().join("views"));
    let item = "import { documents } from 'quokka:documents'; export const commands = documents();
        export const query = { columns: { size: 'integer' }, indexes: [['size']] };";
    let view = "export default { from: ['item'], columns: { size: 'integer' }, indexes: [['size']],
        map: ({ entity_id, state }) => ({ key: entity_id, set: state }) };";
    for (directory, file, text) in [(&entities, "item.js", item), (&views, "sizes.js", view)] {
        std::fs::create_dir(directory).unwrap();
        std::fs::write(directory.join(file), text).unwrap();
    }
    let server = with_views(db.setup().entities(&entities), &views).start();
    let paths = ["/v1/entities/item?size[gte]=5&count", "/v1/views/sizes?size[gte]=5&count"];
    let mut watch = Watch::of(request(&server, json!({"paths": paths}))).await;
    for (name, size, count) in
        [("put", 5, 1), ("put", 4, 0), ("put", 9, 1), ("delete", 0, 0)].repeat(2)
    {
        let request = if name == "put" { json!({"size": size}) } else { Value::Null };
        command(&server, &format!("item/a/{name}"), &request).await;
        for index in [0, 1] {
            watch.until(index, |it| it["groups"][0]["count"] == count).await;
        }
    }
}

/// The second declaration has the same generation number, and another column at the same index.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_follows_a_view_that_is_dropped_and_declared_again() {
    // A query ends if its view is missing for five seconds, which can happen on a busy machine.
    for _ in 0..10 {
        if outlasts_a_drop().await {
            return;
        }
    }
    panic!("the query always ended");
}

async fn outlasts_a_drop() -> bool {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    let file = directory.path().join("owners.js");
    let declare = |columns: &str, set: &str| {
        let text = format!(
            "export default {{ from: ['account'], columns: {{ {columns} }},
               indexes: Object.keys({{ {columns} }}).map((name) => [name]),
               map: ({{ entity_id, state }}) => ({{ key: entity_id, set: {{ {set} }} }}) }};"
        );
        std::fs::write(&file, text).unwrap();
    };
    declare("owner: 'string'", "owner: state.owner");
    module(directory.path(), "kept", "database");
    let server = with_views(db.setup(), directory.path()).start();
    let admin = async |method, path: &str| {
        let url = format!("{}/v1/admin/{path}", server.base);
        let reply = send(client().request(method, url)).await.unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
    };
    let open = async |id: &str, owner: &str| {
        command(&server, &format!("account/{id}/open"), &json!({"owner": owner})).await;
    };
    let watch = async |query: &str| {
        Watch::of(request(&server, json!({"paths": [format!("/v1/views/owners?{query}")]}))).await
    };
    open("a", "bob").await;
    let mut old = watch("owner=bob").await;
    old.until(0, |it| keys(it) == ["a"]).await;

    std::fs::remove_file(&file).unwrap();
    admin(Method::POST, "handlers/reload").await;
    admin(Method::DELETE, "views/owners").await;
    declare("id: 'string', owner: 'string'", "id: entity_id, owner: state.owner");
    admin(Method::POST, "handlers/reload").await;
    let has_ended = |event: &Value| event["code"] == "unknown-view" || event["status"] == 503;
    for (id, expected) in [("b", 2), ("c", 3), ("d", 4)] {
        open(id, "bob").await;
        old.until(0, |it| has_ended(it) || keys(it).len() == expected).await;
    }
    if has_ended(&old.newest[&0]) {
        return false;
    }
    let mut new = watch("id=bob").await;
    new.until(0, |it| keys(it).is_empty()).await;
    open("bob", "eve").await;
    new.until(0, |it| keys(it) == ["bob"]).await;
    true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_path_is_authorized_and_the_body_is_validated() {
    let (db, directory) = (TestDb::sqlite().unwrap(), tempfile::tempdir().unwrap());
    module(directory.path(), "kept", "database");
    let ((token, entry), file) =
        (new_token("bob", "customer"), directory.path().join("quokka.toml"));
    let role = "[auth.roles.customer]\nrules = ['read:account']\nentity = '{sub}'\n";
    std::fs::write(&file, format!("{role}{entry}")).unwrap();
    let mut setup = with_views(db.setup(), directory.path());
    setup.config = Some(file);
    let server = setup.start();
    let summary = async |request: RequestBuilder| send(request).await.unwrap().summary();
    assert_eq!(summary(request(&server, json!({"paths": ["/"]}))).await, "401 unauthenticated");
    for body in [
        json!({"paths": []}),
        json!({"paths": vec!["/"; 101]}),
        json!([["/"]]),
        json!({"paths": [1]}),
    ] {
        assert_eq!(
            summary(request(&server, body).bearer_auth(&token)).await,
            "400 invalid-request"
        );
    }
    let (paths, codes): (Vec<_>, Vec<_>) = [
        ("/v1/entities/account/bob", "entity-not-found"),
        ("/v1/entities/account/eve", "forbidden"),
        ("/v1/entities/account/%65ve", "forbidden"),
        ("/v1/entities/account/bob?version=1", "invalid-query"),
        ("/v1/entities/account/bob/events", "not-found"),
        ("/v1/entities/account", "invalid-query"),
        ("/v1/views/kept", "forbidden"),
        ("/v1/views/_account/eve", "forbidden"),
        ("", "not-found"),
    ]
    .into_iter()
    .unzip();
    let mut watch = Watch::of(request(&server, json!({"paths": paths})).bearer_auth(&token)).await;
    for (index, code) in codes.into_iter().enumerate() {
        watch.until(index, |_| true).await;
        assert_eq!(watch.newest[&index]["code"], code, "{}", paths[index]);
    }
}
