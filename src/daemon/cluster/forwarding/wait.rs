//! WAIT and WAITAOF: how many other replicas have what a connection has written.
//!
//! An acknowledged write is on a majority of its shard's replicas, so that WAIT waits only if it asks for more. The
//! leader of the shard that the connection wrote to last knows which log entries each follower has; the write is no
//! later than the last entry when WAIT arrives. For a balancer's connection, all shards count until it has
//! written after its first WAIT.
//!
//! The leader checks again and again until enough replicas have the entry or the time is over, at most [`WAIT_MAX`]: a
//! node that forwarded the command does not wait forever. It answers only while its lease is valid; a former leader
//! rejects the command.
//!
//! WAITAOF counts synced copies, and also runs here on a standalone node. It makes the leader sync its log. Followers
//! count only with `--sync always`: otherwise they do not report their syncs.

use std::time::Duration;

use crate::command::id::CommandId;
use crate::command::table;
use crate::config::Sync;
use crate::exec::hold;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::message::{self, TaskResult};
use crate::node::clients::ticket::{Origin, Ticket};
use crate::node::context::{Context, Flow};
use crate::node::peers::frames::Response;
use crate::node::peers::messages::Message;
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::shard::replication::Follower;
use crate::wire::number::parse_i64;
use crate::wire::reply::{Reply, encoded};
use crate::wire::request::Args;

use super::{forward, scatter_gather};

/// Longest wait: less than a forwarded command may remain unanswered.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause between the first two checks; it doubles each time.
const PAUSE_FIRST: Duration = Duration::from_millis(1);
/// Longest pause between two checks.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The error of a command that CLIENT UNBLOCK has ended.
pub const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// The arguments of WAIT or WAITAOF.
#[derive(Clone, Copy)]
pub struct Wanted {
    /// Of WAITAOF: whether the leader must have synced.
    pub local: Option<bool>,
    /// The number of other replicas.
    pub replicas: usize,
    /// The timeout in milliseconds; 0: none.
    pub ms: u64,
}

impl Wanted {
    /// Parses WAITAOF if it `needs_syncs`, otherwise WAIT.
    ///
    /// # Errors
    /// An argument is invalid.
    pub fn parse(args: Args<'_>, needs_syncs: bool) -> Result<Wanted, &'static str> {
        const NOT_INTEGER: &str = "ERR value is not an integer or out of range";
        let local = match needs_syncs.then(|| parse_i64(args.at(1))) {
            None => None,
            Some(Some(count @ 0..=1)) => Some(count == 1),
            Some(Some(_)) => return Err("ERR value is out of range, value must between 0 and 1"),
            Some(None) => return Err(NOT_INTEGER),
        };
        let rest = args.skip(1 + usize::from(needs_syncs));
        let replicas = match parse_i64(rest.at(0)) {
            None | Some(..0) if needs_syncs => {
                return Err("ERR value is out of range, must be positive");
            }
            count => usize::try_from(count.ok_or(NOT_INTEGER)?).unwrap_or(0),
        };
        let ms = parse_i64(rest.at(1)).ok_or("ERR timeout is not an integer or out of range")?;
        let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
        Ok(Wanted {
            local,
            replicas,
            ms,
        })
    }

    fn command(self) -> CommandId {
        self.local.map_or(CommandId::Wait, |_| CommandId::Waitaof)
    }
}

/// The copies that have the writes of a client.
#[derive(Clone, Copy)]
struct Copies {
    /// Of WAITAOF: whether the leader has synced them.
    local: Option<bool>,
    /// The number of other replicas.
    replicas: usize,
}

impl Copies {
    /// What a command reports without a sync of its own, if so many other replicas have the writes.
    fn known(node: &Node, command: CommandId, replicas: usize) -> Copies {
        let syncs = node.config.options.sync == Sync::Always && !node.engine.log.is_none();
        let local = (command == CommandId::Waitaof).then_some(syncs);
        let replicas = if local == Some(false) { 0 } else { replicas };
        Copies { local, replicas }
    }

