//! The first pass over a file. It decides how the rows are stored, and finds a damaged file before anything is written.

use std::io;
use std::ops::ControlFlow;

use marline_reader::json;
use marline_reader::options::{Format, Shape};
use marline_reader::records::{Record, Structure};

use super::cells::{self, Cells};
use super::columns::{self, Column, ColumnType, Evidence};
use super::ids::{Defect, IdFilter, IdSource, Repeats, push_stored_id};
use super::outline::{JsonOutline, Outline};
use super::request::Request;
use super::source::{Omissions, Source};

/// Names that a message lists.
const LISTED_MAX: usize = 30;

/// How the rows of a file are stored.
pub(super) struct Plan {
    pub(super) source: Source,
    /// The number of rows, with the malformed ones.
    pub(super) rows: u64,
    pub(super) ids: IdSource,
    /// The columns of CSV.
    pub(super) columns: Vec<Column>,
    /// The fields of the rows. It is empty without `--index`.
    pub(super) outline: Outline,
    /// Remarks on the file as a whole.
    pub(super) notes: Vec<String>,
}

/// What the rows have shown so far.
struct Pass<'p> {
    source: &'p Source,
    ids: &'p IdSource,
    rows: u64,
    /// Whether a row has an id, and else the first one that lacks it.
    has_ids: bool,
    without_id: Option<String>,
    /// The advice for a file whose only row so far wraps several objects.
    wrapper_note: Option<String>,
    id: String,
    filter: IdFilter,
    /// By position: whether a column of the id has had only digits.
    has_only_digits: Vec<bool>,
    evidence: Vec<Evidence>,
    /// Empty without `--index`.
    cells: Vec<Cells>,
    outline: Option<JsonOutline>,
}

impl Pass<'_> {
    fn add(&mut self, line: u64, record: Result<Record<'_>, String>) {
        self.rows += 1;
        self.wrapper_note = match &record {
            Ok(Record::Json(row)) if self.rows == 1 => wrapper_note(row),
            _ => None,
        };
        let Ok(record) = record else {
            return;
        };
        let id = (self.ids).read(&record, self.rows, &self.source.columns, &mut self.id);
        match (id, &record) {
            (Ok(()), _) => self.has_ids = true,
            (Err(Defect::MissingId(_)), Record::Json(row)) if self.without_id.is_none() => {
                self.without_id = Some((*row).to_owned());
                return;
            }
            (Err(_), _) => return,
        }
        if !matches!(self.ids, IdSource::RowNumber) {
            self.filter.add(&self.id);
        }
        if let (IdSource::Columns(positions), Record::Cells(text, cells)) = (self.ids, &record) {
            for &at in positions {
                let cell = text[cells[at].clone()].trim();
                self.has_only_digits[at] &= cell.bytes().all(|it| it.is_ascii_digit());
            }
        }
        match (record, &mut self.outline) {
            (Record::Cells(text, cells), _) => {
                for (evidence, cell) in self.evidence.iter_mut().zip(cells) {
                    evidence.add(&self.source.options, line, &text[cell.clone()]);
                }
                for (column, cell) in self.cells.iter_mut().zip(cells) {
                    column.add(&self.source.options, line, &text[cell.clone()]);
                }
            }
            (Record::Json(row), Some(outline)) => outline.add(row),
            _ => {}
        }
    }
}

