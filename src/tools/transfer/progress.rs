//! How far an export or import is. Bars are drawn on terminals only.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

const OF_EVENTS: &str = "{msg} {wide_bar} {human_pos} of {human_len} events, {eta} left";
const OF_BYTES: &str = "{msg} {wide_bar} {bytes} of {total_bytes}";
const WITHOUT_END: &str = "{msg} {human_pos} events, {elapsed}";

/// Counts events, up to a number where that is known.
pub fn of_events(doing: &'static str, total: Option<u64>) -> anyhow::Result<ProgressBar> {
    match total {
        Some(total) => styled(ProgressBar::new(total), doing, OF_EVENTS),
        None => styled(ProgressBar::no_length(), doing, WITHOUT_END),
    }
}

pub fn of_bytes(doing: &'static str, total: u64) -> anyhow::Result<ProgressBar> {
    styled(ProgressBar::new(total), doing, OF_BYTES)
}

fn styled(bar: ProgressBar, doing: &'static str, template: &str) -> anyhow::Result<ProgressBar> {
    let bar = bar.with_style(ProgressStyle::with_template(template)?);
    Ok(bar.with_message(doing).with_finish(ProgressFinish::AndClear))
}
