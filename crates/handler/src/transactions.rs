//! Runs a sequence of transactions on the handlers of several types.
//!
//! If all types are in one pool of processes, the driver runs in one of those. Otherwise it runs on
//! a thread of the server, which calls Rust handlers directly, and leases one process of each pool.

pub use crate::sequence::{Sequence, Source, Transacted};

use crate::js::{JsHandlers, Lease, hangs};
use crate::native::NativeHandlers;
use crate::sequence::{STUCK_AFTER, Stopwatch};
use crate::{HandlerSet, Handlers, HandlersUnavailable};
use quokka_core::transaction::{Fetched, Finished, Halt, Host, Transaction, Wanted};
use quokka_core::{Failure, Outcome};
use quokka_platform::task::{self, BoxFuture};
use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

fn downcast<T: Any>(code: &Arc<dyn Handlers>) -> Option<&T> {
    let code: &dyn Any = &**code;
    code.downcast_ref()
}

/// Runs transactions in the fastest way that their handlers allow. `handlers` holds the types that
/// they can reach. Unless one is stuck, at least one finishes.
pub fn run(
    handlers: &HandlerSet,
    sequence: Sequence,
    source: Arc<dyn Source>,
) -> BoxFuture<'_, Result<Transacted, HandlersUnavailable>> {
    Box::pin(async move {
        let modules: Option<Vec<&JsHandlers>> = handlers.values().map(downcast).collect();
        match modules.as_deref() {
            Some([first, others @ ..])
                if others.iter().all(|it| Arc::ptr_eq(&it.pool, &first.pool)) =>
            {
                let module_of = |name: &_| Some(downcast::<JsHandlers>(handlers.get(name)?)?.index);
                first.pool.transact(sequence, &*source, module_of).await
            }
            _ => run_in_server(handlers, sequence, source).await,
        }
    })
}

/// Logs what the handlers of a transaction have logged, once its result is accepted.
pub fn log(handlers: &HandlerSet, Finished { lines, .. }: &Finished) {
    if !lines.is_empty()
        && let Some(JsHandlers { pool, .. }) = handlers.values().find_map(downcast)
    {
        lines.iter().for_each(|line| pool.log(line));
    }
}

/// Like [`run`], with the driver in the server.
pub async fn run_in_server(
    handlers: &HandlerSet,
    sequence: Sequence,
    source: Arc<dyn Source>,
) -> Result<Transacted, HandlersUnavailable> {
    let modules = handlers.values().filter_map(downcast::<JsHandlers>);
    let mut pools: Vec<_> = modules.map(|module| &module.pool).collect();
    // All sequences lease in one order, so that they cannot deadlock.
    pools.sort_by_key(|pool| Arc::as_ptr(pool));
    pools.dedup_by_key(|pool| Arc::as_ptr(pool));
    let (mut leases, is_slow) = (Vec::new(), sequence.slow.is_some());
    for pool in pools {
        leases.push(pool.lease(is_slow).await?);
    }
    let (handlers, runtime) = (handlers.clone(), Handle::current());
    let (reply, result) = oneshot::channel();
    let drive = move || {
        let _entered = runtime.enter();
        let (stopwatch, error) = (Stopwatch::start(&sequence), RefCell::default());
        let host =
            InServer { handlers, leases, source, runtime: runtime.clone(), stopwatch, error };
        let _ = reply.send(host.run_all(sequence));
    };
    let unavailable = |error: &dyn std::error::Error| HandlersUnavailable(error.to_string());
    if is_slow {
        // It waits for the database, whose driver may need the pool of blocking threads.
        std::thread::Builder::new().spawn(drive).map_err(|error| unavailable(&error))?;
    } else {
        task::run_blocking(drive);
    }
    result.await.map_err(|error| unavailable(&error))?
}

/// Runs the commands of transactions whose driver is in the server.
struct InServer {
    handlers: HandlerSet,
    leases: Vec<Lease>,
    source: Arc<dyn Source>,
    runtime: Handle,
    stopwatch: Stopwatch,
    /// Why the sequence was aborted, unless a transaction is stuck.
    error: RefCell<Option<HandlersUnavailable>>,
}

impl InServer {
    fn run_all(self, sequence: Sequence) -> Result<Transacted, HandlersUnavailable> {
        let (host, mut finished) = (Rc::new(self), Vec::new());
        let ended = sequence
            .run(&(host.clone() as _), &host.stopwatch, |one, time| finished.push((one, time)));
        host.error.take().map_or(Ok(Transacted { finished, stuck: ended.is_err().into() }), Err)
    }

    fn abort(&self, error: HandlersUnavailable) -> Halt {
        self.error.replace(Some(error));
        Halt::Aborted
    }
}

impl Host for InServer {
    fn run(&self, transaction: &Transaction) -> Result<Outcome, Halt> {
        let code = self.handlers.get(&transaction.step().entity.entity_type);
        let (code, work) = (code.ok_or(Failure::UnknownCommand)?, transaction.work(false)?);
        if let Some(NativeHandlers { code, .. }) = downcast(code) {
            return Ok(code.run_in(transaction, work));
        }
        if let Some(JsHandlers { pool, index, .. }) = downcast(code)
            && let Some(lease) = self.leases.iter().find(|lease| lease.is_of(pool))
        {
            let outcome = lease.run(&self.runtime, *index, &work, transaction);
            let is_stuck = hangs(&outcome) && self.stopwatch.slow.is_none();
            return if is_stuck { Err(Halt::Aborted) } else { Ok(outcome) };
        }
        let mut ran = self.runtime.block_on(code.run(work)).map_err(|error| self.abort(error))?;
        Ok(ran.outcomes.pop().unwrap_or(Outcome::NoRoom))
    }

    fn fetch(&self, wanted: Wanted) -> Result<Fetched, Halt> {
        let fetched = self.stopwatch.without(|| self.runtime.block_on(self.source.fetch(wanted)));
        fetched.ok_or_else(|| self.abort(HandlersUnavailable::not_fetched()))
    }

    fn check(&self) -> Result<(), Halt> {
        match self.stopwatch.slow {
            // Rust handlers have no time limits.
            _ if self.leases.is_empty() => Ok(()),
            None if self.stopwatch.elapsed() > STUCK_AFTER => Err(Halt::Aborted),
            _ => Ok(self.stopwatch.check_limit()?),
        }
    }
}
