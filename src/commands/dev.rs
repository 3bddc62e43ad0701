//! `quokka dev`: a server that takes each saved version which passes its tests.

use super::local::{self, Server};
use super::project::{self, DATA};
use super::show::say;
use super::testing::{self, Report};
use super::watch::{Watch, heading, time_of_day};
use super::{generate, seeds};
use crate::cli::DevArgs;
use anyhow::{Context, anyhow, ensure};
use quokka_server::config::{Config, Overrides};
use quokka_server::http::{HandlerError, ReloadError};
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

const BEGIN_ANEW: &str = "mend the code, or the documents and then save again; \
                          `quokka dev --fresh` begins without the stored documents";

/// Serves until the process is told to stop.
pub async fn dev(args: &DevArgs) -> anyhow::Result<()> {
    let overrides = Overrides { listen: args.listen.clone(), ..Overrides::default() };
    let mut config = project::find(&args.folders, overrides)?;
    // That of the configuration may be for production.
    let is_local = config.listen.parse().is_ok_and(|listen: SocketAddr| listen.ip().is_loopback());
    if args.listen.is_none() && !is_local {
        config.listen = Config::default().listen;
    }
    config.console.enabled = true;
    project::entities(&config)?;
    project::start_log_with(&config, ",quokka::fired=debug")?;
    let _lock = take_data(args)?;
    let settings = args.folders.config.clone().unwrap_or("quokka.toml".into());
    let watch = Watch::new(&config, vec![seeds::FILE.into(), settings.clone()]);
    let mut dev = Dev { config: &config, args, settings, watch };
    let report = loop {
        match dev.test().await {
            Ok(report) => break report,
            Err(error) => say(format!("{error:#}\nnothing is served until that is mended")),
        }
        dev.watch.saved().await;
    };
    let (server, serving) = local::start(&config, Path::new(DATA)).await.map_err(with_advice)?;
    let follow = async {
        let is_sown = sow(&server).await;
        say(format!("quokka listens on {}", server.url));
        say(format!("the console is at {}/console", server.url));
        if let Some(token) = &server.token {
            say(format!("a token for everything, until it stops: {token}"));
        }
        say(format!("{}{}  data in ./{DATA}; {report}", report.failures(), time_of_day()));
        dev.follow(&server, is_sown).await
    };
    tokio::select! {
        ended = serving => Ok(ended?),
        never = follow => never,
    }
}

fn with_advice(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(quokka_server::server::ServeError::Rules(_)) => anyhow!("{error:#}\n{BEGIN_ANEW}"),
        _ => error,
    }
}

/// Makes sure that the data are this process's alone, for as long as the file is open.
fn take_data(args: &DevArgs) -> anyhow::Result<File> {
    let folder = std::fs::create_dir_all(DATA).and_then(|()| File::open(DATA)).context(DATA)?;
    let taken = flock(&folder, FlockOperation::NonBlockingLockExclusive);
    ensure!(
        taken != Err(rustix::io::Errno::WOULDBLOCK),
        "`quokka dev` runs in this folder already"
    );
    for ending in ["-wal", "-shm", ""].into_iter().filter(|_| args.fresh) {
        match std::fs::remove_file(format!("{DATA}/quokka.sqlite{ending}")) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.context(DATA)?,
        }
    }
    Ok(folder)
}

/// Sends the seeds where there are any; whether all were taken.
async fn sow(server: &Server) -> bool {
    if !Path::new(seeds::FILE).exists() {
        return true;
    }
    seeds::send(server).await.map(say).map_err(|error| say(format!("{error:#}"))).is_ok()
}

struct Dev<'d> {
    config: &'d Config,
    args: &'d DevArgs,
    /// The configuration file.
    settings: PathBuf,
    watch: Watch,
}

impl Dev<'_> {
    /// Loads the files, runs their tests and writes their types.
    async fn test(&self) -> anyhow::Result<Report> {
        let (report, declared) = testing::run(self.config, &[], self.args.timeout).await?;
        generate::write(project::entities(self.config)?, generate::declarations(&declared))?;
        Ok(report)
    }

    async fn follow(&mut self, server: &Server, mut is_sown: bool) -> ! {
        let mut since = time_of_day();
        loop {
            let mut saved = self.watch.saved().await;
            let (began, heading) = (Instant::now(), heading(&saved));
            if saved.remove(&self.settings) {
                say(format!("{} takes effect at the next start", self.settings.display()));
            }
            is_sown &= !saved.remove(Path::new(seeds::FILE));
            if saved.is_empty() {
                is_sown = is_sown || sow(server).await;
                continue;
            }
            match self.put_in_force(server).await {
                Ok(report) => {
                    since = time_of_day();
                    is_sown = is_sown || sow(server).await;
                    say(format!(
                        "{heading}: {report}, in force ({} ms)",
                        began.elapsed().as_millis()
                    ));
                }
                Err(error) => {
                    say(format!("{heading}:\n{error:#}\nthe version of {since} goes on serving"))
                }
            }
        }
    }

    async fn put_in_force(&mut self, server: &Server) -> anyhow::Result<Report> {
        let report = self.test().await?;
        ensure!(report.failed() == 0, "{}{report}", report.failures());
        // The server reads the files by itself.
        ensure!(!self.watch.has_changed(), "files were saved again while these were tested");
        let (_, warnings) = (server.reload)().await.map_err(|error| match error {
            ReloadError::Unavailable(reason) => anyhow!(reason),
            ReloadError::Invalid(errors) => {
                let line = |HandlerError { file, message, .. }| {
                    format!("{}: {message}\n", file.unwrap_or_default())
                };
                anyhow!("{}{BEGIN_ANEW}", errors.into_iter().map(line).collect::<String>())
            }
        })?;
        warnings.iter().for_each(|warning| say(format!("warning: {warning}")));
        Ok(report)
    }
}
