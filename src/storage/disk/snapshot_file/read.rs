//! Reads a snapshot file and verifies that it is complete.

use std::sync::Arc;

use super::super::encryption::{Cipher, KeyLookup, TAG_BYTES};
use super::super::header::{self, HEADER_BYTES, Header, u32_at};
use super::super::{Damage, Disk};
use super::{BLOCK_BYTES_MAX, CHECKED_FROM, HEAD_BYTES, Head, Kind, Totals, checksum};

/// Largest read.
const READ_BYTES: usize = 256 * 1024;
/// Size of the first read: many snapshot files are small.
const FIRST_READ_BYTES: usize = 4 * 1024;

/// How the blocks of a file are decrypted.
pub(super) enum Decryption {
    /// They are not encrypted.
    NotNeeded,
    With(Box<Cipher>),
    /// They are encrypted, and only their checksums are verified.
    Skipped,
}

/// Why a block with a valid checksum has no contents.
pub(super) enum Undecodable {
    WrongKey,
    Corrupted(&'static str),
}

impl Undecodable {
    /// The damage, for a block at this position in a file.
    pub(super) fn in_file(self, name: &str, offset: u64) -> Damage {
        const WRONG_KEY: &str = "cannot be decrypted: the keyring has another key with this id, or the block was forged";
        match self {
            Undecodable::WrongKey => Damage::new(name, offset, WRONG_KEY).of_intact_file(),
            Undecodable::Corrupted(reason) => Damage::new(name, offset, reason),
        }
    }
}

impl Decryption {
    /// Appends the contents of a block with this head to `raw`. `decrypted` is a buffer.
    pub(super) fn decode(
        &self,
        head: &Head,
        block: &[u8],
        decrypted: &mut Vec<u8>,
        raw: &mut Vec<u8>,
    ) -> Result<(), Undecodable> {
        let (encoded, stored) = block.split_at(HEAD_BYTES);
        let plain = match self {
            Decryption::Skipped => return Ok(()),
            Decryption::NotNeeded => stored,
            Decryption::With(cipher) => {
                decrypted.clear();
                decrypted.extend_from_slice(stored);
                let plain = cipher.decrypt(head.number, &encoded[CHECKED_FROM..], decrypted);
                plain.ok_or(Undecodable::WrongKey)?
            }
        };
        decompress(head, plain, raw).map_err(Undecodable::Corrupted)
    }
}

/// Verifies the checksum of a whole block. Returns its head and the checksum.
pub(super) fn verified_head(block: &[u8]) -> Result<(Head, u32), &'static str> {
    let (encoded, stored) = block.split_first_chunk().ok_or("invalid block length")?;
    let sum = checksum(encoded, stored);
    if encoded[..CHECKED_FROM] != sum.to_le_bytes() {
        return Err("block checksum mismatch");
    }
    let head = Head::decode(encoded).filter(|head| head.raw_bytes as usize <= BLOCK_BYTES_MAX);
    Ok((head.ok_or("invalid block head")?, sum))
}

/// Reads one snapshot file. Every call blocks on the disk.
pub struct SnapshotReader {
    disk: Arc<dyn Disk>,
    name: String,
    version: u16,
    key_id: u32,
    /// Number in the header.
    number: u64,
    /// Whether another snapshot file may follow in the same file.
    may_continue: bool,
    decryption: Decryption,
    totals: Totals,
    /// Bytes read from the file; the first `consumed` of them are processed.
    buffer: Vec<u8>,
    consumed: usize,
    /// Position in the file of the first byte that is not processed.
    position: u64,
    /// The block that is being decrypted.
    decrypted: Vec<u8>,
    is_ended: bool,
}

/// Contents of a verified snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The meta block; `None` if the file is encrypted and was verified without a key.
    pub meta: Option<Vec<u8>>,
    /// Number of data blocks.
    pub blocks: u64,
    /// Raw bytes of the data blocks.
    pub raw_bytes: u64,
    /// Length of the file.
    pub stored_bytes: u64,
    /// Id of the encryption key; 0: not encrypted.
    pub key_id: u32,
}

impl SnapshotReader {
    /// Opens a file and returns the contents of its meta block.
    ///
    /// # Errors
    /// The file cannot be read, is not a snapshot file, its header or meta block is corrupted, or `keys` does not have
    /// its key.
    pub fn open(
        disk: Arc<dyn Disk>,
        name: &str,
        keys: KeyLookup<'_>,
    ) -> Result<(SnapshotReader, Vec<u8>), Damage> {
        SnapshotReader::begin(disk, name, None, Some(keys))
    }

