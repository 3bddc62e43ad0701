//! `quokka migrate`: waits until a server has migrated all documents, and retries failed ones.

use crate::tools::client::RemoteFlags;
use crate::tools::terminal::{PROGRESS_EVERY, print_response, progress_bar};
use anyhow::ensure;
use quokka_engine::rules::{Status, TypeStatus};

const PATH: &str = "/v1/admin/reshape";

pub(super) const EXAMPLES: &str = "\
Servers migrate documents automatically when a function is appended to a module's `reshape` list,
and continue if you interrupt this command. Exits with 1 if some documents cannot be migrated;
`quokka check --documents` lists them.

Examples:
  # Wait for the migrations of the local server
  quokka migrate
  # Wait on another server, and print the result as JSON
  quokka migrate --url http://10.0.0.2:9865 --json";

pub(super) async fn run(args: &RemoteFlags) -> anyhow::Result<()> {
    let client = args.client()?;
    let mut status: Status = client.post(PATH, &()).await?;
    let bar = progress_bar(None, "{pos} documents, {per_sec:0}");
    while status.entity_types.iter().any(|one| !one.done) {
        bar.set_position(status.entity_types.iter().map(|one| one.documents).sum());
        tokio::time::sleep(PROGRESS_EVERY).await;
        status = client.get(PATH).await?;
    }
    bar.finish_and_clear();
    let line = |TypeStatus { name, shape, documents, misfits, .. }: &TypeStatus| {
        format!(
            "{name}: {} of {documents} documents are at schema version {shape}",
            documents - misfits
        )
    };
    let text = match status.entity_types.as_slice() {
        [] => "no active module exports `reshape`; if you added one, reload the handlers".into(),
        types => types.iter().map(line).collect::<Vec<_>>().join("\n"),
    };
    print_response(args.json, &status, text)?;
    let misfits: u64 = status.entity_types.iter().map(|one| one.misfits).sum();
    ensure!(
        misfits == 0,
        "documents that cannot be migrated: {misfits}; `quokka check --documents` lists them"
    );
    Ok(())
}
