//! Blocked clients: BLPOP and the like.
//!
//! ```text
//!   client's node                             leader of the shard
//!   BLPOP ─▶ command, its reply reserved ───▶ no element: place in the queue of each key ─▶ "waiting"
//!                                             a unit adds elements ─▶ the first of the queue is executed at once
//!            reply ◀───────────────────────── "served", when both are committed
//!   timeout ─▶ the command is withdrawn ────▶ its reply if it was served meanwhile, otherwise nil
//! ```
//!
//! Clients are served directly after the unit that has made their key ready, in the order in which they began to wait.
//! The cost does not depend on the number of clients that go on waiting.
//!
//! A command that another node or the balancer has sent has an id, and runs [once](super::once). Several attempts of it
//! may wait; all get the reply of the first one that is served. If a client has left before the reply, only its own
//! node knows that no attempt follows, and puts the element of BLPOP, BRPOP, BZPOPMIN or BZPOPMAX back.
//!
//! A node of an earlier version, or one that has been silent, is not sent replies. It is notified ("ready"), and sends
//! the command again. In MULTI and in scripts these commands do not wait.

use std::time::Duration;

use crate::command::data::{Command, Many, Pop};

use crate::command::id::CommandId;
use crate::command::op::ValueType;
use crate::command::spec::CommandSpec;
use crate::command::stream_id::ReadFrom;
use crate::command::{parse, resolve, table};
use crate::engine::interpreter::Interpreter;
use crate::engine::keyspace::{DbKey, View};
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::blocked::{BlockedCommand, Interest, Location, Waiter};
use crate::node::clients::held::{FORWARDED, READ, REPEATED, Ticket, WAITED};
use crate::node::clients::transaction::Watcher;
use crate::node::context::{Attempt, Context, Flow};
use crate::node::peers::frames::{self, Response};
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::Entry;
use crate::store::types::{stream, stream_groups};
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::quote::split_line;
use crate::wire::reply::{self, Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::{hold, once};

/// No element is removed for a node that has been silent for longer. Nodes send their clocks every second.
const SILENCE_NANOS_MAX: Nanos = 1_200_000_000;
/// How long the command of a notified node is kept.
const NOTIFIED_NANOS_MAX: Nanos = 60_000_000_000;

/// The time in milliseconds that a command may wait (0: without end), its keys, and what it waits for.
fn awaited<'a>(many: &Many<'a>) -> Option<(u64, Vec<&'a [u8]>, Interest)> {
    Some(match *many {
        Many::PopFirst {
            keys,
            pop: Pop::List(_),
            timeout_ms,
            ..
        } => (timeout_ms?, keys.iter().collect(), Interest::List),
        Many::PopFirst {
            keys, timeout_ms, ..
        } => (timeout_ms?, keys.iter().collect(), Interest::SortedSet),
        Many::MoveElement {
            from, timeout_ms, ..
        } => (timeout_ms?, vec![from], Interest::List),
        Many::ReadStreams {
            keys, timeout_ms, ..
        } => (timeout_ms?, keys.iter().collect(), Interest::Entries),
        Many::ReadGroup(ref read) => (
            read.timeout_ms?,
            read.keys.iter().collect(),
            Interest::Group(read.group.into(), read.claim_ms),
        ),
        _ => return None,
    })
}

/// The time in milliseconds that a command may wait; 0: without end.
pub fn timeout_ms(command: &Command<'_>) -> Option<u64> {
    match command {
        Command::Many(many) => awaited(many).map(|(ms, ..)| ms),
        Command::One(_) => None,
    }
}

