//! `quokka archive`: runs, verifies, lists or restores the archive of a server. The tables are the
//! `Display` of [`ArchiveStatus`] and [`Files`].

use crate::tools::client::{Client, Trust};
use crate::tools::terminal::{PROGRESS_EVERY, print_response, progress_bar};
use anyhow::ensure;
use clap::{Args, Subcommand};
use quokka_maintenance::archive::status::{ArchiveStatus, Files, Job};

const PATH: &str = "/v1/admin/archive";

pub(super) const EXAMPLES: &str = "\
Servers archive by themselves what is older than archive.after, once it is worth a file; `run` takes all of it now, and
counts what was left for it.

Examples:
  quokka archive run
  quokka archive verify                         reads every file, and exits with 1 where one is damaged
  quokka archive list --files
  quokka archive restore                        once archive.after is \"100years\" on all servers";

/// The arguments of `quokka archive`.
#[derive(Debug, Clone, Args)]
pub struct ArchiveArgs {
    /// The action
    #[command(subcommand)]
    pub action: ArchiveAction,
    /// The server
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print what the server answers as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The actions of `quokka archive`.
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

pub(super) async fn run(args: &ArchiveArgs) -> anyhow::Result<()> {
    let client = args.trust.client(&args.url)?;
    let (action, success) = match args.action {
        ArchiveAction::List { files: false } => {
            let status: ArchiveStatus = client.get(PATH).await?;
            return print_response(args.json, &status, &status);
        }
        ArchiveAction::List { files: true } => {
            let files: Files = client.get(&format!("{PATH}/files")).await?;
            return print_response(args.json, &files, &files);
        }
        ArchiveAction::Run => ("run", "were archived"),
        ArchiveAction::Verify => ("verify", "were read back, and all are as they should be"),
        ArchiveAction::Restore => {
            ("restore", "are back in the database, which needs the files no more")
        }
    };
    let job = run_job(&client, action).await?;
    let text = match args.action {
        ArchiveAction::Verify if !job.damaged.is_empty() => job.damaged.join("\n"),
        _ => format!("{} events {success}", job.events),
    };
    print_response(args.json, &job, text)?;
    ensure!(job.damaged.is_empty(), "{} files are damaged", job.damaged.len());
    Ok(())
}

/// Starts a job and shows its progress. The server responds when the job ends.
async fn run_job(client: &Client, action: &str) -> anyhow::Result<Job> {
    let bar = progress_bar(None, "{pos} events, {per_sec}");
    let show_progress = async {
        loop {
            tokio::time::sleep(PROGRESS_EVERY).await;
            if let Ok(status) = client.get::<ArchiveStatus>(PATH).await {
                bar.set_position(status.job.events);
            }
        }
    };
    let path = format!("{PATH}/{action}");
    tokio::select! {
        job = client.post(&path, &()) => Ok(job?),
        never = show_progress => never,
    }
}
