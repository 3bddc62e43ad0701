//! What a view module declares: its source types, columns and indexes. The column types are in
//! [`super::definition::value`].

pub mod decimal;
pub(crate) mod order;
pub mod search;
pub mod spare;
pub(crate) mod sums;
pub(crate) mod time;
pub(crate) mod totals;
pub mod value;

use super::definition::search::TokenFormat;
use super::definition::value::Kind;
use quokka_core::{CollectTree, EntityType, spelling};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The longest name of a column.
pub(crate) const COLUMN_MAX: usize = 48;
/// The most columns.
const COLUMNS_MAX: usize = 100;
/// The most indexes.
pub(crate) const INDEXES_MAX: usize = 16;
/// The most columns in an index. Databases allow no more if all of them are strings.
pub(crate) const INDEX_COLUMNS_MAX: usize = 3;
/// The minimum similarity for suggesting a column in place of a misspelt name.
const SIMILARITY_MIN: f64 = 0.5;
/// The name of a row's key, as used alongside its columns.
pub const KEY: &str = "key";
/// The column of a generated view that has a bit for each column whose value does not fit, in
/// hexadecimal, or `null`. No path has this name, and it sorts last, so that it moves no other.
pub const UNFIT: &str = "~quokka_unfit.";
/// The built-in sink.
pub const DATABASE: &str = "database";

/// A set of columns, with a bit for each position.
pub(crate) type ColumnSet = u128;

/// Everything that a view module declares, except its function.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    /// The entity types whose events produce the rows.
    pub from: Vec<String>,
    /// Where the rows are stored.
    #[serde(default = "database")]
    pub sink: String,
    /// The columns of a row, excluding its key.
    #[serde(default)]
    pub columns: BTreeMap<String, Kind>,
    /// The indexes, each a list of columns.
    #[serde(default)]
    pub indexes: Vec<Vec<String>>,
    /// The columns for full-text search.
    #[serde(default)]
    pub search: Vec<String>,
    /// Whether search matches prefixes and ignores accents. Not serialized if unset, because the
    /// definition is hashed into the version of a Rust view.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loose: bool,
    /// Seconds after its last change until a row expires, for sinks that support expiry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u32>,
    /// Whether the response to a command waits until the view has applied its event.
    #[serde(default)]
    pub sync: bool,
    /// Whether queries that no index supports may scan all rows.
    #[serde(default)]
    pub scans: bool,
    /// The aggregates that are stored with the rows. See [`Definition::encode`].
    #[serde(default, skip_serializing)]
    pub totals: Vec<Total>,
    /// Whether the deletion of an entity is mapped like any other event, instead of removing what
    /// the entity has contributed. Like `map`, it is part of the code, and is not stored.
    #[serde(default, skip_serializing)]
    pub retain: bool,
    /// Whether the rows of a generated view leave the state empty, so that queries read it from the
    /// log. See [`Definition::encode`].
    #[serde(skip)]
    pub omits_states: bool,
    /// Whether the rows that `map` returns replace all earlier rows of the entity. It is part of
    /// the code, like `retain`.
    #[serde(default, skip_serializing)]
    pub replace: bool,
    /// Whether the view may be built without the events that retention has dropped. It is part of
    /// the code too.
    #[serde(default, skip_serializing)]
    pub partial: bool,
    /// The weights of search columns in a ranking. The default is 1.
    #[serde(skip)]
    pub weights: BTreeMap<String, u32>,
    /// The JSON columns of a generated view that hold the distinct elements of an array, with the
    /// type of those. An index with such a column has an entry for each element.
    #[serde(skip)]
    pub elements: BTreeMap<String, Kind>,
    /// The state of the stored search index. It is no part of the code.
    #[serde(skip)]
    pub token_format: TokenFormat,
    /// How many of the last indexes were added to the table after its creation. It is no part of
    /// the code.
    #[serde(skip)]
    pub added_indexes: usize,
    /// Whether a sink must write origins as before table format 9. It is not stored.
    #[serde(skip)]
    pub has_long_origins: bool,
}

/// A stored count, and sums, for each group of rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Total {
    /// The columns to group by.
    pub by: Vec<String>,
    /// The columns to sum.
    pub sum: Vec<String>,
}

