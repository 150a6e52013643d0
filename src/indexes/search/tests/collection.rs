//! An index of vectors, and the replies that it must give.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;

use super::{Sample, define, list, words};
use crate::json::answer::Answer;
use crate::json::value::Value;
use crate::search::definition::Definition;
use crate::search::document::{Changes, Document};
use crate::search::graph::{Graph, State, Sweep};
use crate::search::graphs::Pace;
use crate::search::index::{Index, View};
use crate::search::limits::Allowance;
use crate::search::memory::Room;
use crate::search::request::{Request, Views};
use crate::search::results::Outcome;
use crate::search::schema::Type;
use crate::search::vector::Space;

/// A hash with the vector `v` and the number `n`. If that ends with 9, it expires at the time 1.
struct Hash(Vec<u8>, String);

impl Document for Hash {
    fn bytes(&self) -> usize {
        self.0.len()
    }

    fn whole_until_ms(&self) -> u64 {
        if self.1.ends_with('9') { 0 } else { u64::MAX }
    }

    fn at(&self, _: u64) -> Option<Arc<dyn Document>> {
        None
    }

    fn field(&self, name: &[u8]) -> Option<&[u8]> {
        Some(if name == b"v" {
            &self.0
        } else {
            self.1.as_bytes()
        })
    }

    fn fields(&self) -> Vec<(&[u8], &[u8])> {
        Vec::new()
    }

    fn root(&self) -> Option<Value<'_>> {
        None
    }
}

/// Changes an element between -1 and 1. It also gets the dimension, and a random number of the vector.
pub(super) type Shape = fn(f64, usize, f64) -> f64;

pub(super) struct Collection {
    pub(super) index: Index,
    pub(super) documents: Changes,
    pub(super) space: Space,
    pub(super) shape: Shape,
    pub(super) pace: Pace,
    pub(super) rng: Rng,
}

/// The reply to a command with the parameter `$q`.
pub(super) fn run(
    definition: &Definition,
    (view, at_ms): (&View, u64),
    line: &str,
    vector: &[u8],
) -> String {
    let words = [words(line), words("PARAMS 2 q"), vec![vector]].concat();
    let views = Views {
        all: vec![view.clone()],
        at_ms,
        progress: 1.0,
    };
    let request = Request::parse(definition, &words, false).unwrap();
    match request
        .run(views, &Allowance::new(1 << 28, &|| false))
        .unwrap()
    {
        Outcome::Complete(Answer::Array(all)) | Outcome::Timed(all) => list(&all),
        _ => panic!("the reply to {line} is no list"),
    }
}

impl Collection {
    /// An empty index, for arguments such as `HASH HNSW FLOAT32 8 L2 M 4`.
    pub(super) fn new(arguments: &str) -> Collection {
        let [kind, algorithm, element, dimensions, metric, rest @ ..] =
            &Vec::from_iter(arguments.split(' '))[..]
        else {
            panic!("{arguments} is too short");
        };
        let (path, count, rest) = (
            if *kind == "JSON" { "$." } else { "" },
            6 + rest.len(),
            rest.join(" "),
        );
        let vector = format!(
            "{algorithm} {count} TYPE {element} DIM {dimensions} DISTANCE_METRIC {metric} {rest}"
        );
        let definition = define(&format!(
            "ON {kind} SCHEMA {path}v AS v VECTOR {vector} {path}n AS n NUMERIC {path}t AS t TAG"
        ));
        let Type::Vector(space) = definition.fields[0].kind.clone() else {
            panic!("the first field has vectors");
        };
        let pace = Pace {
            vectors_min: 1,
            ..Pace::default()
        };
        Collection {
            index: Index::new(definition),
            documents: BTreeMap::new(),
            space,
            shape: |it, _, _| it,
            pace,
            rng: Rng::with_seed(1),
        }
    }

    fn elements(&mut self) -> Vec<f64> {
        let own = self.rng.f64();
        (0..self.space.dimensions)
            .map(|at| (self.shape)(2.0 * self.rng.f64() - 1.0, at, own))
            .collect()
    }

    pub(super) fn vector(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.elements()
            .into_iter()
            .for_each(|it| self.space.push(it, &mut bytes).unwrap());
        bytes
    }

    pub(super) fn put(&mut self, key: usize, document: Option<Arc<dyn Document>>) {
        let key = format!("k{key}").into_bytes();
        self.index.put(&key, document.clone());
        self.documents.insert(key.into(), document);
    }

    /// Gives keys new vectors: a JSON document gets up to three.
    pub(super) fn write(&mut self, keys: impl IntoIterator<Item = usize>) {
        for key in keys {
            let number = key % 100;
            let document: Arc<dyn Document> = if self.index.definition().is_json {
                let all = Vec::from_iter((0..key % 4).map(|_| self.elements()));
                Arc::new(Sample::of(&format!(
                    r#"{{"v":{all:?},"n":{number},"t":"{number}"}}"#
                )))
            } else {
                Arc::new(Hash(self.vector(), number.to_string()))
            };
            self.put(key, Some(document));
        }
    }

