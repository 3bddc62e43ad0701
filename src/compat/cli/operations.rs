//! The arguments of the subcommands that operate a server.

use super::arguments::Trust;
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// The arguments of `quokka cluster`, and of other subcommands that call one node.
#[derive(Debug, Clone, Args)]
pub struct ClusterArgs {
    /// URL of any node
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865")]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print the response as one line of JSON
    #[arg(long)]
    pub json: bool,
}

/// The arguments of `quokka archive`.
#[derive(Debug, Clone, Args)]
pub struct ArchiveArgs {
    /// The action
    #[command(subcommand)]
    pub action: ArchiveAction,
    /// Server URL
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print the response as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The actions of `quokka archive`.
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum ArchiveAction {
    /// Archive all events that are old enough
    Run,
    /// Read all archive files and verify their contents
    Verify,
    /// Show how much is archived
    List {
        /// List each file
        #[arg(long)]
        files: bool,
    },
    /// Restore all archived events to the database, to turn the archive off
    Restore,
}

/// The arguments of `quokka verify`.
#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Database URL [default: sqlite:quokka-data/quokka.sqlite]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
    /// Write hashes of the log to this file
    #[arg(long, value_name = "FILE")]
    pub save: Option<PathBuf>,
    /// Prove that the log whose hashes were saved in this file is a prefix of the current log
    #[arg(long, value_name = "FILE")]
    pub against: Option<PathBuf>,
    /// Check only a random sample of the partitions, such as 1%
    #[arg(long, value_name = "PERCENT", value_parser = crate::commands::verify::share, conflicts_with_all = ["save", "mend"])]
    pub sample: Option<f64>,
    /// Close holes in the log, and repair unique values and pending tasks, after confirmation
    #[arg(long, conflicts_with_all = ["save", "against"])]
    pub mend: bool,
    /// Repair without asking for confirmation
    #[arg(long, requires = "mend")]
    pub yes: bool,
}

/// The arguments of `quokka token`.
#[derive(Debug, Clone, Args)]
pub struct TokenArgs {
    /// The action
    #[command(subcommand)]
    pub action: TokenAction,
}

/// The actions of `quokka token`.
#[derive(Debug, Clone, Subcommand)]
pub enum TokenAction {
    /// Create a token and print the configuration section that authorizes it
    New {
        /// Name of the caller
        name: String,
        /// Role of the caller: admin, service, monitor or a role from the configuration; repeatable
        #[arg(long = "role", value_name = "ROLE", required = true)]
        roles: Vec<String>,
    },
}

/// The arguments of `quokka view`.
#[derive(Debug, Clone, Args)]
pub struct ViewArgs {
    /// The action
    #[command(subcommand)]
    pub action: ViewAction,
    /// Server URL
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print the response as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The actions of `quokka view`.
#[derive(Debug, Clone, Subcommand)]
pub enum ViewAction {
    /// List all views and their status
    List,
    /// Rebuild a view, and wait until readers see the new generation
    Rebuild {
        /// Name of the view
        name: String,
    },
    /// Retry the dead letters of a view (the events that it failed to process)
    Retry {
        /// Name of the view
        name: String,
        /// Retry only the dead letters of this entity, given as type/id
        #[arg(long, value_name = "ENTITY")]
        entity: Option<String>,
    },
    /// Skip the dead letters of a view permanently
    Skip {
        /// Name of the view
        name: String,
        /// Skip only the dead letters of this entity, given as type/id
        #[arg(long, value_name = "ENTITY")]
        entity: Option<String>,
    },
}

/// The arguments of `quokka tasks`.
#[derive(Debug, Clone, Args)]
pub struct TasksArgs {
    /// The action
    #[command(subcommand)]
    pub action: TasksAction,
    /// Server URL; use the admin.listen address if one is configured
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9865", global = true)]
    pub url: String,
    /// Credentials
    #[command(flatten)]
    pub trust: Trust,
    /// Print the response as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The actions of `quokka tasks`.
#[derive(Debug, Clone, Subcommand)]
pub enum TasksAction {
    /// List pending tasks
    List(TaskFilter),
    /// Run a task now, even if it is stuck
    Run(NamedTask),
    /// Cancel a task, and record that as an event of its entity
    Cancel(NamedTask),
    /// Release the calls that have been held since a backup was restored
    Release,
}

/// Which tasks to show.
#[derive(Debug, Clone, Args)]
pub struct TaskFilter {
    /// Filter by state
    #[arg(long, value_parser = ["stuck", "overdue", "waiting"])]
    pub state: Option<String>,
    /// Filter by entity type
    #[arg(long = "type", value_name = "TYPE")]
    pub entity_type: Option<String>,
    /// Filter by entity, given as type/id
    #[arg(long, value_name = "ENTITY")]
    pub entity: Option<String>,
    /// List only tasks that are due before this time, such as 2027-01-01T00:00:00Z
    #[arg(long, value_name = "TIME")]
    pub before: Option<String>,
    /// Maximum number of tasks to list
    #[arg(long, value_name = "N", default_value = "100")]
    pub limit: std::num::NonZeroUsize,
}

/// One task.
#[derive(Debug, Clone, Args)]
pub struct NamedTask {
    /// Entity that scheduled the task, as type/id
    pub entity: String,
    /// Name of the task
    pub name: String,
}

/// The arguments of `quokka cert`.
#[derive(Debug, Clone, Args)]
pub struct CertArgs {
    /// The kind of certificate
    #[command(subcommand)]
    pub holder: CertHolder,
    /// Directory that contains the CA and receives all new files
    #[arg(long, value_name = "DIR", default_value = ".", global = true)]
    pub folder: PathBuf,
}

/// The kinds of certificates.
#[derive(Debug, Clone, Subcommand)]
pub enum CertHolder {
    /// Create the certificate authority (ca.pem) that signs all other certificates
    Ca,
    /// Issue a certificate for a server or a cluster node
    Node {
        /// Base name of the files, such as the node id
        #[arg(value_parser = crate::commands::cert::name)]
        name: String,
        /// Host name or IP address at which clients and other nodes reach the server; repeatable
        #[arg(long = "host", value_name = "HOST", required = true)]
        hosts: Vec<String>,
    },
    /// Issue a client certificate, for servers that have this CA as tls.client_ca
    Client {
        /// Name that identifies the client, and base name of the files
        #[arg(value_parser = crate::commands::cert::name)]
        name: String,
    },
}
