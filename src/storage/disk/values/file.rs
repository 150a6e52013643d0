//! One value file: a [snapshot file](crate::disk::snapshot_file) with short blocks and an index.
//!
//! ```text
//!   meta    the name of the file
//!   block   (id number | value string) …                           in the order of the ids
//!   index   bytes of all values number | (first id number | offset number) …   as differences to the block before
//! ```
//!
//! Number and string are those of [`binary`](crate::command::binary). The index stays in memory, so a value takes one
//! read.

use std::io;
use std::sync::Arc;

use super::name::{ValueFileName, ValueId};
use crate::command::binary::{Malformed, Reader, put_number, put_string};
use crate::disk::encryption::{Entropy, KEY_BYTES, KeyLookup};
use crate::disk::header::TIERING_FORMAT;
use crate::disk::snapshot_file::random::BlockReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::snapshot_file::{self, BlockPlace};
use crate::disk::{Damage, Disk};
use crate::testing::buggify::{self, Size};

/// The longest value. With its id and its length, it fills a block.
pub const VALUE_BYTES_MAX: usize = snapshot_file::BLOCK_BYTES_MAX - 32;
/// Bytes of the values in a file that compaction writes.
const FILE_BYTES_MAX: usize = 64 << 20;
/// Bytes of a block, unless it has one longer value.
const BLOCK_BYTES: usize = 4 << 10;
/// Bytes of neighbouring blocks that are read at once.
const READ_BYTES_MAX: u32 = 256 << 10;

/// Bytes of the values in a file at most. The sizes of spills, caches and sorted runs are parts of it.
pub fn file_bytes_max() -> usize {
    buggify::size(Size::ValueFile, FILE_BYTES_MAX)
}

/// Writes a value file. Every call blocks on the disk.
pub struct ValueWriter {
    writer: SnapshotWriter,
    block: Vec<u8>,
    /// The entries of the index so far.
    index: Vec<u8>,
    /// First id and offset of the last block in the index.
    indexed: (ValueId, u64),
    /// The least id that may follow.
    next_id: ValueId,
    end_id: ValueId,
    value_bytes: u64,
}

impl ValueWriter {
    /// Begins a file. `key` is the id and secret of the encryption key.
    ///
    /// # Errors
    /// The disk's.
    pub fn create(
        disk: Arc<dyn Disk>,
        name: &ValueFileName,
        key: Option<(u32, [u8; KEY_BYTES])>,
        entropy: &mut Entropy,
    ) -> io::Result<ValueWriter> {
        let text = name.text();
        let (meta, header) = (text.as_bytes(), (TIERING_FORMAT, 0));
        Ok(ValueWriter {
            writer: SnapshotWriter::create_with(disk, &text, key, entropy, meta, header)?,
            block: Vec::new(),
            index: Vec::new(),
            indexed: (0, 0),
            next_id: name.ids.start,
            end_id: name.ids.end,
            value_bytes: 0,
        })
    }

    /// Adds a value of at most [`VALUE_BYTES_MAX`]. The ids ascend, within those of the name.
    ///
    /// # Errors
    /// The disk's.
    pub fn add(&mut self, id: ValueId, value: &[u8]) -> io::Result<()> {
        assert!((self.next_id..self.end_id).contains(&id), "the ids ascend");
        if self.block.len() + value.len() > BLOCK_BYTES.min(file_bytes_max() / 16) {
            self.end_block()?;
        }
        if self.block.is_empty() {
            let offset = self.writer.next_place().offset;
            put_number(id - self.indexed.0, &mut self.index);
            put_number(offset - self.indexed.1, &mut self.index);
            self.indexed = (id, offset);
        }
        put_number(id, &mut self.block);
        put_string(value, &mut self.block);
        self.next_id = id + 1;
        self.value_bytes += value.len() as u64;
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if !self.block.is_empty() {
            self.writer.block(0, &self.block)?;
            self.block.clear();
        }
        Ok(())
    }

    /// Ends the file and returns its length. On return all of it is durable.
    ///
    /// # Errors
    /// The disk's.
    pub fn finish(mut self) -> io::Result<u64> {
        self.end_block()?;
        let mut index = Vec::new();
        put_number(self.value_bytes, &mut index);
        index.extend_from_slice(&self.index);
        self.writer.finish_with_index(&index)
    }
}

/// An open value file.
pub struct ValueFile {
    /// Its name.
    pub name: ValueFileName,
    /// Bytes of all its values, before compression.
    pub value_bytes: u64,
    blocks: BlockReader,
    /// The first id of each block.
    first_ids: Vec<ValueId>,
    /// The offset of each block, and the end of the last one.
    offsets: Vec<u32>,
}

