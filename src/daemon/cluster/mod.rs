//! The cluster protocol: what a node does with the others.
//!
//! ```text
//!   client ─▶ session ─▶ forward ── REPL FORWARD ──▶ serve ─▶ engine         (the leader of the shard)
//!                          ▲                       │        │ Raft
//!                          └────── responses ──────┘        ▼
//!                                                  links ── REPL RAFT ──▶ inbound ─▶ shard.step
//! ```
//!
//! Every node opens a link to every node of the [cluster map](crate::topology::map), itself included, and speaks the
//! same protocol as clients. On a link that it opened it sends Raft messages and requests, and receives responses. What
//! other nodes request arrives on links that they opened. A broken link therefore only affects what one side has
//! requested.
//!
//! The cluster map is agreed on by the meta shard, which is a shard like the others except for its keys: `map`, and
//! `first-map`, with which a node that was away during the bootstrap can still create its replicas.
//!
//! - [`route`]: where a unit runs; [`redirect`]: clients that route themselves;
//!   [`lost`]: after its batch is lost; [`transaction`]: EXEC and WATCH; [`blocking`]: blocked clients of other nodes.
//! - [`forwarding`]: units that run on another node; [`pubsub`]: messages for the clients of all nodes.
//! - [`peers`]: links between nodes; [`members`]: nodes join and leave; [`replicas`]: elections and snapshots;
//!   [`catalog`]: changes of users, functions, tables and settings; [`health`]: the state of the cluster in the log;
//!   [`pause`]: CLIENT PAUSE.

pub mod blocking;
pub mod catalog;
pub mod forwarding;
pub mod health;
pub mod lost;
pub mod members;
pub mod pause;
pub mod peers;
pub mod pubsub;
pub mod redirect;
pub mod replicas;
pub mod route;
pub mod transaction;

use crate::engine::keyspace::Keyspace;
use crate::exec::key_search;
use crate::features::loans::deferred;
use crate::features::{eviction, loans, moves};
use crate::node::Node;
use crate::node::catalog::renewal;
use crate::node::peers::link::{LinkEvent, Listening, put_bulk};
use crate::node::peers::links::LinkId;
use crate::node::peers::session::OwnSession;
use crate::node::peers::{Cluster, Peers};
use crate::node::pubsub::event_classes::EventClasses;
use crate::node::pubsub::invalidation;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{Map, NodeId, ReplicaId};
use forwarding::{fence, forward, responses, sessions, validation, wait};
use health::{condition, isolation, overdue, readiness};
use members::{apply_map, bootstrap, founding, joining, membership, repair};
use peers::identity::own_identity;
use peers::{busy, hash_seed, identity, links, log_format, time};
use pubsub::{broadcast, subscriptions};
use replicas::{
    commit_notices, election, failover, feeds, leader_transfer, sentinel, snapshot_receive,
    snapshot_send,
};

/// Ticks between time stamps for expired keys.
const STAMP_TICKS: u64 = 10;
/// Ticks between checks for changes of members.
const MEMBERSHIP_TICKS: u64 = 1;

/// Joins or bootstraps the cluster that the node belongs to, if any, after its data are loaded. `stored`: the last map
/// in the data directory.
pub fn start(cx: &mut Cx<'_, Node>, stored: Option<Map>) {
    let maps = [apply_map::map_in_meta_shard(&cx.app.engine), stored];
    let map = maps.into_iter().flatten().max_by_key(|map| map.epoch);
    if map.is_none() && cx.app.config.options.is_standalone() {
        return;
    }
    let mut own = own_identity(&cx.app.config, &cx.app.lifecycle);
    own.may_be_copy = !cx.app.engine.is_founding()
        && map
            .as_ref()
            .is_some_and(|map| map.node_by_name(&own.name).is_some());
    own.is_joining = map.is_none() && cx.app.config.options.join.is_some();
    let mut peers = Box::new(Peers::new(own));
    peers.session = OwnSession::new(cx.net.random());
    // A standalone node that becomes a cluster has been ready all along.
    (peers.readiness.unready).take_if(|_| cx.app.engine.is_founding());
    cx.app.cluster.0 = Some(peers);
    cx.app.clients.number_as_member();
    cx.app.engine.batches.split();
    match map {
        Some(map) if bootstrap::is_incomplete(&cx.app.engine, &map) => {
            bootstrap::create_replicas(cx, map);
        }
        Some(map) => apply_map::apply(cx, map),
        None => bootstrap::start(cx),
    }
}

