//! WAIT and WAITAOF: how many other replicas have applied, or also synced, all writes of a connection.
//!
//! ```text
//!   client's node ── WAIT ──▶ leader of each written shard ── APPLIED index ──▶ its followers
//!   the least count ◀─────────── count ◀───────────────────────── when their stores have that entry
//! ```
//!
//! This file is the client's node; [`leader`] and [`follower`] are the other two. A write only
//! [notes its shard](crate::node::clients::written), and causes no message. A count may be too low, but never too high.

pub mod follower;
pub mod leader;

use std::time::Duration;

use crate::command::id::CommandId;
use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::command::route::Reach;
use crate::command::table;
use crate::config::Sync;
use crate::exec::hold;
use crate::exec::unit::Unit;
use crate::node::Node;
use crate::node::clients::message::{self, TaskResult};
use crate::node::clients::ticket::Ticket;
use crate::node::clients::written::{Copies, Written};
use crate::node::context::{Context, Flow};
use crate::node::peers::gathering::Purpose;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::waits::ShardWait;
use crate::node::peers::{APPLIED_VERSION, frames, merge};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;
use crate::wire::decode::Value;
use crate::wire::number::parse_i64;
use crate::wire::reply::{ReplyFormat, encoded};
use crate::wire::request::Args;

use super::forward;

const MILLISECOND: Nanos = 1_000_000;
/// Longest wait: less than a forwarded command may remain unanswered.
const WAIT_NANOS_MAX: Nanos = 10_000 * MILLISECOND;
/// How long after the timeout the count of a leader may arrive. Then its shard counts as having no copies.
const LATE_NANOS_MAX: Nanos = 1_000 * MILLISECOND;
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

    fn copies(self) -> Copies {
        Copies {
            local: self.local,
            replicas: self.replicas,
        }
    }

    fn until(self, now: Nanos) -> Nanos {
        match self.ms {
            0 => now + WAIT_NANOS_MAX,
            ms => now + WAIT_NANOS_MAX.min(ms.saturating_mul(MILLISECOND)),
        }
    }
}

fn syncs_always(node: &Node) -> bool {
    node.config.options.sync == Sync::Always && !node.engine.log.is_none()
}

/// The writes of the present client.
#[inline]
pub fn written<'c>(ctx: &'c mut Context<'_, '_, '_>) -> &'c mut Written {
    let steps = ctx.node.owners().steps();
    let client = ctx.client();
    client.written.get_or_insert_with(|| {
        let mut written = Box::new(Written::new(steps));
        if client.connection.is_proxied || client.connection.guard.is_some() {
            // Until its first WAIT, a balancer may send the writes of its client through other connections.
            written.add_anywhere();
        }
        written
    })
}

/// Notes that the present client may write to a shard.
#[inline]
pub fn note_write(ctx: &mut Context<'_, '_, '_>, shard: u16) {
    let term = (ctx.request.acks_on_leader).then(|| known_term(ctx.node, shard));
    written(ctx).add(shard, term);
}

/// Notes the shards to which a unit may write that `main` executes on borrowed keys.
pub fn note_borrowing(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) {
    if unit.has_script() || unit.reach(ctx.node.owners()) == Reach::All {
        return written(ctx).add_anywhere();
    }
    written(ctx).add(MAIN, None);
    for key in &unit.claim(Claim::of_command).keys {
        let shard = ctx.node.owners().of_key(key);
        written(ctx).add(shard, None);
    }
}

/// The latest term of a shard that this node knows of, with or without a replica.
fn known_term(node: &Node, shard: u16) -> u64 {
    let leaders = node.peers.iter().map(|it| &it.leaders.terms);
    let announced = leaders.flat_map(|it| it.range((shard, 0)..=(shard, NodeId::MAX)));
    announced.fold(node.engine.keyspace.term(shard), |latest, (_, &term)| {
        latest.max(term)
    })
}

