//! Persistence: a flat directory of files, and the formats of their contents.
//!
//! ```text
//!   wal            the write-ahead log of all shards; the disk thread appends and syncs its records in batches
//!   snapshot_file  a snapshot of one shard, or a backup of all: compressed blocks, published whole or not at all
//!   values         snapshot files with an index, for values that are on disk only
//!   encryption     AES-256-GCM for all of them, with a keyring
//!   header         the first 64 bytes of every file: kind, version, key, salt
//!   history        replaced segments and snapshots, which are kept for a while
//!   cache          the files of vector graphs, which give way to all others
//!   owner          the user to whom new files belong, and errors about those of another one
//!   publish        replaces a whole file atomically: temporary file, sync, rename
//!   ───────────────────────────────────────────────────────────────────────────────────────────
//!   Disk           six operations; `real` runs them on the operating system, `tests/sim/devices` in memory with faults
//! ```
//!
//! Payloads are bytes here: this module has no notion of keys, log entries or terms.
//!
//! A [`Disk`] guarantees only the following (the pessimistic reading of POSIX and of ext4, XFS and Btrfs; "All File
//! Systems Are Not Created Equal", OSDI 2014, and "Can Applications Recover from fsync Failures?", USENIX ATC 2020):
//!
//! - Written bytes are durable after [`Disk::sync`] of their file has returned `Ok`. Before that, any subset of them
//!   may be lost or torn, in any order.
//! - A new name, a rename or a removal is durable after a sync of [`DIRECTORY`]. A sync of the file is not enough.
//! - After a failed sync, the unsynced bytes may be lost for good even if later syncs succeed. The process must stop.

pub mod cache;
pub mod encryption;
pub mod header;
pub mod history;
pub mod owner;
pub mod publish;
pub mod real;
pub mod snapshot_file;
pub mod values;
pub mod wal;

use std::fmt;
use std::io;
use std::ops::Range;

/// The name of the directory itself, for [`Disk::sync`].
pub const DIRECTORY: &str = "";

/// A file of the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileInfo {
    /// Its name, without any directory.
    pub name: String,
    /// Its length.
    pub bytes: u64,
}

/// One directory on a disk. Shared by threads; every operation blocks.
pub trait Disk: Send + Sync + 'static {
    /// The regular files, sorted by name.
    fn list(&self) -> io::Result<Vec<FileInfo>>;

    /// Reads from `offset` into `into` and returns the number of bytes read: fewer than requested only at the end of
    /// the file.
    fn read(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize>;

    /// A part of a file will be read soon. The disk may begin to read it; errors are left to that read.
    fn announce_read(&self, _name: &str, _part: Range<u64>) {}

    /// Writes all of `bytes` at `offset`. Creates the file if it does not exist, and fills a gap with zeros.
    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes the written bytes of a file durable, or, for [`DIRECTORY`], the names of the files.
    fn sync(&self, name: &str) -> io::Result<()>;

    /// Renames a file and replaces a file that already has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Takes the space for a part at the end of a file, which then reads as zeros. Creates a missing file.
    /// If the file system can, nothing is written; the first write to each block then makes its sync slower.
    fn allocate(&self, name: &str, part: Range<u64>) -> io::Result<()> {
        write_zeros(self, name, part)
    }

    /// Waits until no other process changes the files that it shares with this one, and keeps others from doing so
    /// until the returned file is closed. `None`: no files are shared.
    fn exclude_others(&self) -> io::Result<Option<std::fs::File>> {
        Ok(None)
    }

    /// The device number of the directory's file system, if it is known. Does not block.
    fn device(&self) -> Option<u64> {
        None
    }

    /// The bytes that can still be written, if that is known.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Whether a file has a further name, so that its removal frees no space.
    fn has_other_links(&self, _name: &str) -> bool {
        false
    }

    /// As [`remove`](Self::remove), but frees the space even if another process has the file open.
    fn discard(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }

    /// Shortens the [`history`] until so many bytes are free, if this disk [reclaims](history::Reclaiming) its space.
    /// It is called once a second.
    fn keep_free(&self, _bytes: u64) {}
}

/// Files that are only read. As a [`Disk`], they reject every change.
pub trait ReadOnly: Send + Sync + 'static {
    /// As [`Disk::list`].
    fn files(&self) -> io::Result<Vec<FileInfo>>;

    /// As [`Disk::read`].
    fn read_at(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize>;
}

impl<T: ReadOnly> Disk for T {
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        self.files()
    }

    fn read(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.read_at(name, offset, into)
    }

    fn write(&self, _: &str, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Writes zeros over a part of a file and syncs it, so that its blocks are allocated.
///
/// # Errors
/// The disk's; a part of the file may exist then.
pub fn fill_with_zeros(disk: &dyn Disk, name: &str, part: Range<u64>) -> io::Result<()> {
    write_zeros(disk, name, part)?;
    disk.sync(name)
}

fn write_zeros(disk: &(impl Disk + ?Sized), name: &str, part: Range<u64>) -> io::Result<()> {
    for at in part.clone().step_by(ZEROS.len()) {
        let piece = (part.end - at).min(ZEROS.len() as u64) as usize;
        disk.write(name, at, &ZEROS[..piece])?;
    }
    Ok(())
}

const NEWER: &str = "written by a newer version";

/// A file that is corrupted, incomplete or unreadable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub file: String,
    /// Position in the file.
    pub offset: u64,
    /// What is wrong there.
    pub reason: String,
    /// Whether the files themselves are wrong. Otherwise they may be intact: a key or an option is wrong, the program
    /// is too old, or the disk returns errors.
    pub is_corruption: bool,
}

impl Damage {
    /// Damage at a position in a file.
    pub fn new(file: &str, offset: u64, reason: impl Into<String>) -> Damage {
        Damage {
            file: file.to_owned(),
            offset,
            reason: reason.into(),
            is_corruption: true,
        }
    }

    /// The same, for a file that may be [intact](Self::is_corruption).
    pub fn of_intact_file(self) -> Damage {
        Damage {
            is_corruption: false,
            ..self
        }
    }

    /// A file of format `version`, which a program that reads formats up to `supported` must not interpret.
    pub fn newer(file: &str, version: u16, supported: u16) -> Damage {
        let reason = format!(
            "{NEWER} of Marline (format {version}; this program reads up to {supported}): upgrade this program"
        );
        Damage::new(file, 0, reason).of_intact_file()
    }

    /// Whether the file was rejected only because of its [version](Self::newer).
    pub fn is_newer(&self) -> bool {
        self.reason.starts_with(NEWER)
    }

    /// Whether the file was rejected only because the keyring lacks its key.
    pub fn lacks_key(&self) -> bool {
        self.reason.starts_with("encryption key ") || self.reason.starts_with("encrypted with key ")
    }

    /// Whether a read has failed.
    pub fn is_unreadable(&self) -> bool {
        self.reason.starts_with("cannot be read")
    }

    /// A failed read at a position in a file.
    pub fn unreadable(file: &str, offset: u64, error: &io::Error) -> Damage {
        Damage::new(file, offset, format!("cannot be read: {error}")).of_intact_file()
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_newer() {
            true => write!(f, "{}: {}", self.file, self.reason),
            false => write!(f, "{} at byte {}: {}", self.file, self.offset, self.reason),
        }
    }
}

impl std::error::Error for Damage {}
