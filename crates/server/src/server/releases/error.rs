//! Why code is not served, and how startup and requests report that.

use crate::server::code::in_directory;
use crate::server::error::ServeError;
use quokka_engine::rules::RulesError;
use quokka_handler::js::{self, LoadError};
use quokka_handler::{HandlerSet, Handlers};
use quokka_server_http::{HandlerError, ReloadError};
use quokka_storage::store::{OpenError, StoreError};
use std::path::PathBuf;

/// Why code cannot be loaded or activated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CodeError {
    /// The modules do not load. Startup puts the directory before their file names.
    #[error("{1}")]
    Load(Option<PathBuf>, LoadError),
    /// An import has not finished, or that cannot be checked.
    #[error(transparent)]
    Import(#[from] OpenError),
    /// A check failed.
    #[error("{}", Vec::from_iter(.0.iter().map(with_file)).join("; "))]
    Refused(Vec<HandlerError>),
    /// Another node changed the code first, or the database may have lost some of the work.
    #[error("the active code or the database changed during activation; try again")]
    Overtaken,
    #[error(transparent)]
    Store(#[from] StoreError),
}

fn with_file(HandlerError { file, message, .. }: &HandlerError) -> String {
    file.as_ref().map_or_else(|| message.clone(), |file| format!("{file}: {message}"))
}

/// Errors that name the file of a type, if it has one.
pub(super) fn in_file_of(
    code: Option<&dyn Handlers>,
    directory: &str,
    messages: impl IntoIterator<Item = String>,
) -> Vec<HandlerError> {
    let source = code.and_then(|code| code.module_source());
    let file = source.map(|(file, _)| format!("{directory}{file}"));
    let named = |message| HandlerError { file: file.clone(), line: None, message };
    messages.into_iter().map(named).collect()
}

impl CodeError {
    pub(crate) fn refused(messages: impl IntoIterator<Item = String>) -> CodeError {
        let error = |message| HandlerError { file: None, line: None, message };
        CodeError::Refused(messages.into_iter().map(error).collect())
    }

    /// Fails if there is any reason to refuse the code.
    pub(crate) fn refuse_if_any(reasons: Vec<String>) -> Result<(), CodeError> {
        if reasons.is_empty() { Ok(()) } else { Err(CodeError::refused(reasons)) }
    }

    /// Names the file of the type that was refused. `directory` is empty or ends with a slash.
    pub(crate) fn of_rules(error: RulesError, handlers: &HandlerSet, directory: &str) -> CodeError {
        match error {
            RulesError::Refused(entity_type, reasons) => {
                let code = handlers.get(&entity_type).map(|code| &**code);
                CodeError::Refused(in_file_of(code, directory, reasons))
            }
            RulesError::Overtaken => CodeError::Overtaken,
            RulesError::Store(error) => CodeError::Store(error),
        }
    }

    /// Whether the database was unavailable.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, CodeError::Store(error) if error.outage().is_some())
            || matches!(self, CodeError::Import(OpenError::Unavailable(_)))
    }
}

impl From<CodeError> for ReloadError {
    fn from(error: CodeError) -> ReloadError {
        let located = |problem: js::Problem| HandlerError {
            file: Some(problem.file).filter(|file| !file.is_empty()),
            line: problem.place.map(|(line, _)| line),
            message: problem.message,
        };
        match error {
            CodeError::Load(_, LoadError::Sources(problems)) => {
                ReloadError::Invalid(problems.into_iter().map(located).collect())
            }
            CodeError::Refused(errors) => ReloadError::Invalid(errors),
            CodeError::Load(_, LoadError::Process(_))
            | CodeError::Import(_)
            | CodeError::Overtaken
            | CodeError::Store(_) => ReloadError::Unavailable(error.to_string()),
        }
    }
}

impl From<CodeError> for ServeError {
    fn from(error: CodeError) -> ServeError {
        match error {
            CodeError::Load(directory, error) => in_directory(directory.as_deref(), error).into(),
            CodeError::Import(error) => error.into(),
            CodeError::Refused(_) => ServeError::Code(error.to_string()),
            CodeError::Overtaken => RulesError::Overtaken.into(),
            CodeError::Store(error) => ServeError::Tables(error),
        }
    }
}
