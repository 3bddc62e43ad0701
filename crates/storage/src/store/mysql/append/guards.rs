//! The statements that enforce the guards of an append, in its transaction.
//!
//! To keep an entity unchanged, a placeholder row for its next version is inserted and deleted
//! immediately. The unique key fails the insert if that version exists, and otherwise blocks other
//! writers until the commit. No reader ever sees the row. This needs no setting of the session, and
//! survives the redo of a prepared transaction on Vitess. Elsewhere, `gap_guards` are cheaper.

use crate::store::mysql::statement::{self, Rows, Statement};
use crate::store::{Dialect, unique};
use quokka_core::{
    CommandId, CommandName, EntityId, EntityType, Event, EventOutcome, Guards, HandlerVersion,
    Json, Needs, Partition, ShardId, Unchanged,
};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// A shard number that no partition has.
const NO_SHARD: ShardId = ShardId(u16::MAX);

/// The statements for the guards of appends that share a transaction, and thus the same rules.
pub(crate) fn statements(all: &[&Guards]) -> Vec<Statement> {
    let mut statements = for_unchanged(all.iter().flat_map(|guards| &guards.unchanged));
    statements.extend(for_claims(all));
    statements
}

/// The statements on event tables.
pub(crate) fn for_unchanged<'g>(all: impl Iterator<Item = &'g Unchanged>) -> Vec<Statement> {
    let mut placeholders: BTreeMap<&EntityType, Vec<Event>> = BTreeMap::new();
    for unchanged in all {
        placeholders.entry(&unchanged.entity.entity_type).or_default().push(placeholder(unchanged));
    }
    let mut statements = Vec::new();
    for (entity_type, mut events) in placeholders {
        events.sort_unstable_by_key(|event| event.event_id);
        let partition = Partition { entity_type: entity_type.clone(), shard: NO_SHARD };
        let rows = Rows::new(&partition, &events, statement::NOW);
        statements.push(statement::insert(entity_type, &[&rows], statement::NOW, None));
        let table = statement::table(entity_type);
        // Without the JOIN, Vitess adds a LIMIT, which this form of DELETE does not allow.
        let mut delete = Statement::new(&format!(
            "DELETE {table} FROM {table} FORCE INDEX (PRIMARY) JOIN (SELECT 1) AS one_row \
             WHERE (shard, event_id) IN ("
        ));
        delete
            .list(&events, |delete, event| {
                _ = delete.sql(&format!("({NO_SHARD},{})", event.event_id))
            })
            .sql(")");
        statements.push(delete);
    }
    statements
}

/// The statements on the table of unique values.
pub(crate) fn for_claims(all: &[&Guards]) -> Vec<Statement> {
    let mut claims: BTreeMap<&EntityType, Vec<_>> = BTreeMap::new();
    for of_type in all.iter().flat_map(|guards| &guards.claims) {
        claims.entry(&of_type.index.entity_type).or_default().push(of_type);
    }
    let mut statements = Vec::new();
    for claims in claims.values() {
        statements.extend(
            unique::statements(Dialect::MySql, claims).iter().map(|text| Statement::new(text)),
        );
    }
    statements
}

fn placeholder(Unchanged { entity, version, committed_at }: &Unchanged) -> Event {
    Event {
        event_id: guard_event_id(&entity.entity_id),
        entity_id: entity.entity_id.clone(),
        version: version + 1,
        command_id: CommandId::trusted(" unchanged"),
        command: CommandName::trusted("UNCHANGED"),
        outcome: EventOutcome::Rejected,
        handler_version: HandlerVersion::default(),
        request: Json::null(),
        response: Json::null(),
        state: None,
        patch: None,
        handled_at: 0,
        bundle: None,
        caller: None,
        shape: 0,
        tasks: None,
        needs: Needs { version_before: *committed_at, ..Needs::default() },
    }
}

/// The placeholder's event id. It is constant per entity, so that deleted rows do not accumulate in
/// the indexes until a purge.
fn guard_event_id(id: &EntityId) -> u64 {
    Sha256::digest(id.as_str()).first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes) >> 1)
}
