//! The nodes whose vectors may be near enough for a query: by a walk, or by a scan of all codes, which misses none.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use super::codes::Target;
use super::error::Result;
use super::graph::{Graph, State};
use super::limits::Allowance;
use super::part::Part;
use super::query::Probe;
use super::simd::prefetch;
use super::vector::Policy;
use super::vectors::name_of;
use super::walk::{Near, Walk};

/// The cost of a walk for each node of its width, and of an exact distance. That of a scanned code is 1.
const WIDTH_COST: usize = 24;
const EXACT_COST: usize = 8;
/// A walk must save so much, because a scan is exact.
const SAVING_MIN: usize = 2_000;
/// The codes that a scan ranks at once, and the most nodes by which a walk widens between two checks of the time.
const BATCH_NODES: usize = 1 << 15;
/// The nodes by which a scan loads codes ahead.
const AHEAD_NODES: u32 = 3;
/// The width of a walk without `EF_RUNTIME`.
const WIDTH: usize = 200;
const EPSILON: f64 = 0.01;

/// Receives the candidates of a query.
pub(super) trait Collector {
    /// The greatest distance that still matters.
    fn bound(&self) -> f64;

    /// About the number of vectors that a query without codes would read.
    fn matches(&self) -> usize;

    /// Takes the name of a vector. Returns false if no matching document has it.
    fn take(&mut self, name: u64) -> Result<bool>;
}

struct Finder<'a> {
    graph: &'a Graph,
    probe: &'a Probe,
    target: Target,
    collector: &'a mut dyn Collector,
    allowance: &'a Allowance<'a>,
}

/// Gives the candidates for the nearest `count` vectors to a collector; 0 means all within its bound. Returns false if
/// the caller must read the vectors of all matches instead.
pub(super) fn find(
    graph: &Graph,
    probe: &Probe,
    count: usize,
    collector: &mut dyn Collector,
    allowance: &Allowance<'_>,
) -> Result<bool> {
    let Ok(target) = graph.coder.query(&probe.vector) else {
        return Ok(false);
    };
    let mut finder = Finder {
        graph,
        probe,
        target,
        collector,
        allowance,
    };
    let is_done = match finder.walk(count)? {
        true => finder.scan(graph.queue.len(), &|at| graph.queue.get(at))?,
        false => finder.scan(graph.nodes.len(), &|at| at)?,
    };
    for node in graph.extremes.iter().take_while(|_| is_done) {
        collector.take(graph.nodes.get(node).name)?;
    }
    // With too few matches, undefined distances count too.
    Ok(is_done && collector.bound() < f64::INFINITY)
}

