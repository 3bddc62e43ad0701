//! Finds the modules of the folder that somebody works in, and loads them.

use super::show;
use crate::cli::Folders;
use anyhow::{Context, anyhow};
use quokka_codegen::Declared;
use quokka_core::LogIdentity;
use quokka_handler::js::{self, LoadError};
use quokka_handler::{HandlerSet, RandomKey};
use quokka_platform::logging;
use quokka_server::config::{self, Config, Overrides};
use quokka_server::server::code::{faultless_views, in_folder, js_options, load};
use quokka_views::Module;
use std::path::{Path, PathBuf};

/// Where `quokka dev` keeps its data.
pub const DATA: &str = ".quokka";

/// The configuration, with what the current folder has where nothing else is said.
pub fn find(folders: &Folders, overrides: Overrides) -> anyhow::Result<Config> {
    let Folders { config, entities, views } = folders.clone();
    let here = |name: &str| Some(PathBuf::from(name)).filter(|path| path.exists());
    let file = config.or_else(|| here("quokka.toml"));
    let mut config = config::load(file.as_deref(), &Overrides { entities, views, ..overrides })?;
    if config.entities.path.is_none()
        && let Some(entities) = here("entities")
    {
        config.entities.path = Some(entities);
        config.views.path = config.views.path.or_else(|| here("views"));
    }
    Ok(config)
}

/// A warning for commands that read only what is named, where somebody seems to expect more.
pub fn passed_over(config: &Config) -> Option<&'static str> {
    let warning = "these are the built-in entity types: ./entities counts only where \
                   --config quokka.toml or --entities names it";
    (config.entities.path.is_none() && Path::new("entities").is_dir()).then_some(warning)
}

/// The folder of entity modules, for commands to which the built-in ones are of no use.
pub fn entities(config: &Config) -> anyhow::Result<&Path> {
    let lacking = "there is no ./entities: name the folder of modules with --entities, \
                   or make one with `quokka new NAME`";
    config.entities.path.as_deref().context(lacking)
}

/// Logs only what went wrong and what handlers print, unless another level was asked for.
pub fn start_log(config: &Config) -> anyhow::Result<()> {
    start_log_with(config, "")
}

/// The same, and what `more` of a filter asks for.
pub fn start_log_with(config: &Config, more: &str) -> anyhow::Result<()> {
    let mut level = config.log.level.clone();
    if level == Config::default().log.level {
        // Modules are loaded several times, and their warnings are shown once.
        let loaders = "quokka::handler::js::load=off,quokka::view::module=off";
        level = format!("warn,quokka::handler::console=debug,{loaders}{more}");
    }
    Ok(logging::init(&logging::Options { format: config.log.format, level })?)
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
            show::say(format!("warning: {warning}"));
        }
        Ok(Code { handlers, views })
    }

    pub fn declared(&self) -> Declared {
        Declared::of(&self.handlers, self.views.iter().map(|view| (&view.name, &*view.definition)))
    }
}
