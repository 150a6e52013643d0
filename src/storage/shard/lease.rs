//! The leader lease: until when a leader may answer reads from its own store without asking the other replicas.
//!
//! ```text
//!   round starts ──heartbeats──▶ majority answers ──▶ lease until: start of the round + promise of the voters
//! ```
//!
//! The heartbeats of a round state a time, and a voter that receives one makes a [`Promise`]: it neither votes nor
//! campaigns for that long. So no other leader can be elected before the first voter of the answering majority is free
//! to vote, and it was bound at least from the *start* of the round on. Clocks drift: the lease is shorter by 5 %.
//!
//! *A process can stall at any instruction*, so each time is read on its safe side. A round starts before its
//! heartbeats are sent, a promise after its heartbeat has arrived, and a read is checked with a time after its arrival.
//!
//! *Promises are short while rounds are answered soon*, because the followers of a leader that has died wait for their
//! end. A leader that finds a round late asks for long ones, so that its reads do not wait.
//!
//! *The election timeout may change at any time, and differ between replicas.* A leader derives the time from its own
//! timeout, so that promises do not delay elections, but a voter keeps the promise whatever its timeout is. Promises
//! are not persisted. Instead none exceeds [`PROMISE_NANOS_MAX`], and a replica starts with one of that length.
//!
//! *A machine can be suspended*, and a hypervisor can pause it, with the leader's clock standing still while another
//! leader is elected. The monotonic clock counts suspension (the reactor's `Backend::now`).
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

/// The longest promise: the default election timeout, less the tick that may be nearly over when a heartbeat arrives.
const PROMISE_NANOS_MAX: u64 = (ELECTION_TICKS as u64 - 1) * TICK_NANOS;
/// The shortest promise. Leases are renewed at ticks, so a promise also lasts for two of those.
const PROMISE_NANOS_MIN: u64 = 2 * TICK_NANOS;
/// A round is late if it has no answer after this time. A short lease may then end before the next one begins.
const LATE_NANOS: u64 = PROMISE_NANOS_MIN / 4;
/// Rounds that ask for long promises after a late one.
const LONG_ROUNDS: u8 = 8;
/// After this time without an answer, another round starts; raft drops read requests without an error.
const ROUND_NANOS_MAX: u64 = 2 * TICK_NANOS;
/// Rounds whose answers are awaited: enough for a round trip of the longest election timeout.
const ROUNDS_MAX: usize = 32;

/// A round of heartbeats.
#[derive(Debug, Clone, Copy)]
struct Round {
    number: u64,
    start: Clocks,
    /// The promise that it asks for.
    promise_nanos: u64,
}

impl Round {
    /// The context of its heartbeats: number and promise, 8 bytes each.
    fn context(self) -> Vec<u8> {
        [self.number, self.promise_nanos]
            .map(u64::to_le_bytes)
            .concat()
    }

    /// How long after its start the lease ends.
    fn lease_nanos(self) -> u64 {
        self.promise_nanos / 100 * 95
    }
}

/// The lease of a leader.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// The rounds without an answer, the oldest first. With long round trips, several are in progress.
    pending: Vec<Round>,
    rounds: u64,
    /// The last round that was confirmed.
    confirmed: Option<Round>,
    /// Number of the next rounds that ask for long promises.
    long_rounds: u8,
}

/// A voter's promise neither to vote nor to campaign, by its monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Promise {
    /// The latest reading of the clock. An old one only prolongs the promise.
    now: u64,
    /// When it ends.
    until: u64,
    /// Whether the replica has started, and not read the clock since.
    is_starting: bool,
}

impl Promise {
    /// The promise of a replica that has just started: any that it may have given before. It begins with the first
    /// reading of the clock.
    pub(super) fn after_start() -> Promise {
        Promise {
            is_starting: true,
            ..Promise::default()
        }
    }

    /// The clock has shown `now`.
    pub(super) fn advance(&mut self, now: u64) {
        self.now = self.now.max(now);
        if std::mem::take(&mut self.is_starting) {
            self.until = self.now + PROMISE_NANOS_MAX;
        }
    }

