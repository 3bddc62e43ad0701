//! Reads a file twice: first to validate all of it, then to send it in parts.

use super::deliver::{Courier, Outcome, REQUEST_BYTES, REQUEST_LINES};
use super::described::Described;
use super::file::Input;
use super::lines::{Line, Lines, Target};
use super::link::Link;
use super::pace::Pace;
use super::printable::printable;
use super::refused::Refused;
use crate::tools::terminal::{progress_bar, say};
use anyhow::{Context, anyhow, bail};
use futures_util::future::join;
use std::fmt;
use std::io::Write;
use std::time::Duration;

/// A part of the file fills this many requests. Lines are reordered only within a part.
const PART_REQUESTS: usize = 4;
/// The maximum size of the records of a part, which include the columns that are not sent.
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
    let mut courier = Courier { link, pace: Pace::new(REQUEST_LINES), deadline, bar };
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
    let mut part = read_part(&mut lines).await?;
    while !part.is_empty() {
        tally.lacks_ids |= part.iter().any(|line| matches!(line.to, Target::New));
        let ((outcomes, ended), next) = join(courier.deliver(&part), read_part(&mut lines)).await;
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
        part = next?;
    }
    Ok(())
}

/// It yields after each line, so that the previous part can be sent meanwhile.
async fn read_part(lines: &mut Lines<'_>) -> anyhow::Result<Vec<Line>> {
    let mut part = Vec::new();
    let mut bytes = 0;
    let mut record_bytes = 0;
    while part.len() < PART_REQUESTS * REQUEST_LINES
        && bytes < PART_REQUESTS * REQUEST_BYTES
        && record_bytes < PART_RECORD_BYTES
        && let Some(line) = lines.next()?
    {
        bytes += line.text.len();
        record_bytes += line.record.bytes();
        part.push(line);
        tokio::task::yield_now().await;
    }
    Ok(part)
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
