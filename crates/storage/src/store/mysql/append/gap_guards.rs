//! Guards that write nothing: locking reads at REPEATABLE READ.
//!
//! After the inserts of an append, one read covers the index range of each guarded entity, from its
//! version on. It must find exactly that version. It waits for an earlier writer of the next one,
//! and its gap lock makes a later writer wait until the commit. At READ COMMITTED there are no gap
//! locks, so the transaction checks its isolation level first.
//!
//! Where such a lock is not certain, or would affect other statements, a placeholder row takes the
//! key of the next version instead (`guards`).

use crate::store::mysql::statement::{self, Statement};
use quokka_core::{EntityId, EntityType, Unchanged};
use std::collections::BTreeMap;

/// The maximum number of entities in one statement. Longer lists get different query plans.
const ENTITIES_MAX: usize = 400;

/// Fails with a value that is out of range, unless the session is at REPEATABLE READ.
pub(crate) fn check_isolation(is_mariadb: bool) -> Statement {
    let level = if is_mariadb { "@@tx_isolation" } else { "@@transaction_isolation" };
    Statement::new(&format!("SET @quokka_guard = ~0 + ({level} <> 'REPEATABLE-READ')"))
}

/// The statements that follow the inserts. One fails with a subquery of two rows if an entity has
/// changed.
pub(crate) fn statements(all: &[Unchanged]) -> Vec<Statement> {
    let mut tables: BTreeMap<&EntityType, BTreeMap<&EntityId, &Unchanged>> = BTreeMap::new();
    for unchanged @ Unchanged { entity, .. } in all {
        tables.entry(&entity.entity_type).or_default().insert(&entity.entity_id, unchanged);
    }
    let mut statements = Vec::new();
    for (entity_type, entities) in tables {
        let entities: Vec<&Unchanged> = entities.into_values().collect();
        statements.extend(entities.chunks(ENTITIES_MAX).map(|chunk| guard(entity_type, chunk)));
    }
    statements
}

fn guard(entity_type: &EntityType, entities: &[&Unchanged]) -> Statement {
    let existing: Vec<&&Unchanged> =
        entities.iter().filter(|it| it.committed_at.is_some()).collect();
    // An expected row counts 1, and any other row more than all of them together.
    let mut sum = Statement::new(
        "COALESCE(SUM(IF(CONCAT_WS(' ', entity_id, version, \
         TIMESTAMPDIFF(MICROSECOND, '1970-01-01 00:00:00', committed_at)) IN (''",
    );
    for Unchanged { entity, version, committed_at } in existing.iter().copied() {
        let time = committed_at.map(|time| time.to_string()).unwrap_or_default();
        sum.sql(",").text(&format!("{} {version} {time}", entity.entity_id));
    }
    sum.sql("), 1, ").number(ENTITIES_MAX as u64 + 1).sql(")), 0)");
    let versions = entities.iter().map(|it| (&it.entity.entity_id, it.version));
    let rows =
        statement::rows_since(&String::from_utf8_lossy(sum.as_bytes()), entity_type, versions);
    let mut guard =
        Statement::new("SET @quokka_guard = (SELECT 1 UNION ALL SELECT 1 FROM DUAL WHERE (");
    guard.append(&rows).sql(" LOCK IN SHARE MODE) <> ").number(existing.len() as u64).sql(")");
    guard
}
