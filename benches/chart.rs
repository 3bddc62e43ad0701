//! Draws `results/hot_entity.svg` from `results/hot_entity.jsonl`, the output of
//! `cargo bench --bench hot_entity -- --cqrs-es --json URL ...`.
//!
//! ```text
//! cargo bench --bench chart
//! ```

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

use serde::Deserialize;
use std::path::Path;

/// Every bar is measured with this many connections.
const CONNECTIONS: usize = 64;

/// The bars of each database: name of the load, label, and colour.
const BARS: [(&str, &str, &str); 3] = [
    ("one entity", "quokka", "#1f6feb"),
    ("SQL transaction", "SQL transaction", "#9aa4af"),
    ("cqrs-es", "cqrs-es", "#9aa4af"),
];

const WIDTH: usize = 820;
const ROW_HEIGHT: usize = 26;
const BAR_WIDTH_MAX: f64 = 250.0;

#[derive(Deserialize)]
struct Report {
    engine: String,
    results: Vec<Measurement>,
}

#[derive(Deserialize)]
struct Measurement {
    load: String,
    connections: usize,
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

impl Report {
    fn find(&self, load: &str) -> &Measurement {
        let found = self.results.iter().find(|m| m.load == load && m.connections == CONNECTIONS);
        found.unwrap_or_else(|| panic!("{} has no result for {load}", self.engine))
    }
}

fn main() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/results");
    let json = std::fs::read_to_string(directory.join("hot_entity.jsonl")).unwrap();
    let reports: Vec<Report> =
        json.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    std::fs::write(directory.join("hot_entity.svg"), chart(&reports)).unwrap();
}

fn chart(reports: &[Report]) -> String {
    let title = format!("Deposits to one account from {CONNECTIONS} connections");
    let mut elements = vec![text(20, 30, r#" font-size="16" font-weight="600""#, &title)];
    elements
        .extend(PANELS.iter().map(|panel| text(panel.x, 60, r##" fill="#59636e""##, panel.title)));
    let mut y = 60;
    for report in reports {
        y += ROW_HEIGHT + 6;
        elements.push(text(20, y, r#" font-weight="600""#, &report.engine));
        for (load, label, colour) in BARS {
            y += ROW_HEIGHT;
            elements.push(text(20, y, "", label));
            for panel in &PANELS {
                let all = reports.iter().flat_map(|report| BARS.map(|bar| report.find(bar.0)));
                let max = all.map(panel.value).fold(0.0, f64::max);
                elements.push(bar(panel.x, y, colour, (panel.value)(report.find(load)), max));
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
