//! The types of the columns of a CSV file. All rows decide them, so that a late `02134` or `n/a` is not damaged.

use std::borrow::Cow;

use marline_reader::chooser::{Chooser, Circumstances};
use marline_reader::kind::Kind;
use marline_reader::meaning::{Meaning, Sorting};
use marline_reader::naming;
use marline_reader::options::{Format, Options};
use marline_reader::profile::Profile;
use marline_reader::records::example;
use marline_reader::values::{self, Notation, Order, Precision, Width};

use super::numbers;
use super::source::{Source, with_own_options};

/// Cells of a column that are examined in full. Of later ones, only those that may change its type.
const SAMPLE_CELLS: u64 = 1000;

/// How the cells of a column are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnType {
    Text,
    Boolean,
    Number(Notation),
    /// A text in ISO 8601.
    Date(Order),
}

/// The stored form of a cell.
pub(super) enum Cell<'a> {
    Missing,
    Text(Cow<'a, str>),
    /// A number or a boolean, in JSON.
    Literal(Cow<'a, str>),
}

/// A column that is stored.
pub(super) struct Column {
    pub(super) name: String,
    /// The position of its cells in a row.
    pub(super) position: usize,
    pub(super) column_type: ColumnType,
    /// How its cells are changed, or why they are not numbers or dates; may be empty.
    pub(super) note: String,
}

impl Column {
    /// The value of a cell. One that does not fit the type, because the file has changed, stays as it is.
    pub(super) fn value<'a>(&self, cell: &'a str, options: &Options) -> Cell<'a> {
        let text = cell.trim_ascii();
        let converted = match self.column_type {
            ColumnType::Text if cell.is_empty() => return Cell::Missing,
            ColumnType::Text => None,
            ColumnType::Number(notation)
                if values::short_number(text)
                    .is_some_and(|(_, places)| places == 0 || notation != Notation::Comma) =>
            {
                return Cell::Literal(text.into());
            }
            ColumnType::Date(_) if values::is_iso(text) => return Cell::Text(text.into()),
            _ if is_missing(text.trim()) => return Cell::Missing,
            ColumnType::Number(notation) => values::number(text.trim(), notation)
                .map(|it| Cell::Literal(numbers::as_json(&it.text).into())),
            ColumnType::Boolean => values::boolean(text.trim())
                .map(|it| Cell::Literal(if it { "true" } else { "false" }.into())),
            ColumnType::Date(order) => {
                iso_date(text.trim(), order, &options.date_formats).map(|it| Cell::Text(it.into()))
            }
        };
        converted.unwrap_or(Cell::Text(cell.into()))
    }
}

fn is_missing(text: &str) -> bool {
    values::is_missing(text) || text.eq_ignore_ascii_case("nan")
}

fn iso_date(text: &str, order: Order, formats: &[String]) -> Option<String> {
    let (moment, precision) = values::moment(text, order, formats)?;
    let zone = if values::has_offset(text, formats) {
        "Z"
    } else {
        ""
    };
    Some(match precision {
        Precision::Day => moment.date().to_string(),
        _ => format!("{}T{}{zone}", moment.date(), moment.time()),
    })
}

/// What the cells of a column have shown so far.
#[derive(Default)]
pub(super) struct Evidence {
    profile: Profile,
    cells: u64,
    /// The first number that would lose something, with its line.
    inexact: Option<String>,
    /// Whether a number is not whole.
    has_fractions: bool,
}

impl Evidence {
    /// Adds a cell.
    pub(super) fn add(&mut self, options: &Options, line: u64, cell: &str) {
        if cell.is_empty() || self.cells >= SAMPLE_CELLS && self.is_settled_for(cell) {
            return;
        }
        self.cells += 1;
        self.profile.add_text(options, line, cell);
        let text = cell.trim();
        if self.profile.obstacle.is_none() && self.inexact.is_none() && !is_missing(text) {
            let number = values::number(text, Notation::Point)
                .or_else(|| values::number(text, Notation::Comma));
            if let Some(number) = number {
                let whole = numbers::without_zero_fraction(&number.text);
                self.has_fractions |= whole.contains(['.', 'e', 'E']);
                if !numbers::is_exact_cell(&number.text) {
                    self.inexact = Some(example(text, line));
                }
            }
        }
    }

