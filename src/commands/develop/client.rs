//! `quokka client`: generates a typed client from the schemas of the modules.

use super::types::TypesArgs;
use crate::tools::develop::generate;
use crate::tools::develop::project::Code;
use crate::tools::settings;
use crate::tools::terminal::say;
use clap::{Args, ValueEnum};
use quokka_server::config::Overrides;
use std::path::PathBuf;

pub(crate) const EXAMPLES: &str = "\
Examples:
  # Generate a TypeScript client for the project in the current directory
  quokka client typescript --to src/quokka
  # Generate a Python client for the modules of another project
  quokka client python --to quokka --entities ../shop/entities --views ../shop/views
  # Exit with 1 if the Go client is out of date
  quokka client go --to internal/quokka --check";

/// The arguments of `quokka client`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClientArgs {
    /// Language of the client
    pub language: Language,
    /// Output directory
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// The modules
    #[command(flatten)]
    pub types: TypesArgs,
}

/// The languages that have a client.
#[derive(Debug, Clone, Copy, ValueEnum)]
#[allow(missing_docs, reason = "the names say it all, and the help stays short")]
pub(crate) enum Language {
    Typescript,
    Python,
    Go,
    Rust,
}

/// Writes or checks the client.
pub(crate) async fn run(args: &ClientArgs) -> anyhow::Result<()> {
    let config = settings::find(&args.types.project, Overrides::default())?;
    if config.entities.path.is_none() {
        say("no ./entities and no --entities: this client is for the built-in example types");
    }
    let print = match args.language {
        Language::Typescript => quokka_codegen::typescript::files,
        Language::Python => quokka_codegen::python::files,
        Language::Go => quokka_codegen::go::files,
        Language::Rust => quokka_codegen::rust::files,
    };
    let code = Code::load(&config).await?;
    for warning in quokka_handler::uses_graph::hidden_rejections(&code.handlers) {
        say(format!("warning: {warning}"));
    }
    let declared = code.declared_for_clients();
    generate::update(&args.to, print(&declared), args.types.check)
}
