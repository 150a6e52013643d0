//! The codes of a field's vectors in one shard, and their HNSW graph (Malkov and Yashunin, 2016).
//!
//! A graph that queries can see never changes: a job changes a clone, which shares all other pages. A node has the name
//! of its vector, and knows no document. The nodes of a `FLAT` field are never linked.
//!
//! ```text
//! row of layer 0   the next node of the ring, links …
//! higher row       the node's row in the next layer, links …
//!
//! stream           version (1 byte), identity (8), number of nodes (4), their names (8 each), and then
//!                  for each node and each of its layers: the number of links (1), the links (4 each)
//! ```
//!
//! Numbers are little-endian. A stream has the nodes in the order of the ring, beginning with the entry.
//!
//! Invariant: the *ring* passes through all linked nodes, so that a walk can reach each one from any other.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use super::codes::{Coder, Scale, Target, ZERO};
use super::definition::Definition;
use super::pages::Pages;
use super::schema::{Field, Type};
use super::vector::Space;
use super::vectors::name_of;

/// No node, or no row. It also fills a row after its last link.
pub(super) const NONE: u32 = u32::MAX;
const VERSION: u8 = 1;
/// An insertion copies a page for each link, and a job copies the list of all pages.
const PAGE_BYTES: usize = 16 << 10;
const CODE_PAGE_BYTES: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Queries scan its code.
    Unlinked,
    Linked,
    /// It has no code, so each query reads its vector.
    Extreme,
    /// No document has its vector. It is still linked.
    Dead,
    /// No document has its vector, and it was not linked.
    Dropped,
    Free,
}

#[derive(Clone, Copy)]
pub(super) struct Node {
    pub(super) name: u64,
    /// Its row in layer 1.
    upper: u32,
    pub(super) state: State,
}

impl Node {
    pub(super) fn is_alive(self) -> bool {
        matches!(self.state, State::Unlinked | State::Linked | State::Extreme)
    }
}

/// The step of the removal of nodes that comes next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sweep {
    Idle,
    /// From this node on, those without a document die, and loaded ones get their codes.
    Mark(u32),
    /// From this node on, links to dead nodes are replaced.
    Relink(u32),
}

/// The graph of one field at one moment.
#[derive(Clone)]
pub struct Graph {
    identity: u64,
    pub(super) coder: Coder,
    /// The links that a node gets at least, and half the width of a row; 0 for `FLAT`.
    pub(super) degree: usize,
    pub(super) nodes: Pages<Node>,
    pub(super) codes: Pages<u8>,
    pub(super) scales: Pages<Scale>,
    pub(super) base: Pages<u32>,
    upper: Pages<u32>,
    /// A hash table of nodes by name, and its used slots. Slots of removed nodes stay until it is rebuilt.
    table: (Pages<u32>, usize),
    /// The nodes that await their links, and the extreme ones. Both may include dropped nodes.
    pub(super) queue: Pages<u32>,
    pub(super) extremes: Pages<u32>,
    free: Pages<u32>,
    free_upper: Pages<u32>,
    /// The node at which walks begin.
    pub(super) entry: u32,
    /// By [`State`].
    counts: [usize; 6],
    /// The dead nodes without a code, which mislead a walk.
    pub(super) blanks: usize,
    pub(super) sweep: Sweep,
    /// Whether it should be saved and loaded, which frees its unused rows and chooses a new centre.
    pub(super) needs_reload: bool,
    /// By layer: the last inserted nodes.
    pub(super) recent: Vec<Vec<u32>>,
    pub(super) changes: u64,
}

/// A graph, and the vectors of an index that it has.
#[derive(Clone)]
pub(super) struct Attached {
    pub(super) graph: Arc<Graph>,
    /// Each living vector before this arrival has a living node, unless its distances are undefined.
    pub(super) admitted: u128,
    /// The vectors that were alive at the last sweep, or admitted since.
    pub(super) held: usize,
}

impl Attached {
    /// A graph that has admitted no vector of its index yet.
    pub(super) fn new(graph: Arc<Graph>) -> Attached {
        // The nodes with codes count as lost vectors, so that a sweep checks them.
        Attached {
            admitted: 0,
            held: graph.codes.len() as usize,
            graph,
        }
    }
}

