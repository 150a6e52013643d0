//! Moves the nodes of a tree out of sparse pages. Those that it shares with another tree stay.

use std::sync::Arc;

use super::{Child, NODE_BYTES, Node, Tree};
use crate::machine::fragmentation::Mover;
use crate::store::structures::leaf::Leaf;

impl Tree {
    /// Moves the nodes from record number `from` on. Returns the record to continue with if the slice ends before.
    pub(in crate::store) fn defragment(&mut self, from: usize, mover: &mut Mover) -> Option<usize> {
        self.root.as_mut()?.defragment(from, mover)
    }
}

impl Child {
    fn defragment(&mut self, from: usize, mover: &mut Mover) -> Option<usize> {
        let Some(node) = Arc::get_mut(&mut self.node) else {
            mover.takes(0);
            return None;
        };
        match node {
            Node::Leaf(leaf) => leaf.defragment(mover),
            Node::Cold(_) => {}
            Node::Inner { children, .. } => {
                let mut begin = 0;
                for child in children.iter_mut() {
                    let end = begin + child.len;
                    // Each call moves at least the leaf with `from`.
                    if begin > from && !mover.has_work_left() {
                        return Some(begin);
                    }
                    if end > from
                        && let Some(next) = child.defragment(from.saturating_sub(begin), mover)
                    {
                        return Some(begin + next);
                    }
                    begin = end;
                }
                mover.move_vector(children);
            }
        }
        if mover.takes(NODE_BYTES) {
            let taken = std::mem::replace(node, Node::Leaf(Leaf::default()));
            self.node = Arc::new(taken);
        }
        None
    }
}
