//! The command line as it was released. The binary has its own, in `commands`.

mod arguments;
mod operations;
mod run;

pub use arguments::{
    BenchArgs, CheckArgs, ClientArgs, Database, DevArgs, ExportArgs, Folders, ImportArgs, Language,
    NewArgs, ReplayArgs, SendArgs, Settings, TestArgs, Trust, TypesArgs,
};
pub use operations::{
    ArchiveAction, ArchiveArgs, CertArgs, CertHolder, ClusterArgs, NamedTask, TaskFilter,
    TasksAction, TasksArgs, TokenAction, TokenArgs, VerifyArgs, ViewAction, ViewArgs,
};
pub use run::{client, dev, export, find, import, new, passed_over, replay, send, test, types};

use crate::commands::cli::VERSION;
use clap::{Parser, Subcommand};

/// A document database server that runs each JSON command exactly once
#[derive(Debug, Parser)]
#[command(name = "quokka", version = VERSION.as_str())]
#[command(arg_required_else_help = true)]
pub struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the server until SIGTERM or Ctrl-C
    Serve(Settings),
    /// Create a project with an entity type, tests, seed data and type declarations
    New(NewArgs),
    /// Run a development server that tests and reloads the modules on every save
    Dev(DevArgs),
    /// Run the tests of the modules, or run a program against a temporary server
    Test(TestArgs),
    /// Generate TypeScript declarations for the modules and their tests
    Types(TypesArgs),
    /// Generate a typed client
    Client(ClientArgs),
    /// Replay recorded commands against the local modules and list the differences
    Replay(ReplayArgs),
    /// Validate the configuration and the entity modules, without serving
    Check(CheckArgs),
    /// Explain an error code and what to do about it
    Explain {
        /// Error code, such as outcome-unknown [default: list all codes]
        code: Option<String>,
    },
    /// Wait until all documents are migrated, and retry those that failed
    Reshape(ClusterArgs),
    /// Print the effective configuration, with defaults and without passwords
    Config(Settings),
    /// Run a load test and verify the final versions
    Bench(BenchArgs),
    /// Send the lines of a CSV or JSON Lines file as idempotent commands
    Send(SendArgs),
    /// Show the status of a cluster, as seen by one node
    Cluster(ClusterArgs),
    /// Manage the archive: run, verify, list, restore
    Archive(ArchiveArgs),
    /// Check the event log and its derived data for holes and other damage
    Verify(VerifyArgs),
    /// Export all events, or those of some types or entities, to a file
    Export(ExportArgs),
    /// Import an export into a new database, with histories and command ids
    Import(ImportArgs),
    /// Create access tokens
    Token(TokenArgs),
    /// List or rebuild views; retry or skip dead letters
    View(ViewArgs),
    /// List, run or cancel pending timers and calls; release calls after a restore
    Tasks(TasksArgs),
    /// Create TLS certificates for servers, cluster nodes and clients
    Cert(CertArgs),
}
