//! The states of the whole cluster, the steps between them, and the invariants across shards.
//!
//! Many states share each leader and message, so a state holds only their numbers. The real code runs once for each
//! pair of a leader's state and an event.

use std::rc::Rc;

use marline::command::ranges::MAIN;
use marline::loan::message::Message;
use marline::store::ledger::Ledger;

use super::leader::{Event, Leader};
use super::replica::{History, KEYS, Values, describe};
use super::table::{Interner, Map};
use super::{Config, Fault};

const SHARDS_MAX: usize = KEYS.len();
const IN_FLIGHT_MAX: usize = 14;
const NO_LEADER: u32 = u32::MAX;
const NO_MESSAGE: u16 = u16::MAX;

/// A state of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct State {
    /// By slot: the current leader of each shard, then the last deposed one of each.
    leaders: [u32; 2 * SHARDS_MAX],
    /// The sorted set of the messages in flight.
    network: [u16; IN_FLIGHT_MAX],
    /// The values on a single server that executes the units in the order of their commits.
    serial: u32,
}

impl State {
    pub(super) fn without_deposed(mut self) -> State {
        self.leaders[SHARDS_MAX..].fill(NO_LEADER);
        self
    }

    pub(super) fn without_messages(mut self) -> State {
        self.network.fill(NO_MESSAGE);
        self
    }

    /// Whether all messages of another state are in flight here too.
    pub(super) fn has_messages_of(&self, other: &State) -> bool {
        let mut messages = other.network.iter().take_while(|&&it| it != NO_MESSAGE);
        messages.all(|it| self.network.contains(it))
    }

    fn send(&mut self, message: u16) {
        if let Err(at) = self.network.binary_search(&message) {
            assert!(
                self.network.ends_with(&[NO_MESSAGE]),
                "the network is full: raise IN_FLIGHT_MAX"
            );
            self.network.copy_within(at..IN_FLIGHT_MAX - 1, at + 1);
            self.network[at] = message;
        }
    }

    fn remove(&mut self, message: u16) {
        let at = self
            .network
            .binary_search(&message)
            .expect("it is in flight");
        self.network.copy_within(at + 1.., at);
        self.network[IN_FLIGHT_MAX - 1] = NO_MESSAGE;
    }
}

/// An event on the leader in a slot.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) slot: u8,
    pub(super) event: Event,
    /// Whether it costs a fault. A received message then stays in flight.
    pub(super) is_fault: bool,
}

/// The result of an event.
struct Transition {
    leader: u32,
    sent: Vec<u16>,
    committed: Vec<Values>,
}

/// The events of a leader's state, and their results so far.
struct Cached {
    events: Vec<Event>,
    faults: Vec<Event>,
    transitions: Vec<(Event, Rc<Transition>)>,
}

/// The model of one configuration.
pub(super) struct Cluster {
    pub(super) config: Config,
    leaders: Interner<Rc<Leader>>,
    /// By the number of the leader's state.
    cache: Vec<Cached>,
    ledgers: Interner<Rc<Ledger>>,
    histories: Interner<Rc<History>>,
    messages: Interner<(u16, Message)>,
    serials: Interner<Values>,
    checked: Map<State, ()>,
}

impl Cluster {
    /// The model and its initial state.
    pub(super) fn new(config: Config) -> (Cluster, State) {
        let mut cluster = Cluster {
            config,
            leaders: Interner::new(),
            cache: Vec::new(),
            ledgers: Interner::new(),
            histories: Interner::new(),
            messages: Interner::new(),
            serials: Interner::new(),
            checked: Map::default(),
        };
        let values = KEYS
            .concat()
            .chars()
            .map(|it| (it, String::new()))
            .collect();
        let mut state = State {
            leaders: [NO_LEADER; _],
            network: [NO_MESSAGE; _],
            serial: cluster.serials.intern(values),
        };
        for shard in 0..config.shards() {
            state.leaders[usize::from(shard)] = cluster.intern(Leader::new(shard));
        }
        (cluster, state)
    }

    fn intern(&mut self, mut leader: Leader) -> u32 {
        self.ledgers.share(&mut leader.shard.ledger);
        self.histories.share(&mut leader.shard.history);
        let number = self.leaders.intern(Rc::new(leader));
        if number as usize == self.cache.len() {
            let leader = self.leaders.get(number);
            self.cache.push(Cached {
                events: leader.events(&self.config),
                faults: leader.faults(&self.config),
                transitions: Vec::new(),
            });
        }
        number
    }

    fn current(&self, state: &State) -> impl Iterator<Item = &Leader> {
        let numbers = state.leaders[..SHARDS_MAX]
            .iter()
            .filter(|&&it| it != NO_LEADER);
        numbers.map(|&it| &**self.leaders.get(it))
    }

    /// Whether all units are committed, and the locks and the outbox are empty.
    pub(super) fn is_finished(&self, state: &State) -> bool {
        self.current(state).all(|it| it.is_finished(&self.config))
    }

