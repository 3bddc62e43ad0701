//! Connections to one server, or through vtgate to one database shard: owns all of them.
//!
//! A connection is used for one statement at a time and goes back only after an answer that left it
//! as it was; after an error, a timeout, or where the caller's future was dropped, it is closed. So
//! no statement ever meets what another one left behind. The driver's own pool is not used: it
//! repairs connections of which this cannot be known, at the price of round trips and of waits
//! without a limit.
//!
//! Connections that idle longer than [`IDLE_MAX`] are closed too: the server drops them at
//! `wait_timeout`, and a statement sent then would have an unknown outcome. Nothing is retried
//! here.

mod incarnation;
mod writes;

use super::address::Address;
use super::database_shard::DatabaseShard;
use super::dialect::{Dialect, select_for_vitess};
use super::refusals::Refusals;
use super::server::Server;
use crate::store::error::{
    mysql_connect_text, mysql_is_duplicate_key, mysql_is_full, mysql_is_login_refused,
    mysql_is_out_of_connections, mysql_is_read_only, mysql_is_unknown_database,
    mysql_is_user_limit,
};
use arc_swap::ArcSwap;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, Value};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{timeout, timeout_at};

/// How long a connection may lie idle and still be used again; well below the session's
/// `wait_timeout`.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Where a connection is found to have idled for so much longer, this process may have stood still,
/// and the database may have crashed meanwhile.
const FOUND_LATE: Duration = Duration::from_millis(200);
/// How long connecting may take.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// For how long the pool does without a connection that the server did not allow.
const WITHHELD_FOR: Duration = Duration::from_secs(2);
/// How long saying goodbye may take.
const DISCONNECT_MAX: Duration = Duration::from_secs(1);

/// How long a statement waits at most for a lock: of rows, or of the whole server, such as a backup
/// takes.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long the settings of a server are trusted.
const SETTINGS_AGE_MAX: Duration = Duration::from_secs(5);

/// For how long a server that had no room on its disk is thought to have none.
const FULL_FOR: Duration = Duration::from_secs(1);

/// How long a statement waits for row locks that others hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LockWait {
    /// As long as its caller can use the outcome.
    Long,
    /// As short as the engines allow: for statements that hold up others meanwhile.
    Short,
}

/// What a session is set up for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Waits(LockWait),
    /// On Vitess: rows come in a stream, which has no limit of rows or bytes. It takes no writes.
    Streams,
}

impl LockWait {
    fn seconds(self, statement_timeout: Duration) -> u64 {
        match self {
            LockWait::Long => lock_wait(statement_timeout),
            LockWait::Short => 1,
        }
    }
}

/// How long a statement waits for locks, in whole seconds: shorter than the caller waits for the
/// answer, so that the server says that nothing happened before the caller gives up. A statement
/// whose caller is gone would also keep its connection until the lock is free.
fn lock_wait(statement_timeout: Duration) -> u64 {
    statement_timeout.saturating_sub(Duration::from_secs(1)).min(LOCK_WAIT_MAX).as_secs().max(1)
}

/// Why there is no answer to a statement.
pub(super) enum Failure {
    /// It was surely not sent: no connection could be had.
    NotSent(NotConnected),
    /// It was sent, and the server or the connection failed.
    Sent(mysql_async::Error),
    /// It was sent, and no answer came in time.
    TimedOut,
}

/// Why no connection could be had.
#[derive(Debug)]
pub(super) enum NotConnected {
    /// The server does not know the database.
    UnknownDatabase,
    /// The server allows no further one.
    TooMany(mysql_async::Error),
    /// The engine is none that quokka works on, in words.
    Unsuitable(String),
    /// Anything else, in words.
    Other(String),
}

impl std::fmt::Display for NotConnected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            NotConnected::UnknownDatabase => f.write_str("the database does not exist"),
            NotConnected::TooMany(error) => f.write_str(&mysql_connect_text(error)),
            NotConnected::Unsuitable(text) | NotConnected::Other(text) => f.write_str(text),
        }
    }
}

