//! Draws `results/hot_entity.svg` from the first table of `README.md`.
//!
//! ```text
//! cargo bench --bench chart
//! ```

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

use std::path::Path;

/// Every bar is measured with this many connections.
const CONNECTIONS: usize = 64;

/// The databases, and the table column at which their figures start.
const DATABASES: [(&str, usize); 2] = [("MySQL 9.7", 2), ("MariaDB 10.11", 5)];

/// The bars of each database: name of the load, label, and colour.
const BARS: [(&str, &str, &str); 3] = [
    ("one entity", "quokka", "#1f6feb"),
    ("SQL transaction", "SQL transaction", "#9aa4af"),
    ("cqrs-es", "cqrs-es", "#9aa4af"),
];

const WIDTH: usize = 820;
const ROW_HEIGHT: usize = 26;
const BAR_WIDTH_MAX: f64 = 250.0;

struct Measurement {
    per_second: f64,
    p99_ms: f64,
}

/// One column of bars, with a linear scale.
struct Panel {
    title: &'static str,
    x: usize,
    value: fn(&Measurement) -> f64,
}

const PANELS: [Panel; 2] = [
    Panel { title: "Commands per second (higher is better)", x: 150, value: |m| m.per_second },
    Panel { title: "p99 latency in ms (lower is better)", x: 490, value: |m| m.p99_ms },
];

/// Reads one database's figures for a load from the table.
fn measurement(load: &str, column: usize) -> Measurement {
    let start = format!("| {load} | {CONNECTIONS} |");
    let row = include_str!("README.md").lines().find(|line| line.starts_with(&start));
    let row = row.unwrap_or_else(|| panic!("README.md has no row {start}"));
    let cells: Vec<&str> = row.split('|').skip(1).map(str::trim).collect();
    let number = |at: usize| cells[at].replace(',', "").parse().unwrap();
    Measurement { per_second: number(column), p99_ms: number(column + 2) }
}

fn main() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/results/hot_entity.svg");
    std::fs::write(file, chart()).unwrap();
}

#[test]
fn the_committed_chart_matches_the_table() {
    let committed = include_str!("results/hot_entity.svg");
    assert!(chart() == committed, "run `cargo bench --bench chart`, and check the picture");
}

fn chart() -> String {
    let all = DATABASES.map(|(_, column)| BARS.map(|(load, ..)| measurement(load, column)));
    let title = format!("Deposits to one account from {CONNECTIONS} connections");
    let mut elements = vec![text(20, 30, r#" font-size="16" font-weight="600""#, &title)];
    elements
        .extend(PANELS.iter().map(|panel| text(panel.x, 60, r##" fill="#59636e""##, panel.title)));
    let mut y = 60;
    for ((database, _), measurements) in DATABASES.iter().zip(&all) {
        y += ROW_HEIGHT + 6;
        elements.push(text(20, y, r#" font-weight="600""#, database));
        for ((_, label, colour), measurement) in BARS.iter().zip(measurements) {
            y += ROW_HEIGHT;
            elements.push(text(20, y, "", label));
            for panel in &PANELS {
                let max = all.iter().flatten().map(panel.value).fold(0.0, f64::max);
                elements.push(bar(panel.x, y, colour, (panel.value)(measurement), max));
            }
        }
    }
    let height = y + ROW_HEIGHT;
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" role="img"
 font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">
<title>{title}</title>
<rect width="100%" height="100%" fill="#fff"/>
{}
</svg>
"##,
        elements.join("\n")
    )
}

fn bar(x: usize, y: usize, colour: &str, value: f64, max: f64) -> String {
    let width = (value / max * BAR_WIDTH_MAX).ceil() as usize;
    let label = text(x + width + 6, y, "", &with_separator(value.round() as u64));
    format!(r#"<rect x="{x}" y="{}" width="{width}" height="18" fill="{colour}"/>{label}"#, y - 14)
}

fn text(x: usize, y: usize, attributes: &str, content: &str) -> String {
    format!(r#"<text x="{x}" y="{y}"{attributes}>{content}</text>"#)
}

fn with_separator(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", with_separator(number / 1000), number % 1000),
    }
}
