//! Former paths of `quokka::cli`.

pub use crate::commands::archive::{ArchiveAction, ArchiveArgs};
pub use crate::commands::bench::BenchArgs;
pub use crate::commands::cert::{CertArgs, CertHolder};
pub use crate::commands::check::CheckArgs;
pub use crate::commands::cli::{Cli, Command};
pub use crate::commands::client::{ClientArgs, Language};
pub use crate::commands::cluster::ClusterArgs;
pub use crate::commands::dev::DevArgs;
pub use crate::commands::export::ExportArgs;
pub use crate::commands::import::ImportArgs;
pub use crate::commands::new::NewArgs;
pub use crate::commands::replay::ReplayArgs;
pub use crate::commands::send::SendArgs;
pub use crate::commands::tasks::{NamedTask, TaskFilter, TasksAction, TasksArgs};
pub use crate::commands::test::TestArgs;
pub use crate::commands::token::{TokenAction, TokenArgs};
pub use crate::commands::types::TypesArgs;
pub use crate::commands::verify::VerifyArgs;
pub use crate::commands::view::{ViewAction, ViewArgs};
pub use crate::tools::client::Trust;
pub use crate::tools::database::Database;
pub use crate::tools::settings::{Folders, Settings};