/// When the server is asked to abort a statement.
#[derive(Clone, Copy)]
pub(super) enum Patience {
    /// Once it has run for so long.
    Time(Duration),
    /// Where a look, made so often, finds it waiting for the lock of a table; it gives up by itself
    /// after a second of that.
    Locks(Duration),
}

/// What a statement was answered.
struct Answer {
    rows: Vec<Row>,
    /// Whether these are all.
    is_all: bool,
    /// How many rows it changed, as the server counts.
    touched: u64,
}

/// Runs a statement; gives its rows up to the one that reaches `bytes_max`.
async fn run_up_to(
    conn: &mut Conn,
    statement: &[u8],
    bytes_max: usize,
) -> Result<Answer, mysql_async::Error> {
    let length = |row: &Row| {
        (0..row.len())
            .map(|at| if let Some(Value::Bytes(bytes)) = row.as_ref(at) { bytes.len() } else { 0 })
            .sum::<usize>()
    };
    let take = |(mut rows, bytes, is_all): (Vec<Row>, usize, bool), row: Row| {
        if bytes >= bytes_max {
            return (rows, bytes, false);
        }
        let bytes = bytes + length(&row);
        rows.push(row);
        (rows, bytes, is_all)
    };
    let (rows, _, is_all) =
        conn.query_iter(statement).await?.reduce_and_drop((Vec::new(), 0, true), take).await?;
    Ok(Answer { rows, is_all, touched: conn.affected_rows() })
}

/// A bounded number of connections; a clone shares them.
#[derive(Clone)]
pub(super) struct Pool(Arc<Inner>);

struct Inner {
    address: Arc<ArcSwap<Address>>,
    /// Where vtgate is to send the statements.
    shard: Option<DatabaseShard>,
    /// What the first connection met.
    dialect: OnceLock<Dialect>,
    size: usize,
    /// How many connections there may be: fewer than configured while the server refuses more.
    allowed: AtomicUsize,
    permits: Arc<Semaphore>,
    /// Fewer than the connections: appends that wait for a lock leave some for reads.
    write_permits: Semaphore,
    idle: Mutex<Vec<Idle>>,
    /// Raised when all connections become stale; a connection of an earlier generation does not go
    /// back.
    generation: AtomicU64,
    /// How often a connection was lost, or closed after it had lain idle.
    losses: AtomicU64,
    statement_timeout: Duration,
    server: Mutex<Option<Arc<Server>>>,
    /// When those settings were read.
    server_read_at: Mutex<Instant>,
    tracker: incarnation::Tracker,
    refusals: Refusals,
    /// When the server last said that its disk is full.
    full_at: Mutex<Option<Instant>>,
}

struct Idle {
    conn: Conn,
    mode: Mode,
    since: Instant,
}

/// A connection in use. Dropping it closes the connection; only [`Borrowed::give_back`] keeps it.
struct Borrowed {
    conn: Option<Conn>,
    mode: Mode,
    permit: Option<OwnedSemaphorePermit>,
    generation: u64,
    pool: Arc<Inner>,
}

impl Inner {
    fn new(address: Arc<ArcSwap<Address>>, size: usize, statement_timeout: Duration) -> Inner {
        Inner {
            address,
            shard: None,
            dialect: OnceLock::new(),
            size,
            allowed: AtomicUsize::new(size.max(1)),
            permits: Arc::new(Semaphore::new(size.max(1))),
            write_permits: Semaphore::new((size - size / 4).max(1)),
            idle: Mutex::default(),
            generation: AtomicU64::new(0),
            losses: AtomicU64::new(0),
            statement_timeout,
            server: Mutex::default(),
            server_read_at: Mutex::new(Instant::now()),
            tracker: incarnation::Tracker::new(),
            refusals: Refusals::default(),
            full_at: Mutex::default(),
        }
    }
}

impl Pool {
    /// Connects when first needed.
    pub(super) fn new(address: Address, size: usize, statement_timeout: Duration) -> Pool {
        Pool(Arc::new(Inner::new(
            Arc::new(ArcSwap::from_pointee(address)),
            size,
            statement_timeout,
        )))
    }

