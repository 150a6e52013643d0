//! How many members each node reaches. No I/O.
//!
//! ```text
//!   A ──╳── B        A and B reach two members each, C reaches three.
//!    ╲     ╱         C leads all shards that it has, so every node reaches their leader.
//!       C
//! ```
//!
//! Nodes do not forward through one another. If a link fails, the leaders at its ends therefore move to a node that
//! reaches more members. A member that has failed changes all numbers alike, and moves nothing.

use std::collections::BTreeMap;

use crate::topology::map::NodeId;

/// Ticks for which a node must reach fewer members than another one: not all notice a failure at the same time.
const BEHIND_TICKS_MIN: u64 = 10;

/// The numbers of members that the nodes reach, each including itself.
#[derive(Debug, Default)]
pub struct Reach {
    /// As announced, by the name of the node.
    announced: BTreeMap<String, usize>,
    /// Those of the members that this node reaches, as of the last tick.
    of_members: BTreeMap<NodeId, usize>,
    /// The highest of them, and of this node's own.
    best: usize,
    /// For how many ticks that has been higher than this node's own.
    behind_ticks: u64,
}

impl Reach {
    /// A node has announced its number.
    pub fn on_announced(&mut self, name: &str, count: usize) {
        self.announced.insert(name.to_owned(), count);
    }

    /// At every tick, with the other members that this node reaches. Returns its own number.
    pub fn tick(&mut self, reached: &[(NodeId, &str)]) -> usize {
        let known = |&(node, name): &(NodeId, &str)| Some((node, *self.announced.get(name)?));
        self.of_members = reached.iter().filter_map(known).collect();
        let own = reached.len() + 1;
        self.best = self.of_members.values().fold(own, |best, &it| best.max(it));
        self.behind_ticks = if own < self.best {
            self.behind_ticks + 1
        } else {
            0
        };
        own
    }

    /// Whether this node should lead no shard, because another one reaches more members.
    pub fn is_behind(&self) -> bool {
        self.behind_ticks >= BEHIND_TICKS_MIN
    }

    /// Whether another member reaches fewer members than some node does.
    pub fn is_member_behind(&self, node: NodeId) -> bool {
        self.of_members.get(&node).is_some_and(|&it| it < self.best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_behind_while_a_member_that_it_reaches_has_more() {
        let mut reach = Reach::default();
        reach.on_announced("b", 3);
        reach.on_announced("c", 3);
        for _ in 0..BEHIND_TICKS_MIN {
            assert!(!reach.is_behind());
            assert_eq!(reach.tick(&[(3, "c")]), 2);
        }
        assert!(reach.is_behind() && !reach.is_member_behind(3));
        // B has failed: C has lost it too, and the last number of B does not count.
        reach.on_announced("c", 2);
        reach.tick(&[(3, "c")]);
        assert!(!reach.is_behind());
        reach.tick(&[(2, "b"), (3, "c"), (4, "without an announcement")]);
        assert_eq!(
            [2, 3, 4].map(|node| reach.is_member_behind(node)),
            [true, true, false]
        );
    }
}
