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
//! - [`links`], [`inbound`]: connections to other nodes, and from them; [`handshake`]: which nodes are accepted.
//! - [`submit`](mod@submit): the one way in; [`route`]: where a unit runs; [`outbound`], [`forward`], [`responses`]: on
//!   another node; [`scatter_gather`]: on several; [`lost`]: after its batch is lost; [`transaction`]: EXEC and WATCH;
//!   [`broadcast`]: PUBLISH; [`wait`]: WAIT.
//! - [`serve`], [`received`]: units that other nodes forwarded. [`sessions`], [`fence`]: they run once, and not late.
//! - `across`: units across shards; [`loans`]: their messages; `aside`: forwarded units that wait for keys;
//!   `sharing`: those that share a loan; `contention`: keys that several clients wait for;
//!   `pending`, `deferred`: the order of pipelines over several shards;
//!   [`cut`]: snapshots of all shards at one moment.
//! - [`moves`]: keys are spread over shards, and gathered. [`validation`]: atomic reads of spread keys.
//! - [`bootstrap`]: from a list of addresses to a cluster; [`founding`]: from a standalone node to a cluster.
//! - [`joining`]: the address of a new node; [`apply_map`], [`membership`]: nodes join and leave; `absences`: when
//!   others take over from a member; `reconfiguration`: a shard changes its replicas;
//!   [`leader_transfer`]: leaders move to where the map wants them;
//!   [`catalog`]: changes of users, functions, tables and settings.
//! - [`failover`]: an operator chooses the leaders; [`sentinel`]: the master for clients of Redis Sentinel.
//! - [`survey`], [`subscriptions`]: the clients and subscribers of all nodes.
//! - [`repair`]: a member with damaged files joins again.
//! - [`time`]: the time by which keys expire; [`hash_seed`]: the order in which SCAN returns them.
//! - [`election`]: the ticks of Raft; [`busy`]: keep-alives during long commands.
//! - [`log_format`]: when the log may have a later format. [`eviction`]: `maxmemory` across nodes.
//! - [`health`]: the state of the cluster in the log; `condition`: of its disks and memory; `overdue`: writes that no
//!   majority stores; `readiness`: whether this node should get requests.
//! - [`snapshot_send`], [`snapshot_receive`]: snapshots for replicas that lag behind.

mod absences;
mod across;
pub mod apply_map;
mod aside;
pub mod barrier;
pub mod blocking;
pub mod bootstrap;
pub mod broadcast;
pub mod busy;
pub mod catalog;
mod condition;
mod contention;
pub mod cut;
pub mod deferred;
pub mod election;
pub mod eviction;
pub mod failover;
pub mod fence;
pub mod forward;
pub mod founding;
pub mod handshake;
pub mod hash_seed;
pub mod health;
mod identity;
pub mod inbound;
pub mod isolation;
pub mod joining;
pub mod leader_transfer;
pub mod links;
pub mod loans;
pub mod log_format;
pub mod lost;
pub mod membership;
pub mod moves;
pub mod outbound;
mod overdue;
mod pending;
mod readiness;
pub mod received;
mod reconfiguration;
pub mod redirect;
pub mod repair;
pub mod responses;
pub mod route;
pub mod scatter_gather;
pub mod sentinel;
pub mod serve;
pub mod sessions;
mod sharing;
pub mod snapshot_receive;
pub mod snapshot_send;
pub mod submit;
pub mod subscriptions;
pub mod survey;
pub mod time;
pub mod transaction;
pub mod validation;
pub mod wait;

use crate::engine::keyspace::Keyspace;
use crate::node::Node;
use crate::node::catalog::renewal;
use crate::node::peers::Peers;
use crate::node::peers::link::{LinkEvent, Listening};
use crate::node::peers::links::LinkId;
use crate::node::peers::session::OwnSession;
use crate::node::pubsub::event_classes::EventClasses;
use crate::node::pubsub::invalidation;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{Map, NodeId, ReplicaId};
use identity::own_identity;

/// Ticks between time stamps for expired keys.
const STAMP_TICKS: u64 = 10;
/// Ticks between checks for changes of members.
const MEMBERSHIP_TICKS: u64 = 1;

