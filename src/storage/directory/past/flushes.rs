//! `FLUSHALL`, `FLUSHDB` and `SWAPDB` in the log. In a cluster, each shard executes its part at a time of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::command::encode::Change;
use crate::command::ranges::MAIN;
use crate::compact::CollectMap;

/// Longest time between the parts of one command: that for which a request waits for a leader.
const SPREAD_MS_MAX: u64 = 10_000;

/// A command on whole databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Command {
    /// `FLUSHALL`.
    All,
    /// `FLUSHDB` in this database.
    Database(u8),
    /// `SWAPDB`.
    Swap(u8, u8),
}

/// The part of a command in one shard.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    pub(super) at_ms: u64,
    /// Its shard.
    pub shard: u16,
    /// The state of the shard before it.
    pub before: u64,
    pub(super) command: Command,
    /// Number of writes that precede it in its log entry.
    pub(super) earlier_writes: u64,
}

/// A part of `FLUSHALL` or `FLUSHDB`, as a line of `BACKUP LIST FLUSHES`:
///
/// ```text
///   at=1795464600250 shard=3 before=90 db=all earlier_writes=0 restorable=1 swapped=0
/// ```
#[derive(Debug, PartialEq, Eq)]
pub struct Listed {
    /// The part.
    pub part: Part,
    /// Whether the files of the node have the state before it.
    pub is_restorable: bool,
    /// Whether a later `SWAPDB` has exchanged a database that it has emptied. An earlier release does not report that.
    pub is_swapped: bool,
}

/// An execution of a command in all shards.
#[derive(Debug)]
pub struct Flush {
    /// The time of its first part.
    pub at_ms: u64,
    /// The command.
    pub command: Command,
    /// Number of writes that precede it in its log entries. A restore cannot separate them from it.
    earlier_writes: u64,
    /// The state of each shard before it.
    pub before: BTreeMap<u16, u64>,
}

impl Command {
    /// The command of a change, if it concerns whole databases.
    pub(super) fn of(change: &Change<'_>) -> Option<Command> {
        match *change {
            Change::Flush => Some(Command::All),
            Change::FlushDatabase(db) => Some(Command::Database(db)),
            Change::SwapDatabases(one, other) => Some(Command::Swap(one, other)),
            Change::One(_)
            | Change::Reply(..)
            | Change::Transaction(_)
            | Change::Transfer(_)
            | Change::Replies(_)
            | Change::Finished(..)
            | Change::Index(..)
            | Change::Loan(_) => None,
        }
    }
}

impl Part {
    /// Whether `later` exchanges a database that this part has emptied.
    pub(super) fn is_swapped_by(&self, later: &Part) -> bool {
        let Command::Swap(one, other) = later.command else {
            return false;
        };
        let has_emptied_one = match self.command {
            Command::All => true,
            Command::Database(db) => db == one || db == other,
            Command::Swap(..) => false,
        };
        has_emptied_one && one != other && later.shard == self.shard
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::All => f.write_str("FLUSHALL"),
            Command::Database(db) => write!(f, "FLUSHDB in database {db}"),
            Command::Swap(one, other) => write!(f, "SWAPDB {one} {other}"),
        }
    }
}

impl Listed {
    /// Parses a line. Unknown words are ignored, so that later versions can add some.
    pub fn parse(line: &str) -> Option<Listed> {
        let words: BTreeMap<&str, &str> = line
            .split(' ')
            .filter_map(|it| it.split_once('='))
            .collect_map();
        let number = |name| words.get(name)?.parse::<u64>().ok();
        let part = Part {
            at_ms: number("at")?,
            shard: number("shard")?.try_into().ok()?,
            before: number("before")?,
            command: match *words.get("db")? {
                "all" => Command::All,
                db => Command::Database(db.parse().ok()?),
            },
            earlier_writes: number("earlier_writes")?,
        };
        let is_restorable = number("restorable")? == 1;
        Some(Listed {
            part,
            is_restorable,
            is_swapped: number("swapped") == Some(1),
        })
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Part {
            at_ms,
            shard,
            before,
            command,
            earlier_writes,
        } = self.part;
        let db = match command {
            Command::Database(db) => db.to_string(),
            Command::All | Command::Swap(..) => "all".to_owned(),
        };
        let restorable = u8::from(self.is_restorable);
        let swapped = u8::from(self.is_swapped);
        write!(
            f,
            "at={at_ms} shard={shard} before={before} db={db} earlier_writes={earlier_writes} \
             restorable={restorable} swapped={swapped}"
        )
    }
}