/// Whether a blocking command has a result, or an error, without waiting.
fn has_result(node: &Node, db: u8, many: &Many<'_>, keys: &[&[u8]]) -> bool {
    let entry = |key: &[u8]| node.engine.keyspace.lookup(db, key, node.engine.at_ms());
    match many {
        Many::ReadStreams { after, .. } => keys
            .iter()
            .zip(after)
            .any(|(key, after)| entry(key).is_some_and(|entry| stream::has_news(entry, *after))),
        Many::ReadGroup(read) => keys.iter().zip(&read.after).any(|(key, after)| {
            let has_result =
                |it| stream_groups::has_result(it, read.group, read.claim_ms, read.now_ms);
            after.is_some() || entry(key).is_none_or(has_result)
        }),
        _ => keys.iter().any(|key| entry(key).is_some()),
    }
}

/// Notes an XREADGROUP that waits if it must create its consumer, or update its time.
fn note_consumer(node: &mut Node, ticket: Ticket, many: &Many<'_>, args: Args<'_>) {
    let Many::ReadGroup(read) = many else {
        return;
    };
    let entry = |key| node.engine.keyspace.lookup(ticket.db, key, read.now_ms);
    let mut streams = read.keys.iter().filter_map(entry);
    if streams.any(|it| stream_groups::is_unseen(it, read.group, read.consumer, read.now_ms)) {
        let unseen = &mut node.waiting.blocked.unseen;
        unseen.push((ticket, OwnedArgs::copy(args)));
    }
}

/// The arguments of a command that waits. In XREAD, the present last ids replace `$` and `+`.
fn resolved(node: &Node, db: u8, many: &Many<'_>, args: Args<'_>) -> OwnedArgs {
    let Many::ReadStreams { keys, after, .. } = many else {
        return OwnedArgs::copy(args);
    };
    let mut resolved = OwnedArgs::copy(args.take(args.len() - after.len()));
    for (key, after) in keys.iter().zip(after) {
        let entry = node.engine.keyspace.lookup(db, key, node.engine.at_ms());
        let id = match *after {
            ReadFrom::After(id) => Some(id),
            from => entry.and_then(|entry| stream::start(entry, from)),
        };
        resolved.push(id.unwrap_or_default().to_string().as_bytes());
    }
    resolved
}

fn client(ctx: &Context<'_, '_, '_>) -> Watcher {
    Watcher {
        conn: ctx.conn,
        id: ctx.forwarded.map_or(0, |forwarded| forwarded.client),
    }
}

/// Ends the wait of the present client, and returns its earlier attempt of the present command.
pub fn remove_attempts(ctx: &mut Context<'_, '_, '_>) -> Option<Waiter> {
    let (client, id) = (client(ctx), ctx.request.id);
    let may_wait = ctx.forwarded.is_none_or(|forwarded| forwarded.client != 0);
    let queues = &mut ctx.node.waiting.blocked.queues;
    may_wait.then(|| queues.remove_attempts(client, id))?
}

