//! Runs: the adjacent leaves that a spill turns into a [chunk](super::chunks).
//!
//! A run shares its leaves with the tree, which copies a shared leaf before it changes it. So the records of a run are
//! unchanged if the tree still has the same leaves, wherever they have moved.
//!
//! A slowly growing key has short runs. Each *absorbs* the chunks beside it that are at most twice as long as it is so
//! far. So a key has few short chunks, and a record is written again only a few times.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{Child, Node, Tree};
use crate::store::cold::chunk::Chunk;
use crate::store::structures::records::Records;

/// Leaves that the search for runs examines besides their own. New ones may have been added before them.
const OTHER_LEAVES_MAX: usize = 32 << 10;

/// Adjacent leaves of a tree.
#[derive(Default)]
pub(in crate::store) struct Run {
    leaves: Vec<Child>,
    /// Their positions when they were chosen.
    positions: Range<usize>,
    /// Bytes of their records.
    pub(in crate::store) bytes: usize,
    /// The absorbed chunks before the leaves, the nearest first.
    pub(in crate::store) before: Vec<Chunk>,
    /// The absorbed chunks after them.
    pub(in crate::store) after: Vec<Chunk>,
}

impl Run {
    /// Bytes of its leaves and chunks.
    pub(in crate::store) fn all_bytes(&self) -> usize {
        self.bytes
            + self
                .before
                .iter()
                .chain(&self.after)
                .map(Chunk::bytes)
                .sum::<usize>()
    }

    /// Absorbs chunks that have only records from number `start` on, until it has `bytes_max`. Returns its new end.
    fn absorb(&mut self, tree: &Tree, start: usize, bytes_max: usize) -> usize {
        let mut bytes = self.bytes;
        let mut fits = |chunk: &&Chunk| {
            let fits = chunk.bytes() <= 2 * bytes && bytes + chunk.bytes() <= bytes_max;
            bytes += if fits { chunk.bytes() } else { 0 };
            fits
        };
        let mut absorbed = |range, is_reversed| {
            let chunks = tree.spans(range, is_reversed).map_while(|it| it.chunk);
            Vec::from_iter(chunks.take_while(&mut fits).cloned())
        };
        self.before = absorbed(start..self.positions.start, true);
        self.after = absorbed(self.positions.end..tree.len(), false);
        self.positions.end + self.after.iter().map(|it| it.len).sum::<usize>()
    }

    /// The positions of all its records, if its leaves have these, and its chunks are still beside them.
    fn with_chunks(&self, tree: &Tree, leaves: Range<usize>) -> Option<Range<usize>> {
        let len_of = |own: &[Chunk], range, is_reversed| {
            let found = tree
                .spans(range, is_reversed)
                .take(own.len())
                .map(|it| it.chunk);
            found
                .eq(own.iter().map(Some))
                .then(|| own.iter().map(|it| it.len).sum::<usize>())
        };
        let before = len_of(&self.before, 0..leaves.start, true)?;
        Some(
            leaves.start - before..leaves.end + len_of(&self.after, leaves.end..tree.len(), false)?,
        )
    }

    /// The records of its leaves.
    pub(in crate::store) fn records(&self) -> impl Iterator<Item = &[u8]> {
        self.leaves.iter().flat_map(|it| match &*it.node {
            Node::Leaf(leaf) => Records(leaf.bytes()),
            _ => unreachable!("a run has only leaves"),
        })
    }
}

/// Limits of the runs that are taken from a tree, in bytes.
#[derive(Clone, Copy)]
pub(in crate::store) struct RunLimits {
    /// A run ends when it has so many.
    pub(in crate::store) run: usize,
    /// A longer leaf belongs to no run.
    pub(in crate::store) leaf: usize,
    /// No run begins after those before it have so many.
    pub(in crate::store) total: usize,
}

impl Tree {
    /// The first runs among the leaves that have only records of this range.
    pub(in crate::store) fn runs(&self, range: Range<usize>, limits: RunLimits) -> Vec<Run> {
        let (mut runs, mut total, mut end) = (Vec::<Run>::new(), 0, usize::MAX);
        self.visit_leaves(&mut |begin, leaf| {
            let bytes = leaf.bytes();
            if begin + leaf.len > range.end {
                return false;
            } else if begin < range.start || bytes > limits.leaf {
                return true;
            }
            if begin != end || runs.last().is_none_or(|it| it.bytes >= limits.run) {
                if total >= limits.total {
                    return false;
                }
                runs.push(Run {
                    positions: begin..begin,
                    ..Run::default()
                });
            }
            let run = runs.last_mut().expect("a run has begun");
            run.leaves.push(leaf.clone());
            run.bytes += bytes;
            (total, end) = (total + bytes, begin + leaf.len);
            run.positions.end = end;
            true
        });
        (runs.iter_mut()).fold(0, |start, run| {
            run.absorb(self, start, limits.run + limits.run / 2)
        });
        runs
    }

    /// The present positions of the records of each run; `None` for one that has changed.
    pub(in crate::store) fn find_runs(&self, runs: &[Run]) -> Vec<Option<Range<usize>>> {
        let leaves = runs.iter().flat_map(|it| &it.leaves);
        let mut begins = BTreeMap::from_iter(leaves.map(|it| (Arc::as_ptr(&it.node), None)));
        let (mut missing, mut others) = (begins.len(), 0);
        self.visit_leaves(&mut |begin, leaf| {
            match begins.get_mut(&Arc::as_ptr(&leaf.node)) {
                Some(found) => (*found, missing) = (Some(begin), missing - 1),
                None => others += 1,
            }
            missing > 0 && others < OTHER_LEAVES_MAX
        });
        let positions = |run: &Run| {
            let begin_of = |leaf: &Child| begins[&Arc::as_ptr(&leaf.node)];
            let start = begin_of(&run.leaves[0])?;
            let follows = |end, leaf: &Child| (begin_of(leaf)? == end).then_some(end + leaf.len);
            run.with_chunks(self, start..run.leaves.iter().try_fold(start, follows)?)
        };
        runs.iter().map(positions).collect()
    }

    /// Passes each leaf and the number of its first record to `visit`, until that returns false.
    fn visit_leaves(&self, visit: &mut dyn FnMut(usize, &Child) -> bool) {
        self.root
            .iter()
            .for_each(|it| _ = it.visit_leaves(0, visit));
    }
}

impl Child {
    fn visit_leaves(&self, mut begin: usize, visit: &mut dyn FnMut(usize, &Child) -> bool) -> bool {
        match &*self.node {
            Node::Leaf(_) => visit(begin, self),
            Node::Cold(_) | Node::Inner { is_cold: true, .. } => true,
            Node::Inner { children, .. } => children.iter().all(|child| {
                begin += child.len;
                child.visit_leaves(begin - child.len, visit)
            }),
        }
    }
}
