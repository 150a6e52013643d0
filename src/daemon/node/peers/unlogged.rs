//! The requests of balancers that have ended without a reply in the log, until their balancer acknowledges them.
//!
//! A balancer that loses such a reply repeats the request, which must not run after a later one of its pipeline. While
//! keys stay in their shards, the kept reply of that later one shows the danger. After a move it proves nothing: the
//! two may have been sent to different shards, and the earlier one has merely not arrived. So a shard also logs a
//! *mark* for the requests that have ended in this way, no later than its next reply to the same balancer.
//!
//! ```text
//!   the client's node rejects it ────────────────────────────┐
//!   a leader cannot log its reply ── response `Unlogged` ──▶ numbers ── UNLOGGED, before later requests ──▶ leaders
//! ```
//!
//! A number too many is safe: at worst, its request fails if it is repeated.

use std::collections::BTreeMap;
use std::ops::Range;

/// The name of the request between nodes: `UNLOGGED session numbers`.
pub const UNLOGGED: &[u8] = b"UNLOGGED";
/// Ranges of one balancer, beyond which the closest two are joined.
const RANGES_MAX: usize = 256;
/// Balancers, beyond which the one with the oldest numbers is dropped.
const SESSIONS_MAX: usize = 4_096;
/// Ticks after which numbers are dropped without an acknowledgement, like the kept replies: five minutes.
const KEPT_TICKS: u64 = 3_000;

#[derive(Debug, Default)]
struct UnloggedNumbers {
    /// Ascending, with gaps between them.
    ranges: Vec<Range<u64>>,
    /// The tick of the last new number.
    tick: u64,
}

/// The numbers of those requests, by the session of their balancer.
#[derive(Debug, Default)]
pub struct Unlogged(BTreeMap<u64, UnloggedNumbers>);

impl Unlogged {
    /// The numbers of a balancer, if there are any.
    #[inline]
    pub fn of(&self, session: u64) -> Option<&[Range<u64>]> {
        self.0.get(&session).map(|it| &it.ranges[..])
    }

    /// Adds numbers.
    pub fn add(&mut self, tick: u64, session: u64, numbers: Range<u64>) {
        let known = self.0.entry(session).or_default();
        let ranges = &mut known.ranges;
        let first = ranges.partition_point(|it| it.end < numbers.start);
        let end = ranges.partition_point(|it| it.start <= numbers.end);
        let join = |all: Range<u64>, it: &Range<u64>| all.start.min(it.start)..all.end.max(it.end);
        let joined = ranges[first..end].iter().fold(numbers, join);
        if ranges.get(first) == Some(&joined) {
            return;
        }
        known.tick = tick;
        ranges.splice(first..end, [joined]);
        if ranges.len() > RANGES_MAX
            && let Some(at) =
                (1..ranges.len()).min_by_key(|&at| ranges[at].start - ranges[at - 1].end)
        {
            ranges[at - 1].end = ranges.remove(at).end;
        }
        if self.0.len() > SESSIONS_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, it)| it.tick)
        {
            self.0.remove(&oldest);
        }
    }

    /// A balancer has the replies with these numbers, which are in ascending order.
    pub fn acknowledge(&mut self, session: u64, numbers: &[Range<u64>]) {
        let Some(known) = self.0.get_mut(&session) else {
            return;
        };
        known.ranges.retain(|range| {
            let at = numbers.partition_point(|it| it.end < range.end);
            numbers.get(at).is_none_or(|it| it.start > range.start)
        });
        if known.ranges.is_empty() {
            self.0.remove(&session);
        }
    }

    /// Drops the numbers that no balancer repeats any more.
    pub fn expire(&mut self, tick: u64) {
        self.0.retain(|_, it| tick < it.tick + KEPT_TICKS);
    }
}
