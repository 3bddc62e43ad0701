//! `quokka client`: generates a typed client from the schemas of the modules.

use super::types::TypesArgs;
use crate::tools::develop::generate;
use crate::tools::develop::project::Code;
use crate::tools::settings;
use crate::tools::terminal::say;
use anyhow::ensure;
use clap::{Args, ValueEnum};
use quokka_codegen::{go, java, python, rust, typescript};
use quokka_server::config::Overrides;
use std::path::PathBuf;

pub(crate) const EXAMPLES: &str = "\
Examples:
  # Generate a TypeScript client for the project in the current directory
  quokka client typescript --to src/quokka
  # Generate a Python client for the modules of another project
  quokka client python --to quokka --entities ../shop/entities --views ../shop/views
  # Generate a Java client in a Maven project
  quokka client java --entities ../shop/entities --to src/main/java --package com.shop.quokka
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
    /// Package of a Java client, whose directories are created below DIR [default: quokka]
    #[arg(long, value_name = "NAME")]
    pub package: Option<java::Package>,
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
    Java,
}

/// Writes or checks the client.
pub(crate) async fn run(args: &ClientArgs) -> anyhow::Result<()> {
    let is_java = matches!(args.language, Language::Java);
    ensure!(is_java || args.package.is_none(), "--package is only for java");
    let config = settings::find(&args.types.project, Overrides::default())?;
    if config.entities.path.is_none() {
        say("no ./entities and no --entities: this client is for the built-in example types");
    }
    let code = Code::load(&config).await?;
    for warning in quokka_handler::uses_graph::hidden_rejections(&code.handlers) {
        say(format!("warning: {warning}"));
    }
    let declared = code.declared_for_clients();
    let files = match args.language {
        Language::Typescript => typescript::files(&declared),
        Language::Python => python::files(&declared),
        Language::Go => go::files(&declared),
        Language::Rust => rust::files(&declared),
        Language::Java => {
            let package = args.package.clone().unwrap_or_default();
            let (directory, files) =
                (package.directory(&args.to), java::files(&declared, &package));
            let obsolete = generate::obsolete(&directory, "java", &files)?;
            ensure!(
                obsolete.is_empty() || config.entities.path.is_some(),
                "{} has a client for other entity types; name their directory with --entities",
                directory.display()
            );
            return generate::replace(&directory, files, &obsolete, args.types.check);
        }
    };
    generate::update(&args.to, files, args.types.check)
}
