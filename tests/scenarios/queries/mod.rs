//! Collections: `quokka:documents`, queryable types, scans and CSV.

mod access;
mod backups;
mod commands;
mod costs;
mod csv;
mod csv_round_trip;
mod filters;
mod find;
mod fresh;
mod jobs;
mod lifecycle;
mod locks;
mod model;
mod options;
mod plans;
mod property;
mod random;
mod scans;
mod search;
mod search_edits;
mod sql;
mod unfit;
mod unicode_data;
mod values;
mod without_copy;

use crate::documents::*;
use crate::support::follow::Stream;
use crate::support::test_db::on_each_engine;

/// A module with the ready-made commands and these other exports.
fn collection(exports: &str) -> String {
    format!(
        "import {{ documents }} from 'quokka:documents';\n\
         export const commands = documents();\n{exports}"
    )
}

/// Code with the collection `item`.
fn items(exports: &str) -> Code {
    let code = Code(tempfile::tempdir().unwrap());
    code.write("entities/item.js", &collection(exports));
    code
}

fn ids(documents: &[Value]) -> Vec<&str> {
    documents.iter().map(|document| document["entity_id"].as_str().unwrap()).collect()
}

impl Api {
    /// Puts these items, and waits until queries see them.
    async fn put_items(&self, items: impl IntoIterator<Item = (String, Value)>) {
        let put = |(id, state)| line(&format!("item/{id}/put"), "", state);
        for response in self.stream(items.into_iter().map(put)).await {
            assert_eq!(response["status"], 200, "{response}");
        }
        self.caught_up().await;
    }

    /// Waits until all views have applied all events, and none is being rebuilt.
    async fn caught_up(&self) {
        let is_done = |view: &Value| view["status"] == "running" && view["lag_events"] == 0;
        let are_done = |status: &Value| {
            status["views"].as_array().is_some_and(|all| !all.is_empty() && all.iter().all(is_done))
        };
        for view in self.until("views", are_done).await["views"].as_array().unwrap() {
            assert_eq!(view["dead_letters"], 0, "{view}");
        }
    }

    /// The documents, rows or groups of all pages of a query.
    async fn pages(&self, path: &str) -> Vec<Value> {
        let (mut all, mut cursor) = (Vec::new(), String::new());
        loop {
            let reply = self.get(&format!("{path}{cursor}")).await;
            assert_eq!(reply.status, 200, "{path}: {}", reply.body);
            let page = reply.json();
            let found = ["entities", "documents", "groups"].map(|name| page[name].as_array());
            all.extend(found.into_iter().flatten().flatten().cloned());
            let Some(next) = page["next"].as_str() else { return all };
            cursor = format!("&cursor={next}");
        }
    }

    /// One page of `POST /v1/find`.
    async fn find(&self, body: Value) -> Value {
        let reply = self.post("find", body.clone()).await;
        assert_eq!(reply.status, 200, "{body}: {}", reply.body);
        reply.json()
    }

    fn accepting(&self, media: &str, path: &str) -> reqwest::RequestBuilder {
        self.0.get(format!("{}/v1/{path}", self.1)).header("accept", media)
    }

    async fn csv(&self, path: &str) -> Reply {
        send(self.accepting("text/csv", path)).await.unwrap()
    }
}

/// The next result of a live query.
async fn next_result(stream: &mut Stream) -> Value {
    loop {
        if let Some(data) = stream.block().await.unwrap().strip_prefix("data: ") {
            return serde_json::from_str(data).unwrap();
        }
    }
}
