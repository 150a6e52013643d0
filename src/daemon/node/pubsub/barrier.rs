//! Replies that wait for the invalidations of other nodes, as a state machine without I/O.
//!
//! With several shards, a reply and the invalidation that must precede it may come from different nodes. So the replies
//! to clients with caches wait for a *round*: every other node answers a request, after its pending invalidations.
//!
//! ```text
//!   reply ─▶ waiting ── begin ──▶ in the round ── all nodes have answered ──▶ sent
//!                                      └───────── one is late: caches are emptied ──┘
//! ```
//!
//! One round runs at a time. A node that is late is not asked or waited for again until it has answered.

use std::collections::BTreeMap;

use crate::compact::CollectMap;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::shared::Insertion;
use crate::topology::map::NodeId;

/// How long a round waits for its answers.
const ROUND_NANOS_MAX: Nanos = 500_000_000;

/// A step of answering a client that waits for a round.
#[derive(Debug)]
pub enum Delayed {
    /// Sends the reply with this number, with long values inserted.
    Reply(u64, Vec<u8>, Vec<Insertion>),
    /// Ends this number of pending commands.
    Answered(u32),
}

/// A round that has ended.
#[derive(Debug)]
pub struct Ended {
    /// The steps that have waited for it, in order.
    pub delayed: Vec<(ConnId, Delayed)>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
}

struct Round {
    delayed: Vec<(ConnId, Delayed)>,
    until: Nanos,
    /// Whether a node was not asked, because it is late.
    has_gap: bool,
}

/// The delayed replies of a node.
#[derive(Default)]
pub struct Barrier {
    waiting: Vec<(ConnId, Delayed)>,
    round: Option<Round>,
    /// The unanswered requests of the running round: their nodes by their ids.
    asked: BTreeMap<u64, NodeId>,
    /// The unanswered requests of earlier rounds.
    late: BTreeMap<u64, NodeId>,
}

impl Barrier {
    /// Whether no reply waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.round.is_none()
    }

    /// Adds a step to the next round.
    pub fn add(&mut self, conn: ConnId, delayed: Delayed) {
        self.waiting.push((conn, delayed));
    }

    /// Removes the steps of a client, in order.
    pub fn take(&mut self, conn: ConnId) -> Vec<Delayed> {
        let running = self.round.iter_mut().map(|round| &mut round.delayed);
        let lists = running.chain([&mut self.waiting]);
        let steps = lists.flat_map(|list| list.extract_if(.., |(of, _)| *of == conn));
        steps.map(|(_, step)| step).collect()
    }

    /// Whether a round should [`begin`](Self::begin).
    pub fn is_due(&self) -> bool {
        !self.waiting.is_empty() && self.round.is_none()
    }

    /// Begins a round with these nodes. `ask` sends the request to one of them, and returns its id.
    pub fn begin(&mut self, now: Nanos, nodes: &[NodeId], mut ask: impl FnMut(NodeId) -> u64) {
        assert!(self.is_due(), "one round runs at a time");
        let is_late = |node: &NodeId| self.late.values().any(|it| it == node);
        let prompt = nodes.iter().filter(|node| !is_late(node));
        self.asked = prompt.map(|&node| (ask(node), node)).collect_map();
        self.round = Some(Round {
            delayed: std::mem::take(&mut self.waiting),
            until: now + ROUND_NANOS_MAX,
            has_gap: !self.late.is_empty(),
        });
    }

    /// The request with this id is answered. Returns false if it is not a request of the barrier.
    pub fn on_answer(&mut self, id: u64) -> bool {
        self.asked.remove(&id).or(self.late.remove(&id)).is_some()
    }

    /// The link to a node is closed. The caller empties the caches.
    pub fn on_link_lost(&mut self, node: NodeId) {
        self.asked.retain(|_, it| *it != node);
        self.late.retain(|_, it| *it != node);
    }

    /// Ends the running round, if it has all answers or has waited long enough.
    pub fn end(&mut self, now: Nanos) -> Option<Ended> {
        let is_answered = self.asked.is_empty();
        let round = self.round.take_if(|it| is_answered || it.until <= now)?;
        self.late.append(&mut self.asked);
        Some(Ended {
            delayed: round.delayed,
            is_complete: is_answered && !round.has_gap,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Begins a round for the step with this count. Returns the nodes that are asked; each is the id of its request.
    fn begin(barrier: &mut Barrier, count: u32) -> Vec<NodeId> {
        let mut asked = Vec::new();
        barrier.add(ConnId::NONE, Delayed::Answered(count));
        barrier.begin(0, &[1, 2], |node| {
            asked.push(node);
            node.into()
        });
        asked
    }

    /// The count of the only step of a round that ends, and whether the round is complete.
    fn end(barrier: &mut Barrier, now: Nanos) -> Option<(u32, bool)> {
        let ended = barrier.end(now)?;
        match ended.delayed[..] {
            [(_, Delayed::Answered(count))] => Some((count, ended.is_complete)),
            _ => panic!("{ended:?}"),
        }
    }

    #[test]
    fn a_reply_that_is_added_during_a_round_waits_for_the_next_one() {
        let mut barrier = Barrier::default();
        begin(&mut barrier, 0);
        barrier.add(ConnId::NONE, Delayed::Answered(1));
        assert!(barrier.on_answer(1) && barrier.end(0).is_none());
        assert!(barrier.on_answer(2) && !barrier.is_due());
        assert_eq!(end(&mut barrier, 0), Some((0, true)));
        assert!(barrier.is_due());
    }

    #[test]
    fn a_late_node_delays_one_round_and_leaves_the_others_incomplete_until_it_answers() {
        let mut barrier = Barrier::default();
        begin(&mut barrier, 0);
        barrier.on_answer(1);
        assert_eq!(end(&mut barrier, ROUND_NANOS_MAX), Some((0, false)));
        assert_eq!(begin(&mut barrier, 1), [1]);
        assert!(barrier.on_answer(1) && barrier.on_answer(2));
        assert_eq!(end(&mut barrier, 0), Some((1, false)));
        assert_eq!(begin(&mut barrier, 2), [1, 2]);
    }
}