/// Lets a command wait if it may and its keys have no elements. `None`: it is executed.
pub fn wait(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    many: &Many<'_>,
) -> Option<Flow> {
    let (timeout_ms, keys, interest) = awaited(many)?;
    let (db, shard) = (ctx.db, ctx.scope.only.unwrap_or(0));
    let earlier = remove_attempts(ctx);
    let has_result = has_result(ctx.node, db, many, &keys);
    if ctx.request.attempt == Attempt::Withdraw {
        ctx.reply.nil_array();
        return Some(Flow::Continue);
    }
    // An earlier attempt of XREAD has the ids that `$` stood for.
    let earlier = (interest == Interest::Entries)
        .then(|| once::note(ctx, shard).or(earlier.map(|earlier| earlier.args)))
        .flatten();
    if let Some(earlier) = earlier.as_ref().map(OwnedArgs::args)
        && let Some(Ok(command @ Command::Many(Many::ReadStreams { .. }))) =
            parse::data(spec, earlier, ctx.node.engine.time(), db)
        && matches!(&command, Command::Many(many) if self::has_result(ctx.node, db, many, &keys))
    {
        let (mut interpreter, reply) = ctx.interpreter();
        interpreter.execute(&command, reply);
        return Some(Flow::Continue);
    }
    if has_result {
        return None;
    }
    if ctx.is_in_session() {
        begin(ctx, spec, args, shard, timeout_ms);
    }
    let (ticket, flow) = match ctx.forwarded {
        Some(forwarded) => {
            answer::respond(ctx.node, ctx.conn, forwarded.id, Response::Waiting);
            let ticket = ctx.ticket(spec.id, shard);
            (
                Ticket {
                    number: forwarded.client,
                    flags: FORWARDED | WAITED,
                    ..ticket
                },
                Flow::Pending,
            )
        }
        None => {
            let command = ctx.node.waiting.blocked.commands.get_mut(&ctx.conn)?;
            command.location = Location::Here;
            (command.ticket(), Flow::Barrier)
        }
    };
    let args = earlier.unwrap_or_else(|| {
        let resolved = resolved(ctx.node, db, many, args);
        if resolve::reads_from_last(args) {
            once::keep_note(ctx, shard, resolved.args());
        }
        resolved
    });
    note_consumer(ctx.node, ticket, many, args.args());
    let keys = keys.into_iter().map(|key| (db, key.into())).collect();
    let term = (ctx.request.attempt == Attempt::Wait).then(|| ctx.node.engine.keyspace.term(shard));
    ctx.node.waiting.blocked.queues.add(Waiter {
        ticket,
        args,
        keys,
        interest,
        term,
    });
    ctx.node.update_recording();
    Some(flow)
}

/// Keeps the present command of a client of this node until it is answered.
pub fn begin(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    shard: u16,
    timeout_ms: u64,
) {
    ctx.count(spec.id);
    let (reply, conn) = (ctx.reserve_reply(spec.id), ctx.conn);
    let timer = (timeout_ms > 0).then(|| {
        ctx.net
            .call_later(Duration::from_millis(timeout_ms), move |cx| {
                end(cx.app, &mut cx.net, conn, None);
            })
    });
    ctx.node.waiting.blocked.arrivals += 1;
    let command = BlockedCommand {
        reply,
        arrival: ctx.node.waiting.blocked.arrivals,
        client: ctx.client().id,
        args: OwnedArgs::copy(args),
        db: ctx.db,
        shard,
        location: Location::Running,
        timer,
        id: ctx.request.id,
        may_be_served: ctx.request.is_repeated,
        is_repeated: ctx.request.is_repeated,
        is_ending: false,
        has_left: false,
        is_withdrawing: false,
        error: None,
    };
    ctx.node.waiting.blocked.commands.insert(conn, command);
}

/// Lets the command of a client end with nil or this error, unless it has been served. Returns false if there is none.
pub fn end(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    error: Option<&'static str>,
) -> bool {
    let blocked = &mut node.waiting.blocked;
    let Some(command) = blocked.commands.get_mut(&conn) else {
        return false;
    };
    (command.is_ending, command.error) = (true, command.error.or(error));
    let (ticket, location) = (command.ticket(), command.location);
    if location == Location::Here {
        blocked
            .queues
            .remove_attempts(Watcher { conn, id: 0 }, None);
        command.location = Location::Nowhere;
    }
    // Nil may depend on uncommitted writes, which have taken the last elements.
    let is_known =
        !command.may_be_served && !node.engine.keyspace.shard(ticket.shard).has_uncommitted();
    // The attempt of a client that has gone must not decide for its next one.
    let is_known = is_known || ticket.is_of_client() && net.is_disconnecting_of(conn);
    match location {
        Location::Running => {}
        Location::Here | Location::Nowhere if is_known => {
            answer::answer(
                node,
                net,
                &ticket,
                1,
                &reply::encoded_nil_array(ticket.format),
                Vec::new(),
            );
        }
        Location::Here | Location::Nowhere | Location::On(_) => blocked.due.push(conn),
    }
    true
}

