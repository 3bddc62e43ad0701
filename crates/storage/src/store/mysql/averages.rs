//! Moving averages of what recent reads have found in each table. They choose between statements
//! that give the same result, so a wrong one only costs time.

use parking_lot::Mutex;
use quokka_core::EntityType;
use std::collections::HashMap;

/// How many samples the earlier average counts as.
const WEIGHT: f64 = 16.0;
/// The largest sample, so that one outlier changes no decision.
pub(super) const SAMPLE_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Averages(Mutex<HashMap<EntityType, f64>>);

impl Averages {
    /// `None` before the first sample.
    pub(super) fn of(&self, entity_type: &EntityType) -> Option<f64> {
        self.0.lock().get(entity_type).copied()
    }

    pub(super) fn add(&self, entity_type: &EntityType, samples: impl Iterator<Item = usize>) {
        let add = |(sum, count), it: usize| (sum + it.min(SAMPLE_MAX) as f64, count + 1.0);
        let (sum, count) = samples.fold((0.0, 0.0), add);
        if count > 0.0 {
            let mut all = self.0.lock();
            let average = all.entry(entity_type.clone()).or_insert(sum / count);
            *average = (*average * WEIGHT + sum) / (WEIGHT + count);
        }
    }
}
