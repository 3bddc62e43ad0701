//! Runs a sequence of transactions on the handlers of several types.
//!
//! If all types share a runtime, the whole sequence runs there. Otherwise the server sends each step
//! to its handlers. That is slower, but each step is scheduled and supervised like any command, so
//! it is also used for a transaction that is slow or has killed its process.

use crate::js::Pool;
use crate::native::Code;
use crate::{HandlerSet, HandlersUnavailable};
use quokka_core::batch::HandlerFaultKind;
use quokka_core::transaction::{Finished, Root, Setup, Transaction, World};
use quokka_core::{EntityType, Failure, HandlerFault};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// No further transaction of a sequence starts after this time, so that other work gets its turn.
pub(crate) const TIME_SLICE: Duration = Duration::from_millis(50);

/// Where the handlers of a type run.
#[derive(Clone)]
pub struct Runtime(pub(crate) Location);

#[derive(Clone)]
pub(crate) enum Location {
    /// In the processes of a pool, as the module with this index.
    Pool(Arc<Pool>, usize),
    Server(Arc<Code>),
}

/// Transactions that run one after another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    /// The states before the first one.
    pub setup: Setup,
    /// Their roots.
    pub roots: Vec<Root>,
    /// No further transaction starts once the results have this size.
    pub bytes_max: usize,
}

/// The results of the first transactions of a sequence.
#[derive(Debug, Default)]
pub struct Transacted {
    /// Their results. Some transactions may not have started, for lack of time or room.
    pub finished: Vec<Finished>,
    /// How many of the next ones may be too slow or may crash, and must run [`stepwise`].
    pub stuck: usize,
}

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
        match code.runtime() {
            Some(Runtime(Location::Pool(pool, module))) => drop(pools.insert(name, (pool, module))),
            Some(Runtime(Location::Server(code))) => drop(codes.insert(name.clone(), code)),
            None => {}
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
