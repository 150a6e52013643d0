//! The time of a cluster: the latest that the wall clocks of a majority of its members have reached. A single wrong
//! clock therefore has no effect, not even that of a leader.
//!
//! Each node sends its clock to all others every second, and first of all on a new link: a leader knows the clocks of
//! the nodes that have elected it. A clock is kept as its difference from the monotonic clock of this node, which goes
//! on when the other node is unreachable. If fewer clocks are known than a majority has, the earliest one counts.

use std::collections::{BTreeMap, BTreeSet};

use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;

/// A clock that differs by more from the time of the cluster is reported.
pub const DIFFERENCE_MS_MAX: u64 = 1_000;
/// Messages of which the one with the least delay counts.
const MESSAGES: u32 = 10;

/// What a clock has shown, in milliseconds ahead of the monotonic clock of this node.
#[derive(Debug, Clone, Copy)]
struct Reading {
    /// The greatest difference in the last full set of messages, and in the present one. Each is too small by the delay
    /// of its message.
    ahead_ms: [i64; 2],
    /// Number of messages in the present set.
    messages: u32,
}

/// The wall clocks of all nodes.
#[derive(Debug, Default)]
pub struct MemberClocks {
    /// Those of other nodes, by name.
    readings: BTreeMap<String, Reading>,
    /// This node's own.
    own_ms: i64,
    /// The time of the cluster.
    agreed_ms: Option<i64>,
    /// Nodes whose clocks are reported as wrong.
    wrong: BTreeSet<NodeId>,
}

/// How far a clock is ahead of the monotonic one.
fn ahead_ms(now: Nanos, wall_ms: u64) -> i64 {
    wall_ms
        .cast_signed()
        .saturating_sub((now / 1_000_000).cast_signed())
}

impl MemberClocks {
    /// The Unix time that is valid in the cluster, in milliseconds; `None` until [`agree`](Self::agree) was called.
    pub fn unix_ms(&self, now: Nanos) -> Option<u64> {
        let now_ms = (now / 1_000_000).cast_signed();
        let unix_ms = self.agreed_ms?.saturating_add(now_ms);
        Some(unix_ms.max(0).cast_unsigned())
    }

    /// Another node has sent its clock.
    pub fn on_clock(&mut self, name: &str, now: Nanos, wall_ms: u64) {
        let ahead_ms = ahead_ms(now, wall_ms);
        let first = Reading {
            ahead_ms: [ahead_ms; 2],
            messages: 0,
        };
        let reading = self.readings.entry(name.to_owned()).or_insert(first);
        reading.messages += 1;
        if reading.messages > MESSAGES {
            (reading.ahead_ms, reading.messages) = ([reading.ahead_ms[1], ahead_ms], 1);
        }
        reading.ahead_ms[1] = reading.ahead_ms[1].max(ahead_ms);
    }

    /// Determines the time of the cluster from this node's own clock and those of the other `members`. Forgets all
    /// others.
    pub fn agree(&mut self, now: Nanos, wall_ms: u64, members: &[&str]) {
        self.own_ms = ahead_ms(now, wall_ms);
        self.readings
            .retain(|name, _| members.contains(&name.as_str()));
        let others = self.readings.values();
        let mut all: Vec<i64> = others.map(Reading::latest).chain([self.own_ms]).collect();
        all.sort_unstable_by(|a, b| b.cmp(a));
        let count = members.len() + 1;
        let majority = count / 2 + 1;
        self.agreed_ms = Some(all[majority.min(all.len()) - 1]);
    }

    /// How far the clock of a node is ahead of the time of the cluster, in milliseconds; `None`: of this node.
    pub fn difference_ms(&self, name: Option<&str>) -> Option<i64> {
        let clock = match name {
            Some(name) => self.readings.get(name)?.latest(),
            None => self.own_ms,
        };
        Some(clock.saturating_sub(self.agreed_ms?))
    }

    /// Whether a difference has become too large (true) or acceptable again since the last call.
    pub fn take_change(&mut self, node: NodeId, difference_ms: i64) -> Option<bool> {
        let difference_ms = difference_ms.unsigned_abs();
        let has_changed = match self.wrong.contains(&node) {
            true => difference_ms < DIFFERENCE_MS_MAX / 2 && self.wrong.remove(&node),
            false => difference_ms > DIFFERENCE_MS_MAX && self.wrong.insert(node),
        };
        has_changed.then(|| self.wrong.contains(&node))
    }
}

impl Reading {
    fn latest(&self) -> i64 {
        self.ahead_ms[0].max(self.ahead_ms[1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL_MS: u64 = 1_700_000_000_000;
    const HOUR_MS: u64 = 3_600_000;

    /// The time that a node with its own clock agrees on with others.
    fn agreed(own_ms: u64, others: &[(&str, u64)], members: &[&str]) -> u64 {
        let mut clocks = MemberClocks::default();
        assert_eq!(clocks.unix_ms(0), None);
        for (name, wall_ms) in others {
            clocks.on_clock(name, 0, *wall_ms);
        }
        clocks.agree(0, own_ms, members);
        clocks.unix_ms(2_000_000).unwrap() - 2
    }

    #[test]
    fn one_wrong_clock_of_three_has_no_effect() {
        let members = ["b", "c"];
        for wrong in [0, WALL_MS - HOUR_MS, WALL_MS + HOUR_MS, u64::MAX / 2] {
            let all = [wrong, WALL_MS, WALL_MS];
            for first in 0..3 {
                let [own, b, c] = [0, 1, 2].map(|nth| all[(first + nth) % 3]);
                assert_eq!(agreed(own, &[("b", b), ("c", c)], &members), WALL_MS);
            }
        }
        // If only one other clock is known, one that is ahead has no effect.
        let ahead = WALL_MS + HOUR_MS;
        assert_eq!(agreed(ahead, &[("b", WALL_MS)], &members), WALL_MS);
        assert_eq!(agreed(WALL_MS, &[("b", ahead)], &members), WALL_MS);
        assert_eq!(agreed(WALL_MS, &[("x", 5)], &members), WALL_MS, "no member");
    }

    #[test]
    fn the_message_with_the_least_delay_counts() {
        let mut clocks = MemberClocks::default();
        for nth in 0..u64::from(5 * MESSAGES) {
            let delay_ms = if nth % 10 == 3 { 1 } else { 700 };
            clocks.on_clock("b", nth * 1_000_000_000, WALL_MS + nth * 1_000 - delay_ms);
            clocks.agree(nth * 1_000_000_000, WALL_MS + nth * 1_000, &["b"]);
            let difference = clocks.difference_ms(Some("b")).unwrap();
            assert_eq!(difference, 0, "it is the earlier one of two");
            let own = clocks.difference_ms(None).unwrap();
            assert_eq!(own, if nth < 3 { 700 } else { 1 });
        }
    }

    #[test]
    fn a_wrong_clock_is_reported_once() {
        let mut clocks = MemberClocks::default();
        let differences = [0, 900, 1_100, 900, 600, -2_000, 400, -1_001];
        let changes = differences.map(|difference| clocks.take_change(2, difference));
        let [wrong, right] = [Some(true), Some(false)];
        assert_eq!(changes, [None, None, wrong, None, None, None, right, wrong]);
    }
}