/// WAIT or WAITAOF of a client. On a standalone node, only WAITAOF.
pub fn wait(ctx: &mut Context<'_, '_, '_>, wanted: Wanted) -> Flow {
    let now = ctx.net.now();
    let until = wanted.until(now);
    let wanted = wanted.copies();
    // The writes of a transaction are not even logged, and those before it may have no reply yet.
    let is_settled = !ctx.in_transaction || !ctx.request.follows_write && !hold::has_written(ctx);
    let known = Copies {
        local: wanted.local.map(|_| is_settled && syncs_always(ctx.node)),
        replicas: 0,
    };
    let is_final = match &ctx.node.peers {
        Some(peers) => peers.map.is_none(),
        None => known.satisfy(wanted),
    };
    if ctx.in_transaction || is_final {
        known.reply(&mut ctx.reply);
        return Flow::Continue;
    }
    let ticket = ctx.reserve_reply(wanted.command(), MAIN);
    ctx.client().pending.wait = Some(ticket);
    let wait = ShardWait {
        ticket,
        part: None,
        wanted,
        term: None,
        until,
    };
    if ctx.node.peers.is_none() {
        (ctx.net).call_later(Duration::ZERO, move |cx| {
            poll_own_sync(cx, wait, now, PAUSE_FIRST)
        });
    } else {
        let owners = ctx.node.owners().clone();
        written(ctx).begin_wait(&owners, wanted);
        ask_leaders(ctx.node, ctx.net, wait);
    }
    Flow::Barrier
}

/// Answers the WAITAOF of a standalone node, which has arrived at `since`, or checks again after a pause.
fn poll_own_sync(cx: &mut Cx<'_, Node>, wait: ShardWait, since: Nanos, pause: Duration) {
    let is_wanted = wait.wanted.local == Some(true);
    let copies = Copies {
        local: Some(syncs_always(cx.app) || is_wanted && cx.app.engine.is_durable(since)),
        replicas: 0,
    };
    if copies.satisfy(wait.wanted) || cx.net.now() >= wait.until {
        deliver(cx, &wait.ticket, copies);
    } else if is_pending(cx.app, &wait.ticket) {
        let next = PAUSE_MAX.min(pause * 2);
        (cx.net).call_later(pause, move |cx| poll_own_sync(cx, wait, since, next));
    }
}

/// Passes a client's wait to the leader of each shard that it has written to.
fn ask_leaders(node: &mut Node, net: &mut Net<'_, Node>, mut wait: ShardWait) {
    let client = node.clients.get_mut(wait.ticket.conn);
    let written = client.and_then(|it| it.written.as_mut());
    let (Some(written), Some(peers)) = (written, &mut node.peers) else {
        return;
    };
    let limit = Duration::from_nanos(wait.until - net.now() + LATE_NANOS_MAX);
    let timer = net.call_later(limit, move |cx| {
        deliver(cx, &wait.ticket, wait.wanted.none())
    });
    if let Some(earlier) = written.timer.replace(timer) {
        net.cancel(earlier);
    }
    let shards = written.shards(node.engine.keyspace.owners());
    let terms: Vec<Option<u64>> = shards.iter().map(|&it| written.term(it)).collect();
    wait.ticket.format = ReplyFormat::Resp2;
    let purpose = Purpose::Split {
        ticket: wait.ticket,
        is_write: false,
        merge: merge::least(),
    };
    let token = peers.gatherings.begin(purpose, shards.len());
    for (part, shard) in shards.into_iter().enumerate() {
        wait.ticket.shard = shard;
        wait.part = Some((token, part));
        wait.term = terms[part];
        // A request to itself would make this node forward the commands of all its clients meanwhile.
        match node.engine.keyspace.is_leader(shard) {
            true => leader::begin(node, net, wait),
            false => forward_part(net.now(), node, &wait),
        }
    }
}

