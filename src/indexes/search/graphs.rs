//! The jobs that keep the graphs of an index in step with its segments.
//!
//! A job first *admits* new vectors, which gives them nodes and codes. It then continues a *sweep*, which removes the
//! nodes without a document, or else links nodes. Queries are correct after any job.

use std::sync::Arc;

use super::codes::{Coder, Irregular};
use super::definition::Definition;
use super::graph::{Attached, Graph, NONE, State, Sweep, coded};
use super::linking::Linker;
use super::part::Part;
use super::schema::Type;
use super::vector::Space;

/// A sweep begins when this part of the vectors has died. It relinks if half as many nodes have died.
const SWEEP_DIVISOR: usize = 8;
/// The vectors whose median is the centre of the codes.
const SAMPLED_VECTORS: usize = 64;
/// The steps for the search of a name, and for the computation of a code.
const LOOKUP_STEPS: usize = 4;
const CODE_STEPS: usize = 12;
/// A job ends when it has added or copied so many bytes.
pub(super) const JOB_BYTES_MAX: usize = 16 << 20;
/// The bytes for each node of the tables that one step may replace as a whole.
const TABLE_BYTES: usize = 24;

/// The sizes of graphs and their jobs. All values from 1 on are correct.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// The vectors from which on a field has a graph. It ends below half as many.
    pub vectors_min: usize,
    /// The work of a job, in comparisons of codes of up to 1,024 dimensions.
    pub steps: usize,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace {
            vectors_min: 256,
            steps: 200_000,
        }
    }
}

/// The state of some graphs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// The living vectors in segments, of the fields that have codes.
    pub vectors: usize,
    /// Those that await their codes or links. Queries scan them.
    pub waiting: usize,
    /// The bytes of the graphs.
    pub bytes: usize,
}

impl Progress {
    pub(super) fn of(
        definition: &Definition,
        parts: &[Part],
        graphs: &[Option<Attached>],
        pace: Pace,
    ) -> Progress {
        let mut sum = Progress::default();
        Coded::all(definition, parts, graphs).for_each(|it| it.add_progress(pace, &mut sum));
        sum
    }
}

/// A field with codes in one shard.
#[derive(Clone, Copy)]
pub(super) struct Coded<'a> {
    pub(super) field: usize,
    pub(super) space: &'a Space,
    pub(super) parts: &'a [Part],
    pub(super) attached: Option<&'a Attached>,
}

