//! The end of a batch: what it holds is sent, or replaced by errors.
//!
//! Undone does not mean unexecuted: the next leader may commit the entries. A batch therefore ends only when the log
//! shows its outcome, or when this node gives up on learning it.

use crate::command::id::CommandId;
use crate::command::resolve;
use crate::engine::batches::Outcome;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::blocked::Location;
use crate::node::clients::held::{
    ACK_ON_LEADER, ANSWERED, BLOCKING, CLOSES, FORWARDED, Held, HeldReply, READ, Ticket, WAITED,
};
use crate::node::context::{Attempt, Context, Flow, ForwardedCommand};
use crate::node::peers::frames::Response;
use crate::node::pubsub::notifications;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::shared::Insertion;
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::{Reply, encoded};
use crate::wire::request::Args;

use super::admit::NO_SPACE_LEFT;
use super::blocking;
use super::command::Handle;
use super::unit::{self, Place};

/// The reply if nothing was done because another node leads the shard.
const NOT_LEADER: &str = "TRYAGAIN the shard has a new leader: the command was not executed";

/// The last reply on the connection of a balancer after that.
const REPEAT: &str = "TRYAGAIN the shard has a new leader: repeat the request with its id";

/// Sends or replaces what a batch holds.
pub fn release(cx: &mut Cx<'_, Node>, mut held: Held, outcome: Outcome, handle: Handle) {
    failpoint::reach(Point::BatchEnded);
    let is_committed = outcome == Outcome::Committed;
    if is_committed {
        notifications::invalidate(cx.app, &held.notices);
    } else {
        report_lost(cx.app, &held.replies);
    }
    if outcome == Outcome::NoSpace {
        notifications::break_watches(cx.app, |_, _| true);
        cx.app.waiting.blocked.queues.on_all_changed();
    }
    let mut begin = 0;
    for mut reply in held.replies.drain(..) {
        let bytes = &held.bytes[std::mem::replace(&mut begin, reply.end)..reply.end];
        failpoint::reach(Point::CommandApplied);
        if is_committed || outcome == Outcome::NoSpace && reply.ticket.command == CommandId::Watch {
            let shared = reply
                .details
                .take()
                .map_or_else(Vec::new, |details| details.shared);
            send(cx, &reply.ticket, reply.count, bytes, shared);
        } else {
            fail(cx, &reply, outcome, handle);
        }
        failpoint::reach(Point::ReplyWritten);
    }
    if is_committed && !held.notices.is_empty() {
        let mut unread = Vec::new();
        let reply = Reply::discarded(&mut unread);
        notifications::publish(
            &mut Context::new(cx.app, &mut cx.net, reply, ConnId::NONE),
            &held.notices,
        );
    }
    held.clear();
    cx.app.engine.batches.recycle(held);
}

/// Sends the replies that wait for this node's log only. They stay pending until their batch ends.
pub fn acknowledge(cx: &mut Cx<'_, Node>) {
    while let Some(held) = cx.app.engine.next_persisted() {
        let (mut due, mut begin) = (Vec::new(), 0);
        for reply in &mut held.replies {
            let range = std::mem::replace(&mut begin, reply.end)..reply.end;
            if reply.ticket.has(ACK_ON_LEADER) {
                due.push((reply.ticket, held.bytes[range].to_vec()));
                reply.ticket.flags |= ANSWERED;
            }
        }
        for (ticket, bytes) in due {
            answer::answer(cx.app, &mut cx.net, &ticket, 0, &bytes, Vec::new());
        }
    }
}

/// Reports writes that were acknowledged by the leader only and may be lost.
fn report_lost(node: &mut Node, replies: &[HeldReply]) {
    let answered = replies.iter().filter(|reply| reply.ticket.has(ANSWERED));
    let count: u64 = answered.map(|reply| u64::from(reply.count)).sum();
    if count > 0 {
        node.metrics.stats.leader_acked_lost += count;
        log::warn!(
            "{count} writes that only this node had acknowledged (CLIENT ACK LEADER) may be lost"
        );
    }
}

fn send(cx: &mut Cx<'_, Node>, ticket: &Ticket, count: u32, reply: &[u8], shared: Vec<Insertion>) {
    // Another node, or a client that has chosen the id, asks for the reply again.
    let is_own = !ticket.has(FORWARDED) && !ticket.is_of_client();
    let is_gone =
        is_own && ticket.has(BLOCKING | WAITED) && cx.net.is_disconnecting_of(ticket.conn);
    answer::answer(cx.app, &mut cx.net, ticket, count, reply, shared);
    if is_gone {
        blocking::put_back(cx.app, &mut cx.net, ticket, reply);
    }
    if ticket.has(CLOSES) {
        answer::disconnect(cx.app, &mut cx.net, ticket.conn);
    }
}