impl Plan {
    /// Reads all rows. Also returns the ids that may be repeated.
    ///
    /// # Errors
    /// The file cannot be read to its end, is empty or ambiguous, or lacks a column of the request.
    pub(super) fn make(source: Source, request: &Request) -> io::Result<(Plan, Repeats)> {
        let id_positions = positions(&source, "--key", request.key.as_deref())?;
        let text_positions = positions(&source, "--text", request.text.as_deref())?;
        let ids = match (&request.key, source.format) {
            (None, _) => IdSource::RowNumber,
            (Some(_), Format::Csv) => IdSource::Columns(id_positions.clone()),
            (Some(names), _) => IdSource::Fields(names.split(',').map(str::to_owned).collect()),
        };
        let mut pass = Pass {
            source: &source,
            ids: &ids,
            rows: 0,
            has_ids: false,
            without_id: None,
            wrapper_note: None,
            id: String::new(),
            filter: IdFilter::new(),
            has_only_digits: vec![true; source.columns.len()],
            evidence: source.columns.iter().map(|_| Evidence::default()).collect(),
            cells: (source.columns.iter())
                .filter(|_| request.index.is_some())
                .map(|_| Cells::default())
                .collect(),
            outline: request.index.is_some().then(JsonOutline::default),
        };
        let omissions = source.for_each_row(&mut |line, record| {
            pass.add(line, record);
            ControlFlow::Continue(())
        })?;
        if pass.rows == 0 {
            check_empty(&source)?;
        }
        if let (false, Some(row), Some(key)) = (pass.has_ids, &pass.without_id, &request.key) {
            return Err(lacks_field(key, row, pass.wrapper_note));
        }
        let mut columns = columns::decide(&source, pass.evidence, &id_positions, &text_positions);
        check_date_format(&source, &columns)?;
        let json = pass.outline.unwrap_or_default();
        let rows = pass.rows;
        let repeats = match converts_ids(&columns, &id_positions, &pass.has_only_digits) {
            true => converted_repeats(&source, &columns, &id_positions)?,
            false => pass.filter.repeats,
        };
        let mut notes = notes(&source, omissions, &json, &repeats)?;
        notes.extend(pass.wrapper_note.filter(|_| request.key.is_none()));
        let outline = match source.format {
            Format::Csv if request.index.is_some() => cells::outline(
                &source,
                &mut columns,
                pass.cells,
                &id_positions,
                &text_positions,
            ),
            _ => json.root,
        };
        let plan = Plan {
            source,
            rows,
            ids,
            columns,
            outline,
            notes,
        };
        Ok((plan, repeats))
    }
}

/// Checks that a file without rows is an empty table, and not the result of a failed export or a list of one row.
fn check_empty(source: &Source) -> io::Result<()> {
    let reason = match &source.layout.structure {
        Structure::Json(Shape::Array) => return Ok(()),
        Structure::Csv(table) if table.header.is_some() => match source.options.header {
            Some(_) => return Ok(()),
            None => {
                "the file has no rows below its header: use --header yes for an empty table, or --header no"
            }
        },
        _ if source.options.skip.is_some_and(|it| it > 0) => {
            "the file has no rows after the lines of --skip"
        }
        _ => "the file is empty: it has no rows",
    };
    Err(io::Error::other(reason))
}

/// Whether an id may have another form in its key than in the file.
fn converts_ids(columns: &[Column], positions: &[usize], has_only_digits: &[bool]) -> bool {
    let mut parts = columns.iter().filter(|it| positions.contains(&it.position));
    parts.any(|it| match it.column_type {
        ColumnType::Text => false,
        ColumnType::Number(_) => !has_only_digits[it.position],
        ColumnType::Boolean | ColumnType::Date(_) => true,
    })
}

