//! The states that a group of keys may have, and what the queries of other clients may find of it.
//!
//! Such a query must see each unit that was acknowledged before its request, and none that was rejected or sent after
//! its reply. It sees each of the others whole or not at all, and those with a common key in their order.
//!
//! A group is not checked after a power failure that may have lost its writes.

use std::collections::BTreeSet;

use super::super::swarm::Losses;
use super::super::world::troubles::Trouble;
use super::super::world::{Entrance, World};
use super::commands::{Command, Form, KEYS, Names, Unit};
use super::model::{self, Document, Span, State};
use super::replies::{NO_MEMORY, TIMEOUT};

const SECOND: u64 = 1_000_000_000;
/// How long after its cause a loss of keys may show: it may need an election.
const LOSS_DELAY_NS: u64 = 15 * SECOND;
/// Tolerance for expiry times: nodes learn the time from each other, over slow links.
const EXPIRY_NS: u64 = SECOND;
/// The time limits of a query in a transaction or a script, and of any other, by a clock that drifts.
const TIMEOUTS_NS: [u64; 2] = [4 * SECOND, 28 * SECOND];
/// Possible states above which a client takes new keys.
const STATES_MAX: usize = 500;
const ALL_KEYS: u8 = (1 << KEYS) - 1;

/// What a seed may do to keys.
#[derive(Clone, Copy)]
pub struct Rules {
    pub losses: Losses,
    pub clocks_agree: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// With the result of each command.
    Done(Vec<String>),
    Rejected,
    /// It was executed in its place, or never will be.
    Unknown,
}

/// A unit that has ended for its client.
struct Ended {
    unit: Unit,
    span: Span,
    outcome: Outcome,
}

/// What a query of another client has found.
pub struct Sighting {
    pub span: Span,
    /// Whether it has read all keys at one moment.
    pub is_atomic: bool,
    pub found: [String; KEYS],
}

/// The units so far that a query may have seen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cut {
    state: State,
    /// The keys of the others, as bits.
    frozen: u8,
    /// The query has seen no unit that was sent later.
    until: u64,
}

/// The keys of one client.
pub struct Group {
    pub names: Names,
    pub created_at: u64,
    /// Whether its keys may change in ways that the model lacks.
    pub is_unpredictable: bool,
    /// Those that wait for the outcomes of the pending units.
    pub sightings: Vec<Sighting>,
    rules: Rules,
    entrance: Entrance,
    states: BTreeSet<State>,
    history: Vec<Ended>,
    /// After each own query of all keys: the length of the history, the time and the states.
    checkpoints: Vec<(usize, u64, BTreeSet<State>)>,
}

impl Group {
    pub fn new(rules: Rules, names: Names, entrance: Entrance, now: u64) -> Group {
        let states = BTreeSet::from([State::default()]);
        Group {
            names,
            created_at: now,
            is_unpredictable: false,
            sightings: Vec::new(),
            rules,
            entrance,
            checkpoints: vec![(0, 0, states.clone())],
            states,
            history: Vec::new(),
        }
    }

    pub fn may_lack_shared_index(&self) -> bool {
        self.states.iter().any(|it| !it[0].has_shared)
    }

    /// Whether a unit has an unknown outcome, and no query has followed it.
    pub fn is_in_doubt(&self) -> bool {
        let recent = &self.history[self.checkpoints.last().unwrap().0..];
        recent.iter().any(|it| it.outcome == Outcome::Unknown)
    }

    /// Whether a trouble may have affected the keys.
    fn has_met(&self, world: &World, is_match: impl Fn(Trouble) -> bool) -> bool {
        world
            .troubles
            .any_since(self.created_at.saturating_sub(LOSS_DELAY_NS), is_match)
    }

    fn is_checked(&self, world: &World) -> bool {
        let may_roll_back = self.rules.losses == Losses::Unsynced
            && self.has_met(world, |it| it == Trouble::PowerFailure);
        !self.is_unpredictable && !may_roll_back
    }