    /// As many connections again, to a shard behind this vtgate. Both log in alike.
    pub(super) fn of_shard(&self, shard: &DatabaseShard) -> Pool {
        let gateway = &self.0;
        Pool(Arc::new(Inner {
            shard: Some(shard.clone()),
            dialect: gateway.dialect.clone(),
            ..Inner::new(gateway.address.clone(), gateway.size, gateway.statement_timeout)
        }))
    }

    /// The database shard that it leads to.
    pub(super) fn shard(&self) -> Option<&DatabaseShard> {
        self.0.shard.as_ref()
    }

    /// Whether its connections have met a vtgate.
    pub(super) fn is_vitess(&self) -> bool {
        self.0.dialect.get().is_some_and(Dialect::is_vitess)
    }

    /// Makes sure that there is a connection.
    pub(super) async fn connect_once(&self) -> Result<(), NotConnected> {
        self.borrow(None).await.map(Borrowed::give_back)
    }

    /// Runs one statement in the text protocol and returns its rows, in one round trip.
    pub(super) async fn query(&self, statement: &[u8]) -> Result<Vec<Row>, Failure> {
        self.read(statement, None, usize::MAX).await.map(|answer| answer.rows)
    }

    /// The same, with the first rows only: up to the one that reaches `bytes_max`. Says whether all
    /// rows are there. The others are read and dropped one by one.
    pub(super) async fn query_up_to(
        &self,
        statement: &[u8],
        bytes_max: usize,
    ) -> Result<(Vec<Row>, bool), Failure> {
        self.read(statement, None, bytes_max).await.map(|answer| (answer.rows, answer.is_all))
    }

    /// As [`Pool::query_up_to`], for a statement that may look at very much: where it takes too
    /// long, the server is asked to give it up: nobody waits for it any more.
    pub(super) async fn select(
        &self,
        statement: &[u8],
        bytes_max: usize,
    ) -> Result<Vec<Row>, Failure> {
        let patience = Patience::Time(self.0.statement_timeout * 3 / 4);
        self.read(statement, Some(patience), bytes_max).await.map(|answer| answer.rows)
    }

    /// As [`Pool::query`], but asks the server after `patience` to abort the statement where it
    /// still can. The outcome is reported as for any statement. Not for appends: one that is
    /// committing would no longer wait until it is on a replica.
    pub(super) async fn query_within(
        &self,
        statement: &[u8],
        patience: Patience,
    ) -> Result<Vec<Row>, Failure> {
        if self.shard().is_some() {
            // Vitess lets nobody abort a statement, or say how long it waits for a table.
            let Patience::Time(time) = patience else { return self.query(statement).await };
            return timeout(time, self.query(statement)).await.map_err(|_| Failure::TimedOut)?;
        }
        let mut borrowed = self.borrow(None).await.map_err(Failure::NotSent)?;
        if let (Patience::Locks(_), Some(conn)) = (patience, &mut borrowed.conn) {
            // There may be no second connection to ask by. This one does not go back.
            borrowed.generation = u64::MAX;
            let set =
                timeout(self.0.statement_timeout, conn.query_drop("SET lock_wait_timeout = 1"));
            set.await.map_err(|_| Failure::TimedOut)?.map_err(Failure::Sent)?;
        }
        self.run(Ok(borrowed), statement, Some(patience), usize::MAX)
            .await
            .map(|answer| answer.rows)
    }

    /// Runs a statement that is likely to read.
    async fn read(
        &self,
        statement: &[u8],
        patience: Option<Patience>,
        bytes_max: usize,
    ) -> Result<Answer, Failure> {
        if self.shard().is_none() {
            return self.run(self.borrow(None).await, statement, patience, bytes_max).await;
        }
        match select_for_vitess(statement, self.0.statement_timeout * 3 / 4) {
            Some(select) => {
                self.run(self.borrow(Some(Mode::Streams)).await, &select, None, bytes_max).await
            }
            None => {
                self.run(self.borrow_to_write(LockWait::Long).await, statement, None, bytes_max)
                    .await
            }
        }
    }