/// Reads the file again for the ids that may be repeated. Their converted form depends on the types of the columns,
/// which are known only at the end of the first pass.
fn converted_repeats(
    source: &Source,
    columns: &[Column],
    positions: &[usize],
) -> io::Result<Repeats> {
    let mut filter = IdFilter::new();
    let mut id = String::new();
    source.for_each_row(&mut |_, record| {
        if let Ok(Record::Cells(text, cells)) = record {
            id.clear();
            let part = |at: usize| &text[cells[at].clone()];
            if push_stored_id(source, columns, positions, part, &mut id).is_ok() {
                filter.add(&id);
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok(filter.repeats)
}

/// Checks that `--date-format`, if it is given, fits a column.
fn check_date_format(source: &Source, columns: &[Column]) -> io::Result<()> {
    let has_dates = |column: &Column| matches!(column.column_type, ColumnType::Date(_));
    match source.options.date_formats.first() {
        Some(format) if !columns.iter().any(has_dates) => Err(io::Error::other(format!(
            "--date-format: no column has only dates in the format {format}"
        ))),
        _ => Ok(()),
    }
}

fn notes(
    source: &Source,
    omissions: Omissions,
    outline: &JsonOutline,
    repeats: &Repeats,
) -> io::Result<Vec<String>> {
    let mut notes = Vec::new();
    if omissions.has_skipped_lines {
        notes.extend(source.repeated_headers_note()?);
    }
    if let Some(line) = omissions.totals_line {
        notes.push(format!(
            "line {line} has totals, and ends the rows; --totals keep stores it"
        ));
    }
    if outline.is_incomplete() {
        notes.push("the rows have more fields than an index: it gets the first ones".to_owned());
    }
    if repeats.is_incomplete {
        notes
            .push("too many ids to compare: a repeated id may count as an existing key".to_owned());
    }
    Ok(notes)
}

/// The positions of the columns of CSV that an option names. The letter case matters only between similar names.
fn positions(source: &Source, option: &str, names: Option<&str>) -> io::Result<Vec<usize>> {
    let columns = &source.columns;
    let Some(names) = names.filter(|_| !columns.is_empty()) else {
        return Ok(Vec::new());
    };
    let find = |name: &str| {
        let is_similar = |it: &String| it.to_lowercase() == name.trim().to_lowercase();
        let exact = columns.iter().position(|it| it == name);
        exact.or_else(|| columns.iter().position(is_similar))
    };
    if let Some(position) = find(names) {
        return Ok(vec![position]);
    }
    let position = |name: &str| {
        find(name).ok_or_else(|| {
            let (columns, layout) = (listed(columns), source.layout.describe());
            io::Error::other(format!(
                "{option}: there is no column '{name}', only {columns} ({layout})"
            ))
        })
    };
    names.split(',').map(position).collect()
}

/// Whether a value of JSON is an object of several objects, whose names are probably their ids.
fn is_keyed(value: &str) -> bool {
    let mut count = 0;
    let mut are_objects = true;
    let result = json::for_each_field(value, |_, field| {
        count += 1;
        are_objects &= field.starts_with('{');
    });
    result.is_ok() && are_objects && count > 1
}

/// The advice for a row that wraps several objects: under their ids, or in a field, as the responses of many APIs do.
fn wrapper_note(row: &str) -> Option<String> {
    const ENTRIES: &str = "to_entries[] | {id: .key} + .value";
    if is_keyed(row) {
        return Some(format!(
            "the only row is an object of objects; for a key per object, load the output of: jq '{ENTRIES}' FILE"
        ));
    }
    let mut longest: Option<(String, &str)> = None;
    json::for_each_field(row, |name, value| {
        let elements = value.strip_prefix('[').map(str::trim_start);
        let is_longer = longest.as_ref().is_none_or(|it| it.1.len() < value.len());
        if is_longer && (elements.is_some_and(|it| it.starts_with('{')) || is_keyed(value)) {
            longest = Some((name.to_owned(), value));
        }
    })
    .ok()?;
    let (name, value) = longest?;
    let (container, filter) = match value.starts_with('[') {
        true => ("array", format!(".{name}")),
        false => ("object", format!("'.{name} | {ENTRIES}'")),
    };
    let is_identifier = name.starts_with(|it: char| !it.is_ascii_digit())
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_');
    let remedy = match is_identifier {
        true => format!("load the output of: jq {filter} FILE"),
        false => format!("extract the {container} first"),
    };
    Some(format!(
        "the only row has an {container} of objects in '{name}'; for a key per object, {remedy}"
    ))
}

/// The error if no row of JSON has an id. `row` is the first one; the fields of its objects are listed as paths.
fn lacks_field(key: &str, row: &str, wrapper_note: Option<String>) -> io::Error {
    let mut names = Vec::new();
    let result = json::for_each_field(row, |name, value| {
        let count = names.len();
        if value.starts_with('{') {
            // A malformed object is listed by its own name.
            let _ = json::for_each_field(value, |inner, _| names.push(format!("{name}.{inner}")));
        }
        if names.len() == count {
            names.push(name.to_owned());
        }
    });
    let found = match result {
        Ok(()) => format!("the first one has the fields {}", listed(&names)),
        Err(_) => "the first one is not an object".to_owned(),
    };
    let advice = wrapper_note.map_or(String::new(), |note| format!("; {note}"));
    io::Error::other(format!(
        "--key: no row has a string or a number in '{key}'; {found}{advice}"
    ))
}

fn listed(names: &[String]) -> String {
    let more = if names.len() > LISTED_MAX {
        ", …"
    } else {
        ""
    };
    names[..names.len().min(LISTED_MAX)].join(", ") + more
}
