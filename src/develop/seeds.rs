//! Sends `seed.jsonl`: commands with ids, which happen once however often they are sent.

use super::local::Server;
use super::show::counted;
use anyhow::{Context, ensure};
use serde_json::Value;
use std::path::Path;

pub const FILE: &str = "seed.jsonl";

/// Says how many were new. An error names all lines that were not accepted.
pub async fn send(server: &Server) -> anyhow::Result<String> {
    let text = crate::text_file::read(Path::new(FILE)).context(FILE)?;
    let lines: Vec<_> =
        (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()).collect();
    let mut body = String::new();
    for (number, line) in &lines {
        let command: Value = serde_json::from_str(line)
            .with_context(|| format!("{FILE}:{number}: a line holds one command as JSON"))?;
        let has_id = command["command_id"].is_string();
        ensure!(has_id, "{FILE}:{number}: without a command_id it would happen at every start");
        body.extend([line, "\n"]);
    }
    let client = reqwest::Client::builder().no_proxy().tls_built_in_root_certs(false).build()?;
    let mut request = client.post(format!("{}/v1/commands", server.url)).body(body);
    if let Some(token) = &server.token {
        request = request.bearer_auth(token);
    }
    let answers = request.header("content-type", "application/x-ndjson").send().await?;
    let answers = answers.error_for_status()?.text().await?;
    let (mut new, mut faults, mut answers) = (0, Vec::new(), answers.lines());
    for (number, _) in &lines {
        let answer = answers.next().and_then(|answer| serde_json::from_str(answer).ok());
        let answer: Value = answer.with_context(|| format!("{FILE}:{number} got no answer"))?;
        new += usize::from(answer["replayed"] != true);
        faults.extend(fault(&answer).map(|fault| format!("{FILE}:{number}: {fault}")));
    }
    ensure!(faults.is_empty(), faults.join("\n"));
    Ok(format!("{}, {new} new", counted(lines.len(), "seed")))
}

fn fault(answer: &Value) -> Option<String> {
    if answer["mismatch"] == true {
        return Some(
            "its command_id was used for another request: change it, or use --fresh".into(),
        );
    }
    let parts = ["/code", "/detail", "/errors/0/pointer", "/errors/0/message", "/handler/message"];
    let parts = parts.into_iter().filter_map(|pointer| answer.pointer(pointer)?.as_str());
    let parts: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();
    (answer["status"] != 200).then(|| parts.join(": "))
}
