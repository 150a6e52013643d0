//! One hash seed for the members of a cluster that release 4606e55 has created, in which each had its own.
//!
//! A SCAN cursor is a position in the order of hashes, so it survives a change of the leader only if the seeds are
//! equal. Every `REPL MAP` contains the seed of its sender, and the leader of the meta shard sends one on each new
//! link. Members take the seed of its *preferred* leader: the map names exactly one, so two members never swap their
//! seeds. A member that crashes before it has persisted the seed takes it again after its restart.

use crate::node::Engine;
use crate::node::context::Context;
use crate::store::HashSeed;
use crate::topology::map::{META, Map, shard_name};

use crate::cluster::members::apply_map;

/// Takes the seed that has arrived with a map, if the map is current and its sender decides on the seed.
pub fn on_map(ctx: &mut Context<'_, '_, '_>, map: &Map, seed: HashSeed) {
    let sender = ctx
        .client()
        .peer
        .as_ref()
        .and_then(|peer| map.node_by_name(&peer.name));
    let decides = map
        .voters(META)
        .first()
        .is_some_and(|replica| Some(replica.node()) == sender);
    let known = ctx
        .node
        .cluster
        .peers()
        .and_then(|peers| peers.map.as_ref());
    let is_current =
        known.is_some_and(|known| known.cluster == map.cluster && known.epoch <= map.epoch);
    if !decides || !is_current || seed == ctx.node.engine.hash_seed() {
        return;
    }
    ctx.node.engine.set_hash_seed(seed);
    let Some(files) = ctx.node.engine.snapshots.files().cloned() else {
        return;
    };
    let shards = ctx.node.engine.keyspace.count();
    let write = move || apply_map::persist_identity(&files, shards, seed);
    ctx.net.defer_to_disk(write, |_, written| {
        if let Err(error) = written {
            log::warn!("cannot write the hash seed of the cluster to the data directory: {error}");
        }
    });
}

/// Rehashes one shard that still has another seed, so that clients are served between two of them.
pub fn tick(engine: &mut Engine) {
    let (seed, keyspace) = (engine.hash_seed(), &mut engine.keyspace);
    let mut shards = keyspace.shards().iter();
    let next = shards.find(|shard| shard.store().seed() != seed && !shard.store().has_snapshots());
    if let Some(shard) = next {
        let number = shard.number();
        keyspace.shard_mut(number).rehash(seed);
        log::info!(
            "shard {}: rehashed with the seed of the cluster",
            shard_name(number)
        );
    }
}
