//! The command line: what can be asked of the program, and how it explains itself.

mod cert;
mod develop;
mod send;
mod tasks;
mod transfer;
mod verify;

use crate::bench;
pub use cert::{CertArgs, CertHolder};
use clap::{Args, Parser, Subcommand};
pub use develop::{
    ClientArgs, DevArgs, Folders, Language, NewArgs, ReplayArgs, TestArgs, TypesArgs,
};
use quokka_server::config::Overrides;
pub use send::SendArgs;
use std::path::PathBuf;
use std::time::Duration;
pub use tasks::{NamedTask, TaskFilter, TasksAction, TasksArgs};
pub use transfer::{Database, ExportArgs, ImportArgs};
pub use verify::VerifyArgs;

/// A document database server: JSON commands in, versioned JSON documents out, every command
/// handled once.
#[derive(Debug, Parser)]
#[command(name = "quokka", version = quokka_platform::program::IN_WORDS.as_str(), after_help = EXAMPLES, arg_required_else_help = true)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

const EXAMPLES: &str = "\
Examples:
  quokka serve                                  on 127.0.0.1:9865, with SQLite in ./quokka-data and the example entity types
  quokka serve --storage mysql://app:secret@db:3306/quokka --entities ./entities
  quokka new shop && cd shop && quokka dev      begin with rules of your own
  quokka check --entities ./entities            are the modules fit to serve?
  quokka bench --duration 10s                   load a running server and check its answers

`quokka COMMAND --help` says more about each command.";

/// The commands of the program.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the server until SIGTERM or Ctrl-C
    #[command(after_help = SERVE_EXAMPLES)]
    Serve(Settings),
    /// Make a folder with an entity type, its tests, seeds and types
    #[command(after_help = develop::NEW_EXAMPLES)]
    New(NewArgs),
    /// Serve this folder; test and reload it at each save
    #[command(after_help = develop::DEV_EXAMPLES)]
    Dev(DevArgs),
    /// Run the tests of the modules, or any program beside a throw-away server
    #[command(after_help = develop::TEST_EXAMPLES)]
    Test(TestArgs),
    /// Write TypeScript declarations for modules and their tests
    #[command(after_help = develop::TYPES_EXAMPLES)]
    Types(TypesArgs),
    /// Write a typed client into your project
    #[command(after_help = develop::CLIENT_EXAMPLES)]
    Client(ClientArgs),
    /// Run recorded commands through the files here, and list those that would differ
    #[command(after_help = develop::REPLAY_EXAMPLES)]
    Replay(ReplayArgs),
    /// Validate the configuration and the entity modules, without serving
    #[command(after_help = CHECK_EXAMPLES)]
    Check(CheckArgs),
    /// Say what a code of errors means, and what to do
    #[command(after_help = EXPLAIN_EXAMPLES)]
    Explain {
        /// Such as outcome-unknown [default: list all]
        code: Option<String>,
    },
    /// Wait until all documents have the shape of their modules, and try again those that did not
    /// fit
    #[command(after_help = RESHAPE_EXAMPLES)]
    Reshape(ClusterArgs),
    /// Print the whole configuration in force, defaults included, without passwords
    #[command(after_help = CONFIG_EXAMPLES)]
    Config(Settings),
    /// Send load to a running server, measure it, and check that it kept its word
    #[command(after_help = BENCH_EXAMPLES)]
    Bench(BenchArgs),
    /// Send the lines of a CSV or JSON file as commands that happen once
    #[command(after_help = send::EXAMPLES)]
    Send(SendArgs),
    /// Show the nodes of a cluster, as one of them sees it
    #[command(after_help = CLUSTER_EXAMPLES)]
    Cluster(ClusterArgs),
    /// Archive old events, look whether all archived ones are there, show the files, or do without
    /// them again
    #[command(after_help = ARCHIVE_EXAMPLES)]
    Archive(ArchiveArgs),
    /// Read the whole log, and name holes and other damage
    #[command(after_help = verify::EXAMPLES)]
    #[command(arg = verify::views_flag())]
    Verify(VerifyArgs),
    /// Write all events to a file, or those of some types, or of one person
    #[command(after_help = transfer::EXPORT_EXAMPLES)]
    Export(ExportArgs),
    /// Fill a new database from an export, with histories and command ids
    #[command(after_help = transfer::IMPORT_EXAMPLES)]
    Import(ImportArgs),
    /// Make a token for a caller
    #[command(after_help = TOKEN_EXAMPLES)]
    Token(TokenArgs),
    /// Show the views of a server, build one anew, or settle what it could not take
    #[command(after_help = VIEW_EXAMPLES)]
    View(ViewArgs),
    /// Show pending timers and calls, run or cancel one, or let calls go after a restore
    #[command(after_help = tasks::EXAMPLES)]
    Tasks(TasksArgs),
    /// Make certificates for servers, nodes and clients
    #[command(after_help = cert::EXAMPLES)]
    Cert(CertArgs),
}

