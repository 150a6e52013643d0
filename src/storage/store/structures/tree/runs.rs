//! Runs: the adjacent leaves that a spill turns into a [chunk](super::chunks).
//!
//! A run shares its leaves with the tree, which copies a shared leaf before it changes it. So the records of a run are
//! unchanged if the tree still has the same leaves, wherever they have moved.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{Child, Node, Tree};
use crate::store::structures::records::Records;

/// Leaves that the search for runs examines besides their own. New ones may have been added before them.
const OTHER_LEAVES_MAX: usize = 32 << 10;

/// Adjacent leaves of a tree.
#[derive(Default)]
pub(in crate::store) struct Run {
    leaves: Vec<Child>,
    /// Bytes of their records.
    pub(in crate::store) bytes: usize,
}

impl Run {
    /// Its records.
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
                runs.push(Run::default());
            }
            let run = runs.last_mut().expect("a run has begun");
            run.leaves.push(leaf.clone());
            run.bytes += bytes;
            (total, end) = (total + bytes, begin + leaf.len);
            true
        });
        runs
    }

    /// The present positions of the records of each run; `None` for one whose leaves have changed.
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
            Some(start..run.leaves.iter().try_fold(start, follows)?)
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
