//! Stores the totals of a generation in the catalog, as part of its definition.
//!
//! `Generation` is public and cannot gain a field for them. They follow from the version of the
//! view's code, so they are remembered by version whenever a generation is read or declared.

use super::definition::{DATABASE, Definition};
use super::options::{Options, Total};
use parking_lot::Mutex;
use quokka_core::EntityType;
use std::collections::HashMap;

/// The stored sink of a view with totals. Versions that would change its rows without its totals
/// do not know this sink, and so neither update the view nor erase from it.
const SINK: &str = "database with totals";

/// The totals of the versions that have any.
#[derive(Default)]
pub(super) struct KnownTotals(Mutex<HashMap<(EntityType, String), Vec<Total>>>);

impl KnownTotals {
    pub fn add(&self, view: &EntityType, version: &str, totals: &[Total]) {
        if !totals.is_empty() {
            self.0.lock().insert((view.clone(), version.to_owned()), totals.to_vec());
        }
    }

    pub fn of(&self, view: &EntityType, version: &str) -> Vec<Total> {
        self.0.lock().get(&(view.clone(), version.to_owned())).cloned().unwrap_or_default()
    }

    /// The column `definition` of a generation.
    pub fn encode(
        &self,
        view: &EntityType,
        version: &str,
        definition: &Definition,
    ) -> serde_json::Result<String> {
        let totals = self.of(view, version);
        if totals.is_empty() {
            return serde_json::to_string(definition);
        }
        let mut stored = serde_json::to_value(definition)?;
        stored["sink"] = SINK.into();
        stored["totals"] = serde_json::to_value(totals)?;
        Ok(stored.to_string())
    }

    /// Parses that column, and remembers its totals.
    pub fn decode(
        &self,
        view: &EntityType,
        version: &str,
        text: &str,
    ) -> serde_json::Result<Definition> {
        let mut definition = Definition::stored(text)?;
        if definition.sink == SINK {
            definition.sink = DATABASE.into();
            self.add(view, version, &serde_json::from_str::<Options>(text)?.totals);
        }
        Ok(definition)
    }
}
