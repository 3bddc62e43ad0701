//! `quokka jobs`: lists, shows, resumes or cancels jobs.

use super::tasks::escaped;
use crate::tools::client::{Client, RemoteFlags};
use crate::tools::terminal::{PROGRESS_EVERY, print_response, progress_bar};
use anyhow::Context;
use clap::{Args, Subcommand};
use quokka_core::tasks::{JobReport, JobWarning};
use quokka_engine::tasks::jobs::{JobState, JobStatus};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// How long the server may be unavailable while a job is being followed.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

pub(super) const EXAMPLES: &str = "\
The name of a job that a handler has started begins with its entity, as in shop/main/payouts-17.

Examples:
  # List the newest jobs with their progress
  quokka jobs list
  # Stop a job. The commands that it has run are not undone
  quokka jobs cancel summer-sale";

/// The actions of `quokka jobs`.
#[derive(Debug, Subcommand)]
pub(crate) enum JobsAction {
    /// List the newest jobs
    List(RemoteFlags),
    /// Show the progress of one job
    Show(NamedJob),
    /// Let a job continue after a migration of its type
    Resume(NamedJob),
    /// Cancel a job, and wait until it has ended
    Cancel(NamedJob),
}

/// One job.
#[derive(Debug, Args)]
pub(crate) struct NamedJob {
    /// Name of the job
    name: String,
    #[command(flatten)]
    server: RemoteFlags,
}

#[derive(Serialize, Deserialize)]
struct JobList {
    jobs: Vec<JobStatus>,
}

pub(super) async fn run(action: JobsAction) -> anyhow::Result<()> {
    let (JobsAction::List(server)
    | JobsAction::Show(NamedJob { server, .. })
    | JobsAction::Resume(NamedJob { server, .. })
    | JobsAction::Cancel(NamedJob { server, .. })) = &action;
    let client = server.client()?;
    let job = match &action {
        JobsAction::List(_) => {
            let list: JobList = client.get("/v1/admin/jobs").await?;
            let text = Vec::from_iter(list.jobs.iter().map(describe)).join("\n");
            return print_response(
                server.json,
                &list,
                if text.is_empty() { "no jobs" } else { &text },
            );
        }
        JobsAction::Show(job) => client.get(&path(&job.name)).await?,
        JobsAction::Resume(job) => client.post(&(path(&job.name) + "?resume=true"), &()).await?,
        JobsAction::Cancel(job) => follow(&client, client.delete(&path(&job.name)).await?).await?,
    };
    print_response(server.json, &job, describe(&job))
}

pub(super) fn path(name: &str) -> String {
    format!("/v1/admin/jobs/{}", escaped(name))
}

/// Shows the progress of a job for as long as it runs.
pub(super) async fn follow(client: &Client, mut job: JobStatus) -> anyhow::Result<JobStatus> {
    let (bar, mut seen_at) = (progress_bar(None, "{msg}"), Instant::now());
    while job.state == JobState::Running {
        bar.set_message(progress(&job));
        tokio::time::sleep(PROGRESS_EVERY).await;
        match client.get(&path(&job.name)).await {
            Err(error) if error.is_transient() && seen_at.elapsed() < OUTAGE_MAX => {}
            found => {
                job = found.context("cannot follow the job; see `quokka jobs list`")?;
                seen_at = Instant::now();
            }
        }
    }
    Ok(job)
}

fn progress(JobStatus { examined, report, reason, .. }: &JobStatus) -> String {
    let JobReport { accepted, rejected, failed, .. } = report;
    let reason =
        reason.as_ref().map(|it| format!("; waiting: {}", it.replace(char::is_control, " ")));
    format!("{examined} examined, {accepted} accepted, {rejected} rejected, {failed} failed")
        + &reason.unwrap_or_default()
}

pub(super) fn warning(JobWarning { code, message, .. }: &JobWarning) -> String {
    format!("warning: {code}: {message}").replace(char::is_control, " ")
}

pub(super) fn describe(job: &JobStatus) -> String {
    let JobStatus { name, entity_type, run, state, report, started_at, .. } = job;
    let state = format!("{state:?}").to_lowercase();
    let mut text =
        format!("{name} ({entity_type}.{run}, {started_at:.19}Z): {state}: {}", progress(job));
    text.extend(job.options.iter().map(|options| format!("\n  {options}")));
    text.extend(job.warnings.iter().map(|it| format!("\n  {}", warning(it))));
    for (what, ids) in [("rejected", &report.rejected_ids), ("failed", &report.failed_ids)] {
        if !ids.is_empty() {
            text += &format!("\n  first {what}:");
            text.extend(ids.iter().map(|id| format!(" {entity_type}/{id}")));
        }
    }
    text
}
