//! What the queries of views and of entity types have in common.

use super::operation::Operation;
use crate::model::Type;
use crate::queryable::{Columns, Fields, PARAMETERS, unambiguous};
use quokka_views::collection::documents::COMMITTED_AT;
use serde_json::{Value, json};

/// The kind of a field whose values may have several types.
const ANY: &str = "any";

/// Adds the parameters of a query with filters for these names and kinds, and the responses other
/// than JSON.
pub(super) fn queried<'k>(
    operation: Operation,
    fields: impl Iterator<Item = (String, &'k str)>,
) -> Operation {
    let operation = operation.parameters(&["Limit", "Cursor"]).parameters(&[
        "ViewOrder",
        "Words",
        "By",
        "Count",
        "Sum",
        "Avg",
        "MinOfQuery",
        "Max",
        "Wait",
    ]);
    let operation = fields.flat_map(comparisons).fold(operation, Operation::parameter);
    operation.streams().returns_as("text/csv", json!({"type": "string"})).problems(&[504])
}

/// The names and kinds of the known fields of a type.
pub(super) fn kinds<'c>(state: Option<&Value>, columns: &'c Columns) -> Vec<(String, &'c str)> {
    let of_option = |option: &Type| match option {
        Type::Text | Type::Literal(_) => "string",
        Type::Integer | Type::Int64 | Type::Uint64 => "integer",
        Type::Number => "number",
        Type::Boolean => "boolean",
        _ => ANY,
    };
    let kind = |(name, holds): (String, Type)| {
        let kinds = holds.options().iter().map(of_option);
        let common = kinds.reduce(|one, other| if one == other { one } else { ANY });
        let declared = if name == COMMITTED_AT { "time" } else { common.unwrap_or(ANY) };
        (unambiguous(&name), columns.get(&name).map_or(declared, String::as_str))
    };
    Fields::new(state, columns).types.into_iter().map(kind).collect()
}

/// The parameters that filter by a column.
fn comparisons((column, kind): (String, &str)) -> Vec<Value> {
    let value = match kind {
        "integer" => json!({"type": "integer", "format": "int64"}),
        "time" => json!({"type": "string", "format": "date-time"}),
        ANY => json!({"type": "string"}),
        kind => json!({"type": kind}),
    };
    let parameter = |comparison: &str, schema: &Value| {
        let name = format!("{column}{comparison}");
        json!({"name": name, "in": "query", "schema": schema})
    };
    let equal = if PARAMETERS.contains(&column.as_str()) { "[eq]" } else { "" };
    let mut all =
        Vec::from([equal, "[gt]", "[gte]", "[lt]", "[lte]"].map(|it| parameter(it, &value)));
    let listed = json!({"type": "string", "description": "Comma-separated values"});
    let null = json!({"type": "string", "enum": ["null"]});
    all.extend([parameter("[in]", &listed), parameter("[all]", &listed), parameter("[is]", &null)]);
    all.extend(["string", ANY].contains(&kind).then(|| parameter("[prefix]", &value)));
    let excluded = json!({"type": "array", "items": value, "maxItems": 50});
    all.extend([parameter("[ne]", &excluded), parameter("[not]", &null)]);
    all
}
