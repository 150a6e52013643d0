//! An exhaustive model check of the rule by which compaction may drop a value that was spilled to disk.
//!
//! A spilled value gets the next *id*, and its key keeps only a *stub* with that id. Nothing counts the references to
//! an id. Instead, **an id is dead if the last snapshot lacks it, and its spill had ended when that snapshot began.**
//!
//! The search takes every order of writes, undos, spills, loads, steps of a snapshot, readers, compactions and
//! restarts. It checks that each id which a key, an undo record, a snapshot or a reader holds is in a file. That needs
//! all [`Rules`]: without any one of them, it finds a lost value.
//!
//! A key also stands for a chunk of a list, which may be spilled while its key has uncommitted writes. The contents of
//! values are absent: an id never changes its value.
#![expect(
    clippy::disallowed_types,
    reason = "the search never iterates over its map"
)]

use std::collections::{HashMap, VecDeque};

const KEYS: usize = 2;
const UNCOMMITTED_MAX: usize = 2;

/// What makes the rule safe.
#[derive(Debug, Clone, Copy)]
struct Rules {
    /// A spill first gives a running snapshot the former state of its key, as a write does.
    spills_preserve: bool,
    /// So does a load.
    loads_preserve: bool,
    /// A snapshot also lists the ids in the uncommitted states of its keys.
    lists_uncommitted: bool,
    /// Compaction waits for the readers that are older than the snapshot.
    awaits_readers: bool,
    /// An id whose spill was running when the snapshot began is not dead.
    spares_running_spill: bool,
}

const ALL_RULES: Rules = Rules {
    spills_preserve: true,
    loads_preserve: true,
    lists_uncommitted: true,
    awaits_readers: true,
    spares_running_spill: true,
};

/// A set of ids, with one bit for each.
type Ids = u8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Value {
    /// In memory, or absent.
    Hot,
    Stub(u8),
}

impl Value {
    fn ids(self) -> Ids {
        match self {
            Value::Hot => 0,
            Value::Stub(id) => 1 << id,
        }
    }
}

fn ids_of(values: impl IntoIterator<Item = Value>) -> Ids {
    values.into_iter().fold(0, |all, it| all | it.ids())
}

/// The undo record of an uncommitted write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Record {
    key: usize,
    /// The value that it has replaced. `None`: it has changed a part, and rewinding that may load a chunk.
    replaced: Option<Value>,
}

/// The snapshot that is being taken. It has the committed state at its beginning.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Taking {
    /// The records at its beginning.
    uncommitted: Vec<Record>,
    /// The keys that it has so far.
    image: [Option<Value>; KEYS],
    listed: Ids,
    /// The ids that it may declare dead.
    judged: Ids,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Snapshot {
    image: [Value; KEYS],
    listed: Ids,
    judged: Ids,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Spill {
    id: u8,
    /// Its key, as long as that is unchanged.
    key: Option<usize>,
}

/// A backup, a transfer or a move, which keeps the stubs that it has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Reader {
    ids: Ids,
    precedes_taking: bool,
    precedes_snapshot: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    keys: [Value; KEYS],
    /// The oldest one first.
    uncommitted: Vec<Record>,
    next_id: u8,
    spill: Option<Spill>,
    files: Ids,
    taking: Option<Taking>,
    snapshot: Snapshot,
    reader: Option<Reader>,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// SET or DEL.
    Set(usize),
    /// COPY from the other key, which copies a stub.
    Copy(usize),
    /// A push, which leaves a chunk on disk.
    Patch(usize),
    Commit,
    Undo {
        loads: bool,
    },
    Load(usize),
    BeginSpill(usize),
    EndSpill,
    BeginSnapshot,
    Emit(usize),
    EndSnapshot,
    BeginRead,
    EndRead,
    Compact,
    Restart,
}

