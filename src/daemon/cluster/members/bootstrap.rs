//! Bootstrap: from a list of addresses to a cluster.
//!
//! ```text
//!   every node        connects to all of --cluster and reports whom it has found there: REPL PLAN
//!   the first of them has received the same plan from all others ─▶ creates the map and sends it: REPL BOOTSTRAP
//!   every node        persists its first replicas, then sends the map to all others that are still new, and takes part
//! ```
//!
//! The first node is the one with the lowest name. Addresses are not compared: they may be names, or ports that are
//! mapped, and a node recognizes its own by the name that answers there. A node that was away meanwhile
//! gets the first map when it comes back and still reports, under the name in the map, that it is new. It creates its
//! replicas like all others did, whatever the latest map is: a node that only applied the latest map would wait for
//! data that possibly no node has.
//!
//! The first map is persisted before it is sent: a crash in between could otherwise bootstrap a second cluster. Every
//! node sends it, so that any of them may fail meanwhile.
//!
//! The map may be on disk before the replicas. A node that finds only the map creates its replicas again.
//!
//! The first map is an entry that all replicas of the meta shard start with, not an entry of its log: all logs start
//! after index 1, which no replica has.

use std::collections::BTreeSet;

use crate::command::encode::encode_op;
use crate::directory::map_file::put_text;
use crate::node::context::{Context, Flow};
use crate::node::peers::handshake::{Identity, REMOVED};
use crate::node::peers::links::LinkId;
use crate::node::peers::{Bootstrap, Cluster};
use crate::node::{Config, Engine, Node};
use crate::order::outcome::Failure;
use crate::reactor::app::Cx;
use crate::shard::members::Members;
use crate::shard::recovery::Recovery;
use crate::store::HashSeed;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{MAP_KEY, META, Map};
use crate::topology::plan;

use super::apply_map::{self, FIRST_MAP_KEY};
use super::membership;
use crate::cluster::peers::handshake;
use crate::cluster::peers::identity;
use crate::cluster::peers::links;

/// Connects to the other nodes.
pub fn start(cx: &mut Cx<'_, Node>) {
    let options = &cx.app.config.options;
    match &options.join {
        Some(address) => log::info!("joining the cluster of {address}"),
        None => log::info!(
            "bootstrapping a cluster: waiting for {} nodes",
            options.cluster.len()
        ),
    }
    links::reconcile(cx);
}

/// Refuses the present request because there is no cluster map.
pub fn refuse(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let text = waiting_text(&ctx.node.cluster, &ctx.node.config);
    ctx.fail(Failure::unavailable(&text))
}

/// The error of commands while there is no cluster map.
pub fn waiting_text(cluster: &Cluster, config: &Config) -> String {
    let options = &config.options;
    if identity::is_removed(cluster) {
        return format!("CLUSTERDOWN {REMOVED}");
    }
    if let Some(address) = &options.join {
        return format!("CLUSTERDOWN this node is joining the cluster of {address}");
    }
    let links = cluster
        .peers()
        .into_iter()
        .flat_map(|peers| peers.links.iter());
    let ready = links.filter(|(_, link)| link.is_ready()).count();
    let all = options.cluster.len();
    format!("CLUSTERDOWN the cluster is starting: {ready} of {all} nodes are connected")
}

/// The handshake on this link is complete.
pub fn on_link_ready(cx: &mut Cx<'_, Node>, id: LinkId) {
    let Some(peers) = cx.app.cluster.peers() else {
        return;
    };
    if peers.map.is_none() {
        // A plan after each link would make the messages of a bootstrap cubic in the number of nodes.
        if listed_nodes(cx.app).len() == cx.app.config.options.cluster.len() {
            send_plan(cx);
        }
        return;
    }
    let bootstrap = peers.membership.bootstrap.as_ref();
    if bootstrap.is_none_or(|bootstrap| bootstrap.is_announced) {
        send_first_map(cx, id);
    }
}

/// The nodes that answer at the addresses of `--cluster`, in its order.
fn listed_nodes(node: &Node) -> Vec<&Identity> {
    let Some(peers) = node.cluster.peers() else {
        return Vec::new();
    };
    let addresses = node.config.options.cluster.iter();
    let links = addresses.filter_map(|address| peers.links.at(address));
    links.filter_map(|link| link.identity()).collect()
}

fn names_of<'n>(nodes: &[&'n Identity]) -> BTreeSet<&'n str> {
    nodes.iter().map(|it| it.name.as_str()).collect()
}

