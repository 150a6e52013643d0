//! The history of a data directory: segments and snapshots that the node no longer needs, kept for a restore.
//!
//! ```text
//!   wal-…04 ── a snapshot replaces it ──▶ history.<time>.wal-…04 ── too old, or the disk is full ──▶ removed
//! ```
//!
//! The time is that of the renaming, in Unix milliseconds. The files that were renamed after some moment, together with
//! the current ones, contain the directory of that moment and the whole log since. So they are removed oldest first.
//!
//! A node never reads these files, and earlier releases ignore them.

use std::io;
use std::sync::Arc;

use super::real::lacks_descriptors;
use super::wal::is_full;
use super::{Disk, FileInfo};

const PREFIX: &str = "history.";

fn name_of(at_ms: u64, original: &str) -> String {
    format!("{PREFIX}{at_ms:016x}.{original}")
}

/// The time and the original name of a file of the history; `None` for other files.
pub fn parse(name: &str) -> Option<(u64, &str)> {
    let (digits, original) = name.strip_prefix(PREFIX)?.split_once('.')?;
    let at_ms = u64::from_str_radix(digits, 16).ok()?;
    (name_of(at_ms, original) == name && !original.contains('.')).then_some((at_ms, original))
}

/// Moves a file to the history with the time `history_ms`; without one, removes it.
///
/// # Errors
/// The disk's.
pub fn retire(disk: &dyn Disk, name: &str, history_ms: Option<u64>) -> io::Result<()> {
    match history_ms {
        Some(at_ms) => disk.rename(name, &name_of(at_ms, name)),
        None => disk.remove(name),
    }
}

/// Removes the files that have entered the history before `before_ms`. Returns the bytes of the others.
///
/// # Errors
/// The disk's.
pub fn expire(disk: &dyn Disk, before_ms: u64) -> io::Result<u64> {
    let mut bytes = 0;
    for file in disk.list()? {
        match parse(&file.name) {
            Some((at_ms, _)) if at_ms < before_ms => remove(disk, &file.name)?,
            Some(_) => bytes += file.bytes,
            None => {}
        }
    }
    Ok(bytes)
}

/// Removes a file, unless another thread has done so.
fn remove(disk: &dyn Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// A directory whose writes take the space of the history before they fail.
pub struct Reclaiming {
    /// The directory that is written.
    pub disk: Arc<dyn Disk>,
    /// The directory with the history. On another file system, its files are kept.
    pub history: Arc<dyn Disk>,
}

impl Reclaiming {
    fn with_space(&self, operation: impl Fn() -> io::Result<()>) -> io::Result<()> {
        loop {
            match operation() {
                Err(error) if self.reclaim(&error) => {}
                result => return result,
            }
        }
    }

    /// Removes the oldest file if `error` is one for lack of space. Returns false if nothing was removed.
    fn reclaim(&self, error: &io::Error) -> bool {
        if !is_full(error)
            || lacks_descriptors(error)
            || self.disk.device() != self.history.device()
        {
            return false;
        }
        let listed = self.history.list().unwrap_or_default();
        let oldest = listed.iter().find(|file| parse(&file.name).is_some());
        oldest.is_some_and(|FileInfo { name, .. }| {
            log::warn!(
                "the disk is full: the history gets shorter than keep-history, {name} is removed"
            );
            remove(&*self.history, name).is_ok()
        })
    }
}

impl Disk for Reclaiming {
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        self.disk.list()
    }

    fn read(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.disk.read(name, offset, into)
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with_space(|| self.disk.write(name, offset, bytes))
    }

    /// A failed sync is never repeated: it would succeed without the data.
    fn sync(&self, name: &str) -> io::Result<()> {
        self.disk.sync(name).inspect_err(|error| {
            self.reclaim(error);
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.with_space(|| self.disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn device(&self) -> Option<u64> {
        self.disk.device()
    }
}

#[cfg(test)]
mod tests {
    use super::super::real::{EMFILE, ENFILE, RealDisk, named};
    use super::*;

    const ENOSPC: i32 = 28;

    #[test]
    fn a_lack_of_space_removes_the_history_and_a_lack_of_descriptors_does_not() {
        let path = std::env::temp_dir().join(format!("marline-history-{}", std::process::id()));
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&path).unwrap());
        disk.write(&name_of(1, "wal-1"), 0, b"kept").unwrap();
        let history = Arc::clone(&disk);
        let disk = Reclaiming { disk, history };
        let files_left = [EMFILE, ENFILE, ENOSPC].map(|number| {
            let write = || Err(named("wal-2")(io::Error::from_raw_os_error(number)));
            assert!(is_full(&disk.with_space(write).unwrap_err()));
            disk.list().unwrap().len()
        });
        std::fs::remove_dir_all(path).unwrap();
        assert_eq!(files_left, [1, 1, 0]);
    }
}
