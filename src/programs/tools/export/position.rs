//! How far the log of a shard was read, and whether a later leader still has that log.
//!
//! A source whose disks were reverted keeps its cluster id, and its log may have grown beyond the position again.
//! After a further election, only the [mark](super::mark) shows that.

use std::collections::BTreeMap;

use super::mark::Acknowledged;
use crate::topology::map::META;

/// By shard.
pub(in crate::tools) type Positions = BTreeMap<u16, Position>;

/// The last entry that a leader has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::tools) struct Position {
    index: u64,
    term: u64,
    /// Identifies the process of the leader.
    run: u64,
}

impl Position {
    /// The position in a leader's line of `REPL STATUS`.
    pub(super) fn of(line: &str) -> Position {
        let number = |name| field(line, name).unwrap_or(0);
        Position {
            index: number("applied="),
            term: number("term="),
            run: number("run="),
        }
    }

    /// Whether the leader with this line can have the entry. It must have applied an entry of its own term.
    pub(super) fn is_kept_by(self, line: &str) -> bool {
        let later = Position::of(line);
        if later.index < self.index || later.term < self.term {
            false
        } else if later.term == self.term {
            // A term has one leader, and ends with its process.
            later.run == self.run
        } else {
            field(line, "term_start=").is_none_or(|start| start > self.index)
        }
    }
}

fn field(line: &str, name: &str) -> Option<u64> {
    line.split(' ')
        .find_map(|word| word.strip_prefix(name)?.parse().ok())
}

/// The positions and the marks as one word: `CATALOG-MARK/SHARD:INDEX:TERM:RUN:MARK,…`.
pub(super) fn encode(positions: &Positions, marks: &Acknowledged) -> String {
    let texts = positions.iter().map(|(shard, it)| {
        let mark = marks.get(shard).unwrap_or(&0);
        format!("{shard}:{}:{}:{}:{mark}", it.index, it.term, it.run)
    });
    let of_catalog = marks.get(&META).unwrap_or(&0);
    format!("{of_catalog}/{}", texts.collect::<Vec<_>>().join(","))
}

/// Reverses [`encode`]. Earlier services store no marks of shards, and ignore them.
pub(in crate::tools) fn decode(text: &str) -> Option<(Positions, Acknowledged)> {
    let one = |text: &str| {
        let mut words = text.split(':').chain(["0"]);
        let mut next = || words.next()?.parse::<u64>().ok();
        let shard = u16::try_from(next()?).ok()?;
        let position = Position {
            index: next()?,
            term: next()?,
            run: next()?,
        };
        Some(((shard, position), (shard, next()?)))
    };
    let (of_catalog, shards) = text.split_once('/').unwrap_or(("0", text));
    let shards = shards.split_terminator(',').map(one);
    let (positions, mut marks) = shards.collect::<Option<(Positions, Acknowledged)>>()?;
    marks.insert(META, of_catalog.parse().ok()?);
    marks.retain(|_, mark| *mark > 0);
    Some((positions, marks))
}
