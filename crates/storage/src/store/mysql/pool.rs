//! The connection pool for one server, or for one database shard behind vtgate.
//!
//! A connection runs one statement at a time, and returns to the pool only after a response that
//! left its state unchanged. It is closed after an error, after a timeout, or if the caller's
//! future is dropped, so no statement sees state left by another. The driver's own pool is not
//! used, because it repairs connections in an unknown state, with extra round trips and unbounded
//! waits.
//!
//! Connections idle for longer than [`IDLE_MAX`] are closed too. The server drops them at
//! `wait_timeout`, and a statement sent then would have an unknown outcome. Only reads are
//! repeated.

mod alter;
mod congestion;
mod durability;
mod failure;
mod incarnation;
mod other_clients;
mod output;
mod reads;
mod snapshot;
mod supervision;
mod table_shares;
mod write_permits;
mod writes;

pub(super) use failure::{Failure, NotConnected};
pub(super) use snapshot::PooledSnapshot;
pub(super) use write_permits::Tables;

use super::address::Address;
use super::database_shard::DatabaseShard;
use super::dialect::Dialect;
use super::requirements::Server;
use super::write_health::Refusals;
use crate::store::error::{
    mysql_connect_text, mysql_is_duplicate_key, mysql_is_full, mysql_is_login_refused,
    mysql_is_lost, mysql_is_out_of_connections, mysql_is_read_only, mysql_is_unknown_database,
    mysql_is_user_limit,
};
use arc_swap::ArcSwap;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use output::{QueryOutput, run_up_to};
use parking_lot::Mutex;
use quokka_platform::opaque::Opaque;
use quokka_platform::task::{self, BoxFuture};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::error::Elapsed;
use tokio::time::{timeout, timeout_at};
use write_permits::WritePermits;

/// How long a connection may be idle and still be reused. Well below `wait_timeout`.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// If an idle connection is found this long after it expired, the process may have been paused, and
/// the database may have crashed meanwhile.
const FOUND_LATE: Duration = Duration::from_millis(200);
/// The connect timeout.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long the pool shrinks by one connection after the server has denied one.
const WITHHELD_FOR: Duration = Duration::from_secs(2);
/// The timeout for a graceful disconnect.
const DISCONNECT_MAX: Duration = Duration::from_secs(1);

/// The longest wait for a row lock, or for a server-wide lock such as that of a backup.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long a server's disk is assumed to stay full after it reports that.
const FULL_FOR: Duration = Duration::from_secs(1);

/// The generation of a connection that is closed after its use.
const NOT_REUSABLE: u64 = u64::MAX;

/// How long a statement waits for row locks that others hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LockWait {
    /// As long as the caller can still use the result.
    Long,
    /// As short as the engines allow, for statements that block others while they wait.
    Short,
    /// The same at REPEATABLE READ, where reads lock gaps. No other statement gets such a session.
    WithGaps,
}

/// What a session is set up for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Waits(LockWait),
    /// On Vitess: results are streamed, without row or size limits. Writes are not allowed.
    Streams,
    /// On Vitess: the same at REPEATABLE READ. Such a connection is never used for anything else,
    /// because a session that targets a shard cannot change its level.
    Snapshots,
}

const WITH_GAPS: Mode = Mode::Waits(LockWait::WithGaps);

impl LockWait {
    fn seconds(self, statement_timeout: Duration) -> u64 {
        match self {
            LockWait::Long => lock_wait(statement_timeout),
            LockWait::Short | LockWait::WithGaps => 1,
        }
    }
}

/// The lock wait timeout, in whole seconds. It is shorter than the statement timeout, so that the
/// server reports a definite failure before the caller gives up. Otherwise an abandoned statement
/// would also keep its connection until the lock is released.
fn lock_wait(statement_timeout: Duration) -> u64 {
    statement_timeout.saturating_sub(Duration::from_secs(1)).min(LOCK_WAIT_MAX).as_secs().max(1)
}

