//! The file `damage`: a node writes it before it stops because of a corrupted value file, which a start does not read.
//!
//! It is a [snapshot file](crate::disk::snapshot_file) without blocks. Its meta block has three lines: the name of the
//! value file, the offset, and the reason.

use std::io;
use std::sync::Arc;

use crate::disk::encryption::Entropy;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::{Damage, Disk};

/// The name of the file.
pub const MARKER: &str = "damage";

/// Writes the file. On return it is durable.
///
/// # Errors
/// The disk's.
pub fn write(disk: Arc<dyn Disk>, damage: &Damage) -> io::Result<()> {
    assert!(damage.is_corruption, "an intact file needs no repair");
    let text = format!("{}\n{}\n{}", damage.file, damage.offset, damage.reason);
    let mut entropy: Entropy = Box::new(|_| unreachable!("a file without a key has no salt"));
    let writer = SnapshotWriter::create(disk, MARKER, None, &mut entropy, text.as_bytes())?;
    writer.finish().map(drop)
}

/// The damage in the file; `None` if that is missing or invalid.
pub fn read(disk: Arc<dyn Disk>) -> Option<Damage> {
    let (_, meta) = SnapshotReader::open(disk, MARKER, &|_| None).ok()?;
    let mut lines = str::from_utf8(&meta).ok()?.splitn(3, '\n');
    let (file, offset) = (lines.next()?, lines.next()?.parse().ok()?);
    Some(Damage::new(file, offset, lines.next()?))
}