    /// Whether the type of the column stays the same with this cell. A full examination is slower than storing it.
    fn is_settled_for(&self, cell: &str) -> bool {
        let profile = &self.profile;
        if profile.is_boolean {
            return profile.first.is_some() && values::boolean(cell).is_some();
        }
        let has_dates = profile.moments.iter().any(Option::is_some);
        if profile.obstacle.is_some() {
            return !has_dates || values::is_iso(cell);
        }
        match values::short_number(cell) {
            Some((_, 0)) => !has_dates && profile.fractions & 1 == 1,
            Some((digits, places)) => {
                (self.has_fractions || digits % 10_i64.pow(places as u32) == 0)
                    && profile.fractions > 1
                    && profile.numbers[Notation::Comma as usize].is_none()
            }
            None => false,
        }
    }
}

/// Decides the columns of `source`. `ids`, `texts`: the positions of those that form the key, and that stay text.
pub(super) fn decide(
    source: &Source,
    mut evidence: Vec<Evidence>,
    ids: &[usize],
    texts: &[usize],
) -> Vec<Column> {
    let profiles = evidence
        .iter_mut()
        .map(|it| std::mem::take(&mut it.profile));
    let profiles: Vec<(String, Profile)> = source.columns.iter().cloned().zip(profiles).collect();
    let circumstances = Circumstances {
        name: source.name.clone(),
        format: Format::Csv,
        delimiters: source.delimiter().into_iter().collect(),
        sampled: 0,
    };
    let chooser = Chooser::new(&source.options, circumstances, &profiles).doubting_points();
    let has_short_year = |format: &String| format.contains("%y") || format.contains("%D");
    let accepts_short_years = source.options.date_formats.iter().any(has_short_year);
    let century = match accepts_short_years {
        true => "; years of two digits are taken as 1970 to 2069",
        false => "",
    };
    let mut columns = Vec::new();
    for (position, ((name, profile), evidence)) in profiles.iter().zip(evidence).enumerate() {
        // Spreadsheets add columns without a name and without values.
        let is_empty = !profile.has_scalars() && profile.mark.is_none();
        if is_empty && *name == format!("column{position}") {
            continue;
        }
        let detected = chooser.detect(name, profile);
        let is_label =
            ids.contains(&position) && evidence.has_fractions || naming::has_versions(name);
        let (column_type, note) = match (detected.kind, evidence.inexact) {
            _ if texts.contains(&position) => (ColumnType::Text, String::new()),
            (Kind::Number { .. }, Some(example)) => (
                ColumnType::Text,
                format!("text, because a number would change {example}"),
            ),
            // As a number, `1.10` would be `1.1`.
            (Kind::Number { width, .. }, _) if width == Width::Float && is_label => {
                (ColumnType::Text, String::new())
            }
            (Kind::Number { notation, .. }, _) => (ColumnType::Number(notation), detected.note),
            (Kind::Boolean, _) => (ColumnType::Boolean, detected.note),
            (Kind::Moment(order, _), _) if profile.has_local_dates => (
                ColumnType::Date(order),
                format!(
                    "{}{century}; stored as YYYY-MM-DD, unless --text names the column",
                    detected.note
                ),
            ),
            (Kind::Moment(order, _), _) => (ColumnType::Date(order), detected.note),
            _ => (
                ColumnType::Text,
                why_text(&detected.meaning, &detected.note, profile),
            ),
        };
        columns.push(Column {
            name: name.clone(),
            position,
            column_type,
            note: with_own_options(&note),
        });
    }
    columns
}

/// Why a column that resembles numbers or dates is text; empty for other texts.
fn why_text(meaning: &Meaning, note: &str, profile: &Profile) -> String {
    let is_ambiguous =
        matches!(meaning, Meaning::Text(it) if matches!(it.sorting, Sorting::Ambiguous(_)));
    match &profile.tally.odd {
        _ if is_ambiguous => format!("text, because {note}"),
        Some(odd) if profile.tally.has_quantities() => format!("text, because it has {odd}"),
        _ if note.contains("decimal comma") => {
            "text; if its commas are decimal commas, use --decimal-separator ,".to_owned()
        }
        _ => String::new(),
    }
}
