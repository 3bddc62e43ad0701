//! Fills holes in the log according to a plan. If it is interrupted, the next plan covers the rest.

use super::holes::Plan;
use super::run::{Options, VerifyError, open, plan};
use super::source::Source;
use quokka_platform::task::BoxFuture;
use quokka_storage::store::scan::Table;
use quokka_storage::store::{self, ServerPin, Store, StoreError, restore, table};
use quokka_views::catalog::{Catalog, Generation, GenerationStatus};
use std::sync::Arc;

/// Migrates the tables to the current format, and writes the rows of the plans.
pub fn repair<'a>(
    options: &'a Options,
    plans: &'a [Plan],
) -> BoxFuture<'a, Result<(), VerifyError>> {
    Box::pin(async move {
        let source = Source { store: store::open(&options.store).await?, ..open(options).await? };
        ServerPin::now().scope(close_holes(&source, plans)).await
    })
}

async fn close_holes(source: &Source, plans: &[Plan]) -> Result<(), VerifyError> {
    let plans: Vec<&Plan> = plans.iter().filter(|plan| plan.rows() > 0).collect();
    // Start the rebuilds first: if this run is interrupted after the last row, the next one finds
    // nothing to repair. New generations wait at the holes until they are filled.
    rebuild_views(&source.store, &plans).await?;
    signal_rollback(&*source.store).await?;
    let mut written = Ok(());
    for agreed in plans {
        written = written.and(write(source, agreed).await);
    }
    signal_rollback(&*source.store).await?;
    written
}

async fn write(source: &Source, agreed: &Plan) -> Result<(), VerifyError> {
    let (store, Plan { partition, events, states, .. }) = (&*source.store, agreed);
    store.create_type(&partition.entity_type).await?;
    // Rows may have been restored or erased while the confirmation prompt was open.
    let table = Table::of(store, &partition.entity_type).await?;
    let now = plan(source, source.walk(&table, partition, None).await?).await?;
    if (&now.events, &now.states) != (events, states) {
        return Err(VerifyError::Changed(partition.clone()));
    }
    restore::insert(store, partition, events).await?;
    Ok(restore::store_full_states(store, partition, states).await?)
}

/// Announces a rollback of the log, because servers and consumers may have seen the lost events.
async fn signal_rollback(store: &dyn Store) -> Result<u64, StoreError> {
    let restored = store.ends(&[]).await?.1.restored;
    store.raise_restored(restored, restored + quokka_storage::store::tasks::RAISED_BY_ITSELF).await
}

/// Rebuilds views, because one that has applied a lost version would skip its replacement.
async fn rebuild_views(store: &Arc<dyn Store>, plans: &[&Plan]) -> Result<(), StoreError> {
    if !table::exists(&**store, "quokka_views").await? {
        return Ok(());
    }
    let catalog = Catalog::new(store.clone());
    for (view, generations) in catalog.generations().await? {
        let number = catalog.next_number(&view, &generations).await?;
        // A build that a rollback has abandoned stays listed while a backup may need its tables.
        let newest = generations.into_iter().find(Generation::is_active);
        let Some(newest) = newest else { continue };
        if plans.iter().any(|plan| newest.definition.is_from(&plan.partition.entity_type)) {
            let code = catalog.code(&view, newest.number).await?;
            let status = GenerationStatus::Building;
            let next = Generation { number, status, reason: None, may_keep_rows: false, ..newest };
            catalog.insert_generation(&view, &next, code.as_ref()).await?;
        }
    }
    Ok(())
}