impl<'a> Coded<'a> {
    /// All such fields. `graphs` is by field, and may be shorter.
    pub(super) fn all(
        definition: &'a Definition,
        parts: &'a [Part],
        graphs: &'a [Option<Attached>],
    ) -> impl Iterator<Item = Coded<'a>> {
        definition
            .fields
            .iter()
            .enumerate()
            .filter_map(move |(field, it)| match &it.kind {
                Type::Vector(space) if space.has_codes() => Some(Coded {
                    field,
                    space,
                    parts,
                    attached: graphs.get(field).and_then(Option::as_ref),
                }),
                _ => None,
            })
    }

    fn living(self) -> usize {
        self.parts
            .iter()
            .filter_map(|it| it.living_vectors.get(self.field))
            .sum()
    }

    /// The vectors that are not admitted yet, also dead ones.
    fn arrived(self) -> usize {
        let admitted = self.attached.map_or(0, |it| it.admitted);
        self.parts
            .iter()
            .map(|it| it.vectors(self.field).since(admitted).len())
            .sum()
    }

    pub(super) fn needs_graph(self, pace: Pace) -> bool {
        self.living() * (1 + usize::from(self.attached.is_some())) >= pace.vectors_min
    }

    fn needs_sweep(self, graph: &Graph, held: usize) -> bool {
        held.saturating_sub(self.living()) > graph.alive() / SWEEP_DIVISOR
    }

    pub(super) fn has_work(self, pace: Pace) -> bool {
        self.attached.map_or(
            self.needs_graph(pace),
            |Attached { graph, held, .. }| {
                graph.sweep != Sweep::Idle
                    || graph.queue.len() > 0
                    || self.arrived() > 0
                    || self.needs_sweep(graph, *held)
                    || !self.needs_graph(pace)
            },
        )
    }

    fn add_progress(self, pace: Pace, sum: &mut Progress) {
        let (graph, vectors) = (self.attached.map(|it| &it.graph), self.living());
        sum.vectors += vectors;
        sum.bytes += graph.map_or(0, |it| it.bytes());
        sum.waiting += match graph {
            _ if !self.needs_graph(pace) => 0,
            Some(graph) if !graph.has_holes() => {
                vectors.min(self.arrived() + graph.queue.len() as usize)
            }
            _ => vectors,
        };
    }

    /// The bytes of the graph for living vectors, and the other ones.
    pub(super) fn bytes(self) -> [usize; 2] {
        self.attached.map_or([0; 2], |Attached { graph, .. }| {
            let each = graph.bytes() / graph.nodes.len().max(1) as usize;
            let living = each * graph.alive().min(self.living());
            [living, graph.bytes() - living]
        })
    }

    /// The bytes that the next job takes, if it ends after writing `written_max`.
    pub(super) fn job_bytes(self, written_max: usize) -> usize {
        let each = Graph::node_bytes(self.space);
        let new = self.arrived() * (each + Coder::width(self.space));
        match self.attached.map(|it| &it.graph) {
            None => new.min(written_max),

            Some(graph) => {
                (new + graph.bytes()).min(written_max) + TABLE_BYTES * graph.nodes.len() as usize
            }
        }
    }

    /// Some living vectors. Their names choose them, and so no order of the keys matters.
    fn sample(self) -> Vec<&'a [u8]> {
        let (mut all, living) = (Vec::new(), self.living().max(1));
        for part in self.parts {
            let own = part.living_vectors.get(self.field).unwrap_or(&0);
            let entries = part
                .vectors(self.field)
                .entries
                .iter()
                .filter(|it| !part.dead.contains(it.doc));
            let chosen = entries.take((SAMPLED_VECTORS * own).div_ceil(living));
            all.extend(chosen.map(|it| part.vector(self.field, it)));
        }
        all
    }

    /// The bytes that a reload takes, if one is due.
    pub(super) fn reload_bytes(self) -> Option<usize> {
        let graph = &self.attached?.graph;
        (graph.needs_reload && graph.sweep == Sweep::Idle)
            .then(|| 3 * Graph::node_bytes(self.space) * graph.linked())
    }

    /// Runs one job, and returns the next graph.
    pub(super) fn work(self, definition: &Definition, pace: Pace, written_max: usize) -> Attached {
        let graph = match self.attached {
            Some(it) => Graph::clone(&it.graph),
            None => Graph::new(
                self.space,
                coded(&definition.fields[self.field])
                    .expect("the field has codes")
                    .1,
            ),
        };
        let mut work = Work {
            coded: self,
            admitted: self.attached.map_or(0, |it| it.admitted),
            held: self.attached.map_or(0, |it| it.held),
            steps_max: pace.steps.div_ceil(self.space.dimensions.div_ceil(1 << 10)),
            written_max: graph.written() + written_max,
            linker: Linker { graph, steps: 0 },
        };
        work.run();
        Attached {
            graph: Arc::new(work.linker.graph),
            admitted: work.admitted,
            held: work.held,
        }
    }
}

/// The same graph without its unused rows, and without codes.
pub(super) fn reloaded(definition: &Definition, old: &Graph) -> Graph {
    let mut bytes = Vec::new();
    let new = old
        .save(&mut bytes)
        .and_then(|()| Graph::load(definition, &mut &bytes[..], usize::MAX));
    let mut new = new.expect("a saved graph is valid");
    new.changes = old.changes;
    new
}

/// A running job.
struct Work<'a> {
    coded: Coded<'a>,
    linker: Linker,
    admitted: u128,
    held: usize,
    steps_max: usize,
    written_max: usize,
}

