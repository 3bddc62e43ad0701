//! Runs one transaction outside a server, and loads its entities on demand.

use quokka_core::transaction::{Finished, Limits, Progress, Root, Setup, Transaction, World};
use quokka_core::unique::Holders;
use quokka_core::{CommandId, EntityKey, EntityType, LoadedEntity};
use quokka_handler::{HandlerSet, uses_graph};
use std::collections::BTreeMap;

/// The size limit of a transaction on a server with default database settings.
const TRANSACTION_BYTES_MAX: usize = 8 << 20;

/// A transaction and what is known before it runs.
#[derive(Clone)]
pub(super) struct Start {
    pub root: Root,
    /// The root's entity.
    pub before: LoadedEntity,
    pub holders: BTreeMap<EntityType, Holders>,
    pub row_bytes_max: usize,
}

/// Runs a transaction. `load` gets each entity at its first use, and the command id that a call
/// would have.
pub(super) async fn run(
    handlers: &HandlerSet,
    Start { root, before, holders, row_bytes_max }: Start,
    mut load: impl AsyncFnMut(&EntityKey, CommandId) -> anyhow::Result<LoadedEntity>,
) -> anyhow::Result<Finished> {
    let interfaces =
        handlers.iter().map(|(name, code)| (name.clone(), uses_graph::interface(&**code)));
    let mut world = World::new(Setup {
        interfaces: interfaces.collect(),
        entities: vec![(root.entity.entity_type.clone(), before)],
        holders,
        limits: Limits {
            row_bytes_max,
            transaction_bytes_max: TRANSACTION_BYTES_MAX.max(row_bytes_max),
        },
    });
    let mut transaction = Transaction::begin(&mut world, root);
    loop {
        let work = match transaction.work(false) {
            Ok(work) => work,
            Err(failure) => return Ok(transaction.fail(failure)),
        };
        let code = &handlers[&transaction.entity().entity_type];
        let progress = code.step(work, transaction.journal()).await?;
        if let Progress::Needs(request) = &progress
            && let Some((key, command_id)) = transaction.missing(request)
        {
            let entity = load(&key, command_id).await?;
            transaction.load(key, entity);
        }
        if let Some(finished) = transaction.advance(progress) {
            return Ok(finished);
        }
    }
}