impl Finder<'_> {
    #[inline]
    fn least(&self, estimate: f32, node: u32, share: f32) -> f64 {
        self.graph.coder.least(
            estimate,
            [self.target.scale, self.graph.scales.get(node)],
            share,
        )
    }

    fn is_walk_cheaper(&self, width: usize) -> bool {
        match self.probe.hints.policy {
            _ if self.graph.linked() == 0 || self.graph.has_holes() => false,
            Policy::Cheapest => {
                width * WIDTH_COST + SAVING_MIN
                    < self
                        .graph
                        .linked()
                        .min(EXACT_COST * self.collector.matches())
            }
            policy => policy == Policy::Walk,
        }
    }

    /// Finds the candidates among the linked nodes. Returns false if a scan is cheaper.
    fn walk(&mut self, count: usize) -> Result<bool> {
        let (graph, hints) = (self.graph, self.probe.hints);
        let asked = hints
            .width
            .unwrap_or(WIDTH.max(2 * count))
            .max(count)
            .max(hints.batch);
        // A walk does not pass through the nodes without a code.
        let asked = asked.min(graph.nodes.len() as usize + 1)
            << u8::from(32 * graph.blanks > graph.linked())
            << u8::from(graph.coder.prefers_outliers);
        let rarity = graph.alive() / self.collector.matches().max(1);
        if !self.is_walk_cheaper(asked + 2 * count * rarity.saturating_sub(1)) {
            return Ok(false);
        }
        let mut width = asked.min(BATCH_NODES);
        let mut walk = Walk::new(graph, &self.target, 0, width);
        if let Some(same) = graph
            .find(name_of(&self.probe.vector))
            .filter(|&it| graph.is(it, State::Linked))
        {
            walk.begin_at(same);
        }
        let (mut taken, share) = (BTreeMap::new(), graph.coder.likely_share());
        let epsilon = if self.probe.radius.is_finite() {
            hints.epsilon.unwrap_or(EPSILON)
        } else {
            0.0
        };
        loop {
            let (nearest, mut relevant, mut rejected) = (walk.nearest(width), 0usize, 0);
            self.allowance
                .check(8 * size_of::<Near>() * walk.visits())?;
            for near in &nearest {
                let (node, bound) = (near.node(), self.collector.bound());
                if self.least(near.distance(), node, share)
                    > bound + (epsilon * bound.abs()).max(0.0)
                {
                    continue;
                }
                let is_match = match taken.get(&node) {
                    Some(&is_match) => is_match,
                    None => self.collector.take(graph.nodes.get(node).name)?,
                };
                taken.insert(node, is_match);
                (relevant, rejected) = (relevant + 1, rejected + usize::from(!is_match));
            }
            // Neither filters, nor deletions, nor the errors of codes may use up the width.
            let needed =
                (asked + 2 * rejected).max((2 * relevant).saturating_sub(count.max(1) - 1));
            if needed <= width || nearest.len() < width {
                return Ok(true);
            }
            width = needed.max(width + width / 8).min(width + BATCH_NODES);
            if !self.is_walk_cheaper(width) {
                return Ok(false);
            }
        }
    }

    /// Finds all candidates among so many nodes. Returns false if the vectors of the matches are cheaper to read.
    fn scan(&mut self, count: u32, node_at: &dyn Fn(u32) -> u32) -> Result<bool> {
        let (graph, mut taken) = (self.graph, 0);
        for start in (0..count).step_by(BATCH_NODES) {
            if (count - start) as usize > EXACT_COST * self.collector.matches() {
                return Ok(false);
            }
            let (bound, mut batch) = (self.collector.bound(), Vec::new());
            for at in (start..count).take(BATCH_NODES) {
                prefetch(graph.codes.row(node_at((at + AHEAD_NODES).min(count - 1))));
                let node = node_at(at);
                let least = self.least(graph.estimate(&self.target, node), node, 1.0);
                if least <= bound {
                    batch.push(Reverse(Near::new((least as f32).next_down(), node)));
                }
            }
            crate::pulse::tick(count as usize);
            self.allowance.check(size_of_val(&batch[..]))?;
            let mut batch = BinaryHeap::from(batch);
            while let Some(Reverse(near)) = batch
                .pop()
                .filter(|it| f64::from(it.0.distance()) <= self.collector.bound())
            {
                self.collector.take(graph.nodes.get(near.node()).name)?;
                taken += 1;
                if 4 * taken > self.collector.matches() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

/// Collects the names for `VECTOR_RANGE`.
struct Ball {
    radius: f64,
    matches: usize,
    names: Vec<u64>,
}

impl Collector for Ball {
    fn bound(&self) -> f64 {
        self.radius
    }

    fn matches(&self) -> usize {
        self.matches
    }

    fn take(&mut self, name: u64) -> Result<bool> {
        self.names.push(name);
        Ok(true)
    }
}

/// The documents of a part that may be within the radius of a probe, in any order; `None` for all. The caller is
/// interested in `asked` documents. One search serves all parts of a shard.
pub(super) fn in_range(
    part: &Part,
    probe: &Probe,
    asked: usize,
    allowance: &Allowance<'_>,
) -> Result<Option<Vec<u32>>> {
    let Some(attached) = part.graph(probe.field).filter(|_| probe.radius.is_finite()) else {
        return Ok(None);
    };
    let (graph, mut last) = (&attached.graph, probe.in_range.borrow_mut());
    if last.as_ref().is_none_or(|it| !Arc::ptr_eq(&it.0, graph)) {
        let matches = graph.alive() * asked / part.segment.documents.len().max(1);
        let mut ball = Ball {
            radius: probe.radius,
            matches,
            names: Vec::new(),
        };
        let is_done = find(graph, probe, 0, &mut ball, allowance)?;
        allowance.keep(size_of_val(&ball.names[..]))?;
        *last = Some((Arc::clone(graph), is_done.then_some(ball.names)));
    }
    let names = last.as_ref().and_then(|it| it.1.as_ref());
    Ok(names.map(|names| {
        let named = names.iter().flat_map(|&it| part.named(probe.field, it));
        named
            .chain(part.vectors(probe.field).since(attached.admitted))
            .map(|it| it.doc)
            .collect()
    }))
}
