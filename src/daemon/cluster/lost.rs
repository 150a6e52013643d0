//! Units whose batch was lost: their writes, or those that they have seen, are undone. Each runs again, is returned to
//! its sender, or fails.
//!
//! | origin | the disk is full | another node leads | the outcome is unknown |
//! |---|---|---|---|
//! | a client | a read runs again; `NOSPACE` | a read, WATCH or EXEC is forwarded; `TRYAGAIN` | `UNKNOWN`, closed |
//! | the balancer | as for a client | it repeats the unit | it repeats the unit |
//! | another node | as for a client | it repeats the unit | it repeats a read, or a unit that has a number |
//! | a client that has waited | it waits again | it waits again | it waits again if it has an id |
//!
//! A repeated unit whose earlier attempt has its reply gets that reply on a full disk too. Otherwise the `NOSPACE` of
//! a [`RETRY`] is committed. If that fails too, or its client has waited, the outcome is unknown.

use crate::command::{resolve, table};
use crate::engine::batches::Outcome;
use crate::exec::admit::NO_SPACE_LEFT;
use crate::exec::command::{Handle, Step};
use crate::exec::unit::{Exec, Part, Unit};
use crate::exec::{blocking, once, run, stages};
use crate::node::Node;
use crate::node::clients::client::Clients;
use crate::node::clients::held::{Again, HeldReply};
use crate::node::clients::ticket::{
    ACK_ON_LEADER, ANSWERED, BLOCKING, Origin, READ, REFUSED, REPEATED, RETRY, Ticket,
};
use crate::node::clients::{answer, closing};
use crate::node::context::{Context, Flow};
use crate::node::peers::Cluster;
use crate::node::peers::frames::Response;
use crate::node::peers::messages::Attempt;
use crate::order::outcome::{self, Failure};
use crate::reactor::app::Cx;
use crate::wire::reply::encoded;

use super::forwarding::{outbound, sessions};
use super::route::Destination;

/// The reply if nothing was done because another node leads the shard.
const NOT_LEADER: Failure<'_> =
    Failure::unavailable("TRYAGAIN the shard has a new leader: the command was not executed");
/// The last reply on the connection of a balancer after that.
const REPEAT: Failure<'_> = Failure::new(
    outcome::Outcome::Undecided,
    "TRYAGAIN the shard has a new leader: repeat the request with its id",
);

/// Ends or repeats the units of a reply whose batch has ended with another outcome than its commit.
pub fn fail(cx: &mut Cx<'_, Node>, reply: &HeldReply, outcome: Outcome, handle: Handle) {
    debug_assert_ne!(outcome, Outcome::Committed);
    let (ticket, node) = (&reply.ticket, &mut *cx.app);
    if outcome == Outcome::NoSpace {
        note_unlogged(&node.clients, &mut node.cluster, reply);
    }
    let is_unknown = outcome == Outcome::Unknown && !ticket.has(READ);
    let is_decided = |node: &Node| {
        ticket
            .id
            .is_some_and(|id| once::is_decided(node, ticket.shard, id))
    };
    match ticket.origin {
        _ if ticket.has(ANSWERED) => {
            let nothing = (outcome::Outcome::Executed, &[][..]);
            answer::answer(node, &mut cx.net, ticket, reply.count, nothing, Vec::new());
        }
        Origin::Node => {}
        // Its node sends the command again, with its id.
        Origin::BlockedPeer => answer::respond(
            &mut node.cluster,
            ticket.conn,
            ticket.number,
            Response::Ready,
        ),
        Origin::Blocked if outcome == Outcome::NoSpace && ticket.has(RETRY) => {
            give_up(cx, reply, handle);
        }
        Origin::Blocked if !is_unknown || ticket.id.is_some() => {
            blocking::wait_again(&mut node.waiting, ticket.conn, is_unknown);
        }
        _ if outcome == Outcome::NoSpace
            && (ticket.has(RETRY) || ticket.has(REPEATED) && is_decided(node)) =>
        {
            if ticket.has(REFUSED) || !answer_again(cx, ticket) {
                give_up(cx, reply, handle);
            }
        }
        _ if outcome == Outcome::NoSpace => {
            if !read_again(cx, reply, handle) {
                let error = encoded(ticket.format, |it| it.error(NO_SPACE_LEFT.text));
                once::keep_error(cx.app, ticket.shard, ticket.id, &error);
                send_error(cx, reply, NO_SPACE_LEFT);
            }
        }
        Origin::Peer
            if outcome == Outcome::Unknown && ticket.id.is_some_and(|id| id.number > 0) =>
        {
            answer::reject_undecided(&mut node.cluster, ticket.conn, ticket.shard, ticket.number);
        }
        // It may have been executed in `main` at its first attempt, to which this shard has referred it.
        Origin::Peer if ticket.has(REPEATED) && ticket.id.is_some() && node.has_loans() => {
            answer::reject_undecided(&mut node.cluster, ticket.conn, ticket.shard, ticket.number);
        }
        Origin::Peer if is_unknown => send_error(cx, reply, answer::UNKNOWN),
        Origin::Peer => answer::reject_forwarded(
            &node.engine,
            &mut node.cluster,
            ticket.conn,
            ticket.shard,
            ticket.number,
        ),
        Origin::Shared => answer_with(cx, reply, REPEAT),
        Origin::Client | Origin::Blocked => fail_client(cx, reply, outcome, is_unknown),
    }
}

