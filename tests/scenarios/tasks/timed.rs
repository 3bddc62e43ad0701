//! The entity type `bell`, which sets and cancels the tasks that a request describes.

use crate::archive::rows;
use crate::store::until;
use crate::support::load::history;
use crate::support::quokka::{Reply, Setup, client, post, send};
use crate::support::test_db::TestDb;
use serde_json::{Value, json};

/// The directory that contains the module.
pub struct Code(pub tempfile::TempDir);

impl Code {
    pub fn new() -> Code {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("bell.js"), include_str!("timed.js")).unwrap();
        Code(directory)
    }

    pub fn write(&self, file: &str, text: &str) {
        std::fs::write(self.0.path().join(file), text).unwrap();
    }

    pub fn on(&self, db: &TestDb) -> Setup {
        let setup = db.setup().entities(self.0.path()).set("storage.shards", "6");
        setup.set("commands.timeout", "25s").set("commands.bundle_timeout", "25s")
    }
}

/// A client for one node.
pub struct Bells(pub reqwest::Client, String);

impl Bells {
    pub fn at(base: &str) -> Bells {
        Bells(client(), base.to_owned())
    }

    /// A command such as `a/change`.
    pub async fn send(&self, path: &str, request: Value) -> Reply {
        post(&self.0, &self.1, &format!("bell/{path}"), "", &request.to_string()).await.unwrap()
    }

    pub async fn ok(&self, path: &str, request: Value) {
        let reply = self.send(path, request).await;
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    }

    pub async fn post(&self, path: &str, media: &str, body: String) -> Reply {
        let request = self.0.post(format!("{}/v1/{path}", self.1)).header("content-type", media);
        send(request.body(body)).await.unwrap()
    }

    /// Changes the tasks of several entities in one bulk request.
    pub async fn change_all(&self, changes: impl Iterator<Item = (String, Value)>) {
        let lines: Vec<String> =
            changes.map(|(id, tasks)| format!("{}\n", line(&id, "change", tasks))).collect();
        let responses = self.post("commands", "application/x-ndjson", lines.concat()).await.body;
        assert_eq!(responses.matches("\"status\":200").count(), lines.len(), "{responses}");
    }

    pub async fn events(&self, id: &str) -> Vec<Value> {
        history(&self.0, &self.1, &format!("bell/{id}")).await
    }

    /// Waits until there are at least `count` events of `ring`, and returns them.
    pub async fn rung(&self, id: &str, count: usize) -> Vec<Value> {
        let mut rung = Vec::new();
        until(&format!("{id} has rung {count} times"), async || {
            rung = self.events(id).await;
            rung.retain(|event| event["command"] == "ring");
            rung.len() >= count
        })
        .await;
        rung
    }
}

/// A command in a stream or a bundle.
pub fn line(id: &str, command: &str, request: Value) -> Value {
    json!({"entity_type": "bell", "entity_id": id, "command": command, "request": request})
}

/// The number of tasks that match an SQL condition.
pub async fn pending(db: &TestDb, condition: &str) -> u64 {
    rows(db, &format!("quokka_tasks WHERE {condition}")).await
}

pub async fn until_pending(db: &TestDb, condition: &str, count: u64) {
    let what = format!("{count} tasks with {condition}");
    until(&what, async || pending(db, condition).await == count).await;
}

/// In milliseconds.
pub fn committed_at(event: &Value) -> i64 {
    let time: jiff::Timestamp = event["committed_at"].as_str().unwrap().parse().unwrap();
    time.as_millisecond()
}

/// A field of `context.task`, or `context.now`, as a run saw it.
pub fn observed(event: &Value, member: &str) -> i64 {
    event["response"][member].as_i64().unwrap_or_else(|| panic!("{event}"))
}

pub fn now() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
