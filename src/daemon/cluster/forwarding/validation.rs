//! Atomic reads of keys in several shards that take no lock, and write nothing.
//!
//! ```text
//!   WATCH in each shard ─▶ all have answered ─▶ EXEC of its parts in each ─┬─▶ no watch is broken: the replies
//!        ▲                                                                 │
//!        └───────────── once more; after that, `main` borrows the keys ◀───┘
//! ```
//!
//! No key has changed between its two requests, and both wait for its locks. So the values are those of the moment
//! between the rounds.
//!
//! Consecutive reads of a connection form a *batch*, which shares these rounds and that moment. Reads within one shard
//! join it if they follow one across shards. A batch begins when all earlier requests of its connection are answered,
//! so no read returns an older state than an earlier one.

use std::collections::{BTreeMap, BTreeSet};

use super::{forward, scatter_gather};
use crate::cluster::loans::pending;
use crate::command::data::Command;
use crate::command::layout::MOVES_VERSION;
use crate::command::ranges::MAIN;
use crate::command::route::Reach;
use crate::command::spec::{CommandSpec, flag};
use crate::command::{resolve, table};
use crate::exec::command::Step;
use crate::exec::unit::{Unit, Work};
use crate::loan::message::Crossing;
use crate::node::Node;
use crate::node::clients::reads::{BATCH_MAX, Batch, Member, Part, Read, Reads};
use crate::node::clients::spread::Mixing;
use crate::node::context::{Context, Flow};
use crate::node::peers::merge;
use crate::node::peers::messages::{self, Message};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::pubsub::monitor;
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::wire::replies::Replies;
use crate::wire::reply::{self, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

/// The highest bit of the ids under which such reads watch their keys. No client has it.
pub const OF_READ: u64 = 1 << 63;
/// Attempts after which a read borrows.
const ATTEMPTS_MAX: u32 = 2;
/// The most reads of a batch for which a broken watch counts as a failed attempt.
const BORROWING_MAX: usize = 8;
/// Arguments after which a batch takes no further read.
const ARGUMENTS_MAX: usize = 4_096;

/// Runs MGET, EXISTS or TOUCH of keys in several shards, between the other commands of its client.
pub(in crate::cluster) fn send(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Flow {
    if ctx.has_earlier_replies() && !pending::spread(ctx).has_atomic_reads {
        return Flow::Drain;
    }
    let spread = pending::spread(ctx);
    spread.add(Reach::Several, None);
    spread.has_atomic_reads = true;
    add(ctx, spec, args, true)
}

/// Lets a unit within one shard follow the atomic reads of its client: in their batch, or after their replies.
pub(in crate::cluster) fn follow(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Flow {
    if unit.needs.may_write {
        ctx.client().pending.mixing = Mixing::Interrupted;
    }
    let Work::Command(args, Step::Data(Ok(command))) = unit.work else {
        return Flow::Drain;
    };
    let (spec, format) = (unit.spec, ctx.reply.format());
    let is_copied = matches!(command, Command::One(_))
        && spec.keys.positions(args).count() == 1
        && format_of_parts(format) == format;
    let is_read = spec.is(flag::READONLY) && !unit.needs.may_write && ctx.request.id.is_none();
    let reads = ctx.node.waiting.reads.get(&ctx.conn);
    match is_read
        && (is_copied || scatter_gather::is_divisible(spec.id))
        && reads.is_some_and(Reads::has_crossing)
    {
        true => add(ctx, spec, args, false),
        false => Flow::Drain,
    }
}

fn add(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    is_crossing: bool,
) -> Flow {
    monitor::report(ctx, spec, args);
    let read = Read {
        flags: forward::flags(ctx),
        ticket: ctx.reserve_reply(spec.id, MAIN),
        args: OwnedArgs::copy(args),
        is_crossing,
        failures: 0,
    };
    let reads = ctx.node.waiting.reads.entry(ctx.conn).or_default();
    reads.waiting.push_back(read);
    Flow::Pending
}

/// The format in which the parts are requested for a client: one in which the replies of EXEC can be separated.
fn format_of_parts(format: ReplyFormat) -> ReplyFormat {
    match format {
        ReplyFormat::Resp3 => format,
        _ => ReplyFormat::Resp2,
    }
}

/// At the end of a turn: starts the waiting reads of the clients whose earlier requests are answered.
pub(in crate::cluster) fn start_all(cx: &mut Cx<'_, Node>) {
    let (clients, mut due) = (&cx.app.clients, Vec::new());
    cx.app.waiting.reads.retain(|&conn, it| {
        if it.batch.is_some() {
            return true;
        }
        let client = clients.get(conn).filter(|_| !it.waiting.is_empty());
        if client.is_some_and(|client| client.pending.count as usize == it.waiting.len()) {
            due.push(conn);
        }
        client.is_some()
    });
    for conn in due {
        if let Some(mut reads) = cx.app.waiting.reads.remove(&conn) {
            start(cx, &mut reads);
            cx.app.waiting.reads.insert(conn, reads);
        }
    }
}

fn start(cx: &mut Cx<'_, Node>, reads: &mut Reads) {
    if reads.waiting[0].failures >= ATTEMPTS_MAX {
        while let Some(read) = reads.waiting.pop_front_if(|it| it.failures >= ATTEMPTS_MAX) {
            let message = messages::with_crossing(&Crossing::default(), read.args.args());
            send_alone(cx, &read, MAIN, message);
        }
        return;
    }
    let (members, commands) = take_batch(cx.app, reads);
    if members.iter().all(|it| it.shards.len() == 1) {
        for Member { read, shards, .. } in members {
            let message = Message::Command(read.args.args()).encode(MOVES_VERSION);
            send_alone(cx, &read, shards[0], message);
        }
        reads.window = (2 * reads.window).min(BATCH_MAX);
        return;
    }
    let mut parts = Vec::new();
    for (shard, commands) in commands {
        // EXEC ends all watches of its id on a node, and a late WATCH must not count for the next attempt.
        let watcher = cx.net.random() | OF_READ;
        let [watch, exec] = requests(watcher, &commands);
        send_part(cx, &members[0].read, shard, watch);
        parts.push(Part {
            shard,
            watcher,
            exec: Some(exec),
            response: None,
        });
    }
    reads.batch = Some(Batch { members, parts });
}

/// Removes the reads of the next batch. Returns them, and their parts by shard.
fn take_batch(node: &Node, reads: &mut Reads) -> (Vec<Member>, BTreeMap<u16, Vec<OwnedArgs>>) {
    let (mut members, mut commands) = (Vec::new(), BTreeMap::<u16, Vec<OwnedArgs>>::new());
    let kind = |it: &Read| (it.ticket.db, it.ticket.format, it.flags);
    let (first, mut arguments) = (kind(&reads.waiting[0]), 0);
    while members.len() < reads.window
        && arguments < ARGUMENTS_MAX
        && let Some(read) = reads.waiting.pop_front_if(|it| kind(it) == first)
    {
        let (spec, args) = (table::spec(read.ticket.command), read.args.args());
        let (merge, parts) = match node.owners().of_command(spec, args) {
            Reach::One(shard) if !scatter_gather::is_divisible(spec.id) => {
                (None, vec![(shard, read.args.clone())])
            }
            _ => {
                let (merge, parts) = scatter_gather::split_by_keys(node, spec, args);
                (Some(merge), parts)
            }
        };
        // Earlier reads do not wait for the election that a later one needs.
        let is_served = |(shard, _): &(u16, _)| {
            commands.contains_key(shard) || forward::reaches_leader(node, *shard)
        };
        if !members.is_empty() && !parts.iter().all(is_served) {
            reads.waiting.push_front(read);
            break;
        }
        arguments += args.len();
        let shards = parts.iter().map(|it| it.0).collect();
        for (shard, part) in parts {
            commands.entry(shard).or_default().push(part);
        }
        members.push(Member {
            read,
            shards,
            merge,
        });
    }
    (members, commands)
}

/// The encoded WATCH and EXEC for some commands in one shard.
fn requests(watcher: u64, commands: &[OwnedArgs]) -> [Box<[u8]>; 2] {
    let (mut keys, mut parts) = (BTreeSet::new(), OwnedArgs::default());
    for args in commands.iter().map(OwnedArgs::args) {
        let spec = resolve::command(args).expect("a client has sent the command");
        keys.extend(spec.keys.positions(args).map(|at| args.at(at)));
        parts.push(&Message::Command(args).encode(MOVES_VERSION));
    }
    let mut watched = OwnedArgs::default();
    keys.iter().for_each(|key| watched.push(key));
    let exec = Message::Transaction {
        client: Some(watcher),
        watched: keys.len() as u32,
        token: None,
        parts: parts.args(),
    };
    [Message::Watch(watcher, watched.args()), exec].map(|it| it.encode(MOVES_VERSION))
}

/// Forwards a read whose response is its reply.
fn send_alone(cx: &mut Cx<'_, Node>, read: &Read, shard: u16, message: Box<[u8]>) {
    let (ticket, reply_to) = (read.ticket, ReplyTo::Client(read.ticket));
    let request =
        ForwardedRequest::encoded(reply_to, ticket.db, ticket.format, read.flags, message);
    forward::send(cx.app, cx.net.now(), shard, false, request);
}

/// Forwards a request of the batch that begins with `first`.
fn send_part(cx: &mut Cx<'_, Node>, first: &Read, shard: u16, message: Box<[u8]>) {
    let (ticket, format) = (first.ticket, format_of_parts(first.ticket.format));
    let reply_to = ReplyTo::Reads(ticket.conn);
    let request = ForwardedRequest::encoded(reply_to, ticket.db, format, first.flags, message);
    forward::send(cx.app, cx.net.now(), shard, false, request);
}

/// Processes the response of a shard to the batch of a client.
pub(in crate::cluster) fn on_reply(
    cx: &mut Cx<'_, Node>,
    (conn, shard): (ConnId, u16),
    (outcome, reply): (Outcome, &[u8]),
) {
    let reads = cx.app.waiting.reads.get_mut(&conn);
    let running = &mut reads.expect("a batch outlasts its client").batch;
    let parts = running.iter_mut().flat_map(|it| &mut it.parts);
    for part in parts.filter(|it| it.shard == shard) {
        part.response = Some((outcome, reply.to_vec()));
    }
    let is_complete = |batch: &mut Batch| batch.parts.iter().all(|it| it.response.is_some());
    let Some(mut batch) = running.take_if(is_complete) else {
        return;
    };
    let mut reads = cx.app.waiting.reads.remove(&conn).unwrap_or_default();
    let nil = reply::encoded_nil_array(format_of_parts(batch.members[0].read.ticket.format));
    if batch.parts.iter().any(|it| reply::is_error(response(it))) {
        on_error(cx, &mut reads, batch);
    } else if batch.parts[0].exec.is_some() {
        for part in &mut batch.parts {
            let exec = part.exec.take().expect("all parts are in one round");
            part.response = None;
            send_part(cx, &batch.members[0].read, part.shard, exec);
        }
        reads.batch = Some(batch);
    } else if batch.parts.iter().any(|it| *response(it) == nil) {
        on_broken(&mut reads, batch.members);
    } else {
        reads.window = (2 * reads.window).min(BATCH_MAX);
        answer(cx, batch);
    }
    cx.app.waiting.reads.insert(conn, reads);
}

fn response(part: &Part) -> &[u8] {
    part.response.as_ref().map_or(&[], |it| &it.1)
}

/// A watched key has changed. A long batch is halved, so that one such key does not make all its reads borrow. So is a
/// batch with reads within one shard, which never borrow.
fn on_broken(reads: &mut Reads, mut members: Vec<Member>) {
    match members.len() <= BORROWING_MAX && members.iter().all(|it| it.shards.len() > 1) {
        true => members.iter_mut().for_each(|it| it.read.failures += 1),
        false => reads.window = members.len().div_ceil(2),
    }
    reads.put_back(members.into_iter());
}

/// A shard has returned an error. It concerns the first read if that is the only one, or crosses that shard while it
/// is unavailable. The other reads begin again, alone at first.
fn on_error(cx: &mut Cx<'_, Node>, reads: &mut Reads, Batch { members, parts }: Batch) {
    for Part { shard, watcher, .. } in &parts {
        let message = Message::Unwatch(*watcher);
        forward::send_own(cx.app, cx.net.now(), *shard, false, &message);
    }
    let (first, is_alone) = (&members[0], members.len() == 1);
    let own = parts.iter().filter(|it| first.shards.contains(&it.shard));
    let is_final = |outcome| is_alone || outcome != Outcome::Executed && first.shards.len() > 1;
    let error = own
        .filter_map(|it| it.response.as_ref())
        .find(|(outcome, text)| reply::is_error(text) && is_final(*outcome));
    if let Some((outcome, text)) = error {
        let (ticket, text) = (first.read.ticket, text[1..].trim_ascii_end());
        let error = reply::encoded(ticket.format, |it| it.error_bytes(text));
        forward::deliver(cx, &ticket, (*outcome, &error));
    }
    reads.window = 1;
    reads.put_back(members.into_iter().skip(error.is_some().into()));
}

/// Sends the replies of a batch whose watches were not broken.
fn answer(cx: &mut Cx<'_, Node>, Batch { members, parts }: Batch) {
    let replies = parts.iter().map(|it| (it.shard, elements(response(it))));
    let mut replies: BTreeMap<u16, _> = replies.collect();
    let mut next = |shard| replies.get_mut(&shard).and_then(Iterator::next);
    for member in members {
        let (ticket, shards) = (member.read.ticket, member.shards.into_iter());
        let own: Option<Vec<&[u8]>> = shards.map(&mut next).collect();
        let bytes = match (own, member.merge) {
            (None, _) => reply::encoded(ticket.format, |it| it.error(merge::MALFORMED)),
            (Some(own), None) => own.concat(),
            (Some(own), Some(merge)) => {
                let parts = own.into_iter().map(merge::decode).collect();
                reply::encoded(ticket.format, |it| merge(parts, it))
            }
        };
        forward::deliver(cx, &ticket, (Outcome::Executed, &bytes));
    }
}

/// The encoded elements of an encoded array.
fn elements(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = memchr::memchr(b'\n', array).map_or(&[][..], |end| &array[end + 1..]);
    let mut ends = Replies::default();
    std::iter::from_fn(move || {
        let (len, _) = ends.next(rest).ok().filter(|it| it.1)?;
        rest.split_off(..len)
    })
}
