//! A generation of a view, and the form in which the catalog stores it.

use crate::definition::Definition;
use crate::definition::search::TokenFormat;
use quokka_core::EntityType;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The stored sink of a prepared generation. A node that would build it in the active schema
/// version does not know this sink.
const PREPARED_SINK: &str = "prepared for a migration";

/// The schema versions of those source types of a view that have migrations.
pub type Shapes = BTreeMap<String, u32>;

/// The status of a generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GenerationStatus {
    /// It is being built for code that is not active yet, by the preparation with this id.
    Prepared(u64),
    /// It is being built alongside the current one.
    Building,
    /// Readers see it.
    Current,
    /// It was replaced.
    Old,
}

impl GenerationStatus {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            GenerationStatus::Prepared(_) | GenerationStatus::Building => "building",
            GenerationStatus::Current => "current",
            GenerationStatus::Old => "old",
        }
    }
}

/// One build of a view: the rows produced by one version of its code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Generation {
    /// Counts up from 1.
    pub number: u32,
    /// The version of the code that produces its rows.
    pub version: String,
    /// Whether readers see it.
    pub status: GenerationStatus,
    /// What the view's module declares.
    pub definition: Arc<Definition>,
    /// Why its updates have stopped, or `None` while they run.
    pub reason: Option<String>,
    /// The schema versions in which `map` gets all states. `None` if it is from a version of quokka
    /// that did not record them, so that it is due for a rebuild.
    pub shapes: Option<Shapes>,
    /// Whether it exists only because of new code, and not to replace doubtful rows. The current
    /// generation may then take that code instead, if it needs only more indexes for it.
    pub may_keep_rows: bool,
}

/// What is stored in addition to the definition.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Additions {
    shapes: Option<Shapes>,
    may_keep_rows: bool,
    prepared_by: Option<u64>,
    /// What the definition stores as its sink.
    prepared_sink: Option<String>,
}

impl Generation {
    /// A new build of the same code.
    pub(crate) fn rebuilt_as(&self, number: u32, shapes: Option<Shapes>) -> Generation {
        Generation {
            number,
            version: self.version.clone(),
            status: GenerationStatus::Building,
            definition: self.definition.with_token_format(TokenFormat::Current),
            reason: None,
            shapes,
            may_keep_rows: false,
        }
    }

    /// Whether a migration is still copying rows into it.
    pub(crate) fn is_unfinished_copy(&self) -> bool {
        self.status == GenerationStatus::Building
            && self.definition.token_format == TokenFormat::Converting
    }

    /// The id of the preparation that builds it, until its code is active.
    pub(crate) fn preparation(&self) -> Option<u64> {
        match self.status {
            GenerationStatus::Prepared(id) => Some(id),
            GenerationStatus::Building | GenerationStatus::Current | GenerationStatus::Old => None,
        }
    }

    pub(crate) fn is_prepared(&self) -> bool {
        self.preparation().is_some()
    }

    /// Whether readers see it, or will once it has caught up.
    pub fn is_active(&self) -> bool {
        matches!(self.status, GenerationStatus::Building | GenerationStatus::Current)
    }

    /// The text of the column `definition`.
    pub(super) fn encode(&self) -> serde_json::Result<String> {
        let mut stored: serde_json::Value = serde_json::from_str(&self.definition.encode()?)?;
        if let Some(shapes) = &self.shapes {
            stored["shapes"] = serde_json::to_value(shapes)?;
        }
        if self.may_keep_rows {
            stored["may_keep_rows"] = true.into();
        }
        if let Some(id) = self.preparation() {
            stored["prepared_by"] = id.into();
            stored["prepared_sink"] = stored["sink"].take();
            stored["sink"] = PREPARED_SINK.into();
        }
        Ok(stored.to_string())
    }
}

/// Parses a row of the catalog.
pub(super) fn read(cells: [Option<String>; 6]) -> Option<(EntityType, Generation)> {
    let [view, number, version, status, text, reason] = cells;
    let mut text = text?;
    let Additions { shapes, may_keep_rows, prepared_by, prepared_sink } =
        serde_json::from_str(&text).ok()?;
    if let Some(sink) = prepared_sink {
        let mut stored: serde_json::Value = serde_json::from_str(&text).ok()?;
        stored["sink"] = sink.into();
        text = stored.to_string();
    }
    let status = match status?.as_str() {
        "building" => prepared_by.map_or(GenerationStatus::Building, GenerationStatus::Prepared),
        "current" => GenerationStatus::Current,
        "old" => GenerationStatus::Old,
        _ => return None,
    };
    let generation = Generation {
        number: number?.parse().ok()?,
        version: version?,
        status,
        definition: Arc::new(Definition::stored(&text).ok()?),
        reason,
        shapes,
        may_keep_rows,
    };
    Some((EntityType::trusted(&view?), generation))
}

/// The newest of a view's generations, unless its build was abandoned or its code is not active.
pub(crate) fn newest(known: &[Generation]) -> Option<&Generation> {
    let active = known.iter().find(|it| it.is_active());
    active.or_else(|| known.iter().find(|it| !it.is_prepared()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_is_read_as_it_was_stored() {
        let definition = Definition::stored(r#"{"from":["a"],"totals":[{}]}"#).unwrap();
        let migrated = Shapes::from([("a".to_owned(), 2)]);
        for (status, shapes) in [
            (GenerationStatus::Current, None),
            (GenerationStatus::Building, Some(Shapes::new())),
            (GenerationStatus::Prepared(u64::MAX), Some(migrated)),
        ] {
            let generation = Generation {
                number: 3,
                version: "v".into(),
                status,
                definition: Arc::new(definition.clone()),
                reason: None,
                shapes,
                may_keep_rows: status == GenerationStatus::Building,
            };
            let text = generation.encode().unwrap();
            let names_sink = Definition::stored(&text).unwrap().sink == definition.sink;
            assert_eq!(names_sink, !generation.is_prepared(), "{text}");
            let cell = |text: &str| Some(text.to_owned());
            let cells = [cell("b"), cell("3"), cell("v"), cell(status.as_str()), Some(text), None];
            assert_eq!(read(cells), Some((EntityType::trusted("b"), generation)));
        }
    }
}
