//! The leader of `main`, which borrows keys for its units.
//!
//! ```text
//!   add ─▶ queued ── no conflict ──▶ attempt: LEND ── all grants ──▶ ready ── on_executed ──▶ outbox: RETURN
//!            ▲                         │   ▲                           │
//!            └── a lender is silent ───┘   └── extend: it needs more ──┘
//! ```
//!
//! Units with common keys start in the order in which they were added. An attempt that needs further keys keeps those
//! that it has, so that the names which it computes stay the same. If another attempt has one of them, it returns
//! everything and queues again at its old place.
//!
//! A unit that needs a whole shard lets later ones pass until it is the first in the queue. Otherwise a long queue for
//! one key would stop the loans of all keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::message::{Demand, Grant, Message, Refusal, Request};
use super::{OVERDUE_TICKS, Replica, transfer_ticks};
use crate::command::codec::Trailing;
use crate::command::loan::{Claim, LockName, Record, Return};
use crate::command::remote::{Answers, Queries};
use crate::compact::CollectMap;
use crate::store::ledger::Ledger;

/// Ticks that the first attempt of a unit waits for its grants. Each further one waits twice as long.
const PATIENCE_TICKS: u32 = 10;
/// Runs after which a unit counts as one that finds its keys one after the other.
const SEARCH_RUNS_MIN: u32 = 4;
/// Ticks after such a timeout, during which other units may have the keys.
const BACKOFF_TICKS: u32 = 3;
/// The longest time between two transmissions of a message, in ticks.
const REPEAT_TICKS_MAX: u32 = 8;
/// Ticks after which a unit fails that has not got its keys. Its locks end before they are overdue.
const AGE_TICKS_MAX: u32 = OVERDUE_TICKS - 5;
/// Pauses of a unit that may end by their timeout, which is one tick at first and doubles.
const LAPSES_MAX: u32 = 4;

/// What a unit needs of one lender, and has got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Loan {
    /// What it needs.
    pub demand: Demand,
    /// The latest grant of the present attempt.
    pub grant: Option<Grant>,
    round: u32,
}

impl Loan {
    fn all(demands: BTreeMap<u16, Demand>) -> BTreeMap<u16, Loan> {
        let loan = |demand| Loan {
            demand,
            ..Loan::default()
        };
        let demands = demands.into_iter();
        demands.map(|(lender, it)| (lender, loan(it))).collect_map()
    }

    /// Its queries and their answers, if it is granted and has some.
    pub fn answered(&self) -> Option<(&Queries, &Answers)> {
        let answers = self.grant.as_ref()?.contents.answers.as_ref();
        self.demand.queries.0.as_ref().zip(answers)
    }

    fn is_granted(&self) -> bool {
        self.grant.as_ref().is_some_and(|it| it.round == self.round)
    }
}

/// A unit that needs keys of other shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Unit {
    loans: BTreeMap<u16, Loan>,
    attempt: Option<u64>,
    refusal: Option<Refusal>,
    /// Its runs that have lacked keys, and its attempts that have timed out.
    runs: u32,
    timeouts: u32,
    /// Its pauses that have timed out.
    lapses: u32,
    /// Ticks towards its failure, since its last request, and until it may start again.
    age: u32,
    waited: u32,
    backoff: u32,
    /// Whether only other units keep it from starting.
    is_queued: bool,
    /// Ticks during which it keeps its keys without a timeout.
    kept: u32,
}

impl Unit {
    fn needs_whole_shard(&self) -> bool {
        self.loans.values().any(|it| it.demand.claim.is_whole())
    }

    /// The ticks for which its longest request may be on its way.
    fn transfer_ticks(&self) -> u32 {
        let queries = self
            .loans
            .values()
            .filter_map(|it| it.demand.queries.0.as_ref());
        transfer_ticks(queries.map(Queries::bytes).max().unwrap_or(0))
    }

