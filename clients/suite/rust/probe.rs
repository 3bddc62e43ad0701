//! Compiles only if the chosen crate builds have the required features and are compatible.

#[derive(serde::Serialize, serde::Deserialize)]
struct Derived(serde_json::Value);

fn fit(_: impl http_body::Body, _: impl tokio::io::AsyncRead, _: impl serde::Serialize) {}

pub fn probe(body: reqwest::Body, socket: reqwest::Upgraded, _: reqwest::Certificate) {
    fit(body, socket, Derived(serde_json::Value::Null));
}

#[tokio::main]
pub async fn run() {
    tokio::time::sleep(std::time::Duration::ZERO).await;
}
