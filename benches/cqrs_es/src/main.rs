//! The workload of `quokka bench --entities 1`, implemented with the event-sourcing library
//! `cqrs-es` and its MySQL store. Callers deposit into one account repeatedly for a fixed time.
//!
//! ```text
//! cqrs_es mysql://USER@HOST:PORT/DATABASE CALLERS SECONDS
//! ```
//!
//! It uses the library's aggregate store, which reads the least: the state is one row next to the
//! events. The connection pool is the library's default. Concurrent commands fail with a conflict.
//! Callers retry with exponential backoff and jitter, which gives a higher throughput than retrying
//! immediately.

use cqrs_es::event_sink::EventSink;
use cqrs_es::persist::PersistedEventStore;
use cqrs_es::{Aggregate, AggregateError, CqrsFramework, DomainEvent};
use mysql_es::{MysqlCqrs, MysqlEventRepository, default_mysql_pool};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum backoff after the first conflict is twice this.
const PAUSE: Duration = Duration::from_millis(5);
/// The library cannot read strings with a binary collation, which quokka's databases use.
const TABLES: [&str; 3] = [
    "DROP TABLE IF EXISTS bench_events, bench_snapshots",
    "CREATE TABLE bench_events (
       aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL,
       sequence BIGINT NOT NULL, event_type TEXT NOT NULL, event_version TEXT NOT NULL,
       payload JSON NOT NULL, metadata JSON NOT NULL,
       PRIMARY KEY (aggregate_type, aggregate_id, sequence)
     ) ENGINE=InnoDB COLLATE=utf8mb4_general_ci",
    "CREATE TABLE bench_snapshots (
       aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL,
       last_sequence BIGINT NOT NULL, current_snapshot BIGINT NOT NULL, payload JSON NOT NULL,
       PRIMARY KEY (aggregate_type, aggregate_id)
     ) ENGINE=InnoDB COLLATE=utf8mb4_general_ci",
];

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: u64,
}

struct Deposit {
    amount: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Deposited {
    amount: u64,
    balance: u64,
}

impl DomainEvent for Deposited {
    fn event_type(&self) -> String {
        "Deposited".into()
    }

    fn event_version(&self) -> String {
        "1".into()
    }
}

impl Aggregate for Account {
    const TYPE: &'static str = "account";
    type Command = Deposit;
    type Event = Deposited;
    type Error = Infallible;
    type Services = ();

    async fn handle(
        &mut self,
        Deposit { amount }: Deposit,
        _: &(),
        sink: &EventSink<Self>,
    ) -> Result<(), Infallible> {
        sink.write(Deposited { amount, balance: self.balance + amount }, self).await;
        Ok(())
    }

    fn apply(&mut self, event: Deposited) {
        self.balance = event.balance;
    }
}

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, callers, seconds] = &arguments[..] else { panic!("cqrs_es URL CALLERS SECONDS") };
    // Disable TLS, because the other contenders do not use it.
    let separator = if url.contains('?') { '&' } else { '?' };
    let pool = default_mysql_pool(&format!("{url}{separator}ssl-mode=disabled")).await;
    for sql in TABLES {
        sqlx::query(sql).execute(&pool).await.unwrap();
    }
    let events = MysqlEventRepository::new(pool.clone());
    let events = events.with_tables("bench_events", "bench_snapshots");
    let store = PersistedEventStore::new_aggregate_store(events);
    let accounts = Arc::new(CqrsFramework::new(store, Vec::new(), ()));
    deposit(&accounts).await;

    let start = Instant::now();
    let until = start + Duration::from_secs_f64(seconds.parse().unwrap());
    let callers: Vec<_> = (0..callers.parse().unwrap())
        .map(|_| tokio::spawn(deposits(accounts.clone(), until)))
        .collect();
    let (mut times, mut conflicts) = (Vec::new(), 0);
    for caller in callers {
        let (its_times, its_conflicts) = caller.await.unwrap();
        times.extend(its_times);
        conflicts += its_conflicts;
    }
    let tps = times.len() as f64 / start.elapsed().as_secs_f64();
    let balance = "SELECT MAX(sequence) FROM bench_events";
    let balance: i64 = sqlx::query_scalar(balance).fetch_one(&pool).await.unwrap();
    assert_eq!(balance, times.len() as i64 + 1, "each deposit must be stored exactly once");
    times.sort_unstable();
    let ms = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1000.0;
    let report = serde_json::json!({
        "tps": tps, "p50_ms": ms(50), "p99_ms": ms(99),
        "committed": times.len(), "conflicts": conflicts,
    });
    println!("{report}");
}

/// Runs one caller. Returns the latency of each deposit and the total number of conflicts.
async fn deposits(accounts: Arc<MysqlCqrs<Account>>, until: Instant) -> (Vec<Duration>, u32) {
    let (mut times, mut conflicts) = (Vec::new(), 0);
    while Instant::now() < until {
        let start = Instant::now();
        conflicts += deposit(&accounts).await;
        times.push(start.elapsed());
    }
    (times, conflicts)
}

/// Retries one deposit until it succeeds, and returns the number of conflicts.
async fn deposit(accounts: &MysqlCqrs<Account>) -> u32 {
    let mut conflicts = 0;
    loop {
        match accounts.execute("hot", Deposit { amount: 1 }).await {
            Ok(()) => return conflicts,
            Err(AggregateError::AggregateConflict) => {
                conflicts += 1;
                let longest = (PAUSE * 2_u32.pow(conflicts.min(8))).min(Duration::from_secs(1));
                tokio::time::sleep(longest.mul_f64(rand::random())).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
}