/// When the server is asked to abort a statement.
#[derive(Clone, Copy)]
pub(super) enum Abort {
    /// After it has run for this long, unless it is a [long read](crate::store::long_reads).
    Time(Duration),
    /// When a poll at this interval finds it waiting for a table lock. It also times out after
    /// waiting for one second.
    Locks(Duration),
}

/// A bounded connection pool. Clones share the connections.
#[derive(Clone)]
pub(super) struct Pool(Arc<Opaque<Inner>>);

struct Inner {
    address: Arc<ArcSwap<Address>>,
    /// The database shard to which vtgate routes the statements.
    shard: Option<DatabaseShard>,
    /// The engine detected by the first connection.
    dialect: OnceLock<Dialect>,
    size: usize,
    /// The current connection limit. Below `size` while the server denies more connections.
    allowed: AtomicUsize,
    permits: Arc<Semaphore>,
    /// Fewer than `permits`, so that appends waiting for a lock leave connections for reads.
    write_permits: WritePermits,
    table_shares: table_shares::TableShares,
    /// A quarter of `permits`, because a change of a table may wait for another client's lock.
    alter_permits: Semaphore,
    snapshot_permits: snapshot::SnapshotPermits,
    /// One connection in addition to `permits`, to poll or kill a statement while all are in use.
    supervisor_permit: Arc<Semaphore>,
    idle: Mutex<Vec<Idle>>,
    own_sessions: other_clients::OwnSessions,
    /// Incremented when all connections become stale. Those of an earlier generation are not
    /// reused.
    generation: AtomicU64,
    /// The number of times a connection was lost, or was found idle for too long.
    losses: AtomicU64,
    statement_timeout: Duration,
    retry_for: Duration,
    congestion: congestion::Congestion,
    server: Mutex<Option<Arc<Server>>>,
    /// When `server` was read.
    server_read_at: Mutex<Instant>,
    /// Whether `server` can lose commits.
    is_weak: AtomicBool,
    /// The number of times a connection has reported settings that can lose commits.
    weak_reports: AtomicU64,
    requires_durability: Arc<AtomicBool>,
    tracker: incarnation::Tracker,
    refusals: Refusals,
    /// When the server last reported a full disk.
    full_at: Mutex<Option<Instant>>,
}

struct Idle {
    conn: Conn,
    mode: Mode,
    weak_reports: u64,
    since: Instant,
}

/// A connection in use. Dropping it closes the connection; only [`Borrowed::give_back`] keeps it.
struct Borrowed {
    conn: Option<Conn>,
    mode: Mode,
    /// The pool's count before this connection last read the server's settings.
    weak_reports: u64,
    permit: Option<OwnedSemaphorePermit>,
    generation: u64,
    pool: Arc<Opaque<Inner>>,
}

impl Inner {
    fn new(
        address: Arc<ArcSwap<Address>>,
        size: usize,
        statement_timeout: Duration,
        retry_for: Duration,
    ) -> Inner {
        Inner {
            address,
            shard: None,
            dialect: OnceLock::new(),
            size,
            allowed: AtomicUsize::new(size.max(1)),
            permits: Arc::new(Semaphore::new(size.max(1))),
            write_permits: WritePermits::new(writes::writes_max(size)),
            table_shares: Default::default(),
            alter_permits: Semaphore::new(size.div_ceil(4).max(1)),
            snapshot_permits: snapshot::SnapshotPermits::new(),
            supervisor_permit: Arc::new(Semaphore::new(1)),
            idle: Mutex::default(),
            own_sessions: Default::default(),
            generation: AtomicU64::new(0),
            losses: AtomicU64::new(0),
            statement_timeout,
            retry_for,
            congestion: Default::default(),
            server: Mutex::default(),
            server_read_at: Mutex::new(Instant::now()),
            is_weak: AtomicBool::new(false),
            weak_reports: AtomicU64::new(0),
            requires_durability: Arc::default(),
            tracker: incarnation::Tracker::new(),
            refusals: Refusals::default(),
            full_at: Mutex::default(),
        }
    }
}

