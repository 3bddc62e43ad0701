//! The limits of the scans of one query.

use crate::query::fields::Fields;
use crate::query::slots::QuerySlot;
use crate::sink::SinkError;
use quokka_engine::partition::Partitions;
use quokka_storage::store::long_reads;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The largest limit on the rows of a scan, which no collection reaches.
const ROWS_MAX: usize = 1_000_000_000;
/// How often the budget is checked while a sink does the work.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A sink gets this many such intervals, so that a low limit for scans does not affect indexes.
const CHECKS_MIN: u32 = 6;

/// The settings that limit scans.
#[derive(Debug, Clone, Copy)]
pub struct ScanLimits {
    /// The time that a query may take, together with its facets.
    pub timeout: Duration,
    /// The most rows that one scan reads.
    pub rows_max: usize,
}

impl Default for ScanLimits {
    fn default() -> ScanLimits {
        ScanLimits { timeout: Duration::from_secs(300), rows_max: ROWS_MAX }
    }
}

/// How much of a node one query may use, together with its facets.
pub struct Budget {
    limits: ScanLimits,
    began: Instant,
    /// The node's log, and the pacing of its background work.
    pub(crate) partitions: Option<Partitions>,
    slot: Option<QuerySlot>,
    spent: OnceLock<Spent>,
}

/// Why no scan of a query may continue.
#[derive(Clone, Copy)]
enum Spent {
    Time,
    Slot,
}

impl Budget {
    /// The budget of a query that begins now.
    pub fn new(
        limits: ScanLimits,
        partitions: Option<Partitions>,
        slot: Option<QuerySlot>,
    ) -> Budget {
        Budget { limits, began: Instant::now(), partitions, slot, spent: OnceLock::new() }
    }

    pub(crate) fn rows_max(&self) -> usize {
        self.limits.rows_max
    }

    /// Whether reading more candidates than needed could get a scan refused.
    pub(crate) fn limits_rows(&self) -> bool {
        self.limits.rows_max < ROWS_MAX
    }

    /// Whether a scan that has further candidates must stop, however few it has read.
    pub(crate) fn is_spent(&self) -> bool {
        if self.began.elapsed() >= self.limits.timeout {
            self.spent.get_or_init(|| Spent::Time);
        } else if self.slot.as_ref().is_some_and(|slot| !slot.extend()) {
            self.spent.get_or_init(|| Spent::Slot);
        }
        self.spent.get().is_some()
    }

    /// Runs a read in which the sink may examine any number of rows, until the budget is spent.
    pub(crate) async fn limit<T>(
        &self,
        read: impl Future<Output = Result<T, SinkError>>,
        refusal: impl FnOnce() -> SinkError,
    ) -> Result<T, SinkError> {
        let mut read = Box::pin(long_reads::allow(read));
        for checks in 1.. {
            // The last interval lets a scan that is part of the read end its page.
            let is_last = self.is_spent() && checks >= CHECKS_MIN;
            match timeout(CHECK_EVERY, &mut read).await {
                Ok(outcome) => return outcome,
                Err(_) if is_last => break,
                Err(_) => {}
            }
        }
        Err(refusal())
    }

    /// The error of a scan that needs all its candidates, and has stopped.
    pub(crate) fn incomplete(&self, fields: &Fields, advice: &str) -> SinkError {
        self.refusal("to count, sort or aggregate", fields, advice, SinkError::OverBudget)
    }

    /// The error of a scan that has stopped before its offset.
    pub(crate) fn short_of_offset(&self, fields: &Fields, advice: &str) -> SinkError {
        self.refusal("to reach its offset", fields, advice, SinkError::Refused)
    }

    fn refusal(
        &self,
        purpose: &str,
        fields: &Fields,
        advice: &str,
        error: fn(String) -> SinkError,
    ) -> SinkError {
        let ScanLimits { timeout, rows_max } = self.limits;
        let rows = if fields.is_type() { "documents" } else { "rows" };
        let excess = match self.spent.get() {
            None => format!("more than {rows_max} {rows} (views.scan_max)"),
            Some(Spent::Time) => format!("{rows} for more than {timeout:?} (views.scan_timeout)"),
            Some(Spent::Slot) => {
                let reason = format!("too many long scans are running; retry later, or {advice}");
                return SinkError::Busy(reason);
            }
        };
        error(format!("{purpose}, this query would scan {excess}: {advice}; or raise that setting"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sink_is_stopped_only_after_the_timeout_and_some_seconds() {
        let hour = Duration::from_secs(3600);
        for (timeout, seconds, is_answered) in
            [(hour, 60, true), (Duration::ZERO, 5, true), (Duration::ZERO, 7, false)]
        {
            let budget = Budget::new(ScanLimits { timeout, ..ScanLimits::default() }, None, None);
            let read = async {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok(())
            };
            let outcome = budget.limit(read, || SinkError::new("stopped")).await;
            assert_eq!(outcome.is_ok(), is_answered, "{timeout:?}, {seconds} s");
        }
    }
}