    /// Opens one of several snapshot files that follow each other in one file; this one begins at `offset`. Without
    /// `keys`, encrypted blocks are only checked for their checksums, and returned empty.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn open_at(
        disk: Arc<dyn Disk>,
        name: &str,
        offset: u64,
        keys: Option<KeyLookup<'_>>,
    ) -> Result<(SnapshotReader, Vec<u8>), Damage> {
        SnapshotReader::begin(disk, name, Some(offset), keys)
    }

    /// Version of the file's format.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Number in the header.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether blocks are returned with their contents.
    pub fn is_readable(&self) -> bool {
        !matches!(self.decryption, Decryption::Skipped)
    }

    /// Id of the encryption key; 0: not encrypted.
    pub fn key_id(&self) -> u32 {
        self.key_id
    }

    pub(super) fn into_decryption(self) -> Decryption {
        self.decryption
    }

    /// Number of bytes of the file that have been processed.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns true if the file is longer than `offset` bytes.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn is_longer_than(&self, offset: u64) -> Result<bool, Damage> {
        match self.disk.read(&self.name, offset, &mut [0]) {
            Ok(read) => Ok(read == 1),
            Err(error) => Err(Damage::unreadable(&self.name, offset, &error)),
        }
    }

    /// Replaces the contents of `raw` with the next data block and returns its tag. `None` after the last block, when
    /// the end block has confirmed that the file is complete.
    ///
    /// # Errors
    /// The file is corrupted here or cannot be read. Further calls return the same error.
    pub fn next(&mut self, raw: &mut Vec<u8>) -> Result<Option<u32>, Damage> {
        if self.is_ended {
            return Ok(None);
        }
        let head = self.block(raw)?;
        Ok((head.kind == Kind::Data).then_some(head.tag))
    }

    /// Reads the header and the meta block. `offset`: where it begins in a file with several. Without `keys`, encrypted
    /// blocks are not decrypted.
    fn begin(
        disk: Arc<dyn Disk>,
        name: &str,
        offset: Option<u64>,
        keys: Option<KeyLookup<'_>>,
    ) -> Result<(SnapshotReader, Vec<u8>), Damage> {
        let mut reader = SnapshotReader {
            disk,
            name: name.to_owned(),
            version: 0,
            key_id: 0,
            number: 0,
            may_continue: offset.is_some(),
            decryption: Decryption::NotNeeded,
            totals: Totals::new(&[]),
            buffer: Vec::new(),
            consumed: 0,
            position: offset.unwrap_or(0),
            decrypted: Vec::new(),
            is_ended: false,
        };
        reader.fill(HEADER_BYTES)?;
        let begin = reader.position;
        let moved = |damage: Damage| Damage {
            offset: begin + damage.offset,
            ..damage
        };
        let header =
            Header::decode(reader.unread(), header::Kind::Snapshot, name).map_err(moved)?;
        reader.version = header.version;
        (reader.key_id, reader.number) = (header.key_id, header.number);
        reader.decryption = decryption(&header, keys).ok_or_else(|| {
            let id = header.key_id;
            let reason = format!("encrypted with key {id}, which is not in the keyring");
            moved(Damage::new(name, 12, reason).of_intact_file())
        })?;
        reader.totals = Totals::new(&reader.unread()[..HEADER_BYTES]);
        reader.consume(HEADER_BYTES);
        let mut meta = Vec::new();
        reader.block(&mut meta)?;
        Ok((reader, meta))
    }

    /// The bytes in the buffer that are not processed.
    fn unread(&self) -> &[u8] {
        &self.buffer[self.consumed..]
    }

    /// Reads until `wanted` unprocessed bytes are in the buffer. Returns false if the file ends before.
    fn fill(&mut self, wanted: usize) -> Result<bool, Damage> {
        while self.unread().len() < wanted {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            let buffered = self.buffer.len();
            let offset = self.position + buffered as u64;
            // Reads grow with the position: small files are many, and each ends with a read that returns nothing.
            let before = usize::try_from(offset).unwrap_or(READ_BYTES);
            let bytes = before.saturating_mul(4).clamp(FIRST_READ_BYTES, READ_BYTES);
            self.buffer.resize(buffered + bytes, 0);
            let target = &mut self.buffer[buffered..];
            let read = self.disk.read(&self.name, offset, target);
            self.buffer
                .truncate(buffered + *read.as_ref().unwrap_or(&0));
            match read {
                Ok(0) => return Ok(false),
                Ok(_) => {}
                Err(error) => return Err(Damage::unreadable(&self.name, offset, &error)),
            }
        }
        Ok(true)
    }

    fn consume(&mut self, count: usize) {
        self.consumed += count;
        self.position += count as u64;
    }

    fn damage(&self, reason: &str) -> Damage {
        Damage::new(&self.name, self.position, reason)
    }

    /// Reads the next block into `raw`, which stays empty if decryption is skipped, and moves past it.
    fn block(&mut self, raw: &mut Vec<u8>) -> Result<Head, Damage> {
        raw.clear();
        let (head, sum) = self.checked_block()?;
        let is_first = head.number == 0;
        if head.number != self.totals.blocks || is_first != (head.kind == Kind::Meta) {
            let (number, expected) = (head.number, self.totals.blocks);
            return Err(self.damage(&format!("found block {number}, expected block {expected}")));
        }
        let length = HEAD_BYTES + head.stored_bytes as usize;
        let block = &self.buffer[self.consumed..self.consumed + length];
        let decoded = (self.decryption).decode(&head, block, &mut self.decrypted, raw);
        decoded.map_err(|it| it.in_file(&self.name, self.position))?;
        match head.kind {
            Kind::End => self.end(length, raw)?,
            Kind::Meta | Kind::Data => self.totals.add(&head, sum),
        }
        self.consume(length);
        Ok(head)
    }

    /// Reads the next block into the buffer and verifies its checksum. Returns its head and the checksum.
    fn checked_block(&mut self) -> Result<(Head, u32), Damage> {
        self.fill(HEAD_BYTES)?;
        let Some(&encoded) = self.unread().first_chunk::<HEAD_BYTES>() else {
            return Err(self.damage(match self.unread().is_empty() {
                true => "the file ends without an end block",
                false => "the file ends within the head of a block",
            }));
        };
        let stored_bytes = u32_at(&encoded, 12) as usize;
        if stored_bytes > BLOCK_BYTES_MAX + TAG_BYTES {
            return Err(self.damage("invalid block length"));
        }
        let length = HEAD_BYTES + stored_bytes;
        if !self.fill(length)? {
            return Err(self.damage("the file ends within a block"));
        }
        verified_head(&self.unread()[..length]).map_err(|reason| self.damage(reason))
    }

    /// Verifies the end block, which has `length` bytes in the buffer and the contents `raw`.
    fn end(&mut self, length: usize, raw: &[u8]) -> Result<(), Damage> {
        if self.is_readable() && raw != self.totals.encode() {
            return Err(self.damage("the totals in the end block do not match the blocks"));
        }
        if !self.may_continue && self.fill(length + 1)? {
            let after = self.position + length as u64;
            return Err(Damage::new(
                &self.name,
                after,
                "unexpected bytes after the end block",
            ));
        }
        self.is_ended = true;
        Ok(())
    }
}

