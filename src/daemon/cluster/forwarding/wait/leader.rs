//! The leader of a shard counts the copies of all writes that precede a WAIT.
//!
//! With a lease, its log has every acknowledged write of the shard, except those that `main` has made on borrowed keys.
//! These keys are still locked, so the leader first waits for their returns. Then it asks its
//! [followers](super::follower) for its last entry. It checks after each answer, and after growing pauses.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::forwarding::scatter_gather;
use crate::command::id::CommandId;
use crate::command::table;
use crate::node::clients::answer;
use crate::node::clients::written::Copies;
use crate::node::context::{Context, Flow};
use crate::node::peers::Cluster;
use crate::node::peers::frames::{self, Head, Response};
use crate::node::peers::waits::{AwaitedEntries, Confirmation, CopyCount, ShardWait};
use crate::node::{Config, Engine, Node};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::topology::map::{NodeId, ReplicaId};
use crate::wire::number::parse_u64;
use crate::wire::reply::encoded;
use crate::wire::request::Args;

use super::follower;
use super::reply::{is_pending, on_gathered};
use super::request::{PAUSE_FIRST, PAUSE_MAX, Wanted, forward_part, syncs_always};

/// How long a WAIT that needs no replica waits for the answers of those that have logged its writes.
pub(super) const QUERY_NANOS_MAX: Nanos = 100_000_000;

/// A WAIT that another node has forwarded. Its [term](ShardWait::term) may follow the arguments.
pub fn serve(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    args: Args<'_>,
    shard: u16,
) -> Flow {
    let length = (1..=args.len()).find(|&it| table::spec(command).takes(it));
    let wanted = length.and_then(|_| Wanted::parse(args, command == CommandId::Waitaof).ok());
    let Some((wanted, length)) = wanted.zip(length) else {
        ctx.reply.int(0);
        return Flow::Continue;
    };
    let wait = ShardWait {
        ticket: ctx.reserve_reply(command, shard),
        part: None,
        wanted: wanted.copies(),
        term: args.get(length).and_then(parse_u64),
        until: wanted.until(ctx.net.now()),
    };
    begin(&ctx.node.engine, &mut ctx.node.cluster, ctx.net, wait);
    Flow::Pending
}

/// Begins to count in a shard that this node leads.
pub(super) fn begin(
    engine: &Engine,
    cluster: &mut Cluster,
    net: &mut Net<'_, Node>,
    wait: ShardWait,
) {
    let peers = cluster.peers_mut().expect("only a cluster has followers");
    let id = peers.broadcast.next_id();
    let count = CopyCount {
        wait,
        term: engine.keyspace.term(wait.ticket.shard),
        since: net.now(),
        entries: AwaitedEntries::Unknown,
        logged_at: None,
        followers: BTreeMap::new(),
    };
    peers.waits.counts.insert(id, count);
    // Not now: the session must first enter its waiting state.
    net.call_later(Duration::ZERO, move |cx| poll(cx, id, PAUSE_FIRST));
}

/// Processes the answer of a follower. Returns false if the id belongs to no count.
pub fn on_response(cx: &mut Cx<'_, Node>, from: NodeId, id: u64, response: Response<'_>) -> bool {
    let peers = cx.app.cluster.peers_mut();
    let Some(count) = peers.and_then(|it| it.waits.counts.get_mut(&id)) else {
        return false;
    };
    let has_copy = matches!(response, Response::Reply(follower::HAS_COPY));
    (count.followers).insert(from, Confirmation::Received(has_copy));
    check(cx, id);
    true
}

fn poll(cx: &mut Cx<'_, Node>, id: u64, pause: Duration) {
    if let Some(left) = check(cx, id) {
        let next = PAUSE_MAX.min(pause * 2);
        (cx.net).call_later(pause.min(left), move |cx| poll(cx, id, next));
    }
}

/// Ends a count if possible. Otherwise returns the time until its timeout.
fn check(cx: &mut Cx<'_, Node>, id: u64) -> Option<Duration> {
    let mut count = cx.app.cluster.peers_mut()?.waits.counts.remove(&id)?;
    let wait = count.wait;
    let shard = wait.ticket.shard;
    let is_awaited = match wait.part {
        Some(_) => is_pending(&cx.app.clients, &wait.ticket),
        None => cx.app.clients.get(wait.ticket.conn).is_some(),
    };
    // A write that only an earlier leader has acknowledged may be lost.
    let may_be_lost = wait.term.is_some_and(|term| term < count.term);
    if !is_awaited || may_be_lost {
        finish(cx, &wait, wait.wanted.none());
        return None;
    }
    let keyspace = &cx.app.engine.keyspace;
    if !keyspace.is_leader(shard) || keyspace.term(shard) != count.term {
        pass_on(cx, &wait);
        return None;
    }
    let now = cx.net.now();
    let mut copies = wait.wanted.none();
    let mut expects_answers = true;
    if let Some(index) = last_index(cx, &mut count) {
        expects_answers = ask_followers(&cx.app.engine, &mut cx.app.cluster, id, &mut count, index);
        copies = known_copies(now, &mut cx.app.engine, &cx.app.config, &mut count, index);
    }
    let is_early =
        wait.wanted.replicas == 0 && expects_answers && now < count.since + QUERY_NANOS_MAX;
    if copies.satisfy(wait.wanted) && !is_early || now >= wait.until {
        finish(cx, &wait, copies);
        return None;
    }
    cx.app.cluster.peers_mut()?.waits.counts.insert(id, count);
    Some(Duration::from_nanos(wait.until - now))
}

