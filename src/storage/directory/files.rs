//! Files of the data directory, and the keyring if the data are encrypted.
//!
//! ```text
//!   identity                     node and number of shards; verified before any other file is read
//!   wal-<number>                 segments of the log
//!   manifest                     how far the log is synced, and which files it needs
//!   spare-<number>               preallocated segments
//!   snapshot-<shard>-<index>     one per shard; older ones are removed
//!   values-<shard>-…             cold values, which the snapshot of the shard refers to
//!   damage                       the node has stopped because of a corrupted value file
//!   scrub                        which value file is verified next
//!   stubs-<number>               a temporary file of an expansion
//!   graph-<shard>-<db>-<hash>    the vector graphs of an index, as a cache
//!   usage                        which keys are hot, as a cache
//!   map                          the cluster map, if the node is a member of a cluster
//!   catalog                      users, functions, tables and settings, if it is not
//!   ballast                      removed when the disk is full, so that snapshots can be written and the log shortened
//!   recovering                   `recover` has begun, and must be completed or cancelled
//!   recovered                    the report of the last recovery in place
//!   backups/<name>               created by BACKUP
//!   history.<time>.<name>        a replaced segment or snapshot, for `marline restore --until`
//!   damaged.<name>               a file that a repair has put aside; it is never read again
//!   <name>.tmp                   a file that is being written
//! ```
//!
//! Numbers are hexadecimal.

use std::io;
use std::sync::Arc;

use crate::disk::Disk;
use crate::disk::cache::{GraphName, USAGE};
use crate::disk::encryption::{Entropy, KEY_BYTES, Keyring};
use crate::disk::history::{self, Reclaiming, Shortener};
use crate::disk::publish::is_temporary;
use crate::disk::values::file::{ValueFile, ValueWriter};
use crate::disk::values::marker::MARKER;
use crate::disk::values::name::ValueFileName;
use crate::disk::wal::ActiveKey;
use crate::disk::wal::manifest::{self, MANIFEST, Snapshots};
use crate::disk::wal::replay::End;
use crate::disk::wal::writer::Wal;

/// File name of the identity.
pub const IDENTITY: &str = "identity";
/// File name of the cluster map.
pub const MAP: &str = "map";
/// File name of the catalog.
pub const CATALOG: &str = "catalog";
/// File name of the users before format 3.
pub const USERS: &str = "users";
/// File name of the function libraries before format 3.
pub const FUNCTIONS: &str = "functions";
/// Name of the file that exists while `recover` copies shards of other directories, or between a report and its plan.
pub const RECOVERING: &str = "recovering";
/// Name of the file with the report of the last recovery in place.
pub const RECOVERED: &str = "recovered";
/// Name of the file with the position of the scrub.
pub const SCRUB: &str = "scrub";
/// Name of the file that is removed when the disk is full.
pub const BALLAST: &str = "ballast";
/// Least length of the ballast.
pub const BALLAST_BYTES: u64 = 32 << 20;
/// Prefix of the names of files that a repair has put aside.
pub const DAMAGED: &str = "damaged.";
/// Directory of the backups, in the data directory.
pub const BACKUPS: &str = "backups";

/// The ballast of release 4606e55. It is removed like a temporary file.
const OLD_BALLAST: &str = "reserve";
const SNAPSHOT: &str = "snapshot-";
const STUBS: &str = "stubs-";
const SEGMENT: &str = "wal-";
const PREALLOCATED: &str = "spare-";

/// The kind of a file, derived from its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Node and number of shards.
    Identity,
    /// The cluster map.
    Map,
    /// The catalog, or a part of it in an earlier format.
    Catalog,
    /// A segment of the log.
    Segment,
    /// The manifest of the log.
    Manifest,
    /// A preallocated segment.
    Preallocated,
    /// A snapshot: shard and index of its last entry.
    Snapshot(u16, u64),
    /// Cold values.
    Values,
    /// The marker of a corrupted value file.
    Marker,
    /// The position of the scrub.
    Scrub,
    /// The vector graphs of an index.
    Graph,
    /// The usage of keys.
    Usage,
    /// A replaced segment or snapshot.
    History,
    /// Disk space to release when the disk is full.
    Ballast,
    /// A temporary file of an interrupted write.
    Temporary,
    /// Not a file of Marline.
    Unknown,
}

