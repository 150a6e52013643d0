//! Inserts nodes into a graph, and replaces the links to dead ones.

use super::graph::{Graph, NONE, State};
use super::walk::{Near, Walk, measure};

/// A link replaces none whose squared length is so many times its own. Otherwise a cluster loses its links to others.
const CLUSTER_RATIO: f32 = 8.0;
/// The last inserted nodes of a layer, at which the next insertion begins too.
const RECENT_NODES: usize = 16;
/// The nodes whose links show whether a loaded graph fits its vectors.
const CHECKED_NODES: u32 = 256;

/// Changes the links of a graph.
pub(super) struct Linker {
    pub(super) graph: Graph,
    /// The work so far. A step is about one comparison of codes.
    pub(super) steps: usize,
}

impl Linker {
    /// Some nodes in the order of their distances from another one.
    fn ranked(&mut self, node: u32, others: &[u32]) -> Vec<Near> {
        let mut all = Vec::with_capacity(others.len());
        measure(&self.graph, &self.graph.target(node), others, &mut all);
        self.steps += all.len();
        all.sort_unstable();
        all
    }

    /// Adds the nearest candidates to some links, except those that are nearer to a link than to the node itself.
    /// Those only fill the links up to the degree.
    fn choose(&mut self, mut links: Vec<Near>, candidates: &[Near], most: usize) -> Vec<u32> {
        let graph = &self.graph;
        for near in candidates {
            if links.len() >= most {
                break;
            }
            let target = graph.target(near.node());
            let covers = |link: &Near| {
                self.steps += 1;
                link.distance() * CLUSTER_RATIO >= near.distance()
                    && graph.estimate(&target, link.node()) < near.distance().max(f32::MIN_POSITIVE)
            };
            if !links.iter().any(covers) {
                links.push(*near);
            }
        }
        // Otherwise an outlier has only one link, to a hub that has no place for the link back.
        for near in candidates {
            if links.len() < graph.degree && !links.contains(near) {
                links.push(*near);
            }
        }
        links.into_iter().map(Near::node).collect()
    }

    /// Adds a link. If the node has too many then, it keeps the most useful ones.
    fn connect(&mut self, node: u32, layer: u32, other: u32) {
        let most = self.graph.places(node, layer).len();
        let mut links = [self.graph.links(node, layer), &[other]].concat();
        if links.len() > most {
            let candidates = self.ranked(node, &links);
            links = self.choose(Vec::with_capacity(most), &candidates, most);
        }
        self.graph.set_links(node, layer, &links);
    }

    /// Links a node that has a code. No sweep is running, so it may get links to dead nodes.
    pub(super) fn insert(&mut self, node: u32) {
        let graph = &mut self.graph;
        graph.set_state(node, State::Linked);
        graph.changes += 1;
        if graph.entry == NONE {
            (graph.entry, graph.base.row_mut(node)[0]) = (node, node);
            return;
        }
        let top = graph.top(node).min(graph.top(graph.entry));
        let width = graph.coder.space.construction_width();
        let target = graph.target(node);
        let (mut walk, mut layers) = (Walk::new(graph, &target, top, width), Vec::new());
        for layer in (0..=top).rev() {
            // The first nodes of a new cluster are hard to reach, and it would split into islands.
            for &other in graph.recent.get(layer as usize).into_iter().flatten() {
                walk.begin_at(other);
            }
            layers.push((layer, walk.nearest(width)));
            walk.descend();
        }
        self.steps += walk.visits();
        drop(walk);
        let nearest = layers[top as usize].1[0].node();
        graph.base.row_mut(node)[0] = std::mem::replace(&mut graph.base.row_mut(nearest)[0], node);
        graph
            .recent
            .resize(graph.recent.len().max(top as usize + 1), Vec::new());
        for recent in &mut graph.recent[..=top as usize] {
            recent.truncate(RECENT_NODES - 1);
            recent.insert(0, node);
        }
        if graph.top(node) > top {
            graph.entry = node;
        }
        for (layer, candidates) in layers {
            let links = self.choose(
                Vec::new(),
                &candidates,
                self.graph.places(node, layer).len(),
            );

            self.graph.set_links(node, layer, &links);
            links
                .into_iter()
                .for_each(|it| self.connect(it, layer, node));
        }
    }

    /// Replaces a node's links to dead nodes by links to the neighbours of those.
    pub(super) fn relink(&mut self, node: u32) {
        while let next = self.graph.base.get(node)
            && self.graph.is(next, State::Dead)
        {
            self.graph.base.row_mut(node)[0] = self.graph.base.get(next);
        }
        for layer in 0..=self.graph.top(node) {
            let graph = &self.graph;
            let (old, most) = (graph.links(node, layer), graph.places(node, layer).len());
            let (mut dead, kept): (Vec<u32>, Vec<u32>) =
                old.iter().partition(|&&it| graph.is(it, State::Dead));
            let (lost, mut others, mut at) = (dead.len(), Vec::new(), 0);
            self.steps += old.len() / 4;
            if lost == 0 {
                continue;
            }
            // If a whole region is dead, the search continues through it.
            while at < lost || at < dead.len().min(4 * most) && others.len() < most {
                for &other in graph.links(dead[at], layer) {
                    match graph.is(other, State::Dead) {
                        true if !dead.contains(&other) => dead.push(other),
                        false if other != node && !kept.contains(&other) => others.push(other),
                        _ => {}
                    }
                }
                at += 1;
            }
            others.sort_unstable();
            others.dedup();
            let (candidates, count) = (self.ranked(node, &others), kept.len());
            let kept = self.ranked(node, &kept);
            let links = self.choose(kept, &candidates, count + lost);
            self.graph.set_links(node, layer, &links);
            for &other in &links[count..] {
                let back = self.graph.links(other, layer);
                if back.len() < most && !back.contains(&node) {
                    self.connect(other, layer, node);
                }
            }
        }
    }

    /// Whether the links lead to nearer nodes than arbitrary links would.
    pub(super) fn is_plausible(&self) -> bool {
        let (graph, count, mut votes) = (&self.graph, self.graph.nodes.len(), [0; 2]);
        for node in (0..count).step_by((count / CHECKED_NODES).max(1) as usize) {
            let (link, far) = (graph.places(node, 0)[0], (node + count / 2) % count);
            if link == NONE || link == node {
                votes[0] += 1;
            } else if [node, link, far]
                .iter()
                .all(|&it| graph.is(it, State::Linked))
            {
                let [link, far] = [link, far].map(|it| graph.estimate(&graph.target(node), it));
                votes[usize::from(link <= far)] += 1;
            }
        }
        count < CHECKED_NODES || votes[1] >= 2 * votes[0]
    }
}
