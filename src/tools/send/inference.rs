//! Finds the types of columns that have none in the schema. A column gets a type other than
//! `string` only if all its cells have it, and none would lose a digit.

use super::columns::{Column, read_as};
use super::file::{Record, Records};
use super::screen::{GROUPED, pattern};
use super::table::{Cell, Header};
use anyhow::{bail, ensure};
use regex::Regex;
use serde_json::{Number, Value};
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// No plus sign or leading zero, as phone numbers and codes have, and not `12e34`, which may be
/// hexadecimal. A large `E+` is left to `screen`, which recognizes a rounded id.
static NUMBER: LazyLock<Regex> = LazyLock::new(|| {
    let (whole, exponent) = ("(0|[1-9][0-9]*)", r"(e[+-][0-9]+|E-[0-9]+|E\+0?[0-9])");
    pattern(&format!(
        r"^-?(({whole}|({whole},|{whole}?\.)[0-9]+){exponent}?|[1-9]([.,][0-9]+)?e[0-9]+)$"
    ))
});

/// How spreadsheets display a number or its absence: `$1,200`, `(3)`, `3-`, `−3`, `5%`, `n/a`.
static FORMATTED: LazyLock<Regex> = LazyLock::new(|| {
    let (n, unit) = (r"\d[\d.,\s]*", r"[\p{Sc}%]\s?");
    let amount = format!("({unit})?-?{n}({unit})?");
    let signed = format!(r"\({amount}\)|{amount}-|−{amount}");
    let absent = "(?i:n/?a|nan|none|-?inf(inity)?|-)";
    pattern(&format!("^(-?{unit}-?{n}|-?{n}{unit}|{signed}|[-－]?[０-９．，]+|{absent})$"))
});

fn type_of(text: &str) -> &'static str {
    let name = match text.as_bytes().first() {
        Some(b't' | b'T' | b'f' | b'F') => "boolean",
        Some(b'[') => "array",
        Some(b'{') => "object",
        _ if NUMBER.is_match(text) => "number",
        _ => "string",
    };
    match read_as(name, text) {
        Some(Value::Number(number)) if is_rounded(&number, text) => "string",
        Some(_) => name,
        None => "string",
    }
}

/// Many programs print a float with 17 digits instead of the fewest that identify it.
fn is_rounded(number: &Number, text: &str) -> bool {
    let long = || format!("{:.16e}", number.as_f64().unwrap_or_default());
    digits(&number.to_string()) != digits(text) && digits(&long()) != digits(text)
}

/// The significant digits of a number.
fn digits(text: &str) -> String {
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.', ','], "").trim_matches('0').to_owned()
}

/// The value that a cell would have if its column had no other.
pub(super) fn read_alone(cell: &str) -> Option<Value> {
    let text = cell.trim();
    (!cell.is_empty()).then(|| read_as(type_of(text), text).unwrap_or_else(|| cell.into()))
}

/// What the cells of a column have in common.
#[derive(Clone, Default)]
struct Evidence {
    common: Option<&'static str>,
    first_line: Option<u64>,
    /// The types in the unedited rows of an export.
    exported: BTreeSet<&'static str>,
    /// The first cell such as `1,5` or `1 234` that may be text, and its line.
    doubtful: Option<(u64, String)>,
}

impl Evidence {
    fn add(&mut self, line: u64, cell: &Cell, delimiter: char, has_unquoted: bool) {
        let text = cell.text.trim();
        let is_marked = cell.is_quoted && has_unquoted && !text.contains(delimiter);
        let (own, is_doubtful) = match type_of(text) {
            own @ ("array" | "object") => (own, false),
            _ if is_marked => ("string", false),
            "string" if GROUPED.is_match(text) || FORMATTED.is_match(text) => ("number", true),
            own => (own, own == "number" && text.contains(delimiter)),
        };
        self.first_line.get_or_insert(line);
        if is_doubtful {
            self.doubtful.get_or_insert_with(|| (line, text.to_owned()));
        }
        self.common = Some(if self.common.is_none_or(|it| it == own) { own } else { "string" });
    }
}

/// Reads the whole file, and sets the type of each inferred column that has a value.
pub(super) fn infer(
    mut records: Records,
    header: &Header,
    columns: &mut [Option<Column>],
) -> anyhow::Result<()> {
    let mut all = vec![Evidence::default(); columns.len()];
    while let Some((line, Record::Cells(cells))) = records.next()? {
        if header.is_exact(&cells) {
            for (evidence, cell) in all.iter_mut().zip(&cells).filter(|it| !it.1.is_blank()) {
                let is_text = cell.is_quoted && !cell.text.starts_with(['[', '{']);
                evidence.exported.insert(if is_text { "string" } else { type_of(&cell.text) });
            }
            continue;
        }
        // Quotes mark a string only if the program does not quote everything.
        let has_unquoted = cells.iter().any(|cell| !cell.is_quoted && !cell.is_blank());
        for (evidence, cell) in all.iter_mut().zip(&cells) {
            if evidence.common != Some("string") && !cell.is_blank() {
                evidence.add(line, cell, header.delimiter, has_unquoted);
            }
        }
    }
    for ((column, name), evidence) in columns.iter_mut().zip(&header.names).zip(all) {
        let Some(column) = column.as_mut().filter(|column| column.is_inferred()) else { continue };
        if let Some(line) = evidence.first_line.filter(|_| !evidence.exported.is_empty()) {
            ensure!(
                evidence.exported.len() == 1,
                "line {line}: column {name:?} has several types, so that of this edited row is \
                 unknown; write and quote the row like the exported ones, or send it separately"
            );
            column.types.extend(evidence.exported.into_iter().map(str::to_owned));
            continue;
        }
        if let (Some("number"), Some((line, text))) = (evidence.common, evidence.doubtful) {
            bail!(
                "line {line}: column {name:?}: {text:?} may be a number or text; write plain \
                 numbers, or rename the column to {name}:number or {name}:string"
            );
        }
        column.types.extend(evidence.common.map(str::to_owned));
    }
    Ok(())
}
