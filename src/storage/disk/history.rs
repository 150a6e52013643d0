//! The history of a data directory: segments and snapshots that the node no longer needs, kept for a restore.
//!
//! ```text
//!   wal-…04 ── a snapshot replaces it ──▶ history.<time>.wal-…04 ── too old, or space is short ──▶ removed
//! ```
//!
//! The time is that of the renaming, in Unix milliseconds. The files that were renamed after some moment, together with
//! the current ones, contain the directory of that moment and the whole log since. So they are removed oldest first.
//!
//! If files were removed before their time, the empty file `history.<time>.shortened` has the time of the last one. It
//! expires when that file would have.
//!
//! A node never reads these files, and earlier releases ignore them.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use super::real::lacks_descriptors;
use super::wal::is_full;
use super::{Disk, FileInfo, cache};

const PREFIX: &str = "history.";
/// The original name in that of the file that marks a shortened history.
const SHORTENED: &str = "shortened";
/// Calls of [`Disk::keep_free`] until the next removal, after one that has freed no space.
const PAUSE_ROUNDS: u32 = 10;
/// Removals of fewer bytes are not compared with the free space, which other writes change too.
const MEASURED_BYTES_MIN: u64 = 8 << 20;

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

/// Removes the files that have entered the history before `before_ms`. Returns all other files of the directory.
///
/// # Errors
/// The disk's.
pub fn expire(disk: &dyn Disk, before_ms: u64) -> io::Result<Vec<FileInfo>> {
    let mut others = Vec::new();
    for file in disk.list()? {
        match parse(&file.name) {
            Some((at_ms, _)) if at_ms < before_ms => unless_absent(disk.remove(&file.name))?,
            _ => others.push(file),
        }
    }
    Ok(others)
}

/// The bytes of the history among these files.
pub fn bytes(files: &[FileInfo]) -> u64 {
    let own = files.iter().filter(|file| parse(&file.name).is_some());
    own.map(|file| file.bytes).sum()
}

/// The time at which the history among these files begins, if it was shortened.
pub fn shortened_ms(files: &[FileInfo]) -> Option<u64> {
    files.iter().filter_map(|file| mark_ms(&file.name)).max()
}

fn mark_ms(name: &str) -> Option<u64> {
    parse(name).and_then(|(at_ms, original)| (original == SHORTENED).then_some(at_ms))
}

