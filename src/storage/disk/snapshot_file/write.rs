//! Writes a snapshot file.
//!
//! Small blocks are buffered into large writes. The file is synced every few megabytes: the log's next sync on the same
//! disk would otherwise wait for up to a gigabyte of unwritten pages, which takes seconds.

use std::io;
use std::sync::Arc;

use super::super::Disk;
use super::super::encryption::{Cipher, Entropy, KEY_BYTES, TAG_BYTES};
use super::super::header::{self, Header, SALT_BYTES};
use super::super::publish::{clear, publish, temporary};
use super::{BLOCK_BYTES_MAX, BlockPlace, CHECKED_FROM, Head, Kind, Totals, checksum};
use crate::testing::failpoint::{self, Point};

/// Smallest write, except for the last.
const WRITE_BYTES: usize = 256 * 1024;
/// Bytes written between two syncs.
const SYNC_BYTES: u64 = 4 << 20;

/// Writes one snapshot file. Every call blocks on the disk; the writer may move between threads.
///
/// After an error the writer can only be dropped. Dropping an unfinished writer removes its temporary file.
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    name: String,
    cipher: Option<Cipher>,
    totals: Totals,
    /// Bytes that belong at `written` in the file.
    buffer: Vec<u8>,
    written: u64,
    unsynced: u64,
    /// Compressed and encrypted bytes of the current block.
    stored: Vec<u8>,
    is_published: bool,
}

impl SnapshotWriter {
    /// Begins a file that gets the name `name` when it is finished. `key` is the id and secret of the encryption key.
    /// `meta` is returned to the reader before the first block; it has at most [`BLOCK_BYTES_MAX`].
    ///
    /// # Errors
    /// The disk's.
    pub fn create(
        disk: Arc<dyn Disk>,
        name: &str,
        key: Option<(u32, [u8; KEY_BYTES])>,
        entropy: &mut Entropy,
        meta: &[u8],
    ) -> io::Result<SnapshotWriter> {
        SnapshotWriter::create_with(disk, name, key, entropy, meta, (header::FIRST_VERSION, 0))
    }

    /// As [`create`](Self::create), with a format version and a number in the header, which is never encrypted.
    ///
    /// # Errors
    /// The disk's.
    pub fn create_with(
        disk: Arc<dyn Disk>,
        name: &str,
        key: Option<(u32, [u8; KEY_BYTES])>,
        entropy: &mut Entropy,
        meta: &[u8],
        (version, number): (u16, u64),
    ) -> io::Result<SnapshotWriter> {
        clear(&*disk, name)?;
        failpoint::reach(Point::FileBegun);
        let mut salt = [0; SALT_BYTES];
        if key.is_some() {
            entropy(&mut salt);
        }
        let header = Header {
            kind: header::Kind::Snapshot,
            version,
            key_id: key.map_or(0, |(id, _)| id),
            salt,
            number,
        };
        let header = header.encode();
        let mut writer = SnapshotWriter {
            disk,
            name: name.to_owned(),
            cipher: key.map(|(_, secret)| Cipher::new(&secret, &salt)),
            totals: Totals::new(&header),
            buffer: header.to_vec(),
            written: 0,
            unsynced: 0,
            stored: Vec::new(),
            is_published: false,
        };
        writer.append(Kind::Meta, 0, meta)?;
        Ok(writer)
    }

    /// Appends a block of at most [`BLOCK_BYTES_MAX`]. Blocks of about 1 MiB have the best ratio of compression to
    /// memory. The meaning of `tag` is up to the caller.
    ///
    /// # Errors
    /// The disk's.
    pub fn block(&mut self, tag: u32, raw: &[u8]) -> io::Result<()> {
        self.append(Kind::Data, tag, raw)
    }

    /// The place of the next block.
    pub fn next_place(&self) -> BlockPlace {
        BlockPlace {
            offset: self.written + self.buffer.len() as u64,
            number: self.totals.blocks,
        }
    }

    /// Ends the file, gives it its name, replacing an earlier file, and returns its length. On return all of it is
    /// durable.
    ///
    /// # Errors
    /// The disk's. An earlier file is still there, unless the last step failed, the sync of the directory: then it is
    /// either the old or the new one.
    pub fn finish(self) -> io::Result<u64> {
        self.finish_with_tag(0)
    }

