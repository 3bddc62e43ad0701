//! What operators ask of a running server: its cluster, its views, its tasks, its archive, its
//! shapes, and what other modules would change for its callers.

use super::print;
use anyhow::Context;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quokka::cli::{ArchiveAction, ArchiveArgs, ClusterArgs, Trust, ViewAction, ViewArgs};
use quokka::cli::{NamedTask, TaskFilter, TasksAction, TasksArgs};
use quokka_codegen::Declared;
use quokka_codegen::changes::{self, Change, Verdict};
use quokka_engine::cluster::Status;
use quokka_engine::cluster::peer::{PeerError, Server, delete, get, post};
use quokka_engine::rules::{self, TypeStatus};
use quokka_engine::tasks::status::TaskList;
use quokka_maintenance::archive::status::{ArchiveStatus, Files, Job};
use quokka_server::config::Config;
use serde_json::Value;
use std::process::ExitCode;
use std::time::Duration;

/// How often progress is asked for.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);
/// How long a view may stand still before nobody waits for it.
const STUCK_MAX: Duration = Duration::from_secs(5);
/// How long a node is given to answer a question about its cluster or its modules.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The most tasks that a server puts on a page.
const PAGE_MAX: usize = 1000;
/// Names and ids stay as they are, so that the server's log shows them.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
/// How `quokka check --url` ends where nothing surely breaks, and not all is surely safe.
const UNDECIDED: u8 = 3;

fn server(url: &str, trust: &Trust) -> anyhow::Result<Server> {
    Ok(Server::new(url, trust.token.as_deref(), trust.ca.as_deref())?)
}

/// What a server has said against a request, else why it could not be asked.
fn failed(url: &Server, error: PeerError) -> anyhow::Error {
    if let PeerError::Refused { status, body } = &error
        && let Ok(problem) = serde_json::from_str::<serde_json::Value>(body)
        && let (Some(code), Some(detail)) = (problem["code"].as_str(), problem["detail"].as_str())
    {
        let request = problem["request_id"].as_str().map(|id| format!(" (request {id})"));
        let (status, request) = (status.as_u16(), request.unwrap_or_default());
        return anyhow::anyhow!("{url} answered {status} {code}: {detail}{request}");
    }
    anyhow::anyhow!("cannot ask {url}: {error}")
}

/// `quokka cluster`.
pub async fn cluster(args: &ClusterArgs) -> anyhow::Result<()> {
    let url = &server(&args.url, &args.trust)?;
    let asked = tokio::time::timeout(ANSWER_WITHIN, get::<Status>(url, "/v1/cluster")).await;
    let status =
        asked.context("the node gave no answer in time")?.map_err(|error| failed(url, error))?;
    print(if args.json { serde_json::to_string(&status)? } else { status.to_string() }.trim_end())
}

/// `quokka check --url`.
pub async fn compare(config: &Config, url: &str, trust: &Trust) -> anyhow::Result<ExitCode> {
    let url = &server(url, trust)?;
    let asked = tokio::time::timeout(ANSWER_WITHIN, get::<Declared>(url, "/v1/schemas")).await;
    let served = asked.context("the server gave no answer in time")?.map_err(|error| match error {
        PeerError::Refused { status, .. } if status.as_u16() == 404 => anyhow::anyhow!(
            "{url} has no /v1/schemas: it is quokka 0.3 or older, or the address of admin.listen"
        ),
        error => failed(url, error),
    })?;
    let changes =
        changes::between(&served, &quokka_server::server::declared(config, &served).await?);
    for Change { words, verdict } in &changes {
        print(&format!("{verdict:14}  {words}"))?;
    }
    let count = |wanted| changes.iter().filter(|change| change.verdict == wanted).count();
    let [breaks, undecided, safe] = [Verdict::Breaks, Verdict::Undecided, Verdict::Safe].map(count);
    let folder = config.entities.path.as_ref().map(|folder| folder.display().to_string());
    let here = folder.unwrap_or_else(|| "the built-in examples".into());
    print(&match changes.len() {
        0 => format!("from {url} to {here}, nothing changes that is declared"),
        _ => format!("from {url} to {here}: {breaks} breaking, {undecided} undecided, {safe} safe"),
    })?;
    Ok(match (breaks, undecided) {
        (0, 0) => ExitCode::SUCCESS,
        (0, _) => ExitCode::from(UNDECIDED),
        _ => ExitCode::FAILURE,
    })
}

