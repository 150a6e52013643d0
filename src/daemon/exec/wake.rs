//! Blocked clients whose keys have elements run again, each as a unit of its own with the ordinary steps.
//!
//! They are served directly after the unit that has made their key ready, in the order in which they began to wait. The
//! cost does not depend on the number of clients that go on waiting.

use super::{admit, blocking, once, stages};
use crate::command::data::{Command, Many};
use crate::command::op::ValueType;
use crate::command::{parse, resolve, table};
use crate::engine::keyspace::DbKey;
use crate::node::clients::answer;
use crate::node::clients::blocked::{Ending, Interest, Serving, State, Waiter};
use crate::node::clients::client::Clients;
use crate::node::clients::ticket::Ticket;
use crate::node::peers::Cluster;
use crate::node::peers::frames::Response;
use crate::node::{Engine, Node, Waiting};
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::stored_key::StoredKey;
use crate::store::types::{stream, stream_groups};
use crate::wire::request::Args;

use super::command::{Handle, Step};
use super::run::{self, Place};
use super::unit::Unit;
use crate::features::loans::access;

/// No element is removed for a node that has been silent for longer. Nodes send their clocks every second.
const SILENCE_NANOS_MAX: Nanos = 1_200_000_000;
/// How long the command of a notified node is kept.
const NOTIFIED_NANOS_MAX: Nanos = 60_000_000_000;
/// The clients that are served at once take this part of the spare memory, or at least so many bytes. One element may
/// be copied for thousands of them, and again after the commit. The next tick serves the others.
const REPLIES_DIVISOR: isize = 8;
const REPLIES_BYTES_MIN: isize = 1 << 20;

/// Serves the clients of all keys that may have elements now.
pub fn serve(node: &mut Node, net: &mut Net<'_, Node>, handle: Handle) {
    for (ticket, args) in std::mem::take(&mut node.waiting.blocked.unseen) {
        touch_consumer(node, net, &ticket, args.args());
    }
    let spare = node.memory.account.spare();
    let spare_min = spare - (spare / REPLIES_DIVISOR).max(REPLIES_BYTES_MIN);
    while let Some((key, interests)) = node.waiting.blocked.queues.take_ready() {
        let shard = node.engine.keyspace.shard_of(&key.1);
        // The keys are checked again at the next tick.
        if !blocking::can_write(node, shard) || node.waiting.pause.is_some() {
            continue;
        }
        for interest in interests {
            let mut after = 0;
            // A stream with many readers must not keep those of other streams waiting.
            let reads_entries = matches!(interest, Interest::Entries | Interest::Group(..));
            let has_memory = |node: &Node, after: u64| {
                node.memory.account.spare() >= spare_min || reads_entries && after == 0
            };
            while is_ready(&node.engine, &key, &interest)
                && has_memory(node, after)
                && let Some((number, waiter)) =
                    node.waiting.blocked.queues.next(&key, &interest, after)
            {
                after = number;
                let Ticket { command, shard, .. } = waiter.ticket;
                // A client that borrows takes the element later, which makes the key ready for the next one.
                let is_last = matches!(waiter.serving, Serving::Borrowing(_))
                    && interest != Interest::Entries;
                if access::is_locked(
                    &node.engine,
                    shard,
                    table::spec(command),
                    waiter.args.args(),
                ) {
                    node.loans.note_unserved();
                } else if interest != Interest::Entries
                    || waiter
                        .command(node.engine.time())
                        .is_some_and(|it| has_entries(&node.engine, &it, &key))
                {
                    serve_waiter(node, net, number, handle);
                }
                if is_last {
                    break;
                }
            }
        }
    }
    while let Some((number, waiter)) = node.waiting.blocked.queues.take_decided() {
        let Ticket { shard, id, .. } = waiter.ticket;
        if node.engine.keyspace.can_execute(shard)
            && id.is_some_and(|id| once::is_decided(node, shard, id))
        {
            serve_waiter(node, net, number, handle);
        }
    }
}

/// Records the consumer of an XREADGROUP that waits.
fn touch_consumer(node: &mut Node, net: &mut Net<'_, Node>, ticket: &Ticket, args: Args<'_>) {
    let Ticket {
        command, db, shard, ..
    } = *ticket;
    let parsed = parse::data(table::spec(command), args, node.engine.time(), db);
    if let Some(Ok(Command::Many(Many::ReadGroup(read)))) = parsed
        && blocking::can_write(node, shard)
        && !access::is_locked(&node.engine, shard, table::spec(command), args)
    {
        run::resume(node, net, Ticket::of_node(command, db, shard), |ctx| {
            run::effect(ctx, command, shard, |ctx| {
                ctx.interpreter().0.touch_consumer(&read);
            })
        });
    }
}

