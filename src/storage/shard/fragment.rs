//! Long entries are split into fragments, each of which is an entry for Raft.
//!
//! ```text
//!   propose ─▶ [at_ms, changes] ─ split ─▶ first, middle, middle, last ─ log, network ─ committed ─ Joiner ─▶ apply
//! ```
//!
//! A value of 100 MB thus moves like many small writes: heartbeats and other shards are served in between, the window
//! of unacknowledged messages limits the bytes on their way, the followers write to their disks while they receive, and
//! after a lost connection the leader continues where it was.
//!
//! A leader proposes all fragments of an entry at once, so they are contiguous. If it is lost before the last one is
//! replicated, the first entry of the next leader follows, and the fragments before that have no effect. The entry is
//! applied with its last fragment, and has the index of that.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::Bytes;
use raft::eraftpb::Entry as RaftEntry;

use crate::testing::buggify::{self, Size};

/// Longest data of an entry that is not split, in bytes.
const FRAGMENT_BYTES_MAX: usize = 256 << 10;
/// Bytes of an entry in a section besides its data.
const HEAD_BYTES: usize = 2 * 8 + 4;

/// Which part of a proposed entry an entry of Raft is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Fragment {
    /// All of it.
    #[default]
    Whole,
    /// The beginning.
    First,
    /// Neither the beginning nor the end.
    Middle,
    /// The end.
    Last,
}

impl Fragment {
    /// All kinds; the position of each is its code.
    pub(super) const ALL: [Fragment; 4] = [
        Fragment::Whole,
        Fragment::First,
        Fragment::Middle,
        Fragment::Last,
    ];

    /// The kind of an entry, which its context contains.
    pub(super) fn of(entry: &RaftEntry) -> Fragment {
        let code = entry.context.first().copied().unwrap_or_default();
        Fragment::ALL[usize::from(code)]
    }

    /// Marks an entry.
    pub(super) fn mark(self, entry: &mut RaftEntry) {
        entry.context = match self {
            Fragment::Whole => Bytes::new(),
            Fragment::First => Bytes::from_static(&[1]),
            Fragment::Middle => Bytes::from_static(&[2]),
            Fragment::Last => Bytes::from_static(&[3]),
        };
    }
}

fn bytes_max() -> usize {
    buggify::size(Size::Fragment, FRAGMENT_BYTES_MAX)
}

/// Bytes that a section needs besides the data and one head, if this many bytes are proposed.
pub fn extra_bytes(proposed: usize) -> usize {
    proposed / bytes_max() * HEAD_BYTES
}

/// Appends the entries to propose for this data.
pub(super) fn split(mut data: Bytes, entries: &mut Vec<RaftEntry>) {
    let (bytes_max, first) = (bytes_max(), entries.len());
    while data.len() > bytes_max {
        let mut entry = RaftEntry {
            data: data.split_to(bytes_max),
            ..RaftEntry::default()
        };
        let is_first = entries.len() == first;
        let kind = if is_first {
            Fragment::First
        } else {
            Fragment::Middle
        };
        kind.mark(&mut entry);
        entries.push(entry);
    }
    let mut last = RaftEntry {
        data,
        ..RaftEntry::default()
    };
    if entries.len() > first {
        Fragment::Last.mark(&mut last);
    }
    entries.push(last);
}

/// Joins the fragments among successive entries of a log.
#[derive(Default)]
pub(super) struct Joiner {
    /// The data of an incomplete entry so far.
    joined: Option<Vec<u8>>,
    /// Split entries that were proposed here and are not committed, in order.
    proposed: VecDeque<Proposed>,
}

/// An entry that was split.
struct Proposed {
    /// Term and index of its first and its last fragment.
    fragments: RangeInclusive<(u64, u64)>,
    data: Bytes,
}

impl Joiner {
    /// Keeps the data of an entry that was proposed here as these fragments, so that they need not be joined.
    pub(super) fn keep(&mut self, fragments: RangeInclusive<(u64, u64)>, data: Bytes) {
        self.proposed.push_back(Proposed { fragments, data });
    }

