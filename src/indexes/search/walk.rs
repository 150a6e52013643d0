//! The search for the nodes that are nearest to a code. It can continue with a greater width.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::codes::Target;
use super::graph::{Graph, NONE};
use super::simd::prefetch;

/// The higher layers get this part of the width. A greedy descent often ends in the wrong cluster.
const DESCENT_DIVISOR: usize = 16;

thread_local! {
    /// A bit for each node, all zero. Walks reuse it, so that their cost does not grow with the graph.
    static VISITED: Cell<Vec<u64>> = const { Cell::new(Vec::new()) };
}

/// A node with a distance, in the order of that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Near(i64);

/// Maps the bits of floats to integers in the same order, and back.
#[inline(always)]
fn ordered(bits: i32) -> i32 {
    bits ^ (bits >> 31 & i32::MAX)
}

impl Near {
    #[inline(always)]
    pub(super) fn new(distance: f32, node: u32) -> Near {
        Near(i64::from(ordered(distance.to_bits() as i32)) << 32 | i64::from(node))
    }

    #[inline(always)]
    pub(super) fn node(self) -> u32 {
        self.0 as u32
    }

    #[inline(always)]
    pub(super) fn distance(self) -> f32 {
        f32::from_bits(ordered((self.0 >> 32) as i32) as u32)
    }
}

/// Appends nodes with their estimates. It loads the next codes meanwhile.
pub(super) fn measure(graph: &Graph, target: &Target<'_>, nodes: &[u32], out: &mut Vec<Near>) {
    for &node in nodes {
        prefetch(&graph.codes.row(node)[..1]);
        prefetch(graph.scales.row(node));
    }
    for (at, &node) in nodes.iter().enumerate() {
        if let Some(&next) = nodes.get(at + 1) {
            prefetch(graph.codes.row(next));
        }
        out.push(Near::new(graph.estimate(target, node), node));
    }
}

pub(super) struct Walk<'g> {
    graph: &'g Graph,
    target: Target<'g>,
    layer: u32,
    visited: Vec<u64>,
    /// All visited nodes.
    pub(super) seen: Vec<Near>,
    /// Those whose links in this layer were not followed yet.
    open: Vec<Reverse<Near>>,
    fresh: Vec<u32>,
}

impl Drop for Walk<'_> {
    fn drop(&mut self) {
        for near in &self.seen {
            self.visited[near.node() as usize / 64] = 0;
        }
        VISITED.set(std::mem::take(&mut self.visited));
    }
}

impl<'g> Walk<'g> {
    /// Descends from the entry to a layer, in which it will have this width.
    pub(super) fn new(graph: &'g Graph, target: Target<'g>, layer: u32, width: usize) -> Walk<'g> {
        let mut visited = VISITED.take();
        visited.resize(visited.len().max(graph.nodes.len() as usize / 64 + 1), 0);
        let mut walk = Walk {
            graph,
            target,
            layer: graph.top(graph.entry),
            visited,
            seen: Vec::with_capacity(1 << 10),
            open: Vec::new(),
            fresh: Vec::new(),
        };
        walk.begin_at(graph.entry);
        while walk.layer > layer {
            walk.nearest(width.div_ceil(DESCENT_DIVISOR));
            walk.descend();
        }
        walk
    }

    /// Adds a node of this layer from which the walk may continue.
    pub(super) fn begin_at(&mut self, node: u32) {
        let start = self.visit(&[node]);
        self.open.extend(self.seen.get(start).copied().map(Reverse));
    }

    /// Continues in the next lower layer, if there is one.
    pub(super) fn descend(&mut self) {
        if self.layer > 0 {
            self.layer -= 1;
            self.open.clear();
            self.open.extend(self.seen.iter().copied().map(Reverse));
        }
    }

    /// Measures the nodes that were not visited yet. Returns the position of the first one in `seen`.
    fn visit(&mut self, nodes: &[u32]) -> usize {
        let (start, mut count) = (self.seen.len(), 0);
        self.fresh.resize(nodes.len(), NONE);
        for &node in nodes {
            let Some(word) = self.visited.get_mut(node as usize / 64) else {
                break;
            };
            self.fresh[count] = node;
            count += (!*word >> (node % 64) & 1) as usize;
            *word |= 1 << (node % 64);
        }
        measure(
            self.graph,
            &self.target,
            &self.fresh[..count],
            &mut self.seen,
        );
        start
    }

    /// Follows the links of the nearest `width` nodes until these stay the same, and returns them in order.
    pub(super) fn nearest(&mut self, width: usize) -> Vec<Near> {
        if width < self.seen.len() {
            self.seen.select_nth_unstable(width);
        }
        let mut best = BinaryHeap::from(self.seen[..width.min(self.seen.len())].to_vec());
        let (mut open, graph) = (BinaryHeap::from(std::mem::take(&mut self.open)), self.graph);
        while let Some(&Reverse(next)) = open.peek()
            && best.peek().is_some_and(|&last| next <= last)
        {
            open.pop();
            crate::pulse::tick(1);
            let start = self.visit(match self.layer {
                0 => graph.base.row(next.node()),
                layer => graph.places(next.node(), layer),
            });
            for &near in &self.seen[start..] {
                if best.len() < width {
                    best.push(near);
                } else if let Some(mut last) = best.peek_mut().filter(|it| near < **it) {
                    *last = near;
                } else {
                    self.open.push(Reverse(near));
                    continue;
                }
                prefetch(graph.base.row(near.node()));
                open.push(Reverse(near));
            }
        }
        self.open.extend(open.into_vec());
        let mut best = best.into_vec();
        best.sort_unstable();
        best
    }
}
