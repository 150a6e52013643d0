//! The identity of a data directory: its node, the number of its shards, and the seed of its stores.
//!
//! A snapshot file without data blocks. Its meta block is a text, so that `strings` shows it:
//!
//! ```text
//!   shards 16                                            number of shards
//!   node 3f9c…                                           id of the node
//!   seed 00c0ffee00c0ffee 00c0ffee00c0ffee               hash seed of the stores
//!   requires catalog                                     optional: the files with the users, which must not be missing
//!   restored                                             optional: every shard has a snapshot, from a backup
//! ```
//!
//! While a [restore](super::restore) is incomplete, the text is `restoring`.
//!
//! The seed is that of the cluster: a node that joins one takes it before its first replica. Then it never changes,
//! because a SCAN follows the order of the hashes, and a snapshot in that order loads three times as fast. It must only
//! be unknown to clients.
//!
//! Invariant: the identity exists whenever other data exist, so data without it are damaged. It is never encrypted,
//! because it must be readable without the keyring. Only the permissions of the directory protect its seed, with which
//! a node proves that it is a member of a cluster without a secret.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use crate::disk::encryption::Entropy;
use crate::disk::snapshot_file::read::SnapshotReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::{Damage, Disk};

use super::files::{self, CATALOG, IDENTITY, MAP};
use crate::store::HashSeed;
use crate::testing::failpoint::{self, Point};

const RESTORING: &str = "restoring\n";
const RESTORED: &str = "restored\n";
const REQUIRES: &str = "requires ";

/// The identity of a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Number of shards.
    pub shards: u16,
    /// Id of the node.
    pub node: String,
    /// Hash seed of the stores.
    pub seed: HashSeed,
}

/// Writes or replaces the identity, which goes on requiring the same files. On return it is durable.
///
/// # Errors
/// The disk's.
pub fn write(disk: Arc<dyn Disk>, entropy: &mut Entropy, identity: &Identity) -> io::Result<()> {
    let required = required_line(&required(&disk));
    write_text(disk, entropy, &(encode(identity) + &required))
}

/// The names of the files that must exist. An identity that cannot be read requires none: [`read`] reports it.
pub(super) fn required(disk: &Arc<dyn Disk>) -> Vec<String> {
    let text = read_text(Arc::clone(disk)).unwrap_or_default();
    let names = text.lines().find_map(|line| line.strip_prefix(REQUIRES));
    let names = names.unwrap_or_default().split_whitespace();
    names.map(str::to_owned).collect()
}

/// Makes these files the required ones. They must be durable. On return the identity is too.
pub(super) fn require(
    disk: &Arc<dyn Disk>,
    entropy: &mut Entropy,
    names: &[&str],
) -> io::Result<()> {
    if required(disk) == names {
        return Ok(());
    }
    let text = read_text(Arc::clone(disk)).map_err(io::Error::other)?;
    // The end of a restore writes the whole identity.
    if text == RESTORING {
        return Ok(());
    }
    let is_fact = |line: &&str| !line.starts_with(REQUIRES) && *line != RESTORED;
    let facts: String = text.split_inclusive('\n').filter(is_fact).collect();
    let restored = if text.ends_with(RESTORED) {
        RESTORED
    } else {
        ""
    };
    write_text(
        Arc::clone(disk),
        entropy,
        &(facts + &required_line(names) + restored),
    )
}

fn required_line<Name: Borrow<str>>(names: &[Name]) -> String {
    match names {
        [] => String::new(),
        _ => format!("{REQUIRES}{}\n", names.join(" ")),
    }
}

/// Replaces the identity by a mark that keeps nodes from starting.
pub(super) fn begin_restore(disk: Arc<dyn Disk>, entropy: &mut Entropy) -> io::Result<()> {
    write_text(disk, entropy, RESTORING)
}

/// Writes the identity of a directory that has a catalog and a snapshot of every shard, and no log yet.
pub(super) fn end_restore(
    disk: Arc<dyn Disk>,
    entropy: &mut Entropy,
    identity: &Identity,
) -> io::Result<()> {
    write_text(
        disk,
        entropy,
        &(encode(identity) + &required_line(&[CATALOG]) + RESTORED),
    )
}

fn encode(Identity { shards, node, seed }: &Identity) -> String {
    format!("shards {shards}\nnode {node}\nseed {seed}\n")
}

fn write_text(disk: Arc<dyn Disk>, entropy: &mut Entropy, text: &str) -> io::Result<()> {
    failpoint::reach(Point::IdentityBegun);
    let writer = SnapshotWriter::create(disk, IDENTITY, None, entropy, text.as_bytes())?;
    writer.finish().map(drop)
}

fn read_text(disk: Arc<dyn Disk>) -> Result<String, Damage> {
    let (mut reader, meta) = SnapshotReader::open(disk, IDENTITY, &|_| None)?;
    reader.next(&mut Vec::new())?;
    Ok(String::from_utf8_lossy(&meta).into_owned())
}

/// Reads the identity.
///
/// # Errors
/// It is missing or damaged, or the directory lacks a part of the backup that was restored into it.
pub fn read(disk: Arc<dyn Disk>) -> Result<Identity, Damage> {
    let damage = |reason: &str| Damage::new(IDENTITY, 0, reason);
    let directory = Arc::clone(&disk);
    let text = read_text(disk)?;
    if text == RESTORING {
        let reason = "a restore was interrupted: repeat marline restore with --force";
        return Err(damage(reason).of_intact_file());
    }
    let field = |name: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
    };
    let shards = field("shards")
        .and_then(|number| number.parse().ok())
        .ok_or_else(|| damage("the number of shards is missing or invalid"))?;
    let node = field("node").unwrap_or_default().to_owned();
    let seed = field("seed")
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| damage("the hash seed is missing or invalid"))?;
    if text.ends_with(RESTORED) {
        require_snapshots(&*directory, shards).map_err(|reason| damage(&reason))?;
    }
    Ok(Identity { shards, node, seed })
}

/// Checks a restored directory. It may have no log that shows the loss of a snapshot, so the shard would start empty.
fn require_snapshots(disk: &dyn Disk, shards: u16) -> Result<(), String> {
    let listed = disk.list().map_err(|error| error.to_string())?;
    // The replicas of a member come and go.
    if listed.iter().any(|file| file.name == MAP) {
        return Ok(());
    }
    let snapshots = listed
        .iter()
        .filter_map(|file| files::parse_snapshot_name(&file.name));
    let saved: BTreeSet<u16> = snapshots.map(|(shard, _)| shard).collect();
    match (0..shards).find(|shard| !saved.contains(shard)) {
        Some(shard) => Err(format!("the restored snapshot of shard {shard} is missing")),
        None => Ok(()),
    }
}