/// Answers commands whose writes were undone, or that have seen such writes.
fn fail(cx: &mut Cx<'_, Node>, reply: &HeldReply, outcome: Outcome, handle: Handle) {
    let (ticket, node) = (&reply.ticket, &mut *cx.app);
    let read = reply
        .details
        .as_ref()
        .and_then(|details| details.read.as_ref());
    let is_unknown = outcome == Outcome::Unknown && !ticket.has(READ);
    if ticket.has(WAITED) && ticket.has(FORWARDED) {
        // Its node sends the command again, with its id.
        return answer::respond(node, ticket.conn, ticket.number, Response::Ready);
    }
    if ticket.has(WAITED) && (!is_unknown || ticket.id.is_some()) {
        return blocking::wait_again(node, ticket.conn, is_unknown);
    }
    // A read that has not waited before does not begin to.
    if let Some(args) = read.filter(|_| outcome == Outcome::NoSpace)
        && run_again(cx, ticket, args.args(), Attempt::Withdraw, handle) != Flow::Locked
    {
        return;
    }
    let node = &mut *cx.app;
    let text = match outcome {
        _ if ticket.has(ANSWERED) => "",
        Outcome::NotLeader if ticket.has(FORWARDED) => {
            return answer::reject_forwarded(node, ticket.conn, ticket.shard, ticket.number);
        }
        Outcome::Unknown
            if ticket.has(FORWARDED) && (ticket.id.is_some_and(|id| id.number > 0)) =>
        {
            return answer::reject_undecided(node, ticket.conn, ticket.shard, ticket.number);
        }
        // The balancer sends the command to another node, and with it those that follow.
        Outcome::NotLeader | Outcome::Unknown
            if !ticket.has(FORWARDED) && ticket.is_of_balancer() =>
        {
            let error = encoded(ticket.format, |reply| reply.error(REPEAT));
            answer::answer(node, &mut cx.net, ticket, reply.count, &error, Vec::new());
            return answer::disconnect(node, &mut cx.net, ticket.conn);
        }
        // Some job queues stop at an error of a blocking command.
        Outcome::NotLeader if ticket.has(BLOCKING) => {
            return answer::disconnect(node, &mut cx.net, ticket.conn);
        }
        _ if is_unknown
            && !ticket.has(FORWARDED)
            && answer::disconnects_if_unknown(node, ticket.conn) =>
        {
            if ticket.has(WAITED) {
                answer::end_blocked(node, &mut cx.net, ticket.conn, &[]);
            }
            return answer::disconnect(node, &mut cx.net, ticket.conn);
        }
        _ if is_unknown => answer::UNKNOWN,
        Outcome::NoSpace => NO_SPACE_LEFT,
        Outcome::Committed | Outcome::NotLeader | Outcome::Unknown => NOT_LEADER,
    };
    if !ticket.has(FORWARDED | ANSWERED) {
        (0..reply.count).for_each(|_| node.metrics.stats.count_error(text.as_bytes()));
    }
    let errors = encoded(ticket.format, |reply| reply.error(text)).repeat(reply.count as usize);
    answer::answer(node, &mut cx.net, ticket, reply.count, &errors, Vec::new());
}

/// Runs a command whose reply is pending, on this node. Nothing was done if this returns [`Flow::Locked`].
fn run_again(
    cx: &mut Cx<'_, Node>,
    ticket: &Ticket,
    args: Args<'_>,
    attempt: Attempt,
    handle: Handle,
) -> Flow {
    let is_clustered = cx.app.peers.is_some();
    let spec = resolve::command(args)
        .filter(|spec| spec.parser.is_some() || !cx.net.is_disconnecting_of(ticket.conn));
    let Some(spec) =
        spec.filter(|_| !is_clustered || cx.app.engine.keyspace.is_leader(ticket.shard))
    else {
        return Flow::Locked;
    };
    let mut out = Vec::new();
    let mut ctx = Context::resumed(cx.app, &mut cx.net, &mut out, *ticket);
    ctx.request.attempt = attempt;
    let blocked = ctx.node.waiting.blocked.commands.get(&ticket.conn);
    ctx.request.is_repeated = blocked.is_some_and(|command| command.is_repeated);
    ctx.forwarded = ticket.has(FORWARDED).then_some(ForwardedCommand {
        id: ticket.number,
        shard: ticket.shard,
        is_own: false,
        ack_on_leader: false,
        has_writes: true,
        overtakes: false,
        client: 0,
    });
    let flow = unit::command(&mut ctx, spec, args, Place::Leader(ticket.shard), handle);
    if flow == Flow::Continue && !ctx.is_held {
        send(cx, ticket, 1, &out, Vec::new());
    }
    flow
}

/// Runs the blocked command of a client again, on this node: it waits here, ends, or gets its element.
pub fn retry_blocked(cx: &mut Cx<'_, Node>, conn: ConnId, handle: Handle) {
    let Some(command) = cx.app.waiting.blocked.commands.get_mut(&conn) else {
        return;
    };
    (command.location, command.is_withdrawing) = (Location::Running, false);
    let attempt = if command.is_ending {
        Attempt::Withdraw
    } else {
        Attempt::Wait
    };
    let (ticket, args) = (command.ticket(), command.args.clone());
    if run_again(cx, &ticket, args.args(), attempt, handle) == Flow::Locked
        && let Some(command) = cx.app.waiting.blocked.commands.get_mut(&conn)
    {
        command.location = Location::Nowhere;
    }
}
