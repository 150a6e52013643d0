//! A chunk stands for adjacent elements of a list or a stream that are in a value file. Its value is a flat collection
//! with these elements. A snapshot has it as:
//!
//! ```text
//! id number | length number | CRC32C of the value u32 | elements number | bytes of their records number
//!           | the first and the last id, if they are entries of a stream
//! ```

use super::stub::Stub;
use crate::command::binary::{Reader, put_number};
use crate::command::op::Encoding;
use crate::command::stream_id::ID_BYTES;
use crate::disk::values::file::VALUE_BYTES_MAX;
use crate::testing::buggify::{self, Size};

/// The memory of a chunk, with its node and its share of the inner nodes.
pub(in crate::store) const CHUNK_MEMORY_BYTES: usize = 320;
/// The default of [`chunk_bytes`].
const CHUNK_BYTES: usize = 32 << 10;

/// Bytes of the elements in a chunk, plus the rest of its last leaf.
pub(in crate::store) fn chunk_bytes() -> usize {
    buggify::size(Size::Chunk, CHUNK_BYTES)
}

/// Whether a collection with this encoding may have chunks.
#[inline]
pub(in crate::store) fn may_have_chunks(encoding: Encoding) -> bool {
    matches!(encoding, Encoding::ListTree | Encoding::Stream)
}

/// Whether a collection whose elements have so many bytes is always spilled in chunks.
#[inline]
pub(in crate::store) fn is_long(encoding: Encoding, bytes: usize) -> bool {
    bytes > 2 * chunk_bytes() && may_have_chunks(encoding)
}

/// Whether a collection with so many bytes in memory has the leaves of a whole chunk, besides a chunk at each end.
#[inline]
pub(in crate::store) fn has_hot_middle(encoding: Encoding, hot_bytes: usize) -> bool {
    may_have_chunks(encoding) && hot_bytes > 3 * chunk_bytes()
}

/// The place and the properties of cold elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::store) struct Chunk {
    /// Its first [`tree_bytes`](Stub::tree_bytes) are those of the records.
    pub(in crate::store) stub: Stub,
    /// Number of elements: at least one.
    pub(in crate::store) len: usize,
    /// Of a stream: the id of the first entry. Otherwise zeros.
    pub(in crate::store) first: [u8; ID_BYTES],
    /// Of a stream: the id of the last entry. Otherwise zeros.
    pub(in crate::store) last: [u8; ID_BYTES],
}

impl Chunk {
    /// Bytes of its records in a tree.
    pub(in crate::store) fn bytes(&self) -> usize {
        self.stub.tree_bytes[0]
    }

    /// Appends the chunk of a collection with this encoding.
    pub(in crate::store) fn encode(&self, encoding: Encoding, out: &mut Vec<u8>) {
        put_number(self.stub.id, out);
        put_number(self.stub.len as u64, out);
        out.extend_from_slice(&self.stub.checksum.to_le_bytes());
        put_number(self.len as u64, out);
        put_number(self.bytes() as u64, out);
        if encoding == Encoding::Stream {
            out.extend_from_slice([self.first, self.last].as_flattened());
        }
    }

    /// The next chunk of a collection with this encoding; `None` if it is malformed.
    pub(in crate::store) fn decode(reader: &mut Reader<'_>, encoding: Encoding) -> Option<Chunk> {
        let size = |reader: &mut Reader<'_>| {
            let size = usize::try_from(reader.number().ok()?).ok()?;
            (1..=VALUE_BYTES_MAX).contains(&size).then_some(size)
        };
        let (id, value_len) = (reader.number().ok()?, size(reader)?);
        let checksum = u32::from_le_bytes(reader.bytes(4).ok()?.try_into().ok()?);
        let (len, bytes) = (size(reader)?, size(reader)?);
        let mut entry_id = || match encoding {
            Encoding::Stream => reader.bytes(ID_BYTES as u64).ok()?.try_into().ok(),
            _ => Some([0; ID_BYTES]),
        };
        Some(Chunk {
            stub: Stub {
                id,
                len: value_len,
                checksum,
                tree_bytes: [bytes, 0],
            },
            len,
            first: entry_id()?,
            last: entry_id()?,
        })
    }

    /// The chunks in some bytes, up to the first malformed one.
    pub(in crate::store) fn all_in(
        bytes: &[u8],
        encoding: Encoding,
    ) -> impl Iterator<Item = Chunk> {
        let mut reader = Reader::new(bytes);
        std::iter::from_fn(move || Chunk::decode(&mut reader, encoding))
    }

    /// Whether some bytes are one or more chunks.
    pub(in crate::store) fn are_valid(bytes: &[u8], encoding: Encoding) -> bool {
        let mut reader = Reader::new(bytes);
        while Chunk::decode(&mut reader, encoding).is_some() {
            if reader.left() == 0 {
                return true;
            }
        }
        false
    }
}
