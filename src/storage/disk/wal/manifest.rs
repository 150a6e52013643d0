//! The manifest: how far the log is synced, and which files it consists of. Without it, a log that has lost its newest
//! segment or its last records looks like a shorter, intact one. (RocksDB tracks its logs in its manifest likewise.)
//!
//! ```text
//!  byte 0    a slot that is written after every sync of the log, and never waited for
//!  byte 512  a slot that is written and synced after a segment was begun, and before segments are removed
//!
//!  slot = CRC32C u32 | snapshots u32 | first u64 | newest u64 | sequence u64 | (shard u16 | index u64) ...
//! ```
//!
//! A slot states only what was durable before it was written, so an outdated one is still true. A slot with a wrong
//! checksum is ignored: it is overwritten in place, and a crash may tear it. The checksum is seeded with the name of
//! the node, so a manifest is void after an earlier release, which ignores it, has repaired or restored the directory.
//!
//! An earlier release also removes segments, but only after it has begun one. So `first` counts only while `newest` is
//! the newest segment.
//!
//! A full disk never fails a call because of the manifest. It is outdated or absent until there is space.

use std::io;

use super::super::header::{u32_at, u64_at};
use super::super::{DIRECTORY, Damage, Disk};
use super::{is_full, segment_name};

/// File name of the manifest.
pub const MANIFEST: &str = "manifest";
/// In the reason of all damage that only the manifest shows.
const EVIDENCE: &str = "the manifest shows";

/// Offsets of the slots, each in a sector of its own.
const UNSYNCED_SLOT: u64 = 0;
const SYNCED_SLOT: u64 = 512;
/// Bytes of a slot without its snapshots, and of each snapshot.
const HEAD_BYTES: usize = 32;
const SNAPSHOT_BYTES: usize = 10;
/// Longest manifest.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The segments of a log, and its end. All numbers of an empty log are 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extent {
    /// Number of the first segment.
    pub first: u64,
    /// Number of the newest segment.
    pub newest: u64,
    /// Sequence number after that of the last record.
    pub sequence: u64,
}

/// Shards, each with the index of its newest snapshot.
pub type Snapshots = Vec<(u16, u64)>;

fn seed(node: &str) -> u32 {
    crc32c::crc32c(format!("MARLINEM{node}").as_bytes())
}

fn encode(seed: u32, extent: Extent, snapshots: &[(u16, u64)]) -> Vec<u8> {
    let mut slot = Vec::with_capacity(HEAD_BYTES + snapshots.len() * SNAPSHOT_BYTES);
    slot.extend([0; 4]);
    slot.extend((snapshots.len() as u32).to_le_bytes());
    for number in [extent.first, extent.newest, extent.sequence] {
        slot.extend(number.to_le_bytes());
    }
    for (shard, index) in snapshots {
        slot.extend(shard.to_le_bytes());
        slot.extend(index.to_le_bytes());
    }
    let checksum = crc32c::crc32c_append(seed, &slot[4..]);
    slot[..4].copy_from_slice(&checksum.to_le_bytes());
    slot
}

fn decode(seed: u32, bytes: &[u8]) -> Option<(Extent, Snapshots)> {
    let count = u32_at(bytes.get(..HEAD_BYTES)?, 4) as usize;
    let slot = bytes.get(..count.checked_mul(SNAPSHOT_BYTES)?.checked_add(HEAD_BYTES)?)?;
    if u32_at(slot, 0) != crc32c::crc32c_append(seed, &slot[4..]) {
        return None;
    }
    let [first, newest, sequence] = [8, 16, 24].map(|at| u64_at(slot, at));
    let snapshots = slot[HEAD_BYTES..].chunks_exact(SNAPSHOT_BYTES);
    let snapshots = snapshots.map(|it| (u16::from_le_bytes([it[0], it[1]]), u64_at(it, 2)));
    let extent = Extent {
        first,
        newest,
        sequence,
    };
    Some((extent, snapshots.collect()))
}

/// The valid slots of a manifest.
#[derive(Debug, Default)]
pub struct Manifest {
    extents: Vec<Extent>,
    snapshots: Snapshots,
}

