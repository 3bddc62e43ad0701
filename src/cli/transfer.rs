//! The arguments of `quokka export` and `quokka import`.

use clap::Args;
use std::path::PathBuf;

pub(super) const EXPORT_EXAMPLES: &str = "\
Reads database and archive by itself, beside servers or without them, and changes nothing. An export
of everything holds the secret of the database: keep it as you keep a backup.

Examples:
  quokka export --storage sqlite:quokka.sqlite --to all.jsonl.zst   where it is cut off, it goes on
  quokka export --config quokka.toml account > accounts.jsonl.zst
  quokka export customer/bob order/o-17 > bob.jsonl                 for a person who asks";

pub(super) const IMPORT_EXAMPLES: &str = "\
Import first, then start the servers. Versions, times, answers and command ids stay as they were, so
a retry gets its first answer. Where it is cut off, the same command goes on.

Examples:
  quokka import --storage mysql://app:secret@db:3306/quokka all.jsonl.zst
  quokka export --config old.toml | quokka import --config new.toml -";

/// Which database a command works on.
#[derive(Debug, Clone, Args)]
pub struct Database {
    /// The configuration file (TOML) [default: ./quokka.toml, where it is there]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The database [default: that of the configuration]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
}

/// What to export.
#[derive(Debug, Clone, Args)]
pub struct ExportArgs {
    /// Entity types, or single entities [default: everything]
    #[arg(value_name = "TYPE[/ID]")]
    pub what: Vec<String>,
    /// The file; compressed where its name ends in .zst [default: the standard output, compressed
    /// unless entities are named]
    #[arg(long, value_name = "FILE")]
    pub to: Option<PathBuf>,
    /// From where.
    #[command(flatten)]
    pub database: Database,
}

/// What to import.
#[derive(Debug, Clone, Args)]
pub struct ImportArgs {
    /// What `quokka export` has made; - for the standard input
    pub file: PathBuf,
    /// To where.
    #[command(flatten)]
    pub database: Database,
}
