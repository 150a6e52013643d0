//! One leader in one term: drives the real state machine as `features::loans` does.

use std::collections::BTreeMap;

use bytes::Bytes;
use marline::command::loan::{Claim, Extent};
use marline::command::ranges::MAIN;
use marline::loan::OVERDUE_TICKS;
use marline::loan::borrower::{Borrower, Status};
use marline::loan::lender::Lender;
use marline::loan::message::{Demand, Message};

use super::replica::{Admit, MAIN_KEY, Output, Shard, Turn, Values, decode, encode, owner};
use super::{Config, Fault};

/// Ticks after which a new message is repeated, a lock is reported, and a backoff has ended.
const REPEAT_TICKS: u8 = 3;
/// Ticks after which a first attempt has timed out, and its backoff has ended.
const RETRY_TICKS: u8 = 14;
/// Ticks after which a first attempt has just timed out.
const TIMEOUT_TICKS: u8 = 11;
/// The id of a lender's own write.
const LOCAL_ID: char = 'w';

/// An event on a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Event {
    /// The message with this number arrives.
    Receive(u16),
    /// The unit with this id takes its next step: it is added, extended, executed, or fails.
    Run(u8),
    /// The client of this unit disconnects. It repeats the unit later.
    Cancel(u8),
    /// A lender appends to one of its keys.
    Write(char),
    /// A turn ends. In `main`, `Wait` means that no lender has a known leader.
    Advance(Admit),
    /// `main` removes the confirmed returns.
    Forget,
    /// `main` finds another leader of this lender.
    NewLeader(u16),
    Ticks(u8),
    /// The oldest uncommitted entry commits.
    Commit,
    /// The leader undoes uncommitted entries, and keeps its term and its state machine.
    Undo {
        kept: u8,
    },
    /// A new leader commits so many uncommitted entries, and lacks the others.
    Elect {
        kept: u8,
    },
    /// The same election, for the old leader.
    Depose {
        kept: u8,
    },
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Machine {
    /// With the borrower's number for each unit that it has, by id, and whether its loan is a shared one.
    Main(Borrower, BTreeMap<u8, (u64, bool)>),
    Lender(Lender),
}

/// A replica that acts as the leader, and has applied all earlier terms.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Leader {
    pub(super) shard: Shard,
    machine: Machine,
    term: u64,
    /// If it is deposed: how many of its uncommitted entries have survived. It may still learn of their commit.
    surviving: Option<u8>,
}

impl Leader {
    pub(super) fn new(shard: u16) -> Leader {
        let machine = Machine::new(shard, 0);
        Leader {
            shard: Shard::new(shard),
            machine,
            term: 0,
            surviving: None,
        }
    }

    /// Whether all of its units are committed, and nothing remains of any loan.
    pub(super) fn is_finished(&self, config: &Config) -> bool {
        let shard = &self.shard;
        shard.uncommitted() == 0
            && match &self.machine {
                Machine::Main(it, _) => {
                    it.is_idle(&shard.ledger)
                        && it.pausing().is_none()
                        && shard.ledger.committed().outbox().is_empty()
                        && shard.latest(MAIN_KEY).len() == config.units.len()
                }
                Machine::Lender(it) => {
                    it.is_idle()
                        && !shard.ledger.has_locks()
                        && config
                            .writes_of(shard.number)
                            .all(|key| shard.latest(key).contains(LOCAL_ID))
                }
            }
    }

    /// The events that need neither a message nor a fault.
    pub(super) fn events(&self, config: &Config) -> Vec<Event> {
        let mut events = Vec::from_iter(config.writes_of(self.shard.number).map(Event::Write));
        if self.shard.number == MAIN {
            events.extend((1..=config.units.len() as u8).map(Event::Run));
            events.push(Event::Forget);
        }
        events.push(Event::Advance(Admit::Lock));
        if self.surviving.unwrap_or(self.shard.uncommitted()) > 0 {
            events.push(Event::Commit);
        }
        events
    }