/// Whether a client waits for an element. Its input is read meanwhile: only that shows that it has left.
pub fn is_waiting(node: &Node, conn: ConnId) -> bool {
    let command = node.waiting.blocked.commands.get(&conn);
    command.is_some_and(|it| matches!(it.location, Location::Here | Location::On(_)))
}

/// The element that a client of this node was to get is not removed after all, unless the outcome `is_unknown`.
pub fn wait_again(node: &mut Node, conn: ConnId, is_unknown: bool) {
    let blocked = &mut node.waiting.blocked;
    if let Some(command) = blocked.commands.get_mut(&conn) {
        command.location = Location::Nowhere;
        command.may_be_served |= is_unknown;
        blocked.due.push(conn);
    }
}

/// Serves the clients of all keys that may have elements now.
pub fn serve(node: &mut Node, net: &mut Net<'_, Node>) {
    for (ticket, args) in std::mem::take(&mut node.waiting.blocked.unseen) {
        touch_consumer(node, net, &ticket, args.args());
    }
    while let Some((key, interests)) = node.waiting.blocked.queues.take_ready() {
        let shard = node.engine.keyspace.shard_of(&key.1);
        // The keys are checked again at the next tick.
        if !can_write(node, shard) || node.waiting.pause.is_some() {
            continue;
        }
        for interest in interests {
            let mut after = 0;
            while is_ready(node, &key, &interest)
                && let Some((number, waiter)) =
                    node.waiting.blocked.queues.next(&key, &interest, after)
            {
                after = number;
                if interest != Interest::Entries || has_entries(node, waiter, &key) {
                    serve_waiter(node, net, number);
                }
            }
        }
    }
    while let Some((number, waiter)) = node.waiting.blocked.queues.take_decided() {
        let Ticket { shard, id, .. } = waiter.ticket;
        if node.engine.keyspace.can_execute(shard)
            && id.is_some_and(|id| once::is_decided(node, shard, id))
        {
            serve_waiter(node, net, number);
        }
    }
}

/// Whether a unit that no client has just sent may write to a shard.
pub(super) fn can_write(node: &Node, shard: u16) -> bool {
    node.lifecycle.stopping.accepts_writes()
        && !node.is_transferring(shard)
        && node.engine.keyspace.can_execute(shard)
}

/// Records the consumer of an XREADGROUP that waits.
fn touch_consumer(node: &mut Node, net: &mut Net<'_, Node>, ticket: &Ticket, args: Args<'_>) {
    let parsed = parse::data(
        table::spec(ticket.command),
        args,
        node.engine.time(),
        ticket.db,
    );
    if let Some(Ok(Command::Many(Many::ReadGroup(read)))) = parsed
        && can_write(node, ticket.shard)
    {
        write_unanswered(node, net, ticket, |interpreter, _| {
            interpreter.touch_consumer(&read);
        });
    }
}

fn lookup<'n>(node: &'n Node, (db, key): &DbKey, kind: ValueType) -> Option<Entry<'n>> {
    let entry = node.engine.keyspace.lookup(*db, key, node.engine.at_ms());
    entry.filter(|entry| entry.encoding.value_type() == kind)
}

/// Whether the next client with this interest in a key may get a reply. XREADGROUP fails if its stream is gone.
fn is_ready(node: &Node, key: &DbKey, interest: &Interest) -> bool {
    match interest {
        Interest::List => lookup(node, key, ValueType::List).is_some(),
        Interest::SortedSet => lookup(node, key, ValueType::SortedSet).is_some(),
        Interest::Entries => lookup(node, key, ValueType::Stream).is_some(),
        Interest::Group(group, claim_ms) => lookup(node, key, ValueType::Stream)
            .is_none_or(|it| stream_groups::has_result(it, group, *claim_ms, node.engine.at_ms())),
    }
}

fn parsed<'w>(node: &Node, waiter: &'w Waiter) -> Option<Command<'w>> {
    let spec = table::spec(waiter.ticket.command);
    parse::data(
        spec,
        waiter.args.args(),
        node.engine.time(),
        waiter.ticket.db,
    )?
    .ok()
}

