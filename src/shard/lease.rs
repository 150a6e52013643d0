//! The leader lease: until when a leader may answer reads from its own store without asking the other replicas.
//!
//! ```text
//!   round starts ──heartbeats──▶ majority answers ──▶ lease until: start of the round + promise of the voters
//! ```
//!
//! A voter that has received a heartbeat grants no vote for an election timeout (raft's check-quorum). Neither does a
//! replica after it has started ([`Group`](super::group)). So no other leader can be elected before the first voter of
//! the answering majority is free to vote, and it was bound at least from the *start* of the round on. Voters measure
//! the election timeout in ticks, each of which takes at least the length of a tick. The first tick may be half over
//! when the heartbeat arrives, and clocks drift: the lease is shorter by both.
//!
//! *A machine can be suspended*, and a hypervisor can pause it, with the leader's clock standing still while another
//! leader is elected. The monotonic clock counts suspension ([`Backend::now`](crate::reactor::backend::Backend::now)).
//! If a hypervisor hides a pause from it, the wall clock will be set right. A lease therefore ends when either clock
//! has passed its end or the wall clock was set back, and the next one needs another round. A pause that neither clock
//! shows cannot be detected.
//!
//! Raft's own lease reads are not used: they rely on the check-quorum window, which can last two election timeouts, so
//! that an isolated leader returns stale values.
//!
//! Sources: Ongaro's thesis, 6.4.1; etcd-io/raft issue 166 (length of the window); TiKV issue 15035 (votes after a
//! restart).

use super::state::{Clocks, ELECTION_TICKS, TICK_NANOS};

/// How long a voter's promise lasts: an election timeout, less one tick, less 5 % for clock drift.
const PROMISE_NANOS: u64 = (ELECTION_TICKS as u64 - 1) * TICK_NANOS / 100 * 95;
/// The lease is renewed after this time.
const RENEWAL_NANOS: u64 = PROMISE_NANOS / 2;
/// After this time an unanswered round counts as lost; raft drops read requests without an error.
const ROUND_NANOS_MAX: u64 = 2 * TICK_NANOS;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// The current round: its number and start.
    round: Option<(u64, Clocks)>,
    rounds: u64,
    /// The start of the last round that was confirmed.
    since: Option<Clocks>,
}

/// The time since `start` by the clock that has advanced further, in nanoseconds. It is unknown, and taken to be
/// infinite, if the wall clock was set back: that may have happened during a pause.
fn elapsed(start: Clocks, clocks: Clocks) -> u64 {
    let Some(wall_ms) = clocks.wall_ms.checked_sub(start.wall_ms) else {
        return u64::MAX;
    };
    let monotonic = clocks.now.saturating_sub(start.now);
    monotonic.max(wall_ms.saturating_mul(1_000_000))
}

impl Lease {
    /// Whether a value may be returned to a client. The value must have been read before the clocks.
    pub(super) fn is_valid(&self, clocks: Clocks) -> bool {
        (self.since).is_some_and(|since| elapsed(since, clocks) < PROMISE_NANOS)
    }

    /// Starts a round, if the lease needs to be renewed; returns the context to send with its heartbeats.
    pub(super) fn begin(&mut self, clocks: Clocks) -> Option<Vec<u8>> {
        let is_within = |start: Option<Clocks>, nanos| {
            start.is_some_and(|start| elapsed(start, clocks) < nanos)
        };
        let round = self.round.map(|(_, start)| start);
        if is_within(round, ROUND_NANOS_MAX) || is_within(self.since, RENEWAL_NANOS) {
            return None;
        }
        self.rounds += 1;
        self.round = Some((self.rounds, clocks));
        Some(self.rounds.to_le_bytes().to_vec())
    }

    /// Extends the lease: a majority has answered the round with this context.
    pub(super) fn confirm(&mut self, context: &[u8]) {
        if let Some((round, start)) = self.round
            && round.to_le_bytes() == context
        {
            (self.round, self.since) = (None, Some(start));
        }
    }

    /// Ends the lease: the term or role has changed, or a leadership transfer starts.
    pub(super) fn end(&mut self) {
        (self.round, self.since) = (None, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both clocks, if they agree.
    fn at(now: u64) -> Clocks {
        let wall_ms = 1_700_000_000_000 + now / 1_000_000;
        Clocks { now, wall_ms }
    }

    #[test]
    fn lease_lasts_from_the_start_of_its_round() {
        let mut lease = Lease::default();
        assert!(!lease.is_valid(at(0)));
        let context = lease.begin(at(1_000)).expect("there is no lease");
        assert_eq!(lease.begin(at(2_000)), None, "a round is in progress");
        lease.confirm(b"another");
        assert!(!lease.is_valid(at(3_000)));
        lease.confirm(&context);
        assert!(lease.is_valid(at(PROMISE_NANOS - 1)));
        assert!(!lease.is_valid(at(1_000 + PROMISE_NANOS)));
        assert_eq!(lease.begin(at(3_000)), None, "the lease is fresh");
        assert!(lease.begin(at(2_000 + RENEWAL_NANOS)).is_some());
        lease.end();
        assert!(!lease.is_valid(at(3_000)));
    }

    #[test]
    fn lost_round_is_repeated_and_its_late_answer_ignored() {
        let mut lease = Lease::default();
        let lost = lease.begin(at(0)).expect("there is no lease");
        let second = lease.begin(at(ROUND_NANOS_MAX));
        let second = second.expect("the first was lost");
        lease.confirm(&lost);
        assert!(!lease.is_valid(at(1)));
        lease.confirm(&second);
        assert!(lease.is_valid(at(PROMISE_NANOS)));
    }

    #[test]
    fn lease_ends_when_one_clock_has_passed_its_end_although_the_other_stood_still() {
        let mut lease = Lease::default();
        let context = lease.begin(at(0)).expect("there is no lease");
        lease.confirm(&context);
        let late = at(PROMISE_NANOS);
        for clocks in [
            Clocks { now: 0, ..late },
            Clocks {
                now: late.now,
                ..at(0)
            },
        ] {
            assert!(!lease.is_valid(clocks));
            assert!(lease.begin(clocks).is_some(), "the round was not repeated");
            lease.round = None;
        }
        let set_back = Clocks { now: 1, wall_ms: 0 };
        assert!(!lease.is_valid(set_back));
    }
}
