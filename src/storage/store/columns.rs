//! Entries of snapshot blocks as columns, for SQL.
//!
//! | table | columns |
//! |---|---|
//! | keys | key, type, value (of a string or a document), ttl |
//! | hashes | key, field, value, ttl |
//! | lists | key, position, value |
//! | sets | key, member |
//! | sorted sets | key, member, score |
//! | streams | key, id, time, value: the fields in JSON |
//!
//! A time to live is in seconds, as `TTL` returns it; the time of an entry in Unix milliseconds. Integers are
//! little-endian, because the program that reads the columns uses them as they are:
//!
//! ```text
//! number of rows u32, then for each column:
//!   text      0 | rows x is null u8 | rows x end of the text u32 | the texts
//!   integer   1 | rows x is null u8 | rows x i64
//!   float     2 | rows x is null u8 | rows x f64
//! ```

use serde_json::{Map, Value as Json};

use super::databases::read_block;
use super::gatherer::Gatherer;
use super::structures::collection::View;
use super::structures::records::{Records, split_expiry};
use super::{Entry, is_expired, modules};
use crate::command::op::ValueType;
use crate::command::operands::score_of;
use crate::command::stream_id::{ID_BYTES, StreamId};

const TEXT: u8 = 0;
const INTEGER: u8 = 1;
const FLOAT: u8 = 2;
/// Columns that a table has at most.
const COLUMNS_MAX: usize = 4;

named! {
    /// What a scan returns rows of.
    enum Table;
    /// All keys.
    Keys = "keys",
    /// The fields of hashes.
    Hashes = "hashes",
    /// The elements of lists.
    Lists = "lists",
    /// The members of sets.
    Sets = "sets",
    /// The members of sorted sets.
    SortedSets = "sorted_sets",
    /// The entries of streams.
    Streams = "streams",
}

#[derive(Clone, Copy)]
enum Cell<'a> {
    Null,
    Text(&'a [u8]),
    Integer(i64),
    Float(f64),
}

use Cell::{Float, Integer, Null, Text};

/// One column that is being written.
#[derive(Default)]
struct Column {
    kind: u8,
    nulls: Vec<u8>,
    fixed: Vec<u8>,
    text: Vec<u8>,
}

impl Column {
    fn push(&mut self, cell: Cell<'_>) {
        self.nulls.push(matches!(cell, Null).into());
        match cell {
            Integer(value) => self.fixed.extend_from_slice(&value.to_le_bytes()),
            Float(value) => self.fixed.extend_from_slice(&value.to_le_bytes()),
            Null if self.kind != TEXT => self.fixed.extend_from_slice(&[0; 8]),
            Null => self.end_text(b""),
            Text(value) => self.end_text(value),
        }
    }

    fn end_text(&mut self, value: &[u8]) {
        self.text.extend_from_slice(value);
        let end = self.text.len() as u32;
        self.fixed.extend_from_slice(&end.to_le_bytes());
    }
}

/// Converts the blocks of one scan.
pub struct ColumnReader {
    table: Table,
    /// The requested columns, each with its number, and the rows that are not taken yet.
    columns: Vec<(usize, Column)>,
    rows: u32,
    /// What has expired at this time is left out, in Unix milliseconds.
    at_ms: u64,
    /// The elements so far of the last large list. It has several parts, and small lists may be between them.
    listed: i64,
    /// If the values of keys are requested: the parts so far of a large document.
    documents: Option<Gatherer>,
}

impl Table {
    /// The kinds of its columns.
    fn kinds(self) -> &'static [u8] {
        match self {
            Table::Keys => &[TEXT, TEXT, TEXT, INTEGER],
            Table::Hashes => &[TEXT, TEXT, TEXT, INTEGER],
            Table::Lists => &[TEXT, INTEGER, TEXT],
            Table::Sets => &[TEXT, TEXT],
            Table::SortedSets => &[TEXT, TEXT, FLOAT],
            Table::Streams => &[TEXT, TEXT, INTEGER, TEXT],
        }
    }

    /// The type of the keys that have rows; `None`: all.
    fn value_type(self) -> Option<ValueType> {
        match self {
            Table::Keys => None,
            Table::Hashes => Some(ValueType::Hash),
            Table::Lists => Some(ValueType::List),
            Table::Sets => Some(ValueType::Set),
            Table::SortedSets => Some(ValueType::SortedSet),
            Table::Streams => Some(ValueType::Stream),
        }
    }
}

impl ColumnReader {
    /// Reads these columns of a table, as of `at_ms`. `None`: there is no such column.
    pub fn new(table: Table, columns: Vec<usize>, at_ms: u64) -> Option<ColumnReader> {
        let column = |number: usize| {
            let kind = *table.kinds().get(number)?;
            Some((
                number,
                Column {
                    kind,
                    ..Column::default()
                },
            ))
        };
        Some(ColumnReader {
            table,
            documents: (table == Table::Keys && columns.contains(&2)).then(Gatherer::default),
            columns: columns.into_iter().map(column).collect::<Option<_>>()?,
            rows: 0,
            at_ms,
            listed: 0,
        })
    }