    /// As [`finish`](Self::finish), after a last block that a [reader](super::random) finds by itself.
    ///
    /// # Errors
    /// The disk's.
    pub fn finish_with_index(mut self, index: &[u8]) -> io::Result<u64> {
        let offset = u32::try_from(self.next_place().offset);
        self.block(0, index)?;
        self.finish_with_tag(offset.expect("a file with an index is shorter than 4 GiB"))
    }

    fn finish_with_tag(mut self, tag: u32) -> io::Result<u64> {
        self.end(tag)?;
        publish(&*self.disk, &self.name)?;
        failpoint::reach(Point::FileNamed);
        self.is_published = true;
        Ok(self.written)
    }

    /// As [`finish`](Self::finish), but a power failure may bring back the earlier file. The directory is not synced,
    /// because the process would have to stop if that failed.
    ///
    /// # Errors
    /// The disk's.
    pub fn finish_as_cache(mut self) -> io::Result<()> {
        self.end(0)?;
        self.disk.sync(&temporary(&self.name))?;
        self.disk.rename(&temporary(&self.name), &self.name)?;
        self.is_published = true;
        Ok(())
    }

    fn end(&mut self, tag: u32) -> io::Result<()> {
        let totals = self.totals.encode();
        self.append(Kind::End, tag, &totals)?;
        self.write()
    }

    fn append(&mut self, kind: Kind, tag: u32, raw: &[u8]) -> io::Result<()> {
        assert!(
            raw.len() <= BLOCK_BYTES_MAX,
            "a block of {} bytes",
            raw.len()
        );
        let follows_index = kind == Kind::End && tag != 0;
        let is_compressed = !follows_index && self.compress(raw);
        if !is_compressed {
            self.stored.clear();
            self.stored.extend_from_slice(raw);
        }
        let tag_bytes = self.cipher.as_ref().map_or(0, |_| TAG_BYTES);
        let head = Head {
            kind,
            is_compressed,
            raw_bytes: raw.len() as u32,
            stored_bytes: (self.stored.len() + tag_bytes) as u32,
            number: self.totals.blocks,
            tag,
        };
        let mut encoded = head.encode();
        if let Some(cipher) = &self.cipher {
            cipher.encrypt(head.number, &encoded[CHECKED_FROM..], &mut self.stored);
        }
        debug_assert_eq!(self.stored.len(), head.stored_bytes as usize);
        let sum = checksum(&encoded, &self.stored);
        encoded[..CHECKED_FROM].copy_from_slice(&sum.to_le_bytes());
        self.buffer.extend_from_slice(&encoded);
        self.buffer.extend_from_slice(&self.stored);
        self.totals.add(&head, sum);
        match self.buffer.len() >= WRITE_BYTES {
            true => self.write(),
            false => Ok(()),
        }
    }

    /// Compresses `raw` into `stored`. Returns false if that does not make it smaller.
    fn compress(&mut self, raw: &[u8]) -> bool {
        let bytes_max = lz4_flex::block::get_maximum_output_size(raw.len());
        self.stored.resize(bytes_max, 0);
        let compressed = lz4_flex::block::compress_into(raw, &mut self.stored).ok();
        if let Some(length) = compressed.filter(|&length| length < raw.len()) {
            self.stored.truncate(length);
            return true;
        }
        false
    }

    fn write(&mut self) -> io::Result<()> {
        let temporary = temporary(&self.name);
        self.disk.write(&temporary, self.written, &self.buffer)?;
        failpoint::reach(Point::FileWritten);
        self.written += self.buffer.len() as u64;
        self.unsynced += self.buffer.len() as u64;
        self.buffer.clear();
        if self.unsynced >= SYNC_BYTES {
            self.disk.sync(&temporary)?;
            self.unsynced = 0;
        }
        Ok(())
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if !self.is_published {
            // The file may not exist yet. If it cannot be removed now, the next writer of this name removes it.
            let _ = self.disk.remove(&temporary(&self.name));
        }
    }
}