    /// What expiry and eviction may have left of a key at some time of a span.
    fn remains(&self, world: &World, key: Option<Document>, span: Span) -> Vec<Option<Document>> {
        let Some(key) = key else { return vec![None] };
        let clocks_agree = self.rules.clocks_agree;
        let may_end = |expiry: Span| !clocks_agree || expiry.0 <= span.1.saturating_add(EXPIRY_NS);
        let may_last = |expiry: Span| !clocks_agree || span.0 <= expiry.1.saturating_add(EXPIRY_NS);
        let is_evictable = self.rules.losses == Losses::Evicted
            || world.plan().eviction != "noeviction" && key.expiry.is_some();
        let may_be_evicted =
            is_evictable && self.has_met(world, |it| matches!(it, Trouble::Memory(_)));
        let mut all =
            Vec::from_iter((may_be_evicted || key.expiry.is_some_and(may_end)).then_some(None));
        if key.expiry.is_none_or(may_last) {
            all.extend(key.text_expiry.is_none_or(may_last).then_some(Some(key)));
            all.extend(
                key.text_expiry
                    .is_some_and(may_end)
                    .then_some(Some(key.without_text())),
            );
        }
        all
    }

    /// The states after a unit, if only these keys may have expired before it. `fits` gets the number of each command
    /// with its possible results.
    fn after(
        &self,
        world: &World,
        state: State,
        (ended, keys): (&Ended, u8),
        fits: impl Fn(usize, Vec<String>) -> bool,
    ) -> Vec<State> {
        let (mut states, commands) = (vec![state], &ended.unit.commands);
        let databases = 0..=usize::from(commands.contains(&Command::Swap));
        for (db, key) in databases.flat_map(|db| {
            (0..KEYS)
                .filter(move |it| keys & 1 << it != 0)
                .map(move |it| (db, it))
        }) {
            let remains = self.remains(world, state[db].keys[key], ended.span);
            let variants = |mut state: State| {
                remains.iter().map(move |it| {
                    state[db].keys[key] = *it;
                    state
                })
            };
            states = states.into_iter().flat_map(variants).collect();
        }
        for (at, command) in commands.iter().enumerate() {
            states.retain_mut(|state| {
                fits(
                    at,
                    model::apply(state, *command, self.names.is_json, ended.span),
                )
            });
        }
        states
    }

    /// Continues with the next unit of the client. Panics if no state explains its reply.
    pub fn advance(&mut self, world: &World, unit: Unit, sent_at: u64, outcome: Outcome) {
        let (now, is_alone) = (world.net.now(), unit.form == Form::Alone);
        let results = match &outcome {
            Outcome::Done(results) => results.clone(),
            _ => Vec::new(),
        };
        // It deletes in batches.
        self.is_unpredictable |=
            results.is_empty() && unit.commands.contains(&Command::DropWithKeys);
        self.is_unpredictable |= self.states.len() > STATES_MAX;
        let has_read_all = unit.commands.iter().zip(&results).any(|(command, result)| {
            let has_failed = result == TIMEOUT || result == NO_MEMORY;
            matches!(command, Command::Query(query) if query.is_shared()) && !has_failed
        });
        let span = (
            sent_at,
            if outcome == Outcome::Unknown {
                u64::MAX
            } else {
                now
            },
        );
        self.history.push(Ended {
            unit,
            span,
            outcome,
        });
        let ended = self.history.last().unwrap();
        if !self.is_checked(world) {
            // The client still has to know when to create the shared index.
            let mut state = State::default();
            state[0].has_shared = !results
                .iter()
                .any(|it| has_read_all && it == model::NO_INDEX);
            self.states = BTreeSet::from([state]);
        } else if ended.outcome != Outcome::Rejected {
            let may_time_out = now - sent_at >= TIMEOUTS_NS[usize::from(is_alone)];
            let may_lack_memory = self.has_met(world, |it| matches!(it, Trouble::Memory(_)));
            let fits = |at: usize, expected: Vec<String>| {
                let may_be_refused = may_lack_memory && ended.unit.commands[at].written() == 0;
                results.get(at).is_none_or(|it| {
                    expected.contains(it)
                        || it == TIMEOUT && may_time_out
                        || it.contains(NO_MEMORY) && may_be_refused
                })
            };
            let after = self
                .states
                .iter()
                .flat_map(|it| self.after(world, *it, (ended, ALL_KEYS), fits));
            let mut states = BTreeSet::from_iter(after);
            assert!(
                !states.is_empty(),
                "a reply does not follow from the earlier units of its client: {:?} {results:?}\nafter {:?}\n{}",
                ended.unit,
                self.states.last().unwrap()[0],
                self.describe(self.history.len())
            );
            states.extend(self.states.iter().filter(|_| results.is_empty()));
            self.states = states;
        }
        if has_read_all {
            self.checkpoints
                .push((self.history.len(), now, self.states.clone()));
        }
    }

