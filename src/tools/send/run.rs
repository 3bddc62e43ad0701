//! Reads a file twice: first to validate all of it, then to send it in parts.

use super::deliver::{Courier, Outcome};
use super::described::Described;
use super::file::Input;
use super::lines::{Line, Lines, Target};
use super::link::Link;
use super::pace::Pace;
use super::printable::printable;
use super::refused::Refused;
use crate::tools::terminal::{progress_bar, say};
use anyhow::{Context, anyhow, bail};
use std::fmt;
use std::io::Write;
use std::time::Duration;

/// The limits on one part of the file. The last line may exceed the byte limit, which is chosen to
/// stay below the 1 MiB that proxies accept by default.
const PART_LINES: usize = 4000;
const PART_BYTES: usize = 768 * 1024;
/// The same for the records of those lines, which include the columns that are not sent.
const PART_RECORD_BYTES: usize = 16 << 20;
/// The maximum number of refused lines to print. The file contains all of them.
const SHOWN_MAX: u64 = 10;

#[derive(Default)]
struct Tally {
    all: u64,
    new: u64,
    there: u64,
    refused: u64,
    unknown: u64,
    /// Whether a line has no entity id.
    lacks_ids: bool,
}

/// Sends a file and prints a summary. Gives up if no line gets an outcome within `deadline`.
pub(crate) async fn send_file(
    input: &Input,
    mut link: Link,
    deadline: Duration,
) -> anyhow::Result<()> {
    let file = printable(&input.file.to_string_lossy());
    let described = link.get("/v1/openapi.json").await;
    let described =
        Described(described.with_context(|| format!("request to {} failed", link.client))?);
    let bar = progress_bar(None, "{pos} lines read");
    let checked = Lines::open(input, &described).and_then(|lines| lines.check(|| bar.inc(1)));
    let (all, lines) =
        checked.map_err(for_terminal).with_context(|| format!("no lines of {file} were sent"))?;
    drop(bar);
    let note = |text: &str| _ = writeln!(std::io::stderr(), "{file}: {text}");
    lines.notices().iter().for_each(|notice| note(&printable(notice)));
    let bar = progress_bar(Some(all), "{pos} of {len} lines, {eta} left {wide_msg}");
    let mut refused = Refused::new(lines.header(), input.encoding.as_deref())?;
    let mut courier = Courier { link, pace: Pace::new(PART_LINES), deadline, bar };
    let mut tally = Tally { all, ..Tally::default() };
    let sent = send_all(lines, &mut courier, &mut refused, &mut tally).await;
    drop(courier);
    if tally.lacks_ids && input.command.is_some() {
        note("the server generates the entity ids, because there is no entity_id or --id-from");
    }
    say(format!("{file}: {tally}"));
    if let Err(error) = sent.map_err(for_terminal) {
        bail!("{error:#}\nRun the same command again to resume; no line will take effect twice");
    }
    if tally.refused > 0 {
        let path = refused.save(&input.file);
        let path = path.with_context(|| format!("{file}.refused cannot be written"))?;
        let path = printable(&path.to_string_lossy());
        bail!("the refused lines are in {path}: fix them there, and send that file");
    }
    Ok(())
}

fn for_terminal(error: anyhow::Error) -> anyhow::Error {
    anyhow!(printable(&format!("{error:#}")))
}

async fn send_all(
    mut lines: Lines<'_>,
    courier: &mut Courier,
    refused: &mut Refused,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    loop {
        let (mut part, mut bytes, mut record_bytes) = (Vec::<Line>::new(), 0, 0);
        while part.len() < PART_LINES
            && bytes < PART_BYTES
            && record_bytes < PART_RECORD_BYTES
            && let Some(line) = lines.next()?
        {
            bytes += line.text.len();
            record_bytes += line.record.bytes();
            tally.lacks_ids |= matches!(line.to, Target::New);
            part.push(line);
        }
        if part.is_empty() {
            return Ok(());
        }
        let (outcomes, ended) = courier.deliver(&part).await;
        for (line, outcome) in part.into_iter().zip(outcomes) {
            match outcome {
                Outcome::NotSent => {}
                Outcome::Unknown => tally.unknown += 1,
                Outcome::New => tally.new += 1,
                Outcome::There => tally.there += 1,
                Outcome::Refused { reason, id } => {
                    tally.refused += 1;
                    if tally.refused <= SHOWN_MAX {
                        let show = || writeln!(std::io::stderr(), "line {}: {reason}", line.number);
                        let _ = courier.bar.suspend(show);
                    }
                    refused.add(line.record, id.as_deref(), &reason)?;
                }
            }
        }
        ended.map_err(|reason| anyhow!(reason))?;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { all, new, there, refused, unknown, .. } = *self;
        write!(f, "{new} new, {there} already recorded, {refused} refused")?;
        let not_sent = all.saturating_sub(new + there + refused + unknown);
        for (count, words) in [(unknown, "unknown"), (not_sent, "not sent")] {
            if count > 0 {
                write!(f, ", {count} {words}")?;
            }
        }
        Ok(())
    }
}
