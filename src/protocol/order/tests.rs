//! A pipeline passes a sender and nodes that fail at random. With all rules it runs in order; without any one, it does
//! not.

use std::collections::{BTreeMap, VecDeque};

use super::{Kind, Order};

const UNITS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Sending,
    Leaving,
    Starting,
}

/// A unit by its position in the pipeline, and how it was sent.
type Sent = (usize, Kind);

/// The committed state of the shard.
#[derive(Default)]
struct Shard {
    writes: Vec<usize>,
    kept: BTreeMap<usize, usize>,
}

impl Shard {
    /// Returns the reply: the number of writes before the unit.
    fn execute(&mut self, (unit, kind): Sent) -> usize {
        if let Some(&reply) = self.kept.get(&unit) {
            return reply;
        }
        let reply = self.writes.len();
        self.writes.extend((kind == Kind::Write).then_some(unit));
        self.kept
            .extend((kind != Kind::Read).then_some((unit, reply)));
        reply
    }
}

/// A connection to a node. It goes on after its sender has left.
#[derive(Default)]
struct Connection {
    order: Order,
    is_leader: bool,
    input: VecDeque<Sent>,
    held: VecDeque<Sent>,
    /// By unit; `None`: an error after which the sender repeats it.
    replies: BTreeMap<usize, Option<usize>>,
}

impl Connection {
    fn refuse(&mut self, (unit, _): Sent) {
        self.order.on_refused();
        self.replies.insert(unit, None);
    }

    fn start(&mut self, shard: &mut Shard, is_loading: bool, without: Option<Rule>) {
        let Some(&next) = self.input.front() else {
            return;
        };
        let is_numbered = next.1 != Kind::Read;
        if is_loading || is_numbered && !self.order.may_start() && without != Some(Rule::Starting) {
            self.refuse(next);
        } else if self.is_leader {
            self.order.on_held(0, next.0 as u64);
            self.held.push_back(next);
        } else if self.order.may_leave(0, || self.held.is_empty()) || without == Some(Rule::Leaving)
        {
            self.replies.insert(next.0, Some(shard.execute(next)));
        } else {
            return;
        }
        self.input.pop_front();
    }

    fn end_batch(&mut self, shard: &mut Shard) {
        for unit in std::mem::take(&mut self.held) {
            match self.is_leader {
                true => drop(self.replies.insert(unit.0, Some(shard.execute(unit)))),
                false => self.refuse(unit),
            }
        }
    }
}

/// Whether the pipeline of this seed gets the replies, and leaves the writes, of a serial execution.
fn runs_in_order(seed: u64, without: Option<Rule>) -> bool {
    let mut random = fastrand::Rng::with_seed(seed);
    let is_write: Vec<bool> = (0..UNITS).map(|_| random.bool()).collect();
    let (mut shard, mut nodes) = (Shard::default(), vec![Connection::default()]);
    let (mut order, mut sent) = (Order::default(), VecDeque::<Sent>::new());
    let (mut arrived, mut replies) = (0, Vec::new());
    while replies.len() < UNITS {
        let (next, any, last) = (
            replies.len() + sent.len(),
            random.usize(..nodes.len()),
            nodes.len() - 1,
        );
        let reply = nodes[last].replies.get(&replies.len()).copied();
        match random.u8(..20) {
            0..2 => arrived = UNITS.min(arrived + 1),
            2..6 if next < arrived => {
                let kind = match is_write[next] {
                    true => Kind::Write,
                    false if is_write[next..arrived].contains(&true) => Kind::NumberedRead,
                    false => Kind::Read,
                };
                if order.may_send(kind) || without == Some(Rule::Sending) {
                    order.on_sent(kind);
                    sent.push_back((next, kind));
                    nodes[last].input.push_back((next, kind));
                }
            }
            6..13 => nodes[any].start(&mut shard, random.u8(..8) == 0, without),
            13 => nodes[any].end_batch(&mut shard),
            14 => nodes[any].is_leader = false,
            15..19 if let Some(Some(reply)) = reply => {
                order.on_answered(sent.pop_front().expect("it was sent").1);
                replies.push(reply);
            }
            19 if reply == Some(None) || random.u8(..4) == 0 => {
                (order, sent) = Default::default();
                nodes.push(Connection {
                    is_leader: random.bool(),
                    ..Connection::default()
                });
            }
            _ => {}
        }
    }
    let before = |unit: usize| is_write[..unit].iter().filter(|&&it| it).count();
    shard.writes.is_sorted() && replies.into_iter().eq((0..UNITS).map(before))
}

#[test]
fn a_pipeline_runs_in_order_whatever_fails() {
    for seed in 0..3_000 {
        assert!(runs_in_order(seed, None), "seed {seed}");
    }
}

#[test]
fn without_any_one_rule_a_pipeline_is_reordered() {
    for rule in [Rule::Sending, Rule::Leaving, Rule::Starting] {
        let mut seeds = 0..3_000;
        assert!(
            seeds.any(|seed| !runs_in_order(seed, Some(rule))),
            "{rule:?}"
        );
    }
}

#[test]
fn a_write_waits_for_a_blocking_command_and_a_read_does_not() {
    let mut order = Order::default();
    order.on_sent(Kind::Blocking);
    assert!(!order.may_send(Kind::Write) && order.may_send(Kind::NumberedRead));
    order.on_answered(Kind::Blocking);
    assert!(order.may_send(Kind::Write));
}

#[test]
fn a_unit_leaves_after_the_held_replies_for_its_shard_are_sent() {
    let mut order = Order::default();
    order.on_held(3, 5);
    assert!(!order.may_leave(3, || false) && order.may_leave(4, || false));
    order.on_replied(5);
    assert!(!order.may_leave(3, || false));
    order.on_replied(6);
    assert!(order.may_leave(3, || false));
}
