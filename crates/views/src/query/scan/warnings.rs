//! Notes which types of values a scan meets in each virtual column, and warns about those that its
//! query cannot evaluate.

use super::compare::Comparison;
use super::condition::Condition;
use super::virtual_columns::{Computed, VirtualColumns};
use crate::collection::documents::{SECONDS_RANGE, is_in_seconds, typed};
use crate::collection::paths::Located;
use crate::definition::order::Comparable;
use crate::definition::value::{Kind, Value};
use crate::query::fields::{Fields, Source};
use crate::query::predicate::Check;
use crate::query::warning::{Cause, Warning};
use crate::rows::merge::Document;
use crate::sink::query::{Field, GroupQuery};

/// A set of types.
type Types = u8;

const NULL: Types = 1;
const BOOLEAN: Types = 2;
const NUMBER: Types = 4;
const TIME: Types = 8;
const STRING: Types = 16;
/// An object, or an array inside an array.
const OBJECT: Types = 32;
/// The field is an array, or inside one. The other types are then those of the elements.
const ARRAY: Types = 64;
/// A time that is probably in seconds.
const SECONDS: Types = 128;
const VALUES: Types = BOOLEAN | NUMBER | TIME | STRING | OBJECT;

fn type_of(value: &Value) -> Types {
    match Comparable::of(value) {
        Comparable::Null => NULL,
        Comparable::Boolean(_) => BOOLEAN,
        Comparable::Number(_) => NUMBER,
        Comparable::Time(_) => TIME,
        Comparable::Text(_) => STRING,
        Comparable::Composite(_) => OBJECT,
    }
}

/// The types in a list of operands, except null.
fn types_of_list(values: &[Value]) -> Types {
    values.iter().fold(0, |all, it| all | type_of(it)) & VALUES
}

fn type_of_json(kind: Kind, json: &str) -> Types {
    match json.as_bytes().first() {
        Some(b'{' | b'[') => OBJECT,
        Some(b'n') => NULL,
        _ if kind == Kind::Time && is_in_seconds(json) => TIME | SECONDS,
        _ if kind == Kind::Time && typed(kind, json).is_some() => TIME,
        _ if kind == Kind::Decimal && typed(kind, json).is_some() => NUMBER,
        Some(b'"') => STRING,
        Some(b't' | b'f') => BOOLEAN,
        _ => NUMBER,
    }
}

fn names(types: Types) -> String {
    let all = ["", "booleans", "numbers", "times", "strings", "objects", "arrays"];
    let present = all.into_iter().enumerate().skip(1).filter(|(bit, _)| types >> bit & 1 == 1);
    Vec::from_iter(present.map(|(_, name)| name)).join(" and ")
}

/// What the caller may have meant by the name of a field that does not exist.
fn hint(name: &str) -> &'static str {
    match name {
        "now" => "; to wait for earlier writes, use min=$now",
        "total" | "page" | "fields" => "; POST /v1/find has offset, total and fields",
        "loose" => "; loose is an option of the type's query export",
        _ if name.contains(':') => "; the periods are hour, day, week, month and year",
        _ => "",
    }
}

/// The types in each virtual column.
pub(super) struct Observed(Vec<Types>);

impl Observed {
    pub(super) fn new(fields: &Fields) -> Observed {
        Observed(vec![0; fields.paths().len()])
    }

    /// The set for each virtual column.
    pub(super) fn types(&self) -> &[Types] {
        &self.0
    }

    /// Adds the result of [`Observed::types`] for other rows.
    pub(super) fn merge(&mut self, other: &[Types]) {
        self.0.iter_mut().zip(other).for_each(|(own, other)| *own |= other);
    }

