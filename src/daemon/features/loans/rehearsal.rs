//! A script whose calls on a large key depend on each other: the lender continues it, to foresee those calls.
//!
//! ```text
//!   main                                          lender
//!   a run lacks an answer: script, its replies ─▶ runs the script: those replies, then its own keys
//!           ◀──────────────────────────────────── the further calls that it has made
//!   all these calls, without a run ─────────────▶ answers them, as in any round
//! ```
//!
//! Invariant: a rehearsal only chooses calls. A run gets an answer only for a call that it makes itself, so a wrong
//! forecast costs time and nothing else. That is why the lender may guess the replies of all other keys.

use std::collections::{BTreeMap, BTreeSet};

use super::trial::{self, Bounds};
use crate::command::codec::{Encoded, Key};
use crate::command::data::Command;
use crate::command::rehearsal::Rehearsal;
use crate::command::remote::{self, Answers, Call, Calls, Queries, Task};
use crate::engine::interpreter::remote::needs_only_outline;
use crate::engine::keyspace::Keyspace;
use crate::engine::transcript::Transcript;
use crate::loan::borrower::Loan;
use crate::node::Engine;
use crate::reactor::timer::Nanos;
use crate::script::Scripts;
use crate::script::commands::Commands;
use crate::testing::buggify::{self, Size};
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

/// Runs before the first rehearsal, which costs about as much as these.
const RUNS_MIN: usize = 4;
/// Runs after which the pause between two rehearsals doubles, each time that their number does: they do not help.
const PATIENT_RUNS: u32 = 16;
/// A rehearsal adds at least so many commands, and so many for each earlier one. The cost of all rounds is thus linear.
const COMMANDS_MIN: usize = 2_048;
const GROWTH: usize = 8;
/// The longest time for the earlier commands, and for the further ones: the lender serves no client meanwhile.
const NANOS_MAX: Nanos = 200_000_000;
/// The further ones get this time, or [`GROWTH`] times that of the earlier ones.
const FURTHER_NANOS_MIN: Nanos = 50_000_000;
/// The checks for each command, which end a script that never stops after a wrong guess.
const COMMAND_CHECKS: usize = 4;
/// The most bytes of the arguments and the answers of the further calls.
const BYTES_MAX: usize = 16 << 20;

/// Reads the monotonic clock.
pub(super) type Clock<'c> = &'c mut dyn FnMut() -> Nanos;

/// In `main`: lets the next run record its script, if a rehearsal is due after so many runs.
pub(super) fn prepare(engine: &Engine, runs: u32, seed: u64) {
    let first = buggify::size(Size::LentKey, RUNS_MIN).min(RUNS_MIN) as u32;
    // A run between two rehearsals corrects the arguments that come from other keys.
    let period = 2 * (runs / PATIENT_RUNS).next_power_of_two();
    let is_due = runs >= first && (runs - first).is_multiple_of(period);
    if is_due && let Some(mut transcript) = engine.keyspace.transcript() {
        *transcript = Transcript::Wanted(seed);
    }
}

/// In `main`: by lender, the queries with the calls that a rehearsal has foreseen.
pub(super) fn receive(loans: &BTreeMap<u16, Loan>) -> BTreeMap<u16, Queries> {
    let foreseen = |(&lender, loan): (&u16, &Loan)| {
        let (queries, answers) = loan.answered()?;
        let (place, _) = asked(queries)?;
        let answer = answers.keys.get(place)?.answers.last()?;
        let mut queries = queries.clone();
        queries.calls.get_mut(place)?.pop();
        // A key that waits for the pieces of its image has no other call.
        let is_piece = |it: &Call| matches!(it.task, Task::Piece(_));
        for (place, further) in Calls::decode(&answer.reply).unwrap_or_default() {
            let calls = queries.calls.entry(place).or_default();
            if !calls.iter().any(is_piece) {
                calls.extend(further);
            }
        }
        Some((lender, queries))
    };
    loans.iter().filter_map(foreseen).collect()
}

/// The rehearsal that queries ask for, and the key whose calls end with it. Those are no guesses.
pub(super) fn asked(queries: &Queries) -> Option<(&(u8, Key), &Rehearsal)> {
    (queries.calls.iter()).find_map(|(place, calls)| match &calls.last()?.task {
        Task::Rehearse(it) => Some((place, &**it)),
        _ => None,
    })
}

