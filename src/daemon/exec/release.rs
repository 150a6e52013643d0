//! The end of a batch: what it holds is sent, or [fails](crate::cluster::lost).
//!
//! Undone does not mean unexecuted: the next leader may commit the entries. A batch therefore ends only when the log
//! shows its outcome, or when this node gives up on learning it.

use crate::command::id::CommandId;
use crate::engine::batches::Outcome;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::held::{Held, HeldReply};
use crate::node::clients::ticket::{ACK_ON_LEADER, ANSWERED, CLOSES};
use crate::node::context::Context;
use crate::node::pubsub::{invalidation, notifications};
use crate::node::stats::metrics::Metrics;
use crate::order::outcome::Outcome::Executed;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::Reply;

/// Sends what a batch holds if it is committed. Otherwise `fail` gets each reply.
pub fn release(
    cx: &mut Cx<'_, Node>,
    mut held: Held,
    outcome: Outcome,
    mut fail: impl FnMut(&mut Cx<'_, Node>, &HeldReply),
) {
    failpoint::reach(Point::BatchEnded);
    let is_committed = outcome == Outcome::Committed;
    if is_committed {
        notifications::invalidate(cx.app, &held.notices);
        invalidation::send(cx.app, &mut cx.net);
    } else {
        report_lost(&mut cx.app.metrics, &held.replies);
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
            answer::answer(
                cx.app,
                &mut cx.net,
                &reply.ticket,
                reply.count,
                (reply.outcome, bytes),
                shared,
            );
            if reply.ticket.has(CLOSES) {
                answer::disconnect(cx.app, &mut cx.net, reply.ticket.conn);
            }
        } else {
            fail(cx, &reply);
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
#[inline(always)]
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
            answer::answer(
                cx.app,
                &mut cx.net,
                &ticket,
                0,
                (Executed, &bytes),
                Vec::new(),
            );
        }
    }
}

/// Reports writes that were acknowledged by the leader only and may be lost.
fn report_lost(metrics: &mut Metrics, replies: &[HeldReply]) {
    let answered = replies.iter().filter(|reply| reply.ticket.has(ANSWERED));
    let count: u64 = answered.map(|reply| u64::from(reply.count)).sum();
    if count > 0 {
        metrics.stats.leader_acked_lost += count;
        log::warn!(
            "{count} writes that only this node had acknowledged (CLIENT ACK LEADER) may be lost"
        );
    }
}