/// `quokka view`.
pub async fn view(args: &ViewArgs) -> anyhow::Result<()> {
    let url = &server(&args.url, &args.trust)?;
    let status = async || {
        get::<quokka_views::status::ViewsStatus>(url, "/v1/views")
            .await
            .map_err(|error| failed(url, error))
    };
    let act = async |path: String| {
        let answered =
            post::<(), serde_json::Value>(url, &format!("/v1/admin/views/{path}"), &()).await;
        answered.map_err(|error| failed(url, error))
    };
    let settle = async |name: &str, how: &str, entity: &Option<String>| {
        let query = entity.as_ref().map(|entity| format!("?entity={entity}")).unwrap_or_default();
        let answer = act(format!("{name}/dead-letters/{how}{query}")).await?;
        print(&if args.json {
            answer.to_string()
        } else {
            format!(
                "{} events wait now; `quokka view list` shows what becomes of them",
                answer["dead_letters"]
            )
        })
    };
    match &args.action {
        ViewAction::List => {
            let status = status().await?;
            print(
                if args.json { serde_json::to_string(&status)? } else { status.to_string() }
                    .trim_end(),
            )
        }
        ViewAction::Retry { name, entity } => settle(name, "retry", entity).await,
        ViewAction::Skip { name, entity } => settle(name, "skip", entity).await,
        ViewAction::Rebuild { name } => {
            let answer = act(format!("{name}/rebuild")).await?;
            let bar = indicatif::ProgressBar::no_length();
            bar.set_style(indicatif::ProgressStyle::with_template(
                "{elapsed} {bar:30} {pos} of {len} events, {per_sec}",
            )?);
            let mut stuck_since = None;
            loop {
                let status = status().await?;
                let view = status
                    .views
                    .into_iter()
                    .find(|view| view.view == *name)
                    .context("the server has lost the view")?;
                if Some(u64::from(view.generation)) >= answer["generation"].as_u64() {
                    bar.finish_and_clear();
                    return print(&if args.json {
                        answer.to_string()
                    } else {
                        format!("{name} was built anew; readers see generation {}", view.generation)
                    });
                }
                match (view.reason, stuck_since) {
                    (None, _) => stuck_since = None,
                    (Some(_), None) => stuck_since = Some(std::time::Instant::now()),
                    (Some(reason), Some(since)) if since.elapsed() > STUCK_MAX => {
                        anyhow::bail!(
                            "the new version does not go on, and takes the place of the other one once that is mended: {reason}"
                        )
                    }
                    _ => {}
                }
                if let Some(left) = view.building_lag_events {
                    let whole = bar.length().unwrap_or(0).max(left);
                    bar.set_length(whole);
                    bar.set_position(whole - left);
                }
                tokio::time::sleep(PROGRESS_EVERY).await;
            }
        }
    }
}

/// `quokka tasks`.
pub async fn tasks(args: &TasksArgs) -> anyhow::Result<()> {
    let url = &server(&args.url, &args.trust)?;
    let failed = |error| failed(url, error);
    let path = |NamedTask { entity, name }: &NamedTask| {
        let named = entity.split_once('/').context("name the entity as type/id, such as order/o-1");
        let [entity_type, id, name] = named.map(|(of, id)| [of, id, name].map(escaped))?;
        anyhow::Ok(format!("/v1/entities/{entity_type}/{id}/tasks/{name}"))
    };
    let (answer, told): (Value, String) = match &args.action {
        TasksAction::List(filter) => {
            let list = list_tasks(url, filter).await.map_err(failed)?;
            let text = if args.json { serde_json::to_string(&list)? } else { list.to_string() };
            return print(text.trim_end());
        }
        TasksAction::Run(task) => {
            let path = format!("{}/run", path(task)?);
            let answer: Value = post(url, &path, &()).await.map_err(failed)?;
            let then = match answer["held"].as_bool() {
                Some(true) => "calls are held until `quokka tasks release`",
                Some(false) | None => "`quokka tasks list` shows it for as long as it is pending",
            };
            (answer, format!("{} of {} is due now; {then}", task.name, task.entity))
        }
        TasksAction::Cancel(task) => {
            let answer: Value = delete(url, &path(task)?).await.map_err(failed)?;
            let version = &answer["version"];
            let told =
                format!("{} of {} is cancelled, by version {version}", task.name, task.entity);
            (answer, told)
        }
        TasksAction::Release => {
            let answer: Value = post(url, "/v1/admin/tasks/release", &()).await.map_err(failed)?;
            let told =
                if answer["released"] == true { "calls go on" } else { "no calls were held" };
            (answer, told.into())
        }
    };
    print(&if args.json { answer.to_string() } else { told })
}