    /// The events that cost a fault, apart from doubled messages.
    pub(super) fn faults(&self, config: &Config) -> Vec<Event> {
        let (mut events, len) = (Vec::new(), self.shard.uncommitted());
        let overdue = Event::Ticks(OVERDUE_TICKS as u8 + 1);
        for fault in config.faults {
            match (fault, &self.machine) {
                (Fault::Election, _) if self.surviving.is_none() => {
                    events.extend((0..=len).map(|kept| Event::Elect { kept }));
                }
                (Fault::Undo, _) => {
                    let first = self.surviving.unwrap_or(0);
                    events.extend((first..len).map(|kept| Event::Undo { kept }));
                }
                (Fault::Repeat, _) => events.push(Event::Ticks(REPEAT_TICKS)),
                (Fault::Timeout, Machine::Main(it, _)) if it.units() > 0 => {
                    events.push(Event::Ticks(RETRY_TICKS));
                }
                (Fault::Stall, Machine::Main(..)) => {
                    events.extend([
                        Event::Ticks(TIMEOUT_TICKS),
                        overdue,
                        Event::Advance(Admit::Wait),
                    ]);
                    events.extend((1..config.shards()).map(Event::NewLeader));
                }
                (Fault::Stall, _) => events.extend([overdue, Event::Advance(Admit::Wait)]),
                (Fault::Abort, Machine::Main(_, units)) => {
                    events.extend(units.keys().copied().map(Event::Cancel));
                }
                (Fault::Abort, _) => events.push(Event::Advance(Admit::Refuse)),
                (Fault::Election | Fault::Timeout | Fault::Double, _) => {}
            }
        }
        events
    }

    /// Handles an event. `messages` has all messages by number, each with its lender.
    pub(super) fn step(
        &mut self,
        config: &Config,
        messages: &[(u16, Message)],
        event: Event,
    ) -> Output {
        let mut turn = Turn::new(&mut self.shard);
        match event {
            Event::Commit => {
                self.surviving = self.surviving.map(|it| it - 1);
                turn.commit();
            }
            Event::Undo { kept } => turn.shard.undo(kept),
            Event::Elect { kept } => {
                turn.shard.undo(kept);
                (0..kept).for_each(|_| turn.commit());
                self.term += 1;
                self.machine = Machine::new(turn.shard.number, self.term);
            }
            Event::Depose { kept } => {
                self.surviving = Some(kept);
                return turn.output;
            }
            Event::Receive(number) => {
                let (lender, message) = messages[usize::from(number)].clone();
                self.machine.receive(&mut turn, lender, message);
            }
            // It could neither commit nor appear in a grant.
            Event::Write(_) if self.surviving.is_some() => {}
            _ => self.machine.step(config, &mut turn, event),
        }
        if !config.has_long_turns && !matches!(event, Event::Advance(_)) {
            self.machine
                .step(config, &mut turn, Event::Advance(Admit::Lock));
            if let Machine::Main(borrower, _) = &mut self.machine {
                borrower.forget(&mut turn);
            }
        }
        turn.output
    }
}

impl Machine {
    fn new(shard: u16, term: u64) -> Machine {
        match shard {
            // A real leader starts at a random number, so later attempts may have lower numbers.
            MAIN => Machine::Main(Borrower::new((term ^ 1) * 100), BTreeMap::new()),
            _ => Machine::Lender(Lender::new(shard)),
        }
    }

    fn receive(&mut self, turn: &mut Turn<'_>, lender: u16, message: Message) {
        match (self, message) {
            (Self::Lender(it), Message::Lend(request)) => it.on_lend(request, 0),
            (Self::Lender(it), Message::Return(returned)) => it.on_return(turn, &returned),
            (Self::Main(it, _), Message::Grant(grant)) => it.on_grant(lender, grant),
            (Self::Main(it, _), Message::Refuse(attempt, cause)) => it.on_refused(attempt, cause),
            (Self::Main(it, _), Message::Held(locks)) => {
                locks.into_iter().for_each(|lock| it.on_held(lender, lock));
            }
            (Self::Main(it, _), Message::Returned(lock)) => it.on_returned(lender, lock),
            (_, message) => unreachable!("the model has no receiver for {message:?}"),
        }
    }

