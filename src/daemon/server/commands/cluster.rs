//! CLUSTER: members, slots and shards, for operators and for clients that know Redis Cluster.

pub mod view;

use crate::catalog::Catalog;
use crate::cluster::members::{bootstrap, founding, membership, repair};
use crate::cluster::redirect::masters;
use crate::command::id::CommandId;
use crate::command::parse::{self, SYNTAX};
use crate::command::{resolve, table};
use crate::exec::command::NO_CLUSTER;
use crate::features::moves;
use crate::node::Node;
use crate::node::clients::client::Labels;
use crate::node::context::{Context, Flow, Observer};
use crate::node::peers::Peers;
use crate::slot;
use crate::topology::map::{Map, ReplicaId};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use view::View;

/// The error of CLUSTER MAP before the node has a map.
const NO_MAP: &str = "ERR this node has no cluster map yet: the cluster is starting, or has not accepted the node yet";

/// The cluster as this node sees it.
fn view_of(node: &Node, peers: &Peers, is_for_libraries: bool) -> View {
    let own = &peers.own;
    let Some(map) = &peers.map else {
        return View::of_single_node(&own.name, own.address.clone());
    };
    let leader = |shard| match is_for_libraries {
        true => masters::master(node, shard),
        false => masters::leader(node, shard),
    };
    let owners = (map, node.engine.owners(), &masters::slots(node));
    let mut view = View::new(owners, own.node, leader, |id| peers.is_reachable(id));
    let is_leaving = |id| map.nodes.get(&id).is_some_and(|it| it.is_draining);
    view.omit_followers(|id| is_for_libraries && is_leaving(id));
    if own.node == 0 {
        view.add_node(0, &own.name, Some(own.address.clone()), true);
    }
    for shard in node.engine.keyspace.replicas() {
        let number = shard.number();
        view.set_offset(number, own.node, shard.applied().index);
        for follower in shard.followers() {
            view.set_offset(number, ReplicaId(follower.replica).node(), follower.matched);
        }
    }
    view
}

fn report(
    it: &Observer<'_, '_>,
    reply: &mut Reply<'_>,
    write: impl Fn(&View, &Peers, &mut Reply<'_>),
) {
    match it.node.cluster.peers() {
        Some(peers) => {
            let view = view_of(it.node, peers, view::is_for_libraries(reply));
            write(&view, peers, reply);
        }
        None => reply.error(NO_CLUSTER),
    }
}

/// CLUSTER INFO.
pub fn info(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    report(it, reply, |view, peers, reply| {
        let pending = it
            .node
            .engine
            .owners()
            .layout()
            .map_or(0, |it| it.moves.len());
        reply.verbatim(&format!(
            "{}marline_moves_pending:{pending}\r\n",
            view.info(peers.requests.len())
        ));
    });
}

/// Whether the client is to see one server, and has a library that sends this command to every server: a reply would
/// override the mode in INFO.
fn is_probe(it: &Observer<'_, '_>, is_library: impl FnOnce(&Labels) -> bool) -> bool {
    let client = it.node.clients.get(it.conn);
    let labels = client.and_then(|client| client.connection.labels.as_deref());
    labels.is_some_and(is_library) && !it.node.shows_cluster(it.conn)
}

/// Whether the library is rueidis, or its fork valkey-go.
fn is_rueidis(labels: &Labels) -> bool {
    matches!(&labels.library[..], b"rueidis" | b"valkey")
}

/// CLUSTER NODES.
pub fn nodes(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let is_stack_exchange = |label: &[u8]| memchr::memmem::find(label, b"SE.Redis").is_some();
    if is_probe(it, |it| {
        is_stack_exchange(&it.library) || is_stack_exchange(&it.name)
    }) {
        return reply.error(NO_CLUSTER);
    }
    let at_ms = it.node.engine.unix_ms();
    report(it, reply, |view, _, reply| {
        reply.verbatim(&view.nodes(at_ms));
    });
}

/// CLUSTER SHARDS.
pub fn shards(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    match is_probe(it, is_rueidis) {
        true => reply.error(NO_CLUSTER),
        false => report(it, reply, |view, _, reply| view.shards(reply)),
    }
}

/// CLUSTER SLOTS.
pub fn slots(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let is_watch = it
        .node
        .clients
        .get(it.conn)
        .is_some_and(|client| client.modes.is_watch);
    match is_probe(it, is_rueidis) {
        true => reply.error(NO_CLUSTER),
        // A balancer asks four times a second, which must not count among the errors of the node.
        false if is_watch && it.node.cluster.is_none() => reply.array(0),
        false => report(it, reply, |view, _, reply| view.slots(reply)),
    }
}

/// CLUSTER KEYSLOT key.
pub fn key_slot(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    reply.int(slot::of_key(args.at(2)).into());
}

/// CLUSTER MAP: the cluster map as text.
pub fn map(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    match it.node.cluster.peers() {
        Some(peers) => match &peers.map {
            Some(map) => {
                // Without the hashes of passwords, and the code of functions.
                let mut shown = Map {
                    catalog: Catalog::default(),
                    ..map.clone()
                };
                for member in map.nodes.values() {
                    shown.set_zone(&member.name, map.named_zone(member));
                }
                reply.verbatim(&shown.encode());
            }
            None => reply.error(NO_MAP),
        },
        None => reply.error(NO_CLUSTER),
    }
}

/// CLUSTER ID \[DETAILS\].
pub fn id(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let wants_details = args.len() == 3 && parse::is(args.at(2), "DETAILS");
    match founding::cluster_id(it.node) {
        _ if args.len() > 2 && !wants_details => reply.error_bytes(&SYNTAX.text),
        Some(id) if wants_details => reply.verbatim(&founding::details(it.node).text(id)),
        Some(id) => reply.bulk(id.to_string().as_bytes()),
        None if repair::pending(&it.node.cluster).is_some() => {
            reply.error(&repair::waiting_text(&it.node.lifecycle));
        }
        None if it.node.engine.is_loading() => {
            reply.error("LOADING Marline is loading the dataset in memory");
        }
        None => reply.error(&bootstrap::waiting_text(&it.node.cluster, &it.node.config)),
    }
}

/// CLUSTER MYID.
pub fn my_id(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    match it.node.cluster.peers() {
        Some(peers) => reply.bulk(peers.own.name.as_bytes()),
        None => reply.error(NO_CLUSTER),
    }
}

/// CLUSTER MEET ip port.
pub fn meet(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match ctx.node.cluster.peers() {
        Some(_) => membership::meet(ctx, args),
        None => ctx.error(NO_CLUSTER),
    }
}

/// CLUSTER FORGET node.
pub fn forget(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let name = String::from_utf8_lossy(args.at(2)).into_owned();
    match ctx.node.cluster.peers() {
        Some(_) => membership::leave(ctx, table::spec(CommandId::ClusterForget), &name),
        None => ctx.error(NO_CLUSTER),
    }
}

/// CLUSTER LEAVE: this node leaves.
pub fn leave(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    match ctx.node.cluster.peers() {
        Some(peers) => {
            let name = peers.own.name.clone();
            membership::leave(ctx, table::spec(CommandId::ClusterLeave), &name)
        }
        None => ctx.error(NO_CLUSTER),
    }
}

/// CLUSTER SPREAD, GATHER, RESHARD, RANGES, PREFIXES and CROSSINGS.
pub fn on_moves(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match resolve::command(args).filter(|_| ctx.node.cluster.is_some()) {
        Some(spec) => moves::commands::request(ctx, spec.id, args),
        None => ctx.error(NO_CLUSTER),
    }
}