    /// Checks the sightings, when the client has no pending unit.
    pub fn check_sightings(&mut self, world: &World) {
        for sighting in std::mem::take(&mut self.sightings) {
            let (from, until) = sighting.span;
            assert!(
                !self.is_checked(world) || self.explains(world, &sighting),
                "a query has missed a write, or seen a part of a unit: {:?} from {:.3} to {:.3} s\n{}",
                sighting.found,
                from as f64 / 1e9,
                until as f64 / 1e9,
                self.describe(self.history.partition_point(|it| it.span.0 < from))
            );
        }
    }

    fn explains(&self, world: &World, sighting: &Sighting) -> bool {
        let (from, until) = sighting.span;
        let agrees = |state: &State, keys: u8| {
            (0..KEYS).filter(|it| keys & 1 << it != 0).all(|key| {
                let mut remains = self
                    .remains(world, state[0].keys[key], sighting.span)
                    .into_iter();
                remains.any(|it| model::shown(it) == sighting.found[key])
            })
        };
        let (start, _, states) = self.checkpoints.iter().rfind(|it| it.1 <= from).unwrap();
        let mut cuts = BTreeSet::from_iter(states.iter().map(|&state| Cut {
            state,
            frozen: 0,
            until,
        }));
        for ended in &self.history[*start..] {
            let keys = ended
                .unit
                .commands
                .iter()
                .fold(0, |all, it| all | it.written());
            if keys == 0 || ended.outcome == Outcome::Rejected {
                continue;
            }
            for cut in std::mem::take(&mut cuts) {
                if cut.frozen & keys == 0 && ended.span.0 < cut.until {
                    let after = self.after(world, cut.state, (ended, keys), |_, _| true);
                    cuts.extend(after.into_iter().map(|state| Cut { state, ..cut }));
                }
                if ended.outcome == Outcome::Unknown {
                    cuts.insert(cut);
                } else if ended.span.1 > from && agrees(&cut.state, keys) {
                    let until = if sighting.is_atomic {
                        cut.until.min(ended.span.1)
                    } else {
                        until
                    };
                    cuts.insert(Cut {
                        frozen: cut.frozen | keys,
                        until,
                        ..cut
                    });
                }
            }
        }
        cuts.iter().any(|it| agrees(&it.state, ALL_KEYS))
    }

    /// The units around a position in the history.
    fn describe(&self, position: usize) -> String {
        let line = |Ended {
                        unit,
                        span,
                        outcome,
                    }: &Ended| {
            let [from, until] = [span.0, span.1].map(|ns| ns as f64 / 1e9);
            format!(
                "  {from:.3} to {until:.3} s: {:?} {:?} {outcome:?}",
                unit.form, unit.commands
            )
        };
        let lines = Vec::from_iter(
            self.history
                .iter()
                .skip(position.saturating_sub(20))
                .take(40)
                .map(line),
        );
        format!(
            "{:?} at {:?}\n{}",
            self.names,
            self.entrance,
            lines.join("\n")
        )
    }
}