    /// Runs the next jobs. Returns false if there are none.
    pub(super) fn step(&mut self) -> bool {
        let (mut jobs, mut room) = ([Vec::new(), Vec::new()], Room::default());
        self.index.advance(1, &mut room, &mut jobs);
        jobs[1].extend(self.index.advance_graphs(self.pace, &mut room));
        let has_jobs = jobs.iter().any(|it| !it.is_empty());
        jobs.into_iter().flatten().for_each(|job| job());
        has_jobs
    }

    /// Runs all jobs, and checks the invariants of the graph.
    pub(super) fn settle(&mut self) {
        while self.step() {}
        assert!(self.index.is_tidy());
        assert_eq!(self.index.graph_progress().waiting, 0);
        for graph in self.index.graphs().iter().filter(|it| it.linked() > 0) {
            assert!(graph.sweep == Sweep::Idle);
            let next = |&it: &u32| Some(graph.base.get(it)).filter(|&it| it != graph.entry);
            let mut ring = Vec::from_iter(std::iter::successors(Some(graph.entry), next));
            assert_eq!(ring.len(), graph.linked() + graph.count(State::Dead));
            ring.sort_unstable();
            for &node in &ring {
                let mut links = (0..=graph.top(node)).flat_map(|layer| graph.links(node, layer));
                assert!(links.all(|it| ring.binary_search(it).is_ok()));
            }
        }
    }

    pub(super) fn graph(&self) -> Arc<Graph> {
        self.index.graphs().remove(0)
    }

    pub(super) fn saved(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.graph().save(&mut bytes).unwrap();
        bytes
    }

    pub(super) fn load(&self, mut bytes: &[u8]) -> std::io::Result<Arc<Graph>> {
        Graph::load(self.index.definition(), &mut bytes, usize::MAX).map(Arc::new)
    }

    /// Scans the documents again, for a new index with a graph.
    pub(super) fn restart(&mut self, graph: Arc<Graph>) {
        self.index = Index::new(Arc::clone(self.index.definition()));
        self.index.restore(graph);
        self.documents
            .iter()
            .for_each(|(key, it)| self.index.put(key, it.clone()));
    }

    /// The view of the index, and one without a graph.
    pub(super) fn views(&self) -> [View; 2] {
        let plain = View::default().with(self.documents.clone());
        [
            self.index.view(true),
            plain.indexed(self.index.definition(), 0),
        ]
    }

    /// The share of the ten nearest matches that walks find.
    pub(super) fn recall(&mut self, filter: &str, width: usize) -> f64 {
        let line = format!(
            "FT.SEARCH i `{filter}=>[KNN 10 @v $q EF_RUNTIME {width} HYBRID_POLICY BATCHES]` NOCONTENT DIALECT 2"
        );
        let (views, mut count) = (self.views(), 0);
        for _ in 0..40 {
            let vector = self.vector();
            let [found, exact] = views
                .each_ref()
                .map(|it| run(self.index.definition(), (it, 0), &line, &vector));
            count += exact
                .split(' ')
                .skip(1)
                .filter(|&key| found.split(' ').any(|it| it == key))
                .count();
        }
        count as f64 / 400.0
    }

    /// Checks that scans of codes, and walks through the whole graph, give the exact replies.
    pub(super) fn check(&mut self) {
        let (vector, at_ms, mut views) = (self.vector(), self.rng.u64(..2), self.views());
        if self.rng.bool() {
            views = views.map(|it| it.without(Arc::new(|key| key.ends_with(b"3"))));
        }
        let ask = |view, line: &str| run(self.index.definition(), (view, at_ms), line, &vector);
        let sixth = ask(
            &views[1],
            "FT.SEARCH i `*=>[KNN 6 @v $q AS d]` RETURN 1 d DIALECT 2",
        );
        let radius = sixth
            .rsplit([' ', ')'])
            .find_map(|it| it.parse::<f64>().ok())
            .unwrap()
            .max(0.0);
        let filter = [
            "*",
            "(@n:[10 80])",
            "(-@t:{7})",
            "(@t:{1*|2*|3*})",
            "(@t:{5})",
        ][self.rng.usize(..5)];
        let (count, policy) = (
            [1, 3, 10, 0, 900][self.rng.usize(..5)],
            ["ADHOC_BF", "BATCHES"][self.rng.usize(..2)],
        );
        let hints = format!("EF_RUNTIME {} HYBRID_POLICY {policy}", u64::MAX);
        let range =
            format!("@v:[VECTOR_RANGE {radius} $q]=>{{$HYBRID_POLICY:{policy};$EF_RUNTIME:9999}}");
        for line in [
            format!("FT.SEARCH i `*=>[KNN 5 @v $q AS d {hints}]` RETURN 1 d DIALECT 2"),
            format!(
                "FT.AGGREGATE i `{filter}=>[KNN {count} @v $q AS d {hints}]` ADDSCORES LOAD 1 @__key DIALECT 2"
            ),
            format!("FT.SEARCH i `({range}) @n:[5 99]` NOCONTENT DIALECT 2"),
            format!(
                "FT.HYBRID i SEARCH @t:{{7}} VSIM @v $q RANGE 6 RADIUS {radius} {hints} FILTER `{filter}`"
            ),
        ] {
            assert_eq!(
                ask(&views[0], &line),
                ask(&views[1], &line),
                "{line} {:?}",
                self.space
            );
        }
    }
}
