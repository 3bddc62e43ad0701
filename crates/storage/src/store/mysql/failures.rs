//! Converts statement failures to store errors.

use super::pool::Failure;
use crate::store::error::{
    AppendError, StoreError, mysql_append_error, mysql_read_error, mysql_setup_text,
};

pub(super) fn read_error(failure: Failure) -> StoreError {
    match failure {
        Failure::NotSent(reason) => StoreError::Unavailable(reason.to_string()),
        Failure::Sent(error) => mysql_read_error(&error),
        Failure::TimedOut => StoreError::Unavailable("the statement timed out".into()),
    }
}

/// Converts the failure of a statement that sets up a table.
pub(super) fn setup_error(failure: Failure) -> StoreError {
    match failure {
        Failure::Sent(error) => StoreError::Unavailable(mysql_setup_text(&error)),
        failure @ (Failure::NotSent(_) | Failure::TimedOut) => read_error(failure),
    }
}

pub(super) fn append_error(failure: Failure) -> AppendError {
    append_error_by(failure, mysql_append_error)
}

/// Like `append_error`, with an engine-specific classifier.
pub(super) fn append_error_by(
    failure: Failure,
    meaning: fn(&mysql_async::Error) -> AppendError,
) -> AppendError {
    match failure {
        Failure::NotSent(reason) => AppendError::Unavailable(reason.to_string()),
        Failure::Sent(error) => meaning(&error),
        Failure::TimedOut => AppendError::Unknown("the statement timed out".into()),
    }
}