    /// Notes the values of a row. Returns the size of the arrays that it has examined.
    pub(super) fn add(
        &mut self,
        columns: &VirtualColumns<'_>,
        row: &Document,
        computed: &Computed<'_>,
    ) -> usize {
        let mut bytes = 0;
        for (at, (types, column)) in self.0.iter_mut().zip(columns.fields.paths()).enumerate() {
            *types |= match (&column.source, computed.located[at]) {
                (Source::Period(field, ..), _) => {
                    let milliseconds = match columns.value_of(*field, row, &computed.values) {
                        Value::Integer(number) => *number,
                        Value::Time(time) => time / 1000,
                        _ => 0,
                    };
                    if SECONDS_RANGE.contains(&milliseconds) { NULL | SECONDS } else { NULL }
                }
                (Source::Score, _) => NULL,
                (_, Located::Missing) => type_of(&computed.values[at]) & VALUES,
                (_, field @ Located::At(json, left)) if field.is_array() => {
                    bytes += json.len();
                    let each = field.flatten(&columns.steps[at]).into_iter();
                    let found = each.fold(0, |all, it| all | type_of_json(column.kind, it));
                    if found != 0 || left == 0 { found | ARRAY } else { 0 }
                }
                (_, field) => type_of_json(column.kind, field.json()),
            };
        }
        bytes
    }

    /// The warnings of a scan that has read at least one row. `order` has its sort fields.
    pub(super) fn warnings(
        &self,
        fields: &Fields,
        condition: &Condition,
        (order, groups): (&[Field], Option<&GroupQuery>),
    ) -> Vec<Warning> {
        let seen = |field| fields.virtual_position(field).map_or(0, |at| self.0[at]);
        let mut all = Vec::new();
        let mut warn = |field, types: Types, consequence: &str| {
            let message = |name: &str| format!("{name} has {}, {consequence}", names(types));
            let warning = || Warning::new(Cause::TypeMismatch, fields.name(field), message);
            all.extend((types != 0).then(warning));
        };
        condition.for_each_check(&mut |field, check| {
            if let Check::Equals(json) = check {
                let given = if json.starts_with('[') { ARRAY } else { OBJECT };
                let others = if seen(field) & given == 0 { seen(field) & VALUES } else { 0 };
                let consequence = format!("which cannot be compared with {}", names(given));
                warn(field, others, &consequence);
            }
            let has_text =
                seen(field) & (STRING | TIME) != 0 || fields.kind(field) == Kind::Decimal;
            if matches!(check, Check::Matches(_)) && !has_text {
                let consequence = "which no pattern matches";
                warn(field, seen(field) & VALUES, consequence);
            }
            let Check::Passes(comparisons) = check else { return };
            // A query may scan only those values of a typed field that do not fit its column.
            let has_seen_all = fields.kind(field) == Kind::Json || fields.is_of_states();
            for comparison in comparisons.iter().filter(|_| has_seen_all) {
                let (Comparison::OneOf(values) | Comparison::Beyond { bounds: values, .. }) =
                    comparison;
                let given = types_of_list(values);
                let is_range = matches!(comparison, Comparison::Beyond { .. });
                if given != 0 && (is_range || seen(field) & given == 0) {
                    let consequence = format!("which cannot be compared with {}", names(given));
                    warn(field, seen(field) & VALUES & !given, &consequence);
                } else if fields.is_of_states() {
                    // A job changes what it selects, so every value of a list must be comparable.
                    let absent = given & !seen(field);
                    let stored = if absent == 0 { 0 } else { seen(field) & VALUES };
                    let consequence = format!("which cannot be compared with {}", names(absent));
                    warn(field, stored, &consequence);
                }
            }
        });
        for field in order.iter().filter(|_| groups.is_none()) {
            let consequence = "which sort after all other values, and not by their elements";
            warn(*field, seen(*field) & ARRAY, consequence);
        }
        let first = fields.definition.columns.len();
        for (at, (column, types)) in fields.paths().iter().zip(&self.0).enumerate() {
            let (own, consequence) = match column.kind {
                Kind::Time => (TIME, "which cannot be read as times"),
                Kind::Decimal => (NUMBER, "which cannot be read as decimals"),
                _ => continue,
            };
            warn(Field::Column(first + at), types & VALUES & !own, consequence);
        }
        let in_seconds = fields.paths().iter().zip(&self.0).filter(|(_, it)| *it & SECONDS != 0);
        let message = |name: &str| {
            format!("{name} has numbers that are probably seconds: store times in milliseconds")
        };
        all.extend(in_seconds.map(|(it, _)| Warning::new(Cause::TypeMismatch, &it.name, message)));
        let unknown = fields.paths().iter().zip(&self.0).filter(|(_, types)| **types == 0);
        let message =
            |name: &str| format!("no scanned document has the field {name}{}", hint(name));
        all.extend(unknown.map(|(it, _)| Warning::new(Cause::UnknownField, &it.name, message)));
        all
    }
}
