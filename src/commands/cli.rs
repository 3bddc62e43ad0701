//! The list of subcommands, and the function that parses the command line and runs one.

use super::{
    archive, bench, cert, check, client, cluster, config, dev, explain, export, import, new,
    replay, reshape, send, serve, tasks, test, token, types, verify, view,
};
use crate::tools::settings::Settings;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::process::ExitCode;
use tokio::runtime::Runtime;

/// A document database server: JSON commands in, versioned JSON documents out, every command
/// handled once.
#[derive(Debug, Parser)]
#[command(name = "quokka", version = quokka_platform::program::IN_WORDS.as_str())]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct Cli {
    /// The subcommand.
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

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the server until SIGTERM or Ctrl-C
    #[command(after_help = serve::EXAMPLES)]
    Serve(Settings),
    /// Make a folder with an entity type, its tests, seeds and types
    #[command(after_help = new::EXAMPLES)]
    New(new::NewArgs),
    /// Serve this folder; test and reload it at each save
    #[command(after_help = dev::EXAMPLES)]
    Dev(dev::DevArgs),
    /// Run the tests of the modules, or any program beside a throw-away server
    #[command(after_help = test::EXAMPLES)]
    Test(test::TestArgs),
    /// Write TypeScript declarations for modules and their tests
    #[command(after_help = types::EXAMPLES)]
    Types(types::TypesArgs),
    /// Write a typed client into your project
    #[command(after_help = client::EXAMPLES)]
    Client(client::ClientArgs),
    /// Run recorded commands through the files here, and list those that would differ
    #[command(after_help = replay::EXAMPLES)]
    Replay(replay::ReplayArgs),
    /// Validate the configuration and the entity modules, without serving
    #[command(after_help = check::EXAMPLES)]
    Check(check::CheckArgs),
    /// Say what a code of errors means, and what to do
    #[command(after_help = explain::EXAMPLES)]
    Explain {
        /// Such as outcome-unknown [default: list all]
        code: Option<String>,
    },
    /// Wait until all documents have the shape of their modules, and try again those that did not
    /// fit
    #[command(after_help = reshape::EXAMPLES)]
    Reshape(cluster::ClusterArgs),
    /// Print the effective configuration, defaults included, without passwords
    #[command(after_help = config::EXAMPLES)]
    Config(Settings),
    /// Send load to a running server, measure it, and check that it kept its word
    #[command(after_help = bench::EXAMPLES)]
    Bench(bench::BenchArgs),
    /// Send the lines of a CSV or JSON file as commands that happen once
    #[command(after_help = send::EXAMPLES)]
    Send(send::SendArgs),
    /// Show the nodes of a cluster, as one of them sees it
    #[command(after_help = cluster::EXAMPLES)]
    Cluster(cluster::ClusterArgs),
    /// Archive old events, look whether all archived ones are there, show the files, or do without
    /// them again
    #[command(after_help = archive::EXAMPLES)]
    Archive(archive::ArchiveArgs),
    /// Read the whole log, and name holes and other damage
    #[command(after_help = verify::EXAMPLES)]
    #[command(arg = verify::views_flag())]
    Verify(verify::VerifyArgs),
    /// Write all events to a file, or those of some types, or of one person
    #[command(after_help = export::EXAMPLES)]
    Export(export::ExportArgs),
    /// Fill a new database from an export, with histories and command ids
    #[command(after_help = import::EXAMPLES)]
    Import(import::ImportArgs),
    /// Make a token for a caller
    #[command(after_help = token::EXAMPLES)]
    Token(token::TokenArgs),
    /// List or rebuild the views of a server, or retry or skip their dead letters
    #[command(after_help = view::EXAMPLES)]
    View(view::ViewArgs),
    /// Show pending timers and calls, run or cancel one, or let calls go after a restore
    #[command(after_help = tasks::EXAMPLES)]
    Tasks(tasks::TasksArgs),
    /// Make certificates for servers, nodes and clients
    #[command(after_help = cert::EXAMPLES)]
    Cert(cert::CertArgs),
}

/// Runs the subcommand on the command line. Call it before starting any thread, because `serve`
/// sets environment variables.
pub fn main() -> ExitCode {
    let matches = Cli::command().get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    run(cli.command, &matches).unwrap_or_else(|error| {
        eprintln!("quokka: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(command: Command, matches: &ArgMatches) -> anyhow::Result<ExitCode> {
    match command {
        Command::Serve(settings) => serve::run(settings),
        Command::New(args) => block_on(new::run(&args)),
        Command::Dev(args) => block_on(dev::run(&args)),
        Command::Test(args) => return block_on(test::run(&args)),
        Command::Types(args) => block_on(types::run(&args)),
        Command::Client(args) => block_on(client::run(&args)),
        Command::Replay(args) => block_on(replay::run(&args)),
        Command::Check(args) => return block_on(check::run(&args)),
        Command::Explain { code } => explain::run(code.as_deref()),
        Command::Reshape(args) => block_on(reshape::run(&args)),
        Command::Config(settings) => config::run(&settings),
        Command::Bench(args) => bench::run(&args),
        Command::Send(args) => block_on(send::run(&args)),
        Command::Cluster(args) => block_on(cluster::run(&args)),
        Command::Archive(args) => block_on(archive::run(&args)),
        Command::Verify(args) => block_on(verify::run(&args, verify::has_views_flag(matches))),
        Command::Export(args) => block_on(export::run(&args)),
        Command::Import(args) => block_on(import::run(&args)),
        Command::Token(args) => token::run(&args),
        Command::View(args) => block_on(view::run(&args)),
        Command::Tasks(args) => block_on(tasks::run(&args)),
        Command::Cert(args) => cert::run(&args),
    }?;
    Ok(ExitCode::SUCCESS)
}

fn block_on<T>(subcommand: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    Runtime::new()?.block_on(subcommand)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_server::config::Overrides;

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
}
