//! Detects entity ids and command ids that a spreadsheet has converted to numbers or dates.
//!
//! A changed id names another entity, makes a new command look like a retry, or makes a retry look
//! new. Spreadsheets do not quote numbers or dates, so a quoted id is exempt from the comparisons.

use super::pattern::pattern;
use crate::tools::send::table::Cell;
use anyhow::{bail, ensure};
use regex::Regex;
use std::sync::LazyLock;

const ADVICE: &str = "export the column as text, or if the id is right, put it in quotes";
/// A spreadsheet keeps this many digits of a number, and replaces the others with zeros.
const DIGITS_KEPT: usize = 15;
/// With fewer long ids, all of them could end in zeros by chance.
const ROUNDED_IDS_MIN: u64 = 4;

/// `12e34` is not included: it may be hexadecimal.
static SCIENTIFIC: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"^[0-9]([.,][0-9]+[eE][+-]?|[eE]\+)[0-9]{1,3}$"));
static DATE: LazyLock<Regex> = LazyLock::new(|| {
    let month = "(Jan|Feb|Mar|Mrz|Apr|May|Mai|Jun|Jul|Aug|Sep|Oct|Okt|Nov|Dec|Dez)";
    let (day, year) = ("[0-9]{1,2}", "([0-9]{2}|[0-9]{4})");
    let named = format!(r"{day}(-|\. ){month}(-{year})?|{month}[- ]{day}");
    pattern(&format!(r"^({named}|{day}/{day}/{year}|{day}\.{day}\.[0-9]{{4}})$"))
});

/// Fails on an id in scientific notation, because many numbers are rounded to the same string.
pub(crate) fn check_id(id: &str) -> anyhow::Result<()> {
    ensure!(
        !SCIENTIFIC.is_match(id),
        "the id {id:?} is a number in scientific notation, so digits may be lost; export the ids \
         as text"
    );
    Ok(())
}

struct Example {
    line: u64,
    id: String,
}

/// The evidence collected from the ids of one column.
#[derive(Default)]
pub(super) struct IdColumn {
    is_selection: bool,
    /// Among ids that are all digits, the shortest with a leading zero and the shortest without.
    padded: Option<Example>,
    unpadded: Option<Example>,
    /// The first id that looks like a date, and the first that does not.
    date: Option<Example>,
    non_date: Option<Example>,
    /// Ids longer than [`DIGITS_KEPT`] whose further digits are zeros.
    rounded: Tally,
    /// Ids such as `1001.0`.
    floats: Tally,
}

#[derive(Default)]
struct Tally {
    first: Option<Example>,
    count: u64,
    has_counterexample: bool,
}

impl IdColumn {
    pub(super) fn new(is_selection: bool) -> IdColumn {
        IdColumn { is_selection, ..IdColumn::default() }
    }

    pub(super) fn add(&mut self, line: u64, cell: &Cell) -> anyhow::Result<()> {
        let id = cell.text.trim();
        check_id(id)?;
        if id.is_empty() || self.is_selection {
            return Ok(());
        }
        let example = || Example { line, id: id.to_owned() };
        let is_number = is_digits(id);
        let keep_shorter = |kept: &mut Option<Example>| {
            if kept.as_ref().is_none_or(|kept| id.len() < kept.id.len()) {
                *kept = Some(example());
            }
        };
        if is_number && id.starts_with('0') && id != "0" {
            keep_shorter(&mut self.padded);
        } else if is_number && !cell.is_quoted {
            keep_shorter(&mut self.unpadded);
        }
        if is_number || !DATE.is_match(id) {
            self.non_date.get_or_insert_with(example);
        } else if !cell.is_quoted {
            self.date.get_or_insert_with(example);
        }
        if is_number && id.len() > DIGITS_KEPT {
            let is_rounded = id[DIGITS_KEPT..].bytes().all(|digit| digit == b'0');
            self.rounded.add(is_rounded && !cell.is_quoted, example);
        }
        self.floats.add(id.strip_suffix(".0").is_some_and(is_digits) && !cell.is_quoted, example);
        Ok(())
    }

    pub(super) fn finish(&self, name: &str) -> anyhow::Result<()> {
        let (Example { line, id }, cause) = if let (Some(short), Some(padded)) =
            (&self.unpadded, &self.padded)
            && short.id.len() < padded.id.len()
        {
            let Example { line, id } = padded;
            (short, format!("seems to have lost leading zeros, since line {line} has {id:?}"))
        } else if let (Some(date), Some(Example { line, id })) = (&self.date, &self.non_date) {
            (date, format!("seems to have been turned into a date, since line {line} has {id:?}"))
        } else if let Some(first) = self.rounded.unanimous(ROUNDED_IDS_MIN) {
            (first, format!("seems to be rounded to {DIGITS_KEPT} digits, like all long ids"))
        } else if let Some(first) = self.floats.unanimous(1) {
            (first, "seems to have been turned into a decimal number".to_owned())
        } else {
            return Ok(());
        };
        bail!("line {line}: column {name:?}: the id {id:?} {cause}; {ADVICE}")
    }
}

impl Tally {
    fn add(&mut self, is_example: bool, example: impl FnOnce() -> Example) {
        self.has_counterexample |= !is_example;
        self.count += 1;
        self.first.get_or_insert_with(example);
    }

    /// The first example, if there are enough and nothing contradicts them.
    fn unanimous(&self, count_min: u64) -> Option<&Example> {
        self.first.as_ref().filter(|_| !self.has_counterexample && self.count >= count_min)
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
