//! The commands for those who write modules, and services that call them.

use clap::{Args, ValueEnum};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

pub const NEW_EXAMPLES: &str = "\
Examples:
  quokka new shop && cd shop && quokka dev
  quokka new store --template stock             in TypeScript";

pub const DEV_EXAMPLES: &str = "\
Keeps its data in ./.quokka, whatever database the configuration names, and sends ./seed.jsonl.
Files that do not load, fail a test or do not fit the documents are not put in force.

Examples:
  quokka dev
  quokka dev --fresh --listen 127.0.0.1:9000";

pub const TEST_EXAMPLES: &str = "\
Runs the files in the folder `tests` among the entity modules (entities/tests), and exits with 1 where a test fails.

Examples:
  quokka test
  quokka test order --watch                     at each save, those with `order` in file or name
  quokka test --junit report.xml
  quokka test -- pytest                         with a throw-away server at QUOKKA_URL";

pub const TYPES_EXAMPLES: &str = "\
Writes quokka.d.ts and quokka-test.d.ts beside the entity modules.

Examples:
  quokka types && tsc -p entities
  quokka types --check";

pub const CLIENT_EXAMPLES: &str = "\
Examples:
  quokka client typescript --to src/quokka
  quokka client python --to quokka --entities ../shop/entities --views ../shop/views
  quokka client go --to internal/quokka --check";

pub const REPLAY_EXAMPLES: &str = "\
Each command runs on the state that it had, with its time, caller and random numbers. Nothing is
written, so a replica or a backup will do. Exits with 1 where something would differ.

Examples:
  quokka replay                                 all that `quokka dev` has recorded here
  quokka replay account --last 10000 --storage mysql://reader@replica:3306/quokka";

/// Where the modules are.
#[derive(Debug, Clone, Default, Args)]
pub struct Folders {
    /// The configuration file (TOML) [default: ./quokka.toml, where there is one]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The folder of entity modules [default: ./entities]
    #[arg(long, value_name = "DIR")]
    pub entities: Option<PathBuf>,
    /// The folder of view modules [default: ./views, beside ./entities]
    #[arg(long, value_name = "DIR")]
    pub views: Option<PathBuf>,
}

/// What to begin with.
#[derive(Debug, Clone, Args)]
pub struct NewArgs {
    /// The folder to make
    pub name: PathBuf,
    /// The example to begin with
    #[arg(long, value_name = "NAME", default_value = "bank", value_parser = quokka_server::examples::TEMPLATES.map(|(name, _)| name))]
    pub template: String,
}

/// What to serve.
#[derive(Debug, Clone, Args)]
pub struct DevArgs {
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// Where to listen [default: 127.0.0.1:9865]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
    /// Throw the data in ./.quokka away first
    #[arg(long)]
    pub fresh: bool,
    /// How long one test may take
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime_serde::re::humantime::parse_duration)]
    pub timeout: Duration,
}

/// What to test.
#[derive(Debug, Clone, Args)]
pub struct TestArgs {
    /// Only tests with one of these texts in their file's name or their own
    #[arg(value_name = "FILTER")]
    pub filters: Vec<String>,
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// Run them again whenever a file is saved
    #[arg(long)]
    pub watch: bool,
    /// Also write the results to this file, as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// How long one test may take
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime_serde::re::humantime::parse_duration)]
    pub timeout: Duration,
    /// Send ./seed.jsonl to the throw-away server first
    #[arg(long)]
    pub seed: bool,
    /// Run this instead, beside a throw-away server, and exit as it does
    #[arg(last = true, value_name = "PROGRAM", conflicts_with_all = ["filters", "watch", "junit", "timeout"])]
    pub program: Vec<OsString>,
}

/// Whose types to write.
#[derive(Debug, Clone, Args)]
pub struct TypesArgs {
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// Write nothing, and exit with 1 where the files are old
    #[arg(long)]
    pub check: bool,
}

/// Which client to write.
#[derive(Debug, Clone, Args)]
pub struct ClientArgs {
    /// Its language
    pub language: Language,
    /// The folder that gets its files
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// Of which modules
    #[command(flatten)]
    pub types: TypesArgs,
}

/// The languages that have a client.
#[derive(Debug, Clone, Copy, ValueEnum)]
#[allow(missing_docs, reason = "the names say it all, and the help stays short")]
pub enum Language {
    Typescript,
    Python,
    Go,
    Rust,
}

/// What to run again.
#[derive(Debug, Clone, Args)]
pub struct ReplayArgs {
    /// The entity types [default: all]
    #[arg(value_name = "TYPE")]
    pub types: Vec<String>,
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// The database [default: that of the configuration, else that of `quokka dev`]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
    /// Only so many of the newest events of each type
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub last: Option<u64>,
    /// How many of each type that differ are shown; all are counted
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub show: u64,
}