/// Creates a source of random bytes. Every new file needs one.
pub type NewEntropy = fn() -> Entropy;

/// The files of a node. Clones are shared with jobs on other threads.
#[derive(Clone)]
pub struct Files {
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// The directory of the backups.
    pub backups: Arc<dyn Disk>,
    /// The keys that encrypt new files; `None`: no encryption.
    pub keys: Option<Keys>,
    /// Random bytes.
    pub entropy: NewEntropy,
    /// Length of a segment of the log.
    pub segment_bytes: u64,
    /// Least length of the ballast.
    pub ballast_bytes: u64,
}

/// A keyring and the location of its file.
#[derive(Clone)]
pub struct Keys {
    /// The directory of the file.
    pub disk: Arc<dyn Disk>,
    /// The file's name.
    pub name: String,
    /// The keys.
    pub keyring: Arc<Keyring>,
}

impl Files {
    /// Lets writes take the space of the history if the disk is full.
    #[must_use]
    pub fn reclaiming(self) -> Files {
        let history = Shortener::new(Arc::clone(&self.disk));
        let wrap = |disk: &Arc<dyn Disk>| {
            let (disk, history) = (Arc::clone(disk), Arc::clone(&history));
            Arc::new(Reclaiming { disk, history })
        };
        Files {
            disk: wrap(&self.disk),
            backups: wrap(&self.backups),
            ..self
        }
    }

    /// Id and secret of the key that encrypts new files.
    pub fn active_key(&self) -> Option<(u32, [u8; KEY_BYTES])> {
        self.keys.as_ref().map(|keys| keys.keyring.active())
    }

    /// The secret of the key with this id.
    pub fn secret(&self, id: u32) -> Option<[u8; KEY_BYTES]> {
        self.keys.as_ref()?.keyring.secret(id)
    }

    /// Writes the value file with this name, to which `fill` adds the values. Returns it when it is durable.
    ///
    /// # Errors
    /// The disk's, or that of `fill`.
    pub fn write_values(
        &self,
        name: ValueFileName,
        fill: impl FnOnce(&mut ValueWriter) -> io::Result<()>,
    ) -> io::Result<ValueFile> {
        let (disk, entropy) = (|| Arc::clone(&self.disk), &mut (self.entropy)());
        let mut writer = ValueWriter::create(disk(), &name, self.active_key(), entropy)?;
        fill(&mut writer)?;
        let bytes = writer.finish()?;
        let text = name.text();
        ValueFile::open(disk(), name, bytes, &|id| self.secret(id)).map_err(|damage| {
            // If it cannot be removed now, it is after the next start.
            let _ = self.disk.remove(&text);
            io::Error::other(damage)
        })
    }

    /// Opens the log of the node with this name at `end`, for appending. It continues these snapshots.
    ///
    /// # Errors
    /// The disk's.
    pub fn open_log(&self, node: &str, end: &End, snapshots: Snapshots) -> io::Result<Wal> {
        if end.segments.is_empty() {
            manifest::create(&*self.disk, node)?;
        }
        let key = self.active_key();
        let key = key.map(|(id, secret)| ActiveKey { id, secret });
        let disk = Arc::clone(&self.disk);
        let mut wal = Wal::open(disk, key, (self.entropy)(), end, self.segment_bytes)?;
        wal.keep_manifest(node, snapshots);
        Ok(wal)
    }
}

