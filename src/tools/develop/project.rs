//! Loads the entity and view modules of a project, without a database.

use super::show;
use crate::tools::terminal::say;
use anyhow::{Context, anyhow};
use quokka_codegen::Declared;
use quokka_core::LogIdentity;
use quokka_handler::js::{self, LoadError};
use quokka_handler::{HandlerSet, RandomKey};
use quokka_server::config::Config;
use quokka_server::server::code::{faultless_views, in_folder, js_options, load};
use quokka_views::Module;
use std::path::Path;

/// The folder of entity modules, for commands to which the built-in ones are of no use.
pub fn entities(config: &Config) -> anyhow::Result<&Path> {
    let lacking = "there is no ./entities: name the folder of modules with --entities, \
                   or make one with `quokka new NAME`";
    config.entities.path.as_deref().context(lacking)
}

/// How handlers run without a database: strictly, and with the same random numbers everywhere.
pub fn options(config: &Config) -> js::Options {
    js::Options { dev: true, ..js_options(config, RandomKey::of(&LogIdentity::new([0; 32]))) }
}

/// The entity types. An error shows its lines.
pub async fn handlers(config: &Config, options: &js::Options) -> anyhow::Result<HandlerSet> {
    load(config, options).await.map_err(|error| shown(config.entities.path.as_deref(), error))
}

fn shown(folder: Option<&Path>, error: LoadError) -> anyhow::Error {
    match in_folder(folder, error) {
        LoadError::Sources(problems) => {
            anyhow!(problems.iter().map(show::problem).collect::<Vec<_>>().join("\n"))
        }
        error @ LoadError::Process(_) => error.into(),
    }
}

/// All modules, loaded.
pub struct Code {
    pub handlers: HandlerSet,
    pub views: Vec<Module>,
}

impl Code {
    pub async fn load(config: &Config) -> anyhow::Result<Code> {
        let options = options(config);
        let handlers = handlers(config, &options).await?;
        let failed = |error| shown(config.views.path.as_deref(), error);
        let views = faultless_views(config, handlers.keys(), &options).await.map_err(failed)?;
        let of_views = views.iter().flat_map(|view| view.map.warnings());
        for warning in handlers.values().flat_map(|handlers| handlers.warnings()).chain(of_views) {
            say(format!("warning: {warning}"));
        }
        Ok(Code { handlers, views })
    }

    pub fn declared(&self) -> Declared {
        Declared::of(&self.handlers, self.views.iter().map(|view| (&view.name, &*view.definition)))
    }
}