    fn reply(self, reply: &mut Reply<'_>) {
        if let Some(local) = self.local {
            reply.array(2);
            reply.int(local.into());
        }
        reply.count(self.replicas);
    }
}

#[derive(Clone, Copy)]
struct PendingWait {
    ticket: Ticket,
    /// The entry that the followers shall have.
    index: u64,
    wanted: Wanted,
    since: Nanos,
    until: Nanos,
}

/// WAIT or WAITAOF of a client.
pub fn wait(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, wanted: Wanted) -> Flow {
    let peers = ctx.node.peers.as_ref();
    let map = peers.and_then(|peers| peers.map.as_ref());
    let others = map.map_or(0, |map| {
        let replicas = usize::from(map.replicas).min(map.nodes.len());
        replicas.saturating_sub(1)
    });
    let (command, is_alone, has_map) = (wanted.command(), peers.is_none(), map.is_some());
    if ctx.in_transaction {
        // The writes of the transaction are not even logged, and those before it may have no reply yet.
        let is_settled = !ctx.request.follows_write && !hold::has_written(ctx);
        let mut copies = Copies::known(ctx.node, command, 0);
        copies.local = copies.local.map(|is_synced| is_synced && is_settled);
        copies.reply(&mut ctx.reply);
        return Flow::Continue;
    }
    let known = Copies::known(ctx.node, command, 0);
    if is_alone && wanted.replicas == 0 && known.local >= wanted.local {
        known.reply(&mut ctx.reply);
        return Flow::Continue;
    }
    let has_one_shard = is_alone || ctx.node.owners().shards() == 1;
    // A balancer may have sent the writes of its client through other connections.
    let client = ctx.client();
    let is_first = !std::mem::replace(&mut client.connection.has_waited, true);
    if is_first && client.is_guarded() && !has_one_shard {
        client.last_write = None;
    }
    let may_have_written = is_alone || has_map && ctx.client().connection.is_proxied;
    let only = (may_have_written && has_one_shard).then_some(0);
    let Some(shard) = ctx.client().last_write.or(only) else {
        if may_have_written {
            scatter_gather::by_shards(ctx, table::spec(command), args);
            return Flow::Barrier;
        }
        let local = wanted.local.map(|_| !ctx.node.engine.log.is_none());
        Copies {
            local,
            replicas: others,
        }
        .reply(&mut ctx.reply);
        return Flow::Continue;
    };
    let ticket = match ctx.node.engine.keyspace.is_leader(shard) {
        true => begin(ctx, shard, wanted),
        false => {
            let message = Message::Command(args).encode(ctx.node.common_version());
            forward::request(ctx, command, message, shard, false)
        }
    };
    ctx.client().pending.wait = Some(ticket);
    Flow::Barrier
}

/// Sends a client the reply to its WAIT, unless CLIENT UNBLOCK has ended it.
pub fn deliver(cx: &mut Cx<'_, Node>, pending: &Ticket, reply: (Outcome, &[u8])) {
    let client = cx.app.clients.get_mut(pending.conn);
    let is_same = |wait: &mut Ticket| wait.number == pending.number;
    let wait = client.and_then(|client| client.pending.wait.take_if(is_same));
    if wait.is_some() {
        forward::deliver(cx, pending, reply);
    }
}

/// Ends the WAIT of a client: with an error, or as if its time were over. Returns false if there is none.
pub fn unblock(ctx: &mut Context<'_, '_, '_>, conn: ConnId, with_error: bool) -> bool {
    let client = ctx.node.clients.get_mut(conn);
    let Some(wait) = client.and_then(|client| client.pending.wait.take()) else {
        return false;
    };
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, wait.format);
    match with_error {
        true => reply.error(UNBLOCKED),
        false => Copies::known(ctx.node, wait.command, count_min(ctx.node, conn)).reply(&mut reply),
    }
    let send = move |cx: &mut Cx<'_, Node>| forward::deliver(cx, &wait, (Outcome::Executed, &out));
    ctx.net.call_later(Duration::ZERO, send);
    true
}

/// As [`unblock`], for a WAIT that a standalone node has received.
pub fn end_standalone(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    with_error: bool,
) -> bool {
    let client = node.clients.get_mut(conn);
    let Some(client) =
        client.filter(|it| it.is_waiting && it.connection.last_command == Some(CommandId::Wait))
    else {
        return false;
    };
    // A second CLIENT UNBLOCK must not end the next command.
    client.is_waiting = false;
    let message = match with_error {
        true => message::Message::Done(TaskResult::Error(UNBLOCKED.to_owned())),
        false => message::Message::TimeReached,
    };
    net.post(conn, message);
    true
}

