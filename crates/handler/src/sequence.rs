//! A sequence of transactions, and the loop that runs it in the server or in a handler process.

use async_trait::async_trait;
use quokka_core::transaction::{
    Fetched, Finished, Halt, Host, Limit, Root, Setup, Transaction, Wanted, World,
};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// No further transaction of a sequence starts after this time, so that other work gets its turn.
const TIME_SLICE: Duration = Duration::from_millis(50);
/// A transaction that is still running when its sequence has taken this long is stuck.
pub(crate) const STUCK_AFTER: Duration = Duration::from_millis(250);

/// Transactions that run one after another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    /// The states before the first one.
    pub setup: Setup,
    /// Their roots.
    pub roots: Vec<Root>,
    /// No further transaction starts once the results have this size.
    pub bytes_max: usize,
    /// If set, the only transaction may be slow or may crash. It never gets stuck, but fails if its
    /// handlers take longer than this, and it leaves a process free for other work.
    pub slow: Option<Duration>,
}

/// Supplies the entities that are not in the setup of a sequence.
#[async_trait]
pub trait Source: Send + Sync {
    /// Returns `None` to abort the sequence. A process waits meanwhile, so this should be immediate
    /// unless the sequence is slow. An entity that is requested again must be the same.
    async fn fetch(&self, wanted: Wanted) -> Option<Fetched>;
}

/// The results of the first transactions of a sequence.
#[derive(Debug, Default)]
pub struct Transacted {
    /// Their results, and how long each took. Some transactions may not have started, for lack of
    /// time or room.
    pub finished: Vec<(Finished, Duration)>,
    /// How many of the next ones may be slow or may crash, and need a sequence of their own.
    pub stuck: usize,
}

/// Measures the time of a sequence, without its waits for entities.
pub(crate) struct Stopwatch {
    began: Cell<Instant>,
    pub(crate) slow: Option<Duration>,
}

impl Stopwatch {
    pub(crate) fn start(sequence: &Sequence) -> Stopwatch {
        Stopwatch { began: Cell::new(Instant::now()), slow: sequence.slow }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.get().elapsed()
    }

    pub(crate) fn without<T>(&self, wait: impl FnOnce() -> T) -> T {
        let paused = Instant::now();
        let result = wait();
        self.began.set(self.began.get() + paused.elapsed());
        result
    }

    /// Fails a slow transaction that has used up its time.
    pub(crate) fn check_limit(&self) -> Result<(), Limit> {
        self.slow.filter(|limit| self.elapsed() > *limit).map_or(Ok(()), |it| Err(Limit::Time(it)))
    }
}

impl Sequence {
    /// Runs the transactions until time or room is used up, and passes each result to `finish`.
    /// Its time excludes the waits for entities: they are long on a busy server, where groups of
    /// transactions would otherwise shrink just when large ones are needed.
    pub(crate) fn run(
        self,
        host: &Rc<dyn Host>,
        stopwatch: &Stopwatch,
        mut finish: impl FnMut(Finished, Duration),
    ) -> Result<(), Halt> {
        let (mut world, began) = (World::new(self.setup), Instant::now());
        let mut before = stopwatch.elapsed();
        for root in self.roots {
            let finished = Transaction::run(&mut world, root, host).ok_or(Halt::Aborted)?;
            let elapsed = stopwatch.elapsed();
            finish(finished, elapsed.saturating_sub(before));
            before = elapsed;
            if world.bytes() >= self.bytes_max || began.elapsed() >= TIME_SLICE {
                break;
            }
        }
        Ok(())
    }
}
