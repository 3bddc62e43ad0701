//! Closes holes as it was planned. Where that is cut off, the next plan has the rest.

use super::plan::Plan;
use super::run::{Options, VerifyError, open, plan};
use super::source::Source;
use quokka_storage::store::scan::Table;
use quokka_storage::store::{self, Dialect, ServerPin, Sql, Store, StoreError, restore};
use quokka_views::catalog::{Catalog, Generation, GenerationStatus};
use std::sync::Arc;

/// Writes the rows of the plans, into tables that it brings up to date first.
pub async fn mend(options: &Options, plans: &[Plan]) -> Result<(), VerifyError> {
    let source = Source { store: store::open(&options.store).await?, ..open(options).await? };
    ServerPin::now().scope(close_holes(&source, plans)).await
}

async fn close_holes(source: &Source, plans: &[Plan]) -> Result<(), VerifyError> {
    let plans: Vec<&Plan> = plans.iter().filter(|plan| plan.rows() > 0).collect();
    // Before the rows: a run that is cut off behind the last one leaves the next nothing to find.
    // New generations stop at the holes until those are closed.
    rebuild_views(&source.store, &plans).await?;
    tell_of_loss(&*source.store).await?;
    let mut written = Ok(());
    for agreed in plans {
        written = written.and(write(source, agreed).await);
    }
    tell_of_loss(&*source.store).await?;
    written
}

async fn write(source: &Source, agreed: &Plan) -> Result<(), VerifyError> {
    let (store, Plan { partition, events, states, .. }) = (&*source.store, agreed);
    store.create_type(&partition.entity_type).await?;
    // Rows may have been copied back, or erased, while somebody thought about the question.
    let table = Table::of(store, &partition.entity_type).await?;
    let now = plan(source, source.walk(&table, partition, None).await?).await?;
    if (&now.events, &now.states) != (events, states) {
        return Err(VerifyError::Changed(partition.clone()));
    }
    restore::insert(store, partition, events).await?;
    for (event_id, state) in states {
        restore::make_whole(store, partition, *event_id, state).await?;
    }
    Ok(())
}

/// Servers and followers may remember what is lost.
async fn tell_of_loss(store: &dyn Store) -> Result<u64, StoreError> {
    let seen = store.ends(&[]).await?.1.restored;
    store.raise_restored(seen, seen + quokka_storage::store::tasks::RAISED_BY_ITSELF).await
}

/// A view that has taken a lost version would pass over the one that takes its number.
async fn rebuild_views(store: &Arc<dyn Store>, plans: &[&Plan]) -> Result<(), StoreError> {
    let has_views = match store.dialect() {
        Dialect::Sqlite => "SELECT 1 FROM sqlite_master WHERE name = 'quokka_views'",
        Dialect::MySql | Dialect::MariaDb => "SHOW TABLES LIKE 'quokka_views'",
    };
    if store.select(Sql::plain(has_views), 1).await?.is_empty() {
        return Ok(());
    }
    let catalog = Catalog::new(store.clone());
    for (view, generations) in catalog.generations().await? {
        let Some(newest) = generations.into_iter().next() else { continue };
        if plans.iter().any(|plan| newest.definition.is_from(&plan.partition.entity_type)) {
            let code = catalog.code(&view, newest.number).await?;
            let (number, status) = (newest.number + 1, GenerationStatus::Building);
            let next = Generation { number, status, reason: None, ..newest };
            catalog.insert_generation(&view, &next, code.as_ref()).await?;
        }
    }
    Ok(())
}
