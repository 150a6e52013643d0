//! The directory of a member whose cluster has lost its majority for good: it becomes a new cluster of that one node.
//!
//! One record is appended to the log, so the change is atomic. It commits every entry that the node has, makes the node
//! the only member of each shard, and replaces the cluster map. The new map has another cluster id: former members that
//! return are refused, and cannot outvote this one.

use std::sync::Arc;

use crate::command::encode::encode_op;
use crate::disk::wal::ActiveKey;
use crate::disk::wal::writer::Wal;
use crate::shard::recovery::Recovery;
use crate::shard::state::{NO_REPLICA, SOLE_REPLICA};
use crate::topology::map::{MAP_KEY, META, Map, NodeId, ReplicaId};
use crate::topology::plan;

use super::files::{Files, MAP};
use super::map_file::put_text;
use super::{identity, loading, map_file};

/// The new cluster.
pub struct Recovered {
    /// Its map.
    pub map: Map,
    /// Number of its keys.
    pub keys: usize,
}

/// What helps `node` if the other members of `map` are lost for good. `directory` and `keyring` are its options `data`
/// and `encryption-keys`.
pub fn advice(map: &Map, node: NodeId, directory: &str, keyring: &str) -> String {
    let has_replica = |shard| map.voters(shard).iter().any(|it| it.node() == node);
    let files = match keyring {
        "" => directory.to_owned(),
        _ => format!("{directory} --encryption-keys {keyring}"),
    };
    match (0..map.shards).all(has_replica) {
        _ if directory == "none" => "create a new cluster".to_owned(),
        true => format!("stop this node and run: marline recover {files}"),
        false => format!(
            "stop the remaining nodes, create a new cluster, and run for each of them: marline import --incomplete \
             NEW-ADDRESS {files}"
        ),
    }
}

/// Makes the member in `files` the only one of a new cluster.
///
/// # Errors
/// The directory is damaged, is not that of a member, or lacks a shard; or the disk's.
pub fn recover(files: &Files) -> Result<Recovered, String> {
    let (disk, keys) = (|| Arc::clone(&files.disk), |id| files.secret(id));
    let identity = identity::read(disk()).map_err(unchanged)?;
    let listed = files.disk.list().map_err(unchanged)?;
    if !listed.iter().any(|file| file.name == MAP) {
        return Err(unchanged(
            "this is not the directory of a member of a cluster",
        ));
    }
    let stored = map_file::read(disk()).map_err(unchanged)?;
    let (shards, end) = loading::load_shards(&disk(), &keys, &mut |_, _| {}).map_err(unchanged)?;
    let old = latest_map(&shards, stored);
    let node = old.node_by_name(&identity.node);
    let node = node.ok_or_else(|| unchanged("this node was removed from its cluster"))?;
    let replica = |number: u16| {
        let shard = shards.iter().find(|shard| shard.number() == number)?;
        let has_data =
            ![SOLE_REPLICA, NO_REPLICA].contains(&shard.replica()) && shard.applied().index > 0;
        has_data.then(|| ReplicaId(shard.replica()))
    };
    if let Some(missing) = (0..old.shards).find(|&shard| replica(shard).is_none()) {
        return Err(unchanged(format!(
            "this node has no replica of shard {missing}: recover a node that has all shards, or copy the keys of each \
             remaining node into a new cluster with marline import --incomplete"
        )));
    }
    let (mut cluster, entropy) = ([0; 8], &mut (files.entropy)());
    entropy(&mut cluster);
    let replica = |shard| replica(shard).unwrap_or(ReplicaId::new(node, old.epoch as u32 + 1));
    let map = plan::continue_alone(&old, u64::from_le_bytes(cluster), node, replica);
    let map = map.map_err(unchanged)?;
    let (text, mut record) = (map.encode(), Vec::new());
    for shard in &shards {
        let mut changes = Vec::new();
        if shard.number() == META {
            encode_op(&put_text(MAP_KEY, text.as_bytes()), &mut changes);
        }
        shard.write_takeover(replica(shard.number()).0, &changes, &mut record);
    }
    let key = files
        .active_key()
        .map(|(id, secret)| ActiveKey { id, secret });
    let wal = Wal::open(disk(), key, (files.entropy)(), &end, files.segment_bytes);
    let written = wal.and_then(|mut wal| {
        wal.raise_version(end.version);
        wal.append(&record, true)?;
        map_file::write(disk(), entropy, &map)
    });
    written.map_err(|error| format!("{error}; repeat the command when the disk works"))?;
    let data = shards.iter().filter(|shard| shard.number() != META);
    let keys = data.map(|shard| shard.store().len()).sum();
    Ok(Recovered { map, keys })
}

fn unchanged(reason: impl std::fmt::Display) -> String {
    format!("{reason}; nothing was changed")
}

/// The map in the meta shard, if that is later than the stored one.
fn latest_map(shards: &[Recovery], stored: Map) -> Map {
    let entry = shards
        .last()
        .and_then(|meta| meta.store().lookup(0, MAP_KEY, 0));
    let logged = entry.and_then(|entry| Map::decode(entry.value).ok());
    logged
        .filter(|map| map.epoch > stored.epoch)
        .unwrap_or(stored)
}