    async fn run(
        &self,
        borrowed: Result<Borrowed, NotConnected>,
        statement: &[u8],
        patience: Option<Patience>,
        bytes_max: usize,
    ) -> Result<Answer, Failure> {
        let mut borrowed = borrowed.map_err(Failure::NotSent)?;
        let Some(conn) = &mut borrowed.conn else {
            unreachable!("a connection is taken out only at its end")
        };
        let id = conn.id();
        let is_asked = AtomicBool::new(false);
        let give_up = async {
            let Some(patience) = patience else { return std::future::pending().await };
            Box::pin(self.lose_patience(id, patience)).await;
            is_asked.store(true, Ordering::Relaxed);
            // Boxed, since this runs a statement in its turn. Whether it gets through shows in what
            // becomes of the other one.
            let kill = format!("KILL QUERY {id}");
            let _ = Box::pin(self.query(kill.as_bytes())).await;
            std::future::pending().await
        };
        let answer = async {
            tokio::select! {
                answer = timeout(self.0.statement_timeout, run_up_to(conn, statement, bytes_max)) => answer,
                never = give_up => never,
            }
        };
        match answer.await {
            // What was asked of the server may still be on its way and would meet the next
            // statement: that connection is closed.
            Ok(Ok(answer)) if is_asked.load(Ordering::Relaxed) => Ok(answer),
            Ok(Ok(answer)) => {
                borrowed.give_back();
                Ok(answer)
            }
            Ok(Err(error)) => {
                if mysql_is_duplicate_key(&error) && !is_asked.load(Ordering::Relaxed) {
                    borrowed.give_back();
                }
                self.note_error(&error);
                Err(Failure::Sent(error))
            }
            Err(_) => {
                // Where this connection got no answer, the other idle ones may be dead as well, and
                // each would cost its caller the same wait.
                self.drop_idle();
                Err(Failure::TimedOut)
            }
        }
    }

    fn note_error(&self, error: &mysql_async::Error) {
        if error.is_fatal() || mysql_is_read_only(error) {
            self.drop_idle();
        } else if mysql_is_full(error) {
            *self.0.full_at.lock() = Some(Instant::now());
        }
    }

    /// Waits until the statement of a connection is to be aborted.
    async fn lose_patience(&self, id: u32, patience: Patience) {
        let every = match patience {
            Patience::Time(time) => return tokio::time::sleep(time).await,
            Patience::Locks(every) => every,
        };
        let works = format!(
            "SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = {id} \
             AND COALESCE(STATE, '') NOT LIKE 'Waiting for%lock'"
        );
        loop {
            tokio::time::sleep(every).await;
            if !self.query(works.as_bytes()).await.is_ok_and(|rows| !rows.is_empty()) {
                return;
            }
        }
    }

    /// How connections are made.
    pub(super) fn address(&self) -> Arc<Address> {
        self.0.address.load_full()
    }

    /// Makes all connections anew in this way, if the server takes it. They get the privileges that
    /// their user has by now.
    pub(super) async fn log_in_again(&self, address: Address) -> Result<(), NotConnected> {
        match self.connect(&address).await {
            Ok(conn) => close(conn, None),
            Err(NotConnected::TooMany(error)) if mysql_is_user_limit(&error) => {}
            Err(refused) => return Err(refused),
        }
        self.0.address.store(Arc::new(address));
        self.drop_idle();
        Ok(())
    }

    /// How many connections are in use, and how many may be.
    pub(super) fn connections(&self) -> (usize, usize) {
        let allowed = self.0.allowed.load(Ordering::Relaxed);
        (allowed.saturating_sub(self.0.permits.available_permits()), allowed)
    }

    /// What the server that was connected to last said about itself.
    pub(super) fn server(&self) -> Option<Arc<Server>> {
        self.0.server.lock().clone()
    }

