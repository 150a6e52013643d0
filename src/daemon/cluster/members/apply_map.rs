//! A new cluster map: which links this node opens, and which replicas it holds.

use std::io;
use std::time::Duration;

use crate::catalog::settings::REPLICAS;
use crate::directory::files::Files;
use crate::directory::identity::{self, Identity};
use crate::directory::{catalog_file, map_file};
use crate::disk::Damage;
use crate::disk::wal::is_full;
use crate::node::catalog::renewal;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::shard::members::Members;
use crate::shard::recovery::Recovery;
use crate::shard::state::NO_REPLICA;
use crate::store::HashSeed;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{MAP_KEY, META, Map, ReplicaId, shard_name};

use crate::cluster::peers::{handshake, links, log_format, time};
use crate::cluster::pubsub::gaps;
use crate::cluster::replicas::snapshot_send;

/// Time between two attempts to write the identity or the map.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two checks whether a write that a map waits for has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Key of the first cluster map in the meta shard.
pub const FIRST_MAP_KEY: &[u8] = b"first-map";
/// The same key in a cluster that release 4606e55 has created.
pub const OLD_FIRST_MAP_KEY: &[u8] = b"founding";

/// The map under a key of the meta shard, if this node has a replica of it.
pub fn read_map(engine: &Engine, key: &[u8]) -> Option<Result<Map, String>> {
    let meta = engine.keyspace.meta()?;
    let entry = meta.lookup(0, key, engine.at_ms())?.read();
    Some(Map::decode(entry.value).map_err(|reason| reason.to_string()))
}

/// The latest map in this node's replica of the meta shard.
pub fn map_in_meta_shard(engine: &Engine) -> Option<Map> {
    match read_map(engine, MAP_KEY)? {
        Ok(map) => Some(map),
        Err(reason) => {
            log::error!("malformed cluster map in the meta shard: {reason}");
            None
        }
    }
}

/// The meta shard has changed. If its replica here was reverted, the known map may be one that the cluster has lost.
pub fn on_meta_changed(cx: &mut Cx<'_, Node>) {
    if let Some(map) = map_in_meta_shard(&cx.app.engine) {
        match cx.app.engine.keyspace.shard_mut(META).take_reverted() {
            true => apply(cx, map),
            false => apply_if_newer(cx, map),
        }
    }
}

/// Processes the latest map from the leader of the meta shard, and the hash seed of the cluster.
pub fn on_map(ctx: &mut Context<'_, '_, '_>, map: Map, seed: HashSeed) {
    let Some(peers) = ctx.node.cluster.peers() else {
        return;
    };
    failpoint::reach(Point::MapReceived);
    match &peers.map {
        Some(known) if known.cluster == map.cluster && known.epoch < map.epoch => {
            // Not within a session: shards may be replaced.
            ctx.net
                .call_later(Duration::ZERO, |cx| apply_if_newer(cx, map));
        }
        None if map.node_by_name(&peers.own.name).is_some() => {
            let cluster = (map.shards, seed);
            enter_cluster(
                &ctx.node.engine,
                &mut ctx.node.cluster,
                ctx.net,
                cluster,
                |cx| apply_if_newer(cx, map),
            );
        }
        _ => {}
    }
}

