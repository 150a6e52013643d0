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
//! A command without an element is parked: on its client's node as a [`BlockedCommand`], on the leader as a [`Waiter`].
//! [`wake`](super::wake) runs it again.
//!
//! A command that another node or the balancer has sent has an id, and runs [once](super::once). Several attempts of it
//! may wait; all get the reply of the first one that is served. If a client has left before the reply, only its own
//! node or the balancer knows that no attempt follows, and puts popped elements back.
//!
//! A node that has been silent is not sent replies. It is notified ("ready"), and sends the command again.
//! In MULTI and in scripts these commands do not wait.

use std::time::Duration;

use crate::command::data::{Command, Many, Pop};
use crate::command::spec::CommandSpec;
use crate::command::stream_id::ReadFrom;
use crate::command::{parse, resolve};
use crate::engine::keyspace::View;
use crate::exec::sizes::Limits;
use crate::node::clients::answer;
use crate::node::clients::blocked::{BlockedCommand, Ending, Interest, Serving, State, Waiter};
use crate::node::clients::client::Client;
use crate::node::clients::ticket::{BLOCKING, Origin, Ticket};
use crate::node::context::{Context, Flow};
use crate::node::peers::frames::Response;
use crate::node::peers::messages::Attempt;
use crate::node::{Engine, Node, Waiting};
use crate::order::outcome::Outcome;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::stored_key::StoredKey;
use crate::store::types::{stream, stream_groups};
use crate::wire::request::{Args, OwnedArgs};
use crate::wire::{opening, reply};

use super::once;

/// A client that closes its side so soon after a command still reads the reply, as `nc -N` does. Later, it has left.
const HALF_CLOSE_NANOS_MAX: Nanos = 1_000_000_000;

