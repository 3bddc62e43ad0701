//! `quokka replay`: runs recorded commands through the local modules, and lists the differences.

use crate::tools::database;
use crate::tools::develop::replay::Replay;
use crate::tools::develop::{again, project};
use crate::tools::settings::Folders;
use crate::tools::terminal::{counted, say};
use anyhow::ensure;
use clap::Args;
use quokka_handler::{RandomKey, js};
use quokka_server::server::code::js_options;
use std::path::Path;

pub(super) const EXAMPLES: &str = "\
Each command runs on the state that it had, with its time, caller and random numbers. Nothing is
written, so a replica or a backup will do. Exits with 1 where something would differ.

Examples:
  quokka replay                                 all that `quokka dev` has recorded here
  quokka replay account --last 10000 --storage mysql://reader@replica:3306/quokka";

/// The arguments of `quokka replay`.
#[derive(Debug, Clone, Args)]
pub struct ReplayArgs {
    /// The entity types [default: all]
    #[arg(value_name = "TYPE")]
    pub types: Vec<String>,
    /// The modules
    #[command(flatten)]
    pub folders: Folders,
    /// The database [default: that of the configuration, else that of `quokka dev`]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
    /// Only so many of the newest events of each type
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub last: Option<u64>,
    /// How many of each type that differ are shown; all are counted
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub show: u64,
}

/// Lists the commands whose response, state or tasks would differ, and fails if there are any.
pub async fn run(args: &ReplayArgs) -> anyhow::Result<()> {
    let mut config = database::find_in(&args.folders, args.storage.clone())?;
    let store = database::open(&mut config).await?;
    let options =
        js::Options { dev: false, ..js_options(&config, RandomKey::of(store.identity())) };
    let handlers = project::handlers(&config, &again::options(options.clone())).await?;
    let patient = project::handlers(&config, &again::patient(options.clone())).await?;
    let mut tables = store.tables().await?;
    for name in &args.types {
        ensure!(handlers.contains_key(name.as_str()), "there is no module of {name} here");
    }
    tables.retain(|name| args.types.is_empty() || args.types.contains(&name.to_string()));
    let log = database::log(&store, &config, &tables).await?;
    let code = config.entities.path.as_deref().unwrap_or(Path::new("the built-in types"));
    say(format!("the commands of {}, through {}", config.storage.url, code.display()));
    let (mut commands, mut differing) = (0, 0);
    for name in tables {
        let Some((handlers, patient)) = handlers.get(&name).zip(patient.get(&name)) else {
            say(format!("{name}: left out, since it has no module here"));
            continue;
        };
        let (handlers, patient, large) = (&**handlers, &**patient, options.resident_min);
        let (last, show) = (args.last, args.show);
        let found = Replay { log: &log, handlers, patient, large, last, show }.run().await?;
        say(format!("{name}: {found}"));
        (commands, differing) = (commands + found.commands, differing + found.differing());
    }
    ensure!(commands > 0, "no command was found to run");
    ensure!(differing == 0, "{} of {commands} would differ", counted(differing, "command"));
    Ok(())
}
