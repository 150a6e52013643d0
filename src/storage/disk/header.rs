//! The first 64 bytes of every file that Marline writes.
//!
//! ```text
//!  0  8  "MARLINE" and the kind: W a segment of the log, I a snapshot file
//!  8  2  version of the format
//! 10  2  lowest version whose reader understands the file
//! 12  4  id of the encryption key; 0: not encrypted
//! 16 16  salt of the file's own key; zeros in a snapshot file that is not encrypted
//! 32  8  number of the segment; 0 in a snapshot file, except that of a backup
//! 40 20  zeros
//! 60  4  CRC32C of bytes 0..60
//! ```
//!
//! Integers are little-endian, here and in everything that follows a header.

use super::Damage;

/// Bytes of a header.
pub const HEADER_BYTES: usize = 64;
/// Latest version of the formats that this program reads: of the header and of all that follows it, down to the tags
/// of operations. Any addition that an earlier release cannot read raises it;
/// `tests/rust/releases/formats.rs` checks that.
/// docs/internals/file-formats.md lists what each version adds.
pub const VERSION: u16 = 13;
/// The version of snapshots with stubs of hashes whose fields expire. They never leave their node.
pub const FIELD_TIMES_FORMAT: u16 = 13;
/// The version of snapshots with chunks of lists and streams. They never leave their node.
pub const CHUNKS_FORMAT: u16 = 12;
/// The version of value files, and of snapshots with stubs. Such files never leave their node.
pub const TIERING_FORMAT: u16 = 11;
/// The latest version of logs and backups.
pub const LOG_FORMAT: u16 = 10;
/// The first version in which a loan may return operations, which are executed at the time of its lock.
pub const REMOTE_FORMAT: u16 = 6;
/// The first version whose layouts move tags whole and large keys in pieces.
pub const BUNDLES_FORMAT: u16 = 7;
/// The first version whose logs, snapshots and backups hold layouts. A cluster needs it from its first move on.
pub const MOVES_FORMAT: u16 = 5;
/// The first version whose logs and snapshots hold loans. Only a cluster with several shards needs it.
pub const LOANS_FORMAT: u16 = 4;
/// The first version whose logs and snapshots hold client sessions.
pub const SESSIONS_FORMAT: u16 = 3;
/// The version that every release reads.
pub const FIRST_VERSION: u16 = 1;
/// Bytes of a salt.
pub const SALT_BYTES: usize = 16;

const CHECKED_BYTES: usize = HEADER_BYTES - 4;
const MAGIC: &[u8; 7] = b"MARLINE";

/// The kind of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A segment of the log.
    Segment,
    /// A snapshot, a backup, or another file in their format.
    Snapshot,
}

impl Kind {
    fn letter(self) -> u8 {
        match self {
            Kind::Segment => b'W',
            Kind::Snapshot => b'I',
        }
    }
}

/// A decoded header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// Kind of the file.
    pub kind: Kind,
    /// Lowest version whose reader understands the file.
    pub version: u16,
    /// Id of the encryption key; 0: not encrypted.
    pub key_id: u32,
    /// Salt of the file's own key.
    pub salt: [u8; SALT_BYTES],
    /// Number of the segment; in a snapshot file chosen by the caller.
    pub number: u64,
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

impl Header {
    /// The bytes of the header.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..7].copy_from_slice(MAGIC);
        bytes[7] = self.kind.letter();
        bytes[8..10].copy_from_slice(&self.version.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.version.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.key_id.to_le_bytes());
        bytes[16..32].copy_from_slice(&self.salt);
        bytes[32..40].copy_from_slice(&self.number.to_le_bytes());
        let sum = crc32c::crc32c(&bytes[..CHECKED_BYTES]);
        bytes[CHECKED_BYTES..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Decodes the header of `file`. `bytes` are the first bytes of the file, fewer if it is shorter than a header.
    ///
    /// # Errors
    /// The file is of another kind, needs a newer reader, or its header is corrupted.
    pub fn decode(bytes: &[u8], kind: Kind, file: &str) -> Result<Header, Damage> {
        let damage = |at: usize, reason: &str| Err(Damage::new(file, at as u64, reason));
        let Some(bytes) = bytes.first_chunk::<HEADER_BYTES>() else {
            return damage(bytes.len(), "the file ends within its header");
        };
        let u16_at = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        if &bytes[..7] != MAGIC || bytes[7] != kind.letter() {
            return damage(0, "not a file of the expected kind");
        }
        if u32_at(bytes, CHECKED_BYTES) != crc32c::crc32c(&bytes[..CHECKED_BYTES]) {
            return damage(CHECKED_BYTES, "header checksum mismatch");
        }
        let (version, reader) = (u16_at(8), u16_at(10));
        if reader > VERSION {
            return Err(Damage::newer(file, version, VERSION));
        }
        Ok(Header {
            kind,
            version: reader,
            key_id: u32_at(bytes, 12),
            salt: std::array::from_fn(|i| bytes[16 + i]),
            number: u64_at(bytes, 32),
        })
    }
}