fn forward_part(now: Nanos, node: &mut Node, wait: &ShardWait) {
    let (token, part) = wait.part.expect("a client of this node waits");
    let ms = wait.until.saturating_sub(now).div_ceil(MILLISECOND).max(1);
    let mut numbers = Vec::from_iter(wait.wanted.local.map(u64::from));
    numbers.extend([wait.wanted.replicas as u64, ms]);
    if node.common_version() >= APPLIED_VERSION {
        numbers.extend(wait.term);
    }
    let mut args = frames::command(&[table::spec(wait.ticket.command).name.as_bytes()]);
    for number in numbers {
        args.push(number.to_string().as_bytes());
    }
    let reply_to = ReplyTo::Part(token, part);
    let request = ForwardedRequest::new(reply_to, 0, ReplyFormat::Resp2, 0, args.args());
    forward::send(node, now, wait.ticket.shard, false, request);
}

/// Whether the WAIT of a client has no reply yet.
fn is_pending(node: &Node, ticket: &Ticket) -> bool {
    let wait = node.clients.get(ticket.conn).and_then(|it| it.pending.wait);
    wait.is_some_and(|it| it.number == ticket.number)
}

/// Ends the WAIT of a client if it is pending. Returns its ticket, with the client's format.
fn take_pending(node: &mut Node, net: &mut Net<'_, Node>, ticket: &Ticket) -> Option<Ticket> {
    let client = node.clients.get_mut(ticket.conn)?;
    let wait = (client.pending.wait).take_if(|it| it.number == ticket.number)?;
    if let Some(timer) = client.written.as_mut().and_then(|it| it.timer.take()) {
        net.cancel(timer);
    }
    Some(wait)
}

/// All leaders have answered. `least` is the least of their counts or an error, in RESP2.
pub fn on_gathered(cx: &mut Cx<'_, Node>, ticket: &Ticket, outcome: Outcome, least: &[u8]) {
    let least = merge::decode(least);
    if let Value::Error(text) = &least {
        if let Some(wait) = take_pending(cx.app, &mut cx.net, ticket) {
            let error = encoded(wait.format, |it| it.error_bytes(text));
            forward::deliver(cx, &wait, (outcome, &error));
        }
        return;
    }
    let pair = merge::items(&least);
    let copies = Copies {
        local: pair.first().map(|it| merge::count(it) > 0),
        replicas: usize::try_from(merge::count(pair.last().unwrap_or(&least))).unwrap_or(0),
    };
    deliver(cx, ticket, copies);
}

/// Sends a client the reply to its WAIT, unless that has ended.
fn deliver(cx: &mut Cx<'_, Node>, ticket: &Ticket, copies: Copies) {
    let Some(wait) = take_pending(cx.app, &mut cx.net, ticket) else {
        return;
    };
    let client = cx.app.clients.get_mut(wait.conn);
    let written = client.and_then(|it| it.written.as_mut());
    let copies = written.map_or(copies, |it| it.end_wait(copies));
    let out = encoded(wait.format, |reply| copies.reply(reply));
    forward::deliver(cx, &wait, (Outcome::Executed, &out));
}

/// Ends the WAIT of a client: with an error, or with the copies so far. Returns false if there is none.
pub fn unblock(ctx: &mut Context<'_, '_, '_>, conn: ConnId, with_error: bool) -> bool {
    let Some(ticket) = ctx.node.clients.get(conn).and_then(|it| it.pending.wait) else {
        return false;
    };
    let known = Copies {
        local: (ticket.command == CommandId::Waitaof).then(|| syncs_always(ctx.node)),
        replicas: 0,
    };
    if !with_error && ctx.node.peers.is_some() {
        // A second count, which needs no copies, ends first.
        let wait = ShardWait {
            ticket,
            part: None,
            wanted: known.none(),
            term: None,
            until: ctx.net.now() + leader::QUERY_NANOS_MAX,
        };
        ask_leaders(ctx.node, ctx.net, wait);
        return true;
    }
    take_pending(ctx.node, ctx.net, &ticket);
    let out = encoded(ticket.format, |reply| match with_error {
        true => reply.error(UNBLOCKED),
        false => known.reply(reply),
    });
    let send =
        move |cx: &mut Cx<'_, Node>| forward::deliver(cx, &ticket, (Outcome::Executed, &out));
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