/// The index of the last entry that a copy needs, once that is known.
fn last_index(cx: &mut Cx<'_, Node>, count: &mut CopyCount) -> Option<u64> {
    let shard = count.wait.ticket.shard;
    let clocks = cx.app.engine.clocks(cx.net.clock());
    let keyspace = &mut cx.app.engine.keyspace;
    loop {
        count.entries = match count.entries {
            AwaitedEntries::Unknown => {
                if !keyspace.can_execute(shard) || !keyspace.can_read(shard, clocks) {
                    return None;
                }
                AwaitedEntries::Returns(keyspace.ledger(shard).committed().last_serial())
            }
            AwaitedEntries::Returns(serial) => {
                let locks = keyspace.ledger(shard).committed().locks();
                if locks.values().any(|lock| lock.name.serial <= serial) {
                    return None;
                }
                let index = keyspace.shard(shard).last_index();
                keyspace.announce(shard, index);
                AwaitedEntries::UpTo(index)
            }
            AwaitedEntries::UpTo(index) => return Some(index),
        };
    }
}

/// Asks the voters that lack the request. Returns true if one has logged the entry, and has not answered yet.
fn ask_followers(
    engine: &Engine,
    cluster: &mut Cluster,
    id: u64,
    count: &mut CopyCount,
    index: u64,
) -> bool {
    let ShardWait { ticket, wanted, .. } = count.wait;
    let shard = engine.keyspace.shard(ticket.shard);
    let peers = cluster.peers_mut().expect("only a cluster has followers");
    let mut expects_answers = false;
    for replica in shard.followers() {
        let member = ReplicaId(replica.replica).node();
        let known = count.followers.get(&member).copied();
        // A learner answers no reads, so it must not count in place of a voter.
        let is_learner = shard.members().learners.contains(&replica.replica);
        if is_learner || matches!(known, Some(Confirmation::Received(_))) {
            continue;
        }
        let Some(link) = peers.link_to(member) else {
            continue;
        };
        let requested = Confirmation::Requested(link.conn);
        if count.followers.insert(member, requested) != Some(requested) {
            let request = follower::request(ticket.shard, index, wanted);
            frames::put_request(&mut link.requests, Head::of_node(id), request.args());
        }
        expects_answers |= replica.matched >= index;
    }
    expects_answers
}

/// The copies of the entry with this index so far. Starts the leader's sync if the client wants it.
fn known_copies(
    now: Nanos,
    engine: &mut Engine,
    config: &Config,
    count: &mut CopyCount,
    index: u64,
) -> Copies {
    let shard = engine.keyspace.shard(count.wait.ticket.shard);
    // Before its commit here, a follower may have another leader's entry with this index.
    let is_committed = shard.hard_state().commit >= index;
    let is_copy = |it: &&Confirmation| is_committed && **it == Confirmation::Received(true);
    if shard.persisted_index() >= index && !engine.log.is_none() {
        count.logged_at.get_or_insert(now);
    }
    let is_synced = |is_wanted: bool| {
        (count.logged_at)
            .is_some_and(|at| syncs_always(engine, config) || is_wanted && engine.is_durable(at))
    };
    Copies {
        local: count.wait.wanted.local.map(is_synced),
        replicas: count.followers.values().filter(is_copy).count(),
    }
}

fn finish(cx: &mut Cx<'_, Node>, wait: &ShardWait, copies: Copies) {
    let out = encoded(wait.ticket.format, |reply| copies.reply(reply));
    let reply = (Outcome::Executed, &out[..]);
    let Some(part) = wait.part else {
        return answer::answer(cx.app, &mut cx.net, &wait.ticket, 1, reply, Vec::new());
    };
    if let Some((ticket, outcome, merged)) =
        scatter_gather::on_reply(&mut cx.app.cluster, part, reply)
    {
        on_gathered(cx, &ticket, outcome, &merged);
    }
}

/// Leaves a wait to the next leader.
fn pass_on(cx: &mut Cx<'_, Node>, wait: &ShardWait) {
    if wait.part.is_some() {
        return forward_part(cx.net.now(), &mut cx.app.clients, &mut cx.app.cluster, wait);
    }
    let leader = cx.app.engine.keyspace.leader(wait.ticket.shard);
    let response = Response::NotLeader(leader.unwrap_or(0));
    answer::respond(
        &mut cx.app.cluster,
        wait.ticket.conn,
        wait.ticket.number,
        response,
    );
}