    /// Adds the next entry of the log. Returns the proposed entry that it completes, with its index.
    pub(super) fn add(&mut self, mut entry: RaftEntry) -> Option<RaftEntry> {
        let kind = Fragment::of(&entry);
        if matches!(kind, Fragment::Whole | Fragment::First) {
            self.joined = None;
        }
        let at = (entry.term, entry.index);
        while (self.proposed.front()).is_some_and(|own| *own.fragments.end() < at) {
            self.proposed.pop_front();
        }
        if kind == Fragment::Whole {
            return Some(entry);
        }
        entry.data = match self.proposed.front() {
            Some(own) if own.fragments.contains(&at) => match at == *own.fragments.end() {
                true => self.proposed.pop_front()?.data,
                false => return None,
            },
            _ => self.join(kind, &entry.data)?,
        };
        Fragment::Whole.mark(&mut entry);
        Some(entry)
    }

    /// Adds the data of a fragment as soon as it is committed, which spreads the time that copying takes. Returns the
    /// data of a complete entry.
    fn join(&mut self, kind: Fragment, data: &[u8]) -> Option<Bytes> {
        if kind == Fragment::First {
            self.joined = Some(data.to_vec());
            return None;
        }
        self.joined.as_mut()?.extend_from_slice(data);
        let joined = self.joined.take_if(|_| kind == Fragment::Last);
        joined.map(Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(data: Bytes) -> Vec<RaftEntry> {
        let mut entries = Vec::new();
        super::split(data, &mut entries);
        entries
    }

    #[test]
    fn a_long_entry_is_split_and_joined_and_an_incomplete_one_has_no_effect() {
        for len in [0, 1, FRAGMENT_BYTES_MAX, FRAGMENT_BYTES_MAX + 1, 1 << 20] {
            let data: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let entries = split(Bytes::from(data.clone()));
            assert_eq!(entries.len(), len.div_ceil(FRAGMENT_BYTES_MAX).max(1));
            assert!(extra_bytes(len) >= (entries.len() - 1) * HEAD_BYTES);
            let mut joiner = Joiner::default();
            // The leader of these was lost.
            let lost = entries[..entries.len() - 1].iter();
            assert!(
                lost.clone()
                    .all(|entry| joiner.add(entry.clone()).is_none())
            );
            let joined: Vec<_> = (entries.into_iter())
                .filter_map(|entry| joiner.add(entry))
                .collect();
            assert_eq!(joined.len(), 1);
            assert_eq!(
                (&joined[0].data[..], Fragment::of(&joined[0])),
                (&data[..], Fragment::Whole)
            );
        }
    }

    #[test]
    fn an_entry_that_was_proposed_here_is_not_copied() {
        let data = Bytes::from(vec![7; 3 * FRAGMENT_BYTES_MAX]);
        let fragments = |term, data: &Bytes| {
            let all = (1..).zip(split(data.clone()));
            all.map(move |(index, entry)| RaftEntry {
                index,
                term,
                ..entry
            })
        };
        let mut joiner = Joiner::default();
        joiner.keep((1, 1)..=(1, 3), data.clone());
        let joined = fragments(1, &data).find_map(|entry| joiner.add(entry));
        assert_eq!(joined.unwrap().data.as_ptr(), data.as_ptr());
        // Entries of a later leader at the same place.
        joiner.keep((1, 1)..=(1, 3), data.clone());
        let other = Bytes::from(vec![8; 3 * FRAGMENT_BYTES_MAX]);
        let joined = fragments(2, &other).find_map(|entry| joiner.add(entry));
        assert_eq!(joined.unwrap().data, other);
        assert!(joiner.proposed.is_empty());
        // A short entry of a later leader frees the data as well.
        joiner.keep((2, 4)..=(2, 6), data);
        let short = RaftEntry {
            index: 4,
            term: 3,
            ..RaftEntry::default()
        };
        assert!(joiner.add(short).is_some() && joiner.proposed.is_empty());
    }
}