/// Takes the number of shards and the hash seed of the cluster that this node becomes a member of, and then calls
/// `then`, which applies the first map. They are on disk before: a replica that was loaded with others after a restart
/// would return its keys in another order than the other replicas do.
///
/// Maps that arrive meanwhile wait: those of a cluster that has grown differ in the number of shards.
pub fn enter_cluster(
    engine: &Engine,
    cluster: &mut Cluster,
    net: &mut Net<'_, Node>,
    (shards, seed): (u16, HashSeed),
    then: impl FnOnce(&mut Cx<'_, Node>) + 'static,
) {
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    if std::mem::replace(&mut peers.membership.is_entering, true) {
        return enter_later(net, POLL_INTERVAL, (shards, seed), then);
    }
    let files = engine.snapshots.files().cloned();
    let write = move || files.map_or(Ok(()), |files| persist_identity(&files, shards, seed));
    net.defer_to_disk(write, move |cx, written| {
        if let Some(peers) = cx.app.cluster.peers_mut() {
            peers.membership.is_entering = false;
        }
        match written {
            Ok(()) => {
                cx.app.engine.reshape(shards, seed);
                cx.app
                    .config
                    .set_shard_count(cx.app.engine.keyspace.count());
                then(cx);
            }
            Err(error) if !is_full(&error) => cx.app.engine.fail_disk(&error),
            Err(error) => {
                log::error!("cannot enter the cluster, trying again: identity: {error}");
                enter_later(&mut cx.net, RETRY_INTERVAL, (shards, seed), then);
            }
        }
    });
}

/// Repeats [`enter_cluster`] after a pause. If another map has been applied by then, it only calls `then`.
fn enter_later(
    net: &mut Net<'_, Node>,
    pause: Duration,
    cluster: (u16, HashSeed),
    then: impl FnOnce(&mut Cx<'_, Node>) + 'static,
) {
    net.call_later(pause, move |cx| match cx.app.cluster.place() {
        Some(_) => then(cx),
        None => enter_cluster(
            &cx.app.engine,
            &mut cx.app.cluster,
            &mut cx.net,
            cluster,
            then,
        ),
    });
}

pub(in crate::cluster) fn persist_identity(
    files: &Files,
    shards: u16,
    seed: HashSeed,
) -> io::Result<()> {
    let unreadable = |damage: Damage| io::Error::other(damage.to_string());
    let stored = identity::read(files.disk.clone()).map_err(unreadable)?;
    if (stored.shards, stored.seed) == (shards, seed) {
        return Ok(());
    }
    failpoint::reach(Point::ClusterEntered);
    let identity = Identity {
        shards,
        seed,
        ..stored
    };
    identity::write(files.disk.clone(), &mut (files.entropy)(), &identity)
}

/// Another node may have sent a later map than the one that is applied to the meta shard here.
pub fn apply_if_newer(cx: &mut Cx<'_, Node>, map: Map) {
    let peers = cx.app.cluster.peers();
    let known = peers.and_then(|peers| peers.map.as_ref());
    if known.is_none_or(|known| known.epoch < map.epoch) {
        apply(cx, map);
    }
}

/// Applies a map: opens links, and creates and removes replicas.
pub fn apply(cx: &mut Cx<'_, Node>, map: Map) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let own = map.node_by_name(&peers.own.name).unwrap_or(0);
    if std::mem::replace(&mut peers.own.node, own) != own {
        let (cluster, nodes, shards) = (map.cluster, map.nodes.len(), map.shards);
        log::info!(
            "this is node {own} of the cluster {cluster:016x}: {nodes} nodes, {shards} shards"
        );
    }
    let old = peers.map.replace(map.clone());
    if let Some(growth) = &map.growth {
        cx.app.engine.grow(map.shards);
        cx.app.engine.keyspace.set_first_shards(growth.first_shards);
        cx.app.config.set_shard_count(growth.used_shards);
    }
    cx.app.apply_catalog(map.catalog.clone(), &mut cx.net);
    apply_replicas(cx.app, &map, old.is_none());
    renewal::on_map(cx);
    log_format::on_map(cx.app);
    time::on_map(cx);
    match old {
        Some(old) => {
            gaps::on_map(cx, &old);
            handshake::on_map(cx, &old);
        }
        // A former standalone node has known its users all along.
        None if cx.app.engine.is_founding() => {}
        None => {
            cx.app.end_open_logins(&mut cx.net);
            cx.app.drop_anonymous_settings();
        }
    }
    links::reconcile(cx);
    persist(cx, map, false);
    failpoint::reach(Point::MapApplied);
    reconcile_replicas(&mut cx.app.engine, &mut cx.app.cluster);
}

/// Lets the node report the number of replicas that the map has. `is_first`: it is the first map of this process.
fn apply_replicas(node: &mut Node, map: &Map, is_first: bool) {
    let (own, replicas) = (node.config.own.number(REPLICAS), map.replicas);
    if is_first && node.config.own.is_given(REPLICAS) && own != u64::from(replicas) {
        log::warn!(
            "replicas is {replicas} in this cluster instead of {own}; CONFIG SET replicas {own} changes it"
        );
    }
    if node.config.options.replicas != replicas {
        node.apply_settings();
    }
}

/// Writes the map to the data directory, for the next start. Retries until that succeeds or a later map replaces it,
/// because changes of the catalog wait for it.
fn persist(cx: &mut Cx<'_, Node>, map: Map, is_retry: bool) {
    let epoch = map.epoch;
    let Some(files) = cx.app.engine.snapshots.files().cloned() else {
        return renewal::on_persisted(&mut cx.app.catalog, epoch);
    };
    if cx.app.engine.is_founding() {
        return persist_later(cx, epoch, POLL_INTERVAL, is_retry);
    }
    // The disk thread runs its jobs in order: an older map never replaces a newer one.
    let (shards, seed) = (map.shards, cx.app.engine.hash_seed());
    let has_grown = map.growth.is_some() && !cx.app.engine.snapshots.has_shard(shards - 1);
    let write = move || {
        map_file::write(files.disk.clone(), &mut (files.entropy)(), &map)?;
        catalog_file::require(&files.disk, &mut (files.entropy)())?;
        match has_grown {
            true => persist_identity(&files, shards, seed),
            false => Ok(()),
        }
    };
    cx.net.defer_to_disk(write, move |cx, written| {
        let Err(error) = written else {
            if has_grown {
                cx.app.engine.on_shards_stored(shards);
                reconcile_replicas(&mut cx.app.engine, &mut cx.app.cluster);
            }
            return renewal::on_persisted(&mut cx.app.catalog, epoch);
        };
        if !is_retry {
            log::warn!("cannot write the cluster map to the data directory, trying again: {error}");
        }
        persist_later(cx, epoch, RETRY_INTERVAL, true);
    });
}

/// Writes the map of this epoch after a pause, unless a later one has replaced it.
fn persist_later(cx: &mut Cx<'_, Node>, epoch: u64, pause: Duration, is_retry: bool) {
    cx.net.call_later(pause, move |cx| {
        if let Some((map, _)) = cx.app.cluster.place().filter(|(map, _)| map.epoch == epoch) {
            persist(cx, map.clone(), is_retry);
        }
    });
}

/// Creates the replicas that the map assigns to this node, and removes all others. Replicas that were planned by a
/// later map stay.
fn reconcile_replicas(engine: &mut Engine, cluster: &mut Cluster) {
    let Some((map, own)) = cluster.place().map(|(map, own)| (map.clone(), own)) else {
        return;
    };
    let (epoch, replicas) = (map.epoch, map.replicas_on(own));
    for number in engine.keyspace.numbers() {
        let wanted = replicas.iter().find(|(shard, _)| *shard == number);
        let wanted = wanted.map(|&(_, replica)| replica.0);
        let shard = engine.keyspace.shard(number);
        let (present, is_absent) = (shard.replica(), shard.is_absent());
        let is_later = u64::from(ReplicaId(present).generation()) > epoch;
        let is_as_wanted = wanted.map_or(is_absent, |wanted| wanted == present);
        if present != NO_REPLICA && is_later || is_as_wanted || !engine.snapshots.has_shard(number)
        {
            continue;
        }
        let is_new = present == NO_REPLICA
            && shard.hard_state().term == 0
            && map
                .growth
                .as_ref()
                .is_some_and(|it| it.unchanged.contains(&number));
        let voters: Vec<u64> = map.voters(number).iter().map(|it| it.0).collect();
        if let Some(replica) = wanted.filter(|it| is_new && voters.contains(it)) {
            engine.bootstrap_replica(
                number,
                &Recovery::bootstrap(replica, &Members::from_voters(&voters), Vec::new()),
            );
            continue;
        }
        if !is_absent {
            log::info!(
                "shard {}: removing the replica, the cluster map assigns it to another node",
                shard_name(number)
            );
            engine.remove_replica(number);
            snapshot_send::forget(engine, cluster, number);
        }
        if let Some(replica) = wanted {
            let seed = engine.hash_seed();
            let keyspace = &mut engine.keyspace;
            keyspace.create_replica(number, replica, seed);
        }
    }
}
