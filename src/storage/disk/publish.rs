//! Atomic replacement of whole files: write a temporary file, sync it, rename it.
//!
//! ```text
//!   NAME.tmp   write … sync        the bytes are durable, under a name that no reader opens
//!   rename     NAME.tmp -> NAME    from here on a crash leaves the old file or the new one
//!   sync       the directory       from here on the new one
//! ```
//!
//! Invariant: a file is never modified under its final name, so no reader sees it half-written. A crash may leave a
//! `NAME.tmp`; it is never read, and the next writer of the file removes it first.

use std::io;

use super::{DIRECTORY, Disk};
use crate::testing::failpoint::{self, Point};

pub(super) const TEMPORARY: &str = ".tmp";

/// The name of a file while it is written.
pub(super) fn temporary(name: &str) -> String {
    format!("{name}{TEMPORARY}")
}

/// Returns true for the name of a temporary file. Without an active writer, an interrupted one has left it.
pub fn is_temporary(name: &str) -> bool {
    name.ends_with(TEMPORARY)
}

/// Removes the temporary file of `name` left by a crash. If it is longer than the new file, its end would remain.
pub(super) fn clear(disk: &dyn Disk, name: &str) -> io::Result<()> {
    let temporary = temporary(name);
    match disk.list()?.iter().any(|file| file.name == temporary) {
        true => disk.remove(&temporary),
        false => Ok(()),
    }
}

/// Renames the complete temporary file of `name` to its final name. On return the file and its name are durable.
pub(super) fn publish(disk: &dyn Disk, name: &str) -> io::Result<()> {
    let temporary = temporary(name);
    failpoint::reach(Point::FileEnded);
    disk.sync(&temporary)?;
    failpoint::reach(Point::FileSynced);
    disk.rename(&temporary, name)?;
    failpoint::reach(Point::FileRenamed);
    disk.sync(DIRECTORY)
}