    /// The possible steps in a state.
    pub(super) fn steps(&self, state: &State, may_fail: bool) -> Vec<Step> {
        let mut steps = Vec::with_capacity(32);
        let may_double = may_fail && self.config.faults.contains(&Fault::Double);
        for (slot, &leader) in (0..).zip(&state.leaders) {
            if leader == NO_LEADER {
                continue;
            }
            let mut add = |event, is_fault| {
                steps.push(Step {
                    slot,
                    event,
                    is_fault,
                });
            };
            let cached = &self.cache[leader as usize];
            cached.events.iter().for_each(|&it| add(it, false));
            if may_fail {
                cached.faults.iter().for_each(|&it| add(it, true));
            }
            for &number in state.network.iter().take_while(|&&it| it != NO_MESSAGE) {
                let (lender, message) = self.messages.get(number.into());
                let to = if message.is_for_lender() {
                    *lender
                } else {
                    MAIN
                };
                if usize::from(to) == usize::from(slot) % SHARDS_MAX {
                    add(Event::Receive(number), false);
                    if may_double {
                        add(Event::Receive(number), true);
                    }
                }
            }
        }
        steps
    }

    fn transition(&mut self, number: u32, event: Event) -> Rc<Transition> {
        for (known, transition) in &self.cache[number as usize].transitions {
            if *known == event {
                return transition.clone();
            }
        }
        let mut leader = Leader::clone(self.leaders.get(number));
        let output = leader.step(&self.config, &self.messages.values, event);
        let sent = output
            .sent
            .into_iter()
            .map(|it| self.messages.intern(it) as u16);
        let transition = Rc::new(Transition {
            sent: sent.collect(),
            leader: if leader == **self.leaders.get(number) {
                number
            } else {
                self.intern(leader)
            },
            committed: output.committed,
        });
        assert!(self.messages.values.len() < NO_MESSAGE.into());
        let cached = &mut self.cache[number as usize];
        cached.transitions.push((event, transition.clone()));
        transition
    }

    /// The state after a step. Panics if that violates an invariant.
    pub(super) fn take(&mut self, mut state: State, step: Step) -> State {
        let slot = usize::from(step.slot);
        let before = state.leaders[slot];
        let transition = self.transition(before, step.event);
        state.leaders[slot] = transition.leader;
        match step.event {
            Event::Receive(number) if !step.is_fault => state.remove(number),
            Event::Elect { kept } => {
                let deposed = self.transition(before, Event::Depose { kept });
                state.leaders[SHARDS_MAX + slot] = deposed.leader;
            }
            _ => {}
        }
        transition.sent.iter().for_each(|&it| state.send(it));
        if slot < SHARDS_MAX && transition.leader != before {
            for written in &transition.committed {
                state.serial = self.serialize(state.serial, written);
            }
            let current = state.without_deposed().without_messages();
            if self.checked.insert(current, ()).is_none() {
                self.check(&current);
            }
        }
        state
    }

    /// Executes a committed unit on the single server, which must compute the same values.
    fn serialize(&mut self, serial: u32, written: &Values) -> u32 {
        let mut values = self.serials.get(serial).clone();
        for (&key, value) in written {
            let ((read, id), before) = (value.split_at(value.len() - 1), &values[&key]);
            assert!(
                read == before && !read.contains(id),
                "invariant 5: unit {id} commits {key}={value} after {key}={before}"
            );
            values.insert(key, value.clone());
        }
        self.serials.intern(values)
    }

    /// Checks the fate of every return, and reads every key that is not locked.
    fn check(&self, state: &State) {
        let shard = |it: u16| &self.leaders.get(state.leaders[usize::from(it)]).shard;
        let outbox = shard(MAIN).ledger.committed().outbox();
        for (name @ (lender, lock), changes) in &shard(MAIN).history.decided {
            let ended = shard(*lender).history.ended.get(lock);
            let returned = ended.or(outbox.get(name).map(|it| &it.changes));
            assert!(
                returned.is_some(),
                "invariant 3: {lock:?} has left the outbox, but has not ended at lender {lender}"
            );
            assert!(
                returned.is_none_or(|it| it == changes),
                "invariant 4: {lock:?} gets {returned:?} instead of {changes:?}"
            );
        }
        for Leader { shard, .. } in self.current(state) {
            for (key, value) in &shard.history.values {
                let expected = &self.serials.get(state.serial)[key];
                assert!(
                    shard.is_locked(*key) || value == expected,
                    "invariant 5: a read finds {key}={value} instead of {key}={expected}"
                );
            }
        }
    }

    /// A step as a line of a trace.
    pub(super) fn describe(&self, step: Step) -> String {
        let slot = usize::from(step.slot);
        let role = if slot < SHARDS_MAX { "" } else { "deposed " };
        let shard = ["main", "lender 1", "lender 2"][slot % SHARDS_MAX];
        let Event::Receive(number) = step.event else {
            return format!("{role}{shard}: {:?}", step.event);
        };
        let (lender, message) = self.messages.get(number.into());
        let copy = if step.is_fault { "a copy of " } else { "" };
        format!(
            "{role}{shard}: receives {copy}{} (lender {lender})",
            describe(message)
        )
    }
}