    /// Adds the rows of the keys in a block that `is_selected` accepts.
    ///
    /// # Errors
    /// The block is malformed.
    pub fn read(
        &mut self,
        (block, is_last): (&[u8], bool),
        is_selected: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(), String> {
        let (mut columns, mut rows) = (std::mem::take(&mut self.columns), self.rows);
        let mut add = |cells: [Cell<'_>; COLUMNS_MAX]| {
            rows += 1;
            for (number, column) in &mut columns {
                column.push(cells[*number]);
            }
        };
        let (mut documents, mut added) = (self.documents.take(), Ok(()));
        let result = read_block(block, &mut |_, key, entry| {
            let kind = entry.encoding.value_type();
            let is_in = self.table.value_type().is_none_or(|wanted| wanted == kind);
            if is_in && !is_expired(entry.expire_at_ms, self.at_ms) && is_selected(key) {
                match documents.as_mut().filter(|_| kind == ValueType::Module) {
                    Some(parts) => {
                        added = parts.add((0, key), entry, &mut |_, key, whole| {
                            self.add_document(key, whole, &mut add);
                        });
                    }
                    None => self.add_rows(key, entry, &mut add),
                }
            }
            added.is_ok()
        });
        if let Some(parts) = documents.as_mut().filter(|_| is_last) {
            parts.finish(&mut |_, key, whole| self.add_document(key, whole, &mut add));
        }
        (self.columns, self.rows, self.documents) = (columns, rows, documents);
        result.and(added.map_err(String::from))
    }

    /// Bytes of the rows that are not taken yet; at least one for each row.
    pub fn bytes(&self) -> usize {
        let bytes = |(_, it): &(usize, Column)| 1 + it.nulls.len() + it.fixed.len() + it.text.len();
        self.rows as usize + self.columns.iter().map(bytes).sum::<usize>()
    }

    /// Removes the rows and returns them in the format of the module.
    pub fn take(&mut self) -> Vec<u8> {
        let mut out = Vec::with_capacity(size_of::<u32>() + self.bytes());
        out.extend(std::mem::take(&mut self.rows).to_le_bytes());
        for (_, column) in &mut self.columns {
            out.push(column.kind);
            out.append(&mut column.nulls);
            out.append(&mut column.fixed);
            out.append(&mut column.text);
        }
        out
    }

    fn ttl(&self, expire_at_ms: Option<u64>) -> Cell<'static> {
        expire_at_ms.map_or(Null, |at_ms| {
            Integer(((at_ms.saturating_sub(self.at_ms) + 500) / 1_000).cast_signed())
        })
    }

    fn add_document(
        &self,
        key: &[u8],
        entry: Entry<'_>,
        add: &mut dyn FnMut([Cell<'_>; COLUMNS_MAX]),
    ) {
        let (kind, text) = (Text(entry.type_name().as_bytes()), modules::text(entry));
        add([
            Text(key),
            kind,
            text.as_deref().map_or(Null, Text),
            self.ttl(entry.expire_at_ms),
        ]);
    }

    fn add_rows(
        &mut self,
        key: &[u8],
        entry: Entry<'_>,
        add: &mut dyn FnMut([Cell<'_>; COLUMNS_MAX]),
    ) {
        let view = View::of(entry);
        match self.table {
            // A large collection is in several parts.
            Table::Keys if entry.continues => {}
            Table::Keys => {
                let kind = entry.encoding.value_type();
                let value = match kind {
                    ValueType::String => Text(entry.value),
                    _ => Null,
                };
                let kind = Text(entry.type_name().as_bytes());
                add([Text(key), kind, value, self.ttl(entry.expire_at_ms)]);
            }
            Table::Hashes => {
                for record in Records(entry.value) {
                    let (field, value) = view.element(record);
                    let (expire_at_ms, _) = split_expiry(record);
                    if !is_expired(expire_at_ms, self.at_ms) {
                        add([Text(key), Text(field), Text(value), self.ttl(expire_at_ms)]);
                    }
                }
            }
            Table::Lists => {
                let mut position = if entry.continues { self.listed } else { 0 };
                for value in Records(entry.value) {
                    add([Text(key), Integer(position), Text(value), Null]);
                    position += 1;
                }
                if entry.encoding.is_tree() {
                    self.listed = position;
                }
            }
            Table::Sets => {
                let members = view.all();
                members.for_each(|(member, _)| add([Text(key), Text(member), Null, Null]));
            }
            Table::SortedSets => {
                for (member, score) in view.all() {
                    add([Text(key), Text(member), Float(score_of(score)), Null]);
                }
            }
            Table::Streams => {
                // Others are not entries, but the state of the stream.
                let entries = Records(entry.value).filter_map(|it| it.strip_prefix(&[0]));
                for record in entries {
                    let id = StreamId::from_bytes(record);
                    let fields = fields_as_json(&record[ID_BYTES..]);
                    let text = id.to_string();
                    let time = Integer(id.ms.cast_signed());
                    add([
                        Text(key),
                        Text(text.as_bytes()),
                        time,
                        Text(fields.as_bytes()),
                    ]);
                }
            }
        }
    }
}

/// The fields of an entry of a stream. Of several with the same name, the last one counts.
fn fields_as_json(fields: &[u8]) -> String {
    // As in the engine, a byte that is not UTF-8 keeps its digits, so that different values stay different.
    let text = |word: &[u8]| {
        let mut text = String::new();
        for chunk in word.utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().map(|it| format!("\u{fffd}{it:02x}")));
        }
        text
    };
    let (mut all, mut words) = (Map::new(), Records(fields));
    while let (Some(name), Some(value)) = (words.next(), words.next()) {
        all.insert(text(name), Json::String(text(value)));
    }
    Json::Object(all).to_string()
}
