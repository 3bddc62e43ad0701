//! Transactions: commands that run and read other entities.

mod cached;
mod features;
mod gathering;
mod generated;
mod in_rust;
mod limits;
mod on_sale;
mod rush;
mod semantics;
mod tools;

use crate::handlers::Directory;
use crate::support::load::history;
use crate::support::quokka::{Reply, Setup, client, get, post, send};
use crate::support::test_db::{TestDb, on_each_engine};
use serde_json::{Value, json};

const DOC: &str = include_str!("doc.js");

/// A directory with the module `doc`.
fn code() -> Directory {
    Directory::new(&[("doc.js", DOC)])
}

fn setup(db: &TestDb, code: &Directory) -> Setup {
    let setup = db.setup().entities(code.path()).set("storage.shards", "6");
    setup.set("commands.timeout", "25s").set("commands.bundle_timeout", "25s")
}

/// A client for the type `doc` on one node.
struct Docs(reqwest::Client, String);

impl Docs {
    fn at(base: &str) -> Docs {
        Docs(client(), base.to_owned())
    }

    /// Sends a command such as `a/any0`, with an idempotency key unless that is empty.
    async fn send(&self, path: &str, key: &str, steps: &Value) -> Reply {
        post(&self.0, &self.1, &format!("doc/{path}"), key, &steps.to_string()).await.unwrap()
    }

    /// Runs a transaction on an entity, and returns its [`result`].
    async fn run(&self, id: &str, steps: Value) -> Value {
        result(&self.send(&format!("{id}/any0"), "", &steps).await)
    }

    async fn get(&self, path: &str) -> Reply {
        get(&self.0, &self.1, &format!("/v1/{path}")).await.unwrap()
    }

    async fn post(&self, path: &str, media: &str, body: String) -> Reply {
        let request = self.0.post(format!("{}/v1/{path}", self.1)).header("content-type", media);
        send(request.body(body)).await.unwrap()
    }

    /// The state, or `null` if there is none.
    async fn state(&self, id: &str) -> Value {
        self.get(&format!("entities/doc/{id}")).await.json()["state"].take()
    }

    async fn events(&self, id: &str) -> Vec<Value> {
        history(&self.0, &self.1, &format!("doc/{id}")).await
    }
}

/// The response, the code of the rejection, or the status and code of the error.
fn result(reply: &Reply) -> Value {
    match reply.json() {
        body if reply.status == 200 => body["response"].clone(),
        body if body["code"] == "rejected" => body["rejection"]["code"].clone(),
        _ => reply.summary().into(),
    }
}

/// A command in a bulk request or a bundle.
fn line(id: &str, command: &str, steps: Value) -> Value {
    json!({"entity_type": "doc", "entity_id": id, "command": command, "request": steps})
}