    /// Reads the settings again if they are old: an operator may change them under open connections.
    pub(super) async fn refresh_server(&self) -> Result<(), Failure> {
        let Some(dialect) = self.0.dialect.get() else { return Ok(()) };
        {
            let mut read_at = self.0.server_read_at.lock();
            if read_at.elapsed() < SETTINGS_AGE_MAX {
                return Ok(());
            }
            // Concurrent callers continue with the known settings.
            *read_at = Instant::now();
        }
        let mut borrowed = self.borrow(None).await.map_err(Failure::NotSent)?;
        let Some(conn) = &mut borrowed.conn else {
            unreachable!("a connection is taken out only at its end")
        };
        let read = timeout(self.0.statement_timeout, Server::read(conn, dialect.clone())).await;
        let read = read.map_err(|_| Failure::TimedOut).inspect_err(|_| self.drop_idle())?;
        let server = read.inspect_err(|error| self.note_error(error)).map_err(Failure::Sent)?;
        self.remember_server(server);
        borrowed.give_back();
        Ok(())
    }

    /// Whether the server said lately that its disk is full. A small write may get through all the
    /// same.
    pub(super) fn is_full(&self) -> bool {
        self.0.full_at.lock().is_some_and(|at| at.elapsed() < FULL_FOR)
    }

    /// How often a connection was lost so far, or closed after it had lain idle for too long: a
    /// database that crashed while this process stood still shows only there.
    pub(super) fn losses(&self) -> u64 {
        self.close_stale();
        self.0.losses.load(Ordering::Acquire)
    }

    /// Closes connections that idled too long, which lie at the bottom.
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

    /// Closes every connection as soon as it is idle: the server went away or changed its role, so
    /// the other pooled connections are stale as well.
    pub(super) fn drop_idle(&self) {
        self.0.generation.fetch_add(1, Ordering::Relaxed);
        self.0.losses.fetch_add(1, Ordering::Release);
        for idle in self.0.idle.lock().drain(..) {
            close(idle.conn, None);
        }
    }

    /// A connection; where `wanted` is given, one that is set up for that.
    async fn borrow(&self, wanted: Option<Mode>) -> Result<Borrowed, NotConnected> {
        let pool = Arc::clone(&self.0);
        let deadline = tokio::time::Instant::now() + pool.statement_timeout;
        let (permit, generation, mut conn, mut mode) = loop {
            let permit = timeout_at(deadline, Arc::clone(&pool.permits).acquire_owned()).await;
            let Ok(Ok(permit)) = permit else {
                return Err(NotConnected::Other("all connections are busy".into()));
            };
            let generation = pool.generation.load(Ordering::Relaxed);
            if let Some(Idle { conn, mode, .. }) = self.take_idle(wanted) {
                break (permit, generation, conn, mode);
            }
            match self.connect(&self.address()).await {
                Ok(conn) => break (permit, generation, conn, Mode::Waits(LockWait::Long)),
                Err(refused @ NotConnected::TooMany(_)) => {
                    let can_wait = self.withhold(permit) || !pool.idle.lock().is_empty();
                    if !can_wait || tokio::time::Instant::now() >= deadline {
                        return Err(refused);
                    }
                }
                Err(refused) => return Err(refused),
            }
        };
        if let Some(wanted) = wanted.filter(|wanted| *wanted != mode) {
            let change = match (mode, wanted) {
                (_, Mode::Streams) => "SET workload = 'olap'".into(),
                (Mode::Streams, _) => "SET workload = 'oltp'".into(),
                (_, Mode::Waits(wanted)) => {
                    let seconds = wanted.seconds(pool.statement_timeout);
                    format!("SET innodb_lock_wait_timeout = {seconds}")
                }
            };
            let changed = timeout(pool.statement_timeout, conn.query_drop(change)).await;
            let failed = match changed {
                Ok(Ok(())) => None,
                Ok(Err(error)) => Some(mysql_connect_text(&error)),
                Err(_) => Some("no answer in time".into()),
            };
            if let Some(reason) = failed {
                self.drop_idle();
                return Err(NotConnected::Other(reason));
            }
            mode = wanted;
        }
        Ok(Borrowed { conn: Some(conn), mode, permit: Some(permit), generation, pool })
    }

