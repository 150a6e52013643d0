//! The search for the nodes that are nearest to a code. It can continue with a greater width.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::codes::Target;
use super::graph::{Graph, NONE};
use super::simd::prefetch;

/// The higher layers get this part of the width. A greedy descent often ends in the wrong cluster.
const DESCENT_DIVISOR: usize = 16;
/// The nodes by which high digits are loaded ahead.
const AHEAD_NODES: usize = 2;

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
pub(super) fn measure(graph: &Graph, target: &Target, nodes: &[u32], out: &mut Vec<Near>) {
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

/// The distance beyond which a node is not among the nearest `width`.
fn limit_of(best: &BinaryHeap<Near>, width: usize) -> f32 {
    best.peek()
        .filter(|_| best.len() == width)
        .map_or(f32::INFINITY, |it| it.distance())
}

pub(super) struct Walk<'g> {
    graph: &'g Graph,
    target: &'g Target,
    layer: u32,
    visited: Vec<u64>,
    /// The visited nodes that were too far by a [guess](Target::guess), with that.
    far: Vec<Near>,
    /// All other visited nodes.
    seen: Vec<Near>,
    /// Those whose links in this layer were not followed yet.
    open: Vec<Reverse<Near>>,
    fresh: Vec<u32>,
}

impl Drop for Walk<'_> {
    fn drop(&mut self) {
        for near in self.seen.iter().chain(&self.far) {
            self.visited[near.node() as usize / 64] = 0;
        }
        VISITED.set(std::mem::take(&mut self.visited));
    }
}

impl<'g> Walk<'g> {
    /// Descends from the entry to a layer, in which it will have this width.
    pub(super) fn new(graph: &'g Graph, target: &'g Target, layer: u32, width: usize) -> Walk<'g> {
        let mut visited = VISITED.take();
        visited.resize(visited.len().max(graph.nodes.len() as usize / 64 + 1), 0);
        let mut walk = Walk {
            graph,
            target,
            layer: graph.top(graph.entry),
            visited,
            far: Vec::with_capacity(1 << 11),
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

    /// The number of visited nodes.
    pub(super) fn visits(&self) -> usize {
        self.seen.len() + self.far.len()
    }

    /// Adds a node of this layer from which the walk may continue.
    pub(super) fn begin_at(&mut self, node: u32) {
        let start = self.visit(&[node], f32::INFINITY);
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

    /// Measures the unvisited nodes that may be within a limit. Returns the first one's place in `seen`.
    fn visit(&mut self, nodes: &[u32], limit: f32) -> usize {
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
        self.fresh.truncate(count);
        let Walk { graph, target, .. } = *self;
        if limit == f32::INFINITY {
            measure(graph, target, &self.fresh, &mut self.seen);
        } else {
            self.sift(limit);
            self.seen.extend(
                self.fresh
                    .iter()
                    .map(|&it| Near::new(graph.estimate(target, it), it)),
            );
        }
        start
    }

    /// Moves the fresh nodes that are beyond a limit to `far`, and begins to load the low digits of the others.
    fn sift(&mut self, limit: f32) {
        let (graph, mut count) = (self.graph, 0);
        let halves = |node: u32| {
            let code = graph.codes.row(node);
            code.split_at(code.len() / 2)
        };
        for &node in &self.fresh {
            prefetch(&halves(node).0[..1]);
            prefetch(graph.scales.row(node));
        }
        self.fresh
            .iter()
            .take(AHEAD_NODES)
            .for_each(|&it| prefetch(halves(it).0));
        for at in 0..self.fresh.len() {
            if let Some(&next) = self.fresh.get(at + AHEAD_NODES) {
                prefetch(halves(next).0);
            }
            let node = self.fresh[at];
            let (high, low) = halves(node);
            let guess = self.target.guess(high, graph.scales.get(node));
            if guess > limit {
                self.far.push(Near::new(guess, node));
            } else {
                prefetch(low);
                self.fresh[count] = node;
                count += 1;
            }
        }
        self.fresh.truncate(count);
    }

    /// The nearest `width` of the measured nodes.
    fn best(&mut self, width: usize) -> BinaryHeap<Near> {
        if width < self.seen.len() {
            self.seen.select_nth_unstable(width);
        }
        BinaryHeap::from(self.seen[..width.min(self.seen.len())].to_vec())
    }

    /// Measures the nodes that were too far for a smaller width.
    fn widen(&mut self, width: usize) {
        let (limit, start) = (limit_of(&self.best(width), width), self.seen.len());
        let within = self.far.extract_if(.., |it| it.distance() <= limit);
        measure(
            self.graph,
            self.target,
            &Vec::from_iter(within.map(Near::node)),
            &mut self.seen,
        );
        self.open
            .extend(self.seen[start..].iter().copied().map(Reverse));
    }

    /// Follows the links of the nearest `width` nodes until these stay the same, and returns them in order.
    pub(super) fn nearest(&mut self, width: usize) -> Vec<Near> {
        if !self.far.is_empty() {
            self.widen(width);
        }
        let mut best = self.best(width);
        let (mut open, graph) = (BinaryHeap::from(std::mem::take(&mut self.open)), self.graph);
        while let Some(&Reverse(next)) = open.peek()
            && best.peek().is_some_and(|&last| next <= last)
        {
            open.pop();
            crate::pulse::tick(1);
            let start = match self.layer {
                0 => self.visit(graph.base.row(next.node()), limit_of(&best, width)),
                layer => self.visit(graph.places(next.node(), layer), f32::INFINITY),
            };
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