impl Pool {
    /// Creates a pool that connects on first use.
    pub(super) fn new(
        address: Address,
        size: usize,
        statement_timeout: Duration,
        retry_for: Duration,
    ) -> Pool {
        Pool(Arc::new(Opaque::new(Inner::new(
            Arc::new(ArcSwap::from_pointee(address)),
            size,
            statement_timeout,
            retry_for,
        ))))
    }

    /// A pool of the same size for a shard behind this vtgate. Both share their credentials.
    pub(super) fn of_shard(&self, shard: &DatabaseShard) -> Pool {
        let gateway = &self.0;
        Pool(Arc::new(Opaque::new(Inner {
            shard: Some(shard.clone()),
            dialect: gateway.dialect.clone(),
            requires_durability: gateway.requires_durability.clone(),
            ..Inner::new(
                gateway.address.clone(),
                gateway.size,
                gateway.statement_timeout,
                gateway.retry_for,
            )
        })))
    }

    /// The database shard of this pool.
    pub(super) fn shard(&self) -> Option<&DatabaseShard> {
        self.0.shard.as_ref()
    }

    /// Whether the server is a vtgate.
    pub(super) fn is_vitess(&self) -> bool {
        self.0.dialect.get().is_some_and(Dialect::is_vitess)
    }

    /// Ensures that at least one connection is open.
    pub(super) async fn connect_once(&self) -> Result<(), NotConnected> {
        self.borrow(None).await.map(Borrowed::give_back)
    }

    /// Runs one statement in the text protocol and returns its rows, in one round trip.
    pub(super) async fn query(&self, statement: &[u8]) -> Result<Vec<Row>, Failure> {
        self.read(statement, None, usize::MAX).await.map(|output| output.rows)
    }

    /// Like [`Pool::query`], but keeps rows only up to the one that reaches `bytes_max`, and reads
    /// and discards the rest. Also returns whether the result is complete.
    pub(super) async fn query_up_to(
        &self,
        statement: &[u8],
        bytes_max: usize,
    ) -> Result<(Vec<Row>, bool), Failure> {
        self.read(statement, None, bytes_max).await.map(|output| (output.rows, output.is_all))
    }

    /// Like [`Pool::query_up_to`], for a statement that may scan many rows. It is killed shortly
    /// before the timeout, after which no caller would use its result, unless it is a
    /// [long read](crate::store::long_reads).
    pub(super) async fn select(
        &self,
        statement: &[u8],
        bytes_max: usize,
    ) -> Result<Vec<Row>, Failure> {
        let abort = Abort::Time(self.select_time_max());
        self.read(statement, Some(abort), bytes_max).await.map(|output| output.rows)
    }

    fn select_time_max(&self) -> Duration {
        self.0.statement_timeout * 3 / 4
    }

    /// Like [`Pool::query`], but asks the server to kill the statement according to `abort`. The
    /// outcome is reported as usual. Not for appends: killing one that is committing would end its
    /// wait for a replica.
    pub(super) async fn query_within(
        &self,
        statement: &[u8],
        abort: Abort,
    ) -> Result<Vec<Row>, Failure> {
        if self.shard().is_some() {
            // Vitess supports neither killing a statement nor setting a timeout for table locks.
            let Abort::Time(time) = abort else { return self.query(statement).await };
            return timeout(time, self.query(statement)).await.map_err(|_| Failure::TimedOut)?;
        }
        let borrowed = match abort {
            // No second connection may be available for the kill.
            Abort::Locks(_) => self.borrow_to_alter().await?,
            Abort::Time(_) => self.borrow(None).await.map_err(Failure::NotSent)?,
        };
        self.run(Ok(borrowed), statement, Some(abort), usize::MAX).await.map(|output| output.rows)
    }