fn lookup<'n>(engine: &'n Engine, (db, key): &DbKey, kind: ValueType) -> Option<StoredKey<'n>> {
    let stored = engine.keyspace.lookup(*db, key, engine.at_ms());
    stored.filter(|it| it.value_type() == kind)
}

/// Whether the next client with this interest in a key may get a reply. XREADGROUP fails if its stream is gone.
fn is_ready(engine: &Engine, key: &DbKey, interest: &Interest) -> bool {
    match interest {
        Interest::List => lookup(engine, key, ValueType::List).is_some(),
        Interest::SortedSet => lookup(engine, key, ValueType::SortedSet).is_some(),
        Interest::Entries => lookup(engine, key, ValueType::Stream).is_some(),
        Interest::Group(group, claim_ms) => {
            lookup(engine, key, ValueType::Stream).is_none_or(|it| {
                stream_groups::has_result(it.read(), group, *claim_ms, engine.at_ms())
            })
        }
    }
}

/// Whether a stream has entries that a client of XREAD does not know.
fn has_entries(engine: &Engine, command: &Command<'_>, key: &DbKey) -> bool {
    let (Command::Many(Many::ReadStreams { keys, after, .. }), Some(stored)) =
        (command, lookup(engine, key, ValueType::Stream))
    else {
        return false;
    };
    let mut streams = keys.iter().zip(after);
    streams.any(|(name, after)| *name == *key.1 && stream::has_news(stored.read(), *after))
}

fn parse_blocking<'a>(engine: &Engine, db: u8, args: Args<'a>) -> Option<Command<'a>> {
    let spec = resolve::command(args).filter(|spec| spec.takes(args.len()))?;
    parse::data(spec, args, engine.time(), db)?.ok()
}

/// The keys in this shard of which one must exist before a blocking command gets a reply. Empty: that is not necessary.
pub(crate) fn needed_keys(engine: &Engine, shard: u16, db: u8, args: Args<'_>) -> Vec<Box<[u8]>> {
    match parse_blocking(engine, db, args) {
        // It fails when its stream is deleted.
        Some(Command::Many(Many::ReadGroup(_)) | Command::One(_)) | None => Vec::new(),
        Some(Command::Many(many)) => {
            let keys = blocking::awaited(&many).into_iter().flat_map(|it| it.1);
            keys.filter(|key| engine.owners().of_key(key) == shard)
                .map(Into::into)
                .collect()
        }
    }
}

/// Whether a blocking command would get a reply from one of its keys in this shard that is not lent.
pub(crate) fn can_serve(engine: &Engine, shard: u16, db: u8, args: Args<'_>) -> bool {
    let Some(command @ Command::Many(many)) = &parse_blocking(engine, db, args) else {
        return false;
    };
    let keyspace = &engine.keyspace;
    blocking::awaited(many).is_some_and(|(_, keys, interest)| {
        let free = keys.into_iter().filter(|key| {
            keyspace.shard_of(key) == shard && !keyspace.ledger(shard).latest().is_locked(key)
        });
        free.map(|key| (db, key.into())).any(|key| {
            is_ready(engine, &key, &interest)
                && (interest != Interest::Entries || has_entries(engine, command, &key))
        })
    })
}

/// Whether the command of a client may be executed now.
fn may_serve(engine: &Engine, clients: &Clients, now: Nanos, waiter: &Waiter) -> bool {
    match waiter.serving {
        Serving::Always => true,
        Serving::InTerm(term) => {
            let link = clients.get(waiter.ticket.conn);
            link.is_some_and(|link| now.saturating_sub(link.connection.active) < SILENCE_NANOS_MAX)
                && term == engine.keyspace.term(waiter.ticket.shard)
        }
        Serving::Borrowing(_) => false,
    }
}

/// Lets the node of a client send its command again.
pub(crate) fn notify(waiting: &mut Waiting, cluster: &mut Cluster, now: Nanos, waiter: Waiter) {
    answer::respond(
        cluster,
        waiter.ticket.conn,
        waiter.ticket.number,
        Response::Ready,
    );
    waiting.blocked.queues.keep_notified(waiter, now);
}