/// In a lender, within a trial that has executed all other calls: the further calls of a script. `place`: the key of
/// its last call. `room`: the bytes that the grant may still have.
pub(super) fn foresee(
    keyspace: &mut Keyspace,
    bounds: &Bounds<'_>,
    answers: &Answers,
    place: &(u8, Key),
    rehearsal: &Rehearsal,
    room: usize,
    clock: Clock<'_>,
) -> Calls {
    // Its own machine keeps the variables of libraries, and the random numbers of this node, as they are.
    let function = rehearsal.function.as_deref();
    let loaded = Scripts::with_only(&rehearsal.source, function);
    let last = answers.keys.get(place).and_then(|it| it.answers.last());
    let (Some((scripts, program)), Some(last)) = (loaded, last) else {
        return Calls::new();
    };
    let is_foreign = |key: &Key| !answers.keys.contains_key(&(place.0, key.clone()));
    let mut samples = BTreeMap::new();
    for it in rehearsal.past.iter().filter(|it| is_foreign(&it.key)) {
        samples.insert((&it.name[..], Some(&it.key[..])), &it.reply[..]);
        samples.insert((&it.name[..], None), &it.reply[..]);
    }
    let past = rehearsal.past.iter().map(|it| &it.reply[..]);
    let mut stage = Stage {
        keyspace,
        bounds,
        answers,
        db: place.0,
        past: Vec::from_iter(past.chain([&last.reply[..]])),
        samples,
        replaced: BTreeSet::new(),
        deadline: clock() + NANOS_MAX,
        clock,
        commands: 0,
        checks: 0,
        random: fastrand::Rng::with_seed(rehearsal.seed ^ rehearsal.past.len() as u64),
        bytes_left: BYTES_MAX.min(room / 2),
        calls: Calls::new(),
    };
    scripts.seed(rehearsal.seed);
    let arguments = [rehearsal.keys.args(), rehearsal.arguments.args()];
    let mut result = Vec::new();
    // The calls are of use however the script ends.
    let _ = scripts.run(
        &program,
        arguments,
        &mut stage,
        &mut Reply::discarded(&mut result),
    );
    stage.calls
}

/// The name of a command, with its key or without.
type Likeness<'s> = (&'s [u8], Option<&'s [u8]>);

/// The commands of a script in a rehearsal.
struct Stage<'s> {
    keyspace: &'s mut Keyspace,
    bounds: &'s Bounds<'s>,
    /// The remote keys of this lender.
    answers: &'s Answers,
    db: u8,
    /// The replies to its first commands, which have been executed.
    past: Vec<&'s [u8]>,
    /// The last one of those for each kind of command on other keys.
    samples: BTreeMap<Likeness<'s>, &'s [u8]>,
    /// The remote keys that it has overwritten or deleted. `main` makes no call on those.
    replaced: BTreeSet<Key>,
    clock: Clock<'s>,
    deadline: Nanos,
    /// Its commands so far, and the checks of its time.
    commands: usize,
    checks: usize,
    random: fastrand::Rng,
    bytes_left: usize,
    calls: Calls,
}

impl Stage<'_> {
    fn commands_max(&self) -> usize {
        COMMANDS_MIN + GROWTH * self.past.len()
    }

    /// Replies as the last similar command on another key did.
    fn guess(&self, args: Args<'_>, reply: &mut Reply<'_>) {
        let sample = |key| self.samples.get(&(args.at(0), key)).copied();
        match sample(args.get(1)).or_else(|| sample(None)) {
            Some(sample) => reply.relay(sample),
            None => reply.nil(),
        }
    }

    /// Executes a command if it is one on a remote key, and notes its call. `None`: it exceeds a limit.
    fn try_command(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> Option<()> {
        let call = Call {
            task: Task::Command(OwnedArgs::copy(args)),
            is_resp3: reply.format() != ReplyFormat::Resp2,
            is_guess: true,
            at_ms: self.bounds.time.at_ms,
            random: self.random.u64(..),
        };
        let time = self.bounds.time;
        let command = trial::parsed(&call, self.db, time);
        let key = command.as_ref().and_then(remote::sole_key);
        let place = key.map(|key| (self.db, Key::from(key)));
        let place = place.filter(|it| self.answers.keys.contains_key(it));
        let (Some(command), Some(place)) = (command, place) else {
            self.guess(args, reply);
            return Some(());
        };
        if !self.bounds.allows(self.keyspace, self.db, &command) {
            return None;
        }
        let stored = self.keyspace.lookup(self.db, &place.1, time.at_ms);
        let is_call = match &command {
            Command::One(op) if needs_only_outline(&op.action, stored) => {
                if op.action.is_write() {
                    self.replaced.insert(place.1.clone());
                }
                false
            }
            _ => !self.replaced.contains(&place.1),
        };
        let (key, task) = ((self.db, &place.1[..]), (&call, Some(&command)));
        let answer = trial::execute(self.keyspace, time, key, task, self.bytes_left)?;
        let bytes = answer.bytes() + call.task.bytes() + size_of::<Call>();
        self.bytes_left = self.bytes_left.checked_sub(bytes)?;
        // The memory for the index of a long document is promised to a whole grant, or that is refused.
        if self.keyspace.has_long_writes() && !answer.changes.is_empty() {
            return None;
        }
        reply.relay(&answer.reply);
        drop(command);
        if is_call {
            self.calls.entry(place).or_default().push(call);
        }
        Some(())
    }
}

impl Commands for Stage<'_> {
    fn execute(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> bool {
        self.commands += 1;
        if let Some(known) = self.past.get(self.commands - 1) {
            reply.relay(known);
            if self.commands == self.past.len() {
                let now = (self.clock)();
                let spent = (now + NANOS_MAX).saturating_sub(self.deadline);
                self.deadline = now + (GROWTH as u64 * spent).clamp(FURTHER_NANOS_MIN, NANOS_MAX);
            }
            return true;
        }
        self.commands <= self.commands_max()
            && (self.clock)() < self.deadline
            && self.try_command(args, reply).is_some()
    }

    fn is_overdue(&mut self) -> bool {
        self.checks += 1;
        self.checks > COMMAND_CHECKS * self.commands_max() || (self.clock)() >= self.deadline
    }

    fn spare_bytes(&self) -> usize {
        self.bounds.account.spare_bytes()
    }

    fn is_allowed(&self, _: Args<'_>) -> Option<bool> {
        Some(true)
    }
}
