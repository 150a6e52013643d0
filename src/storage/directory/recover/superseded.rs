//! Copies of the replicas that a recovery on one node replaces by those of other directories.
//!
//! Such a replica may have the last state of keys that have moved. A snapshot supersedes it before the record with
//! these keys is written, so a recovery that is repeated after a failure reads the copy instead.

use std::io;
use std::sync::Arc;

use super::snapshots::write_snapshot_to;
use crate::directory::files::Files;
use crate::directory::loading;
use crate::directory::overflow::Overflow;
use crate::shard::recovery::Recovery;
use crate::store::HashSeed;

/// The copies are among the backups, and their names have the id of the former cluster.
fn names(files: &Files, cluster: u64) -> io::Result<Vec<String>> {
    let all = files.backups.list()?.into_iter().map(|it| it.name);
    Ok(all.filter(|it| it.ends_with(&suffix(cluster))).collect())
}

fn suffix(cluster: u64) -> String {
    format!("{cluster:016x}.superseded")
}

/// Saves a replica of a cluster with this id, number of shards and format of its logs.
pub(super) fn save(
    files: &Files,
    replica: &mut Recovery,
    cluster: u64,
    shards: u16,
    format: u16,
) -> io::Result<()> {
    let name = format!(
        "{}-{}-{}",
        replica.number(),
        replica.applied().index,
        suffix(cluster)
    );
    let id = replica.replica();
    write_snapshot_to(files, &files.backups, &name, replica, id, (shards, format))
}

/// Loads the replicas that earlier attempts have saved.
pub(super) fn load(files: &Files, cluster: u64, seed: HashSeed) -> Result<Vec<Recovery>, String> {
    let mut replicas = Vec::new();
    let overflow = Overflow::temporary(&files.disk, seed);
    let new_shard = &|number| overflow.shard(number);
    for name in names(files, cluster).map_err(|error| error.to_string())? {
        let disk = Arc::clone(&files.backups);
        let keys = |id| files.secret(id);
        loading::load_snapshot(disk, &name, &keys, new_shard, &mut |_, _| {}, &mut |it| {
            replicas.push(it);
        })
        .map_err(|damage| damage.to_string())?;
    }
    Ok(replicas)
}

/// Removes them.
pub(super) fn remove(files: &Files, cluster: u64) -> io::Result<()> {
    names(files, cluster)?
        .iter()
        .try_for_each(|it| files.backups.remove(it))
}
