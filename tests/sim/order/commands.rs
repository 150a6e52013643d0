//! The commands on a group of keys, and their sequential specification.

use fastrand::Rng;

use super::imitations;

/// The keys of a group in one database: a number, and two lists whose elements are all [`ELEMENT`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keys {
    pub value: Option<i64>,
    pub jobs: i64,
    pub active: i64,
}

/// The keys of a group in the selected database, and in the one that SWAPDB exchanges it with.
pub type State = [Keys; 2];

/// The numbers in a reply, with [`NIL`] and [`OK`]. Unused places are 0.
pub type Values = [i64; 3];

pub const NIL: i64 = -1;
const OK: i64 = -2;
const ELEMENT: i64 = 7;

/// How long a blocking command waits if its list is expected to be empty, and otherwise, in milliseconds.
const EMPTY_MS: u64 = 20;
const FILLED_MS: u64 = 3_000;

const INCREMENT: &str =
    "local n = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], n) return n";
const SNAPSHOT: &str =
    "return {redis.call('GET', KEYS[1]), redis.call('LLEN', KEYS[2]), redis.call('LLEN', KEYS[3])}";
const POP_AND_READ: &str =
    "local e = redis.call('RPOP', KEYS[1]) redis.call('GET', ARGV[1]) return e";

/// A unit on the keys of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    Set(i64),
    Get,
    /// MSET and MGET of `value` and of a key that does not matter.
    SetTwo(i64),
    GetTwo,
    Incr,
    Del,
    Push,
    Length,
    /// DEL of `jobs`, and of both lists.
    Clear,
    ClearBoth,
    /// BLMOVE and BLPOP, with their timeouts in milliseconds.
    Move(u64),
    Pop(u64),
    /// INCR, RPUSH and LLEN in MULTI.
    Transaction,
    /// A script for INCR.
    Script,
    /// The same, with the result in one of the [imitations].
    Imitation(u8),
    /// A script that reads all keys.
    Snapshot,
    /// A script that pops an element and then reads a key that it has not declared. If that is in another shard, the
    /// script fails and has no effect.
    Undeclared(u8),
    /// MGET of all groups of a client, FLUSHDB, SWAPDB.
    GetAll,
    Flush,
    Swap,
}

impl Command {
    /// A random command on one group, whose keys are expected to be `keys`. `value`: a number that was never written.
    /// `may_wait`: whether it may be a blocking command that finds no element.
    pub fn draw(rng: &mut Rng, keys: Keys, value: i64, may_wait: bool) -> Command {
        let timeout = [EMPTY_MS, FILLED_MS][usize::from(keys.jobs > 0)];
        match rng.u8(..32) {
            0..4 => Command::Set(value),
            4..8 => Command::Incr,
            8 => Command::Del,
            9..14 => Command::Push,
            14..17 => Command::Length,
            17 => Command::Clear,
            18 => Command::ClearBoth,
            19 | 20 if keys.jobs > 0 || may_wait => Command::Move(timeout),
            21 if keys.jobs > 0 || may_wait => Command::Pop(timeout),
            22 | 23 => Command::Transaction,
            24 => Command::Script,
            25 => Command::Snapshot,
            26 => Command::Undeclared(rng.u8(..8)),
            27 => Command::Imitation(rng.u8(..imitations::COUNT)),
            _ => Command::Get,
        }
    }

    /// A random write with a short reply. `value`: a number that was never written.
    pub fn draw_write(rng: &mut Rng, value: i64) -> Command {
        match rng.u8(..16) {
            0..4 => Command::Set(value),
            4 => Command::Del,
            5 => Command::Push,
            6 => Command::Clear,
            7 => Command::SetTwo(value),
            _ => Command::Incr,
        }
    }

    /// A random unit with several keys. `value`: a number that was never written.
    pub fn draw_compound(rng: &mut Rng, value: i64) -> Command {
        match rng.u8(..8) {
            0 | 1 => Command::SetTwo(value),
            2 | 3 => Command::GetTwo,
            4 => Command::Snapshot,
            _ => Command::Transaction,
        }
    }