    fn run<'a>(
        &'a self,
        borrowed: Result<Borrowed, NotConnected>,
        statement: &'a [u8],
        abort: Option<Abort>,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<QueryOutput, Failure>> {
        Box::pin(async move {
            let mut borrowed = borrowed.map_err(Failure::NotSent)?;
            let Borrowed { conn: Some(conn), generation, .. } = &mut borrowed else {
                unreachable!("a borrowed connection is present until it is released")
            };
            let id = conn.id();
            let running = run_up_to(conn, statement, bytes_max);
            match self.supervise(id, generation, abort, running).await {
                Ok(output) => {
                    borrowed.give_back();
                    Ok(output)
                }
                Err(Failure::Sent(error)) if mysql_is_duplicate_key(&error) => {
                    Box::pin(borrowed.give_back_after_conflict(statement)).await;
                    Err(Failure::Sent(error))
                }
                Err(failure) => Err(failure),
            }
        })
    }

    fn note_outcome<T>(
        &self,
        outcome: Result<Result<T, mysql_async::Error>, Elapsed>,
    ) -> Result<T, Failure> {
        // The idle connections may be dead too, and each would cost its caller the same timeout.
        let outcome = outcome.map_err(|_| Failure::TimedOut).inspect_err(|_| self.drop_idle())?;
        outcome.inspect_err(|error| self.note_error(error)).map_err(Failure::Sent)
    }

    fn note_error(&self, error: &mysql_async::Error) {
        if mysql_is_lost(error) || mysql_is_read_only(error) {
            self.drop_idle();
        } else if mysql_is_full(error) {
            *self.0.full_at.lock() = Some(Instant::now());
        }
    }

    /// The address and credentials for new connections.
    pub(super) fn address(&self) -> Arc<Address> {
        self.0.address.load_full()
    }

    /// Replaces all connections with ones to `address`, if the server accepts the login. They get
    /// the user's current privileges.
    pub(super) async fn log_in_again(&self, address: Address) -> Result<(), NotConnected> {
        match self.connect(&address, None).await {
            Ok(conn) => close(conn, None),
            Err(NotConnected::TooMany(error)) if mysql_is_user_limit(&error) => {}
            Err(refused) => return Err(refused),
        }
        self.0.address.store(Arc::new(address));
        self.drop_idle();
        Ok(())
    }

    /// The number of connections in use, and their limit.
    pub(super) fn connections(&self) -> (usize, usize) {
        let allowed = self.0.allowed.load(Ordering::Relaxed);
        (allowed.saturating_sub(self.0.permits.available_permits()), allowed)
    }

    /// The settings of the server that was last connected to.
    pub(super) fn server(&self) -> Option<Arc<Server>> {
        self.0.server.lock().clone()
    }

    /// Whether the server recently reported a full disk. A small write may still succeed.
    pub(super) fn is_full(&self) -> bool {
        self.0.full_at.lock().is_some_and(|at| at.elapsed() < FULL_FOR)
    }

    /// The number of times a connection was lost, or was found idle for too long. The latter is the
    /// only sign of a database crash while this process was paused.
    pub(super) fn losses(&self) -> u64 {
        self.close_stale();
        self.0.losses.load(Ordering::Acquire)
    }

    /// Closes connections that were idle for too long. They are at the bottom of the stack.
    fn close_stale(&self) {
        let mut stack = self.0.idle.lock();
        let stale = stack.partition_point(|idle| idle.since.elapsed() >= IDLE_MAX);
        for idle in stack.drain(..stale) {
            if idle.since.elapsed() >= IDLE_MAX + FOUND_LATE {
                self.0.losses.fetch_add(1, Ordering::Release);
            }
            close(idle.conn, None);
        }
    }

    /// Closes every connection as soon as it is idle. Used when the server has failed or changed
    /// its role, which makes all pooled connections stale.
    pub(super) fn drop_idle(&self) {
        self.0.generation.fetch_add(1, Ordering::Relaxed);
        self.0.losses.fetch_add(1, Ordering::Release);
        for idle in self.0.idle.lock().drain(..) {
            close(idle.conn, None);
        }
    }

