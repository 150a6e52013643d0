//! Snapshot files: snapshots of one shard and backups of all, written front to back and published whole or not at all.
//!
//! ```text
//!   header (64)   block 0: meta   block 1: data   block 2: data   …   block n: end      nothing follows
//!
//!   block:   0  4  CRC32C of the rest of the head and of the stored bytes
//!            4  1  kind: 1 meta, 2 data, 3 end
//!            5  1  compression: 0 none, 1 LZ4 (block format, no frame)
//!            6  2  zeros
//!            8  4  raw length: before compression
//!           12  4  stored length: in the file, including the tag if encrypted
//!           16  8  number, from 0
//!           24  4  tag: chosen by the caller, for example the shard; 0 for meta and end, but see below
//!           28  …  stored bytes: compressed, then, if the file has a key, encrypted
//!                  (nonce: the number; context: the head without its checksum)
//!
//!   end:     0  8  number of blocks before this one
//!            8  8  their raw bytes
//!           16  4  CRC32C of the header and of the checksums of all blocks before, in order
//! ```
//!
//! The last data block may be an *index*, with which the caller finds single blocks; see [`random`]. The tag of the end
//! block is then its offset, and the end block is not compressed, so that its length is known.
//!
//! The checksums cover the bytes in the file, so a copy can be verified without a key. They detect accidents: a torn
//! write, a flipped bit, a missing, repeated or misplaced block. They do not detect forgery, because anyone can compute
//! a matching checksum. Encryption does: it authenticates each block with its head, its number and the file.
//!
//! [`write`] has no error that leaves a partial file under the final name. [`read`] never reports a partial file as
//! complete.
//!
//! Invariants: a block is returned only after its checksum, its position and its tag were verified; a file ends with
//! its end block, never just where the bytes end; a length from a file is used only after its checksum was verified,
//! and never above [`BLOCK_BYTES_MAX`].
//!
//! LZ4 because it compresses 0.5 GB/s and decompresses several: the disk limits a snapshot, not the core that the node
//! shares with it. (LZ4 block format, Yann Collet.)
//!
//! Deliberately absent: appending to a file, parallel writers, knowledge of the contents.

pub mod random;
pub mod read;
pub mod write;

use super::header::{u32_at, u64_at};

/// Largest raw length of a block.
pub const BLOCK_BYTES_MAX: usize = 16 << 20;

const HEAD_BYTES: usize = 28;
/// Where the checked part of a head begins.
const CHECKED_FROM: usize = 4;
const TOTALS_BYTES: usize = 20;

/// The place of a block in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockPlace {
    /// Position of its head.
    pub offset: u64,
    /// Its number.
    pub number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Meta,
    Data,
    End,
}

/// The head of a block, without its checksum.
#[derive(Debug, Clone, Copy)]
struct Head {
    kind: Kind,
    is_compressed: bool,
    raw_bytes: u32,
    stored_bytes: u32,
    number: u64,
    tag: u32,
}

impl Head {
    /// The bytes of the head, with zeros in place of the checksum.
    fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[4] = match self.kind {
            Kind::Meta => 1,
            Kind::Data => 2,
            Kind::End => 3,
        };
        bytes[5] = u8::from(self.is_compressed);
        bytes[8..12].copy_from_slice(&self.raw_bytes.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.stored_bytes.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.number.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.tag.to_le_bytes());
        bytes
    }

    /// Decodes a head whose checksum was verified; `None` if [`Head::encode`] cannot have produced it.
    fn decode(bytes: &[u8; HEAD_BYTES]) -> Option<Head> {
        let kind = match bytes[4] {
            1 => Kind::Meta,
            2 => Kind::Data,
            3 => Kind::End,
            _ => return None,
        };
        let head = Head {
            kind,
            is_compressed: bytes[5] == 1,
            raw_bytes: u32_at(bytes, 8),
            stored_bytes: u32_at(bytes, 12),
            number: u64_at(bytes, 16),
            tag: u32_at(bytes, 24),
        };
        (head.encode()[CHECKED_FROM..] == bytes[CHECKED_FROM..]).then_some(head)
    }
}

/// The checksum of a block.
fn checksum(head: &[u8; HEAD_BYTES], stored: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&head[CHECKED_FROM..]), stored)
}

/// Contents of the end block: totals of all blocks before it.
#[derive(Debug, Clone, Copy)]
struct Totals {
    blocks: u64,
    raw_bytes: u64,
    chain: u32,
}

impl Totals {
    /// The totals after the header, before the first block.
    fn new(header: &[u8]) -> Totals {
        Totals {
            blocks: 0,
            raw_bytes: 0,
            chain: crc32c::crc32c(header),
        }
    }

    fn add(&mut self, head: &Head, checksum: u32) {
        self.blocks += 1;
        self.raw_bytes += u64::from(head.raw_bytes);
        self.chain = crc32c::crc32c_append(self.chain, &checksum.to_le_bytes());
    }

    fn encode(&self) -> [u8; TOTALS_BYTES] {
        let mut bytes = [0; TOTALS_BYTES];
        bytes[..8].copy_from_slice(&self.blocks.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.raw_bytes.to_le_bytes());
        bytes[16..].copy_from_slice(&self.chain.to_le_bytes());
        bytes
    }
}
