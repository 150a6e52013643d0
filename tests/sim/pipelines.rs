//! The order of a pipeline over several shards, as another connection sees it.
//!
//! ```text
//!   writer   MSET a 1 b 1 ─ SET c 2 ─ MULTI SET b 3, SET d 3 EXEC ─ EVAL … 4 ─ …
//!   reader   MGET a b c d ─ GET c ─ MULTI GET a … GET d EXEC ─ …
//! ```
//!
//! Each unit of the writer sets some keys to its number. A unit across shards, and a script, follows all earlier units
//! and precedes all later ones. So a state that shows a unit also shows those that have to precede it. The reads of one
//! pipeline never go back to an older state. The writer takes new keys when it is disconnected.

use std::collections::{BTreeSet, VecDeque};

use fastrand::Rng;

use super::history::is_rejection;
use super::swarm::Swarm;
use super::world::{Client, World};

const KEYS: usize = 4;
const PIPELINE_MAX: usize = 10;
/// Longest pause between two pipelines of the writer, in nanoseconds.
const PAUSE_NS: u64 = 800_000_000;
/// The same for the reader, which would otherwise take most of the time of a seed with a fast network.
const READ_PAUSE_NS: u64 = 10_000_000;
/// Sets its keys and the one that it has not declared.
const SCRIPT: &str =
    "for _, k in ipairs{ARGV[2], unpack(KEYS)} do redis.call('SET', k, ARGV[1]) end return 1";

/// The number of the last unit that has set each key, or 0.
type State = [usize; KEYS];

#[derive(Debug)]
struct Unit {
    keys: Vec<usize>,
    /// Whether it follows all earlier units and precedes all later ones.
    is_ordered: bool,
    is_acknowledged: bool,
}

/// The units on one set of keys, and the states that were read. The unit at index `n` has the number `n + 1`.
#[derive(Default)]
struct Generation {
    units: Vec<Unit>,
    seen: BTreeSet<State>,
}

/// A connection, and the meaning of each missing reply.
struct Connection<T> {
    client: Client,
    pending: VecDeque<T>,
}

/// A read without a reply.
#[derive(Clone, Copy)]
struct Read {
    generation: usize,
    /// The key of a GET.
    single: Option<usize>,
}

pub struct Pipelines {
    rng: Rng,
    generations: Vec<Generation>,
    /// With the index of the unit that a line ends.
    writer: Option<Connection<Option<usize>>>,
    /// `None` for the lines of a transaction before its EXEC.
    reader: Option<Connection<Option<Read>>>,
    /// The least values that the reads of the present pipeline may return.
    least: State,
    next_at: u64,
    next_read_at: u64,
}

fn key(generation: usize, key: usize) -> String {
    format!("pipeline{generation}:{key}")
}

/// Whether a reply is that of an execution.
fn is_result(reply: &str) -> bool {
    let is_error = reply.starts_with('-');
    assert!(
        !is_error || is_rejection(reply) || reply.starts_with("-UNKNOWN"),
        "unexpected error: {reply}"
    );
    !is_error
}

impl Pipelines {
    pub fn new(swarm: &Swarm) -> Pipelines {
        Pipelines {
            rng: Rng::with_seed(swarm.plan.seed.rotate_left(36)),
            generations: Vec::new(),
            writer: None,
            reader: None,
            least: State::default(),
            next_at: 0,
            next_read_at: 0,
        }
    }

    /// Checks the replies that have arrived, and sends the pipelines that are due. The reader reads while the writer
    /// waits.
    pub fn run(&mut self, world: &mut World) {
        self.receive_writes(world);
        self.receive_reads(world);
        let is_writing = |it: &Self| it.writer.as_ref().is_some_and(|it| !it.pending.is_empty());
        if is_writing(self) {
            self.next_at = world.net.now() + self.rng.u64(..PAUSE_NS);
        } else if self.next_at <= world.net.now() {
            self.next_at = world.net.now() + PAUSE_NS;
            self.write(world);
        }
        let is_idle = self.reader.as_ref().is_none_or(|it| it.pending.is_empty());
        if is_writing(self) && is_idle && self.next_read_at <= world.net.now() {
            self.next_read_at = world.net.now() + self.rng.u64(..READ_PAUSE_NS);
            self.read(world);
        }
    }

    fn write(&mut self, world: &mut World) {
        if self.writer.is_none() {
            let Some(client) = world.open_any() else {
                return;
            };
            let pending = VecDeque::new();
            self.writer = Some(Connection { client, pending });
            self.generations.push(Generation::default());
        }
        let (generation, mut lines) = (self.generations.len() - 1, Vec::new());
        let writer = self.writer.as_mut().unwrap();
        let units = &mut self.generations[generation].units;
        for _ in 0..self.rng.usize(2..=PIPELINE_MAX) {
            let mut keys: Vec<usize> = (0..KEYS).collect();
            self.rng.shuffle(&mut keys);
            let (number, kind) = (units.len() + 1, self.rng.u8(..8));
            keys.truncate(if kind < 2 { 1 } else { 2 });
            let [one, other] = [keys[0], keys[keys.len() - 1]].map(|it| key(generation, it));
            let text = match kind {
                0 => format!("SET {one} {number}"),
                1 => format!("GETSET {one} {number}"),
                2 => format!("EVAL \"{SCRIPT}\" 1 {one} {number} {other}"),
                3 | 4 => format!("MULTI\nSET {one} {number}\nGETSET {other} {number}\nEXEC"),
                _ => format!("MSET {one} {number} {other} {number}"),
            };
            let crosses = !world.plan().has_moves && world.shard_of(&one) != world.shard_of(&other);
            writer.pending.extend(text.lines().skip(1).map(|_| None));
            writer.pending.push_back(Some(units.len()));
            lines.push(text);
            units.push(Unit {
                keys,
                is_ordered: kind == 2 || crosses,
                is_acknowledged: false,
            });
        }
        world.send(writer.client, &lines.join("\n"));
    }