/// Joins or bootstraps the cluster that the node belongs to, if any, after its data are loaded. `stored`: the last map
/// in the data directory.
pub fn start(cx: &mut Cx<'_, Node>, stored: Option<Map>) {
    let maps = [apply_map::map_in_meta_shard(cx.app), stored];
    let map = maps.into_iter().flatten().max_by_key(|map| map.epoch);
    if map.is_none() && cx.app.config.options.is_standalone() {
        return;
    }
    let mut own = own_identity(cx.app);
    own.may_be_copy = !cx.app.engine.is_founding()
        && map
            .as_ref()
            .is_some_and(|map| map.node_by_name(&own.name).is_some());
    own.is_joining = map.is_none() && cx.app.config.options.join.is_some();
    let mut peers = Box::new(Peers::new(own));
    peers.session = OwnSession::new(cx.net.random());
    // A standalone node that becomes a cluster has been ready all along.
    (peers.readiness.unready).take_if(|_| cx.app.engine.is_founding());
    cx.app.peers = Some(peers);
    cx.app.clients.number_as_member();
    cx.app.engine.batches.split();
    match map {
        Some(map) if bootstrap::is_incomplete(cx.app, &map) => bootstrap::create_replicas(cx, map),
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
    if cx.app.peers.is_none() {
        return;
    }
    if repair::pending(cx.app).is_some() {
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
    loans::tick(cx);
    moves::tick(cx);
    broadcast::tick(cx);
    snapshot_send::tick(cx);
    transaction::tick(cx.app);
    snapshot_receive::tick(cx.app);
    hash_seed::tick(cx.app);
    condition::tick(cx.app);
    eviction::tick(cx.app);
    overdue::tick(cx.app);
    leader_transfer::advance(cx.app);
    failover::tick(cx);
    let Some(peers) = &mut cx.app.peers else {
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
    }
}

/// Acts on what has happened on the links since the last call.
pub fn process_link_events(cx: &mut Cx<'_, Node>) {
    let Some(peers) = &mut cx.app.peers else {
        return;
    };
    let links = peers.links.iter();
    let with_events = links.filter(|(_, link)| !link.events.is_empty());
    let ids: Vec<LinkId> = with_events.map(|(id, _)| id).collect();
    for id in ids {
        while let Some(event) = next_event(cx.app, id) {
            match event {
                LinkEvent::Ready if repair::pending(cx.app).is_some() => {}
                LinkEvent::Responses(reply) if repair::pending(cx.app).is_some() => {
                    repair::on_reply(cx, &reply);
                }
                LinkEvent::Ready => {
                    links::reconcile(cx);
                    responses::on_link_ready(cx.app, id);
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
    let peers = cx.app.peers.as_mut();
    if let Some(lost) = peers.and_then(|peers| peers.links.release(id)) {
        report_unreachable(&mut cx.app.engine.keyspace, lost);
        snapshot_send::on_link_lost(cx.app, lost);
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

fn next_event(node: &mut Node, id: LinkId) -> Option<LinkEvent> {
    let links = &mut node.peers.as_mut()?.links;
    links.get_mut(id)?.events.pop_front()
}

/// Sends everything that this turn has for other nodes.
pub fn flush(cx: &mut Cx<'_, Node>) {
    catalog::lease::flush(cx);
    log_format::announce(cx);
    sentinel::announce(cx);
    fence::extend(cx.app, cx.net.now());
    responses::give_up_closed(cx);
    if !cx.app.loans.deferred.is_empty() {
        let refused = deferred::release(cx);
        responses::answer_with(cx, refused, responses::NO_LEADER);
    }
    if !cx.app.waiting.reads.is_empty() {
        validation::start_all(cx);
    }
    forward::pump_all(cx.app, false);
    moves::announce::flush(cx.app);
    loans::flush(cx.app);
    eviction::flush(cx);
    subscriptions::announce(cx.app);
    let (engine, Some(peers)) = (&mut cx.app.engine, &mut cx.app.peers) else {
        return;
    };
    let memory_bytes = cx.app.memory.account.bytes_max();
    for (shard, messages) in engine.keyspace.take_outboxes() {
        for message in messages {
            let link = peers.link_to(ReplicaId(message.to).node());
            if !link.is_some_and(|link| link.add_message(shard, &message, memory_bytes)) {
                engine.keyspace.report_unreachable(shard, message.to);
            }
        }
    }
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
    });
    peers.send_changed();
    let links = peers.links.iter_mut();
    links.for_each(|(_, link)| link.flush(&mut cx.net));
    failpoint::reach(Point::MessagesSent);
    for (conn, frame) in peers.forwarded.take_responses() {
        let head = format!("${}\r\n", frame.len());
        cx.net.write_to(conn, head.as_bytes());
        cx.net.write_to(conn, &frame);
        cx.net.write_to(conn, b"\r\n");
    }
}

/// Removes what a closed session has requested: a client's watches on other nodes, or everything of another node.
pub fn remove_session(cx: &mut Cx<'_, Node>, conn: ConnId) {
    let now = cx.net.now();
    transaction::unwatch(cx.app, now, conn);
    cx.app.access.admission.candidates.remove(&conn);
    let Some(peers) = &mut cx.app.peers else {
        return;
    };
    peers.forwarded.remove_link(conn);
    cx.app.loans.remove_link(conn);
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
        invalidation::invalidate_all(cx.app);
    }
}