/// Notes that the log has no space for the replies of some units.
fn note_unlogged(clients: &Clients, cluster: &mut Cluster, reply: &HeldReply) {
    let ticket = reply.ticket;
    once::note_unlogged(cluster, ticket.id, Some(ticket));
    // Merged replies have only the id of their first request.
    if reply.count > 1
        && let Some(id) = ticket.id.filter(|it| it.is_of_balancer())
        && let (Some(client), Some(peers)) = (clients.get(ticket.conn), cluster.peers_mut())
    {
        let last = id.number.max(client.connection.last_number);
        (peers.unlogged).add(peers.ticks, id.session, id.number..last + 1);
    }
}

/// Ends a repeated unit for which not even a reply can be committed. Its sender must not repeat it behind the replies
/// that follow.
fn give_up(cx: &mut Cx<'_, Node>, reply: &HeldReply, handle: Handle) {
    let ticket = &reply.ticket;
    if ticket.has(READ) {
        return fail(cx, reply, Outcome::Unknown, handle);
    }
    let error = encoded(ticket.format, |it| it.error(answer::UNKNOWN.text));
    once::keep_error(cx.app, ticket.shard, ticket.id, &error);
    match ticket.origin {
        Origin::Peer => send_error(cx, reply, answer::UNKNOWN),
        _ => fail_client(cx, reply, Outcome::Unknown, true),
    }
}

fn fail_client(cx: &mut Cx<'_, Node>, reply: &HeldReply, outcome: Outcome, is_unknown: bool) {
    let (ticket, is_undone) = (&reply.ticket, outcome == Outcome::NotLeader);
    let may_run_again = is_undone && !closing::has_begun(&cx.app.clients, &cx.net, ticket.conn);
    if ticket.is_of_balancer() {
        // The balancer sends the command to another node, and with it those that follow.
        answer_with(cx, reply, REPEAT);
        answer::disconnect(cx.app, &mut cx.net, ticket.conn);
    } else if is_undone && ticket.has(BLOCKING)
        || is_unknown
            && answer::disconnects_if_unknown(&cx.app.clients, &cx.app.config, ticket.conn)
    {
        // Some job queues stop at an error of a blocking command.
        answer::disconnect_at(cx.app, &mut cx.net, ticket);
    } else if may_run_again && let Some(again) = reply.again() {
        run::resume(cx.app, &mut cx.net, *ticket, |ctx| {
            send_again(ctx, ticket, again)
        });
    } else {
        send_error(
            cx,
            reply,
            if is_unknown {
                answer::UNKNOWN
            } else {
                NOT_LEADER
            },
        );
    }
}

