//! The shared flags, and the arguments of the subcommands for development and for moving data.

use clap::{Args, ValueEnum};
use quokka_server::examples::TEMPLATES;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// The flags that configure a server.
#[derive(Debug, Clone, Default, Args)]
pub struct Settings {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Address to listen on [default: 127.0.0.1:9865]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
    /// Database URL: mysql://user:password@host:port/database or sqlite:PATH [default:
    /// sqlite:quokka-data/quokka.sqlite]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
    /// Directory of the entity modules [default: the built-in examples]
    #[arg(long, value_name = "DIR")]
    pub entities: Option<PathBuf>,
    /// Directory of the view modules [default: no views]
    #[arg(long, value_name = "DIR")]
    pub views: Option<PathBuf>,
}

/// The flags that locate the modules of a project.
#[derive(Debug, Clone, Default, Args)]
pub struct Folders {
    /// Configuration file (TOML) [default: ./quokka.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Directory of the entity modules [default: ./entities]
    #[arg(long, value_name = "DIR")]
    pub entities: Option<PathBuf>,
    /// Directory of the view modules [default: ./views, if ./entities is used by default]
    #[arg(long, value_name = "DIR")]
    pub views: Option<PathBuf>,
}

/// The flags that select a database.
#[derive(Debug, Clone, Args)]
pub struct Database {
    /// Configuration file (TOML) [default: ./quokka.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Database URL [default: the configured database]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
}

/// The flags with which the client and the server authenticate each other.
#[derive(Debug, Clone, Default, Args)]
pub struct Trust {
    /// Access token. Prefer QUOKKA_TOKEN, because all users of the machine can see flags
    #[arg(long, value_name = "TOKEN", env = "QUOKKA_TOKEN", hide_env_values = true, global = true)]
    pub token: Option<String>,
    /// PEM file with the only certificate authority to trust for an https URL [default: the
    /// system's trust store]
    #[arg(long, value_name = "FILE", env = "QUOKKA_CA", hide_env_values = true, global = true)]
    pub ca: Option<PathBuf>,
}

/// The arguments of `quokka new`.
#[derive(Debug, Clone, Args)]
pub struct NewArgs {
    /// Directory to create
    pub name: PathBuf,
    /// Example to start from
    #[arg(long, value_name = "NAME", default_value = "catalog", value_parser = TEMPLATES.map(|(name, _)| name))]
    pub template: String,
}

/// The arguments of `quokka dev`.
#[derive(Debug, Clone, Args)]
pub struct DevArgs {
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// Address to listen on [default: 127.0.0.1:9865]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
    /// Delete the data in ./.quokka before starting
    #[arg(long)]
    pub fresh: bool,
    /// Timeout of each test
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime_serde::re::humantime::parse_duration)]
    pub timeout: Duration,
}

/// The arguments of `quokka test`.
#[derive(Debug, Clone, Args)]
pub struct TestArgs {
    /// Run only tests whose name or file name contains one of these strings
    #[arg(value_name = "FILTER")]
    pub filters: Vec<String>,
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// Run the tests again whenever a file is saved
    #[arg(long)]
    pub watch: bool,
    /// Also write the results to this file, as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Timeout of each test
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime_serde::re::humantime::parse_duration)]
    pub timeout: Duration,
    /// Send ./seed.jsonl to the temporary server before PROGRAM starts
    #[arg(long)]
    pub seed: bool,
    /// Instead of the tests, run this program against a temporary server and exit with its status
    #[arg(last = true, value_name = "PROGRAM", conflicts_with_all = ["filters", "watch", "junit", "timeout"])]
    pub program: Vec<OsString>,
}

/// The arguments of `quokka types`.
#[derive(Debug, Clone, Args)]
pub struct TypesArgs {
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// Write nothing, and exit with 1 if the generated files are out of date
    #[arg(long)]
    pub check: bool,
}