/// As many pages as it takes, as one.
async fn list_tasks(url: &Server, filter: &TaskFilter) -> Result<TaskList, PeerError> {
    let TaskFilter { state, entity_type, entity, before, limit } = filter;
    let mut list = TaskList::default();
    loop {
        let left = limit.get() - list.tasks.len();
        let mut path = format!("/v1/tasks?limit={}", left.min(PAGE_MAX));
        let names = ["state", "type", "entity", "before", "cursor"];
        for (name, value) in names.iter().zip([state, entity_type, entity, before, &list.next]) {
            path.extend(value.iter().map(|value| format!("&{name}={}", escaped(value))));
        }
        let page: TaskList = get(url, &path).await?;
        list.tasks.extend(page.tasks);
        (list.next, list.calls_held) = (page.next, page.calls_held);
        if list.next.is_none() || list.tasks.len() >= limit.get() {
            return Ok(list);
        }
    }
}

/// A text as one part of a URL.
fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// `quokka archive`.
pub async fn archive(args: &ArchiveArgs) -> anyhow::Result<()> {
    let url = &server(&args.url, &args.trust)?;
    let status = async || {
        get::<ArchiveStatus>(url, "/v1/admin/archive").await.map_err(|error| failed(url, error))
    };
    let act = match args.action {
        ArchiveAction::List { files: false } => {
            let status = status().await?;
            return print(
                if args.json { serde_json::to_string(&status)? } else { status.to_string() }
                    .trim_end(),
            );
        }
        ArchiveAction::List { files: true } => {
            let files = get::<Files>(url, "/v1/admin/archive/files")
                .await
                .map_err(|error| failed(url, error))?;
            return print(
                if args.json { serde_json::to_string(&files)? } else { files.to_string() }
                    .trim_end(),
            );
        }
        ArchiveAction::Run => "run",
        ArchiveAction::Verify => "verify",
        ArchiveAction::Restore => "restore",
    };
    let bar = indicatif::ProgressBar::no_length();
    bar.set_style(indicatif::ProgressStyle::with_template(
        "{elapsed} {spinner} {pos} events, {per_sec}",
    )?);
    let show = async {
        loop {
            tokio::time::sleep(PROGRESS_EVERY).await;
            if let Ok(status) = status().await {
                bar.set_position(status.job.events);
            }
        }
    };
    let path = format!("/v1/admin/archive/{act}");
    let job: Job = tokio::select! {
        done = post::<(), Job>(url, &path, &()) => done.map_err(|error| failed(url, error))?,
        () = show => unreachable!("progress is shown until the server answers"),
    };
    bar.finish_and_clear();
    let told = match act {
        "run" => format!("{} events were archived", job.events),
        "restore" => {
            format!("{} events are back in the database, which needs the files no more", job.events)
        }
        _ if job.damaged.is_empty() => {
            format!("{} events were read back, and all are as they should be", job.events)
        }
        _ => job.damaged.join("\n"),
    };
    print(&if args.json { serde_json::to_string(&job)? } else { told })?;
    anyhow::ensure!(job.damaged.is_empty(), "{} files are damaged", job.damaged.len());
    Ok(())
}

/// `quokka reshape`.
pub async fn reshape(args: &ClusterArgs) -> anyhow::Result<()> {
    let (url, path) = (&server(&args.url, &args.trust)?, "/v1/admin/reshape");
    let mut status: rules::Status =
        post(url, path, &()).await.map_err(|error| failed(url, error))?;
    let bar = indicatif::ProgressBar::no_length();
    bar.set_style(indicatif::ProgressStyle::with_template(
        "{elapsed} {spinner} {pos} documents, {per_sec}",
    )?);
    while status.entity_types.iter().any(|one| !one.done) {
        bar.set_position(status.entity_types.iter().map(|one| one.documents).sum());
        tokio::time::sleep(PROGRESS_EVERY).await;
        status = get(url, path).await.map_err(|error| failed(url, error))?;
    }
    bar.finish_and_clear();
    let line = |TypeStatus { name, shape, documents, misfits, .. }: &TypeStatus| {
        format!("{name}: {} of {documents} documents have shape {shape}", documents - misfits)
    };
    print(&match status.entity_types.as_slice() {
        _ if args.json => serde_json::to_string(&status)?,
        [] => "no module in force exports `reshape`".into(),
        types => types.iter().map(line).collect::<Vec<_>>().join("\n"),
    })?;
    let misfits: u64 = status.entity_types.iter().map(|one| one.misfits).sum();
    anyhow::ensure!(
        misfits == 0,
        "documents that do not fit: {misfits}; `quokka check --documents` names them"
    );
    Ok(())
}