    fn receive_writes(&mut self, world: &mut World) {
        let (Some(writer), Some(generation)) = (&mut self.writer, self.generations.last_mut())
        else {
            return;
        };
        let mut is_over = false;
        while !is_over && let Some(reply) = world.line(writer.client) {
            match writer.pending.pop_front().unwrap() {
                // A script returns the errors of its commands in its own words, and a transaction in its array.
                Some(_) if reply.contains("OOM") || reply.contains("NOSPACE") => {}
                Some(unit) => generation.units[unit].is_acknowledged = is_result(&reply),
                // Without MULTI the commands of a transaction run one by one.
                None => is_over = !is_result(&reply),
            }
        }
        if is_over || world.is_closed(writer.client) || world.has_lost_entrance(writer.client) {
            world.close(writer.client);
            self.writer = None;
        }
    }

    fn read(&mut self, world: &mut World) {
        let open = |world: &mut World| {
            let (client, pending) = (world.open_any()?, VecDeque::new());
            Some(Connection { client, pending })
        };
        self.reader = self.reader.take().or_else(|| open(world));
        let Some(reader) = &mut self.reader else {
            return;
        };
        let (generation, mut lines) = (self.generations.len() - 1, Vec::new());
        let all: Vec<String> = (0..KEYS).map(|it| key(generation, it)).collect();
        let layout = world.layout().filter(|it| it.first_shards == 1);
        // In a cluster that was created with several shards, MGET runs in parts.
        let snapshot = match layout.is_some() {
            true => "MGET".to_owned(),
            false => format!("EVAL_RO \"return redis.call('MGET', unpack(KEYS))\" {KEYS}"),
        };
        for _ in 0..self.rng.usize(2..=PIPELINE_MAX) {
            let single = Some(self.rng.usize(..3 * KEYS)).filter(|&it| it < KEYS);
            let is_transaction = single.is_none() && self.rng.u8(..3) == 0;
            lines.push(match single {
                Some(at) => format!("GET {}", all[at]),
                None if is_transaction => {
                    reader.pending.extend([None; KEYS + 1]);
                    format!("MULTI\nGET {}\nEXEC", all.join("\nGET "))
                }
                None => format!("{snapshot} {}", all.join(" ")),
            });
            reader.pending.push_back(Some(Read { generation, single }));
        }
        self.least = State::default();
        world.send(reader.client, &lines.join("\n"));
    }

    fn receive_reads(&mut self, world: &mut World) {
        let Some(reader) = &mut self.reader else {
            return;
        };
        let mut is_over = false;
        while !is_over && let Some(reply) = world.line(reader.client) {
            let Some(Read { generation, single }) = reader.pending.pop_front().unwrap() else {
                is_over = !is_result(&reply);
                continue;
            };
            if !is_result(&reply) {
                continue;
            }
            let words = reply.split(' ').filter(|it| !it.starts_with('*'));
            let values: Vec<usize> = words.map(|it| it.parse().unwrap_or(0)).collect();
            for (at, &value) in (single.unwrap_or(0)..).zip(&values) {
                let least = std::mem::replace(&mut self.least[at], value);
                let key = key(generation, at);
                assert!(value >= least, "{key} was read as {least}, then as {value}");
            }
            if single.is_none() {
                let state = values.try_into().expect("a value for each key");
                self.generations[generation].seen.insert(state);
            }
        }
        if is_over || world.is_closed(reader.client) || world.has_lost_entrance(reader.client) {
            world.close(reader.client);
            self.reader = None;
        }
    }

    /// Disconnects both clients.
    pub fn disconnect_all(&mut self, world: &mut World) {
        self.receive_writes(world);
        self.receive_reads(world);
        let writer = self.writer.take().map(|it| it.client);
        let reader = self.reader.take().map(|it| it.client);
        writer
            .into_iter()
            .chain(reader)
            .for_each(|it| world.close(it));
    }

    /// Checks all states that were read.
    pub fn check(&self) {
        for (at, Generation { units, seen }) in self.generations.iter().enumerate() {
            for state in seen {
                let last = *state.iter().max().unwrap();
                let is_barrier =
                    |&it: &usize| units[it - 1].is_ordered && units[it - 1].is_acknowledged;
                let barrier = (1..=last).rfind(is_barrier).unwrap_or(0);
                for (number, unit) in (1..=barrier).zip(units).filter(|it| it.1.is_acknowledged) {
                    assert!(
                        unit.keys.iter().all(|&key| state[key] >= number),
                        "the state {state:?} of pipeline {at} has unit {last}, but lacks unit {number}: {unit:?}"
                    );
                }
            }
        }
    }
}