/// At the end of a turn: makes a cluster of a standalone node that another one wants to join. Returns whether it did.
pub fn found(cx: &mut Cx<'_, Node>) -> bool {
    let Some(map) = founding::create_replicas(cx) else {
        return false;
    };
    start(cx, Some(map));
    true
}

/// Ten times a second, if the node belongs to a cluster.
pub fn tick(cx: &mut Cx<'_, Node>) {
    renewal::tick(cx);
    if cx.app.cluster.is_none() {
        return;
    }
    if repair::pending(&cx.app.cluster).is_some() {
        return repair::tick(cx);
    }
    blocking::tick(cx);
    // Timeouts and messages below must not overtake what has already arrived.
    process_link_events(cx);
    busy::tick(cx);
    time::tick(cx);
    election::tick(cx);
    bootstrap::tick(cx);
    links::tick(cx);
    identity::tick(cx);
    health::tick(cx);
    isolation::tick(cx);
    readiness::tick(cx.app, cx.net.now());
    sentinel::tick(cx);
    sessions::acknowledge(cx.app, cx.net.now(), true);
    responses::tick(cx);
    loans::turns::tick(cx);
    moves::tick(cx);
    key_search::tick(cx);
    broadcast::tick(cx);
    snapshot_send::tick(cx);
    transaction::tick(cx.app);
    snapshot_receive::tick(cx.app);
    hash_seed::tick(&mut cx.app.engine);
    condition::tick(cx.app);
    eviction::exchange::tick(cx.app);
    overdue::tick(cx.app);
    commit_notices::tick(&cx.app.clients, &mut cx.app.cluster);
    wait::follower::tick(&mut cx.app.cluster, cx.net.now());
    leader_transfer::advance(cx.app);
    failover::tick(cx);
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    peers.ticks += 1;
    let ticks = peers.ticks;
    if ticks.is_multiple_of(STAMP_TICKS) {
        cx.app.engine.propose_timestamps();
    }
    if ticks.is_multiple_of(MEMBERSHIP_TICKS) {
        membership::tick(cx);
        bootstrap::repeat_plan(cx);
        joining::tick(cx);
        repair::watch(cx.app, cx.net.now());
    }
}

/// Acts on what has happened on the links since the last call.
pub fn process_link_events(cx: &mut Cx<'_, Node>) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let links = peers.links.iter();
    let with_events = links.filter(|(_, link)| !link.events.is_empty());
    let ids: Vec<LinkId> = with_events.map(|(id, _)| id).collect();
    for id in ids {
        while let Some(event) = next_event(&mut cx.app.cluster, id) {
            match event {
                LinkEvent::Ready if repair::pending(&cx.app.cluster).is_some() => {}
                LinkEvent::Responses(reply) if repair::pending(&cx.app.cluster).is_some() => {
                    repair::on_reply(cx, &reply);
                }
                LinkEvent::Ready => {
                    links::reconcile(cx);
                    responses::on_link_ready(&mut cx.app.cluster, id);
                    // A leader must know of a build before it hands a shard back.
                    condition::announce(cx.app);
                    links::exchange_addresses(cx, id);
                    bootstrap::on_link_ready(cx, id);
                }
                LinkEvent::Responses(frame) => responses::on_frame(cx, id, &frame),
                LinkEvent::Lost { may_have_crashed } => on_link_lost(cx, id, may_have_crashed),
            }
        }
    }
}

fn on_link_lost(cx: &mut Cx<'_, Node>, id: LinkId, may_have_crashed: bool) {
    let peers = cx.app.cluster.peers_mut();
    if let Some(lost) = peers.and_then(|peers| peers.links.release(id)) {
        report_unreachable(&mut cx.app.engine.keyspace, lost);
        snapshot_send::on_link_lost(&mut cx.app.engine, &mut cx.app.cluster, lost);
        responses::on_link_lost(cx, lost, may_have_crashed);
        blocking::on_link_lost(cx, lost);
        broadcast::on_link_lost(cx, lost);
        links::reconcile(cx);
    }
}

/// Reports to Raft that messages to the replicas on a node may have been lost.
fn report_unreachable(keyspace: &mut Keyspace, lost: NodeId) {
    for shard in keyspace.numbers() {
        let replicas = keyspace.members(shard).into_iter();
        for replica in replicas.filter(|&id| ReplicaId(id).node() == lost) {
            keyspace.report_unreachable(shard, replica);
        }
    }
}

