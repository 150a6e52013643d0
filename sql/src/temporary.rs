//! Temporary files. Whatever a query keeps on the disk is in one of them.
//!
//! ```text
//!   block 0 | tag | block 1 | tag | …      on the disk: AES-256-GCM, with the number of the block as its nonce
//!   tail                                   in memory, until it is full
//! ```
//!
//! A file has no name, and a random key that exists only in this process. So it needs no keyring, and is encrypted on
//! every node: also on one with `--data none`, whose keys must not reach the disk at all. A file only grows, so no nonce
//! encrypts two different blocks.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock, RwLockReadGuard};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};

/// Bytes that are encrypted together. Each read decrypts a whole block, so a buffer should have this size.
pub const BLOCK_BYTES: usize = 32 << 10;
const KEY_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
const STORED_BLOCK_BYTES: usize = BLOCK_BYTES + TAG_BYTES;
const POISONED: &str = "no thread panics with this lock";

/// A handle of a temporary file. Writes append; each clone reads from a position of its own.
///
/// The file is removed with its last handle.
#[derive(Debug, Clone)]
pub struct TemporaryFile {
    contents: Arc<RwLock<Contents>>,
    position: u64,
}

#[derive(Debug)]
struct Contents {
    directory: PathBuf,
    /// `None` until the tail is full for the first time.
    stored: Option<Stored>,
    /// The bytes after the stored blocks.
    tail: Vec<u8>,
    tail_bytes_max: usize,
}

/// The part of a file that is on the disk.
#[derive(Debug)]
struct Stored {
    file: File,
    key: LessSafeKey,
    blocks: u64,
}

impl TemporaryFile {
    /// An empty file in `directory`. It keeps up to `memory_bytes` in memory, which are a number of whole blocks.
    pub fn new(directory: &Path, memory_bytes: usize) -> TemporaryFile {
        assert!(memory_bytes > 0 && memory_bytes.is_multiple_of(BLOCK_BYTES));
        let contents = Contents {
            directory: directory.to_owned(),
            stored: None,
            tail: Vec::new(),
            tail_bytes_max: memory_bytes,
        };
        TemporaryFile {
            contents: Arc::new(RwLock::new(contents)),
            position: 0,
        }
    }

    /// The number of bytes that were written.
    pub fn size(&self) -> u64 {
        let contents = self.contents();
        contents.stored_bytes() + contents.tail.len() as u64
    }

    /// The bytes from `offset` to the end of its block, as far as they are written.
    ///
    /// # Errors
    /// The disk's, or the block was changed there.
    pub fn read_block(&self, offset: u64) -> io::Result<Vec<u8>> {
        let contents = self.contents();
        let skipped = (offset % BLOCK_BYTES as u64) as usize;
        if let Some(stored) = &contents.stored
            && offset < contents.stored_bytes()
        {
            let mut block = stored.read(offset / BLOCK_BYTES as u64)?;
            block.drain(..skipped);
            return Ok(block);
        }
        let start = (offset - contents.stored_bytes()) as usize;
        let rest = contents.tail.get(start..).unwrap_or_default();
        Ok(rest[..rest.len().min(BLOCK_BYTES - skipped)].to_vec())
    }

    fn contents(&self) -> RwLockReadGuard<'_, Contents> {
        self.contents.read().expect(POISONED)
    }
}

impl Contents {
    fn stored_bytes(&self) -> u64 {
        let blocks = self.stored.as_ref().map_or(0, |it| it.blocks);
        blocks * BLOCK_BYTES as u64
    }

    /// Moves the full tail to the disk. After an error it is unchanged, so another attempt encrypts the same blocks.
    fn store_tail(&mut self) -> io::Result<()> {
        assert_eq!(self.tail.len(), self.tail_bytes_max);
        let stored = match &mut self.stored {
            Some(stored) => stored,
            None => self.stored.insert(Stored::create(&self.directory)?),
        };
        for (number, block) in (stored.blocks..).zip(self.tail.chunks(BLOCK_BYTES)) {
            stored.write(number, block)?;
        }
        stored.blocks += (self.tail.len() / BLOCK_BYTES) as u64;
        self.tail.clear();
        Ok(())
    }
}

impl Stored {
    fn create(directory: &Path) -> io::Result<Stored> {
        let mut secret = [0; KEY_BYTES];
        let filled = SystemRandom::new().fill(&mut secret);
        filled.map_err(|_| io::Error::other("the kernel provides no random numbers"))?;
        let key = UnboundKey::new(&AES_256_GCM, &secret).expect("the key has 256 bits");
        Ok(Stored {
            file: tempfile::tempfile_in(directory)?,
            key: LessSafeKey::new(key),
            blocks: 0,
        })
    }

    fn write(&self, number: u64, block: &[u8]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(STORED_BLOCK_BYTES);
        bytes.extend_from_slice(block);
        self.key
            .seal_in_place_append_tag(nonce(number), Aad::empty(), &mut bytes)
            .expect("a block is far below the limit of GCM");
        self.file
            .write_all_at(&bytes, number * STORED_BLOCK_BYTES as u64)
    }

    fn read(&self, number: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; STORED_BLOCK_BYTES];
        self.file
            .read_exact_at(&mut bytes, number * STORED_BLOCK_BYTES as u64)?;
        self.key
            .open_in_place(nonce(number), Aad::empty(), &mut bytes)
            .map_err(|_| io::Error::other("a temporary file is corrupted: check the disk"))?;
        bytes.truncate(BLOCK_BYTES);
        Ok(bytes)
    }
}

fn nonce(block: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..size_of::<u64>()].copy_from_slice(&block.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

impl Write for TemporaryFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut contents = self.contents.write().expect(POISONED);
        if contents.tail.len() == contents.tail_bytes_max {
            contents.store_tail()?;
        }
        let free = contents.tail_bytes_max - contents.tail.len();
        let len = bytes.len().min(free);
        contents.tail.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    /// All handles can read the tail, so it may stay in memory.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for TemporaryFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.read_block(self.position)?.as_slice().read(buffer)?;
        self.position += len as u64;
        Ok(len)
    }
}

impl Seek for TemporaryFile {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let position = match target {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.size().checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
