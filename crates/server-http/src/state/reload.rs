//! The callback that reloads handlers, and its result.

use futures_util::future::BoxFuture;
use quokka_core::{EntityType, HandlerVersion};
use serde::Serialize;
use std::sync::Arc;

/// One reason why handlers cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HandlerError {
    /// The file, relative to the handler directory. `None` if the error is not in a single file.
    pub file: Option<String>,
    /// The line number, starting at 1.
    pub line: Option<u32>,
    /// A human-readable description.
    pub message: String,
}

/// Why a reload failed. The previous handlers remain active.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReloadError {
    /// The handlers contain errors.
    Invalid(Vec<HandlerError>),
    /// The handlers may be valid, but cannot be activated because the database is unavailable.
    Unavailable(String),
}

/// The active handler versions after a reload, and warnings about likely mistakes.
pub(super) type Reloaded = Result<(Vec<(EntityType, HandlerVersion)>, Vec<String>), ReloadError>;

/// Reloads and activates all handlers.
pub type Reload = Arc<dyn Fn() -> BoxFuture<'static, Reloaded> + Send + Sync>;
