//! The directory of a member whose cluster has lost its majority for good: it becomes a new cluster of that one node.
//!
//! One record is appended to the log, so the change is atomic. It commits every entry that the node has, makes the node
//! the only member of each shard, and replaces the cluster map. The new map has another cluster id: former members that
//! return are refused, and cannot outvote this one.
//!
//! If several members remain, each shard is taken from the directory whose log is the most up to date, as in an
//! election: the term of the last entry decides, then its index (Raft, 5.4.1). A longer log may be that of a deposed
//! leader, which lacks all acknowledged writes of its successors. Shards of other directories are written as snapshots
//! before the record. They end after the node's own log, which a start then skips. Meanwhile the file `recovering`
//! keeps the node from starting: in its former cluster, it would vote with entries that it never had.
//!
//! That needs the memory for all keys. In a recovery in place, each member keeps its own shards instead: see [`plan`],
//! and [`report`], [`apply`] and [`strays`] for its steps.

pub mod apply;
pub mod lost_keys;
pub mod plan;
pub mod report;
mod snapshots;
pub mod strays;
mod superseded;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use self::snapshots::write_snapshot;
use super::relocation::Relocation;
use super::settlement::Settlement;
use crate::command::encode::encode_op;
use crate::command::layout::Layout;
use crate::command::ranges::MAIN;
use crate::compact::CollectMap;
use crate::config::shell::word;
use crate::disk::encryption::KeyLookup;
use crate::disk::header::MOVES_FORMAT;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::wal::PAYLOAD_BYTES_MAX;
use crate::disk::{DIRECTORY, Disk};
use crate::shard::recovery::Recovery;
use crate::shard::state::{LastEntry, SOLE_REPLICA};
use crate::topology::map::{MAP_KEY, META, Map, NodeId, ReplicaId};
use crate::topology::plan::continue_alone;

use super::files::{Files, MAP, RECOVERING};
use super::loading::{self, Stored};
use super::map_file::{self, put_text};
use super::{identity, relocation};

/// Key in the meta shard: the ids of the clusters that recoveries in place have replaced, one on each line.
pub const FORMER_KEY: &[u8] = b"former-clusters";

/// The last entry of each shard that a node has a replica of.
pub type LastEntries = BTreeMap<u16, LastEntry>;

/// The new cluster.
pub struct Recovered {
    /// Its map.
    pub map: Map,
    /// Number of its keys.
    pub keys: usize,
    /// Those of its [`Settlement`].
    pub warnings: Vec<String>,
}

/// What helps if no other member of `map` than `node` remains. `directory` and `keyring` are its options `data` and
/// `encryption-keys`.
pub fn advice(map: &Map, node: NodeId, directory: &str, keyring: &str) -> String {
    let has_replica = |shard| map.voters(shard).iter().any(|it| it.node() == node);
    let files = match keyring {
        "" => word(directory),
        _ => format!("{} --encryption-keys {}", word(directory), word(keyring)),
    };
    match (0..map.shards).all(has_replica) {
        _ if directory == "none" => "create a new cluster".to_owned(),
        true => format!("stop this node and run: marline recover {files}"),
        false => advice_in_place(directory, keyring),
    }
}

/// The advice if no remaining member has all shards.
pub fn advice_in_place(directory: &str, keyring: &str) -> String {
    let keys = match keyring {
        "" => String::new(),
        _ => format!(
            " --encryption-keys {} --backup-keys COMMON-KEYRING",
            word(keyring)
        ),
    };
    format!(
        "stop all remaining nodes, and recover them in place as marline recover --help describes. Begin on each with: \
         marline recover --report {}{keys} > REPORT",
        word(directory)
    )
}