const SERVE_EXAMPLES: &str = "\
Every setting can be given in the file (config/quokka.toml shows all), as an environment variable QUOKKA_SECTION__KEY, and some
as a flag; the flag wins. A password given as a flag is seen by all users of the machine: give it in the file, by
QUOKKA_STORAGE__URL or by storage.url_file.

Examples:
  quokka serve
  quokka serve --listen 0.0.0.0:9865 --storage sqlite:/var/lib/quokka/quokka.sqlite --entities ./entities
  QUOKKA_COMMANDS__TIMEOUT=5s quokka serve --config quokka.toml";

const CHECK_EXAMPLES: &str = "\
Exits with 1 and prints file and line where something is wrong. With --url, it exits with 1 where a change breaks callers, else
with 3 where it cannot tell.

Examples:
  quokka check --entities ./entities
  quokka check --config quokka.toml
  quokka check --config quokka.toml --documents   before new modules are served
  quokka check --url https://prod:9865            what would ./entities and ./views break for callers?";

const EXPLAIN_EXAMPLES: &str = "\
A server shows the same at /problems/CODE, where the `type` of each error leads.

Examples:
  quokka explain
  quokka explain outcome-unknown";

const RESHAPE_EXAMPLES: &str = "\
Servers reshape documents by themselves once a module has a longer list `reshape`, and go on where this command is ended.
Exits with 1 where documents do not fit: `quokka check --documents` names them.

Examples:
  quokka reshape
  quokka reshape --url http://10.0.0.2:9865 --json";

const CONFIG_EXAMPLES: &str = "\
Examples:
  quokka config > quokka.toml                   a file to start from
  quokka config --config quokka.toml            what the file, the environment and the defaults come to";

const BENCH_EXAMPLES: &str = "\
The commands go to fresh entities, so the command must create them where they are missing, as `deposit` of the example type `account` does. In the
end each entity's version is compared with the number of answers; where they disagree, bench exits with 1.

Examples:
  quokka bench                                  the built-in account.deposit on a local server
  quokka bench --entities 1 --connections 256   all load on one entity
  quokka bench --bulk --duration 30s --json     streamed, with the figures as one line of JSON
  quokka bench --type red_packet --command create --request '{\"amount\":100,\"count\":10}' --entities 1000000";

const CLUSTER_EXAMPLES: &str = "\
Each node tells what it knows: the map that it follows, its number (the epoch) and its age, and when the leader last heard each node. A map that
grows old means that there is no leader to confirm it; requests are served all the same.

Examples:
  quokka cluster
  quokka cluster --url http://10.0.0.2:9865 --json";

const ARCHIVE_EXAMPLES: &str = "\
Servers archive by themselves what is older than archive.after, once it is worth a file; `run` takes all of it now, and
counts what was left for it.

Examples:
  quokka archive run
  quokka archive verify                         reads every file, and exits with 1 where one is damaged
  quokka archive list --files
  quokka archive restore                        once archive.after is \"100years\" on all servers";

