//! Starts and checks a server with the settings as programs see them.

use super::config::{Config, Extended};
use super::serve_error::ServeError;
use super::view::View;
use quokka_codegen::Declared;
use quokka_handler::native::Entity;
use quokka_server::config::ConfigError;
use quokka_server::server::{self as internal, Compiled, Startup};
use quokka_storage::store;
use std::sync::Arc;

/// Reloads the configuration.
pub type Reread = Arc<dyn Fn() -> Result<Config, ConfigError> + Send + Sync>;

/// Like [`Reread`], with the extended settings.
pub type RereadExtended = Arc<dyn Fn() -> Result<(Config, Extended), ConfigError> + Send + Sync>;

/// Builds a server whose entity types are written in Rust.
#[derive(Default)]
pub struct Builder {
    compiled: Compiled,
    extended: Extended,
    reread: Option<Reread>,
    reread_extended: Option<RereadExtended>,
}

impl Builder {
    /// Adds an entity type.
    #[must_use]
    pub fn entity(mut self, entity: Entity) -> Builder {
        self.compiled.entities.push(entity);
        self
    }

    /// Adds a view. The JavaScript views in `views.path` are served too, provided that `main`
    /// starts with `Quokka::run_worker_if_asked()`.
    #[must_use]
    pub fn view(mut self, view: View) -> Builder {
        self.compiled.views.push(view.0);
        self
    }

    /// Sets the settings that [`Config`] has no field for.
    #[must_use]
    pub fn extended(mut self, extended: Extended) -> Builder {
        self.extended = extended;
        self
    }

    /// Sets the function that reloads the configuration on SIGHUP, to update callers and roles.
    #[must_use]
    pub fn reread(mut self, reread: Reread) -> Builder {
        self.reread = Some(reread);
        self
    }

    /// Like [`Builder::reread`], but also updates `[hooks]`, `[deliveries]` and the methods of
    /// `[calls]`.
    #[must_use]
    pub fn reread_extended(mut self, reread: RereadExtended) -> Builder {
        self.reread_extended = Some(reread);
        self
    }

    /// Serves until the process gets SIGTERM or SIGINT. The setting `entities.path` is ignored.
    pub async fn serve(self, config: Config) -> Result<(), ServeError> {
        let reread = match (self.reread_extended, self.reread) {
            (Some(reread), _) => Some(joining(reread)),
            (None, Some(reread)) => Some(keeping(self.extended.clone(), reread)),
            (None, None) => None,
        };
        let startup = Startup { compiled: Some(self.compiled), reread, ..Startup::default() };
        Ok(internal::serve(self.extended.join(config), startup).await?)
    }
}

fn joining(reread: RereadExtended) -> internal::Reread {
    Arc::new(move || reread().map(|(config, extended)| extended.join(config)))
}

/// Adapts a function that does not reload the extended settings.
fn keeping(extended: Extended, reread: Reread) -> internal::Reread {
    Arc::new(move || Ok(extended.clone().join(reread()?)))
}

pub async fn serve(config: Config) -> Result<(), ServeError> {
    serve_again(config, None).await
}

pub async fn serve_again(config: Config, reread: Option<Reread>) -> Result<(), ServeError> {
    let reread = reread.map(|reread| keeping(Extended::default(), reread));
    Ok(internal::serve(config.into(), Startup { reread, ..Startup::default() }).await?)
}

pub async fn check(config: Config) -> Result<String, ServeError> {
    Ok(internal::check(config.into()).await?)
}

pub async fn check_documents(config: &Config) -> Result<(String, u64), ServeError> {
    Ok(internal::check_documents(&config.clone().into()).await?)
}

pub async fn declared(config: &Config, served: &Declared) -> Result<Declared, ServeError> {
    Ok(internal::described(&config.clone().into(), served).await?.declared)
}

pub fn store_options(config: &Config) -> Result<store::Options, ServeError> {
    Ok(internal::store_options(&config.clone().into())?)
}