/// The nodes of `others` that are needed beside `own`, each with the shards in which it has the latest entry of all.
pub fn later_nodes(
    own: &LastEntries,
    others: &BTreeMap<NodeId, LastEntries>,
) -> BTreeMap<NodeId, Vec<u16>> {
    let mut latest: BTreeMap<u16, (LastEntry, NodeId)> = BTreeMap::new();
    for (&node, entries) in others {
        for (&shard, &entry) in entries {
            let known = latest
                .get(&shard)
                .map(|(entry, _)| entry)
                .or(own.get(&shard));
            if Some(&entry) > known {
                latest.insert(shard, (entry, node));
            }
        }
    }
    let mut nodes: BTreeMap<NodeId, Vec<u16>> = BTreeMap::new();
    for (shard, (_, node)) in latest {
        nodes.entry(node).or_default().push(shard);
    }
    nodes
}

/// The data of a remaining member, and the shards that other members contribute.
pub struct Survivor {
    stored: Stored,
    /// The latest cluster map.
    pub map: Map,
    /// The last entries, before those that are not known to be committed were applied.
    pub last_entries: LastEntries,
    /// The shards of other members, each with the name of its member.
    pub taken: BTreeMap<u16, String>,
    /// The latest term that any of the members has seen in each shard.
    terms: BTreeMap<u16, u64>,
    /// The replicas that a later one has replaced, if they may have keys that a move has taken from that one.
    earlier: Vec<Recovery>,
}

impl Survivor {
    /// Loads the directory of a member. Changes nothing.
    ///
    /// # Errors
    /// It is damaged, or not that of a member.
    pub fn load(disk: &Arc<dyn Disk>, keys: KeyLookup<'_>) -> Result<Survivor, String> {
        let (mut stored, map) = load_member(disk, keys)?;
        let replicas = stored.shards.iter().filter(|shard| has_data(shard));
        let last_entries = replicas
            .map(|it| (it.number(), it.last_entry()))
            .collect_map();
        let terms = stored
            .shards
            .iter()
            .map(|it| (it.number(), it.term()))
            .collect_map();
        loading::apply_all(&mut stored.shards).map_err(unchanged)?;
        Ok(Survivor {
            map: latest_map(&stored.shards, map),
            stored,
            last_entries,
            taken: BTreeMap::new(),
            terms,
            earlier: Vec::new(),
        })
    }

    /// Name of the member.
    pub fn name(&self) -> &str {
        &self.stored.identity.node
    }

    /// Takes the shards in which another member has a later entry.
    ///
    /// # Errors
    /// It belongs to another cluster.
    pub fn take_later(&mut self, mut other: Survivor) -> Result<(), String> {
        if other.map.cluster != self.map.cluster {
            return Err(unchanged("this directory belongs to another cluster"));
        }
        add_shards(&mut self.stored, other.stored.identity.shards);
        add_shards(&mut other.stored, self.stored.shards.len() as u16 - 1);
        let name = other.name().to_owned();
        for (own, theirs) in self.stored.shards.iter_mut().zip(other.stored.shards) {
            let number = own.number();
            let term = self.terms.entry(number).or_default();
            *term = theirs.term().max(*term);
            let earlier = if let Some(entry) = other.last_entries.get(&number)
                && Some(entry) > self.last_entries.get(&number)
            {
                // Not `has_data`: a shard that this member lacks may have been taken from another one before.
                let had_data = self.last_entries.insert(number, *entry).is_some();
                self.taken.insert(number, name.clone());
                // A shard with `NO_REPLICA` would count as missing, and its loans would not be settled.
                let replaced = own.replace_by(theirs, own_replica(own).unwrap_or(SOLE_REPLICA));
                had_data.then_some(replaced)
            } else {
                has_data(&theirs).then_some(theirs)
            };
            if let Some(earlier) = earlier
                && relocation::may_have_moved_keys(&earlier, own)
            {
                self.earlier.push(earlier);
            }
        }
        let has_later_meta = self.taken.get(&META) == Some(&name);
        if (other.map.epoch, has_later_meta) > (self.map.epoch, false) {
            self.map = other.map;
        }
        let version = &mut self.stored.end.version;
        *version = other.stored.end.version.max(*version);
        Ok(())
    }