/// The graphs of an index by field. The list may be shorter.
pub(super) type Graphs = Arc<Vec<Option<Attached>>>;

/// The space of a field that has codes, and the identity of its graph.
pub(super) fn coded(field: &Field) -> Option<(&Space, u64)> {
    let Type::Vector(space) = &field.kind else {
        return None;
    };
    let Space {
        element,
        dimensions,
        metric,
        ..
    } = space;
    let shape = format!(
        "{element} {dimensions} {metric} {} {} ",
        space.degree(),
        space.construction_width()
    );
    space.has_codes().then(|| {
        (
            space,
            name_of(&[shape.as_bytes(), &field.identifier].concat()),
        )
    })
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the graph {reason}"))
}

fn read<const N: usize>(input: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

impl Graph {
    pub(super) fn new(space: &Space, identity: u64) -> Graph {
        let (degree, list) = (space.degree(), || Pages::new(1, PAGE_BYTES));
        Graph {
            identity,
            coder: Coder::new(space, &[]),
            degree,
            nodes: Pages::new(1, PAGE_BYTES),
            codes: Pages::new(Coder::width(space), CODE_PAGE_BYTES),
            scales: Pages::new(1, 2 * PAGE_BYTES),
            base: Pages::new(2 * degree, PAGE_BYTES),
            upper: Pages::new(2 * degree, PAGE_BYTES),
            table: (list(), 0),
            queue: list(),
            extremes: list(),
            free: list(),
            free_upper: list(),
            entry: NONE,
            counts: [0; 6],
            blanks: 0,
            sweep: Sweep::Idle,
            needs_reload: false,
            recent: Vec::new(),
            changes: 0,
        }
    }

    /// The identities of the graphs of a definition that have links.
    pub fn identities(definition: &Definition) -> Vec<u64> {
        let all = definition.fields.iter().filter_map(coded);
        all.filter(|it| it.0.degree() > 0).map(|it| it.1).collect()
    }

    /// A hash of the field's identifier, and of the options that shape its graph.
    pub fn identity(&self) -> u64 {
        self.identity
    }

    /// The number of its linked nodes.
    pub fn linked(&self) -> usize {
        self.count(State::Linked)
    }

    /// The number of nodes that were linked or unlinked since it was created or loaded.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    fn lists(&self) -> [&Pages<u32>; 7] {
        [
            &self.base,
            &self.upper,
            &self.table.0,
            &self.queue,
            &self.extremes,
            &self.free,
            &self.free_upper,
        ]
    }

    /// The bytes of its memory.
    pub fn bytes(&self) -> usize {
        self.nodes.bytes()
            + self.codes.bytes()
            + self.scales.bytes()
            + self.lists().map(Pages::bytes).iter().sum::<usize>()
    }

    /// The bytes that were added or copied so far.
    pub(super) fn written(&self) -> usize {
        self.nodes.written
            + self.codes.written
            + self.scales.written
            + self.lists().map(|it| it.written).iter().sum::<usize>()
    }

    /// An upper bound of the average bytes of a node, without its code.
    pub(super) fn node_bytes(space: &Space) -> usize {
        8 * space.degree() + size_of::<(Node, Scale, [u32; 12])>()
    }

    pub(super) fn count(&self, state: State) -> usize {
        self.counts[state as usize]
    }

    /// The number of its living nodes.
    pub(super) fn alive(&self) -> usize {
        self.linked() + self.count(State::Unlinked) + self.count(State::Extreme)
    }

    /// Whether some loaded nodes still await their codes.
    pub(super) fn lacks_codes(&self) -> bool {
        self.codes.len() < self.nodes.len()
    }

    /// Whether so many nodes lack a code that a walk would miss neighbours.
    pub(super) fn has_holes(&self) -> bool {
        4 * self.blanks > self.linked()
    }

    pub(super) fn is(&self, node: u32, state: State) -> bool {
        self.nodes.get(node).state == state
    }

    pub(super) fn set_state(&mut self, node: u32, state: State) {
        let old = std::mem::replace(&mut self.nodes.row_mut(node)[0].state, state);
        self.counts[old as usize] -= 1;
        self.counts[state as usize] += 1;
    }

    /// The highest layer of a node, which follows from its name.
    pub(super) fn top(&self, node: u32) -> u32 {
        (u64::MAX / self.nodes.get(node).name.max(1 << 32)).ilog(self.degree as u64)
    }

    fn upper_row(&self, node: u32, layer: u32) -> u32 {
        (1..layer).fold(self.nodes.get(node).upper, |row, _| self.upper.get(row))
    }

    /// The places for the links of a node.
    #[inline]
    pub(super) fn places(&self, node: u32, layer: u32) -> &[u32] {
        match layer {
            0 => &self.base.row(node)[1..],
            _ => &self.upper.row(self.upper_row(node, layer))[1..],
        }
    }

    pub(super) fn links(&self, node: u32, layer: u32) -> &[u32] {
        let places = self.places(node, layer);
        &places[..places.partition_point(|&it| it != NONE)]
    }

    pub(super) fn set_links(&mut self, node: u32, layer: u32, links: &[u32]) {
        let row = match layer {
            0 => self.base.row_mut(node),
            _ => self.upper.row_mut(self.upper_row(node, layer)),
        };
        row[1..].fill(NONE);
        row[1..=links.len()].copy_from_slice(links);
    }

    /// The code of a node, for the choice of links.
    #[inline]
    pub(super) fn target(&self, node: u32) -> Target {
        Target::new(
            self.coder.space.level,
            self.codes.row(node),
            self.scales.get(node),
        )
    }

    #[inline]
    pub(super) fn estimate(&self, target: &Target, node: u32) -> f32 {
        target.estimate(self.codes.row(node), self.scales.get(node))
    }

    /// The slot of the hash table with the living node of a name, or else a free one.
    fn slot(&self, name: u64) -> u32 {
        let mask = self.table.0.len() - 1;
        let mut slot = name as u32 & mask;
        while let node = self.table.0.get(slot)
            && node != NONE
            && let node = self.nodes.get(node)
            && (node.name != name || !node.is_alive())
        {
            slot = (slot + 1) & mask;
        }
        slot
    }

    /// The living node with a name.
    pub(super) fn find(&self, name: u64) -> Option<u32> {
        (self.table.1 > 0)
            .then(|| self.table.0.get(self.slot(name)))
            .filter(|&it| it != NONE)
    }

    fn rebuild_table(&mut self) {
        let mut slots = vec![NONE; (3 * (self.alive() + 1)).next_power_of_two()];
        let mask = slots.len() - 1;
        for (at, node) in (0..).zip(self.nodes.iter()).filter(|it| it.1.is_alive()) {
            let mut slot = node.name as usize & mask;
            while slots[slot] != NONE {
                slot = (slot + 1) & mask;
            }
            slots[slot] = at;
        }
        self.table.0.assign(&slots);
        self.table.1 = self.alive();
    }

    /// Adds a node without a code or links.
    pub(super) fn add(&mut self, name: u64, state: State) -> u32 {
        if 2 * self.table.1 >= self.table.0.len() as usize {
            self.rebuild_table();
        }
        let reused = self
            .free
            .pop()
            .inspect(|_| self.counts[State::Free as usize] -= 1);
        let node = reused.unwrap_or(self.nodes.len());
        if state != State::Dead {
            self.table.0.set(self.slot(name), node);
            self.table.1 += 1;
        }
        self.nodes.set(
            node,
            Node {
                name,
                upper: NONE,
                state,
            },
        );
        self.counts[state as usize] += 1;
        if self.degree > 0 {
            self.base.set(node, NONE);
            for _ in 0..self.top(node) {
                let row = self.free_upper.pop().unwrap_or(self.upper.len());
                self.upper.set(row, NONE);
                self.upper.row_mut(row)[0] =
                    std::mem::replace(&mut self.nodes.row_mut(node)[0].upper, row);
            }
        }
        node
    }

    pub(super) fn set_code(&mut self, node: u32, code: Option<&(Vec<u8>, Scale)>) {
        self.scales.set(node, code.map_or(Scale::BLANK, |it| it.1));
        self.codes.set(node, ZERO);
        if let Some((code, _)) = code {
            self.codes.row_mut(node).copy_from_slice(code);
        }
    }

    /// Frees the dead and the dropped nodes. No living node has a link to them.
    pub(super) fn free_removed(&mut self) {
        self.changes += self.count(State::Dead) as u64;
        for node in 0..self.nodes.len() {
            if let Node {
                mut upper,
                state: State::Dead | State::Dropped,
                ..
            } = self.nodes.get(node)
            {
                while upper != NONE {
                    self.free_upper.push(upper);
                    upper = self.upper.get(upper);
                }
                self.set_state(node, State::Free);
                self.free.push(node);
            }
        }
        for list in [&mut self.queue, &mut self.extremes] {
            list.assign(&Vec::from_iter(
                list.iter().filter(|&it| self.nodes.get(it).is_alive()),
            ));
        }
        self.blanks = 0;
        self.recent.clear();
    }

    /// Writes the names and the links of its linked nodes.
    ///
    /// # Errors
    /// Those of the stream.
    pub fn save(&self, out: &mut dyn Write) -> io::Result<()> {
        let (mut ring, mut numbers) = (Vec::new(), vec![NONE; self.nodes.len() as usize]);
        let mut node = self.entry;
        while numbers.get(node as usize) == Some(&NONE) {
            numbers[node as usize] = ring.len() as u32;
            ring.push(node);
            node = self.base.get(node);
        }
        out.write_all(&[VERSION])?;
        out.write_all(&self.identity.to_le_bytes())?;
        out.write_all(&(ring.len() as u32).to_le_bytes())?;
        for &node in &ring {
            out.write_all(&self.nodes.get(node).name.to_le_bytes())?;
        }
        let mut row = Vec::new();
        for &node in &ring {
            for layer in 0..=self.top(node) {
                let links = self
                    .links(node, layer)
                    .iter()
                    .map(|&it| numbers[it as usize]);
                row.clear();
                row.extend(links.filter(|&it| it != NONE).map(u32::to_le_bytes));
                out.write_all(&[row.len() as u8])?;
                out.write_all(row.as_flattened())?;
            }
        }
        Ok(())
    }

    /// Reads a saved graph of any age. Its index computes the codes later.
    ///
    /// # Errors
    /// The stream fails or is malformed, the definition has no such field, or the links need more than `bytes_max`.
    pub fn load(
        definition: &Definition,
        input: &mut dyn Read,
        bytes_max: usize,
    ) -> io::Result<Graph> {
        if read(input)? != [VERSION] {
            return Err(invalid("has an unknown version"));
        }
        let identity = u64::from_le_bytes(read(input)?);
        let count = u32::from_le_bytes(read(input)?);
        let mut spaces = definition.fields.iter().filter_map(coded);
        let Some((space, _)) =
            spaces.find(|it| it.1 == identity && (it.0.degree() > 0 || count == 0))
        else {
            return Err(invalid("belongs to no field of the index"));
        };
        let (mut graph, mut row, mut links) = (Graph::new(space, identity), Vec::new(), Vec::new());
        for node in 0..count {
            let name = u64::from_le_bytes(read(input)?);
            // A vector that was deleted and written again can have a dead node too.
            graph.add(
                name,
                graph.find(name).map_or(State::Linked, |_| State::Dead),
            );
            graph.base.row_mut(node)[0] = (node + 1) % count;
            (graph.entry, graph.sweep) = (0, Sweep::Mark(0));
            if graph.bytes() > bytes_max {
                return Err(ErrorKind::OutOfMemory.into());
            }
        }
        for node in 0..count {
            for layer in 0..=graph.top(node) {
                row.resize(u8::from_le_bytes(read(input)?).into(), [0; 4]);
                input.read_exact(row.as_flattened_mut())?;
                links.clear();
                links.extend(row.iter().copied().map(u32::from_le_bytes));
                let is_valid = |&it: &u32| it < count && (layer == 0 || graph.top(it) >= layer);
                if links.len() > graph.places(node, layer).len() || !links.iter().all(is_valid) {
                    return Err(invalid("has an invalid link"));
                }
                graph.set_links(node, layer, &links);
            }
        }
        Ok(graph)
    }
}
