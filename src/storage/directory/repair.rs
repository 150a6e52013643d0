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

use std::io;
use std::sync::Arc;

use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::wal::{manifest, replay};
use crate::disk::{DIRECTORY, Damage};
use crate::topology::map::{META, Map};

use super::files::{self, DAMAGED, Files, IDENTITY, Kind, MAP};
use super::identity::{self, Identity};
use super::map_file;

/// With fewer replicas, the others are no majority.
const REPLICAS_MIN: usize = 3;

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
    for file in &listed {
        match files::kind(&file.name) {
            Kind::Segment | Kind::Manifest | Kind::Snapshot(..) | Kind::Values | Kind::Catalog => {
                put_aside(&file.name)?;
            }
            Kind::Preallocated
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