/// Whether a stream has entries that a client of XREAD does not know.
fn has_entries(node: &Node, waiter: &Waiter, key: &DbKey) -> bool {
    let (Some(Command::Many(Many::ReadStreams { keys, after, .. })), Some(entry)) =
        (parsed(node, waiter), lookup(node, key, ValueType::Stream))
    else {
        return false;
    };
    let mut streams = keys.iter().zip(after);
    streams.any(|(name, after)| *name == *key.1 && stream::has_news(entry, after))
}

/// Whether a reply would reach the node of a client, which still waits here.
fn can_answer(node: &Node, now: Nanos, waiter: &Waiter) -> bool {
    let link = node.clients.get(waiter.ticket.conn);
    let is_active =
        link.is_some_and(|link| now.saturating_sub(link.connection.active) < SILENCE_NANOS_MAX);
    is_active && waiter.term == Some(node.engine.keyspace.term(waiter.ticket.shard))
}

/// Lets the node of a client send its command again.
fn notify(node: &mut Node, now: Nanos, waiter: Waiter) {
    answer::respond(
        node,
        waiter.ticket.conn,
        waiter.ticket.number,
        Response::Ready,
    );
    node.waiting.blocked.queues.keep_notified(waiter, now);
}

/// Executes the command of a waiting client as a unit of its own.
fn serve_waiter(node: &mut Node, net: &mut Net<'_, Node>, number: u64) {
    let Some(waiter) = node.waiting.blocked.queues.take(number) else {
        return;
    };
    let ticket = waiter.ticket;
    if ticket.has(FORWARDED) && !can_answer(node, net.now(), &waiter) {
        return notify(node, net.now(), waiter);
    }
    if net.is_disconnecting_of(ticket.conn) && end(node, net, ticket.conn, None) {
        return;
    }
    let Some(mut command) = parsed(node, &waiter) else {
        return;
    };
    // One unit may have filled several of its keys, and others may have another type meanwhile.
    if let Command::Many(Many::PopFirst { keys, .. }) = &mut command {
        let first = (keys.iter())
            .position(|name| is_ready(node, &(ticket.db, name.into()), &waiter.interest));
        *keys = keys.skip(first.unwrap_or(0)).take(1);
    }
    if let Some(command) = node.waiting.blocked.commands.get_mut(&ticket.conn) {
        command.location = Location::Running;
    }
    let mut out = Vec::new();
    let mut ctx = Context::resumed(node, net, &mut out, ticket);
    let mut running = hold::begin(
        &mut ctx,
        ticket.command,
        Some(ticket.shard),
        View::Latest,
        false,
    );
    running.flags = if command.is_write() { 0 } else { READ };
    if once::repeat_reply(&mut ctx, ticket.shard) {
        running.flags |= REPEATED;
    } else {
        let (mut interpreter, reply) = ctx.interpreter();
        interpreter.execute(&command, reply);
    }
    hold::end(&mut ctx, &running);
    if !ctx.is_held {
        answer::answer(node, net, &ticket, 1, &out, Vec::new());
    }
}

/// At every tick: ends the commands of clients that are being disconnected, notifies the nodes of clients that began to
/// wait in another term, and checks all keys.
pub fn tick(node: &mut Node, net: &mut Net<'_, Node>) {
    let (now, commands) = (net.now(), node.waiting.blocked.commands.iter());
    let leaving = commands.filter(|(conn, it)| !it.is_ending && net.is_disconnecting_of(**conn));
    for conn in leaving.map(|(&conn, _)| conn).collect::<Vec<_>>() {
        end(node, net, conn, None);
    }
    let (keyspace, blocked) = (&node.engine.keyspace, &mut node.waiting.blocked);
    blocked.queues.on_all_changed();
    blocked
        .queues
        .forget_notified(now.saturating_sub(NOTIFIED_NANOS_MAX));
    let is_stale = |waiter: &Waiter| {
        waiter.ticket.has(FORWARDED)
            && waiter
                .term
                .is_some_and(|term| term != keyspace.term(waiter.ticket.shard))
    };
    for number in blocked.queues.select(is_stale) {
        let waiter = node.waiting.blocked.queues.take(number);
        waiter
            .into_iter()
            .for_each(|waiter| notify(node, now, waiter));
    }
    node.update_recording();
}