/// How the blocks of the file with this header are decrypted; `None` if its key is unknown.
fn decryption(header: &Header, keys: Option<KeyLookup<'_>>) -> Option<Decryption> {
    match (header.key_id, keys) {
        (0, _) => Some(Decryption::NotNeeded),
        (_, None) => Some(Decryption::Skipped),
        (id, Some(keys)) => {
            let cipher = Cipher::new(&keys(id)?, &header.salt);
            Some(Decryption::With(Box::new(cipher)))
        }
    }
}

/// Appends the raw bytes of a block to `raw`.
fn decompress(head: &Head, stored: &[u8], raw: &mut Vec<u8>) -> Result<(), &'static str> {
    let raw_bytes = head.raw_bytes as usize;
    if head.is_compressed {
        raw.resize(raw_bytes, 0);
        let decompressed = lz4_flex::block::decompress_into(stored, raw);
        if !matches!(decompressed, Ok(length) if length == raw_bytes) {
            raw.clear();
            return Err("the block cannot be decompressed");
        }
    } else if stored.len() == raw_bytes {
        raw.extend_from_slice(stored);
    } else {
        return Err("the block's length differs from that in its head");
    }
    Ok(())
}

/// Reads a whole snapshot file and summarizes its contents. Without `keys`, only the checksums of an encrypted file are
/// verified, which detects accidents but not forgery.
///
/// # Errors
/// The first damage found.
pub fn verify(
    disk: Arc<dyn Disk>,
    name: &str,
    keys: Option<KeyLookup<'_>>,
) -> Result<Summary, Damage> {
    let (mut reader, meta) = SnapshotReader::begin(disk, name, None, keys)?;
    let before = reader.totals;
    let mut raw = Vec::new();
    while reader.next(&mut raw)?.is_some() {}
    Ok(Summary {
        meta: reader.is_readable().then_some(meta),
        blocks: reader.totals.blocks - before.blocks,
        raw_bytes: reader.totals.raw_bytes - before.raw_bytes,
        stored_bytes: reader.position,
        key_id: reader.key_id,
    })
}
