//! How subcommands find their configuration and start logging.
//!
//! [`ServerFlags`] reads only what its flags name, as a server must. [`ProjectFlags`] also looks in
//! the current directory, which is convenient during development.

use clap::Args;
use quokka_platform::logging;
use quokka_server::config::{self, ConfigError, Overrides, Settings};
use std::path::{Path, PathBuf};

/// The directory in which `quokka dev` keeps its data.
pub(crate) const DATA: &str = ".quokka";

/// The flags that configure a server.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ServerFlags {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Address to listen on [default: 127.0.0.1:9865]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
    /// Database URL: mysql://user:password@host:port/database or sqlite:PATH [default:
    /// sqlite:quokka-data/quokka.sqlite]
    #[arg(long, value_name = "URL")]
    pub storage: Option<String>,
    /// Directory of the entity modules [default: the built-in examples]
    #[arg(long, value_name = "DIR")]
    pub entities: Option<PathBuf>,
    /// Directory of the view modules [default: no views]
    #[arg(long, value_name = "DIR")]
    pub views: Option<PathBuf>,
}

impl ServerFlags {
    /// The settings that the flags override.
    pub(crate) fn overrides(&self) -> Overrides {
        Overrides {
            listen: self.listen.clone(),
            storage: self.storage.clone(),
            entities: self.entities.clone(),
            views: self.views.clone(),
        }
    }

    pub(crate) fn load(&self) -> Result<Settings, ConfigError> {
        config::load(self.config.as_deref(), &self.overrides())
    }
}

/// The flags that locate the modules of a project.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ProjectFlags {
    /// Configuration file (TOML) [default: ./quokka.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Directory of the entity modules [default: ./entities]
    #[arg(long, value_name = "DIR")]
    pub entities: Option<PathBuf>,
    /// Directory of the view modules [default: ./views, if ./entities is used by default]
    #[arg(long, value_name = "DIR")]
    pub views: Option<PathBuf>,
}

/// Loads the configuration. Paths that are not specified default to the current directory.
pub(crate) fn find(project: &ProjectFlags, overrides: Overrides) -> anyhow::Result<Settings> {
    let ProjectFlags { config, entities, views } = project.clone();
    let here = |name: &str| Some(PathBuf::from(name)).filter(|path| path.exists());
    let file = config.or_else(|| here("quokka.toml"));
    let overrides = Overrides { entities, views, ..overrides };
    let mut config = config::load(file.as_deref(), &overrides)?;
    if config.entities.path.is_none()
        && let Some(entities) = here("entities")
    {
        config.entities.path = Some(entities);
        config.views.path = config.views.path.or_else(|| here("views"));
    }
    Ok(config)
}

/// A warning if there is an `./entities` directory that the configuration does not use.
pub(crate) fn ignored_entities_warning(config: &Settings) -> Option<&'static str> {
    let warning = "using the built-in entity types: ./entities is ignored unless \
                   --config quokka.toml or --entities selects it";
    (config.entities.path.is_none() && Path::new("entities").is_dir()).then_some(warning)
}

/// Starts logging as configured.
pub(crate) fn start_log(config: &Settings) -> anyhow::Result<()> {
    let (format, level) = (config.log.format, config.log.level.clone());
    Ok(logging::init(&logging::Options { format, level })?)
}

/// Logs only warnings, the output of handlers and what the filter `more` selects, unless the
/// configuration sets a level.
pub(crate) fn start_quiet_log(config: &Settings, more: &str) -> anyhow::Result<()> {
    let mut level = config.log.level.clone();
    if level == Settings::default().log.level {
        // Modules are loaded several times, and their warnings are shown once.
        let loaders = "quokka::handler::js::load=off,quokka::view::code::module=off";
        level = format!("warn,quokka::handler::console=debug,{loaders}{more}");
    }
    Ok(logging::init(&logging::Options { format: config.log.format, level })?)
}
