//! Why code is not put in force.

use quokka_core::{EntityId, EntityType};
use quokka_storage::store::StoreError;

/// How many documents a refusal names.
const NAMED_MAX: usize = 20;

/// Why code is not put in force.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    /// It does not fit what is stored of this type, for these reasons.
    #[error("the code of {0} does not fit what is stored:\n  {lines}", lines = .1.join("\n  "))]
    Refused(EntityType, Vec<String>),
    /// Another node was faster, or the database may have lost some of the work.
    #[error("the rules of a type, or the database, changed meanwhile; try again")]
    Overtaken,
    /// The database, or what runs handlers, is away.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Refuses where there are documents that do not fit.
pub(super) fn refuse_misfits<'m>(
    entity_type: &EntityType,
    misfits: impl IntoIterator<Item = (&'m EntityId, &'m String)>,
) -> Result<(), RulesError> {
    let mut lines = misfits.into_iter().map(|(id, reason)| format!("{entity_type}/{id}: {reason}"));
    let mut named: Vec<String> = lines.by_ref().take(NAMED_MAX).collect();
    if lines.next().is_some() {
        named.push("and more: `quokka check --documents` counts all".into());
    }
    if named.is_empty() { Ok(()) } else { Err(RulesError::Refused(entity_type.clone(), named)) }
}