impl Work<'_> {
    fn may_continue(&self) -> bool {
        self.linker.steps < self.steps_max && self.linker.graph.written() <= self.written_max
    }

    fn run(&mut self) {
        let (coded, graph) = (self.coded, &mut self.linker.graph);
        if graph.codes.len() == 0 {
            graph.coder = Coder::new(coded.space, &coded.sample());
        }
        if !graph.lacks_codes() && self.admit() {
            let graph = &mut self.linker.graph;
            if graph.sweep == Sweep::Idle && coded.needs_sweep(graph, self.held) {
                (graph.sweep, self.held) = (Sweep::Mark(0), coded.living());
            }
        }
        while self.may_continue() {
            self.linker.steps += 1;
            let graph = &mut self.linker.graph;
            match graph.sweep {
                Sweep::Mark(node) if node < graph.nodes.len() => self.mark(node),
                Sweep::Mark(_) => self.end_marking(),
                Sweep::Relink(node) if node < graph.nodes.len() => {
                    graph.sweep = Sweep::Relink(node + 1);
                    if graph.is(node, State::Linked) {
                        self.linker.relink(node);
                    }
                }
                Sweep::Relink(_) => {
                    graph.free_removed();
                    graph.needs_reload = 2 * graph.count(State::Free) > graph.alive()
                        || graph.coder.has_drifted(&coded.sample());
                    graph.sweep = Sweep::Idle;
                }
                Sweep::Idle if let Some(node) = graph.queue.pop() => {
                    if graph.is(node, State::Unlinked) {
                        self.linker.insert(node);
                    }
                }
                Sweep::Idle => return,
            }
        }
    }

    /// Gives new vectors their nodes. Returns whether all have one.
    fn admit(&mut self) -> bool {
        let Coded { field, parts, .. } = self.coded;
        loop {
            let firsts = parts
                .iter()
                .filter_map(|it| Some((it.vectors(field).since(self.admitted).next()?.build, it)));
            // The vectors of one build are in one part.
            let Some((build, part)) = firsts.min_by_key(|it| it.0) else {
                return true;
            };
            for entry in part
                .vectors(field)
                .since(self.admitted)
                .take_while(|it| it.build == build)
            {
                // Equal vectors have the same arrival, so a job takes all of them.
                if entry.arrival() >= self.admitted && !self.may_continue() {
                    return false;
                }
                self.admitted = entry.arrival() + 1;
                self.linker.steps += LOOKUP_STEPS;
                if !part.dead.contains(entry.doc) {
                    self.held += 1;
                    if self.linker.graph.find(entry.name).is_none() {
                        self.add(entry.name, part.vector(field, entry));
                    }
                }
            }
        }
    }

    fn add(&mut self, name: u64, vector: &[u8]) {
        self.linker.steps += CODE_STEPS;
        let graph = &mut self.linker.graph;
        match graph.coder.encode(vector) {
            Ok(code) => {
                let node = graph.add(name, State::Unlinked);
                graph.set_code(node, Some(&code));
                if graph.degree > 0 {
                    graph.queue.push(node);
                }
            }
            Err(Irregular::Extreme) => {
                let node = graph.add(name, State::Extreme);
                graph.set_code(node, None);
                graph.extremes.push(node);
            }
            Err(Irregular::Undefined) => {}
        }
    }

    fn mark(&mut self, at: u32) {
        let (Coded { field, parts, .. }, Linker { graph, steps }) = (self.coded, &mut self.linker);
        let (node, is_loaded) = (graph.nodes.get(at), at == graph.codes.len());
        let mut found = parts
            .iter()
            .find_map(|it| Some((it, it.named(field, node.name).next()?)));
        *steps += LOOKUP_STEPS;
        if is_loaded {
            let code =
                found.and_then(|(part, entry)| graph.coder.encode(part.vector(field, entry)).ok());
            graph.set_code(at, code.as_ref());
            graph.blanks += usize::from(code.is_none());
            found = code.and(found);
            *steps += CODE_STEPS;
        }
        match (found, node.state) {
            (None, State::Linked) => graph.set_state(at, State::Dead),
            (None, State::Unlinked | State::Extreme) => graph.set_state(at, State::Dropped),
            _ => {}
        }
        graph.sweep = Sweep::Mark(at + 1);
        if is_loaded && !graph.lacks_codes() && !self.linker.is_plausible() {
            self.restart();
        }
    }

    fn end_marking(&mut self) {
        let graph = &mut self.linker.graph;
        let dead = graph.count(State::Dead);
        if dead > 2 * graph.linked() {
            return self.restart();
        }
        let is_due = graph.blanks > 0
            || 2 * SWEEP_DIVISOR * (dead + graph.count(State::Dropped)) > graph.alive();
        graph.sweep = match dead {
            _ if !is_due => Sweep::Idle,
            0 => Sweep::Relink(NONE),
            _ => Sweep::Relink(0),
        };
        if dead > 0 && graph.is(graph.entry, State::Dead) {
            let linked = (0..graph.nodes.len()).filter(|&it| graph.is(it, State::Linked));
            // The least name has the most layers.
            graph.entry = linked
                .min_by_key(|&it| graph.nodes.get(it).name)
                .expect("a third of the nodes is alive");
        }
    }

    /// Begins again with an empty graph.
    fn restart(&mut self) {
        let graph = &mut self.linker.graph;
        let old = std::mem::replace(graph, Graph::new(self.coded.space, graph.identity()));
        graph.changes = old.changes + old.count(State::Dead) as u64;
        (self.admitted, self.held) = (0, 0);
    }
}
