//! The data directory of a member whose files are damaged: what is still known, and the change to a new member.
//!
//! ```text
//!   identity ─▶ damaged.identity     from now on a start finds damage, and never a part of the old log
//!   log, snapshots ─▶ damaged.…      preallocated space and the history are removed
//!   manifest := that of an empty log
//!   map := the one with the new member
//!   identity := a new one            from now on a start finds an empty member
//! ```
//!
//! Each step is durable before the next. After a crash, the next start repeats the repair.
//!
//! The former value files are removed when the new member has all its replicas. If the disk has no space for both, they
//! are removed at once.

use std::io;
use std::sync::Arc;

use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::values::marker::{self, MARKER};
use crate::disk::values::name::ValueFileName;
use crate::disk::wal::{manifest, replay};
use crate::disk::{DIRECTORY, Damage, Disk, FileInfo};
use crate::store::cold::blocks::read_end;
use crate::topology::map::{META, Map};

use super::files::{self, DAMAGED, Files, IDENTITY, Kind, MAP};
use super::identity::{self, Identity};
use super::map_file;

/// With fewer replicas, the others are no majority.
pub const REPLICAS_MIN: usize = 3;

/// What can still be read of a damaged member.
#[derive(Debug, Clone)]
pub struct Remains {
    /// Its name.
    pub name: Option<String>,
    /// Its last cluster map.
    pub map: Option<Map>,
}

/// What becomes of a directory that cannot be loaded.
#[derive(Debug)]
pub enum Prognosis {
    /// The other members can replace its data.
    Repairable(Box<Remains>),
    /// It belongs to no cluster.
    Standalone,
    /// Its cluster has too few replicas to do without it.
    Indispensable,
    /// A file is refused for this reason, which is no corruption.
    Refused(Damage),
}

/// Examines a directory in which loading has found `damage`. Changes nothing.
pub fn examine(files: &Files, damage: &Damage) -> Prognosis {
    let listed = files.disk.list().unwrap_or_default();
    if !listed.iter().any(|file| file.name == MAP) {
        return Prognosis::Standalone;
    }
    let (disk, keys) = (|| Arc::clone(&files.disk), |id| files.secret(id));
    let (identity, map) = (identity::read(disk()), map_file::read(disk()));
    // The first damage may hide a wrong key or a newer format in another file.
    let has_own_format = |name: &&String| {
        let kind = files::kind(name);
        matches!(
            kind,
            Kind::Identity | Kind::Map | Kind::Snapshot(..) | Kind::Values
        )
    };
    let names = listed.iter().map(|file| &file.name).filter(has_own_format);
    let errors = names.filter_map(|name| SnapshotReader::open(disk(), name, &keys).err());
    let errors = errors.chain(replay::opening_errors(&*files.disk, &keys));
    let mut errors = [damage.clone()].into_iter().chain(errors);
    match (errors.find(|error| !error.is_corruption), map.ok()) {
        (Some(error), _) => Prognosis::Refused(error),
        (None, Some(map)) if map.voters(META).len() < REPLICAS_MIN => Prognosis::Indispensable,
        (None, map) => Prognosis::Repairable(Box::new(Remains {
            name: identity.ok().map(|identity| identity.node),
            map,
        })),
    }
}

/// Puts the data aside, and makes the directory that of the new member `identity` of `map`.
///
/// # Errors
/// The disk's.
pub fn begin_again(files: &Files, identity: &Identity, map: &Map) -> io::Result<()> {
    let disk = &files.disk;
    let put_aside = |name: &str| disk.rename(name, &format!("{DAMAGED}{name}"));
    let listed = disk.list()?;
    if listed.iter().any(|file| file.name == IDENTITY) {
        put_aside(IDENTITY)?;
        disk.sync(DIRECTORY)?;
    }
    let values = listed
        .iter()
        .filter(|it| files::kind(&it.name) == Kind::Values);
    let value_bytes: u64 = values.map(|it| it.bytes).sum();
    // Their successors need as much, and the files of a transfer beside them.
    let lacks_space = value_bytes > 0 && disk.free_bytes().is_some_and(|it| it < 2 * value_bytes);
    for file in &listed {
        match files::kind(&file.name) {
            Kind::Values if lacks_space => disk.remove(&file.name)?,
            Kind::Segment | Kind::Manifest | Kind::Snapshot(..) | Kind::Values | Kind::Catalog => {
                put_aside(&file.name)?;
            }
            Kind::Preallocated
            | Kind::Marker
            | Kind::Scrub
            | Kind::Graph
            | Kind::Usage
            | Kind::History
            | Kind::Ballast
            | Kind::Temporary => {
                disk.remove(&file.name)?;
            }
            Kind::Identity | Kind::Map | Kind::Unknown => {}
        }
    }
    disk.sync(DIRECTORY)?;
    manifest::create(&**disk, &identity.node)?;
    let entropy = &mut (files.entropy)();
    map_file::write(Arc::clone(disk), entropy, map)?;
    identity::write(Arc::clone(disk), entropy, identity)
}

/// Whether this is the name of a value file that a repair has put aside.
pub fn is_former_values(name: &str) -> bool {
    (name.strip_prefix(DAMAGED)).is_some_and(|it| files::kind(it) == Kind::Values)
}

/// Removes the value files that a repair has put aside.
///
/// # Errors
/// The disk's.
pub fn remove_former_values(disk: &dyn Disk) -> io::Result<()> {
    let listed = disk.list()?;
    let mut former = listed.iter().filter(|it| is_former_values(&it.name));
    former.try_for_each(|it| disk.remove(&it.name))
}

/// The corruption for which the node has stopped, if the last snapshot of its shard needs that value file. Otherwise
/// the marker is removed: the values of a later spill are in the snapshot or the log.
///
/// # Errors
/// That snapshot is damaged, or the marker cannot be removed.
pub fn marked_damage(files: &Files, listed: &[FileInfo]) -> Result<Option<Damage>, Damage> {
    let is_listed = |name: &str| listed.iter().any(|file| file.name == name);
    if !is_listed(MARKER) {
        return Ok(None);
    }
    let marked = marker::read(Arc::clone(&files.disk)).filter(|it| is_listed(&it.file));
    if let Some(name) = marked
        .as_ref()
        .and_then(|it| ValueFileName::parse(&it.file))
    {
        let shard_of = |file: &FileInfo| Some(files::parse_snapshot_name(&file.name)?.0);
        // Names are sorted, so a later snapshot of a shard is newer.
        if let Some(snapshot) = listed.iter().rfind(|it| shard_of(it) == Some(name.shard)) {
            let (disk, keys) = (Arc::clone(&files.disk), |id| files.secret(id));
            let (mut reader, _) = SnapshotReader::open(disk, &snapshot.name, &keys)?;
            let mut block = Vec::new();
            reader.next(&mut block)?;
            if read_end(&block).is_some_and(|end| name.ids.start < end) {
                return Ok(marked);
            }
        }
    }
    let removed = files.disk.remove(MARKER);
    removed.map_err(|error| Damage::new(MARKER, 0, error.to_string()).of_intact_file())?;
    Ok(None)
}