/// The fields of a definition.
pub(crate) const FIELDS: [&str; 13] = [
    "from", "sink", "columns", "indexes", "search", "loose", "ttl", "sync", "scans", "totals",
    "retain", "replace", "partial",
];
/// The stored names of the built-in sink for a view with totals, for one that omits states, and for
/// one with indexes of elements.
const DATABASE_WITH_TOTALS: &str = "database with totals";
const DATABASE_WITHOUT_STATES: &str = "database without states";
const DATABASE_WITH_ARRAYS: &str = "database with arrays";
/// The stored sink of a view with decimals, whose columns are stored as strings. A node that knows
/// no decimals then skips this view, whereas an unknown type would make all views unreadable.
const WITH_DECIMALS: &str = "sink with decimals";
/// The stored sink of a generation that is [`TokenFormat::Converting`]. A node that cannot continue
/// the copy does not know this sink, and so does not build the generation from an incomplete log.
const UNFINISHED_COPY: &str = "unfinished copy of a search index";
/// The stored number of [`TokenFormat::Current`]. Format 1 has no number.
const TOKEN_FORMAT: u32 = 3;
/// That of [`TokenFormat::Previous`].
const PREVIOUS_TOKEN_FORMAT: u32 = 2;

/// What is stored in addition to the fields of a module.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Additions {
    weights: BTreeMap<String, u32>,
    elements: BTreeMap<String, Kind>,
    omits_states: bool,
    added_indexes: usize,
    tokenizer: u32,
    /// The actual sink of an unfinished copy.
    copy_sink: Option<String>,
    /// The actual sink of a view with decimals, and the columns that have them.
    decimal_sink: Option<String>,
    decimals: BTreeSet<String>,
}

fn database() -> String {
    DATABASE.into()
}

fn is_column_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    name.len() <= COLUMN_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(is_allowed)
        && name != KEY
}

/// The names that a view may refer to.
#[derive(Debug, Clone, Default)]
pub struct KnownNames {
    /// The entity types.
    pub types: BTreeSet<EntityType>,
    /// The configured sinks, excluding the database.
    pub sinks: BTreeSet<String>,
    /// The sinks that support expiry.
    pub caches: BTreeSet<String>,
}

/// An error message, with the tokens that locate it in the module's source.
type Fault<'d> = (Vec<&'d str>, String);

impl Definition {
    /// Parses a stored definition. Ignores unknown fields, which a newer version may have written.
    pub fn stored(text: &str) -> Result<Definition, serde_json::Error> {
        let mut members: serde_json::Map<String, serde_json::Value> = serde_json::from_str(text)?;
        members.retain(|name, _| FIELDS.contains(&name.as_str()));
        let mut definition: Definition = serde_json::from_value(members.into())?;
        let additions: Additions = serde_json::from_str(text)?;
        if let Some(sink) = additions.copy_sink {
            definition.sink = sink;
            definition.token_format = TokenFormat::Converting;
        } else if !definition.search.is_empty() && additions.tokenizer < TOKEN_FORMAT {
            definition.token_format = match additions.tokenizer {
                PREVIOUS_TOKEN_FORMAT => TokenFormat::Previous,
                _ => TokenFormat::Outdated,
            };
        }
        definition.weights = additions.weights;
        definition.elements = additions.elements;
        definition.added_indexes = additions.added_indexes;
        if let Some(sink) = additions.decimal_sink {
            definition.sink = sink;
        }
        for name in &additions.decimals {
            if let Some(kind) =
                definition.elements.get_mut(name).or(definition.columns.get_mut(name))
            {
                *kind = Kind::Decimal;
            }
        }
        definition.omits_states =
            additions.omits_states || definition.sink == DATABASE_WITHOUT_STATES;
        let is_marked = [DATABASE_WITH_TOTALS, DATABASE_WITHOUT_STATES, DATABASE_WITH_ARRAYS];
        if is_marked.contains(&definition.sink.as_str()) {
            definition.sink = DATABASE.into();
        }
        Ok(definition)
    }

