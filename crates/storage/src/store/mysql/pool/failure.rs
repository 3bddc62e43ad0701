//! Why a statement has no result, and above all whether it was sent.

use crate::store::error::{mysql_connect_text, mysql_is_lost};

/// The reason a statement returned no result.
pub(in crate::store::mysql) enum Failure {
    /// The statement was not sent, because no connection was available.
    NotSent(NotConnected),
    /// It was sent, and the server or the connection failed.
    Sent(mysql_async::Error),
    /// It was sent, and timed out.
    TimedOut,
}

/// The reason no connection was available.
#[derive(Debug)]
pub(in crate::store::mysql) enum NotConnected {
    /// The database does not exist.
    UnknownDatabase,
    /// All connections of the pool stayed in use.
    Busy,
    /// A connection limit was reached.
    TooMany(mysql_async::Error),
    /// The engine is not supported. Holds the reason.
    Unsuitable(String),
    /// The connection was lost while its session was set up. Holds the reason.
    Lost(String),
    /// Any other failure. Holds the reason.
    Other(String),
}

impl NotConnected {
    /// The failure of a statement that sets up a session.
    pub(super) fn of_session(error: &mysql_async::Error) -> NotConnected {
        let reason = mysql_connect_text(error);
        if mysql_is_lost(error) { NotConnected::Lost(reason) } else { NotConnected::Other(reason) }
    }
}

impl std::fmt::Display for NotConnected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            NotConnected::UnknownDatabase => f.write_str("the database does not exist"),
            NotConnected::Busy => f.write_str("all connections are busy"),
            NotConnected::TooMany(error) => f.write_str(&mysql_connect_text(error)),
            NotConnected::Unsuitable(text)
            | NotConnected::Lost(text)
            | NotConnected::Other(text) => f.write_str(text),
        }
    }
}