/// Counts an error, and sends it to each command of a reply.
fn send_error(cx: &mut Cx<'_, Node>, reply: &HeldReply, failure: Failure<'_>) {
    (0..reply.count).for_each(|_| cx.app.metrics.stats.count_error(failure.text.as_bytes()));
    answer_with(cx, reply, failure);
}

fn answer_with(cx: &mut Cx<'_, Node>, reply: &HeldReply, Failure { outcome, text }: Failure<'_>) {
    let error = encoded(reply.ticket.format, |reply| reply.error(text));
    answer::answer(
        cx.app,
        &mut cx.net,
        &reply.ticket,
        reply.count,
        (outcome, &error),
        Vec::new(),
    );
}

/// Answers a repeated unit whose batch has found no space: with the reply of an earlier attempt, or with `NOSPACE`.
/// Returns false if nothing was done.
fn answer_again(cx: &mut Cx<'_, Node>, ticket: &Ticket) -> bool {
    let (mut ticket, shard) = (*ticket, ticket.shard);
    let is_logged =
        |id| once::is_decided(cx.app, shard, id) && !once::is_unlogged(&cx.app.engine, shard, id);
    if ticket.has(RETRY) && !ticket.id.is_some_and(is_logged) {
        // A node that stops commits no refusal.
        if !cx.app.lifecycle.stopping.accepts_writes() {
            return false;
        }
        ticket.flags = ticket.flags & !ACK_ON_LEADER | REFUSED;
    }
    let flow = run::resume(cx.app, &mut cx.net, ticket, |ctx| {
        // It opens no entry for lack of a lease: that would find no space either.
        ctx.request.attempt = Attempt::Withdraw;
        ctx.request.is_repeated = ticket.has(RETRY);
        run::effect(ctx, ticket.command, shard, |ctx| {
            ctx.fail(NO_SPACE_LEFT);
        })
    });
    !flow.is_retried()
}

/// Runs a read again on this node, without the writes that found no space. Returns false if nothing was done.
fn read_again(cx: &mut Cx<'_, Node>, reply: &HeldReply, handle: Handle) -> bool {
    let (ticket, Some(Again::Read(args))) = (reply.ticket, reply.again()) else {
        return false;
    };
    // Only the node of a script's client has its arguments as the client sent them, and the user of a query.
    let spec = resolve::command(args.args()).filter(|spec| {
        let client = cx.app.clients.get(ticket.conn);
        spec.parser.is_some() && !spec.is_search()
            || client.is_some_and(|client| client.peer.is_none())
    });
    let Some(spec) = spec.filter(|_| cx.app.engine.keyspace.is_leader(ticket.shard)) else {
        return false;
    };
    let flow = run::resume(cx.app, &mut cx.net, ticket, |ctx| {
        // A read that has not waited before does not begin to.
        ctx.request.attempt = Attempt::Withdraw;
        stages::command(
            ctx,
            spec,
            args.args(),
            Destination::Here(ticket.shard),
            handle,
        )
    });
    !flow.is_retried()
}

/// Sends a unit to the next leader. It needs no check of the order: its client has forwarded nothing later for this
/// shard. Reads get a number too, because a transaction may follow.
fn send_again(ctx: &mut Context<'_, '_, '_>, ticket: &Ticket, again: &Again) -> Flow {
    ctx.request.id = ticket
        .id
        .or_else(|| sessions::next_id(&mut ctx.node.cluster, ticket.shard));
    match again {
        Again::Read(args) => {
            let spec = table::spec(ticket.command);
            let step = Step::parse(ctx, spec, args.args());
            outbound::send(ctx, &Unit::command(spec, args.args(), &step), ticket.shard)
        }
        Again::Watch(watcher, keys) => {
            outbound::send(ctx, &Unit::watch(*watcher, keys.args()), ticket.shard)
        }
        Again::Transaction(queued, watched) => {
            let exec = Exec {
                parts: Part::of_client(queued),
                watched: *watched,
                queued: None,
            };
            let unit = Unit::transaction(ctx, &exec);
            outbound::send(ctx, &unit, ticket.shard)
        }
    }
}
