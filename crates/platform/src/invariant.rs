//! Checks that run before irreversible writes, in release builds too.
//!
//! A failed check is a bug, so it is logged and counted here. It stops only that write: a panic
//! would also take the other callers of a batch, or a whole background task, with it.

use crate::metrics;

/// A condition that holds unless quokka has a bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invariant {
    /// The events of an append take the next ids of their partitions.
    DenseEventIds,
    /// They take the next versions of their entities, up to those of the new states.
    ConsecutiveVersions,
    /// Each command has one outcome, each entity one state, and each partition one head.
    MatchingLengths,
    /// Rows and files are deleted only at a stage that allows it.
    DeletionStage,
}

/// A failed check.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the check {name} has failed: {detail}")]
pub struct Violation {
    name: &'static str,
    detail: String,
}

/// The names in the log and the metrics, in the order of [`Invariant`].
const NAMES: [&str; 4] =
    ["dense_event_ids", "consecutive_versions", "matching_lengths", "deletion_stage"];

impl Invariant {
    /// Fails unless it `holds`. `detail` must not contain the data of an entity.
    pub fn check(self, holds: bool, detail: impl FnOnce() -> String) -> Result<(), Violation> {
        if holds { Ok(()) } else { Err(self.violated(detail())) }
    }

    /// Reports that it does not hold.
    #[cold]
    pub fn violated(self, detail: String) -> Violation {
        let name = NAMES[self as usize];
        tracing::error!(invariant = name, detail, "an internal check has stopped a write");
        metrics::invariant_violations(name).increment(1);
        Violation { name, detail }
    }
}

/// Registers the counter of every invariant at 0.
pub fn register_metrics() {
    NAMES.iter().for_each(|name| metrics::invariant_violations(name).increment(0));
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics_exporter_prometheus::PrometheusBuilder;

    #[test]
    fn only_a_failed_check_is_counted() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let failed = ::metrics::with_local_recorder(&recorder, || {
            register_metrics();
            assert_eq!(Invariant::DenseEventIds.check(true, || unreachable!()), Ok(()));
            Invariant::DeletionStage.check(false, || "too early".into())
        });
        assert_eq!(
            failed.unwrap_err().to_string(),
            "the check deletion_stage has failed: too early"
        );
        let text = recorder.handle().render();
        for line in [r#"{invariant="dense_event_ids"} 0"#, r#"{invariant="deletion_stage"} 1"#] {
            assert!(text.contains(&format!("quokka_invariant_violations_total{line}")), "{text}");
        }
    }
}