    /// The shards that had an election after their last entry here, with its term. Its winner may have written more.
    pub fn later_terms(&self) -> Vec<(u16, u64)> {
        let is_later = |(shard, term): &(u16, u64)| {
            self.last_entries
                .get(shard)
                .is_some_and(|it| it.term < *term)
        };
        self.terms.clone().into_iter().filter(is_later).collect()
    }

    /// Makes the member, whose directory is `files`, the only one of a new cluster.
    ///
    /// # Errors
    /// It lacks a shard, or is no member any more; or the disk's.
    pub fn recover(mut self, files: &Files) -> Result<Recovered, String> {
        add_shards(&mut self.stored, self.map.shards);
        let old = &self.map;
        let layout = relocation::latest_layout(&self.stored.shards);
        let first_shards = old.growth.as_ref().map_or(old.shards, |it| it.first_shards);
        // Later shards have never had a key.
        let owners = layout.map_or(first_shards, |it| it.shards);
        let node = old.node_by_name(self.name());
        let node = node.ok_or_else(|| unchanged("this node was removed from its cluster"))?;
        if let Some(missing) = (0..owners).find(|it| !self.last_entries.contains_key(it)) {
            return Err(unchanged(format!(
                "this node has no replica of shard {missing}: recover all remaining nodes in place with --report and \
                 --apply, name the directory of a node that has one, or copy the keys of each remaining node \
                 into a new cluster with marline import --incomplete"
            )));
        }
        let new = ReplicaId::new(node, old.epoch as u32 + 1).0;
        let shards = self.stored.shards.iter();
        let replicas: BTreeMap<u16, u64> = shards
            .map(|it| (it.number(), own_replica(it).unwrap_or(new)))
            .collect_map();
        let mut cluster = [0; 8];
        (files.entropy)()(&mut cluster);
        let replica = |shard| ReplicaId(replicas[&shard]);
        let map = continue_alone(old, u64::from_le_bytes(cluster), node, replica);
        let map = map.map_err(unchanged)?;
        let mut settlement = Settlement::of(&self.stored.shards, false);
        if map.growth.is_some() {
            self.stored.end.version = self.stored.end.version.max(MOVES_FORMAT);
            // Only a layout shows in a backup that the added shards own no slots.
            if layout.is_none() {
                settlement.changes.insert(
                    MAIN,
                    relocation::layout_changes(&Arc::new(Layout::first(first_shards))),
                );
            }
        }
        let relocation = self.relocation(files, node, &settlement)?;
        let written = self.write(files, &map, &replicas, &mut settlement, relocation);
        written.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidInput => error.to_string(),
            _ => format!("{error}; repeat the command when the disk works"),
        })?;
        let warnings = settlement.warnings;
        let data = self.stored.shards.iter().filter(|it| it.number() != META);
        let keys = data.map(|shard| shard.store().len()).sum();
        Ok(Recovered {
            map,
            keys,
            warnings,
        })
    }

    /// The relocation, if one is needed. Saves the earlier replicas of `node` for it, which snapshots will supersede.
    fn relocation(
        &mut self,
        files: &Files,
        node: NodeId,
        settlement: &Settlement,
    ) -> Result<Option<Relocation>, String> {
        let Map {
            cluster, shards, ..
        } = self.map;
        let saved =
            superseded::load(files, cluster, self.stored.identity.seed).map_err(unchanged)?;
        let unsaved = ..self.earlier.len();
        self.earlier.extend(saved);
        let Some(relocation) =
            Relocation::of(&self.stored.shards, &settlement.changes, &self.earlier)
        else {
            return Ok(None);
        };
        let bytes = relocation.moved_bytes(&self.stored.shards)
            + relocation.moved_bytes(&self.earlier[unsaved]);
        if bytes > PAYLOAD_BYTES_MAX {
            return Err(unchanged(
                "over 1 GiB of keys would have to change their shard: recover the nodes in place with --report and --apply",
            ));
        }
        for replica in &mut self.earlier[unsaved] {
            if ReplicaId(replica.replica()).node() == node {
                superseded::save(files, replica, cluster, shards, self.stored.end.version)
                    .map_err(unchanged)?;
            }
        }
        Ok(Some(relocation))
    }

    fn write(
        &mut self,
        files: &Files,
        map: &Map,
        replicas: &BTreeMap<u16, u64>,
        settlement: &mut Settlement,
        relocation: Option<Relocation>,
    ) -> io::Result<()> {
        let (stored, text, mut record) = (&mut self.stored, map.encode(), Vec::new());
        let (disk, entropy) = (&files.disk, &mut (files.entropy)());
        let has_grown = stored.identity.shards < map.shards;
        if has_grown || !self.taken.is_empty() {
            SnapshotWriter::create(Arc::clone(disk), RECOVERING, None, entropy, &[])?.finish()?;
        }
        if has_grown {
            stored.identity.shards = map.shards;
            identity::write(Arc::clone(disk), entropy, &stored.identity)?;
        }
        for (shard, snapshot) in stored.shards.iter_mut().zip(&mut stored.snapshots) {
            if self.taken.contains_key(&shard.number()) {
                write_snapshot(
                    files,
                    shard,
                    replicas[&shard.number()],
                    (map.shards, stored.end.version),
                )?;
                snapshot.1 = shard.applied().index;
            }
        }
        settlement.complete(relocation, &mut stored.shards, &mut self.earlier);
        for shard in &stored.shards {
            let replica = replicas[&shard.number()];
            let mut changes = settlement
                .changes
                .remove(&shard.number())
                .unwrap_or_default();
            if shard.number() == META {
                encode_op(&put_text(MAP_KEY, text.as_bytes()), &mut changes);
            }
            let term = shard.term().max(shard.applied().term).max(1) + 1;
            shard.write_takeover((replica, &[replica]), term, &changes, &mut record);
        }
        if record.len() > PAYLOAD_BYTES_MAX {
            let text = "over 1 GiB of keys would have to change their shard: use marline import --incomplete instead";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        let mut wal =
            files.open_log(&stored.identity.node, &stored.end, stored.snapshots.clone())?;
        wal.append(&record, true)?;
        superseded::remove(files, self.map.cluster)?;
        map_file::write(Arc::clone(disk), entropy, map)?;
        if disk.list()?.iter().any(|file| file.name == RECOVERING) {
            disk.remove(RECOVERING)?;
            disk.sync(DIRECTORY)?;
        }
        Ok(())
    }
}

