//! The stored form of the leader's lease.

use super::StoreError;
use quokka_core::{Member, Term};

/// The single row that identifies the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// The process that holds the lease, or `None` if it was released.
    pub holder: Option<String>,
    /// The node of that process.
    pub member: Member,
    /// Increases with every change of holder.
    pub term: Term,
    /// Keeps changing while the holder is alive.
    pub beat: u64,
}

/// Serializes a node for the `member` column.
pub(super) fn write_member(member: &Member) -> Result<String, StoreError> {
    serde_json::to_string(member).map_err(|error| StoreError::Corrupt(error.to_string()))
}

/// Parses the `member` column.
pub(super) fn read_member(text: &str) -> Result<Member, StoreError> {
    serde_json::from_str(text).map_err(|_| StoreError::unreadable("member"))
}