/// How many other replicas have the last write of a client at least: a write that was acknowledged by a majority is on
/// a majority.
fn count_min(node: &Node, conn: ConnId) -> usize {
    let client = node.clients.get(conn);
    let client = client.filter(|client| !client.modes.ack_on_leader);
    let shard = client.and_then(|client| client.last_write);
    shard.map_or(0, |shard| node.engine.keyspace.members(shard).len() / 2)
}

/// A command that another node forwarded to the leader of a shard.
pub fn serve(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    args: Args<'_>,
    shard: u16,
) -> Flow {
    let Ok(wanted) = Wanted::parse(args, command == CommandId::Waitaof) else {
        ctx.reply.int(0);
        return Flow::Continue;
    };
    begin(ctx, shard, wanted);
    Flow::Pending
}

fn begin(ctx: &mut Context<'_, '_, '_>, shard: u16, wanted: Wanted) -> Ticket {
    let limit = match wanted.ms {
        0 => WAIT_MAX,
        ms => WAIT_MAX.min(Duration::from_millis(ms)),
    };
    let wait = PendingWait {
        ticket: ctx.reserve_reply(wanted.command(), shard),
        index: ctx.node.engine.keyspace.shard(shard).last_index(),
        wanted,
        since: ctx.net.now(),
        until: ctx.net.now() + limit.as_nanos() as Nanos,
    };
    // The client may read from these replicas next.
    ctx.node.engine.keyspace.announce(shard, wait.index);
    // Not now: the session must first enter its waiting state.
    let check = move |cx: &mut Cx<'_, Node>| check(cx, wait, PAUSE_FIRST);
    ctx.net.call_later(Duration::ZERO, check);
    wait.ticket
}

/// Answers, or checks again after a pause.
fn check(cx: &mut Cx<'_, Node>, wait: PendingWait, pause: Duration) {
    let Some(client) = cx.app.clients.get(wait.ticket.conn) else {
        return;
    };
    let is_own = wait.ticket.origin == Origin::Client;
    if is_own && client.pending.wait.is_none() {
        return;
    }
    let clocks = cx.app.engine.clocks(cx.net.clock());
    let keyspace = &mut cx.app.engine.keyspace;
    if !keyspace.is_leader(wait.ticket.shard) {
        return reject(cx, wait, is_own);
    }
    let followers = keyspace.shard(wait.ticket.shard).followers();
    let has_entry = |follower: &&Follower| follower.matched >= wait.index;
    let count = followers.iter().filter(has_entry).count();
    let is_leader = keyspace.can_read(wait.ticket.shard, clocks);
    let (wanted, mut copies) = (
        wait.wanted,
        Copies::known(cx.app, wait.wanted.command(), count),
    );
    if wanted.local == Some(true) {
        copies.local = Some(!cx.app.engine.log.is_none() && cx.app.engine.is_durable(wait.since));
    }
    let has_enough = copies.replicas >= wanted.replicas && copies.local >= wanted.local;
    if has_enough && is_leader || cx.net.now() >= wait.until {
        return finish(cx, wait, is_own, copies);
    }
    let next = PAUSE_MAX.min(pause * 2);
    cx.net.call_later(pause, move |cx| check(cx, wait, next));
}

fn finish(cx: &mut Cx<'_, Node>, wait: PendingWait, is_own: bool, copies: Copies) {
    let out = encoded(wait.ticket.format, |reply| copies.reply(reply));
    let reply = (Outcome::Executed, &out[..]);
    match is_own {
        true => deliver(cx, &wait.ticket, reply),
        false => answer::answer(cx.app, &mut cx.net, &wait.ticket, 1, reply, Vec::new()),
    }
}

/// This node no longer leads the shard, and does not know which replicas have the entry.
fn reject(cx: &mut Cx<'_, Node>, wait: PendingWait, is_own: bool) {
    let Ticket {
        conn,
        number,
        shard,
        ..
    } = wait.ticket;
    if is_own {
        let copies = Copies::known(cx.app, wait.wanted.command(), count_min(cx.app, conn));
        return finish(cx, wait, is_own, copies);
    }
    let leader = cx.app.engine.keyspace.leader(shard).unwrap_or(0);
    answer::respond(cx.app, conn, number, Response::NotLeader(leader));
}
