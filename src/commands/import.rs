//! `quokka import`: fills a new database from an export.

use crate::tools::database::{self, Database};
use crate::tools::terminal::counted;
use crate::tools::transfer::{self, Imported};
use anyhow::bail;
use clap::Args;
use std::path::PathBuf;
use std::time::Instant;

pub(super) const EXAMPLES: &str = "\
Import first, then start the servers. Versions, times, answers and command ids stay as they were, so
a retry gets its first answer. Where it is cut off, the same command goes on.

Examples:
  quokka import --storage mysql://app:secret@db:3306/quokka all.jsonl.zst
  quokka export --config old.toml | quokka import --config new.toml -";

/// The arguments of `quokka import`.
#[derive(Debug, Clone, Args)]
pub struct ImportArgs {
    /// What `quokka export` has made; - for the standard input
    pub file: PathBuf,
    /// The destination
    #[command(flatten)]
    pub database: Database,
}

/// Imports the file, and writes a summary to standard error.
pub async fn run(args: &ImportArgs) -> anyhow::Result<()> {
    let began = Instant::now();
    let config = database::find(&args.database, |_| bail!("name the new database by --storage"))?;
    let Imported { events, types, skipped, shards } = transfer::import(&config, &args.file).await?;
    let (events, types) = (counted(events, "event"), counted(types, "type"));
    let seconds = began.elapsed().as_secs_f64();
    eprintln!("imported {events} of {types} into {} in {seconds:.1} s", config.storage.url);
    if skipped > 0 {
        eprintln!("an earlier run had written {skipped} of them");
    }
    if shards.get() != config.storage.shards {
        eprintln!("its servers need storage.shards = {}", shards.get());
    }
    Ok(())
}