/// Loads the directory of a member, with its stored map.
fn load_member(disk: &Arc<dyn Disk>, keys: KeyLookup<'_>) -> Result<(Stored, Map), String> {
    let stored = loading::load_shards(disk, keys, &mut |_, _| {}).map_err(unchanged)?;
    let listed = disk.list().map_err(unchanged)?;
    if !listed.iter().any(|file| file.name == MAP) {
        return Err(unchanged(
            "this is not the directory of a member of a cluster",
        ));
    }
    Ok((stored, map_file::read(Arc::clone(disk)).map_err(unchanged)?))
}

/// Adds absent shards up to this number: the cluster has got them after the last write to this directory.
fn add_shards(stored: &mut Stored, shards: u16) {
    for number in stored.shards.len() as u16 - 1..shards {
        stored
            .shards
            .insert(number.into(), Recovery::new(number, stored.identity.seed));
        stored.snapshots.insert(number.into(), (number, 0));
    }
}

fn has_data(shard: &Recovery) -> bool {
    shard.has_replica() && shard.replica() != SOLE_REPLICA
}

fn own_replica(shard: &Recovery) -> Option<u64> {
    has_data(shard).then(|| shard.replica())
}

fn unchanged(reason: impl std::fmt::Display) -> String {
    format!("{reason}; nothing was changed")
}

/// The map in the meta shard, if that is later than the stored one.
fn latest_map(shards: &[Recovery], stored: Map) -> Map {
    let entry = shards
        .last()
        .and_then(|meta| meta.store().lookup(0, MAP_KEY, 0));
    let logged = entry.and_then(|entry| Map::decode(entry.read().value).ok());
    logged
        .filter(|map| map.epoch > stored.epoch)
        .unwrap_or(stored)
}
