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
//! A read is a command, or a transaction whose commands only read what a watch covers.
//! Consecutive reads of a connection form a *batch*, which shares these rounds and that moment. Reads within one shard
//! join it if they follow one across shards. A batch begins when all earlier requests of its connection are answered,
//! so no read returns an older state than an earlier one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{forward, scatter_gather};
use crate::command::data::Command;
use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::resolve;
use crate::command::route::Reach;
use crate::command::spec::{CommandSpec, Group, flag};
use crate::exec::command::Step;
use crate::exec::unit::{Unit, Work};
use crate::features::loans::pending;
use crate::loan::message::Crossing;
use crate::node::clients::reads::{BATCH_MAX, Batch, Member, Part, Read, Reading, Reads};
use crate::node::clients::spread::Mixing;
use crate::node::context::{Context, Flow};
use crate::node::peers::merge::{self, Merge};
use crate::node::peers::messages::{self, Attempt, Message};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::pubsub::monitor;
use crate::node::{Engine, Node};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::wire::replies::Replies;
use crate::wire::reply::{self, Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

/// The highest bit of the ids under which such reads watch their keys. No client has it.
pub const OF_READ: u64 = 1 << 63;
/// Attempts after which a read borrows.
const ATTEMPTS_MAX: u32 = 2;
/// The most reads of a batch for which a broken watch counts as a failed attempt.
const BORROWING_MAX: usize = 8;
/// Arguments after which a batch takes no further read.
const ARGUMENTS_MAX: usize = 4_096;

/// Whether a unit can be split by the shards of its keys, and runs as such a read.
pub(in crate::cluster) fn is_divisible_read(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>) -> bool {
    let format = ctx.reply.format();
    let is_divisible = match unit.work {
        Work::Command(_, Step::Data(Ok(_))) => scatter_gather::is_divisible(unit.spec.id),
        Work::Transaction(exec) => {
            exec.watched.is_none()
                && ctx.request.attempt == Attempt::Wait
                && format_of_parts(format) == format
                && !exec.parts.is_empty()
                && exec.parts.iter().all(|it| is_covered(it.spec, it.args))
        }
        Work::Command(..) | Work::Watch(..) => false,
    };
    // No one shard could keep the reply of a read with an id.
    is_divisible && !unit.needs.may_write && ctx.request.id.is_none()
}

/// Whether a command of a transaction can run in the shards of its keys, with a reply that stays the same as long as
/// their watches hold. A time to live does not, nor does the state of a consumer group.
fn is_covered(spec: &CommandSpec, args: Args<'_>) -> bool {
    use CommandId::{Expiretime, Hpttl, Httl, Pexpiretime, Type, Xlen, Xrange, Xrevrange};
    let is_stable = match spec.group {
        Group::String | Group::Bitmap | Group::List => true,
        Group::Set | Group::SortedSet | Group::Geo => true,
        Group::Hash => !matches!(spec.id, Httl | Hpttl),
        Group::Stream => matches!(spec.id, Xlen | Xrange | Xrevrange),
        _ => matches!(spec.id, Type | Expiretime | Pexpiretime),
    };
    spec.is(flag::READONLY)
        && (scatter_gather::is_divisible(spec.id)
            || is_stable && spec.keys.positions(args).count() == 1)
}

/// Runs a [divisible read](is_divisible_read) of keys in several shards, between the other commands of its client.
pub(in crate::cluster) fn send(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Flow {
    if ctx.has_earlier_replies() && !pending::spread(ctx).has_atomic_reads {
        return Flow::Drain;
    }
    let spread = pending::spread(ctx);
    spread.add(Reach::Several, None);
    spread.has_atomic_reads = true;
    add(ctx, unit, true)
}

/// Lets a unit within one shard follow the atomic reads of its client: in their batch, or after their replies.
pub(crate) fn follow(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Flow {
    if unit.needs.may_write {
        ctx.client().pending.mixing = Mixing::Interrupted;
    }
    let (spec, format) = (unit.spec, ctx.reply.format());
    let is_copied = matches!(unit.work, Work::Command(args, Step::Data(Ok(Command::One(_))))
        if spec.keys.positions(args).count() == 1 && format_of_parts(format) == format);
    let is_read = spec.is(flag::READONLY) && !unit.needs.may_write && ctx.request.id.is_none();
    let reads = ctx.node.waiting.reads.get(&ctx.conn);
    match (is_read && is_copied || is_divisible_read(ctx, unit))
        && reads.is_some_and(Reads::has_crossing)
    {
        true => add(ctx, unit, false),
        false => Flow::Drain,
    }
}

fn add(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, is_crossing: bool) -> Flow {
    let reading = match unit.work {
        Work::Command(args, _) => {
            monitor::report(ctx, unit.spec, args);
            Reading::Command(OwnedArgs::copy(args))
        }
        Work::Transaction(exec) => {
            for part in &exec.parts {
                monitor::report(ctx, part.spec, part.args);
                ctx.count(part.spec.id);
            }
            Reading::Transaction(Arc::clone(exec.queued.expect("a client has queued them")))
        }
        Work::Watch(..) => unreachable!("WATCH is no read"),
    };
    let had_writes = ctx.client().pending.has_writes;
    let read = Read {
        flags: forward::flags(ctx),
        ticket: ctx.reserve_reply(unit.spec.id, MAIN),
        reading,
        is_crossing,
        failures: 0,
    };
    if unit.spec.id == CommandId::Exec {
        // Its reservation has taken it for a write.
        let pending = &mut ctx.client().pending;
        pending.has_writes = had_writes;
        pending.bytes += pending.expected_reply_bytes();
    }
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
        // The transactions that follow share the loan: a pipeline of them would otherwise take one for every few.
        let borrows = |it: &mut Read| {
            it.failures >= ATTEMPTS_MAX || it.is_crossing && it.reading.is_transaction()
        };
        while let Some(read) = reads.waiting.pop_front_if(borrows) {
            let message = messages::with_crossing(&Crossing::default(), whole(&read.reading));
            send_alone(cx, &read, MAIN, message);
        }
        return;
    }
    let (members, commands) = take_batch(cx.app, reads);
    // If its keys have moved, a transaction borrows them and sees uncommitted writes, which a later read would miss.
    let mut followed = members.iter().rev().skip(1);
    if !members.iter().any(Member::crosses) && !followed.any(|it| it.read.reading.is_transaction())
    {
        for Member { read, shards, .. } in members {
            send_alone(cx, &read, shards[0], whole(&read.reading));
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
        let (mut merges, mut parts) = (Vec::new(), Vec::new());
        for args in read.reading.commands() {
            merges.push(split(&node.engine, args, &mut parts));
        }
        // Earlier reads do not wait for the election that a later one needs.
        let is_served = |(shard, _): &(u16, _)| {
            commands.contains_key(shard) || forward::reaches_leader(node, *shard)
        };
        if !members.is_empty() && !parts.iter().all(is_served) {
            reads.waiting.push_front(read);
            break;
        }
        arguments += parts.iter().map(|it| it.1.args().len()).sum::<usize>();
        let shards = parts.iter().map(|it| it.0).collect();
        for (shard, part) in parts {
            commands.entry(shard).or_default().push(part);
        }
        members.push(Member {
            read,
            shards,
            merges,
        });
    }
    (members, commands)
}

/// Adds the parts of a command, with their shards. Unless it has one key, returns their number and their merge.
fn split(
    engine: &Engine,
    command: &OwnedArgs,
    parts: &mut Vec<(u16, OwnedArgs)>,
) -> Option<(usize, Merge)> {
    let args = command.args();
    let spec = resolve::command(args).expect("a client has sent the command");
    if !scatter_gather::is_divisible(spec.id)
        && let Reach::One(shard) = engine.owners().of_command(spec, args)
    {
        parts.push((shard, command.clone()));
        return None;
    }
    let (merge, own) = scatter_gather::split_by_keys(engine, spec, args);
    let count = own.len();
    parts.extend(own);
    Some((count, merge))
}

/// The encoded message for a read that one shard executes.
fn whole(reading: &Reading) -> Box<[u8]> {
    match reading {
        Reading::Command(args) => Message::Command(args.args()).encode(),
        Reading::Transaction(commands) => transaction(commands, None, 0),
    }
}

/// The encoded EXEC for some commands. `watcher` watches so many keys.
fn transaction(commands: &[OwnedArgs], watcher: Option<u64>, watched: usize) -> Box<[u8]> {
    let mut parts = OwnedArgs::default();
    for command in commands {
        parts.push(&Message::Command(command.args()).encode());
    }
    let exec = Message::Transaction {
        client: watcher,
        watched: watched as u32,
        parts: parts.args(),
    };
    exec.encode()
}

/// The encoded WATCH and EXEC for some commands in one shard.
fn requests(watcher: u64, commands: &[OwnedArgs]) -> [Box<[u8]>; 2] {
    let mut keys = BTreeSet::new();
    for args in commands.iter().map(OwnedArgs::args) {
        let spec = resolve::command(args).expect("a client has sent the command");
        keys.extend(spec.keys.positions(args).map(|at| args.at(at)));
    }
    let mut watched = OwnedArgs::default();
    keys.iter().for_each(|key| watched.push(key));
    let watch = Message::Watch(watcher, watched.args()).encode();
    [watch, transaction(commands, Some(watcher), keys.len())]
}

/// Forwards a read whose response is its reply.
fn send_alone(cx: &mut Cx<'_, Node>, read: &Read, shard: u16, message: Box<[u8]>) {
    let (ticket, reply_to) = (read.ticket, ReplyTo::Client(read.ticket));
    let request =
        ForwardedRequest::encoded(reply_to, ticket.db, ticket.format, read.flags, message);
    forward::send(
        &mut cx.app.clients,
        &mut cx.app.cluster,
        cx.net.now(),
        shard,
        false,
        request,
    );
}

/// Forwards a request of the batch that begins with `first`.
fn send_part(cx: &mut Cx<'_, Node>, first: &Read, shard: u16, message: Box<[u8]>) {
    let (ticket, format) = (first.ticket, format_of_parts(first.ticket.format));
    let reply_to = ReplyTo::Reads(ticket.conn);
    let request = ForwardedRequest::encoded(reply_to, ticket.db, format, first.flags, message);
    forward::send(
        &mut cx.app.clients,
        &mut cx.app.cluster,
        cx.net.now(),
        shard,
        false,
        request,
    );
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
    match members.len() <= BORROWING_MAX && members.iter().all(Member::crosses) {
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
        forward::send_own(
            &mut cx.app.clients,
            &mut cx.app.cluster,
            cx.net.now(),
            *shard,
            false,
            &message,
        );
    }
    let (first, is_alone) = (&members[0], members.len() == 1);
    let own = parts.iter().filter(|it| first.shards.contains(&it.shard));
    let is_final = |outcome| is_alone || outcome != Outcome::Executed && first.crosses();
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
        let ticket = member.read.ticket;
        let own: Option<Vec<&[u8]>> = member.shards.iter().copied().map(&mut next).collect();
        let bytes = match own {
            Some(own) => merged(member, own),
            None => reply::encoded(ticket.format, |it| it.error(merge::MALFORMED)),
        };
        if let Some(client) = cx.app.clients.get_mut(ticket.conn)
            && ticket.command == CommandId::Exec
        {
            client.pending.on_forwarded_reply(bytes.len());
        }
        forward::deliver(cx, &ticket, (Outcome::Executed, &bytes));
    }
}

/// The reply to a read, from those to its parts.
fn merged(Member { read, merges, .. }: Member, parts: Vec<&[u8]>) -> Vec<u8> {
    let mut bytes = match read.reading {
        Reading::Command(_) => Vec::new(),
        Reading::Transaction(commands) => format!("*{}\r\n", commands.len()).into_bytes(),
    };
    let mut parts = parts.into_iter();
    for merge in merges {
        match merge {
            None => bytes.extend_from_slice(parts.next().expect("each part has a reply")),
            Some((count, merge)) => {
                let own = parts.by_ref().take(count).map(merge::decode).collect();
                merge(own, &mut Reply::new(&mut bytes, read.ticket.format));
            }
        }
    }
    bytes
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