    /// The form in which the catalog stores it.
    pub(crate) fn encode(&self) -> serde_json::Result<String> {
        let has_format = !self.search.is_empty() && self.token_format != TokenFormat::Outdated;
        let typed = self.columns.iter().chain(&self.elements);
        let decimals = Vec::from_iter(typed.filter(|it| *it.1 == Kind::Decimal).map(|it| it.0));
        let sink = match () {
            () if !self.elements.is_empty() => DATABASE_WITH_ARRAYS,
            () if self.omits_states => DATABASE_WITHOUT_STATES,
            () if !self.totals.is_empty() => DATABASE_WITH_TOTALS,
            () if has_format || !self.weights.is_empty() || !decimals.is_empty() => &self.sink,
            () if self.added_indexes > 0 => &self.sink,
            () => return serde_json::to_string(self),
        };
        let mut stored = serde_json::to_value(self)?;
        stored["sink"] = sink.into();
        stored["totals"] = serde_json::to_value(&self.totals)?;
        stored["weights"] = serde_json::to_value(&self.weights)?;
        stored["elements"] = serde_json::to_value(&self.elements)?;
        stored["omits_states"] = self.omits_states.into();
        if self.added_indexes > 0 {
            stored["added_indexes"] = self.added_indexes.into();
        }
        if has_format {
            let is_previous = self.token_format == TokenFormat::Previous;
            let format = if is_previous { PREVIOUS_TOKEN_FORMAT } else { TOKEN_FORMAT };
            stored["tokenizer"] = format.into();
        }
        for name in &decimals {
            let member = if self.elements.contains_key(*name) { "elements" } else { "columns" };
            stored[member][name.as_str()] = serde_json::to_value(Kind::String)?;
        }
        if !decimals.is_empty() {
            stored["decimals"] = serde_json::to_value(&decimals)?;
            stored["decimal_sink"] = sink.into();
            stored["sink"] = WITH_DECIMALS.into();
        }
        if self.token_format == TokenFormat::Converting {
            stored["copy_sink"] = sink.into();
            stored["sink"] = UNFINISHED_COPY.into();
        }
        Ok(stored.to_string())
    }

    /// The same definition, for a generation whose tokens are in this state.
    pub(crate) fn with_token_format(&self, token_format: TokenFormat) -> Arc<Definition> {
        Arc::new(Definition { token_format, ..self.clone() })
    }

    /// The text that is hashed into the version of a view without source files. If it changes for
    /// an existing definition, that view is rebuilt.
    pub(crate) fn fingerprint(&self) -> String {
        // Serializing these cannot fail.
        let mut text = serde_json::to_string(&self.as_hashed()).unwrap_or_default();
        if self.omits_states {
            text += DATABASE_WITHOUT_STATES;
        }
        if self.replace || !self.weights.is_empty() || !self.elements.is_empty() {
            let options = (self.replace, &self.weights, &self.elements);
            text += &serde_json::to_string(&options).unwrap_or_default();
        }
        if self.partial {
            text += "partial";
        }
        if self.totals.is_empty() && !self.retain {
            return text;
        }
        let totals = serde_json::to_string(&self.totals).unwrap_or_default();
        format!(r#"{text}{{"totals":{totals},"retain":{}}}"#, self.retain)
    }

    /// Whether both store their rows in the same way, whatever their totals and spare columns.
    pub(crate) fn has_same_rows(&self, other: &Definition) -> bool {
        let rows = |it: &Definition| Definition {
            totals: Vec::new(),
            retain: false,
            replace: false,
            partial: false,
            ..it.without_spare_columns()
        };
        rows(self) == rows(other)
    }

    /// Validates the definition, and returns all errors.
    pub(crate) fn faults(&self, known: &KnownNames) -> Vec<Fault<'_>> {
        let mut faults = self.reference_faults(known);
        for name in self.columns.keys().filter(|name| !is_column_name(name)) {
            let message = format!(
                "the column {name:?} has an invalid name: use 1 to {COLUMN_MAX} characters of \
                 a-z, 0-9 and _, starting with a letter, and not {KEY}"
            );
            faults.push((vec!["columns", name], message));
        }
        faults.extend(self.layout_faults());
        faults
    }