    /// Gives the promise that a heartbeat with this context asks for, if it belongs to a round. The latest reading of
    /// the clock must have followed the arrival of the heartbeat.
    pub(super) fn give(&mut self, context: &[u8]) {
        assert!(!self.is_starting, "a message comes with the time");
        let nanos = match context.as_chunks().0 {
            [] => return,
            [_, nanos] => u64::from_le_bytes(*nanos).min(PROMISE_NANOS_MAX),
            _ => PROMISE_NANOS_MAX,
        };
        self.until = self.until.max(self.now + nanos);
    }

    /// Whether it still holds.
    pub(super) fn is_binding(&self) -> bool {
        self.is_starting || self.now < self.until
    }
}

/// The time since `start` by the clock that has advanced further, in nanoseconds. It is unknown, and taken to be
/// infinite, if the wall clock was set back: that may have happened during a pause.
pub fn elapsed(start: Clocks, clocks: Clocks) -> u64 {
    let Some(wall_ms) = clocks.wall_ms.checked_sub(start.wall_ms) else {
        return u64::MAX;
    };
    let monotonic = clocks.now.saturating_sub(start.now);
    monotonic.max(wall_ms.saturating_mul(1_000_000))
}

impl Lease {
    /// Whether a request may be answered that had arrived when the clocks were read. A round that has started after
    /// that confirms it however long its answer took (ReadIndex).
    pub(super) fn is_valid(&self, clocks: Clocks) -> bool {
        self.confirmed.is_some_and(|round| {
            clocks.now < round.start.now || elapsed(round.start, clocks) < round.lease_nanos()
        })
    }

    /// Starts a round, if half of the lease is over; returns the context to send with its heartbeats. `tick_nanos`: the
    /// length of this replica's ticks.
    pub(super) fn begin(&mut self, clocks: Clocks, tick_nanos: u64) -> Option<Vec<u8>> {
        let is_pending = |round: Round| elapsed(round.start, clocks) < ROUND_NANOS_MAX;
        let is_fresh = |round: Round| elapsed(round.start, clocks) < round.lease_nanos() / 2;
        let is_late = |round: &Round| elapsed(round.start, clocks) > LATE_NANOS;
        if self.pending.first().is_some_and(is_late) {
            self.long_rounds = LONG_ROUNDS;
        }
        if self.pending.last().copied().is_some_and(is_pending)
            || self.confirmed.is_some_and(is_fresh)
        {
            return None;
        }
        self.rounds += 1;
        if self.pending.len() == ROUNDS_MAX {
            self.pending.remove(0);
        }
        let longest = PROMISE_NANOS_MAX.min((ELECTION_TICKS as u64 - 1) * tick_nanos);
        let promise_nanos = match self.long_rounds {
            0 => longest.min(PROMISE_NANOS_MIN.max(2 * tick_nanos)),
            _ => longest,
        };
        self.long_rounds = self.long_rounds.saturating_sub(1);
        self.pending.push(Round {
            number: self.rounds,
            start: clocks,
            promise_nanos,
        });
        self.pending.last().copied().map(Round::context)
    }

    /// Extends the lease: a majority has answered the round with this context.
    pub(super) fn confirm(&mut self, context: &[u8]) {
        if let Some(at) = self
            .pending
            .iter()
            .position(|round| round.context() == context)
        {
            self.confirmed = self.pending.drain(..=at).next_back();
        }
    }