/// The cluster that this node wants to bootstrap: the arguments of REPL PLAN.
fn own_plan(node: &Node) -> String {
    let options = &node.config.options;
    let names: Vec<&str> = names_of(&listed_nodes(node)).into_iter().collect();
    let (shards, replicas, addresses) = (options.shards, options.replicas, options.cluster.len());
    format!("{shards} {replicas} {addresses} {}", names.join(","))
}

/// Sends the other nodes of `--cluster` what this one wants to bootstrap.
fn send_plan(cx: &mut Cx<'_, Node>) {
    if listed_nodes(cx.app).is_empty() {
        return;
    }
    let line = format!("REPL PLAN {}", own_plan(cx.app));
    let links = cx
        .app
        .cluster
        .peers()
        .into_iter()
        .flat_map(|peers| peers.links.iter());
    for (_, link) in links.filter(|(_, link)| link.is_ready()) {
        link.send_line(&mut cx.net, &line);
    }
}

/// Bootstraps the cluster, if this is the first node of `--cluster`, none of them belongs to a cluster, and all have
/// the same plan.
pub fn begin_if_first(cx: &mut Cx<'_, Node>) {
    let node = &*cx.app;
    let peers = node.cluster.peers();
    let Some(peers) = peers.filter(|it| it.map.is_none() && !it.membership.is_entering) else {
        return;
    };
    let (options, plan) = (&node.config.options, own_plan(node));
    let nodes = listed_nodes(node);
    let names = names_of(&nodes);
    let agrees = |name: &&str| node.clients.plan_of(name) == Some(plan.as_str());
    let is_first = names.first() == Some(&peers.own.name.as_str());
    let is_new = nodes.iter().all(|identity| identity.cluster.is_none());
    if !is_first || !is_new || names.len() != options.cluster.len() || !names.iter().all(agrees) {
        return;
    }
    let version = nodes.iter().map(|it| it.version).min().unwrap_or_default();
    let members = nodes
        .into_iter()
        .map(|it| (it.name.clone(), it.address.clone()));
    let (members, id) = (members.collect(), cx.net.random());
    match plan::bootstrap(id, options.shards, options.replicas, members) {
        Ok(mut map) => {
            map.version = version;
            let zones = peers.membership.zones.iter();
            for (name, zone) in zones.filter(|it| names.contains(it.0.as_str())) {
                map.set_zone(name, zone);
            }
            plan::place_first(&mut map);
            log::info!("bootstrapped the cluster {id:016x}");
            failpoint::reach(Point::ClusterBootstrapped);
            if cx.app.engine.keyspace.count() == map.shards {
                return create_replicas(cx, map);
            }
            // The directory was created with another `--shards`.
            let cluster = (map.shards, cx.app.engine.hash_seed());
            apply_map::enter_cluster(
                &cx.app.engine,
                &mut cx.app.cluster,
                &mut cx.net,
                cluster,
                |cx| create_replicas(cx, map),
            );
        }
        Err(reason) => log::error!("cannot bootstrap a cluster: {reason}"),
    }
}

/// Sends the first map to a member that reports that it is new.
fn send_first_map(cx: &mut Cx<'_, Node>, id: LinkId) {
    let (first, seed) = (first_map(&cx.app.engine), cx.app.engine.hash_seed());
    let Some(peers) = cx.app.cluster.peers() else {
        return;
    };
    let Some(link) = peers.links.get(id) else {
        return;
    };
    let Some(identity) = link.identity() else {
        return;
    };
    if identity.cluster.is_some() || identity.name == peers.own.name {
        return;
    }
    if peers.membership.meeting.contains(&link.address) {
        // After CLUSTER MEET, the new node has not connected to this one, so no handshake has refused it.
        if let Some(reason) = cx.app.refusal_of_weaker(&identity.name, &identity.missing) {
            let address = link.address.clone();
            return handshake::log_refusal(&mut cx.app.access, address, reason);
        }
        let (name, address) = (identity.name.clone(), identity.address.to_string());
        let request = [&b"REPL"[..], b"JOIN", name.as_bytes(), address.as_bytes()];
        return membership::request(
            &mut cx.app.clients,
            &mut cx.app.cluster,
            cx.net.now(),
            &request,
        );
    }
    let has_node = |map: &&Map| map.node_by_name(&identity.name).is_some();
    // Without a replica of the meta shard, this node knows the first map only while it is the latest one. Later it
    // leaves the decision to nodes that have such a replica.
    let latest = peers.map.as_ref();
    let known_first = first.as_ref().or(latest.filter(|map| map.epoch == 1));
    if let Some(map) = known_first.filter(has_node) {
        link.send_map(&mut cx.net, "BOOTSTRAP", map, seed);
    } else if let Some(map) = latest.filter(has_node).filter(|_| first.is_some()) {
        link.send_map(&mut cx.net, "MAP", map, seed);
    }
}

