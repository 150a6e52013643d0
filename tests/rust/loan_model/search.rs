//! The breadth-first search of all states, and the continuations without faults.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::Config;
use super::cluster::{Cluster, State, Step};
use super::leader::Event;
use super::table::Map;

/// Ticks within which a cluster without faults finishes. A new attempt times out later, so that cannot hide a deadlock.
const RECOVERY_TICKS_MAX: u32 = 10;
/// Steps of a continuation after which it counts as a livelock.
const RECOVERY_STEPS_MAX: usize = 500;
/// Bounds the memory if a change of the state machines makes the search endless.
const VISITS_MAX: usize = 4_000_000;

/// A state with a shortest path to it.
#[derive(Clone, Copy)]
struct Visit {
    state: State,
    faults_left: u8,
    parent: Option<(u32, Step)>,
}

struct Search {
    cluster: Cluster,
    /// In the order of their depth.
    visits: Vec<Visit>,
    /// The indices of the visits, by their state without its messages.
    similar: Map<State, Vec<u32>>,
    /// The ticks that the continuation of a state takes.
    recoveries: Map<State, u32>,
    /// For the trace: the current visit, the kind of its continuation, and the steps after it.
    current: usize,
    continuation: Option<&'static str>,
    steps: Vec<Step>,
}

/// Checks all states of a configuration. If an invariant or an assertion of the product fails, prints the trace.
pub(super) fn check(config: Config) {
    let (cluster, state) = Cluster::new(config);
    let mut search = Search {
        cluster,
        visits: Vec::new(),
        similar: Map::default(),
        recoveries: Map::default(),
        current: 0,
        continuation: None,
        steps: Vec::new(),
    };
    search.add(Visit {
        state,
        faults_left: config.budget,
        parent: None,
    });
    println!("{config:?}");
    match catch_unwind(AssertUnwindSafe(|| {
        (search.explore(), search.recover_all())
    })) {
        Ok((states, ticks)) => println!("{states} states; each finishes within {ticks} ticks"),
        Err(panic) => {
            search.print_trace();
            resume_unwind(panic);
        }
    }
}

impl Search {
    /// Visits all states, and returns their number.
    fn explore(&mut self) -> usize {
        while let Some(&visit) = self.visits.get(self.current) {
            assert!(
                self.visits.len() <= VISITS_MAX,
                "the search exceeds {VISITS_MAX} states: lower the budget"
            );
            for step in self.cluster.steps(&visit.state, visit.faults_left > 0) {
                self.steps.clear();
                let state = self.take(visit.state, step);
                if state != visit.state {
                    let faults_left = visit.faults_left - u8::from(step.is_fault);
                    self.add(Visit {
                        state,
                        faults_left,
                        parent: Some((self.current as u32, step)),
                    });
                }
            }
            self.current += 1;
        }
        self.visits.len()
    }

    /// Queues a state, unless a known one differs only by further messages or faults left, and so has all its steps.
    fn add(&mut self, visit: Visit) {
        let similar = self
            .similar
            .entry(visit.state.without_messages())
            .or_default();
        let covers = |&known: &u32| {
            let known = &self.visits[known as usize];
            known.faults_left >= visit.faults_left && known.state.has_messages_of(&visit.state)
        };
        if !similar.iter().any(covers) {
            similar.push(self.visits.len() as u32);
            self.visits.push(visit);
        }
    }

    /// Takes a step, and adds it to the trace unless it has no effect.
    fn take(&mut self, state: State, step: Step) -> State {
        self.steps.push(step);
        let next = self.cluster.take(state, step);
        if next == state {
            self.steps.pop();
        }
        next
    }

    /// Continues every state with and without its messages. Returns the most ticks that this has taken.
    fn recover_all(&mut self) -> u32 {
        let mut ticks = 0;
        for current in 0..self.visits.len() {
            let state = self.visits[current].state.without_deposed();
            for (state, fate) in [(state, "arrive"), (state.without_messages(), "are lost")] {
                (self.current, self.continuation) = (current, Some(fate));
                self.steps.clear();
                ticks = ticks.max(self.recover(state));
            }
        }
        ticks
    }

    /// Takes all possible steps in rounds, and ticks when none has an effect. Returns the ticks until the end.
    fn recover(&mut self, mut state: State) -> u32 {
        let (mut ticks, mut passed) = (0, Vec::new());
        loop {
            assert!(
                ticks <= RECOVERY_TICKS_MAX && self.steps.len() <= RECOVERY_STEPS_MAX,
                "invariant 6: a unit, a lock or a return remains after {ticks} ticks without faults"
            );
            let known = self.recoveries.get(&state).map(|rest| ticks + rest);
            if let Some(total) = known.filter(|&it| it <= RECOVERY_TICKS_MAX) {
                ticks = total;
                break;
            }
            passed.push((state, ticks));
            let taken = self.steps.len();
            for step in self.cluster.steps(&state, false) {
                state = self.take(state, step);
            }
            if self.steps.len() > taken {
                continue;
            }
            if self.cluster.is_finished(&state) {
                break;
            }
            ticks += 1;
            for slot in 0..self.cluster.config.shards() as u8 {
                let (event, is_fault) = (Event::Ticks(1), false);
                state = self.take(
                    state,
                    Step {
                        slot,
                        event,
                        is_fault,
                    },
                );
            }
        }
        for (state, before) in passed {
            self.recoveries.insert(state, ticks - before);
        }
        ticks
    }

    fn print_trace(&self) {
        let (mut path, mut at) = (Vec::new(), self.current);
        while let Some((parent, step)) = self.visits[at].parent {
            path.push(step);
            at = parent as usize;
        }
        let print = |step: &Step| println!("  {}", self.cluster.describe(*step));
        println!("shortest trace, after {} states:", self.visits.len());
        path.iter().rev().for_each(print);
        if let Some(fate) = self.continuation {
            println!("the faults end, deposed leaders stop, and the messages in flight {fate}:");
        }
        self.steps.iter().for_each(print);
    }
}