    /// Appends the lines of a command on the one group with this tag.
    pub fn write(self, tag: &str, out: &mut String) {
        use std::fmt::Write;
        let seconds = |ms: u64| ms as f64 / 1e3;
        let written = match self {
            Command::Set(value) => writeln!(out, "SET {tag}value {value}"),
            Command::Get => writeln!(out, "GET {tag}value"),
            Command::SetTwo(value) => writeln!(out, "MSET {tag}value {value} {tag}spare 1"),
            Command::GetTwo => writeln!(out, "MGET {tag}value {tag}absent"),
            Command::Incr => writeln!(out, "INCR {tag}value"),
            Command::Del => writeln!(out, "DEL {tag}value"),
            Command::Push => writeln!(out, "RPUSH {tag}jobs {ELEMENT}"),
            Command::Length => writeln!(out, "LLEN {tag}jobs"),
            Command::Clear => writeln!(out, "DEL {tag}jobs"),
            Command::ClearBoth => writeln!(out, "DEL {tag}jobs {tag}active"),
            Command::Move(ms) => {
                writeln!(
                    out,
                    "BLMOVE {tag}jobs {tag}active LEFT LEFT {}",
                    seconds(ms)
                )
            }
            Command::Pop(ms) => writeln!(out, "BLPOP {tag}jobs {}", seconds(ms)),
            Command::Transaction => writeln!(
                out,
                "MULTI\nINCR {tag}value\nRPUSH {tag}jobs {ELEMENT}\nLLEN {tag}active\nEXEC"
            ),
            Command::Script => writeln!(out, "EVAL \"{INCREMENT}\" 1 {tag}value"),
            Command::Imitation(number) => {
                writeln!(
                    out,
                    "{}",
                    imitations::command(number, &format!("{tag}value"))
                )
            }
            Command::Snapshot => {
                writeln!(
                    out,
                    "EVAL \"{SNAPSHOT}\" 3 {tag}value {tag}jobs {tag}active"
                )
            }
            Command::Undeclared(key) => {
                writeln!(out, "EVAL \"{POP_AND_READ}\" 1 {tag}jobs undeclared{key}")
            }
            Command::GetAll | Command::Flush | Command::Swap => {
                unreachable!("{self:?} concerns all groups")
            }
        };
        written.unwrap();
    }

    /// Executes the command. Returns its reply; for MGET, the part of this group.
    pub fn apply(self, state: &mut State) -> Values {
        let keys = &mut state[0];
        let increment = |keys: &mut Keys| *keys.value.insert(keys.value.unwrap_or(0) + 1);
        let clear = |list: &mut i64| i64::from(std::mem::take(list) > 0);
        let first = match self {
            Command::GetTwo => return [keys.value.unwrap_or(NIL), NIL, 0],
            Command::Set(value) | Command::SetTwo(value) => {
                keys.value = Some(value);
                OK
            }
            Command::Get | Command::GetAll => keys.value.unwrap_or(NIL),
            Command::Incr | Command::Script | Command::Imitation(_) => increment(keys),
            Command::Del => keys.value.take().is_some().into(),
            Command::Push => {
                keys.jobs += 1;
                keys.jobs
            }
            Command::Length => keys.jobs,
            Command::Clear => clear(&mut keys.jobs),
            Command::ClearBoth => clear(&mut keys.jobs) + clear(&mut keys.active),
            Command::Move(_) | Command::Pop(_) | Command::Undeclared(_) if keys.jobs == 0 => NIL,
            Command::Move(_) | Command::Pop(_) | Command::Undeclared(_) => {
                keys.jobs -= 1;
                keys.active += i64::from(matches!(self, Command::Move(_)));
                ELEMENT
            }
            Command::Transaction => {
                keys.jobs += 1;
                return [increment(keys), keys.jobs, keys.active];
            }
            Command::Snapshot => return [keys.value.unwrap_or(NIL), keys.jobs, keys.active],
            Command::Flush => {
                *keys = Keys::default();
                OK
            }
            Command::Swap => {
                state.swap(0, 1);
                OK
            }
        };
        [first, 0, 0]
    }
}

/// The values in a reply in the format LINE, without lengths of arrays and names of keys.
pub fn values(reply: &str) -> Values {
    let mut values = Values::default();
    let words = reply.split(' ').filter(|it| !it.starts_with(['*', '{']));
    for (at, word) in words.enumerate() {
        let value = match word {
            "(nil)" => Some(NIL),
            "OK" => Some(OK),
            _ => word.parse().ok(),
        };
        match (values.get_mut(at), value) {
            (Some(place), Some(value)) => *place = value,
            _ => panic!("unexpected reply: {reply}"),
        }
    }
    values
}
