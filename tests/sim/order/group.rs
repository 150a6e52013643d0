//! The states that a group of keys may have, given all replies so far.

use std::collections::{BTreeMap, VecDeque};

use super::super::swarm::Losses;
use super::super::world::connection::Format;
use super::super::world::troubles::Trouble;
use super::super::world::{Entrance, World};
use super::commands::{Command, Keys, State, Values};

/// How long after its cause a loss of keys may show in a cluster, in nanoseconds: it may need an election.
const LOSS_DELAY_NS: u64 = 15_000_000_000;
/// Age of a write after which `--sync 1s` has synced it on a healthy disk, in nanoseconds.
const SYNCED_NS: u64 = 1_500_000_000;
/// Units to show when a check fails.
const HISTORY_MAX: usize = 30;

/// What a reply shows about a unit.
#[derive(Debug, Clone, Copy)]
pub enum Effect {
    Done(Values),
    None,
    /// It was executed in its place, or never will be.
    Unknown,
}

/// Keys with a common tag, which only one client uses.
pub struct Group {
    pub tag: String,
    /// How its client is connected.
    way: (Entrance, Format),
    pub states: Vec<State>,
    /// Earlier states that a power failure may bring back, each with the time of the last reply that has replaced it.
    replaced: BTreeMap<State, u64>,
    /// When the last executed unit was sent.
    checked_at: u64,
    /// The last units: times of the call and the reply, command, effect.
    history: VecDeque<(u64, u64, Command, Effect)>,
}

impl Group {
    pub fn new(tag: String, way: (Entrance, Format), now: u64) -> Group {
        Group {
            tag,
            way,
            states: vec![State::default()],
            replaced: BTreeMap::new(),
            checked_at: now,
            history: VecDeque::new(),
        }
    }

    /// Whether its keys may be in several shards.
    pub fn is_scattered(&self) -> bool {
        self.tag.starts_with(super::SCATTERED)
    }

    /// Continues with the next unit of the client. Panics if no state explains its reply.
    pub fn advance(
        &mut self,
        world: &World,
        losses: Losses,
        (command, sent_at): (Command, u64),
        effect: Effect,
    ) {
        let now = world.net.now();
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back((sent_at, now, command, effect));
        match losses {
            Losses::None => {}
            Losses::Evicted => self.add_evictions(world),
            Losses::Unsynced => self.add_rollbacks(world),
        }
        let before = self.states[0];
        let replaces = |state: &&State| {
            let mut after = **state;
            command.apply(&mut after);
            after != **state
        };
        if losses == Losses::Unsynced && !matches!(effect, Effect::None) {
            let replaced = self.states.iter().filter(replaces);
            self.replaced.extend(replaced.map(|state| (*state, now)));
        }
        match effect {
            Effect::None => {}
            Effect::Done(values) => {
                self.checked_at = sent_at;
                self.states
                    .retain_mut(|state| command.apply(state) == values);
            }
            Effect::Unknown => {
                for at in 0..self.states.len() {
                    self.states.push(self.states[at]);
                    command.apply(&mut self.states[at]);
                }
            }
        }
        if self.states.len() > 1 {
            self.states.sort_unstable();
            self.states.dedup();
        }
        assert!(
            !self.states.is_empty(),
            "{} {:?}: the units of a client have not taken effect once and in order: {command:?} {effect:?} after {before:?}\n{}",
            self.tag,
            self.way,
            self.describe()
        );
    }

    /// The earliest time of a loss that may not have shown yet.
    fn losses_since(&self, world: &World) -> u64 {
        let delay = [LOSS_DELAY_NS, 0][usize::from(world.plan().is_standalone)];
        self.checked_at.saturating_sub(delay)
    }

    /// Adds the states in which keys are missing, if a node has lacked memory.
    fn add_evictions(&mut self, world: &World) {
        let lacks_memory = |it| matches!(it, Trouble::Memory(_));
        if !world
            .troubles
            .any_since(self.losses_since(world), lacks_memory)
        {
            return;
        }
        let evictions: [fn(&mut Keys); 3] = [
            |keys| keys.value = None,
            |keys| keys.jobs = 0,
            |keys| keys.active = 0,
        ];
        for (db, evict) in [0, 1]
            .into_iter()
            .flat_map(|db| evictions.map(|it| (db, it)))
        {
            for at in 0..self.states.len() {
                let mut state = self.states[at];
                evict(&mut state[db]);
                if state != self.states[at] {
                    self.states.push(state);
                }
            }
        }
    }

    /// Adds the earlier states that a power failure may have brought back: those after which no write was synced.
    fn add_rollbacks(&mut self, world: &World) {
        let mut failures = world.troubles.since(self.losses_since(world));
        let Some(failure) = failures.find(|it| it.trouble == Trouble::PowerFailure) else {
            return;
        };
        // The machine keeps what its last process has not synced, and a disk in trouble syncs nothing.
        let mut synced_at = failure.from.saturating_sub(SYNCED_NS);
        let delays = |it| {
            matches!(
                it,
                Trouble::Disk(_)
                    | Trouble::Space(_)
                    | Trouble::Paused(_)
                    | Trouble::Down(_)
                    | Trouble::Flaky(_)
            )
        };
        while let Some(delay) = (world.troubles.since(synced_at)).find(|it| {
            delays(it.trouble)
                && it.from < failure.from
                && it.from.saturating_sub(SYNCED_NS) < synced_at
        }) {
            synced_at = delay.from.saturating_sub(SYNCED_NS);
        }
        let is_unsynced = |at: u64| world.plan().sync == "never" || at >= synced_at;
        let unsynced = self.replaced.iter().filter(|(_, at)| is_unsynced(**at));
        self.states.extend(unsynced.map(|(state, _)| *state));
    }

    fn describe(&self) -> String {
        let line = |(sent_at, at, command, effect): &(u64, u64, Command, Effect)| {
            let [sent_at, at] = [sent_at, at].map(|ns| *ns as f64 / 1e9);
            format!("  {sent_at:.3} to {at:.3} s: {command:?} {effect:?}\n")
        };
        self.history.iter().map(line).collect()
    }
}
