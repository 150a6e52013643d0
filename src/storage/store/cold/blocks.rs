//! Stubs in the blocks of a snapshot.
//!
//! A snapshot that keeps its stubs begins with this block, and never leaves its node:
//!
//! ```text
//! 84 | number      all ids of the snapshot are below this one
//! ```
//!
//! All other readers of a snapshot [take](take_stubs) the stubs out of its blocks, and [expand](ColdEntry::expand)
//! them later.

use super::stub::Stub;
use crate::command::binary::{Reader, put_number};
use crate::disk::values::name::ValueId;
use crate::store::Entry;
use crate::store::databases::marks::{begin_block, split_entries};
use crate::store::snapshot::{put_entry, read_record};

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
        let stub = read_record(&mut Reader::new(bytes)).ok()?.stub?;
        Some(ColdEntry { db, stub, bytes })
    }

    /// Appends the entry with its value to a block of its database, which may be empty.
    pub fn expand(self, value: &[u8], block: &mut Vec<u8>) {
        let record = read_record(&mut Reader::new(self.bytes)).expect("it was read before");
        if block.is_empty() {
            begin_block(self.db, block);
        }
        let entry = Entry {
            value,
            ..record.entry
        };
        put_entry(record.key, entry, block);
    }
}

/// Passes the entries with stubs to `found`, and returns the block without them. It may be empty.
///
/// # Errors
/// The block is malformed.
pub fn take_stubs(block: &[u8], found: &mut dyn FnMut(ColdEntry<'_>)) -> Result<Vec<u8>, String> {
    let Some((db, entries)) = split_entries(block)? else {
        return Ok(block.to_vec());
    };
    let (mut reader, mut others) = (Reader::new(entries), Vec::new());
    while reader.left() > 0 {
        let rest = reader.rest();
        let record = read_record(&mut reader).map_err(|it| it.to_string())?;
        let bytes = &rest[..rest.len() - reader.left()];
        if let Some(stub) = record.stub {
            found(ColdEntry { db, stub, bytes });
            continue;
        }
        if others.is_empty() {
            begin_block(db, &mut others);
        }
        others.extend_from_slice(bytes);
    }
    Ok(others)
}
