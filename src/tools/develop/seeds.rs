//! Sends `seed.jsonl`. Its commands and bundles have ids, so sending it again has no effect.

use super::local::Server;
use crate::tools::send::{Attempt, Link, RECORD_BYTES_MAX};
use crate::tools::terminal::counted;
use anyhow::{Context, bail, ensure};
use serde_json::Value;
use std::path::Path;

pub(crate) const FILE: &str = "seed.jsonl";

/// Sends the lines in order, and stops at the first that is not accepted. Returns a summary.
pub(crate) async fn send(server: &Server) -> anyhow::Result<String> {
    let text = quokka_platform::text_file::read(Path::new(FILE)).context(FILE)?;
    let mut link = Link::new(&server.url, server.token.as_deref(), None)?;
    let (mut all, mut new) = (0, 0);
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let sent = send_line(&mut link, line).await;
        new += usize::from(sent.with_context(|| format!("{FILE}:{number}"))?);
        all += 1;
    }
    Ok(format!("{}, {new} new", counted(all, "seed")))
}

/// Returns whether the line was newly recorded.
async fn send_line(link: &mut Link, line: &str) -> anyhow::Result<bool> {
    ensure!(
        line.len() <= RECORD_BYTES_MAX,
        "the line is longer than 4 MiB, which no server accepts"
    );
    let seed: Value = serde_json::from_str(line).context("expected one JSON object per line")?;
    let bundled = seed["commands"].as_array();
    let commands = bundled.map_or(std::slice::from_ref(&seed), Vec::as_slice);
    let has_id = commands.iter().any(|command| command["command_id"].is_string());
    ensure!(has_id, "add a command_id, or the command would run again at every start");
    let attempt = match bundled {
        Some(_) => link.bundle(line).await,
        None => link.commands(&[line]).await.pop().context("the server did not respond")?,
    };
    match attempt {
        Attempt::Recorded { is_mismatch: true, .. } => {
            bail!("its command_id was used for another request: change it, or use --fresh")
        }
        Attempt::Recorded { is_replayed, rejection: None, .. } => Ok(!is_replayed),
        other => bail!("{}", other.reason()),
    }
}