    /// Sends the requests without a grant, to one lender or to all. It locks nothing else before the `silent` lenders
    /// have granted.
    fn request(&self, replica: &mut impl Replica, silent: &BTreeSet<u16>, only: Option<u16>) {
        let is_doubtful = self
            .loans
            .iter()
            .any(|(it, loan)| !loan.is_granted() && silent.contains(it));
        let Some(attempt) = self.attempt else { return };
        for (&lender, loan) in &self.loans {
            if !loan.is_granted()
                && only.is_none_or(|it| it == lender)
                && (!is_doubtful || silent.contains(&lender))
            {
                let (round, demand) = (loan.round, loan.demand.clone());
                replica.send(
                    lender,
                    Message::Lend(Request {
                        attempt,
                        round,
                        demand,
                    }),
                );
            }
        }
    }
}

/// The keys that units have or wait for, by lender; `None`: the whole shard.
#[derive(Default)]
struct Taken<'u>(BTreeMap<u16, Option<BTreeSet<&'u [u8]>>>);

impl<'u> Taken<'u> {
    fn add(&mut self, unit: &'u Unit) {
        for (&lender, Loan { demand, .. }) in &unit.loans {
            match self.0.entry(lender).or_insert(Some(BTreeSet::new())) {
                Some(keys) if !demand.claim.is_whole() => {
                    keys.extend(demand.claim.keys.iter().map(|key| &key[..]));
                }
                keys => *keys = None,
            }
        }
    }

    fn conflicts(&self, unit: &Unit) -> bool {
        unit.loans
            .iter()
            .any(|(lender, Loan { demand, .. })| match self.0.get(lender) {
                Some(Some(keys)) if !demand.claim.is_whole() => {
                    demand.claim.keys.iter().any(|key| keys.contains(&key[..]))
                }
                keys => keys.is_some(),
            })
    }
}

/// What becomes of a unit without an attempt.
struct Decision {
    number: u64,
    starts: bool,
    /// Whether only other units keep it from starting.
    is_queued: bool,
}

/// The progress of a unit.
pub enum Status<'b> {
    /// It lacks keys.
    Waiting,
    /// It has these loans, by lender, and has run so often without all of its keys.
    Ready(&'b BTreeMap<u16, Loan>, u32),
    /// It has returned its keys, and is not executed.
    Failed(&'b Refusal),
}

/// The state of the leader of `main` in one term.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Borrower {
    /// The last number of a unit or an attempt.
    last: u64,
    units: BTreeMap<u64, Unit>,
    /// The place in the queue that is kept for the next step of a move.
    reserved: Option<u64>,
    /// The unit of each running attempt.
    attempts: BTreeMap<u64, u64>,
    /// Whether a queued unit may be able to start.
    may_start: bool,
    /// Whether none starts for now, because a query opens its views.
    pub is_held: bool,
    /// The unit for which the other writes of `main` wait, and the ticks that it has left for that.
    pausing: Option<(u64, u32)>,
    /// Lenders that have granted nothing since an attempt has waited for them in vain.
    silent: BTreeSet<u16>,
    /// Locks of no running attempt.
    unused: BTreeSet<(u16, LockName)>,
    /// The returns of the outbox that were sent, with the ticks since.
    sent: BTreeMap<(u16, LockName), u32>,
    /// Those that their lenders have confirmed.
    returned: BTreeSet<(u16, LockName)>,
}

/// Whether a message is repeated that was first sent so many ticks ago.
fn is_due(ticks: u32) -> bool {
    ticks > 1 && (ticks.is_power_of_two() || ticks.is_multiple_of(REPEAT_TICKS_MAX))
}

impl Borrower {
    /// The state of a new leader. No other leader may use the numbers that follow `last`.
    pub fn new(last: u64) -> Borrower {
        Borrower {
            last,
            ..Borrower::default()
        }
    }

    /// Number of units that wait or run.
    pub fn units(&self) -> usize {
        self.units.len()
    }

