//! The outline of the rows of CSV, for `--index`.
//!
//! A range finds only numbers. So a column in which most cells are numbers keeps them as such, although a few cells,
//! such as `#DIV/0!`, are text.

use marline_reader::options::Options;
use marline_reader::records::example;
use marline_reader::values::{self, Notation};

use super::columns::{self, Column, ColumnType, Evidence};
use super::outline::{Outline, Texts};
use super::source::Source;

/// The cells of a column.
#[derive(Default)]
pub(super) struct Cells {
    all: Texts,
    numbers: u64,
    /// What the numbers alone have shown.
    evidence: Evidence,
    /// The cells that are neither numbers nor missing, and the first one with its line.
    others: Texts,
    first_other: Option<String>,
    /// Whether one of them is a code. Then so are the numbers, and `250.10` differs from `250.1`.
    has_codes: bool,
}

/// Whether a text is a number in some notation.
fn is_number(text: &str) -> bool {
    let is_in = |notation| values::number(text, notation).is_some();
    is_in(Notation::Point) || is_in(Notation::Comma)
}

/// Whether a text that is no number is a code, such as `V10.1` or `12-A`.
fn is_code(text: &str) -> bool {
    let is_part = |it: char| it.is_alphanumeric() || matches!(it, '.' | '-' | '_');
    text.contains(char::is_numeric) && text.chars().all(is_part)
}

impl Cells {
    /// Adds a cell.
    pub(super) fn add(&mut self, options: &Options, line: u64, cell: &str) {
        self.all.add(cell);
        let text = cell.trim();
        if is_number(text) {
            self.numbers += 1;
            self.evidence.add(options, line, cell);
        } else if !values::is_missing(text) {
            self.others.add(cell);
            self.has_codes |= is_code(text);
            self.first_other.get_or_insert_with(|| example(text, line));
        }
    }
}

/// The outline of the rows. A column of text becomes one of numbers if most cells are numbers, and none is a code.
///
/// `ids`, `texts`: the positions of the columns that form the key, and that stay text. Their types do not change.
pub(super) fn outline(
    source: &Source,
    columns: &mut [Column],
    mut cells: Vec<Cells>,
    ids: &[usize],
    texts: &[usize],
) -> Outline {
    let evidence = cells.iter_mut().map(|it| std::mem::take(&mut it.evidence));
    let of_numbers = columns::decide(source, evidence.collect(), ids, texts);
    let mut fields = Vec::new();
    for column in columns {
        let own = std::mem::take(&mut cells[column.position]);
        let is_label = own.has_codes || ids.contains(&column.position);
        let may_change = own.numbers > own.others.count && !is_label;
        let numeric = of_numbers.iter().find(|it| {
            it.position == column.position && matches!(it.column_type, ColumnType::Number(_))
        });
        let outline = match (column.column_type, numeric, own.first_other) {
            (ColumnType::Number(_), ..) => Outline::of_scalars(own.all.count, Texts::default()),
            (ColumnType::Text, Some(numeric), Some(other)) if may_change => {
                column.column_type = numeric.column_type;
                column.note = format!("other cells stay text, such as {other}");
                if !numeric.note.is_empty() {
                    column.note = format!("{}; {}", numeric.note, column.note);
                }
                Outline::of_scalars(own.numbers, own.others)
            }
            (ColumnType::Text, ..) => Outline::of_scalars(0, own.all),
            // Their stored forms are not the cells, and have neither words nor separators.
            (ColumnType::Boolean | ColumnType::Date(_), ..) => {
                Outline::of_scalars(0, Texts::default())
            }
        };
        fields.push((column.name.clone(), outline));
    }
    Outline::of_fields(fields)
}