    /// Validates the number of columns, the indexes, the search and the totals.
    pub(crate) fn layout_faults(&self) -> Vec<Fault<'_>> {
        let mut faults = Vec::new();
        if self.columns.len() > COLUMNS_MAX || self.indexes.len() > INDEXES_MAX {
            faults.push((
                vec!["columns"],
                format!("a view can have at most {COLUMNS_MAX} columns and {INDEXES_MAX} indexes"),
            ));
        }
        faults.extend(self.index_faults());
        for name in self.search.iter().filter(|name| self.columns.get(*name) != Some(&Kind::String))
        {
            faults.push((
                vec!["search", name],
                format!("search names {name:?}, which is not a string column"),
            ));
        }
        if self.loose && self.search.is_empty() {
            faults.push((vec!["loose"], "loose requires at least one column in search".into()));
        }
        faults.extend(self.total_faults());
        faults
    }

    /// Validates the entity types and the sink.
    fn reference_faults(&self, known: &KnownNames) -> Vec<Fault<'_>> {
        let mut faults = Vec::new();
        if self.from.is_empty() {
            faults.push((vec!["from"], "from must name at least one entity type".into()));
        }
        for name in self.from.iter().filter(|name| !known.types.contains(name.as_str())) {
            let types = known.types.iter().map(EntityType::as_str).collect::<Vec<_>>().join(", ");
            faults.push((
                vec!["from", name],
                format!("there is no entity type {name:?}; there are: {types}"),
            ));
        }
        if self.sink != DATABASE && !known.sinks.contains(&self.sink) {
            let sinks = std::iter::once(DATABASE)
                .chain(known.sinks.iter().map(String::as_str))
                .collect::<Vec<_>>()
                .join(", ");
            faults.push((
                vec!["sink", &self.sink],
                format!(
                    "there is no sink {:?} in the configuration; there are: {sinks}",
                    self.sink
                ),
            ));
        }
        if self.ttl.is_some_and(|ttl| ttl == 0 || !known.caches.contains(&self.sink)) {
            faults.push((
                vec!["ttl"],
                "ttl must be a positive number of seconds, and is only for sinks of kind redis"
                    .into(),
            ));
        }
        faults
    }

    fn index_faults(&self) -> Vec<Fault<'_>> {
        let mut faults = Vec::new();
        for index in &self.indexes {
            let columns: BTreeSet<&String> = index.iter().collect_tree();
            if index.is_empty() || index.len() > INDEX_COLUMNS_MAX || columns.len() < index.len() {
                faults.push((
                    vec!["indexes"],
                    format!(
                        "the index {index:?} must have 1 to {INDEX_COLUMNS_MAX} distinct columns"
                    ),
                ));
            }
            if columns.iter().filter(|name| self.elements.contains_key(**name)).count() > 1 {
                let message = format!("the index {index:?} can have only one array");
                faults.push((vec!["indexes"], message));
            }
            for name in columns {
                let message = match self.elements.get(name).or(self.columns.get(name)) {
                    None => format!(
                        "the index {index:?} names the column {name:?}, which does not exist"
                    ),
                    Some(Kind::Json) => {
                        format!("the column {name:?} is json, which cannot be indexed")
                    }
                    Some(_) => continue,
                };
                faults.push((vec!["indexes", name], message));
            }
        }
        faults
    }

    /// Whether an entity type is a source of the view.
    pub fn is_from(&self, entity_type: &EntityType) -> bool {
        self.from.iter().any(|name| name == entity_type.as_str())
    }

    /// The position and type of a column.
    pub fn column(&self, name: &str) -> Option<(usize, Kind)> {
        self.columns
            .iter()
            .enumerate()
            .find(|(_, (column, _))| *column == name)
            .map(|(at, (_, kind))| (at, *kind))
    }

    /// The error message for an unknown column, with a suggestion if one is similar.
    pub fn no_column(&self, name: &str) -> String {
        match spelling::nearest(name, self.columns.keys().map(String::as_str), SIMILARITY_MIN) {
            Some(nearest) => {
                format!("the view has no column {name:?}; did you mean {nearest:?}?")
            }
            None => format!("the view has no column {name:?}"),
        }
    }

    /// The type of the elements in the column at this position, if it holds those of an array.
    pub(crate) fn element_kind(&self, column: usize) -> Option<Kind> {
        if self.elements.is_empty() {
            return None;
        }
        self.elements.get(self.columns.keys().nth(column)?).copied()
    }

    /// The position of the array column of an index, if it has one.
    pub(crate) fn array_of(&self, index: &[String]) -> Option<usize> {
        Some(self.column(index.iter().find(|name| self.elements.contains_key(*name))?)?.0)
    }

    /// Whether a column holds strings of any length.
    pub(crate) fn may_be_long(&self, column: &str) -> bool {
        self.columns.get(column) == Some(&Kind::String) && !self.is_bounded(column)
    }

    /// Whether the strings of a column have a length limit.
    pub(crate) fn is_bounded(&self, column: &str) -> bool {
        self.is_indexed(column) || self.is_grouped(column) || spare::is_spare(column)
    }

    /// Whether a column is part of an index.
    pub fn is_indexed(&self, column: &str) -> bool {
        self.indexes.iter().flatten().any(|indexed| indexed == column)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_bounds_its_strings_and_keeps_its_version_without_their_indexes() {
        let with = |indexes: serde_json::Value| {
            let columns = serde_json::json!({"a": "string", "b": "string", "n": "integer"});
            let totals = serde_json::json!([{"by": ["a", "n"]}, {"by": ["b", "a"]}]);
            let stored = serde_json::json!({
                "from": [], "columns": columns, "totals": totals, "indexes": indexes,
            });
            Definition::stored(&stored.to_string()).unwrap()
        };
        let declared = with(serde_json::json!([["n"], [UNFIT]]));
        assert!(declared.is_bounded("a") && !declared.may_be_long("b"));
        let indexed = with(serde_json::json!([["n"], ["a"], ["b"], [UNFIT]]));
        assert!(declared.fingerprint().starts_with(&serde_json::to_string(&indexed).unwrap()));
    }

    #[test]
    fn definitions_of_later_versions_can_be_read() {
        let text = r#"{"from":["a"],"loose":true,"ttl":5,"of_tomorrow":{"x":1}}"#;
        let read = Definition::stored(text).unwrap();
        assert!(read.loose && read.ttl == Some(5));
        let written: serde_json::Value = serde_json::to_value(&read).unwrap();
        let members = written.as_object().unwrap().keys().map(String::as_str);
        let members =
            BTreeSet::from_iter(members.chain(["totals", "retain", "replace", "partial"]));
        assert_eq!(members, BTreeSet::from(FIELDS), "every field is kept");
        assert!(serde_json::from_str::<Definition>(text).is_err(), "invalid in a module");
    }

    /// Other text would rebuild views.
    #[test]
    fn stored_and_hashed_forms_never_change() {
        let plain = concat!(
            r#"{"from":["a"],"sink":"database","columns":{},"indexes":[],"search":[],"#,
            r#""sync":false,"scans":false}"#
        );
        let mut definition: Definition = serde_json::from_str(plain).unwrap();
        assert_eq!([definition.encode().unwrap(), definition.fingerprint()], [plain; 2]);
        definition.retain = true;
        assert_eq!(definition.encode().unwrap(), plain);
        assert_eq!(definition.fingerprint(), format!(r#"{plain}{{"totals":[],"retain":true}}"#));
        definition.retain = false;
        definition.totals = vec![Total { by: Vec::new(), sum: vec!["n".into()] }];
        let options = r#"{"totals":[{"by":[],"sum":["n"]}],"retain":false}"#;
        assert_eq!(definition.fingerprint(), format!("{plain}{options}"));
        let stored = definition.encode().unwrap();
        assert!(stored.contains(r#""sink":"database with totals""#), "{stored}");
        assert_eq!(Definition::stored(&stored).unwrap(), definition);
        definition.omits_states = true;
        assert_eq!(definition.fingerprint(), format!("{plain}database without states{options}"));
        let stored = definition.encode().unwrap();
        assert!(stored.contains(r#""sink":"database without states""#), "{stored}");
        assert_eq!(Definition::stored(&stored).unwrap(), definition);
        definition.elements.insert("tags[]".into(), Kind::String);
        definition.weights.insert("name".into(), 3);
        let added = r#"[false,{"name":3},{"tags[]":"string"}]"#;
        let hashed = format!("{plain}database without states{added}{options}");
        assert_eq!(definition.fingerprint(), hashed);
        let stored = definition.encode().unwrap();
        assert!(stored.contains(r#""sink":"database with arrays""#), "{stored}");
        assert_eq!(Definition::stored(&stored).unwrap(), definition);
    }

    #[test]
    fn decimals_are_stored_so_that_any_node_can_read_the_catalog() {
        let columns = r#"{"a":"decimal","b[]":"json","c":"string"}"#;
        for options in [r#""sink":"cache""#, r#""elements":{"b[]":"decimal"},"search":["c"]"#] {
            let text = format!(r#"{{"from":["a"],"columns":{columns},{options}}}"#);
            let definition = Definition::stored(&text).unwrap();
            for format in [definition.token_format, TokenFormat::Converting] {
                let definition = definition.with_token_format(format);
                let stored = definition.encode().unwrap();
                assert!(!stored.contains(r#":"decimal""#), "{stored}");
                assert_eq!(Definition::stored(&stored).unwrap(), *definition);
            }
        }
    }

    #[test]
    fn the_token_format_is_stored_but_not_hashed() {
        let outdated = Definition::stored(r#"{"from":["a"],"search":["name"]}"#).unwrap();
        assert_eq!(outdated.token_format, TokenFormat::Outdated);
        for format in [
            TokenFormat::Current,
            TokenFormat::Previous,
            TokenFormat::Outdated,
            TokenFormat::Converting,
        ] {
            let definition = outdated.with_token_format(format);
            assert_eq!(definition.fingerprint(), outdated.fingerprint());
            let stored = definition.encode().unwrap();
            assert_eq!(Definition::stored(&stored).unwrap(), *definition);
            let names_sink = stored.contains(r#""sink":"database""#);
            assert_eq!(names_sink, format != TokenFormat::Converting, "{stored}");
        }
    }

    #[test]
    fn definitions_are_checked() {
        let known = KnownNames {
            types: ["a", "account"].map(EntityType::trusted).into(),
            ..KnownNames::default()
        };
        for (text, expected) in [
            (
                r#"{"from":["account"],"columns":{"owner":"string","balance":"integer"},"indexes":[["owner","balance"]],"search":["owner"]}"#,
                "",
            ),
            (r#"{"from":[]}"#, "from must name at least one entity type"),
            (r#"{"from":["b"]}"#, "no entity type \"b\"; there are: a, account"),
            (r#"{"from":["a"],"sink":"file"}"#, "there is no sink \"file\""),
            (r#"{"from":["a"],"ttl":5}"#, "only for sinks of kind redis"),
            (r#"{"from":["a"],"columns":{"key":"string"}}"#, "the column \"key\""),
            (r#"{"from":["a"],"columns":{"_x":"string"}}"#, "the column \"_x\""),
            (
                r#"{"from":["a"],"columns":{"x":"string"},"indexes":[["y"]]}"#,
                "which does not exist",
            ),
            (r#"{"from":["a"],"columns":{"x":"json"},"indexes":[["x"]]}"#, "is json"),
            (r#"{"from":["a"],"columns":{"x":"time"},"indexes":[["x","x"]]}"#, "distinct columns"),
            (r#"{"from":["a"],"loose":true}"#, "at least one column in search"),
            (r#"{"from":["a"],"columns":{"x":"time"},"search":["x"]}"#, "not a string column"),
        ] {
            let definition: Definition = serde_json::from_str(text).unwrap();
            let found = definition
                .faults(&known)
                .into_iter()
                .map(|(_, message)| message)
                .collect::<Vec<_>>()
                .join("; ");
            assert!(
                if expected.is_empty() { found.is_empty() } else { found.contains(expected) },
                "{text}: {found}"
            );
        }
        serde_json::from_str::<Definition>(r#"{"from":["a"],"colums":{}}"#).unwrap_err();
    }

    #[test]
    fn unset_options_do_not_change_the_view_version() {
        let definition: Definition = serde_json::from_str(r#"{"from":["a"]}"#).unwrap();
        assert_eq!(
            serde_json::to_string(&definition).unwrap(),
            r#"{"from":["a"],"sink":"database","columns":{},"indexes":[],"search":[],"sync":false,"scans":false}"#
        );
    }
}
