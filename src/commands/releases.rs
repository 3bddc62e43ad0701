//! `quokka deploy`, `rollback` and `releases`. They upload files and print results; the server runs
//! all checks.

use crate::tools::client::{Client, RemoteFlags, RequestError};
use crate::tools::settings::{self, ProjectFlags};
use crate::tools::terminal::{counted, one_line, print_response, progress_bar};
use anyhow::{Context, anyhow, bail};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use quokka_engine::cluster::peer::PeerError;
use quokka_engine::rules::UniqueBuild;
use quokka_handler::js::{LoadError, Problem, Sources};
use quokka_server::config::Overrides;
use quokka_server::server::code::in_directory;
use quokka_server_http::releases::{Deployed, Override, ReleaseRequest, Releases};
use quokka_views::code::module::read_with_imports;
use quokka_views::status::PendingView;
use serde_json::Value;
use std::convert::Infallible;
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

const PATH: &str = "/v1/admin/releases";
const NO_RELEASE: &str = "no release is active: each node serves its own files";
const REBUILDING: &str = "views that are being rebuilt or indexed";
const PASSED: &str = "the checks passed; nothing was changed";
/// How often a running deploy is polled for its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// How many polls may fail, or find a stopped rebuild, before the command does. The server retries
/// a rebuild, so a short outage of the database or a sink is no failure.
const FAILURES_MAX: u32 = 5;

const DEPLOY_EXAMPLES: &str = "\
The server checks the code against callers, hooks, stored documents and pending tasks. It then
switches all nodes at once, and rebuilds changed views. The command exits with 0 only if the release
is active and those rebuilds have finished, or if a dry run found no error. It is safe to interrupt
and to repeat. The server needs handlers.deploy = true.

Examples:
  # Deploy the project in the current directory to the local server
  quokka deploy
  # Run only the checks, on all stored documents
  quokka deploy --url https://prod:9865 --dry-run --documents
  # Deploy a change that breaks callers
  quokka deploy --url https://prod:9865 --allow callers --note 'Remove the old refund command'";

const ROLLBACK_EXAMPLES: &str = "\
A rollback creates a new release with the code of an earlier one. It does not change any data, and
fails if one of its types has gained a migration since.

Examples:
  # Return to the code of release 41
  quokka rollback 41 --url https://prod:9865";

const RELEASES_EXAMPLES: &str = "\
Examples:
  # List the newest releases
  quokka releases
  # Make all nodes serve their own files again
  quokka releases off";

