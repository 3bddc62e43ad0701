//! Reloads modules and certificates while the server runs.

use super::code::{load, load_views, prepare_types, refuse_imports};
use crate::config::Config;
use crate::http::{HandlerError, Reload, ReloadError};
use quokka_core::{EntityType, HandlerVersion};
use quokka_engine::cluster::Cluster;
use quokka_engine::rules::{Keeper, Occasion, RulesError};
use quokka_engine::tasks::{Tasks, check_pending};
use quokka_handler::HandlerSet;
use quokka_handler::js::{self, LoadError};
use quokka_platform::tls::Certificates;
use quokka_storage::store::Store;
use quokka_views::Views;
use std::sync::Arc;

/// What a reload reads and replaces.
pub(super) struct Loaded {
    pub(super) config: Arc<Config>,
    pub(super) options: js::Options,
    pub(super) keeper: Arc<Keeper>,
    pub(super) cluster: Cluster,
    pub(super) views: Views,
    pub(super) store: Arc<dyn Store>,
    pub(super) tasks: Tasks,
}

/// Reloads handlers and views, one reload at a time. On any error, the active ones remain.
pub(super) fn reload(loaded: Arc<Loaded>) -> Reload {
    let turn = Arc::new(tokio::sync::Mutex::new(()));
    Arc::new(move || {
        let (loaded, turn) = (loaded.clone(), turn.clone());
        Box::pin(async move {
            let _turn = turn.lock().await;
            let Loaded { config, options, keeper, cluster, views, store, tasks } = &*loaded;
            let failed = |error| match error {
                LoadError::Sources(problems) => {
                    ReloadError::Invalid(problems.into_iter().map(handler_error).collect())
                }
                LoadError::Process(reason) => ReloadError::Unavailable(reason),
            };
            let mut handlers = load(config, options).await.map_err(failed)?;
            prepare_types(&**store, &mut handlers)
                .await
                .map_err(|error| ReloadError::Unavailable(error.to_string()))?;
            refuse_imports(&**store, &mut handlers)
                .await
                .map_err(|error| ReloadError::Unavailable(error.to_string()))?;
            let modules = load_views(config, &handlers, &[], options).await.map_err(failed)?;
            let old_nodes = cluster.nodes_without_rules().await;
            let mut warnings = keeper
                .serve(&handlers, &Occasion::Reload { old_nodes })
                .await
                .map_err(|error| refused(error, &handlers))?;
            let served = cluster.router().partitions().handlers();
            let loaded = versions(&served);
            views.replace(modules);
            // Loading has logged these, and `quokka dev` has printed them with its tests.
            if !options.dev {
                warnings.extend(handlers.values().flat_map(|one| one.warnings()).cloned());
            }
            for warning in check_pending(&**store, &served).await {
                tracing::warn!(warning, "pending tasks need attention after a reload");
                warnings.push(warning);
            }
            tasks.retry_stuck().await;
            tracing::info!(entity_types = loaded.len(), "handlers reloaded");
            Ok((loaded, warnings))
        })
    })
}

/// The types that have code, with their handler versions.
pub(super) fn versions(handlers: &HandlerSet) -> Vec<(EntityType, HandlerVersion)> {
    handlers
        .values()
        .filter(|handlers| !handlers.is_retired())
        .map(|handlers| (handlers.entity_type().clone(), handlers.version().clone()))
        .collect()
}

fn refused(error: RulesError, handlers: &HandlerSet) -> ReloadError {
    let RulesError::Refused(entity_type, reasons) = error else {
        return ReloadError::Unavailable(error.to_string());
    };
    let files = handlers.get(&entity_type).and_then(|handlers| handlers.files());
    let file = files.map(|files| js::module_file(files, entity_type.as_str()));
    let named = |message| HandlerError { file: file.clone(), line: None, message };
    ReloadError::Invalid(reasons.into_iter().map(named).collect())
}

fn handler_error(problem: js::Problem) -> HandlerError {
    let file = Some(problem.file).filter(|file| !file.is_empty());
    HandlerError { file, line: problem.place.map(|(line, _)| line), message: problem.message }
}

pub(super) async fn reload_on_signal(certificates: Arc<Certificates>, reload: Option<Reload>) {
    // This fails only on a panic, which is already logged.
    let _ = tokio::task::spawn_blocking(move || certificates.reload()).await;
    let Some(reload) = reload else { return };
    match reload().await {
        Ok(_) => {}
        Err(ReloadError::Unavailable(reason)) => {
            tracing::error!(reason, "cannot reload handlers; keeping the previous ones")
        }
        Err(ReloadError::Invalid(errors)) => {
            for HandlerError { file, line, message } in errors {
                tracing::error!(
                    file,
                    line,
                    message,
                    "handlers not reloaded because of an error; keeping the previous ones"
                );
            }
        }
    }
}