    /// Does without one connection for a while, so that callers wait for those that there are.
    /// False where it is the last one.
    fn withhold(&self, permit: OwnedSemaphorePermit) -> bool {
        let fewer = |allowed: usize| (allowed > 1).then(|| allowed - 1);
        if self.0.allowed.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fewer).is_err() {
            return false;
        }
        let pool = Arc::clone(&self.0);
        tokio::spawn(async move {
            tokio::time::sleep(WITHHELD_FOR).await;
            pool.allowed.fetch_add(1, Ordering::Relaxed);
            drop(permit);
        });
        true
    }

    /// The connection that was used last, of those that are set up as is wanted where there is one.
    fn take_idle(&self, wanted: Option<Mode>) -> Option<Idle> {
        self.close_stale();
        let mut stack = self.0.idle.lock();
        let fitting = wanted.and_then(|wanted| stack.iter().rposition(|idle| idle.mode == wanted));
        let place = fitting.or_else(|| stack.len().checked_sub(1))?;
        Some(stack.remove(place))
    }

    async fn connect(&self, address: &Address) -> Result<Conn, NotConnected> {
        let connecting = async {
            let mut conn = address.connect().await?;
            let dialect = match Dialect::of(&mut conn).await? {
                Ok(dialect) => dialect,
                Err(reason) => return Ok(Err(reason)),
            };
            if self.0.dialect.get_or_init(|| dialect.clone()).is_vitess() != dialect.is_vitess() {
                return Ok(Err("a change to Vitess, or from it, takes a new start".into()));
            }
            // vtgate itself has to be asked which shards there are while some of them are away.
            if self.shard().is_some() || !dialect.is_vitess() {
                conn.query_drop(dialect.session(lock_wait(self.0.statement_timeout))).await?;
                if let Some(shard) = self.shard() {
                    conn.query_drop(shard.enter()).await?;
                }
                self.remember_server(Server::read(&mut conn, dialect).await?);
            }
            Ok(Ok(conn))
        };
        match timeout(CONNECT_MAX.min(self.0.statement_timeout), connecting).await {
            Ok(Ok(connected)) => connected.map_err(NotConnected::Unsuitable),
            Ok(Err(error)) if mysql_is_unknown_database(&error) => {
                Err(NotConnected::UnknownDatabase)
            }
            Ok(Err(error)) if mysql_is_out_of_connections(&error) => {
                Err(NotConnected::TooMany(error))
            }
            Ok(Err(error)) if mysql_is_login_refused(&error) && !address.has_tls() => {
                let hint = "where the server demands TLS, storage.url needs ?ssl-mode=REQUIRED";
                Err(NotConnected::Other(format!("{}; {hint}", mysql_connect_text(&error))))
            }
            Ok(Err(error)) => Err(NotConnected::Other(mysql_connect_text(&error))),
            Err(_) => Err(NotConnected::Other("connecting takes too long".into())),
        }
    }

    /// Keeps the settings that a new connection reported, and warns where they have changed and
    /// endanger commits.
    fn remember_server(&self, server: Server) {
        *self.0.server_read_at.lock() = Instant::now();
        let mut known = self.0.server.lock();
        if known.as_deref() != Some(&server) {
            // Opening tells those of the first connection.
            for risk in server.risks().iter().filter(|_| known.is_some()) {
                tracing::warn!("{risk}");
            }
            *known = Some(Arc::new(server));
        }
    }
}

impl Borrowed {
    fn give_back(mut self) {
        let is_current = self.generation == self.pool.generation.load(Ordering::Relaxed);
        if is_current && let Some(conn) = self.conn.take() {
            self.pool.idle.lock().push(Idle { conn, mode: self.mode, since: Instant::now() });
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

/// Closes a connection without anybody waiting for it; its permit is free once it is closed.
fn close(conn: Conn, permit: Option<OwnedSemaphorePermit>) {
    // Without a runtime the process is ending, and the socket closes with it.
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(async move {
            // How the server takes the goodbye changes nothing.
            let _ = timeout(DISCONNECT_MAX, conn.disconnect()).await;
            drop(permit);
        });
    }
}
