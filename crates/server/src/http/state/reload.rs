//! The callback that reloads handlers, and its result.

use futures_util::future::BoxFuture;
use quokka_core::{EntityType, HandlerVersion};
use serde::Serialize;
use std::sync::Arc;

/// One reason why handlers cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HandlerError {
    /// The file, relative to the folder of handlers; none where no single file is at fault.
    pub file: Option<String>,
    /// The line in it, from 1.
    pub line: Option<u32>,
    /// What is wrong, for people.
    pub message: String,
}

/// Why a reload did not happen; the handlers before it keep serving.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReloadError {
    /// The handlers have faults.
    Invalid(Vec<HandlerError>),
    /// They may be fine, but could not be put in force now: the database is away.
    Unavailable(String),
}

/// What is in force after a reload, and warnings of what may not have been meant.
pub type Reloaded = Result<(Vec<(EntityType, HandlerVersion)>, Vec<String>), ReloadError>;

/// Loads all handlers again and puts them in force.
pub type Reload = Arc<dyn Fn() -> BoxFuture<'static, Reloaded> + Send + Sync>;