impl ValueFile {
    /// Opens a file with this length, and reads its index.
    ///
    /// # Errors
    /// The file cannot be read, its beginning or its index is corrupted, or `keys` does not have its key.
    pub fn open(
        disk: Arc<dyn Disk>,
        name: ValueFileName,
        file_bytes: u64,
        keys: KeyLookup<'_>,
    ) -> Result<ValueFile, Damage> {
        let text = name.text();
        let (blocks, meta) = BlockReader::open(disk, &text, keys)?;
        if meta != text.as_bytes() {
            return Err(blocks.damage(0, "its contents differ from its name"));
        }
        let (index, place) = blocks.read_index(file_bytes)?;
        let mut file = ValueFile {
            name,
            value_bytes: 0,
            blocks,
            first_ids: Vec::new(),
            offsets: Vec::new(),
        };
        match file.load_index(&index, place) {
            Some(()) => Ok(file),
            None => Err(file.blocks.damage(place.offset, "invalid index")),
        }
    }

    /// `None` if the index at this place is invalid.
    fn load_index(&mut self, index: &[u8], place: BlockPlace) -> Option<()> {
        let mut reader = Reader::new(index);
        self.value_bytes = reader.number().ok()?;
        let (mut id, mut offset) = (0u64, 0u32);
        while reader.left() > 0 {
            id = id.checked_add(reader.number().ok()?)?;
            offset = offset.checked_add(reader.number().ok()?.try_into().ok()?)?;
            self.first_ids.push(id);
            self.offsets.push(offset);
        }
        self.offsets.push(place.offset.try_into().ok()?);
        self.first_ids.shrink_to_fit();
        self.offsets.shrink_to_fit();
        (u64::from(offset) < place.offset).then_some(())
    }

    /// Id of the encryption key; 0: not encrypted.
    pub fn key_id(&self) -> u32 {
        self.blocks.key_id()
    }

    /// The position of the only block that may have an id.
    fn block_of(&self, id: ValueId) -> Option<usize> {
        let after = self.first_ids.partition_point(|&first| first <= id);
        after.checked_sub(1).filter(|_| id < self.name.ids.end)
    }

    /// [Announces](Disk::announce_read) the read of the block with an id.
    pub(super) fn announce(&self, id: ValueId) {
        if let Some(block) = self.block_of(id) {
            (self.blocks).announce(self.offsets[block].into()..self.offsets[block + 1].into());
        }
    }

    /// Passes the values of the first of these ascending ids to `found`: those that one read of the disk returns, up to
    /// one that the file lacks. Returns their number.
    ///
    /// # Errors
    /// A block is corrupted or cannot be read. No value was passed then.
    pub(super) fn read(
        &self,
        ids: &[ValueId],
        found: &mut dyn FnMut(ValueId, &[u8]),
    ) -> Result<usize, Damage> {
        let Some(first) = self.block_of(ids[0]) else {
            return Ok(0);
        };
        let start = self.offsets[first];
        let is_near = |&it: &usize| it == first || self.offsets[it + 1] - start <= READ_BYTES_MAX;
        let mut blocks: Vec<usize> = (ids.iter())
            .map_while(|&id| self.block_of(id).filter(is_near))
            .collect();
        blocks.dedup();
        let end = self.offsets[blocks[blocks.len() - 1] + 1];
        let stored = self.blocks.read_stored(start.into()..end.into())?;
        let mut count = 0;
        let mut raw = Vec::new();
        for block in blocks {
            let part =
                (self.offsets[block] - start) as usize..(self.offsets[block + 1] - start) as usize;
            match self.read_block(block, &stored[part], &mut raw, &ids[count..], found) {
                Ok(passed) => count += passed,
                // The next call begins with this block, and fails.
                Err(_) if count > 0 => break,
                Err(damage) => return Err(damage),
            }
        }
        Ok(count)
    }

    /// Passes the values of the first ids, as far as this block has them. Returns their number.
    fn read_block(
        &self,
        block: usize,
        stored: &[u8],
        raw: &mut Vec<u8>,
        ids: &[ValueId],
        found: &mut dyn FnMut(ValueId, &[u8]),
    ) -> Result<usize, Damage> {
        let place = BlockPlace {
            offset: self.offsets[block].into(),
            // The meta block comes first.
            number: block as u64 + 1,
        };
        self.blocks.decode(place, stored, raw)?;
        let records =
            records(raw).map_err(|it| self.blocks.damage(place.offset, &it.to_string()))?;
        let mut count = 0;
        for (id, value) in records {
            // Copies of a key have the same id.
            while ids.get(count) == Some(&id) {
                found(id, value);
                count += 1;
            }
        }
        Ok(count)
    }
}

/// The ids and values in a block.
fn records(block: &[u8]) -> Result<Vec<(ValueId, &[u8])>, Malformed> {
    let mut reader = Reader::new(block);
    let mut records = Vec::new();
    while reader.left() > 0 {
        records.push((reader.number()?, reader.string()?));
    }
    Ok(records)
}
