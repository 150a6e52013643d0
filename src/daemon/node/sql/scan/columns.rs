//! The conversion of the entries of a scan to columns.

use crate::access::user::User;
use crate::engine::readers::Converter;
use crate::store::cold::blocks::ChunkedLength;
use crate::store::columns::ColumnReader;

/// Bytes of columns in one reply, or up to one block more.
const BATCH_BYTES: usize = 64 << 10;

/// The converter of a scan.
pub struct Columns {
    /// A part for each table that the query reads.
    pub parts: Vec<(ColumnReader, Selection)>,
    /// Whether each batch begins with the index of its part: a little-endian `u32`.
    pub is_numbered: bool,
}

impl Converter for Columns {
    fn wants(&self, key: &[u8]) -> bool {
        self.parts.iter().any(|(_, it)| it.contains(key))
    }

    fn convert(
        &mut self,
        blocks: &[Vec<u8>],
        _: Vec<ChunkedLength>,
        is_last: bool,
    ) -> Vec<Vec<u8>> {
        let mut batches = Vec::new();
        for (nth, block) in (1..).zip(blocks) {
            batches.extend(self.add(block, is_last && nth == blocks.len()));
        }
        batches
    }
}

impl Columns {
    /// Adds the rows of a block. Returns the batches that are full or the last ones.
    fn add(&mut self, block: &[u8], is_last: bool) -> Vec<Vec<u8>> {
        let mut batches = Vec::new();
        for (index, (reader, selection)) in (0u32..).zip(&mut self.parts) {
            let read = reader.read((block, is_last), &|key| selection.contains(key));
            read.expect("a snapshot gathers valid blocks");
            if is_last || reader.bytes() >= BATCH_BYTES {
                batches.push(match self.is_numbered {
                    true => [&index.to_le_bytes()[..], &reader.take()].concat(),
                    false => reader.take(),
                });
            }
        }
        batches
    }
}

/// The keys that are converted.
pub struct Selection {
    /// Only those that begin with these bytes.
    pub prefix: Vec<u8>,
    /// Only this one; `None`: all.
    pub key: Option<String>,
    /// Only those for which all of these [users](User::for_query) have a read pattern.
    pub users: Vec<User>,
    /// Only one of several shares: its number and their count. The CRC32C of a key decides, in all releases.
    pub share: Option<(u64, u64)>,
}

impl Selection {
    fn contains(&self, key: &[u8]) -> bool {
        let only = self.key.as_ref();
        let is_own =
            |(number, count)| u64::from(crc32c::crc32c(key)).checked_rem(count) == Some(number);
        let may_read = |user: &User| user.selectors.iter().any(|it| it.has_read_pattern(key));
        key.starts_with(&self.prefix)
            && self.share.is_none_or(is_own)
            && only.is_none_or(|only| only.as_bytes() == key)
            && self.users.iter().all(may_read)
    }
}