impl Flush {
    /// The warning if the states before it lack writes. A script that writes before it flushes shares its log entry
    /// with earlier writes of the same millisecond.
    pub fn warning(&self) -> Option<String> {
        let (command, count) = (self.command, self.earlier_writes);
        let plural = if count == 1 { "" } else { "s" };
        (count > 0).then(|| {
            format!(
                "{command} is left out with {count} write{plural} before it: those of its transaction or script, and after a \
                 script possibly others of the same millisecond"
            )
        })
    }
}

/// Joins parts to commands, in the order of their times. The parts of a shard belong to the latest commands, in their
/// order: an earlier command may have preceded the creation of that shard, or its part may have left the history.
///
/// With `main_is_first`, each command has locked all shards and begun in `main`. Another shard may then have its part
/// any time later. Otherwise the parts of a command are those within [`SPREAD_MS_MAX`].
pub fn join(parts: BTreeSet<&Part>, main_is_first: bool) -> Vec<Flush> {
    let mut all: Vec<(&Part, BTreeMap<u16, &Part>)> = Vec::new();
    for mut part in parts {
        let (command, shard) = (part.command, part.shard);
        let recent = match main_is_first {
            true if shard == MAIN => all.len(),
            true => 0,
            false => all.partition_point(|it| it.0.at_ms + SPREAD_MS_MAX < part.at_ms),
        };
        let lacks = |it: &(&Part, BTreeMap<u16, &Part>)| {
            it.0.command == command && !it.1.contains_key(&shard)
        };
        let Some(lacking) = all[recent..].iter().rposition(lacks) else {
            all.push((part, [(shard, part)].into()));
            continue;
        };
        // Each later command passes its part on to the one before it.
        let later = all[recent + lacking..].iter_mut().rev();
        for (_, of_command) in later.filter(|it| it.0.command == command) {
            part = of_command.insert(shard, part).unwrap_or(part);
        }
    }
    let flush = |(first, parts): (&Part, BTreeMap<u16, &Part>)| Flush {
        at_ms: first.at_ms,
        command: first.command,
        earlier_writes: parts.values().map(|it| it.earlier_writes).sum(),
        before: parts.values().map(|it| (it.shard, it.before)).collect_map(),
    };
    all.into_iter().map(flush).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The states before each command, of parts that are given as time, shard and state.
    fn joined(parts: &[(u64, u16, u64)], main_is_first: bool) -> Vec<Vec<u64>> {
        let part = |&(at_ms, shard, before)| Part {
            at_ms,
            shard,
            before,
            command: Command::All,
            earlier_writes: 0,
        };
        let parts: Vec<Part> = parts.iter().map(part).collect();
        let all = join(parts.iter().collect(), main_is_first).into_iter();
        all.map(|it| it.before.into_values().collect()).collect()
    }

    #[test]
    fn the_part_of_an_added_shard_belongs_to_the_later_command() {
        let parts = [(1, 0, 10), (5, 0, 20), (6, 1, 3)];
        for main_is_first in [false, true] {
            assert_eq!(joined(&parts, main_is_first), [vec![10], vec![20, 3]]);
        }
    }

    #[test]
    fn a_command_that_begins_in_main_gets_late_parts_and_no_earlier_ones() {
        let parts = [(1, 1, 3), (5000, 0, 20), (60_000, 1, 4)];
        assert_eq!(joined(&parts, true), [vec![3], vec![20, 4]]);
    }

    #[test]
    fn the_parts_of_commands_that_overlap_keep_their_order() {
        let parts = [
            (1, 0, 10),
            (1, 0, 11),
            (2, 1, 3),
            (2, 1, 4),
            (3, 0, 12),
            (3, 1, 5),
        ];
        for main_is_first in [false, true] {
            assert_eq!(joined(&parts, main_is_first), [[10, 3], [11, 4], [12, 5]]);
        }
    }
}