impl Step {
    fn all() -> Vec<Step> {
        use Step::{
            BeginRead, BeginSnapshot, BeginSpill, Commit, Compact, Copy, Emit, EndRead,
            EndSnapshot, EndSpill, Load, Patch, Restart, Set, Undo,
        };
        let on_keys = [Set, Copy, Patch, Load, BeginSpill, Emit];
        let mut all = Vec::from_iter(on_keys.into_iter().flat_map(|step| (0..KEYS).map(step)));
        all.extend([false, true].map(|loads| Undo { loads }));
        all.extend([Commit, EndSpill, BeginSnapshot, EndSnapshot]);
        all.extend([BeginRead, EndRead, Compact, Restart]);
        all
    }
}

impl State {
    fn first() -> State {
        let keys = [Value::Hot; KEYS];
        State {
            keys,
            uncommitted: Vec::new(),
            next_id: 0,
            spill: None,
            files: 0,
            taking: None,
            snapshot: Snapshot {
                image: keys,
                listed: 0,
                judged: 0,
            },
            reader: None,
        }
    }

    /// The ids in the keys and their undo records.
    fn stored(&self) -> Ids {
        let replaced = self.uncommitted.iter().filter_map(|it| it.replaced);
        ids_of(replaced.chain(self.keys))
    }

    /// The ids that someone holds, and that no file has.
    fn lost(&self) -> Ids {
        let taken = self.taking.iter().flat_map(|it| it.image).flatten();
        let read = self.reader.map_or(0, |it| it.ids);
        (self.stored() | ids_of(taken.chain(self.snapshot.image)) | read) & !self.files
    }

    /// Gives a running snapshot a key, unless it has that. The snapshot rewinds the uncommitted writes of a copy.
    fn emit(&mut self, key: usize, rules: Rules) {
        let Some(taking) = self.taking.as_mut().filter(|it| it.image[key].is_none()) else {
            return;
        };
        let mut value = self.keys[key];
        for record in taking.uncommitted.iter().rev().filter(|it| it.key == key) {
            if rules.lists_uncommitted {
                taking.listed |= value.ids();
            }
            value = record.replaced.unwrap_or(Value::Hot);
        }
        taking.uncommitted.retain(|it| it.key != key);
        taking.image[key] = Some(value);
        taking.listed |= value.ids();
    }

    /// Changes a key, by a write or its undo.
    fn change(&mut self, key: usize, value: Value, rules: Rules) {
        self.emit(key, rules);
        self.keys[key] = value;
        if let Some(spill) = &mut self.spill {
            spill.key.take_if(|it| *it == key);
        }
    }

    /// `value`: the new one; `None` if the write changes only a part.
    fn write(&mut self, key: usize, value: Option<Value>, rules: Rules) -> Option<()> {
        (self.uncommitted.len() < UNCOMMITTED_MAX).then_some(())?;
        let old = self.keys[key];
        self.change(key, value.unwrap_or(old), rules);
        let replaced = value.map(|_| old);
        self.uncommitted.push(Record { key, replaced });
        Some(())
    }

    fn end_spill(&mut self, rules: Rules) -> Option<()> {
        let Spill { id, key } = self.spill.take()?;
        self.files |= 1 << id;
        let key = key?;
        if rules.spills_preserve {
            self.emit(key, rules);
        }
        self.keys[key] = Value::Stub(id);
        Some(())
    }

    fn begin_snapshot(&mut self, rules: Rules) {
        let running = self.spill.filter(|_| rules.spares_running_spill);
        self.taking = Some(Taking {
            uncommitted: self.uncommitted.clone(),
            image: [None; KEYS],
            listed: 0,
            judged: (1 << running.map_or(self.next_id, |it| it.id)) - 1,
        });
        if let Some(reader) = &mut self.reader {
            reader.precedes_taking = true;
        }
    }

    fn end_snapshot(&mut self) -> Option<()> {
        let [Some(one), Some(other)] = self.taking.as_ref()?.image else {
            return None;
        };
        let Taking { listed, judged, .. } = self.taking.take()?;
        self.snapshot = Snapshot {
            image: [one, other],
            listed,
            judged,
        };
        if let Some(reader) = &mut self.reader {
            reader.precedes_snapshot = reader.precedes_taking;
        }
        Some(())
    }

