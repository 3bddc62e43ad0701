//! Errors from activating code.

use quokka_core::{EntityId, EntityType};
use quokka_storage::store::StoreError;

/// The maximum number of documents that an error lists.
const NAMED_MAX: usize = 20;

/// Why code was not activated.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    /// The code is incompatible with the stored data of this type, for these reasons.
    #[error(
        "the code of {0} is incompatible with stored data:\n  {lines}",
        lines = .1.join("\n  ")
    )]
    Refused(EntityType, Vec<String>),
    /// Another node changed the rules first, or the database may have lost some of the work.
    #[error("the rules of a type or the database changed during activation; try again")]
    Overtaken,
    /// The database or the handler processes are unavailable.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Fails if there are incompatible documents.
pub(super) fn refuse_misfits<'m>(
    entity_type: &EntityType,
    misfits: impl IntoIterator<Item = (&'m EntityId, &'m String)>,
) -> Result<(), RulesError> {
    let mut lines = misfits.into_iter().map(|(id, reason)| format!("{entity_type}/{id}: {reason}"));
    let mut named: Vec<String> = lines.by_ref().take(NAMED_MAX).collect();
    if lines.next().is_some() {
        named.push("and more: run `quokka check --documents` to count them all".into());
    }
    if named.is_empty() { Ok(()) } else { Err(RulesError::Refused(entity_type.clone(), named)) }
}