/// The subcommands for releases.
#[derive(Debug, Subcommand)]
pub(crate) enum ReleaseCommand {
    /// Upload the modules, and activate them on all nodes as a new release
    #[command(after_help = DEPLOY_EXAMPLES)]
    Deploy {
        #[command(flatten)]
        project: ProjectFlags,
        #[command(flatten)]
        options: Options,
    },
    /// Activate the code of an earlier release again
    #[command(after_help = ROLLBACK_EXAMPLES)]
    Rollback {
        /// Number of the release
        release: u64,
        #[command(flatten)]
        options: Options,
    },
    /// List the releases, or return to serving files
    #[command(after_help = RELEASES_EXAMPLES)]
    Releases {
        /// With `off`, deactivate the release, so that each node serves its own files
        #[arg(hide_possible_values = true)]
        action: Option<Action>,
        /// With `off`, run the checks, and change nothing
        #[arg(long, requires = "action")]
        dry_run: bool,
        /// How many releases to list
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: usize,
        #[command(flatten)]
        server: RemoteFlags,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Action {
    Off,
}

/// The flags of a deploy and of a rollback.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// One line to store with the release, such as a commit id
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// Run the checks, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Check all stored documents, instead of the 1,000 most recently changed of each type
    #[arg(long)]
    documents: bool,
    /// Checks whose findings are only warnings, separated by commas
    #[arg(long, value_name = "CHECKS", value_delimiter = ',', value_parser = check())]
    allow: Vec<Override>,
    #[command(flatten)]
    server: RemoteFlags,
}

fn check() -> impl TypedValueParser<Value = Override> {
    PossibleValuesParser::new(Override::ALL.iter().map(|check| check.name()))
        .try_map(|name| serde_json::from_value(Value::String(name)))
}

pub(super) async fn run(command: ReleaseCommand) -> anyhow::Result<()> {
    match command {
        ReleaseCommand::Deploy { project, options } => deploy(read(&project)?, options).await,
        ReleaseCommand::Rollback { release, options } => {
            deploy(ReleaseRequest { rollback: Some(release), ..Default::default() }, options).await
        }
        ReleaseCommand::Releases { action: None, limit, server, .. } => {
            let client = server.client()?;
            let releases: Releases = client.get(&format!("{PATH}?limit={limit}")).await?;
            print_response(server.json, &releases, listing(&releases))
        }
        ReleaseCommand::Releases { action: Some(Action::Off), dry_run, server, .. } => {
            let client = server.client()?;
            let path = format!("{PATH}?dry_run={dry_run}");
            let result: Deployed = client.delete(&path).await.map_err(with_errors)?;
            let headline = if dry_run && result.changed { PASSED } else { NO_RELEASE };
            print_response(server.json, &result, report(headline, &result))
        }
    }
}

fn read(project: &ProjectFlags) -> anyhow::Result<ReleaseRequest> {
    let config = settings::find(project, Overrides::default())?;
    let entities = config.entities.path.as_deref();
    let entities =
        entities.context("there is no ./entities: name the directory with --entities")?;
    let files = |directory: &Path, read: Result<Sources, Vec<Problem>>| {
        read.map(|sources| sources.files)
            .map_err(|all| in_directory(Some(directory), LoadError::Sources(all)))
    };
    let views = config.views.path.as_deref();
    let is_of_this_directory = settings::is_same_file(entities, Path::new("entities"));
    if views.is_none() && is_of_this_directory && Sources::read(Path::new("views")).is_ok() {
        bail!(
            "./views is not selected, so the release would lack these views: pass --views views, \
             or set views.path"
        );
    }
    let views = views.map(|views| files(views, read_with_imports(views, Some(entities))));
    Ok(ReleaseRequest {
        entities: files(entities, Sources::read(entities))?,
        views: views.transpose()?.unwrap_or_default(),
        ..ReleaseRequest::default()
    })
}

async fn deploy(code: ReleaseRequest, options: Options) -> anyhow::Result<()> {
    let Options { note, dry_run, documents, allow, server } = options;
    let request = ReleaseRequest { note, dry_run, documents, allow, ..code };
    let client = server.client()?;
    let result: Deployed = tokio::select! {
        result = client.post(PATH, &request) => result.map_err(with_errors)?,
        never = show_progress(&client) => match never {},
    };
    let number = result.release.unwrap_or_default();
    let headline = match (result.changed, dry_run) {
        (false, _) => format!("release {number} is already active, with the same code"),
        (true, false) => format!("release {number} is active"),
        (true, true) => PASSED.to_owned(),
    };
    print_response(server.json, &result, report(&headline, &result))?;
    if dry_run {
        return Ok(());
    }
    let rebuilt = wait_for_views(&client).await;
    rebuilt.map_err(|error| anyhow!("release {number} is active, but {error}"))
}

/// Waits until readers have the active code of all views.
async fn wait_for_views(client: &Client) -> anyhow::Result<()> {
    let bar = progress_bar(None, "{msg}");
    let mut failures = 0;
    loop {
        match running_rebuilds(client).await {
            Ok(None) => return Ok(()),
            Ok(Some(progress)) => bar.set_message(progress),
            Err(error) if failures == FAILURES_MAX => return Err(error),
            Err(_) => failures += 1,
        }
        tokio::time::sleep(PROGRESS_EVERY).await;
    }
}

/// Describes the rebuilds that the active code needs, if there are any. Fails if one has stopped.
async fn running_rebuilds(client: &Client) -> anyhow::Result<Option<String>> {
    let releases = client.get::<Releases>(&format!("{PATH}?limit=1")).await;
    let releases = releases.map_err(|error| {
        anyhow!("the status of its views is unknown: {error}; it is safe to run the command again")
    })?;
    if let Some(stopped) = stopped_rebuilds(&releases.pending_views) {
        bail!(
            "{stopped}; their readers keep the previous version. `quokka view list` shows the \
             cause: remove it, deploy a fix, or roll back"
        );
    }
    let names = Vec::from_iter(releases.pending_views.iter().map(|it| &it.view));
    Ok(named(REBUILDING, &names))
}

fn stopped_rebuilds(pending: &[PendingView]) -> Option<String> {
    let names = Vec::from_iter(pending.iter().filter(|it| it.stopped).map(|it| &it.view));
    named("the rebuild of these views has stopped", &names)
}

async fn show_progress(client: &Client) -> Infallible {
    let bar = progress_bar(None, "{msg}");
    loop {
        tokio::time::sleep(PROGRESS_EVERY).await;
        // If the server is unavailable, the deploy reports it.
        let releases = client.get::<Releases>(&format!("{PATH}?limit=1")).await;
        let building = releases.ok().and_then(|it| building_unique(&it.building_unique));
        bar.set_message(building.unwrap_or_else(|| "checking and activating the code".into()));
    }
}

fn building_unique(builds: &[UniqueBuild]) -> Option<String> {
    let one =
        |it: &UniqueBuild| format!("{} ({})", it.entity_type, counted(it.documents, "document"));
    named("unique indexes that are being built", &Vec::from_iter(builds.iter().map(one)))
}

/// Adds the errors that a 422 response lists, each with its file and line.
fn with_errors(error: RequestError) -> anyhow::Error {
    if matches!(error.cause, PeerError::Http(_)) {
        return anyhow!("{error}; it is safe to run the command again");
    }
    let mut text = error.to_string();
    for one in error.problem()["errors"].as_array().into_iter().flatten() {
        let line = one["line"].as_u64().map(|line| format!(":{line}")).unwrap_or_default();
        let location =
            one["file"].as_str().map(|file| format!("{file}{line}: ")).unwrap_or_default();
        let message = one_line(one["message"].as_str().unwrap_or_default());
        text += &format!("\n  {location}{message}");
    }
    anyhow!(text)
}

fn report(headline: &str, result: &Deployed) -> String {
    let mut lines = vec![headline.to_owned()];
    lines.extend(result.changes.iter().map(|change| format!("  {change}")));
    lines.extend(named(REBUILDING, &result.building_views));
    let missing = "warning: these nodes did not confirm, and commit nothing until they catch up";
    lines.extend(named(missing, &result.missing_nodes));
    lines.extend(result.warnings.iter().map(|warning| format!("warning: {warning}")));
    Vec::from_iter(lines.iter().map(|line| one_line(line))).join("\n")
}

fn listing(list: &Releases) -> String {
    let Releases { active, releases, building_views, pending_views, building_unique: builds } =
        list;
    let mut lines = vec![match active {
        Some(number) => format!("release {number} is active"),
        None => NO_RELEASE.to_owned(),
    }];
    lines.extend(named(REBUILDING, building_views));
    lines.extend(stopped_rebuilds(pending_views));
    lines.extend(building_unique(builds));
    for release in releases {
        let time = release.created_at.get(..19).unwrap_or_default().replace('T', " ");
        let caller = release.caller.as_ref().map(|caller| format!("  by {caller}"));
        let (number, digest, caller) =
            (release.number, &release.digest, caller.unwrap_or_default());
        lines.push(format!("\n{number}  {time} UTC  {digest}{caller}"));
        let details = [
            release.note.clone(),
            named("changes", &release.changes),
            named("allowed", &release.allowed),
        ];
        lines.extend(details.into_iter().flatten().map(|line| format!("    {line}")));
    }
    lines.join("\n")
}

/// A line with the items, unless there are none.
fn named(label: &str, items: &[impl Display]) -> Option<String> {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    (!items.is_empty()).then(|| format!("{label}: {}", items.join(", ")))
}
