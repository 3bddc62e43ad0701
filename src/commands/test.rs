//! The command: once, at each save, or around another program.

use super::runner;
use crate::cli::TestArgs;
use crate::develop::show::{counted, say};
use crate::develop::watch::{Watch, heading};
use crate::develop::{local, project, seeds};
use anyhow::{Context, ensure};
use quokka_server::config::{Config, Overrides};
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// How long a program is given to end, before each stronger signal.
const GRACE: Duration = Duration::from_secs(3);

/// Runs the tests, or the program.
pub async fn test(args: &TestArgs) -> anyhow::Result<ExitCode> {
    let overrides = Overrides { listen: Some("127.0.0.1:0".into()), ..Overrides::default() };
    let config = project::find(&args.folders, overrides)?;
    project::start_log(&config)?;
    if !args.program.is_empty() {
        return beside_server(&config, args).await;
    }
    ensure!(!args.seed, "--seed is for a program, which stands behind `--`");
    project::entities(&config)?;
    if !args.watch {
        return once(&config, args).await;
    }
    let mut watch = Watch::new(&config, Vec::new());
    loop {
        if let Err(error) = once(&config, args).await {
            say(format!("{error:#}"));
        }
        say(format!("\n{}", heading(&watch.saved().await)));
    }
}

async fn once(config: &Config, args: &TestArgs) -> anyhow::Result<ExitCode> {
    let began = Instant::now();
    let ran = runner::run(config, &args.filters, args.timeout).await;
    if let Some(file) = &args.junit {
        let text = match &ran {
            Ok((report, _)) => report.junit(),
            Err(error) => super::report::Report::of_error(error).junit(),
        };
        let made = file.parent().map_or(Ok(()), std::fs::create_dir_all);
        let written = made.and_then(|()| std::fs::write(file, text));
        written.with_context(|| format!("{} cannot be written", file.display()))?;
    }
    let ((report, _), folder) = (ran?, project::entities(config)?.join(runner::FOLDER));
    ensure!(!report.cases.is_empty(), "there is no test in {}", folder.display());
    let (commands, time) = (counted(report.commands, "command"), began.elapsed().as_millis());
    say(format!("{}{report} ({commands}, {time} ms)", report.failures()));
    Ok(if report.failed() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn beside_server(config: &Config, args: &TestArgs) -> anyhow::Result<ExitCode> {
    if config.entities.path.is_none() {
        eprintln!("no ./entities and no --entities: the server has the built-in example types");
    }
    let folder = tempfile::Builder::new().prefix("quokka-test-").tempdir()?;
    quokka_platform::clock::make_movable();
    let ended = run_program(config, args, folder.path()).await;
    // What is left of the server would complain that its database goes.
    quokka_platform::logging::end();
    ended
}

async fn run_program(config: &Config, args: &TestArgs, folder: &Path) -> anyhow::Result<ExitCode> {
    let (server, mut serving) = local::start(config, folder).await?;
    if args.seed {
        tokio::select! {
            sent = seeds::send(&server) => drop(sent?),
            ended = &mut serving => return Ok(ended.map(|()| ExitCode::FAILURE)?),
        }
    }
    let mut command = Command::new(&args.program[0]);
    command.args(&args.program[1..]).env("QUOKKA_URL", &server.url).kill_on_drop(true);
    command.envs(server.token.iter().map(|token| ("QUOKKA_TOKEN", token)));
    let started = command.spawn();
    let mut child =
        started.with_context(|| format!("{} cannot be run", args.program[0].display()))?;
    let status = tokio::select! {
        status = child.wait() => status?,
        ended = &mut serving => {
            ended?;
            end(&mut child).await?
        }
    };
    // As a shell tells it.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Ctrl-C has reached the program, too; a signal that was sent to this process has not.
async fn end(child: &mut Child) -> std::io::Result<ExitStatus> {
    for signal in [Signal::TERM, Signal::KILL] {
        if timeout(GRACE, child.wait()).await.is_err()
            && let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed()))
        {
            kill_process(pid, signal)?;
        }
    }
    child.wait().await
}