impl Manifest {
    /// Reads the manifest of the node with this name. It has no slots if the file is missing.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(disk: &dyn Disk, node: &str) -> Result<Manifest, Damage> {
        let unreadable = |error| Damage::unreadable(MANIFEST, 0, &error);
        let (listed, mut manifest) = (disk.list().map_err(unreadable)?, Manifest::default());
        let Some(file) = listed.iter().find(|file| file.name == MANIFEST) else {
            return Ok(manifest);
        };
        let mut bytes = vec![0; file.bytes.min(FILE_BYTES_MAX) as usize];
        let length = disk.read(MANIFEST, 0, &mut bytes).map_err(unreadable)?;
        for offset in [UNSYNCED_SLOT, SYNCED_SLOT] {
            let slot = bytes.get(offset as usize..length);
            if let Some((extent, snapshots)) = slot.and_then(|slot| decode(seed(node), slot)) {
                manifest.extents.push(extent);
                manifest.snapshots.extend(snapshots);
            }
        }
        Ok(manifest)
    }

    /// The sequence number below which all records were synced; `None` if no slot is valid.
    pub fn synced(&self) -> Option<u64> {
        self.extents.iter().map(|extent| extent.sequence).max()
    }

    /// The snapshots that the log continues.
    pub fn snapshots(&self) -> &[(u16, u64)] {
        &self.snapshots
    }

    /// Checks the log that was `found`, whose newest segment ends at `offset`.
    ///
    /// # Errors
    /// Segments or records are missing that were synced.
    pub fn check(&self, found: Extent, offset: u64) -> Result<(), Damage> {
        let missing = |number| {
            let reason = format!("missing, although {EVIDENCE} that it is part of the log");
            Err(Damage::new(&segment_name(number), 0, reason))
        };
        for synced in &self.extents {
            if found.newest < synced.newest {
                return missing(synced.newest);
            }
            if found.newest == synced.newest && (1..found.first).contains(&synced.first) {
                return missing(synced.first);
            }
        }
        let synced = self.synced().unwrap_or(0);
        if found.sequence < synced {
            let (next, last) = (found.sequence, synced - 1);
            let reason = format!(
                "records {next}..{last} are missing, although {EVIDENCE} that they were synced"
            );
            return Err(Damage::new(&segment_name(found.newest), offset, reason));
        }
        Ok(())
    }
}

/// The damage if a snapshot of [`Manifest::snapshots`] is missing, whose file has this name.
pub fn missing_snapshot(file: &str) -> Damage {
    let reason = format!("missing, although {EVIDENCE} that the log needs it or a later snapshot");
    Damage::new(file, 0, reason)
}

/// Returns true if the remaining files are intact as far as they show it themselves: a node starts without the lost
/// data if the manifest is removed.
pub fn is_evidence_of(damage: &Damage) -> bool {
    damage.reason.contains(EVIDENCE)
}

/// Writes the manifest of a node that has not begun its log. The name is durable after a sync of the directory.
///
/// # Errors
/// The disk's, unless it is full.
pub fn create(disk: &dyn Disk, node: &str) -> io::Result<()> {
    let slot = encode(seed(node), Extent::default(), &[]);
    let written = disk.write(MANIFEST, UNSYNCED_SLOT, &slot);
    unless_full(written.and_then(|()| disk.sync(MANIFEST))).map(drop)
}

/// Makes the slot durable that is never waited for. Any thread may call it while the log is in use.
///
/// # Errors
/// The disk's, unless it is full or has no manifest for that reason.
pub fn sync(disk: &dyn Disk) -> io::Result<()> {
    match disk.sync(MANIFEST) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => unless_full(synced).map(drop),
    }
}

/// Returns false in place of an error for lack of space.
fn unless_full(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if is_full(&error) => Ok(false),
        result => result.map(|()| true),
    }
}

/// The unsynced slot for a position in the log, to be written when the records before it are durable.
pub(super) struct Position(Vec<u8>);

impl Position {
    pub(super) fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        unless_full(disk.write(MANIFEST, UNSYNCED_SLOT, &self.0)).map(drop)
    }
}

/// Keeps the manifest of a log up to date.
pub(super) struct Writer {
    seed: u32,
    pub(super) snapshots: Snapshots,
    /// Whether the name of the file is known to be durable.
    is_named: bool,
}

impl Writer {
    pub(super) fn new(node: &str, snapshots: Snapshots) -> Writer {
        Writer {
            seed: seed(node),
            snapshots,
            is_named: false,
        }
    }

    /// The position before the record `sequence` of the segment `newest`.
    pub(super) fn position(&self, newest: u64, sequence: u64) -> Position {
        let extent = Extent {
            first: 0,
            newest,
            sequence,
        };
        Position(encode(self.seed, extent, &[]))
    }

    /// Writes and syncs the extent of the durable log, and the snapshots. Returns false if the disk is full.
    pub(super) fn store(&mut self, disk: &dyn Disk, extent: Extent) -> io::Result<bool> {
        let slot = encode(self.seed, extent, &self.snapshots);
        let written = disk.write(MANIFEST, SYNCED_SLOT, &slot);
        let is_stored = unless_full(written.and_then(|()| disk.sync(MANIFEST)))?;
        if is_stored && !self.is_named {
            self.is_named = unless_full(disk.sync(DIRECTORY))?;
        }
        Ok(is_stored)
    }

    /// As [`store`](Self::store), before the segments below `extent.first` are removed. On a full disk the file is
    /// removed instead, because it would report them as lost.
    pub(super) fn release(&mut self, disk: &dyn Disk, extent: Extent) -> io::Result<()> {
        if self.store(disk, extent)? {
            return Ok(());
        }
        self.is_named = false;
        match disk.remove(MANIFEST) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) | Ok(()) => disk.sync(DIRECTORY),
        }
    }
}