/// How a command and the server that it asks know each other.
#[derive(Debug, Clone, Default, Args)]
pub struct Trust {
    /// The token that shows the server who asks. Better in QUOKKA_TOKEN: all users of the machine
    /// see flags
    #[arg(long, value_name = "TOKEN", env = "QUOKKA_TOKEN", hide_env_values = true, global = true)]
    pub token: Option<String>,
    /// Trust the servers of this authority alone, where the URL is https (a PEM file) [default:
    /// those that the system trusts]
    #[arg(long, value_name = "FILE", env = "QUOKKA_CA", hide_env_values = true, global = true)]
    pub ca: Option<PathBuf>,
}

/// What to do with the archive.
#[derive(Debug, Clone, Args)]
pub struct ArchiveArgs {
    /// Which question
    #[command(subcommand)]
    pub action: ArchiveAction,
    /// The server
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Who asks, and whom to trust
    #[command(flatten)]
    pub trust: Trust,
    /// Print what the server answers as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The commands for the archive.
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum ArchiveAction {
    /// Archive all events that are old enough
    Run,
    /// Read all files and compare them with what they should hold
    Verify,
    /// Show how much is archived
    List {
        /// Show each file
        #[arg(long)]
        files: bool,
    },
    /// Bring all archived events back into the database, to do without the archive
    Restore,
}

const TOKEN_EXAMPLES: &str = "\
The section for the configuration goes to the standard output, and the token to the standard error, once. Servers take the section without a restart:
send them SIGHUP.

Examples:
  quokka token new admin --role admin >> quokka.toml
  quokka token new shop --role service";

/// What to do with tokens.
#[derive(Debug, Clone, Args)]
pub struct TokenArgs {
    /// Which question
    #[command(subcommand)]
    pub action: TokenAction,
}

/// The commands for tokens.
#[derive(Debug, Clone, Subcommand)]
pub enum TokenAction {
    /// Make a token, and the section of the configuration that lets it in
    New {
        /// What the caller is called
        name: String,
        /// What the caller may do: admin, service, monitor or a role of the configuration; can be
        /// given several times
        #[arg(long = "role", value_name = "ROLE", required = true)]
        roles: Vec<String>,
    },
}

const VIEW_EXAMPLES: &str = "\
Examples:
  quokka view list                              how far each view is, and what stopped it
  quokka view rebuild account_by_owner          from the first event on, beside the one that readers see
  quokka view retry account_by_owner            once the cause is mended: events that the view could not take
  quokka view skip account_by_owner --entity account/alice";

/// What to do with views.
#[derive(Debug, Clone, Args)]
pub struct ViewArgs {
    /// Which question
    #[command(subcommand)]
    pub action: ViewAction,
    /// The server
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Who asks, and whom to trust
    #[command(flatten)]
    pub trust: Trust,
    /// Print what the server answers as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The commands for views.
#[derive(Debug, Clone, Subcommand)]
pub enum ViewAction {
    /// Show all views
    List,
    /// Build a view anew, and wait until readers see the new one
    Rebuild {
        /// The view
        name: String,
    },
    /// Try events again that a view could not take
    Retry {
        /// The view
        name: String,
        /// Only those of one entity: type/id
        #[arg(long, value_name = "ENTITY")]
        entity: Option<String>,
    },
    /// Leave events out for good that a view could not take
    Skip {
        /// The view
        name: String,
        /// Only those of one entity: type/id
        #[arg(long, value_name = "ENTITY")]
        entity: Option<String>,
    },
}

/// Which node to ask.
#[derive(Debug, Clone, Args)]
pub struct ClusterArgs {
    /// The node
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865")]
    pub url: String,
    /// Who asks, and whom to trust
    #[command(flatten)]
    pub trust: Trust,
    /// Print what the node answers as one line of JSON
    #[arg(long)]
    pub json: bool,
}

/// What to check.
#[derive(Debug, Clone, Args)]
pub struct CheckArgs {
    /// The configuration
    #[command(flatten)]
    pub settings: Settings,
    /// Try reshape, the schemas and unique on all stored documents; writes nothing
    #[arg(long)]
    pub documents: bool,
    /// Compare the modules with those that this server has in force, for callers; needs no database
    #[arg(long, value_name = "URL", conflicts_with = "documents")]
    pub url: Option<String>,
    /// Who asks it, and whom to trust
    #[command(flatten)]
    pub trust: Trust,
}

/// Where settings come from.
#[derive(Debug, Clone, Default, Args)]
pub struct Settings {
    /// The configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Where to listen [default: 127.0.0.1:9865]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
    /// The database: mysql://user:password@host:port/database or sqlite:PATH [default:
    /// sqlite:quokka-data/quokka.sqlite]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
    /// The folder of entity modules [default: the built-in examples]
    #[arg(long, value_name = "DIR")]
    pub entities: Option<PathBuf>,
    /// The folder of view modules [default: no views]
    #[arg(long, value_name = "DIR")]
    pub views: Option<PathBuf>,
}

impl Settings {
    /// What the flags set.
    pub fn overrides(&self) -> Overrides {
        Overrides {
            listen: self.listen.clone(),
            storage: self.storage.clone(),
            entities: self.entities.clone(),
            views: self.views.clone(),
        }
    }
}

/// What to load, and how.
#[derive(Debug, Clone, Args)]
pub struct BenchArgs {
    /// The server
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865")]
    pub url: String,
    /// Who asks, and whom to trust
    #[command(flatten)]
    pub trust: Trust,
    /// How many fresh entities the commands go to
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub entities: usize,
    /// How many connections send at the same time
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub connections: usize,
    /// For how long
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime_serde::re::humantime::parse_duration)]
    pub duration: Duration,
    /// The entity type
    #[arg(long = "type", value_name = "TYPE", default_value = "account")]
    pub entity_type: String,
    /// The command
    #[arg(long, value_name = "COMMAND", default_value = "deposit")]
    pub command: String,
    /// The request of every command
    #[arg(long, value_name = "JSON", default_value = r#"{"amount":1}"#)]
    pub request: String,
    /// Stream the commands to POST /v1/commands instead of posting each
    #[arg(long)]
    pub bulk: bool,
    /// Send each command in a bundle with the same one on a new entity: both happen, or neither
    #[arg(long, conflicts_with = "bulk")]
    pub bundle: bool,
    /// Measure beside the load how long after its answer a command is in this view
    #[arg(long, value_name = "NAME")]
    pub view: Option<String>,
    /// Print the figures as one line of JSON instead of a summary
    #[arg(long)]
    pub json: bool,
}