/// The time in milliseconds that a command may wait (0: without end), its keys, and what it waits for.
pub(super) fn awaited<'a>(many: &Many<'a>) -> Option<(u64, Vec<&'a [u8]>, Interest)> {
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
fn has_result(engine: &Engine, db: u8, many: &Many<'_>, keys: &[&[u8]]) -> bool {
    let keyspace = &engine.keyspace;
    let stored = |key: &[u8]| keyspace.outline(db, key, engine.at_ms());
    let entry = |key: &[u8]| stored(key).map(StoredKey::read);
    match many {
        Many::ReadStreams { after, .. } => keys
            .iter()
            .zip(after)
            .any(|(key, after)| entry(key).is_some_and(|entry| stream::has_news(entry, *after))),
        Many::ReadGroup(read) => keys.iter().zip(&read.after).any(|(key, after)| {
            let has_result =
                |it| stream_groups::has_result(it, read.group, read.claim_ms, read.now_ms);
            after.is_some()
                || (keyspace.remote_group(db, key, read))
                    .map_or_else(|| entry(key).is_none_or(has_result), |it| it.has_result)
        }),
        _ => keys.iter().any(|key| stored(key).is_some()),
    }
}

/// Notes an XREADGROUP that waits if it must create its consumer, or update its time.
fn note_consumer(
    engine: &Engine,
    waiting: &mut Waiting,
    ticket: Ticket,
    many: &Many<'_>,
    args: Args<'_>,
) {
    let Many::ReadGroup(read) = many else {
        return;
    };
    let stored = |key| engine.keyspace.lookup(ticket.db, key, read.now_ms);
    let mut streams = read.keys.iter().filter_map(stored).map(StoredKey::read);
    if streams.any(|it| stream_groups::is_unseen(it, read.group, read.consumer, read.now_ms)) {
        let unseen = &mut waiting.blocked.unseen;
        unseen.push((ticket, OwnedArgs::copy(args)));
    }
}

/// The arguments of a command that waits. In XREAD, the last ids in this view replace `$` and `+`.
fn resolved(
    ctx: &mut Context<'_, '_, '_>,
    view: View,
    many: &Many<'_>,
    args: Args<'_>,
) -> OwnedArgs {
    let Many::ReadStreams { keys, after, .. } = many else {
        return OwnedArgs::copy(args);
    };
    let (mut interpreter, _) = ctx.interpreter();
    interpreter.scope.view = view;
    let mut resolved = OwnedArgs::copy(args.take(args.len() - after.len()));
    for (key, after) in keys.iter().zip(after) {
        let id = match *after {
            ReadFrom::After(id) => Some(id),
            from => interpreter.stream_start(key, from),
        };
        resolved.push(id.unwrap_or_default().to_string().as_bytes());
    }
    resolved
}

/// Lets the present client's XREAD keep the ids that `$` stands for, so that it misses no entry on a later leader. That
/// one may lack the uncommitted entries, and give their ids to others. The client's own entries are not new to it.
fn keep_ids(ctx: &mut Context<'_, '_, '_>, many: &Many<'_>, args: Args<'_>) {
    let view = match ctx.request.follows_write {
        true => View::Latest,
        false => View::Committed,
    };
    let args = resolved(ctx, view, many, args);
    if let Some(command) = ctx.node.waiting.blocked.commands.get_mut(&ctx.conn) {
        command.args = args;
    }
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
    let earlier = ctx.remove_attempts();
    let has_result = has_result(&ctx.node.engine, db, many, &keys);
    if ctx.request.attempt == Attempt::Withdraw {
        ctx.reply.nil_array();
        return Some(Flow::Continue);
    }
    let earlier = (interest == Interest::Entries)
        .then(|| earlier_args(ctx, shard, earlier))
        .flatten();
    if (earlier.as_ref()).is_some_and(|it| read_as_earlier(ctx, spec, it.args(), &keys)) {
        return Some(Flow::Continue);
    }
    if has_result {
        return None;
    }
    if lacks_answer_to_wait(ctx, many) {
        return Some(Flow::Continue);
    }
    if let Some(text) = Limits::of(ctx.node).waiting_error(&keys) {
        return Some(ctx.error(text));
    }
    let mut ticket = park(ctx, spec, args, shard, timeout_ms);
    if ticket.origin == Origin::Peer {
        answer::respond(
            &mut ctx.node.cluster,
            ctx.conn,
            ticket.number,
            Response::Waiting,
        );
        (ticket.origin, ticket.number) = (Origin::BlockedPeer, ctx.request.client);
    }
    let term = ctx.node.engine.keyspace.term(shard);
    let serving = match ctx.node.waiting.blocked.commands.get_mut(&ctx.conn) {
        Some(command) => {
            command.enter(State::Here);
            Serving::Always
        }
        None if ctx.node.engine.keyspace.borrowed().is_some() => Serving::Borrowing(term),
        None => Serving::InTerm(term),
    };
    if serving == Serving::Always && earlier.is_none() && resolve::reads_from_last(args) {
        keep_ids(ctx, many, args);
    }
    let args = earlier.unwrap_or_else(|| {
        let resolved = resolved(ctx, View::Latest, many, args);
        if resolve::reads_from_last(args) {
            once::keep_note(ctx, shard, resolved.args());
        }
        resolved
    });
    let keys = keys.into_iter().map(|key| (db, key.into())).collect();
    let (client, guard) = (ctx.watcher(), ctx.request.guard);
    enqueue(
        ctx,
        many,
        Waiter {
            client,
            ticket,
            guard,
            args,
            keys,
            interest,
            serving,
        },
    );
    Some(Flow::Barrier)
}

/// The arguments of an earlier attempt of XREAD, which have the ids that `$` stood for.
fn earlier_args(
    ctx: &mut Context<'_, '_, '_>,
    shard: u16,
    waiter: Option<Waiter>,
) -> Option<OwnedArgs> {
    let of_last_run = ctx
        .progress
        .as_mut()
        .and_then(|it| it.remote.earlier.take());
    once::note(ctx, shard)
        .or(waiter.map(|it| it.args))
        .or(of_last_run)
}

/// Executes XREAD with those arguments if it has a result. Returns whether it has.
fn read_as_earlier(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    keys: &[&[u8]],
) -> bool {
    let parsed = parse::data(spec, args, ctx.node.engine.time(), ctx.db);
    let Some(Ok(command @ Command::Many(many @ Many::ReadStreams { .. }))) = &parsed else {
        return false;
    };
    if !has_result(&ctx.node.engine, ctx.db, many, keys) {
        return false;
    }
    let (mut interpreter, reply) = ctx.interpreter();
    interpreter.execute(command, reply);
    // The unit may run again for the entries of remote keys.
    if let Some(progress) = &mut ctx.progress {
        progress.remote.earlier = Some(OwnedArgs::copy(args));
    }
    true
}

/// Records the consumer of an XREADGROUP that is about to wait, if it has borrowed its streams: only now does it have
/// them. Returns true if the unit has to run again for that.
fn lacks_answer_to_wait(ctx: &mut Context<'_, '_, '_>, many: &Many<'_>) -> bool {
    if let (Many::ReadGroup(read), Some(_)) = (many, ctx.node.engine.keyspace.borrowed()) {
        ctx.interpreter().0.touch_consumer(read);
    }
    ctx.run.is_in_vain(&ctx.node.engine.keyspace)
}

/// Adds the present client to the queues of its keys.
fn enqueue(ctx: &mut Context<'_, '_, '_>, many: &Many<'_>, waiter: Waiter) {
    if let Serving::Borrowing(_) = waiter.serving {
        for (lender, remote) in waiter.by_lender(ctx.node.engine.keyspace.owners()) {
            ctx.node.loans.await_element(lender, remote);
        }
    } else {
        note_consumer(
            &ctx.node.engine,
            &mut ctx.node.waiting,
            waiter.ticket,
            many,
            waiter.args.args(),
        );
    }
    ctx.node.waiting.blocked.queues.add(waiter);
    ctx.node.update_recording();
    on_waiting(ctx.node, ctx.net, ctx.conn);
}

/// Returns the place of the reply to the present command. That of a client of this node is kept until it is answered.
pub fn park(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    shard: u16,
    timeout_ms: u64,
) -> Ticket {
    let (mut ticket, conn) = (ctx.reserve_reply(spec.id, shard), ctx.conn);
    if ticket.origin != Origin::Client {
        return ticket;
    }
    (ticket.origin, ticket.flags) = (Origin::Blocked, ticket.flags | BLOCKING);
    let timer = (timeout_ms > 0).then(|| {
        ctx.net
            .call_later(Duration::from_millis(timeout_ms), move |cx| {
                end(cx.app, &mut cx.net, conn, Ending::Timeout);
            })
    });
    ctx.node.waiting.blocked.arrivals += 1;
    let command = BlockedCommand {
        ticket,
        client: ctx.request.client,
        arrival: ctx.node.waiting.blocked.arrivals,
        since: ctx.net.now(),
        args: OwnedArgs::copy(args),
        state: State::New,
        ending: None,
        timer,
        is_repeated: ctx.request.is_repeated,
        may_be_served: ctx.request.is_repeated,
        is_last: false,
    };
    let earlier = ctx.node.waiting.blocked.commands.insert(conn, command);
    debug_assert!(earlier.is_none(), "a client has one blocked command");
    ticket
}

/// Ends the wait of a client, unless it has been served. Returns false if it has no blocked command.
pub fn end(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId, ending: Ending) -> bool {
    let blocked = &mut node.waiting.blocked;
    let Some(command) = blocked.commands.get_mut(&conn) else {
        return false;
    };
    if command.ending.is_none_or(|it| it == Ending::Timeout) || ending == Ending::Left {
        command.ending = Some(ending);
    }
    if let Some(client) = node
        .clients
        .get_mut(conn)
        .filter(|_| ending == Ending::Left)
    {
        client.pending.drops_input = true;
    }
    if command.state == State::Here {
        blocked.queues.remove_attempts(command.watcher(), None);
        command.on_dequeued();
    }
    if !command.state.is_running() {
        let ticket = command.ticket;
        // Nil may depend on uncommitted writes, which have taken the last elements.
        let is_known =
            !command.may_be_served && !node.engine.keyspace.shard(ticket.shard).has_uncommitted();
        match command.state == State::Due && (is_known || is_given_up(command, net)) {
            true => answer::answer(
                node,
                net,
                &ticket,
                1,
                (Outcome::Executed, &reply::encoded_nil_array(ticket.format)),
                Vec::new(),
            ),
            false => blocked.due.push(conn),
        }
    }
    true
}

/// Whether the client of a command has gone, and may have sent it to another node. No further attempt is made: it
/// would decide for that one, and might overtake the requests that the client repeats before it.
pub fn is_given_up(command: &BlockedCommand, net: &Net<'_, Node>) -> bool {
    command.ticket.is_of_client()
        && (command.ending == Some(Ending::Left) || net.is_disconnecting_of(command.ticket.conn))
}

/// A client has closed its side of the connection. If its command has not waited yet, it runs but does not wait.
pub fn on_end_of_input(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    match node.waiting.blocked.commands.get_mut(&conn) {
        Some(it) if it.state == State::New && net.now() - it.since < HALF_CLOSE_NANOS_MAX => {
            it.is_last = true;
        }
        _ => drop(end(node, net, conn, Ending::Left)),
    }
}

/// The command of a client has found no element or no leader. It ends if the client has closed its side. A balancer is
/// notified: from now on, the end of its client's input means that the client has left.
pub fn on_waiting(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    let Some(command) = node.waiting.blocked.commands.get(&conn) else {
        return;
    };
    let is_guarded = node.clients.get(conn).is_some_and(Client::is_guarded);
    if let Some(id) = command
        .ticket
        .id
        .filter(|id| id.is_of_client() && is_guarded)
    {
        net.write_to(conn, opening::waiting(id.number).as_bytes());
    }
    if command.is_last {
        end(node, net, conn, Ending::Left);
    }
}

/// Whether a client waits for an element. Its input is read meanwhile: only that shows that it has left.
pub fn is_waiting(waiting: &Waiting, conn: ConnId) -> bool {
    let command = waiting.blocked.commands.get(&conn);
    command.is_some_and(|it| it.state.is_waiting())
}

/// The element that a client of this node was to get is not removed after all, unless the outcome `is_unknown`.
pub fn wait_again(waiting: &mut Waiting, conn: ConnId, is_unknown: bool) {
    let blocked = &mut waiting.blocked;
    if let Some(command) = blocked.commands.get_mut(&conn) {
        command.on_attempt_lost();
        command.may_be_served |= is_unknown;
        blocked.due.push(conn);
    }
}

/// Whether a unit that no client has just sent may write to a shard.
pub fn can_write(node: &Node, shard: u16) -> bool {
    node.lifecycle.stopping.accepts_writes()
        && !node.is_transferring(shard)
        && node.engine.keyspace.can_execute(shard)
}
