//! What jobs need of the indexes of their types. The crates that know queries implement it.

use async_trait::async_trait;
use quokka_core::Json;
use quokka_handler::Handlers;
use quokka_storage::store::tasks::jobs::Candidates;
use tokio::time::Instant;

/// Which candidates a job wants.
pub struct CandidateRange<'r> {
    /// They are above this id.
    pub after: &'r str,
    /// They are not above this one.
    pub last: &'r str,
    /// The most to return, beginning with the lowest id.
    pub limit: usize,
    /// The schema version in which the job sees documents.
    pub shape: u32,
    /// Until when to wait for an index that is behind.
    pub until: Instant,
}

/// The indexes of queryable types.
#[async_trait]
pub trait Indexes: Send + Sync {
    /// Returns ids that include every document which has matched a filter since before the call, or
    /// `None` if no index serves the filter. An error may be temporary.
    async fn candidates(
        &self,
        code: &dyn Handlers,
        filter: &Json,
        range: CandidateRange<'_>,
    ) -> Result<Option<Candidates>, String>;
}