    /// Borrows a connection, set up for `wanted` if that is given.
    fn borrow(&self, wanted: Option<Mode>) -> BoxFuture<'_, Result<Borrowed, NotConnected>> {
        self.borrow_from(&self.0.permits, wanted)
    }

    fn borrow_from<'a>(
        &'a self,
        permits: &'a Arc<Semaphore>,
        wanted: Option<Mode>,
    ) -> BoxFuture<'a, Result<Borrowed, NotConnected>> {
        Box::pin(async move {
            let pool = Arc::clone(&self.0);
            let deadline = tokio::time::Instant::now() + pool.statement_timeout;
            let (permit, generation, weak_reports, mut conn, mut mode) = loop {
                let permit = timeout_at(deadline, Arc::clone(permits).acquire_owned()).await;
                let Ok(Ok(permit)) = permit else {
                    return Err(NotConnected::Busy);
                };
                let generation = pool.generation.load(Ordering::Relaxed);
                if let Some(Idle { conn, mode, weak_reports, .. }) = self.take_idle(wanted) {
                    break (permit, generation, weak_reports, conn, mode);
                }
                let weak_reports = pool.weak_reports.load(Ordering::Relaxed);
                match self.connect(&self.address(), wanted).await {
                    Ok(conn) => {
                        let mode = Mode::Waits(LockWait::Long);
                        break (permit, generation, weak_reports, conn, mode);
                    }
                    Err(refused @ NotConnected::TooMany(_)) => {
                        let can_wait = self.withhold(permit) || !pool.idle.lock().is_empty();
                        if !can_wait || tokio::time::Instant::now() >= deadline {
                            return Err(refused);
                        }
                    }
                    Err(refused) => return Err(refused),
                }
            };
            let wanted = wanted.or((mode == WITH_GAPS).then_some(Mode::Waits(LockWait::Long)));
            if let Some(wanted) = wanted.filter(|wanted| *wanted != mode) {
                let change = match (mode, wanted) {
                    (_, Mode::Streams | Mode::Snapshots) => "SET workload = 'olap'".into(),
                    (Mode::Streams, _) => "SET workload = 'oltp'".into(),
                    (_, Mode::Waits(lock_wait)) => {
                        let seconds = lock_wait.seconds(pool.statement_timeout);
                        let change = format!("SET innodb_lock_wait_timeout = {seconds}");
                        match pool.dialect.get().filter(|_| [mode, wanted].contains(&WITH_GAPS)) {
                            Some(dialect) => {
                                format!("{change}, {}", dialect.isolation(wanted == WITH_GAPS))
                            }
                            None => change,
                        }
                    }
                };
                let changed = timeout(pool.statement_timeout, conn.query_drop(change)).await;
                let failed = match changed {
                    Ok(Ok(())) => None,
                    Ok(Err(error)) => Some(NotConnected::of_session(&error)),
                    Err(_) => Some(NotConnected::Other("the statement timed out".into())),
                };
                if let Some(reason) = failed {
                    self.drop_idle();
                    return Err(reason);
                }
                mode = wanted;
            }
            let permit = Some(permit);
            Ok(Borrowed { conn: Some(conn), mode, weak_reports, permit, generation, pool })
        })
    }

    /// Temporarily shrinks the pool by one connection, so that callers wait for the existing ones.
    /// Returns `false` if it is the last one.
    fn withhold(&self, permit: OwnedSemaphorePermit) -> bool {
        let fewer = |allowed: usize| (allowed > 1).then(|| allowed - 1);
        if self.0.allowed.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fewer).is_err() {
            return false;
        }
        let pool = Arc::clone(&self.0);
        task::spawn(async move {
            tokio::time::sleep(WITHHELD_FOR).await;
            pool.allowed.fetch_add(1, Ordering::Relaxed);
            drop(permit);
        });
        true
    }

    /// Takes the most recently used idle connection, preferring one in the `wanted` mode.
    fn take_idle(&self, wanted: Option<Mode>) -> Option<Idle> {
        self.close_stale();
        let mut stack = self.0.idle.lock();
        let fitting = wanted.and_then(|wanted| stack.iter().rposition(|idle| idle.mode == wanted));
        let ordinary =
            || stack.iter().rposition(|it| ![WITH_GAPS, Mode::Snapshots].contains(&it.mode));
        let index = fitting.or_else(ordinary).or_else(|| stack.len().checked_sub(1))?;
        if (stack[index].mode == Mode::Snapshots) == (wanted == Some(Mode::Snapshots)) {
            return Some(stack.remove(index));
        }
        // The caller opens another connection, which must not exceed the limit.
        if stack.len() > self.0.permits.available_permits() {
            close(stack.remove(index).conn, None);
        }
        None
    }

    fn connect<'a>(
        &'a self,
        address: &'a Address,
        wanted: Option<Mode>,
    ) -> BoxFuture<'a, Result<Conn, NotConnected>> {
        Box::pin(async move {
            let mut is_open = false;
            let connecting = async {
                let mut conn = address.connect().await?;
                is_open = true;
                self.0.own_sessions.add(conn.id());
                let dialect = match Dialect::of(&mut conn).await? {
                    Ok(dialect) => dialect,
                    Err(reason) => return Ok(Err(reason)),
                };
                if self.0.dialect.get_or_init(|| dialect.clone()).is_vitess() != dialect.is_vitess()
                {
                    return Ok(Err("switching to or from Vitess requires a restart".into()));
                }
                // A gateway connection must be able to list shards while some are unavailable.
                if self.shard().is_some() || !dialect.is_vitess() {
                    let lock_wait = lock_wait(self.0.statement_timeout);
                    let is_for_snapshots = wanted == Some(Mode::Snapshots);
                    conn.query_drop(dialect.session(lock_wait, is_for_snapshots)).await?;
                    if let Some(shard) = self.shard() {
                        conn.query_drop(shard.enter()).await?;
                    }
                    self.remember_server(Server::read(&mut conn, dialect).await?);
                }
                Ok(Ok(conn))
            };
            let connected = timeout(CONNECT_MAX.min(self.0.statement_timeout), connecting).await;
            match connected {
                Ok(Ok(connected)) => connected.map_err(NotConnected::Unsuitable),
                Ok(Err(error)) if mysql_is_unknown_database(&error) => {
                    Err(NotConnected::UnknownDatabase)
                }
                Ok(Err(error)) if mysql_is_out_of_connections(&error) => {
                    Err(NotConnected::TooMany(error))
                }
                Ok(Err(error)) if mysql_is_login_refused(&error) && !address.has_tls() => {
                    let hint = "if the server requires TLS, add ?ssl-mode=REQUIRED to storage.url";
                    Err(NotConnected::Other(format!("{}; {hint}", mysql_connect_text(&error))))
                }
                Ok(Err(error)) if is_open => Err(NotConnected::of_session(&error)),
                Ok(Err(error)) => Err(NotConnected::Other(mysql_connect_text(&error))),
                Err(_) => Err(NotConnected::Other("the connection attempt timed out".into())),
            }
        })
    }
}

impl Borrowed {
    fn give_back(mut self) {
        let is_current = self.generation == self.pool.generation.load(Ordering::Relaxed);
        if is_current && let Some(conn) = self.conn.take() {
            let mode = self.mode;
            let weak_reports = self.weak_reports;
            self.pool.idle.lock().push(Idle { conn, mode, weak_reports, since: Instant::now() });
        }
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        if let Some(conn) = self.conn.take() {
            close(conn, self.permit.take());
        }
    }
}

/// Closes a connection in the background. Its permit is released once it is closed.
fn close(conn: Conn, permit: Option<OwnedSemaphorePermit>) {
    // Without a runtime the process is exiting, which closes the socket.
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        task::spawn_on(&runtime, async move {
            // The result of the disconnect does not matter.
            let _ = timeout(DISCONNECT_MAX, conn.disconnect()).await;
            drop(permit);
        });
    }
}
