//! Sends `seed.jsonl`: commands and bundles with ids, which happen once however often they are sent.

use super::local::Server;
use super::show::counted;
use anyhow::{Context, bail, ensure};
use serde_json::Value;
use std::path::Path;

pub const FILE: &str = "seed.jsonl";

/// One line after another, up to the first that is not accepted. Says how many were new.
pub async fn send(server: &Server) -> anyhow::Result<String> {
    let text = crate::text_file::read(Path::new(FILE)).context(FILE)?;
    let client = reqwest::Client::builder().no_proxy().tls_built_in_root_certs(false).build()?;
    let (mut all, mut new) = (0, 0);
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let sent = send_line(&client, server, line).await;
        new += usize::from(sent.with_context(|| format!("{FILE}:{number}"))?);
        all += 1;
    }
    Ok(format!("{}, {new} new", counted(all, "seed")))
}

/// Whether it was new.
async fn send_line(client: &reqwest::Client, server: &Server, line: &str) -> anyhow::Result<bool> {
    let seed: Value = serde_json::from_str(line).context("a line holds one JSON object")?;
    let (path, media_type, commands) = match seed["commands"].as_array() {
        Some(commands) => ("bundles", "application/json", commands.as_slice()),
        None => ("commands", "application/x-ndjson", std::slice::from_ref(&seed)),
    };
    let has_id = commands.iter().any(|command| command["command_id"].is_string());
    ensure!(has_id, "without a command_id it would happen at every start");
    let mut request = client.post(format!("{}/v1/{path}", server.url)).body(line.to_owned());
    if let Some(token) = &server.token {
        request = request.bearer_auth(token);
    }
    let reply = request.header("content-type", media_type).send().await?;
    let headers = reply.headers().clone();
    let answer: Value = serde_json::from_str(&reply.text().await?).context("it got no answer")?;
    let is =
        |mark: &str| answer[mark] == true || headers.contains_key(format!("idempotency-{mark}"));
    ensure!(
        !is("mismatch"),
        "its command_id was used for another request: change it, or use --fresh"
    );
    match (answer["code"].is_string(), answer["index"].as_u64()) {
        (false, _) => Ok(!is("replayed")),
        (true, Some(index)) => bail!("command {index}: {}", fault(&answer["problem"])),
        (true, None) => bail!(fault(&answer)),
    }
}

fn fault(problem: &Value) -> String {
    let parts = ["/code", "/detail", "/handler/message"].into_iter();
    parts.filter_map(|pointer| problem.pointer(pointer)?.as_str()).collect::<Vec<_>>().join(": ")
}