/// The result of a removal, which another thread may have done before.
fn unless_absent(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Removes the oldest files of a history before their time, if that frees space.
pub struct Shortener {
    disk: Arc<dyn Disk>,
    state: Mutex<Shortening>,
}

#[derive(Default)]
struct Shortening {
    /// What is left of [`PAUSE_ROUNDS`]. A snapshot of the file system may hold the space, or it is freed later.
    pause_rounds: u32,
    /// The time of the last removed file, until the directory has its mark.
    unmarked_ms: Option<u64>,
}

impl Shortener {
    /// The shortener of the history in a directory.
    pub fn new(disk: Arc<dyn Disk>) -> Arc<Shortener> {
        let state = Mutex::default();
        Arc::new(Shortener { disk, state })
    }

    /// Removes the fewest of the oldest files that free `wanted` bytes, or as many as possible. A file with another
    /// link frees none, and is removed only to reach later ones. Returns false if nothing was removed.
    fn shorten(&self, wanted: u64) -> bool {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.pause_rounds > 0 {
            return false;
        }
        let mut files = self.disk.list().unwrap_or_default();
        files.retain(|file| parse(&file.name).is_some_and(|it| it.1 != SHORTENED));
        let (mut count, mut freed) = (0, 0);
        for (at, file) in files.iter().enumerate() {
            if freed < wanted && !self.disk.has_other_links(&file.name) {
                (count, freed) = (at + 1, freed + file.bytes);
            }
        }
        let before = self.disk.free_bytes();
        let discard = |file: &&FileInfo| unless_absent(self.disk.discard(&file.name)).is_ok();
        let Some(FileInfo { name, .. }) = files[..count].iter().take_while(discard).last() else {
            return false;
        };
        log::warn!(
            "the disk is short of space: the history gets shorter than keep-history, the files up to {name} are removed"
        );
        state.unmarked_ms = parse(name).map(|(at_ms, _)| at_ms);
        if freed >= MEASURED_BYTES_MIN && before.is_some() && self.disk.free_bytes() <= before {
            state.pause_rounds = PAUSE_ROUNDS;
        }
        true
    }

    fn keep_free(&self, bytes: u64) {
        let Some(free) = self.disk.free_bytes() else {
            return;
        };
        if free < bytes {
            self.shorten(bytes - free);
        }
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.pause_rounds = state.pause_rounds.saturating_sub(1);
        // After a failure, the next round tries again.
        state.unmarked_ms.take_if(|at_ms| self.mark(*at_ms).is_ok());
    }

    /// Creates or moves the mark of a shortened history.
    fn mark(&self, at_ms: u64) -> io::Result<()> {
        let name = name_of(at_ms, SHORTENED);
        match shortened_ms(&self.disk.list()?) {
            Some(old_ms) if old_ms >= at_ms => Ok(()),
            Some(old_ms) => self.disk.rename(&name_of(old_ms, SHORTENED), &name),
            None => self.disk.write(&name, 0, &[]),
        }
    }
}

/// A directory whose writes take the space of the [`cache`], and then that of the history, before they fail.
pub struct Reclaiming {
    /// The directory that is written.
    pub disk: Arc<dyn Disk>,
    /// The history. On another file system, its files are kept.
    pub history: Arc<Shortener>,
}

impl Reclaiming {
    fn with_space(&self, name: &str, operation: impl Fn() -> io::Result<()>) -> io::Result<()> {
        loop {
            match operation() {
                Err(error) if self.reclaim(name, &error) => {}
                result => return result,
            }
        }
    }

    /// Removes a file if the one with this name has lacked space. Returns false if nothing was removed.
    fn reclaim(&self, name: &str, error: &io::Error) -> bool {
        is_full(error)
            && !lacks_descriptors(error)
            && self.disk.device() == self.history.disk.device()
            && !cache::contains(name)
            && (cache::shrink(&*self.history.disk) || self.history.shorten(1))
    }
}

impl Disk for Reclaiming {
    fn list(&self) -> io::Result<Vec<FileInfo>> {
        self.disk.list()
    }

    fn read(&self, name: &str, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.disk.read(name, offset, into)
    }

    fn announce_read(&self, name: &str, part: std::ops::Range<u64>) {
        self.disk.announce_read(name, part);
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with_space(name, || self.disk.write(name, offset, bytes))
    }

    fn allocate(&self, name: &str, part: std::ops::Range<u64>) -> io::Result<()> {
        self.with_space(name, || self.disk.allocate(name, part.clone()))
    }

    /// A failed sync is never repeated: it would succeed without the data.
    fn sync(&self, name: &str) -> io::Result<()> {
        self.disk.sync(name).inspect_err(|error| {
            self.reclaim(name, error);
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.with_space(to, || self.disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn device(&self) -> Option<u64> {
        self.disk.device()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes()
    }

    fn keep_free(&self, bytes: u64) {
        self.history.keep_free(bytes);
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
        let history = Shortener::new(Arc::clone(&disk));
        let disk = Reclaiming { disk, history };
        let files_left = [EMFILE, ENFILE, ENOSPC].map(|number| {
            let write = || Err(named("wal-2")(io::Error::from_raw_os_error(number)));
            assert!(is_full(&disk.with_space("wal-2", write).unwrap_err()));
            disk.list().unwrap().len()
        });
        std::fs::remove_dir_all(path).unwrap();
        assert_eq!(files_left, [1, 1, 0]);
    }
}
