//! Human-readable output: lines on standard output, and progress bars on standard error.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::Serialize;
use std::fmt::Display;
use std::io::{ErrorKind, Write};
use std::time::Duration;

/// How often a subcommand polls for progress.
pub(crate) const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// Prints a line. It is not an error if the reader has exited, as `head` does.
pub(crate) fn print(text: impl Display) -> anyhow::Result<()> {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Prints a line and ignores errors.
pub(crate) fn say(text: impl Display) {
    let _ = print(text);
}

/// Prints a server's response as JSON if `--json` was given, and otherwise the text.
pub(crate) fn print_response(
    as_json: bool,
    response: &impl Serialize,
    text: impl Display,
) -> anyhow::Result<()> {
    print(if as_json { serde_json::to_string(response)? } else { text.to_string() }.trim_end())
}

/// `1 test`, `2 tests`.
pub(crate) fn counted(count: impl Display, noun: &str) -> String {
    if count.to_string() == "1" { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

/// Shows the elapsed time, then a bar (a spinner if there is no total), then `details`, which is an
/// `indicatif` template. It is drawn only on a terminal, and is cleared when it is dropped.
pub(crate) fn progress_bar(total: Option<u64>, details: &str) -> ProgressBar {
    let gauge = if total.is_some() { "{bar:30}" } else { "{spinner}" };
    let style = ProgressStyle::with_template(&format!("{{elapsed}} {gauge} {details}"));
    debug_assert!(style.is_ok(), "invalid template: {details}");
    ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr())
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
