//! The operations of a view: queries, and reads of rows by key.

use super::components::list;
use super::operation::Draft;
use crate::declared::document_schema;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Query parameters that do not filter by the column of the same name.
const RESERVED: [&str; 11] =
    ["limit", "cursor", "wait", "q", "min", "count", "order", "by", "sum", "avg", "max"];

/// Adds both operations of a view.
pub fn add(draft: &mut Draft<'_>, name: &str, columns: &BTreeMap<String, String>) {
    draft.add(&format!("GET /v1/views/{name}"), &format!("query_{name}"), |it, parts| {
        let mut with_key = document_schema(columns);
        with_key["properties"]["key"] = json!({"type": "string"});
        with_key["required"] = columns.keys().map(String::as_str).chain(["key"]).collect();
        let row = parts.add(&format!("{name} view row"), with_key);
        let page = parts.refined("ViewPage", [("documents", list(row))]);
        let compared = columns.iter().map(|(column, kind)| (column.as_str(), kind.as_str()));
        let it = it
            .about("views", &format!("Query, count and aggregate rows of `{name}`"))
            .with("description", "A query may fail if no index of the view supports it.")
            .parameters(&["Limit", "Cursor", "ViewOrder", "Words", "By", "Count", "Sum", "Avg"])
            .parameters(&["MinOfQuery", "Max", "Wait"]);
        compared
            .chain([("key", "string")])
            .flat_map(comparisons)
            .fold(it, |it, parameter| it.parameter(parameter))
            .answers(parts.add(&format!("{name} view page"), page))
            .streams()
            .problems(&[404, 504])
    });
    let route = format!("GET /v1/views/{name}/{{key}}");
    draft.add(&route, &format!("get_{name}_document"), |it, parts| {
        let columns = parts.add(&format!("{name} view columns"), document_schema(columns));
        let document = parts.refined("ViewDocument", [("document", columns)]);
        it.about("views", &format!("Read a row of `{name}`"))
            .parameters(&["Key", "Min", "Wait"])
            .answers(parts.add(&format!("{name} view document"), document))
            .streams()
            .problems(&[404, 504])
    });
}

/// The parameters that filter by a column.
fn comparisons((column, kind): (&str, &str)) -> Vec<Value> {
    let value = match kind {
        "json" => return Vec::new(),
        "integer" => json!({"type": "integer", "format": "int64"}),
        "time" => json!({"type": "string", "format": "date-time"}),
        kind => json!({"type": kind}),
    };
    let parameter = |comparison: &str, schema: &Value| json!({"name": format!("{column}{comparison}"), "in": "query", "schema": schema});
    let equal = if RESERVED.contains(&column) { "[eq]" } else { "" };
    let mut all =
        Vec::from([equal, "[gt]", "[gte]", "[lt]", "[lte]"].map(|it| parameter(it, &value)));
    all.push(parameter(
        "[in]",
        &json!({"type": "string", "description": "Comma-separated values"}),
    ));
    all.push(parameter("[is]", &json!({"type": "string", "enum": ["null"]})));
    all.extend((kind == "string").then(|| parameter("[prefix]", &value)));
    all
}
