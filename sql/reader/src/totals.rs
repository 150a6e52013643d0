//! Recognises a last row of totals in a CSV file: by an exact label, and sums in most of its numbers.
//!
//! The option `totals='skip'` states that there are totals. Then the label suffices, or a vague one with a sum.

use std::collections::BTreeSet;
use std::io;

use encoding_rs::Encoding;

use crate::buffer::Input;
use crate::csv::{Dialect, Splitter};
use crate::file::File;
use crate::options::{Options, Treatment};
use crate::sniff::Table;
use crate::sums::{Sum, values};
use crate::{input, margins};

/// Bytes of the notes after a row of totals.
const NOTES_BYTES_MAX: usize = 2048;
/// A sum that reveals totals, whatever the other cells are. Smaller ones are often chance: 1, 2, 3.
const EVIDENT_MIN: f64 = 10.0;

/// The file of a part that has its last line.
pub struct End {
    pub file: File,
    pub encoding: &'static Encoding,
    /// The label of the current row, if it has totals that are not skipped.
    pub label: Option<String>,
}

/// Whether the current row has totals and is skipped, with the notes that are the rest of the file.
///
/// # Errors
/// The file cannot be read.
pub fn skip(
    rows: &mut Splitter<Input>,
    table: &Table,
    options: &Options,
    end: &mut End,
) -> io::Result<bool> {
    end.label = None;
    if table.totals == Treatment::Keep || table.width == 1 && options.totals.is_none() {
        return Ok(false);
    }
    let rest = rows.input.peek(NOTES_BYTES_MAX + 1)?;
    if rest.len() > NOTES_BYTES_MAX && !margins::is_filler(rest, table.dialect.delimiter) {
        return Ok(false);
    }
    let cell = |at: usize| String::from_utf8_lossy(rows.text[rows.cells[at].clone()].trim_ascii());
    let cells: Vec<String> = (0..rows.cells.len()).map(|at| cell(at).into()).collect();
    let first = cells
        .iter()
        .find(|it| !it.is_empty())
        .map_or("", String::as_str);
    let label = cells
        .iter()
        .find(|it| margins::is_totals_label(it))
        .unwrap_or(&cells[0]);
    if table.totals == Treatment::Reject {
        let label = [first, label]
            .into_iter()
            .find(|it| margins::is_exact_label(it));
        if label.is_some()
            && are_notes(rest, table.dialect, |_| true)
            && has_sums(&cells, table, end)?
        {
            end.label = label.map(str::to_owned);
        }
        return Ok(false);
    }
    let is_totals = match margins::is_totals_label(first) {
        true => are_notes(rest, table.dialect, |_| true),
        false => {
            margins::may_name_totals(label)
                && cells
                    .iter()
                    .flat_map(|it| values(it))
                    .flatten()
                    .any(|it| it != 0.0)
                && are_notes(rest, table.dialect, |note| values(note) == [None; 2])
                && has_sums(&cells, table, end)?
        }
    };
    if is_totals {
        rows.skip(u64::MAX)?;
    }
    Ok(is_totals)
}

/// Whether each row of a text has at most one value, as `Source: ONS,` does, and `is_note` accepts these.
fn are_notes(text: &[u8], dialect: Dialect, is_note: impl Fn(&str) -> bool) -> bool {
    let mut rows = Splitter::new(text, dialect);
    while rows.advance().unwrap_or(false) {
        let cells = rows
            .cells
            .iter()
            .map(|it| rows.text[it.clone()].trim_ascii());
        let mut filled = cells.filter(|it| !it.is_empty());
        if filled
            .next()
            .is_some_and(|it| !is_note(&String::from_utf8_lossy(it)))
            || filled.next().is_some()
        {
            return false;
        }
    }
    true
}

/// Whether the last row of a file has enough sums of the rows above it.
fn has_sums(last: &[String], table: &Table, end: &End) -> io::Result<bool> {
    if let Some((_, known)) = table.has_sums.get().filter(|it| it.0 == last) {
        return Ok(*known);
    }
    let found = end.file.run_long(&|| compare_sums(last, table, end))?;
    table.has_sums.get_or_init(|| (last.to_vec(), found));
    Ok(found)
}

/// Reads the file again for [`has_sums`].
fn compare_sums(
    last: &[String],
    table: &Table,
    End { file, encoding, .. }: &End,
) -> io::Result<bool> {
    let mut rows = Splitter::new(
        input::open(file, encoding, 0..file.bytes())?.0,
        table.dialect,
    );
    rows.skip(table.skipped_lines)?;
    let numeric: BTreeSet<_> = (0..last.len())
        .filter(|at| values(&last[*at]) != [None; 2])
        .collect();
    let mut sums = vec![Sum::default(); last.len()];
    while rows.advance()? {
        let cells = rows
            .cells
            .iter()
            .map(|it| String::from_utf8_lossy(rows.text[it.clone()].trim_ascii()));
        if rows.is_empty() || table.is_header(&rows) {
            continue;
        } else if cells.clone().eq(last.iter().map(String::as_str)) {
            break;
        } else if table.totals == Treatment::Skip
            && last[0].is_empty()
            && cells.clone().take(1).all(|it| it.is_empty())
        {
            return Ok(false);
        }
        for (at, cell) in cells.enumerate().filter(|it| numeric.contains(&it.0)) {
            sums[at].add(&cell);
        }
    }
    if table.totals == Treatment::Reject {
        let equal = numeric.iter().filter(|at| sums[**at].equals(&last[**at]));
        // `All` below a single row is more often a name.
        let terms_min = if last.iter().any(|it| margins::is_totals_label(it)) {
            1
        } else {
            2
        };
        return Ok(equal.clone().any(|at| sums[*at].terms >= terms_min)
            && equal.count() * 2 > numeric.len());
    }
    let is_sum = |at: &usize| sums[*at].terms > 1 && sums[*at].equals(&last[*at]);
    let is_evident =
        |at: &usize| is_sum(at) && sums[*at].totals.iter().any(|it| it.abs() >= EVIDENT_MIN);
    Ok(numeric.iter().any(is_evident)
        || numeric.iter().any(is_sum) && numeric.iter().all(|at| sums[*at].equals(&last[*at])))
}
