//! Migrations, unique constraints, deletion, queries and batch reads of documents.

mod deleted;
mod in_rust;
mod migrated_views;
mod migrations;
mod reading;
mod shape;
mod unique;
mod week_two;

pub use crate::support::quokka::{Reply, Setup, client, get, post, send};
pub use crate::support::test_db::TestDb;
pub use quokka_storage::store;
pub use serde_json::{Value, json};
pub use std::time::{Duration, Instant};

pub const UNIQUE: &str = "export const unique = { name: (state) => state.name };";
/// A migration that gives a different result if it runs twice.
pub const CENTS: &str =
    "(state) => { state.cents = (state.cents ?? state.euros) * 100; delete state.euros; }";

pub fn in_cents() -> String {
    format!("export const reshape = [{CENTS}]; export const state = {{ required: ['cents'] }};")
}

/// A node's module directories, with the type `user`.
pub struct Code(pub tempfile::TempDir);

impl Code {
    pub fn new(exports: &str) -> Code {
        let code = Code(tempfile::tempdir().unwrap());
        code.export(exports);
        code
    }

    pub fn write(&self, file: &str, text: &str) {
        let path = self.0.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub fn export(&self, exports: &str) {
        self.write("entities/user.js", &format!("{exports}\n{}", include_str!("user.js")));
    }

    pub fn on(&self, db: &TestDb) -> Setup {
        let setup = db.setup().entities(&self.0.path().join("entities")).set("storage.shards", "6");
        let setup = setup.set("commands.timeout", "25s").set("commands.bundle_timeout", "25s");
        let views = self.0.path().join("views");
        if views.exists() { setup.set("views.path", views.to_str().unwrap()) } else { setup }
    }
}

/// A client for one node.
pub struct Api(pub reqwest::Client, pub String);

/// A command such as `user/a/set`, in a bundle or a stream.
pub fn line(path: &str, command_id: &str, request: Value) -> Value {
    let parts: Vec<&str> = path.split('/').collect();
    let mut line = json!({"entity_type": parts[0], "entity_id": parts[1], "command": parts[2], "request": request});
    if !command_id.is_empty() {
        line["command_id"] = command_id.into();
    }
    line
}

impl Api {
    pub fn at(base: &str) -> Api {
        Api(client(), base.to_owned())
    }

    pub async fn get(&self, path: &str) -> Reply {
        get(&self.0, &self.1, &format!("/v1/{path}")).await.unwrap()
    }

    pub async fn post(&self, path: &str, body: Value) -> Reply {
        let request =
            self.0.post(format!("{}/v1/{path}", self.1)).header("content-type", "application/json");
        send(request.body(body.to_string())).await.unwrap()
    }

    pub async fn command(&self, path: &str, command_id: &str, request: Value) -> Reply {
        post(&self.0, &self.1, path, command_id, &request.to_string()).await.unwrap()
    }

    pub async fn ok(&self, path: &str, request: Value) -> Value {
        let reply = self.command(path, "", request).await;
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        reply.json()
    }

    pub async fn bundle(&self, commands: &[Value]) -> Reply {
        self.post("bundles", json!({"commands": commands})).await
    }

    /// Sends commands in one bulk request, so that they share batches.
    pub async fn stream(&self, lines: impl Iterator<Item = Value>) -> Vec<Value> {
        let request = self
            .0
            .post(format!("{}/v1/commands", self.1))
            .header("content-type", "application/x-ndjson");
        let reply = send(request.body(lines.map(|line| format!("{line}\n")).collect::<String>()))
            .await
            .unwrap();
        reply.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Creates `u0`, `u1` …, each with a distinct name and one euro.
    pub async fn make_users(&self, count: usize) {
        let make =
            |number| line(&format!("user/u{number}/make"), "", json!({"name": number, "euros": 1}));
        let responses = self.stream((0..count).map(make)).await;
        assert_eq!(responses.iter().filter(|response| response["status"] == 200).count(), count);
    }

    pub async fn reload(&self) -> Reply {
        self.post("admin/handlers/reload", Value::Null).await
    }

    pub async fn erase(&self, entity: &str) {
        let reply = send(self.0.delete(format!("{}/v1/entities/{entity}", self.1))).await.unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
    }

    /// All documents of a type.
    pub async fn all(&self, entity_type: &str) -> Vec<Value> {
        let (mut all, mut after) = (Vec::new(), String::new());
        loop {
            let page = self
                .get(&format!("entities/{entity_type}?include=state&limit=700{after}"))
                .await
                .json();
            all.extend(page["entities"].as_array().unwrap().iter().cloned());
            let Some(next) = page["next"].as_str() else { return all };
            after = format!("&after={next}");
        }
    }

    pub async fn until(&self, path: &str, is_there: impl Fn(&Value) -> bool) -> Value {
        let since = Instant::now();
        loop {
            let response = self.get(path).await.json();
            if is_there(&response) {
                return response;
            }
            assert!(since.elapsed() < Duration::from_secs(90), "{path}: {response}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[track_caller]
pub fn has(reply: &Reply, status: u16, text: &str) {
    assert!(reply.status == status && reply.body.contains(text), "{} {}", reply.status, reply.body);
}

/// The cells that a query returns, separated by spaces.
pub async fn select(db: &TestDb, statement: &str) -> String {
    let rows = open(db).await.select_everywhere(store::Sql::plain(statement), usize::MAX).await;
    rows.unwrap().concat().into_iter().flatten().flatten().collect::<Vec<_>>().join(" ")
}

/// Runs a statement and returns whether it succeeded.
pub async fn execute(db: &TestDb, statement: &str) -> bool {
    open(db).await.execute(vec![store::Sql::plain(statement)]).await.is_ok()
}

pub async fn open(db: &TestDb) -> std::sync::Arc<dyn store::Store> {
    let options = |shards| store::Options {
        url: db.url(),
        shards: quokka_core::ShardCount::new(shards).unwrap(),
        pool: 2,
        statement_timeout: Duration::from_secs(30),
        retry_for: Duration::from_secs(2),
    };
    match store::open_as_it_is(&options(6)).await {
        Err(store::OpenError::Shards { .. }) => store::open_as_it_is(&options(1)).await.unwrap(),
        opened => opened.unwrap(),
    }
}