/// The arguments of `quokka client`.
#[derive(Debug, Clone, Args)]
pub struct ClientArgs {
    /// Language of the client
    pub language: Language,
    /// Output directory
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// The modules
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

/// The arguments of `quokka replay`.
#[derive(Debug, Clone, Args)]
pub struct ReplayArgs {
    /// Entity types to replay [default: all]
    #[arg(value_name = "TYPE")]
    pub types: Vec<String>,
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// Database URL [default: the configured database, or else that of `quokka dev`]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
    /// Replay only the latest N events of each type
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub last: Option<u64>,
    /// Maximum number of differences to print for each type; all are counted
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub show: u64,
}

/// The arguments of `quokka check`.
#[derive(Debug, Clone, Args)]
pub struct CheckArgs {
    /// The configuration
    #[command(flatten)]
    pub settings: Settings,
    /// Run the migrations, schemas and unique constraints on all stored documents, without writing
    #[arg(long)]
    pub documents: bool,
    /// Report breaking changes from the modules that are active on this server; needs no database
    #[arg(long, value_name = "URL", conflicts_with = "documents")]
    pub url: Option<String>,
    /// Credentials for --url
    #[command(flatten)]
    pub trust: Trust,
}

/// The arguments of `quokka bench`.
#[derive(Debug, Clone, Args)]
pub struct BenchArgs {
    /// Server URL
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865")]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Number of new entities to spread the commands over
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub entities: usize,
    /// Number of concurrent connections
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub connections: usize,
    /// Duration of the test
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime_serde::re::humantime::parse_duration)]
    pub duration: Duration,
    /// Entity type
    #[arg(long = "type", value_name = "TYPE", default_value = "account")]
    pub entity_type: String,
    /// Command to send
    #[arg(long, value_name = "COMMAND", default_value = "deposit")]
    pub command: String,
    /// Request body of every command
    #[arg(long, value_name = "JSON", default_value = r#"{"amount":1}"#)]
    pub request: String,
    /// Stream the commands to POST /v1/commands instead of sending one request for each
    #[arg(long)]
    pub bulk: bool,
    /// Send each command in a bundle (an atomic batch) with the same command for a new entity
    #[arg(long, conflicts_with = "bulk")]
    pub bundle: bool,
    /// Also measure the lag of this view: the time from a response until the view reflects it
    #[arg(long, value_name = "NAME")]
    pub view: Option<String>,
    /// Print the results as one line of JSON instead of a summary
    #[arg(long)]
    pub json: bool,
}

/// The arguments of `quokka send`.
#[derive(Debug, Clone, Args)]
pub struct SendArgs {
    /// CSV file with a header row, or JSON Lines file with one object per line
    pub file: PathBuf,
    /// Command to run, with each line as its request [default: each line is a complete command]
    #[arg(long, value_name = "TYPE.COMMAND")]
    pub command: Option<String>,
    /// Column that contains the entity id [default: entity_id]
    #[arg(long, value_name = "COLUMN", requires = "command")]
    pub id_from: Option<String>,
    /// Column that contains the command id [default: command_id]
    #[arg(long, value_name = "COLUMN", requires = "command")]
    pub command_id_from: Option<String>,
    /// Batch name for lines without command ids, such as rent-2027-01; each line runs once per name
    #[arg(long, value_name = "NAME", value_parser = crate::commands::data::send::batch)]
    pub batch: Option<String>,
    /// Columns to ignore, separated by commas
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', requires = "command")]
    pub skip: Vec<String>,
    /// Encoding of a file that is neither UTF-8 nor UTF-16, such as windows-1252
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<String>,
    /// How long to keep retrying while no line completes
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = humantime_serde::re::humantime::parse_duration)]
    pub deadline: Duration,
    /// Server URL
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865")]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
}

/// The arguments of `quokka export`.
#[derive(Debug, Clone, Args)]
pub struct ExportArgs {
    /// Entity types or individual entities to export [default: everything]
    #[arg(value_name = "TYPE[/ID]")]
    pub what: Vec<String>,
    /// Output file, compressed if its name ends in .zst [default: standard output, compressed
    /// unless individual entities are exported]
    #[arg(long, value_name = "FILE")]
    pub to: Option<PathBuf>,
    /// The source
    #[command(flatten)]
    pub database: Database,
}

/// The arguments of `quokka import`.
#[derive(Debug, Clone, Args)]
pub struct ImportArgs {
    /// File written by `quokka export`, or - for standard input
    pub file: PathBuf,
    /// The destination
    #[command(flatten)]
    pub database: Database,
}