impl BenchArgs {
    /// What to run.
    pub fn options(&self) -> bench::Options {
        let BenchArgs {
            url,
            trust,
            entities,
            connections,
            duration,
            entity_type,
            command,
            request,
            bulk,
            bundle,
            view,
            json: _,
        } = self.clone();
        bench::Options {
            url,
            token: trust.token,
            ca: trust.ca,
            entities,
            connections,
            duration,
            entity_type,
            command,
            request,
            bulk,
            bundle,
            view,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_become_settings() {
        let cli = Cli::try_parse_from([
            "quokka",
            "serve",
            "--listen",
            "[::1]:80",
            "--storage",
            "sqlite:x",
            "--entities",
            "folder",
            "--views",
            "other",
        ])
        .unwrap();
        let Command::Serve(settings) = cli.command else { panic!("{cli:?}") };
        let expected = Overrides {
            listen: Some("[::1]:80".into()),
            storage: Some("sqlite:x".into()),
            entities: Some("folder".into()),
            views: Some("other".into()),
        };
        assert_eq!(settings.overrides(), expected);
    }

    #[test]
    fn bench_works_on_the_built_in_account_by_default() {
        let Command::Bench(bench) =
            Cli::try_parse_from(["quokka", "bench", "--duration", "1m 30s"]).unwrap().command
        else {
            panic!()
        };
        let options = bench.options();
        assert_eq!(
            (options.entity_type.as_str(), options.command.as_str(), options.request.as_str()),
            ("account", "deposit", r#"{"amount":1}"#)
        );
        assert_eq!(options.duration, Duration::from_secs(90));
        assert!(quokka_server::examples::ENTITIES.iter().any(|(file, _)| *file == "account.js"));
    }
}