    /// Takes a step as far as it is possible.
    fn take(&mut self, step: Step, rules: Rules) -> Option<()> {
        match step {
            Step::Set(key) => self.write(key, Some(Value::Hot), rules)?,
            Step::Copy(key) => self.write(key, Some(self.keys[1 - key]), rules)?,
            Step::Patch(key) => self.write(key, None, rules)?,
            Step::Commit if !self.uncommitted.is_empty() => _ = self.uncommitted.remove(0),
            Step::Undo { loads } => {
                let Record { key, replaced } = self.uncommitted.pop()?;
                let patched = if loads { Value::Hot } else { self.keys[key] };
                self.change(key, replaced.unwrap_or(patched), rules);
            }
            Step::Load(key) if self.keys[key] != Value::Hot => {
                if rules.loads_preserve {
                    self.emit(key, rules);
                }
                self.keys[key] = Value::Hot;
            }
            Step::BeginSpill(key) if self.spill.is_none() && self.keys[key] == Value::Hot => {
                let (id, key) = (self.next_id, Some(key));
                self.spill = Some(Spill { id, key });
                self.next_id += 1;
            }
            Step::EndSpill => self.end_spill(rules)?,
            Step::BeginSnapshot if self.taking.is_none() => self.begin_snapshot(rules),
            Step::Emit(key) => self.emit(key, rules),
            Step::EndSnapshot => self.end_snapshot()?,
            Step::BeginRead if self.reader.is_none() => {
                self.reader = Some(Reader {
                    ids: self.stored(),
                    precedes_taking: false,
                    precedes_snapshot: false,
                });
            }
            Step::EndRead => self.reader = None,
            Step::Compact
                if !(rules.awaits_readers
                    && self.reader.is_some_and(|it| it.precedes_snapshot)) =>
            {
                self.files &= self.snapshot.listed | !self.snapshot.judged;
            }
            // A start removes the later spills. The log that it replays is any further steps.
            Step::Restart => {
                *self = State {
                    keys: self.snapshot.image,
                    next_id: self.next_id,
                    files: self.files & self.snapshot.judged,
                    snapshot: self.snapshot,
                    ..State::first()
                };
            }
            _ => {}
        }
        Some(())
    }
}

/// Visits all states with at most so many spills, and returns their number.
///
/// # Errors
/// The fewest steps after which a value is lost.
fn search(rules: Rules, spills: u8) -> Result<usize, Vec<Step>> {
    let (steps, mut queue) = (Step::all(), VecDeque::from([State::first()]));
    let mut parents = HashMap::from([(State::first(), None::<(State, Step)>)]);
    while let Some(state) = queue.pop_front() {
        if state.lost() != 0 {
            let path =
                std::iter::successors(parents[&state].as_ref(), |it| parents[&it.0].as_ref());
            let mut path = Vec::from_iter(path.map(|it| it.1));
            path.reverse();
            return Err(path);
        }
        for &step in &steps {
            let mut next = state.clone();
            next.take(step, rules);
            if next.next_id <= spills && !parents.contains_key(&next) {
                parents.insert(next.clone(), Some((state.clone(), step)));
                queue.push_back(next);
            }
        }
    }
    Ok(parents.len())
}

#[test]
fn compaction_drops_no_value_that_anyone_holds() {
    let states = search(ALL_RULES, 1).expect("these steps lose a value");
    assert!(states > 10_000, "the search has only {states} states");
}

#[test]
#[ignore = "slow: the slice `model` of scripts/verify runs it"]
fn compaction_drops_neither_of_two_values_that_anyone_holds() {
    search(ALL_RULES, 2).expect("these steps lose a value");
}

#[test]
fn a_value_is_lost_without_any_one_of_the_rules() {
    let omissions: [fn(&mut Rules) -> &mut bool; 5] = [
        |it| &mut it.spills_preserve,
        |it| &mut it.loads_preserve,
        |it| &mut it.lists_uncommitted,
        |it| &mut it.awaits_readers,
        |it| &mut it.spares_running_spill,
    ];
    for omit in omissions {
        let mut rules = ALL_RULES;
        *omit(&mut rules) = false;
        let steps = search(rules, 1).expect_err("the rule is not needed");
        println!("{rules:?}: {steps:?}");
    }
}