/// Runs the command of a waiting client.
fn serve_waiter(node: &mut Node, net: &mut Net<'_, Node>, number: u64, handle: Handle) {
    let Some(waiter) = node.waiting.blocked.queues.take(number) else {
        return;
    };
    let ticket = waiter.ticket;
    if !may_serve(&node.engine, &node.clients, net.now(), &waiter) {
        return notify(&mut node.waiting, &mut node.cluster, net.now(), waiter);
    }
    if net.is_disconnecting_of(ticket.conn) && blocking::end(node, net, ticket.conn, Ending::Left) {
        return;
    }
    let Some(mut command) = waiter.command(node.engine.time()) else {
        return;
    };
    // One unit may have filled several of its keys, and others may have another type meanwhile.
    if let Command::Many(Many::PopFirst { keys, .. }) = &mut command {
        let first = (keys.iter())
            .position(|name| is_ready(&node.engine, &(ticket.db, name.into()), &waiter.interest));
        *keys = keys.skip(first.unwrap_or(0)).take(1);
    }
    if let Some(command) = node.waiting.blocked.commands.get_mut(&ticket.conn) {
        debug_assert_eq!(command.state, State::Here);
        command.enter(State::Running);
    }
    let step = Step::Data(Ok(command));
    let mut unit = Unit::command(table::spec(ticket.command), waiter.args.args(), &step);
    unit.needs.is_due = true;
    let flow = run::resume(node, net, ticket, |ctx| {
        (ctx.request.client, ctx.request.guard) = (waiter.client.id, waiter.guard);
        if let Some(flow) = admit::wait(ctx, ticket.shard, unit.needs) {
            return flow;
        }
        let result = unit.execute(ctx, Place::Leader(ticket.shard), handle);
        result.unwrap_or_else(|missing| stages::park(ctx, missing))
    });
    debug_assert!(
        !flow.is_retried(),
        "a leader that can execute admits a unit that is due"
    );
}

/// At every tick: ends the commands of clients that are being disconnected, runs those again that had to wait for
/// admission, notifies the nodes of clients that began to wait in another term, and checks all keys.
pub fn tick(node: &mut Node, net: &mut Net<'_, Node>) {
    let (now, commands) = (net.now(), node.waiting.blocked.commands.iter());
    let leaving =
        commands.filter(|(conn, it)| it.ending.is_none() && net.is_disconnecting_of(**conn));
    for conn in leaving.map(|(&conn, _)| conn).collect::<Vec<ConnId>>() {
        blocking::end(node, net, conn, Ending::Left);
    }
    let (keyspace, blocked) = (&node.engine.keyspace, &mut node.waiting.blocked);
    let due = blocked
        .commands
        .iter()
        .filter(|(_, it)| it.state == State::Due);
    blocked.due.extend(due.map(|(&conn, _)| conn));
    blocked.queues.on_all_changed();
    blocked
        .queues
        .forget_notified(now.saturating_sub(NOTIFIED_NANOS_MAX));
    let is_stale = |it: &Waiter| match it.serving {
        Serving::InTerm(term) | Serving::Borrowing(term) => term != keyspace.term(it.ticket.shard),
        Serving::Always => false,
    };
    for number in blocked.queues.select(is_stale) {
        let waiter = node.waiting.blocked.queues.take(number);
        waiter
            .into_iter()
            .for_each(|waiter| notify(&mut node.waiting, &mut node.cluster, now, waiter));
    }
    node.update_recording();
}

/// Keys have moved: the clients that wait for them in their former shard send their commands again.
pub fn on_moved(node: &mut Node, now: Nanos) {
    let has_moved = |it: &Waiter| {
        let reach = || {
            node.engine
                .owners()
                .of_command(table::spec(it.ticket.command), it.args.args())
        };
        !matches!(it.serving, Serving::Borrowing(_)) && !reach().is_within(it.ticket.shard)
    };
    for number in node.waiting.blocked.queues.select(has_moved) {
        let blocked = &mut node.waiting.blocked;
        let Some(waiter) = blocked.queues.take(number) else {
            continue;
        };
        match blocked.commands.get_mut(&waiter.ticket.conn) {
            Some(command) => {
                command.on_dequeued();
                command.args = waiter.args;
                blocked.due.push(waiter.ticket.conn);
            }
            None => notify(&mut node.waiting, &mut node.cluster, now, waiter),
        }
    }
}

/// Serves the blocked clients that have met a lock before.
pub fn serve_unlocked(node: &mut Node, net: &mut Net<'_, Node>, handle: Handle) {
    if node.loans.take_unserved() {
        node.waiting.blocked.queues.on_all_changed();
        serve(node, net, handle);
    }
}
