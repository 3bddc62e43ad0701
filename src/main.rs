//! The `quokka` program: arguments, configuration, log, and which function to call.

mod examine;
mod issue;
mod operate;

use clap::{CommandFactory, FromArgMatches};
use quokka::cli::{BenchArgs, CheckArgs, Cli, Command, Folders, Settings, TokenAction, TokenArgs};
use quokka::{bench, develop, http, logging, server, transfer};
use quokka_platform::access::token;
use quokka_server::config::{self, Config};
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

fn main() -> ExitCode {
    quokka::Quokka::run_worker_if_asked();
    let matches = Cli::command().get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let outcome = match cli.command {
        Command::Serve(settings) => serve(&settings),
        Command::New(args) => ask(develop::new(&args)),
        Command::Dev(args) => ask(develop::dev(&args)),
        Command::Test(args) => match ask(develop::test(&args)) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Types(args) => ask(develop::types(&args)),
        Command::Client(args) => ask(develop::client(&args)),
        Command::Replay(args) => ask(develop::replay(&args)),
        Command::Check(args) => match ask(check(&args)) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Explain { code } => {
            http::explain(code.as_deref()).map_err(anyhow::Error::msg).and_then(|text| print(&text))
        }
        Command::Reshape(args) => ask(operate::reshape(&args)),
        Command::Config(settings) => print_config(&settings),
        Command::Bench(args) => run_bench(&args),
        Command::Send(args) => ask(quokka::send::send(&args)),
        Command::Cluster(args) => ask(operate::cluster(&args)),
        Command::View(args) => ask(operate::view(&args)),
        Command::Tasks(args) => ask(operate::tasks(&args)),
        Command::Archive(args) => ask(operate::archive(&args)),
        Command::Token(TokenArgs { action: TokenAction::New { name, roles } }) => {
            new_token(&name, &roles)
        }
        Command::Verify(args) => {
            let flags = matches.subcommand_matches("verify");
            ask(examine::run(&args, flags.is_some_and(|flags| flags.get_flag("views"))))
        }
        Command::Export(args) => ask(transfer::export(&args)),
        Command::Import(args) => ask(transfer::import(&args)),
        Command::Cert(args) => issue::certificate(&args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quokka: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn load(settings: &Settings) -> anyhow::Result<Config> {
    Ok(config::load(settings.config.as_deref(), &settings.overrides())?)
}

fn serve(settings: &Settings) -> anyhow::Result<()> {
    let config = load(settings)?;
    bound_driver_memory();
    start_log(&config)?;
    if let Some(warning) = develop::passed_over(&config) {
        tracing::warn!("{warning}");
    }
    let settings = settings.clone();
    let reread: server::Reread =
        Arc::new(move || config::load(settings.config.as_deref(), &settings.overrides()));
    Ok(runtime()?.block_on(server::serve_again(config, Some(reread)))?)
}

/// The driver of MySQL keeps 128 buffers, and each grows with the largest statement that it ever
/// held. Only the environment tells it otherwise.
#[allow(unsafe_code, reason = "no other thread is there yet that could read the environment")]
fn bound_driver_memory() {
    for (name, value) in
        [("MYSQL_ASYNC_BUFFER_POOL_CAP", "32"), ("MYSQL_ASYNC_BUFFER_SIZE_CAP", "524288")]
    {
        if std::env::var_os(name).is_none() {
            // SAFETY: this is the only thread.
            unsafe { std::env::set_var(name, value) };
        }
    }
}

async fn check(args: &CheckArgs) -> anyhow::Result<ExitCode> {
    if let Some(url) = &args.url {
        let Settings { config, entities, views, .. } = args.settings.clone();
        let config =
            develop::find(&Folders { config, entities, views }, args.settings.overrides())?;
        return operate::compare(&config, url, &args.trust).await;
    }
    let config = load(&args.settings)?;
    print(&server::check(config.clone()).await?)?;
    if let Some(warning) = develop::passed_over(&config) {
        print(&format!("warning: {warning}"))?;
    }
    if args.documents {
        let (found, misfits) = server::check_documents(&config).await?;
        print(&found)?;
        anyhow::ensure!(misfits == 0, "documents that do not fit: {misfits}");
    }
    Ok(ExitCode::SUCCESS)
}

fn print_config(settings: &Settings) -> anyhow::Result<()> {
    print(load(settings)?.to_toml()?.trim_end())
}

/// Prints the lines for the configuration, and beside them the token, which is kept nowhere.
fn new_token(name: &str, roles: &[String]) -> anyhow::Result<()> {
    let secret = token::make();
    let section = token::section(name, &token::hash(secret.as_bytes()), roles)?;
    eprintln!(
        "This is the token of {name}. It is shown only now, and kept nowhere:\n\n  {secret}\n\n\
         Requests show it as `Authorization: Bearer TOKEN`. The configuration gets its hash:\n"
    );
    print(&section)
}

fn run_bench(args: &BenchArgs) -> anyhow::Result<()> {
    let outcome = bench::run(&args.options())?;
    if args.json {
        print(&serde_json::to_string(&outcome.report)?)?;
    } else {
        print(&outcome.to_string())?;
    }
    match outcome.failure() {
        Some(failure) => anyhow::bail!(failure),
        None => Ok(()),
    }
}

fn ask<T>(asked: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    runtime()?.block_on(asked)
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()
}

fn start_log(config: &Config) -> anyhow::Result<()> {
    Ok(logging::init(&logging::Options {
        format: config.log.format,
        level: config.log.level.clone(),
    })?)
}

/// A reader that left early, such as `head`, is no error.
fn print(text: &str) -> anyhow::Result<()> {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}