    fn step(&mut self, config: &Config, turn: &mut Turn<'_>, event: Event) {
        match (self, event) {
            (Self::Main(it, units), Event::Run(id)) => run(config, turn, it, units, id),
            (Self::Main(it, units), Event::Cancel(id)) => {
                it.remove(units.remove(&id).expect("the unit was added").0);
            }
            (Self::Main(it, _), Event::Advance(admit)) => {
                if !it.is_idle(&turn.shard.ledger) {
                    it.advance(turn, |_| admit == Admit::Lock);
                }
            }
            (Self::Main(it, _), Event::Forget) => it.forget(turn),
            (Self::Main(it, _), Event::NewLeader(lender)) => it.on_new_leader(turn, lender),
            (Self::Main(it, _), Event::Ticks(ticks)) => {
                (0..ticks).for_each(|_| it.tick(turn));
                it.forget(turn);
            }
            (Self::Lender(it), Event::Advance(admit)) => {
                turn.admit = admit;
                if !it.is_idle() {
                    it.advance(turn);
                }
            }
            (Self::Lender(it), Event::Ticks(ticks)) => (0..ticks).for_each(|_| it.tick(turn)),
            (Self::Lender(_), Event::Write(key)) => {
                let value = turn.shard.latest(key);
                if !turn.shard.is_locked(key) && !value.contains(LOCAL_ID) {
                    turn.execute([(key, format!("{value}{LOCAL_ID}"))].into(), |_| {});
                }
            }
            _ => unreachable!("{event:?} is not an event of this state machine"),
        }
    }
}

/// The claims for some keys, by lender. A capital letter also claims the rest of its key's shard.
fn claims(keys: &str) -> BTreeMap<u16, Claim> {
    let mut claims = BTreeMap::<u16, Claim>::new();
    for letter in keys.chars() {
        let key = letter.to_ascii_lowercase();
        let claim = claims.entry(owner(key)).or_default();
        claim.keys.insert([key as u8].into());
        if letter != key {
            claim.extent = Extent::Shard;
        }
    }
    claims
}

fn demands(claims: BTreeMap<u16, Claim>) -> BTreeMap<u16, Demand> {
    let demand = |claim| Demand {
        claim,
        ..Demand::default()
    };
    let claims = claims.into_iter();
    claims.map(|(lender, it)| (lender, demand(it))).collect()
}

/// Takes the next step of a unit. Its client repeats it on every leader whose log lacks it.
fn run(
    config: &Config,
    turn: &mut Turn<'_>,
    borrower: &mut Borrower,
    units: &mut BTreeMap<u8, (u64, bool)>,
    id: u8,
) {
    let (stages, digit) = (config.units[usize::from(id) - 1], char::from(b'0' + id));
    let (shared, stages) = stages
        .split_once('>')
        .map_or((None, stages), |(all, own)| (Some(all), own));
    let stage = |runs: u32| stages.split('+').nth(runs as usize).map(claims);
    let own = || demands(stage(0).unwrap_or_default());
    let Some(&(number, is_shared)) = units.get(&id) else {
        if !turn.shard.latest(MAIN_KEY).contains(digit) {
            let number = borrower.add(own());
            if let Some(keys) = shared {
                borrower.replace(number, demands(claims(keys)));
            }
            units.insert(id, (number, shared.is_some()));
        }
        return;
    };
    if is_shared {
        units.insert(id, (number, false));
        return borrower.replace(number, own());
    }
    match borrower.status(number).expect("the unit has not ended") {
        Status::Waiting => return,
        Status::Failed(_) => {}
        Status::Ready(loans, runs) => {
            if let Some(claims) = stage(runs + 1) {
                return borrower.extend(turn, number, &claims, &Demand::default());
            }
            let grants = loans.values().filter_map(|it| it.grant.as_ref());
            let mut values: Values = grants.flat_map(|it| decode(&it.contents.images)).collect();
            assert!(
                values.len() == stages.matches(char::is_alphabetic).count(),
                "invariant 5: unit {id} is ready with only {values:?}"
            );
            values.insert(MAIN_KEY, turn.shard.latest(MAIN_KEY).to_owned());
            values.values_mut().for_each(|it| it.push(digit));
            let outcome = |lender| {
                let own = values
                    .clone()
                    .into_iter()
                    .filter(|it| owner(it.0) == lender);
                [encode(own), Bytes::new()]
            };
            turn.execute(values.clone(), |turn| {
                borrower.on_executed(turn, number, outcome);
            });
        }
    }
    borrower.remove(number);
    units.remove(&id);
}