/// The first map, if this node has a replica of the meta shard.
fn first_map(engine: &Engine) -> Option<Map> {
    let mut keys = [FIRST_MAP_KEY, apply_map::OLD_FIRST_MAP_KEY].into_iter();
    keys.find_map(|key| apply_map::read_map(engine, key))?.ok()
}

/// At every tick: a node without a cluster repeats its plan.
pub fn repeat_plan(cx: &mut Cx<'_, Node>) {
    if cx.app.cluster.place().is_none() {
        send_plan(cx);
    }
}

/// Processes the first map from another node, and the hash seed of the cluster.
pub fn on_first_map(ctx: &mut Context<'_, '_, '_>, map: Map, seed: HashSeed) {
    let Some(peers) = ctx.node.cluster.peers() else {
        return;
    };
    let is_member = map.node_by_name(&peers.own.name).is_some();
    if peers.map.is_none() && is_member && map.epoch == 1 {
        let cluster = (map.shards, seed);
        apply_map::enter_cluster(
            &ctx.node.engine,
            &mut ctx.node.cluster,
            ctx.net,
            cluster,
            |cx| create_replicas(cx, map),
        );
    }
}

/// Whether this node stopped after it had persisted the first map and before its replicas. It has sent nothing and
/// promised nothing.
pub fn is_incomplete(engine: &Engine, map: &Map) -> bool {
    let mut shards = engine.keyspace.shards().iter();
    map.epoch == 1 && shards.all(|shard| shard.is_absent() && shard.hard_state().term == 0)
}

/// Creates the replicas that the first map assigns to this node.
pub fn create_replicas(cx: &mut Cx<'_, Node>, map: Map) {
    let node = &mut *cx.app;
    let peers = node.cluster.peers();
    let Some(peers) = peers.filter(|peers| peers.map.is_none()) else {
        return;
    };
    let Some(own) = map.node_by_name(&peers.own.name) else {
        return;
    };
    let (mut preferred, mut record) = (Vec::new(), 0);
    for (shard, replica) in map.replicas_on(own) {
        // A node that has lost only its map file keeps its entries and votes.
        if node.engine.keyspace.applied(shard) > 0 {
            continue;
        }
        let voters = map.voters(shard);
        let members: Vec<u64> = voters.iter().map(|replica| replica.0).collect();
        let changes = match shard {
            META => first_entry(&map),
            _ => Vec::new(),
        };
        let base = Recovery::bootstrap(replica.0, &Members::from_voters(&members), changes);
        record = node.engine.bootstrap_replica(shard, &base);
        if voters.first() == Some(&replica) {
            preferred.push(shard);
        }
    }
    if let Some(peers) = node.cluster.peers_mut() {
        peers.membership.bootstrap = Some(Bootstrap {
            record,
            preferred,
            is_announced: false,
        });
    }
    failpoint::reach(Point::BootstrapReplicasCreated);
    apply_map::apply(cx, map);
}

/// At every tick, after the replicas were created and persisted: sends the first map to the other nodes, then starts
/// the elections.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let node = &mut *cx.app;
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let Some(bootstrap) = &mut peers.membership.bootstrap else {
        return;
    };
    if !bootstrap.is_announced && node.engine.is_persisted(bootstrap.record) {
        bootstrap.is_announced = true;
        let links: Vec<LinkId> = peers.links.iter().map(|(id, _)| id).collect();
        failpoint::reach(Point::BootstrapPersisted);
        for id in links {
            send_first_map(cx, id);
        }
    } else if bootstrap.is_announced {
        let preferred = std::mem::take(&mut bootstrap.preferred);
        peers.membership.bootstrap = None;
        failpoint::reach(Point::BootstrapSent);
        for shard in preferred {
            node.engine.keyspace.campaign(shard);
        }
    }
}

/// The changes that the meta shard starts with.
pub(in crate::cluster) fn first_entry(map: &Map) -> Vec<u8> {
    let (text, mut changes) = (map.encode(), Vec::new());
    for key in [MAP_KEY, FIRST_MAP_KEY] {
        encode_op(&put_text(key, text.as_bytes()), &mut changes);
    }
    changes
}