fn next_event(cluster: &mut Cluster, id: LinkId) -> Option<LinkEvent> {
    let links = &mut cluster.peers_mut()?.links;
    links.get_mut(id)?.events.pop_front()
}

/// Sends everything that this turn has for other nodes. A standalone node only gives up the writes of closed clients.
#[inline]
pub fn flush(cx: &mut Cx<'_, Node>) {
    if cx.app.cluster.is_some() {
        flush_as_member(cx);
    } else if !cx.app.waiting.fences.closed.is_empty() {
        responses::give_up_closed(cx);
    }
}

fn flush_as_member(cx: &mut Cx<'_, Node>) {
    catalog::lease::flush(cx);
    log_format::announce(cx);
    sentinel::announce(cx);
    fence::extend(cx.app, cx.net.now());
    responses::give_up_closed(cx);
    if cx.app.loans.has_deferred() {
        let refused = deferred::release(cx);
        responses::answer_with(cx, refused, responses::NO_LEADER);
    }
    if !cx.app.waiting.reads.is_empty() {
        validation::start_all(cx);
    }
    pause::announce(&cx.app.waiting, &mut cx.app.cluster, cx.net.now());
    forward::pump_all(cx.app, false);
    moves::announce::flush(cx.app);
    loans::turns::flush(cx.app);
    eviction::exchange::flush(cx);
    subscriptions::announce(&mut cx.app.listeners, &mut cx.app.cluster);
    wait::follower::flush(&mut cx.app.engine, &mut cx.app.cluster, cx.net.now());
    feeds::flush(cx);
    let (engine, Some(peers)) = (&mut cx.app.engine, cx.app.cluster.peers_mut()) else {
        return;
    };
    let memory_bytes = cx.app.memory.account.bytes_max();
    engine.keyspace.send_messages(|shard, message| {
        let link = peers.link_to(ReplicaId(message.to).node());
        link.is_some_and(|link| link.add_message(shard, message, memory_bytes))
    });
    failpoint::reach(Point::MessagesReady);
    let listeners = &cx.app.listeners;
    let is_listening =
        listeners.key_events.is_enabled() && listeners.pubsub.may_receive_key_events();
    let events = if is_listening {
        listeners.key_events
    } else {
        EventClasses::default()
    };
    peers.announce_listening(Listening {
        events,
        has_caches: !listeners.tracking.is_empty(),
        wants_commits: peers.commits.are_wanted,
    });
    peers.send_changed();
    peers.announce_message_count(cx.net.now(), &cx.app.lifecycle.run_id);
    pubsub::takeover::flush(cx.app, &mut cx.net);
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let links = peers.links.iter_mut();
    links.for_each(|(_, link)| link.flush(&mut cx.net));
    failpoint::reach(Point::MessagesSent);
    while let Some((conn, frame)) = peers.forwarded.take_response() {
        put_bulk(&mut cx.net, conn, &[], &frame);
    }
    commit_notices::set_timer(cx);
}

/// Removes what a closed session has requested: a client's watches on other nodes, or everything of another node.
pub fn remove_session(cx: &mut Cx<'_, Node>, conn: ConnId) {
    let now = cx.net.now();
    transaction::unwatch(cx.app, now, conn);
    cx.app.access.admission.candidates.remove(&conn);
    cx.app.end_units_of(conn);
    commit_notices::on_listen(&mut cx.app.engine, &mut cx.app.cluster, conn, false);
    if let Some(sender) = peers::inbound::sender_on(cx.app, conn) {
        eviction::full::forget(&mut cx.app.evictions, sender);
    }
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    peers.forwarded.remove_link(conn);
    let client = cx.app.clients.get(conn);
    let is_node = client.is_some_and(|client| client.peer.is_some());
    peers.broadcast.listeners.remove(&conn);
    peers.broadcast.subscribers.remove(&conn);
    peers.conditions.note(conn, None);
    cx.app.listeners.watches.remove_link(conn);
    cx.app.waiting.blocked.queues.remove_link(conn);
    cx.app.update_recording();
    if is_node {
        // It can no longer report changes.
        invalidation::invalidate_all(&mut cx.app.clients, &mut cx.app.listeners);
    }
}
