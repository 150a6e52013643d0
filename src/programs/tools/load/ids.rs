//! The ids of rows, and which of them are repeated.
//!
//! A set of all ids would grow with the file. So the first pass puts them into a Bloom filter of a fixed size, and
//! keeps only those that it seems to have already. The second pass compares these suspects by a hash of 128 bits.
//! Both use an id in the form that it has in the key, in which `1,000` and `1000.0` are the same.

use std::collections::BTreeMap;
use std::fmt::Write;

use marline_reader::json::{self, Value};
use marline_reader::records::{Record, excerpt};
use siphasher::sip128::SipHasher13;

use super::columns::{Cell, Column};
use super::numbers;
use super::source::Source;

/// Words of the filter: 8 MiB, for about 15 million ids.
const FILTER_WORDS: usize = 1 << 20;
/// Bits that an id sets, all in one word.
const FILTER_BITS: u32 = 6;
const SUSPECTS_MAX: usize = 500_000;
/// What stands between the parts of an id.
const SEPARATOR: char = ':';

/// Where the id of a row is.
pub(super) enum IdSource {
    RowNumber,
    /// Positions in a row of CSV.
    Columns(Vec<usize>),
    /// Names in an object, or paths such as `user.id`.
    Fields(Vec<String>),
}

/// Why a row is not stored.
pub(super) enum Defect {
    Malformed(String),
    MissingId(String),
}

impl IdSource {
    /// Replaces `id` by that of a row, as it is written. `number`: that of the row, from 1. `names`: of the columns.
    ///
    /// # Errors
    /// The row has no id, or is invalid JSON.
    pub(super) fn read(
        &self,
        record: &Record<'_>,
        number: u64,
        names: &[String],
        id: &mut String,
    ) -> Result<(), Defect> {
        id.clear();
        let mut add = |name: &str, part: &str| {
            if part.trim().is_empty() {
                return Err(Defect::MissingId(format!("no value for {name}")));
            }
            id.extend((!id.is_empty()).then_some(SEPARATOR));
            id.push_str(part);
            Ok(())
        };
        match (self, record) {
            (IdSource::Columns(positions), Record::Cells(text, cells)) => positions
                .iter()
                .try_for_each(|&at| add(&names[at], text[cells[at].clone()].trim())),
            (IdSource::Fields(fields), Record::Json(row)) => fields.iter().try_for_each(|name| {
                let text = field(row, name).map_err(Defect::Malformed)?;
                match json::value(text).map_err(Defect::Malformed)? {
                    Value::Null => add(name, ""),
                    Value::Text(text) => add(name, &text),
                    Value::Literal if text == "NaN" => add(name, ""),
                    Value::Literal => add(name, numbers::without_zero_fraction(text)),
                    Value::List | Value::Object => Err(Defect::MissingId(format!(
                        "{name} is {}, not a string or a number",
                        excerpt(text)
                    ))),
                }
            }),
            (_, record) => {
                if let Record::Json(row) = record {
                    json::validate(row).map_err(Defect::Malformed)?;
                }
                let _ = write!(id, "{number}");
                Ok(())
            }
        }
    }
}

/// Appends the id of a row of CSV in the form of its stored values, which does not depend on how a spreadsheet has
/// written them. `cell` returns the cell at a position.
///
/// # Errors
/// A part of the id is a missing value.
pub(super) fn push_stored_id<'a>(
    source: &Source,
    columns: &[Column],
    positions: &[usize],
    cell: impl Fn(usize) -> &'a str,
    out: &mut String,
) -> Result<(), Defect> {
    for (at, &position) in positions.iter().enumerate() {
        let column = columns.iter().find(|it| it.position == position);
        out.extend((at > 0).then_some(SEPARATOR));
        match column.map(|it| it.value(cell(position), &source.options)) {
            Some(Cell::Text(part)) => out.push_str(part.trim()),
            Some(Cell::Literal(part)) => out.push_str(numbers::without_zero_fraction(&part)),
            Some(Cell::Missing) | None => {
                let name = &source.columns[position];
                return Err(Defect::MissingId(format!("no value for {name}")));
            }
        }
    }
    Ok(())
}

/// The JSON of a field; `null` if the row lacks it. Unless a field has the whole name, `a.b` is `b` in the object `a`.
fn field<'a>(row: &'a str, name: &str) -> Result<&'a str, String> {
    let (mut found, mut nested) = (None, None);
    if row.starts_with('{') {
        json::for_each_field(row, |key, value| match name.strip_prefix(key) {
            Some("") => found = Some(value),
            Some(rest) if rest.starts_with('.') && value.starts_with('{') => {
                nested = Some((value, &rest[1..]));
            }
            _ => {}
        })?;
    }
    match (found, nested) {
        (None, Some((object, rest))) => field(object, rest),
        _ => Ok(found.unwrap_or("null")),
    }
}

fn fingerprint(id: &str) -> u128 {
    SipHasher13::new().hash(id.as_bytes()).as_u128()
}

/// The ids of the first pass.
pub(super) struct IdFilter {
    words: Vec<u64>,
    pub(super) repeats: Repeats,
}

impl IdFilter {
    pub(super) fn new() -> IdFilter {
        IdFilter {
            words: vec![0; FILTER_WORDS],
            repeats: Repeats::default(),
        }
    }

    /// Adds an id.
    pub(super) fn add(&mut self, id: &str) {
        let hash = fingerprint(id);
        let word = &mut self.words[(hash >> 64) as usize % FILTER_WORDS];
        let bits = (0..FILTER_BITS).fold(0, |bits, at| bits | 1_u64 << (hash >> (6 * at) & 63));
        if *word & bits != bits {
            *word |= bits;
        } else if self.repeats.first_lines.len() < SUSPECTS_MAX {
            self.repeats.first_lines.insert(hash, None);
        } else {
            self.repeats.is_incomplete |= !self.repeats.first_lines.contains_key(&hash);
        }
    }
}

/// The ids that may be repeated.
#[derive(Default)]
pub(super) struct Repeats {
    /// By fingerprint: the line in which the second pass has met the id first.
    first_lines: BTreeMap<u128, Option<u64>>,
    /// Whether there were too many suspects, so that some repeated ids are not recognised.
    pub(super) is_incomplete: bool,
}

impl Repeats {
    /// Notes the id of the row in `line`. Returns the line of the first row with that id, if this is a later one.
    pub(super) fn earlier_line(&mut self, id: &str, line: u64) -> Option<u64> {
        if self.first_lines.is_empty() {
            return None;
        }
        let first = self.first_lines.get_mut(&fingerprint(id))?;
        let earlier = *first;
        first.get_or_insert(line);
        earlier
    }
}