    /// Ends the lease: the term or role has changed, or a leadership transfer starts.
    pub(super) fn end(&mut self) {
        self.pending.clear();
        self.confirmed = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE_NANOS: u64 = 855_000_000;

    /// Both clocks, if they agree.
    fn at(now: u64) -> Clocks {
        let wall_ms = 1_700_000_000_000 + now / 1_000_000;
        Clocks { now, wall_ms }
    }

    /// The lease of a leader that has had a late round.
    fn distant() -> Lease {
        Lease {
            long_rounds: LONG_ROUNDS,
            ..Lease::default()
        }
    }

    #[test]
    fn promises_are_long_only_for_some_rounds_after_a_late_one() {
        let (mut lease, mut now) = (Lease::default(), 0);
        let mut promise_ms = |answer_nanos: u64| {
            now += PROMISE_NANOS_MAX;
            let context = lease.begin(at(now), TICK_NANOS).expect("the lease is over");
            assert_eq!(lease.begin(at(now + answer_nanos), TICK_NANOS), None);
            lease.confirm(&context);
            let mut promise = Promise::default();
            promise.give(&context);
            promise.until / 1_000_000
        };
        assert_eq!([LATE_NANOS, TICK_NANOS].map(&mut promise_ms), [200; 2]);
        assert_eq!([0; 8].map(&mut promise_ms), [900; LONG_ROUNDS as usize]);
        assert_eq!(promise_ms(0), 200);
    }

    #[test]
    fn lease_lasts_from_the_start_of_its_round() {
        let mut lease = distant();
        assert!(!lease.is_valid(at(0)));
        let context = lease
            .begin(at(1_000), TICK_NANOS)
            .expect("there is no lease");
        assert_eq!(
            lease.begin(at(2_000), TICK_NANOS),
            None,
            "a round is in progress"
        );
        lease.confirm(b"another");
        assert!(!lease.is_valid(at(3_000)));
        lease.confirm(&context);
        assert!(lease.is_valid(at(LEASE_NANOS - 1)));
        assert!(!lease.is_valid(at(1_000 + LEASE_NANOS)));
        assert_eq!(
            lease.begin(at(3_000), TICK_NANOS),
            None,
            "the lease is fresh"
        );
        assert!(
            lease
                .begin(at(2_000 + LEASE_NANOS / 2), TICK_NANOS)
                .is_some()
        );
        lease.end();
        assert!(!lease.is_valid(at(3_000)));
    }

    #[test]
    fn each_of_several_rounds_confirms_a_lease_from_its_own_start() {
        let mut lease = distant();
        let [first, second, third] = [0, 1, 2].map(|nth| {
            let round = lease.begin(at(nth * ROUND_NANOS_MAX), TICK_NANOS);
            round.expect("the earlier rounds have no answer")
        });
        lease.confirm(&first);
        assert!(lease.is_valid(at(LEASE_NANOS - 1)));
        assert!(!lease.is_valid(at(LEASE_NANOS)));
        lease.confirm(&third);
        // A late answer does not shorten the lease.
        lease.confirm(&second);
        assert!(lease.is_valid(at(2 * ROUND_NANOS_MAX + LEASE_NANOS - 1)));
        assert!(!lease.is_valid(at(2 * ROUND_NANOS_MAX + LEASE_NANOS)));
    }

    #[test]
    fn lease_ends_when_one_clock_has_passed_its_end_although_the_other_stood_still() {
        let mut lease = distant();
        let context = lease.begin(at(0), TICK_NANOS).expect("there is no lease");
        lease.confirm(&context);
        let late = at(LEASE_NANOS);
        for clocks in [
            Clocks { now: 0, ..late },
            Clocks {
                now: late.now,
                ..at(0)
            },
        ] {
            assert!(!lease.is_valid(clocks));
            assert!(
                lease.begin(clocks, TICK_NANOS).is_some(),
                "the round was not repeated"
            );
            lease.pending.clear();
        }
        let set_back = Clocks { now: 1, wall_ms: 0 };
        assert!(!lease.is_valid(set_back));
    }

    #[test]
    fn promise_outlasts_the_lease_whatever_ticks_leader_and_voter_have() {
        const TICKS: [u64; 4] = [30_000_000, 70_000_000, TICK_NANOS, 500_000_000];
        let pairs = TICKS.into_iter().flat_map(|a| TICKS.map(|b| (a, b)));
        let cases = pairs.flat_map(|ticks| [(Lease::default(), ticks), (distant(), ticks)]);
        for (mut lease, (of_leader, of_voter)) in cases {
            let context = lease.begin(at(0), of_leader).expect("there is no lease");
            lease.confirm(&context);
            let mut given = Promise::default();
            given.give(&context);
            for mut promise in [given, Promise::after_start()] {
                // After a stall, several ticks end at once.
                let mut now = 0;
                (0..3).for_each(|_| promise.advance(now));
                while promise.is_binding() {
                    now += of_voter;
                    promise.advance(now);
                }
                assert!(!lease.is_valid(at(now)), "{of_leader} and {of_voter}");
            }
        }
    }

    #[test]
    fn round_of_an_earlier_version_gets_the_longest_promise() {
        let mut promise = Promise::default();
        promise.give(&[]);
        assert!(!promise.is_binding());
        promise.give(&7_u64.to_le_bytes());
        assert_eq!(promise.until, PROMISE_NANOS_MAX);
    }
}