/// The kind of the file with this name.
pub fn kind(name: &str) -> Kind {
    let is_number = |digits: &str| digits.len() == 16 && is_hex(digits);
    match name {
        IDENTITY => return Kind::Identity,
        MAP => return Kind::Map,
        MANIFEST => return Kind::Manifest,
        CATALOG | USERS | FUNCTIONS => return Kind::Catalog,
        BALLAST => return Kind::Ballast,
        USAGE => return Kind::Usage,
        MARKER => return Kind::Marker,
        SCRUB => return Kind::Scrub,
        OLD_BALLAST => return Kind::Temporary,
        _ => {}
    }
    if let Some((shard, index)) = parse_snapshot_name(name) {
        return Kind::Snapshot(shard, index);
    }
    if name.strip_prefix(SEGMENT).is_some_and(is_number) {
        return Kind::Segment;
    }
    if name.strip_prefix(PREALLOCATED).is_some_and(is_number) {
        return Kind::Preallocated;
    }
    if ValueFileName::parse(name).is_some() {
        return Kind::Values;
    }
    if name.strip_prefix(STUBS).is_some_and(is_number) {
        return Kind::Temporary;
    }
    if GraphName::parse(name).is_some() {
        return Kind::Graph;
    }
    if history::parse(name).is_some() {
        return Kind::History;
    }
    let final_name = name.rsplit_once('.').map_or("", |(name, _)| name);
    match is_temporary(name) && kind(final_name) != Kind::Unknown {
        true => Kind::Temporary,
        false => Kind::Unknown,
    }
}

fn is_hex(digits: &str) -> bool {
    digits
        .bytes()
        .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// File name of a shard's snapshot at an index.
pub fn snapshot_name(shard: u16, index: u64) -> String {
    format!("{SNAPSHOT}{shard:04x}-{index:016x}")
}

/// File name of the stubs of an expansion.
pub(super) fn stubs_name(number: u64) -> String {
    format!("{STUBS}{number:016x}")
}

/// Shard and index in the file name of a snapshot.
pub fn parse_snapshot_name(name: &str) -> Option<(u16, u64)> {
    let (shard, index) = name.strip_prefix(SNAPSHOT)?.split_once('-')?;
    if shard.len() != 4 || index.len() != 16 || !is_hex(shard) || !is_hex(index) {
        return None;
    }
    Some((
        u16::from_str_radix(shard, 16).ok()?,
        u64::from_str_radix(index, 16).ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_file_follows_from_its_name() {
        let snapshot = snapshot_name(10, 0xabc);
        assert_eq!(snapshot, "snapshot-000a-0000000000000abc");
        let values = "values-000a-0000000000000003-0000000000000010-00000000000000ff";
        for (name, expected) in [
            ("identity", Kind::Identity),
            ("map", Kind::Map),
            ("manifest", Kind::Manifest),
            ("catalog", Kind::Catalog),
            ("users", Kind::Catalog),
            ("functions", Kind::Catalog),
            ("ballast", Kind::Ballast),
            ("usage", Kind::Usage),
            ("damage", Kind::Marker),
            ("scrub", Kind::Scrub),
            (snapshot.as_str(), Kind::Snapshot(10, 0xabc)),
            ("wal-00000000000000ff", Kind::Segment),
            ("spare-0000000000000001", Kind::Preallocated),
            ("identity.tmp", Kind::Temporary),
            ("snapshot-000a-0000000000000abc.tmp", Kind::Temporary),
            ("wal-00000000000000FF", Kind::Unknown),
            ("wal-notes.txt", Kind::Unknown),
            ("snapshot-000a-0000000000000abc.bak", Kind::Unknown),
            ("snapshot-000a-+000000000000abc", Kind::Unknown),
            ("graph-000a-01-0000000000000abc", Kind::Graph),
            ("graph-000a-01-0000000000000abc.tmp", Kind::Temporary),
            ("graph-a-1-abc", Kind::Unknown),
            (values, Kind::Values),
            (&format!("{values}.tmp"), Kind::Temporary),
            (&format!("{values}-1"), Kind::Unknown),
            ("stubs-00000000000000ff", Kind::Temporary),
            ("stubs-00000000000000ff.tmp", Kind::Temporary),
            ("notes.tmp", Kind::Unknown),
            (".tmp", Kind::Unknown),
        ] {
            assert_eq!(kind(name), expected, "{name}");
        }
    }
}
