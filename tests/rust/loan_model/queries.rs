//! All states of the two rounds of a query across shards, beside units and steps of moves that `main` commits.
//!
//! The model is abstract: a unit or a step changes `main` when it commits, and each lender when its return does. The
//! query must see each of them in all shards or in none, and all that were committed before it began.

use std::collections::BTreeSet;

const UNITS: usize = 3;
/// `main`, and two lenders.
const SHARDS: usize = 3;
const ELECTIONS: u8 = 2;
/// After so many failed attempts, `main` holds units back.
const FREE_ATTEMPTS: u8 = 2;

/// A deviation from the protocol.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Bug {
    /// `main` reads its count after the wait for the returns, not before.
    LateCount,
    /// It waits only for the returns of committed units, but counts executed ones.
    CommittedOutbox,
    /// The second check runs before all views are open.
    EarlyCheck,
    /// It does not compare the terms.
    NoTerm,
    /// A deposed leader answers it.
    NoLease,
    /// The attempt during a hold has none, although an election ends that hold.
    TrustedHold,
    /// `main` never holds units back.
    NoHold,
}

/// A set of units, by their bits.
type Units = u8;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Attempt {
    /// The term and the count of the first round.
    first: (u8, u8),
    /// The units whose returns the first round waits for, until it has answered.
    awaited: Option<Units>,
    views: [Option<Units>; SHARDS],
    is_checked: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    begun: usize,
    uncommitted: Units,
    /// By shard: the units in its committed state.
    applied: [Units; SHARDS],
    /// The term of the leader of `main`, and the units that it has executed in it.
    leader: (u8, u8),
    deposed: Option<(u8, u8)>,
    is_holding: bool,
    /// The units that were committed when the query began.
    acknowledged: Option<Units>,
    attempt: Option<Attempt>,
    failures: u8,
}

impl State {
    fn with(mut self, change: impl FnOnce(&mut State)) -> State {
        change(&mut self);
        self
    }

    fn of_cluster(self, next: &mut Vec<State>) {
        if self.begun < UNITS && !self.is_holding {
            next.push(self.with(|it| {
                (it.uncommitted, it.begun, it.leader.1) = (
                    it.uncommitted | 1 << it.begun,
                    it.begun + 1,
                    it.leader.1 + 1,
                );
            }));
        }
        let oldest = self.uncommitted & self.uncommitted.wrapping_neg();
        next.push(self.with(|it| {
            (it.uncommitted, it.applied[0]) = (it.uncommitted ^ oldest, it.applied[0] | oldest);
        }));
        for (lender, unit) in (1..SHARDS).flat_map(|it| (0..UNITS).map(move |unit| (it, 1 << unit)))
        {
            next.push(self.with(|it| it.applied[lender] |= it.applied[0] & unit));
        }
        // A new leader answers when the entries that it keeps are committed. A first round that waits is sent again.
        if self.leader.0 < ELECTIONS {
            let (leader, deposed) = ((self.leader.0 + 1, 0), Some(self.leader));
            let attempt = self.attempt.filter(|it| it.awaited.is_none());
            next.push(State {
                leader,
                deposed,
                attempt,
                uncommitted: 0,
                is_holding: false,
                ..self
            });
        }
    }

    fn of_query(self, bug: Option<Bug>, next: &mut Vec<State>) {
        let (has, holds) = (
            |it| bug == Some(it),
            self.failures >= FREE_ATTEMPTS && bug != Some(Bug::NoHold),
        );
        let with = |attempt| self.with(|it| it.attempt = Some(attempt));
        let Some(attempt) = self.attempt else {
            let awaited = Some(
                self.applied[0]
                    | if has(Bug::CommittedOutbox) {
                        0
                    } else {
                        self.uncommitted
                    },
            );
            let begun = with(Attempt {
                first: self.leader,
                awaited,
                ..Attempt::default()
            });
            return next.push(State {
                is_holding: holds,
                acknowledged: self.acknowledged.or(Some(self.applied[0])),
                ..begun
            });
        };
        if let Some(awaited) = attempt.awaited {
            let first = if has(Bug::LateCount) {
                self.leader
            } else {
                attempt.first
            };
            let has_returns = self.applied.iter().all(|it| it & awaited == awaited);
            return next.extend(has_returns.then_some(with(Attempt {
                first,
                awaited: None,
                ..attempt
            })));
        }
        for shard in 0..SHARDS {
            let mut opened = attempt;
            opened.views[shard].get_or_insert(self.applied[shard]);
            next.push(with(opened));
        }
        if !attempt.is_checked && (has(Bug::EarlyCheck) || !attempt.views.contains(&None)) {
            for (term, count) in [self.leader].into_iter().chain(
                self.deposed
                    .filter(|it| has(Bug::NoLease) && *it == attempt.first),
            ) {
                let is_same =
                    count == attempt.first.1 && (term == attempt.first.0 || has(Bug::NoTerm));
                next.push(match is_same || holds && has(Bug::TrustedHold) {
                    true => with(Attempt {
                        is_checked: true,
                        ..attempt
                    }),
                    false => State {
                        attempt: None,
                        failures: self.failures + 1,
                        is_holding: false,
                        ..self
                    },
                });
            }
        }
    }
}

/// The number of states in which the query has its reply, or the rule that one violates.
fn search(bug: Option<Bug>) -> Result<usize, &'static str> {
    let (mut seen, mut stack, mut replies) = (BTreeSet::new(), vec![State::default()], 0);
    while let Some(state) = stack.pop() {
        let mut next = Vec::new();
        match state
            .attempt
            .filter(|it| it.is_checked && !it.views.contains(&None))
            .map(|it| it.views)
        {
            Some(views) if views != [views[0]; SHARDS] => return Err("a unit is seen in part"),
            Some([Some(view), ..]) if state.acknowledged.is_some_and(|it| it & view != it) => {
                return Err("a write is missing");
            }
            Some(_) => replies += 1,
            None if state.failures > FREE_ATTEMPTS + state.leader.0 => {
                return Err("the query starves");
            }
            None => {
                state.of_cluster(&mut next);
                state.of_query(bug, &mut next);
                assert!(next.iter().any(|it| *it != state), "the query is stuck");
            }
        }
        stack.extend(
            next.into_iter()
                .filter(|it| *it != state && seen.insert(*it)),
        );
    }
    Ok(replies)
}

#[test]
fn a_query_across_shards_sees_each_unit_whole_and_ends() {
    assert!(search(None).unwrap() > 100);
}

#[test]
fn each_rule_of_its_rounds_is_necessary() {
    use Bug::{CommittedOutbox, EarlyCheck, LateCount, NoLease, NoTerm, TrustedHold};
    for bug in [
        LateCount,
        CommittedOutbox,
        EarlyCheck,
        NoTerm,
        NoLease,
        TrustedHold,
    ] {
        assert_eq!(search(Some(bug)), Err("a unit is seen in part"), "{bug:?}");
    }
    assert_eq!(search(Some(Bug::NoHold)), Err("the query starves"));
}
