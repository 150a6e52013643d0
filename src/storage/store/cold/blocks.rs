//! Stubs and chunks in the blocks of a snapshot.
//!
//! A snapshot that keeps its stubs begins with this block, and never leaves its node:
//!
//! ```text
//! 84 | number      all ids of the snapshot are below this one
//! ```
//!
//! All other readers of a snapshot [take](take_cold) the stubs out of its blocks, and all parts of the collections with
//! chunks. They expand them later.

use super::chunk::Chunk;
use super::stub::Stub;
use crate::command::binary::{Reader, put_number};
use crate::command::op::Encoding;
use crate::disk::values::name::ValueId;
use crate::store::Entry;
use crate::store::databases::marks::{begin_block, split_entries};
use crate::store::snapshot::{Form, Record, put_entry, read_record};
use crate::store::structures::records::Records;

/// First byte of the block with the end of the ids.
const END_MARK: u8 = 0x84;

/// The first block of a snapshot whose stubs have ids below `end`.
pub fn end_block(end: ValueId) -> Vec<u8> {
    let mut block = vec![END_MARK];
    put_number(end, &mut block);
    block
}

/// The end of the ids, if this is the block with which a snapshot with stubs begins.
pub fn read_end(block: &[u8]) -> Option<ValueId> {
    let mut reader = Reader::new(block.strip_prefix(&[END_MARK])?);
    reader.number().ok().filter(|_| reader.left() == 0)
}

/// An entry of a snapshot that has a stub.
#[derive(Clone, Copy)]
pub struct ColdEntry<'a> {
    /// The number of the database.
    pub db: u8,
    /// The stub.
    pub stub: Stub,
    /// The entry, as its block has it.
    pub bytes: &'a [u8],
}

impl<'a> ColdEntry<'a> {
    /// `None` unless these are the [`bytes`](Self::bytes) of such an entry.
    pub fn decode(db: u8, bytes: &'a [u8]) -> Option<ColdEntry<'a>> {
        match read_record(&mut Reader::new(bytes)).ok()?.form {
            Form::Stub(stub) => Some(ColdEntry { db, stub, bytes }),
            Form::Value | Form::HotPart | Form::Chunks => None,
        }
    }

    /// Appends the entry with its value to a block of its database, which may be empty.
    pub fn expand(self, value: &[u8], block: &mut Vec<u8>) {
        let record = read_record(&mut Reader::new(self.bytes)).expect("it was read before");
        append(
            self.db,
            record.key,
            Entry {
                value,
                ..record.entry
            },
            block,
        );
    }
}

fn append(db: u8, key: &[u8], entry: Entry<'_>, block: &mut Vec<u8>) {
    if block.is_empty() {
        begin_block(db, block);
    }
    put_entry(key, entry, block);
}

/// The size of a collection with chunks, which its expanded parts do not show before the last one.
#[derive(Debug, Clone, Copy, Default)]
pub struct ChunkedLength {
    /// Number of its elements or entries: at least one.
    pub elements: usize,
    /// About their bytes.
    pub bytes: usize,
}

/// A part of a collection with chunks, in a snapshot. The parts of a collection must stay in their order.
#[derive(Clone, Copy)]
pub struct ChunkedPart<'a> {
    /// The number of the database.
    pub db: u8,
    /// The entry, as its block has it.
    pub bytes: &'a [u8],
    record: Record<'a>,
}

impl<'a> ChunkedPart<'a> {
    /// `None` unless these are the [`bytes`](Self::bytes) of such a part.
    pub fn decode(db: u8, bytes: &'a [u8]) -> Option<ChunkedPart<'a>> {
        let record = read_record(&mut Reader::new(bytes)).ok()?;
        matches!(record.form, Form::HotPart | Form::Chunks).then_some(ChunkedPart {
            db,
            bytes,
            record,
        })
    }

    /// Whether it is the first part of its key.
    pub fn is_first(self) -> bool {
        !self.record.entry.continues
    }

    /// Adds its elements to the length of its key.
    pub fn count(self, length: &mut ChunkedLength) {
        let Entry {
            value, encoding, ..
        } = self.record.entry;
        let mut add = |elements, bytes| {
            length.elements += elements;
            length.bytes += bytes;
        };
        if let Form::Chunks = self.record.form {
            return Chunk::all_in(value, encoding).for_each(|it| add(it.len, it.bytes()));
        }
        let is_element = |record: &&[u8]| encoding != Encoding::Stream || record.starts_with(&[0]);
        Records(value)
            .filter(is_element)
            .for_each(|it| add(1, it.len()));
    }

    /// The stubs of its chunks; none if it has elements.
    pub fn stubs(self) -> impl Iterator<Item = Stub> {
        let Record { entry, form, .. } = self.record;
        let chunks = if matches!(form, Form::Chunks) {
            entry.value
        } else {
            &[]
        };
        Chunk::all_in(chunks, entry.encoding).map(|it| it.stub)
    }

    /// Appends its elements as an ordinary part to a block of its database, which may be empty.
    pub fn expand_elements(self, block: &mut Vec<u8>) {
        append(self.db, self.record.key, self.record.entry, block);
    }

    /// The same for the value of its chunk with this number.
    pub fn expand_chunk(self, number: usize, value: &[u8], block: &mut Vec<u8>) {
        let entry = Entry {
            value,
            continues: self.record.entry.continues || number > 0,
            ..self.record.entry
        };
        append(self.db, self.record.key, entry, block);
    }
}

/// What only the node of a snapshot can read.
#[derive(Clone, Copy)]
pub enum Cold<'a> {
    /// A key whose whole value is cold.
    Entry(ColdEntry<'a>),
    /// A part of a key with chunks.
    Part(ChunkedPart<'a>),
}

impl<'a> Cold<'a> {
    /// The name of its key.
    pub fn key(self) -> &'a [u8] {
        match self {
            Cold::Entry(entry) => {
                let record = read_record(&mut Reader::new(entry.bytes));
                record.expect("it was read before").key
            }
            Cold::Part(part) => part.record.key,
        }
    }
}

/// Passes the entries with stubs and the parts of collections with chunks to `found`, and removes them from the block.
/// It may be empty then. It is not copied, because it may have a string that takes a third of the memory.
///
/// # Errors
/// The block is malformed.
pub fn take_cold(block: &mut Vec<u8>, found: &mut dyn FnMut(Cold<'_>)) -> Result<(), String> {
    let Some((db, entries)) = split_entries(block)? else {
        return Ok(());
    };
    let first = block.len() - entries.len();
    let mut next = first;
    let mut kept_end = first;
    while next < block.len() {
        let mut reader = Reader::new(&block[next..]);
        let record = read_record(&mut reader).map_err(|it| it.to_string())?;
        let place = next..block.len() - reader.left();
        let bytes = &block[place.clone()];
        next = place.end;
        match record.form {
            Form::Stub(stub) => found(Cold::Entry(ColdEntry { db, stub, bytes })),
            Form::HotPart | Form::Chunks => found(Cold::Part(ChunkedPart { db, bytes, record })),
            Form::Value => {
                block.copy_within(place.clone(), kept_end);
                kept_end += place.len();
            }
        }
    }
    block.truncate(if kept_end == first { 0 } else { kept_end });
    Ok(())
}