    /// The keys that each unit has or waits for.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let loans = self.units.values().flat_map(|it| it.loans.values());
        loans.flat_map(|it| it.demand.claim.keys.iter().map(|key| &key[..]))
    }

    /// Whether [`advance`](Self::advance) has nothing to do.
    pub fn is_idle(&self, ledger: &Ledger) -> bool {
        self.units.is_empty()
            && self.unused.is_empty()
            && self.sent.is_empty()
            && ledger.committed().outbox().is_empty()
    }

    /// The unit for which all other writes of `main` have to wait.
    pub fn pausing(&self) -> Option<u64> {
        self.pausing.map(|(unit, _)| unit)
    }

    /// Lets the other writes of `main` wait for a running attempt, because they change which keys it needs.
    pub fn pause(&mut self, number: u64) {
        let unit = self
            .units
            .get(&number)
            .filter(|it| it.attempt.is_some() && (it.lapses < LAPSES_MAX || it.kept > 0));
        self.pausing = self.pausing.or(unit.map(|it| (number, 1 << it.lapses)));
    }

    /// Adds a unit with these demands, by lender. Returns its number.
    pub fn add(&mut self, demands: BTreeMap<u16, Demand>) -> u64 {
        self.insert(None, demands)
    }

    /// Reserves the last place of the queue, unless one is reserved. Returns true if all units before it have started.
    /// Later units pass that place while it is empty.
    pub fn reserve(&mut self) -> bool {
        let place = self.reserved.unwrap_or_else(|| self.next_number());
        self.reserved = Some(place);
        let mut earlier = self.units.range(..place);
        earlier.all(|(_, it)| it.attempt.is_some() || it.refusal.is_some())
    }

    /// Whether a unit holds loans, and has needed further keys in run after run for longer than a second. It may keep
    /// them until its time is over.
    pub fn has_long_search(&self) -> bool {
        let mut running = self.attempts.values().map(|number| &self.units[number]);
        running.any(|it| it.runs >= SEARCH_RUNS_MIN && it.age > PATIENCE_TICKS)
    }

    /// As [`add`](Self::add), but at the [reserved](Self::reserve) place, which stays reserved.
    pub fn add_reserved(&mut self, demands: BTreeMap<u16, Demand>) -> u64 {
        self.insert(self.reserved, demands)
    }

    /// Gives the reserved place up.
    pub fn end_reservation(&mut self) {
        self.reserved = None;
    }

    fn insert(&mut self, place: Option<u64>, demands: BTreeMap<u16, Demand>) -> u64 {
        let number = place.unwrap_or_else(|| self.next_number());
        let unit = Unit {
            loans: Loan::all(demands),
            ..Unit::default()
        };
        let other = self.units.insert(number, unit);
        debug_assert!(other.is_none(), "a place has one unit");
        self.may_start = true;
        number
    }

    fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Gives a unit other demands. It returns the keys that it has, and keeps its place and its age.
    pub fn replace(&mut self, number: u64, demands: BTreeMap<u16, Demand>) {
        self.release(number);
        let unit = self.units.get_mut(&number).expect("the unit has not ended");
        (unit.loans, unit.refusal) = (Loan::all(demands), None);
    }

    /// Whether a unit waits for its first attempt, and is not [late](Self::is_late).
    pub fn is_unstarted(&self, number: u64) -> bool {
        let is_new = |it: &Unit| it.attempt.is_none() && it.refusal.is_none() && it.runs == 0;
        self.units.get(&number).is_some_and(is_new) && !self.is_late(number)
    }

    /// Whether a unit has waited for lenders for as long as a first attempt may take.
    pub fn is_late(&self, number: u64) -> bool {
        let unit = self.units.get(&number);
        unit.is_some_and(|it| it.age > PATIENCE_TICKS)
    }

    /// Whether a lender has let an attempt time out, and has not answered since.
    pub fn is_silent(&self, lender: u16) -> bool {
        self.silent.contains(&lender)
    }

    /// No unit has a higher number than this, and all later ones will, except one at the reserved place.
    pub fn last_unit(&self) -> u64 {
        self.last
    }

    /// The progress of a unit; `None` if it has ended, or was added in another term.
    pub fn status(&self, number: u64) -> Option<Status<'_>> {
        let unit = self.units.get(&number)?;
        Some(match (&unit.refusal, unit.attempt) {
            (Some(refusal), _) => Status::Failed(refusal),
            (None, _) if unit.loans.values().all(Loan::is_granted) => {
                Status::Ready(&unit.loans, unit.runs)
            }
            (None, _) => Status::Waiting,
        })
    }

    fn is_ready(&self, number: u64) -> bool {
        matches!(self.status(number), Some(Status::Ready(..)))
    }

    /// A ready unit has run, and was undone because it needs these further keys. `base` is its demand on a new lender.
    pub fn extend(
        &mut self,
        replica: &mut impl Replica,
        number: u64,
        claims: &BTreeMap<u16, Claim>,
        base: &Demand,
    ) {
        debug_assert!(self.is_ready(number), "a unit runs with all of its keys");
        let unit = self.units.get_mut(&number).expect("the unit is ready");
        (unit.runs, unit.waited, unit.kept) = (unit.runs + 1, 0, 0);
        for (&lender, claim) in claims {
            let loan = unit.loans.entry(lender).or_insert_with(|| Loan {
                demand: base.clone(),
                ..Loan::default()
            });
            loan.demand.claim.add(claim);
            loan.round = unit.runs;
        }
        let (unit, mut taken) = (&self.units[&number], Taken::default());
        let others = self.attempts.values().filter(|&&other| other != number);
        others.for_each(|other| taken.add(&self.units[other]));
        if taken.conflicts(unit) || unit.attempt.is_none() {
            return self.release(number);
        }
        unit.request(replica, &self.silent, None);
    }

    /// As [`extend`](Self::extend), for a unit that also has new queries, by lender.
    pub fn query(
        &mut self,
        replica: &mut impl Replica,
        number: u64,
        (mut claims, queries): (BTreeMap<u16, Claim>, BTreeMap<u16, Queries>),
        base: &Demand,
    ) {
        let unit = self.units.get_mut(&number).expect("the unit is ready");
        for (lender, queries) in queries {
            let loan = unit
                .loans
                .get_mut(&lender)
                .expect("the lender has answered");
            loan.demand.queries = Trailing(Some(queries));
            claims.entry(lender).or_default();
        }
        self.extend(replica, number, &claims, base);
    }

    /// A ready unit is executed: adds its returns to the entry of its own changes. `outcome` has the changes and the
    /// reply for a lender.
    pub fn on_executed(
        &mut self,
        replica: &mut impl Replica,
        number: u64,
        mut outcome: impl FnMut(u16) -> [Bytes; 2],
    ) {
        assert!(self.is_ready(number), "a unit runs with all of its keys");
        for (lender, lock) in self.end_attempt(number) {
            let ([changes, reply], at_ms) = (outcome(lender), replica.at_ms());
            replica.log(Record::Outbox(Return {
                lender,
                lock,
                at_ms,
                changes,
                reply,
            }));
        }
        self.units.remove(&number);
    }

    /// Lets a ready unit have its keys and its pause for so many ticks, unless it needs others.
    pub fn keep(&mut self, number: u64, ticks: u32) {
        debug_assert!(self.is_ready(number), "only granted keys are kept");
        self.units.entry(number).and_modify(|it| it.kept = ticks);
    }

    /// Ends a unit that is not executed.
    pub fn remove(&mut self, number: u64) {
        self.release(number);
        self.units.remove(&number);
    }

    /// Ends the attempt of a unit, if it has one, and returns the locks that it knows.
    fn end_attempt(&mut self, number: u64) -> Vec<(u16, LockName)> {
        let Some(unit) = self.units.get_mut(&number) else {
            return Vec::new();
        };
        if let Some(attempt) = unit.attempt.take() {
            let owner = self.attempts.remove(&attempt);
            debug_assert_eq!(owner, Some(number), "an attempt belongs to one unit");
        }
        self.pausing.take_if(|it| it.0 == number);
        unit.kept = 0;
        self.may_start = true;
        let take = |(&lender, loan): (&u16, &mut Loan)| {
            loan.round = 0;
            Some((lender, loan.grant.take()?.lock))
        };
        unit.loans.iter_mut().filter_map(take).collect()
    }

    /// Returns the keys of a unit unchanged. Unless it has failed, it queues again at its old place.
    pub fn release(&mut self, number: u64) {
        let locks = self.end_attempt(number);
        self.unused.extend(locks);
    }

    /// Receives GRANT.
    pub fn on_grant(&mut self, lender: u16, grant: Grant) {
        if self.silent.remove(&lender) {
            let delayed = self
                .units
                .values_mut()
                .filter(|it| it.loans.contains_key(&lender));
            delayed.for_each(|it| it.waited = it.waited.min(1));
        }
        self.on_held(lender, grant.lock);
        let number = self.attempts.get(&grant.lock.attempt);
        let loan = number.and_then(|it| self.units.get_mut(it)?.loans.get_mut(&lender));
        if let Some(loan) = loan.filter(|loan| !loan.is_granted()) {
            debug_assert!(grant.round <= loan.round, "a grant follows its request");
            // The lock can be a second one: after the next leader of `main` has returned the first, a lender locks
            // again for a deposed leader. That leader commits nothing.
            loan.grant = Some(grant);
        }
    }

    /// Receives REFUSE.
    pub fn on_refused(&mut self, attempt: u64, refusal: Refusal) {
        if let Some(&number) = self.attempts.get(&attempt) {
            debug_assert!(
                self.units[&number].refusal.is_none(),
                "a unit that has failed has no attempt"
            );
            self.units
                .entry(number)
                .and_modify(|it| it.refusal = Some(refusal));
            self.release(number);
        }
    }

    /// Receives a lock of HELD.
    pub fn on_held(&mut self, lender: u16, lock: LockName) {
        if !self.attempts.contains_key(&lock.attempt) {
            self.unused.insert((lender, lock));
        }
    }

    /// Receives RETURNED.
    pub fn on_returned(&mut self, lender: u16, lock: LockName) {
        self.returned.insert((lender, lock));
    }

    /// Whether a return of the outbox is committed in its lender, or was undone.
    pub fn has_returned(&self, ledger: &Ledger, name: &(u16, LockName)) -> bool {
        self.returned.contains(name) || !ledger.latest().outbox().contains_key(name)
    }

    /// A lender has another leader, which gets all unanswered messages again.
    pub fn on_new_leader(&mut self, replica: &mut impl Replica, lender: u16) {
        self.may_start = true;
        self.sent.retain(|&(of, _), _| of != lender);
        self.units
            .values()
            .for_each(|unit| unit.request(replica, &self.silent, Some(lender)));
    }

    /// Returns unused locks, sends the returns that are committed, and starts attempts.
    pub fn advance(&mut self, replica: &mut impl Replica, has_leader: impl Fn(u16) -> bool) {
        for (lender, lock) in std::mem::take(&mut self.unused) {
            if !replica
                .ledger()
                .latest()
                .outbox()
                .contains_key(&(lender, lock))
            {
                let (changes, reply, at_ms) = (Bytes::new(), Bytes::new(), replica.at_ms());
                replica.log(Record::Outbox(Return {
                    lender,
                    lock,
                    at_ms,
                    changes,
                    reply,
                }));
            }
        }
        let outbox = replica.ledger().committed().outbox();
        self.sent.retain(|name, _| outbox.contains_key(name));
        let new = outbox.iter().filter(|(it, _)| !self.sent.contains_key(it));
        for it in new.map(|(_, it)| it.clone()).collect::<Vec<_>>() {
            self.sent.insert((it.lender, it.lock), 0);
            replica.send(it.lender, Message::Return(it));
        }
        if !self.is_held && std::mem::take(&mut self.may_start) {
            self.start(replica, has_leader);
        }
    }

    /// The units that [`advance`](Self::advance) would start now, unless no other unit has to wait.
    pub fn starting_before_others(&self, has_leader: impl Fn(u16) -> bool) -> Vec<u64> {
        if self.is_held || !self.may_start || self.units.len() < self.attempts.len() + 2 {
            return Vec::new();
        }
        let decided = self.decide(has_leader);
        let has_queue = decided.iter().any(|it| it.is_queued);
        let starting = decided.iter().filter(|it| has_queue && it.starts);
        starting.map(|it| it.number).collect()
    }

    /// A unit without an attempt starts if it conflicts neither with a running attempt nor with an earlier unit that
    /// could start.
    fn decide(&self, has_leader: impl Fn(u16) -> bool) -> Vec<Decision> {
        let (mut taken, mut decided) = (Taken::default(), Vec::new());
        let mut has_queue = false;
        self.attempts
            .values()
            .for_each(|it| taken.add(&self.units[it]));
        for (&number, unit) in self.units.iter().filter(|it| it.1.attempt.is_none()) {
            let is_able = unit.refusal.is_none()
                && unit.backoff == 0
                && unit.loans.keys().all(|&it| has_leader(it));
            let is_queued = is_able && taken.conflicts(unit);
            decided.push(Decision {
                number,
                starts: is_able && !is_queued,
                is_queued,
            });
            let gives_way = is_queued && has_queue && unit.needs_whole_shard();
            if is_able && !gives_way {
                taken.add(unit);
            }
            has_queue |= is_queued;
        }
        decided
    }

    /// Starts the units that can.
    fn start(&mut self, replica: &mut impl Replica, has_leader: impl Fn(u16) -> bool) {
        if self.units.len() == self.attempts.len() {
            return;
        }
        for Decision {
            number,
            starts,
            is_queued,
        } in self.decide(has_leader)
        {
            let unit = self.units.get_mut(&number).expect("it was just listed");
            unit.is_queued = is_queued;
            if starts {
                debug_assert!(
                    unit.loans.values().all(|it| it.grant.is_none()),
                    "an attempt begins without the grants of an earlier one"
                );
                self.last += 1;
                (unit.attempt, unit.waited) = (Some(self.last), 0);
                self.attempts.insert(self.last, number);
                unit.request(replica, &self.silent, None);
            }
        }
    }

    /// Removes the confirmed returns from the outbox. The caller chooses a time at which that costs no sync.
    pub fn forget(&mut self, replica: &mut impl Replica) {
        for (lender, lock) in std::mem::take(&mut self.returned) {
            if replica
                .ledger()
                .latest()
                .outbox()
                .contains_key(&(lender, lock))
            {
                replica.log(Record::Forget(lender, lock));
            }
        }
    }

    /// Ten times a second: repeats messages, and ends attempts and units that have waited too long.
    pub fn tick(&mut self, replica: &mut impl Replica) {
        for (name, ticks) in &mut self.sent {
            *ticks = ticks.wrapping_add(1);
            let due = replica.ledger().committed().outbox().get(name);
            if let Some(it) = due
                .filter(|it| {
                    is_due(*ticks) && ticks.is_multiple_of(transfer_ticks(it.changes.len()))
                })
                .cloned()
            {
                replica.send(it.lender, Message::Return(it));
            }
        }
        match self.pausing.take() {
            Some(it) if self.units[&it.0].kept > 0 => self.pausing = Some(it),
            Some((number, 0)) => self
                .units
                .get_mut(&number)
                .into_iter()
                .for_each(|it| it.lapses += 1),
            pausing => self.pausing = pausing.map(|(number, ticks)| (number, ticks - 1)),
        }
        let mut released = Vec::new();
        for (&number, unit) in self.units.iter_mut().filter(|it| it.1.refusal.is_none()) {
            if unit.kept > 0 {
                unit.kept -= 1;
                continue;
            }
            let is_moving = unit.is_queued && !unit.loans.keys().any(|it| self.silent.contains(it));
            unit.age += u32::from(!is_moving);
            unit.waited += u32::from(unit.attempt.is_some());
            unit.backoff = unit.backoff.saturating_sub(1);
            if unit.age > AGE_TICKS_MAX {
                let is_searching = unit.runs > AGE_TICKS_MAX / PATIENCE_TICKS && unit.timeouts == 0;
                unit.refusal = Some(if is_searching {
                    Refusal::TooManyRuns
                } else {
                    Refusal::Unavailable
                });
                released.push(number);
            } else if unit.attempt.is_some()
                && unit.waited >= (PATIENCE_TICKS << unit.timeouts) + unit.transfer_ticks()
            {
                let missing = unit.loans.iter().filter(|(_, loan)| !loan.is_granted());
                // Otherwise the other ones were not asked.
                if missing.clone().all(|(it, _)| !self.silent.contains(it)) {
                    self.silent.extend(missing.map(|(lender, _)| lender));
                }
                (unit.timeouts, unit.backoff) = (unit.timeouts + 1, BACKOFF_TICKS);
                released.push(number);
            } else if is_due(unit.waited) && unit.waited.is_multiple_of(unit.transfer_ticks()) {
                unit.request(replica, &self.silent, None);
            }
        }
        released.into_iter().for_each(|number| self.release(number));
        self.may_start = true;
    }
}
