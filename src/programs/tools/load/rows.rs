//! The second pass over a file: from each row to a key and its value.

use std::fmt::Write;
use std::io;
use std::ops::{ControlFlow, Range};

use marline_reader::json::{self, Value};
use marline_reader::records::Record;

use super::columns::Cell;
use super::ids::{Defect, IdSource, Repeats, push_stored_id};
use super::numbers;
use super::plan::Plan;
use super::request::{KeyType, Request};

/// Rows and bytes at which a batch is full.
const BATCH_ROWS: usize = 16_000;
const BATCH_BYTES: usize = 2 << 20;

/// A key, followed by its document or by the fields and values of its hash.
pub(super) struct Row {
    text: String,
    /// Where each word ends in the text.
    ends: Vec<usize>,
}

impl Row {
    fn end_word(&mut self) {
        self.ends.push(self.text.len());
    }

    fn push_field(&mut self, name: &str, value: &str) {
        for word in [name, value] {
            self.text.push_str(word);
            self.end_word();
        }
    }

    pub(super) fn key(&self) -> &str {
        &self.text[..self.ends[0]]
    }

    /// The words after the key.
    pub(super) fn value(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let word = |ends: &[usize]| &self.text.as_bytes()[ends[0]..ends[1]];
        self.ends.windows(2).map(word)
    }
}

/// What has become of a row of the file.
pub(super) struct Entry {
    pub(super) line: u64,
    pub(super) row: Result<Row, Defect>,
    /// The line of an earlier row with the same id.
    pub(super) earlier_line: Option<u64>,
}

/// Converts the rows of one file.
struct Converter<'p> {
    plan: &'p Plan,
    request: &'p Request,
    /// The name of each column in JSON, with its colon.
    labels: Vec<String>,
    /// The id of the current row, as it is written.
    id: String,
    /// The bytes and the words of the previous row, which the next one is likely to have.
    usual_bytes: usize,
    usual_words: usize,
}

/// Passes all rows to `send` in batches, until it returns false.
///
/// # Errors
/// The file cannot be read.
pub(super) fn read(
    plan: &Plan,
    request: &Request,
    mut repeats: Repeats,
    send: &mut dyn FnMut(Vec<Entry>) -> bool,
) -> io::Result<()> {
    let label = |name: &str| {
        let mut label = String::new();
        push_json_string(name, &mut label);
        label + ":"
    };
    let mut converter = Converter {
        plan,
        request,
        labels: plan.columns.iter().map(|it| label(&it.name)).collect(),
        id: String::new(),
        usual_bytes: 0,
        usual_words: 0,
    };
    let (mut batch, mut bytes, mut number) = (Vec::new(), 0, 0);
    plan.source.for_each_row(&mut |line, record| {
        number += 1;
        let row = converter.convert(record, number);
        let mut earlier_line = None;
        if let Ok(row) = &row {
            bytes += row.text.capacity() + size_of_val(&row.ends[..]);
            earlier_line = repeats.earlier_line(&row.key()[request.prefix.len()..], line);
        }
        batch.push(Entry {
            line,
            row,
            earlier_line,
        });
        if batch.len() >= BATCH_ROWS || bytes >= BATCH_BYTES {
            bytes = 0;
            if !send(std::mem::take(&mut batch)) {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    if !batch.is_empty() {
        send(batch);
    }
    Ok(())
}

impl Converter<'_> {
    fn convert(&mut self, record: Result<Record<'_>, String>, number: u64) -> Result<Row, Defect> {
        let record = record.map_err(Defect::Malformed)?;
        let plan = self.plan;
        (plan.ids).read(&record, number, &plan.source.columns, &mut self.id)?;
        let mut row = Row {
            text: String::with_capacity(self.usual_bytes + self.usual_bytes / 4),
            ends: Vec::with_capacity(self.usual_words),
        };
        row.text.push_str(&self.request.prefix);
        match (&plan.ids, &record) {
            (IdSource::Columns(positions), Record::Cells(text, cells)) => {
                let part = |at: usize| &text[cells[at].clone()];
                push_stored_id(&plan.source, &plan.columns, positions, part, &mut row.text)?;
            }
            _ => row.text.push_str(&self.id),
        }
        row.end_word();
        match (record, self.request.key_type) {
            (Record::Cells(text, cells), KeyType::Document) => {
                self.push_document(text, cells, &mut row);
            }
            (Record::Cells(text, cells), KeyType::Hash) => self.push_cells(text, cells, &mut row),
            (Record::Json(json), KeyType::Document) => {
                let json = plan.outline.with_quotes(json);
                row.text.push_str(&numbers::with_exact_numbers(&json));
                row.end_word();
            }
            (Record::Json(json), KeyType::Hash) => {
                push_fields(json, &mut row).map_err(Defect::Malformed)?;
            }
            (Record::Line(_), _) => unreachable!("the format is CSV or JSON"),
        }
        (self.usual_bytes, self.usual_words) = (row.text.len(), row.ends.len());
        match row.ends.len() {
            1 => Err(Defect::Malformed(
                "a hash needs a value, and the row has none".to_owned(),
            )),
            _ => Ok(row),
        }
    }

    fn push_document(&self, text: &str, cells: &[Range<usize>], row: &mut Row) {
        row.text.push('{');
        for (at, (column, label)) in self.plan.columns.iter().zip(&self.labels).enumerate() {
            row.text.extend((at > 0).then_some(','));
            row.text.push_str(label);
            match column.value(
                &text[cells[column.position].clone()],
                &self.plan.source.options,
            ) {
                Cell::Missing => row.text.push_str("null"),
                Cell::Text(text) => push_json_string(&text, &mut row.text),
                Cell::Literal(literal) => row.text.push_str(&literal),
            }
        }
        row.text.push('}');
        row.end_word();
    }

    fn push_cells(&self, text: &str, cells: &[Range<usize>], row: &mut Row) {
        for column in &self.plan.columns {
            match column.value(
                &text[cells[column.position].clone()],
                &self.plan.source.options,
            ) {
                Cell::Missing => {}
                Cell::Text(value) | Cell::Literal(value) => row.push_field(&column.name, &value),
            }
        }
    }
}

/// Appends the members of an object as the fields of a hash. Nested values stay JSON.
fn push_fields(object: &str, row: &mut Row) -> Result<(), String> {
    if !object.starts_with('{') {
        return Err("a hash needs an object".to_owned());
    }
    let mut result = Ok(());
    json::for_each_field(object, |name, value| match json::value(value) {
        Ok(Value::Text(text)) => row.push_field(name, &text),
        Ok(Value::Null) => {}
        Ok(_) if value == "NaN" => {}
        Ok(_) => row.push_field(name, value),
        Err(reason) => result = Err(reason),
    })?;
    result
}

fn push_json_string(mut text: &str, out: &mut String) {
    out.push('"');
    while let Some(at) = (text.bytes()).position(|it| it < b' ' || it == b'"' || it == b'\\') {
        out.push_str(&text[..at]);
        match text.as_bytes()[at] {
            sign @ (b'"' | b'\\') => out.extend(['\\', char::from(sign)]),
            control => {
                let _ = write!(out, "\\u{control:04x}");
            }
        }
        text = &text[at + 1..];
    }
    out.push_str(text);
    out.push('"');
}