/// The words of a reply that is an array of strings and numbers.
fn words(format: ReplyFormat, reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    if format == ReplyFormat::Line {
        let (mut text, mut ranges) = (Vec::new(), Vec::new());
        split_line(
            reply.strip_prefix(b"*")?.trim_ascii_end(),
            &mut text,
            &mut ranges,
        )
        .ok()?;
        return Some(
            ranges
                .into_iter()
                .skip(1)
                .map(|range| text[range].to_vec())
                .collect(),
        );
    }
    let mut decoder = Decoder::new(Limits::default());
    decoder.feed(reply);
    let Ok(Some(Value::Array(values))) = decoder.next_value() else {
        return None;
    };
    let text = |value| match value {
        Value::Bulk(text) | Value::Double(text) => Some(text),
        _ => None,
    };
    values.into_iter().map(text).collect()
}

/// Whether the element that a command has removed can be put back.
pub fn has_inverse(command: CommandId) -> bool {
    use CommandId::{Blpop, Brpop, Bzpopmax, Bzpopmin};
    matches!(command, Blpop | Brpop | Bzpopmin | Bzpopmax)
}

/// The command that puts back what a command has removed, according to its reply. `None`: it has removed nothing, or
/// several elements.
pub fn inverse(command: CommandId, format: ReplyFormat, reply: &[u8]) -> Option<OwnedArgs> {
    match (command, &words(format, reply)?[..]) {
        (CommandId::Blpop, [key, element]) => Some(frames::command(&[b"LPUSH", key, element])),
        (CommandId::Brpop, [key, element]) => Some(frames::command(&[b"RPUSH", key, element])),
        (CommandId::Bzpopmin | CommandId::Bzpopmax, [key, member, score]) => {
            Some(frames::command(&[b"ZADD", key, b"NX", score, member]))
        }
        _ => None,
    }
}

/// A client of this node has left before this reply: the element is put back.
pub fn put_back(node: &mut Node, net: &mut Net<'_, Node>, ticket: &Ticket, reply: &[u8]) {
    let can_write = node.engine.keyspace.can_execute(ticket.shard)
        && !node.engine.keyspace.is_transferring(ticket.shard);
    let Some(args) = inverse(ticket.command, ticket.format, reply).filter(|_| can_write) else {
        return;
    };
    let (args, time) = (args.args(), node.engine.time());
    let Some(Ok(command)) =
        resolve::command(args).and_then(|spec| parse::data(spec, args, time, ticket.db))
    else {
        return;
    };
    write_unanswered(node, net, ticket, |interpreter, reply| {
        interpreter.execute(&command, reply);
    });
}

/// Runs a unit for the command of a ticket, whose reply no client receives.
fn write_unanswered(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    ticket: &Ticket,
    write: impl FnOnce(&mut Interpreter<'_>, &mut Reply<'_>),
) {
    let mut unread = Vec::new();
    let mut ctx = Context::resumed(
        node,
        net,
        &mut unread,
        Ticket {
            conn: ConnId::NONE,
            flags: 0,
            id: None,
            ..*ticket
        },
    );
    let running = hold::begin(
        &mut ctx,
        ticket.command,
        Some(ticket.shard),
        View::Latest,
        false,
    );
    let (mut interpreter, reply) = ctx.interpreter();
    write(&mut interpreter, reply);
    hold::end(&mut ctx, &running);
}
