//! The stored form of the leader's lease.

use super::StoreError;
use super::reader::{Cell, Reader};
use quokka_core::{Member, Term};

pub(super) const SELECT: &str = "SELECT holder, member, term, beat FROM quokka_lease WHERE id = 1";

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

/// Decodes the row of [`SELECT`].
pub(super) fn read(mut cells: Reader<impl Iterator<Item: Cell>>) -> Result<Lease, StoreError> {
    Ok(Lease {
        holder: cells.text_or_null("holder")?,
        member: serde_json::from_str(&cells.text("member")?)
            .map_err(|_| StoreError::unreadable("member"))?,
        term: Term(cells.number("term")?),
        beat: cells.number("beat")?,
    })
}
