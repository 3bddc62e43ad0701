//! Runs a sequence of transactions on the handlers of several types.
//!
//! If all types are in one pool of processes, or all are written in Rust, the whole sequence runs
//! there. Otherwise the server sends each step to its handlers. That is slower, but each step is
//! scheduled and supervised like any command, so it is also used for a transaction that is slow or
//! has killed its process.

pub use crate::sequence::{Sequence, Transacted};

use crate::js::JsHandlers;
use crate::native::{Code, NativeHandlers};
use crate::sequence::TIME_SLICE;
use crate::{HandlerSet, HandlersUnavailable};
use quokka_core::execute::HandlerFaultKind;
use quokka_core::transaction::{Transaction, World};
use quokka_core::{EntityType, Failure, HandlerFault};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Runs transactions in the fastest way that their handlers allow. `handlers` holds the types that
/// they can reach. Unless one is stuck, at least one finishes.
pub async fn run(
    handlers: &HandlerSet,
    sequence: Sequence,
    time_limit: Duration,
) -> Result<Transacted, HandlersUnavailable> {
    let mut pools = BTreeMap::new();
    let mut codes = BTreeMap::new();
    for (name, code) in handlers {
        let code: &dyn Any = &**code;
        if let Some(JsHandlers { pool, index, .. }) = code.downcast_ref() {
            pools.insert(name, (pool, *index));
        } else if let Some(NativeHandlers { code, .. }) = code.downcast_ref() {
            codes.insert(name.clone(), code.clone());
        }
    }
    if codes.len() == handlers.len() {
        let running = tokio::task::spawn_blocking(move || in_server(&codes, sequence));
        return running.await.map_err(|error| HandlersUnavailable(error.to_string()));
    }
    if let Some((first, _)) = pools.values().next()
        && pools.values().filter(|(pool, _)| Arc::ptr_eq(pool, first)).count() == handlers.len()
    {
        return first.transact(sequence, |name| pools.get(name).map(|(_, module)| *module)).await;
    }
    stepwise(handlers, sequence, time_limit).await
}

/// Runs transactions by sending each step to its handlers. One that takes longer than `time_limit`
/// fails.
pub async fn stepwise(
    handlers: &HandlerSet,
    Sequence { setup, roots, bytes_max }: Sequence,
    time_limit: Duration,
) -> Result<Transacted, HandlersUnavailable> {
    let (mut world, mut finished, began) = (World::new(setup), Vec::new(), Instant::now());
    for root in roots {
        let deadline = Instant::now() + time_limit;
        let mut transaction = Transaction::begin(&mut world, root);
        finished.push(loop {
            if Instant::now() > deadline {
                let message =
                    format!("the handlers of the transaction took more than {time_limit:?}");
                let fault = HandlerFault::new(HandlerFaultKind::TimeLimit, message);
                break transaction.fail(Failure::HandlerFailed(fault));
            }
            let progress =
                match (transaction.work(false), handlers.get(&transaction.entity().entity_type)) {
                    (Ok(work), Some(code)) => code.step(work, transaction.journal()).await?,
                    (work, _) => {
                        break transaction.fail(work.err().unwrap_or(Failure::UnknownCommand));
                    }
                };
            if let Some(result) = transaction.advance(progress) {
                break result;
            }
        });
        if world.bytes() >= bytes_max || began.elapsed() >= TIME_SLICE {
            break;
        }
    }
    Ok(Transacted { finished, stuck: 0 })
}

fn in_server(
    codes: &BTreeMap<EntityType, Arc<Code>>,
    Sequence { setup, roots, bytes_max }: Sequence,
) -> Transacted {
    let (mut world, mut finished) = (World::new(setup), Vec::new());
    let began = std::time::Instant::now();
    for root in roots {
        let mut transaction = Transaction::begin(&mut world, root);
        finished.push(loop {
            let progress =
                match (transaction.work(false), codes.get(&transaction.entity().entity_type)) {
                    (Ok(work), Some(code)) => code.step(work, transaction.journal()),
                    (work, _) => {
                        break transaction.fail(work.err().unwrap_or(Failure::UnknownCommand));
                    }
                };
            if let Some(result) = transaction.advance(progress) {
                break result;
            }
        });
        if world.bytes() >= bytes_max || began.elapsed() >= TIME_SLICE {
            break;
        }
    }
    Transacted { finished, stuck: 0 }
}
