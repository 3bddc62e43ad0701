//! Detects rows that contain the totals of other rows. Sending one would count every amount twice.
//!
//! Neither a word nor a sum is enough in general: Suma is a name, and 100 + 200 = 300 happens. So a
//! row is judged by its label, its place, its sums, and whether it looks like the rows above it.

use crate::tools::send::table::{Cell, Header};
use anyhow::bail;

/// Labels that mark a total in the last row, or in any row whose numbers add up.
const TOTALS: &str = "total totals totale totales totali totaux totais totaal totalt sum summe \
    summa suma somme somma soma gesamt insgesamt ergebnis result razem celkem spolu ukupno \
    összesen yhteensä toplam jumlah ialt σύνολο итого итог всего всього разом 合计 总计 合計 總計 \
    総計 합계 총계";
/// Labels that mark a total in any row.
const CERTAIN_TOTALS: &str = "subtotal subtotals subtotale subtotaal grandtotal soustotal \
    totalgénéral totalgeneral totalgeral eindtotaal zwischensumme gesamtsumme gesamtergebnis \
    endsumme teilergebnis delsumma 小计 小計 소계";
/// A last row that is the sum of this many rows is a total, even if it looks like them.
const ADDENDS_CERTAIN: u64 = 5;
/// The rounding error allowed per row in a labelled total, because amounts are shown in cents.
const ROUNDING: f64 = 0.0051;

pub(super) struct Totals {
    /// The column of the entity id, or else the first one.
    key: usize,
    /// Whether all text is quoted, so that quotes around a label mean nothing.
    is_all_quoted: bool,
    columns: Vec<Sum>,
    rows: u64,
    is_digit_in_all_keys: bool,
    /// The first row with its numbers, if it has a label: some reports put the totals on top.
    top: Option<(Row, Vec<Option<f64>>)>,
    /// The latest row, if it is a total provided that no other follows.
    bottom: Option<Row>,
}

#[derive(Clone)]
struct Sum {
    is_id: bool,
    value: f64,
    /// The number of nonzero values so far.
    addends: u64,
    is_always_filled: bool,
}

struct Row {
    line: u64,
    key: String,
}

impl Totals {
    pub(super) fn new(header: &Header, ids: [Option<usize>; 2]) -> Totals {
        let sum = |at| Sum {
            is_id: ids.contains(&Some(at)),
            value: 0.0,
            addends: 0,
            is_always_filled: true,
        };
        Totals {
            key: ids[0].unwrap_or(0),
            is_all_quoted: header.is_quoted,
            columns: (0..header.names.len()).map(sum).collect(),
            rows: 0,
            is_digit_in_all_keys: true,
            top: None,
            bottom: None,
        }
    }

    pub(super) fn add(&mut self, line: u64, cells: &[Cell]) -> anyhow::Result<()> {
        let columns = cells.iter().zip(&self.columns);
        let numbers: Vec<_> =
            columns.map(|(cell, sum)| number(cell).filter(|_| !sum.is_id)).collect();
        self.bottom = None;
        if self.is_all_quoted || !cells[self.key].is_quoted {
            self.judge(line, cells, &numbers)?;
        }
        for ((sum, cell), number) in self.columns.iter_mut().zip(cells).zip(numbers) {
            sum.value += number.unwrap_or_default();
            sum.addends += u64::from(number.is_some());
            sum.is_always_filled &= !cell.is_blank();
        }
        self.is_digit_in_all_keys &= has_digit(&cells[self.key]);
        self.rows += 1;
        Ok(())
    }

    fn judge(&mut self, line: u64, cells: &[Cell], numbers: &[Option<f64>]) -> anyhow::Result<()> {
        let key = &cells[self.key];
        let row = || Row { line, key: key.text.trim().to_owned() };
        let label = label(key);
        if is_listed(CERTAIN_TOTALS, &label) {
            return self.refuse(&row());
        }
        let is_labelled = is_listed(TOTALS, &label);
        if self.rows == 0 {
            self.top = is_labelled.then(|| (row(), numbers.to_vec()));
            return Ok(());
        }
        // For each number in this row, how many rows it is the sum of, or 0.
        let addends = |rounding: f64| {
            self.columns.iter().zip(numbers).filter_map(move |(sum, number)| {
                let is_rounded =
                    (number.as_ref()? - sum.value).abs() < rounding * sum.addends as f64;
                Some(if is_rounded || is_close((*number)?, sum.value) { sum.addends } else { 0 })
            })
        };
        let (fewest, most) =
            (addends(0.0).min().unwrap_or(0), addends(ROUNDING).max().unwrap_or(0));
        let has_word = mentions_total(key) || cells.iter().any(is_total_word);
        // A total does not get an id of the same series as the rows above it.
        let is_in_series = self.is_digit_in_all_keys && has_digit(key);
        let has_gap =
            || cells.iter().zip(&self.columns).any(|(a, b)| a.is_blank() && b.is_always_filled);
        let looks_different = || !is_in_series && (self.is_digit_in_all_keys || has_gap());
        if (most >= 1 && is_labelled)
            || (most >= 2 && has_word)
            || (fewest >= 2 && looks_different())
        {
            return self.refuse(&row());
        }
        self.bottom = (is_labelled || (fewest >= ADDENDS_CERTAIN && !is_in_series)).then(row);
        Ok(())
    }

    pub(super) fn finish(&self) -> anyhow::Result<()> {
        let top = self.top.as_ref().filter(|(_, numbers)| {
            // The sums include the top row itself.
            let mut columns = self.columns.iter().zip(numbers);
            columns.any(|(sum, number)| number.is_some_and(|it| is_close(it, sum.value - it)))
        });
        top.map(|(row, _)| row).or(self.bottom.as_ref()).map_or(Ok(()), |row| self.refuse(row))
    }

    fn refuse(&self, Row { line, key }: &Row) -> anyhow::Result<()> {
        let header = if self.is_all_quoted { ", and remove the quotes of the header" } else { "" };
        bail!(
            "line {line}: {key:?} seems to sum up other rows; remove the row, or if it is data, \
             put that cell in quotes{header}"
        )
    }
}

/// Parses a number. Returns `None` for zero too, which is not evidence of a sum.
fn number(cell: &Cell) -> Option<f64> {
    let text = cell.text.trim();
    let number = text.parse().ok().or_else(|| {
        let (integer, fraction) = text.split_once(',')?;
        format!("{integer}.{fraction}").parse().ok()
    });
    number.filter(|number: &f64| number.is_normal())
}

fn is_close(number: f64, sum: f64) -> bool {
    (number - sum).abs() <= number.abs() * 1e-11
}

fn has_digit(cell: &Cell) -> bool {
    cell.text.contains(|character: char| character.is_ascii_digit())
}

/// `Sub-Total:` is `subtotal`.
fn label(cell: &Cell) -> String {
    cell.text.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn is_total_word(cell: &Cell) -> bool {
    let label = label(cell);
    is_listed(TOTALS, &label) || is_listed(CERTAIN_TOTALS, &label)
}

/// As in `North Total` or `sum_2027`.
fn mentions_total(cell: &Cell) -> bool {
    let text = cell.text.to_lowercase();
    let mut words = text.split(|character: char| !character.is_alphabetic());
    words.any(|word| is_listed(TOTALS, word) || is_listed(CERTAIN_TOTALS, word))
}

fn is_listed(list: &str, word: &str) -> bool {
    list.contains(word) && list.split(' ').any(|listed| listed == word)
}
