//! `KNN`: the few documents of each part among which the nearest matches are.

use std::collections::{BTreeMap, BinaryHeap};

use super::candidates::{self, Collector};
use super::error::Result;
use super::limits::Allowance;
use super::matching::{Hit, Matcher};
use super::part::Part;
use super::pattern::Pattern;
use super::query::{Kind, Node, Probe};
use super::walk::Near;

/// A test of one document costs as much as so many hits in a list.
const TEST_HITS: usize = 64;
/// The bytes for each document whose distance is known.
const FOUND_BYTES: usize = 64;

/// The filter of a query in one part. It tests single documents until the list of all hits is cheaper.
struct Filter<'a> {
    part: &'a Part,
    /// About the number of hits.
    matches: usize,
    tests_left: usize,
    hits: Option<Vec<Hit>>,
}

impl Filter<'_> {
    fn passes(&mut self, root: &Node, doc: u32, allowance: &Allowance<'_>) -> Result<bool> {
        let run = |among| Matcher::new(self.part, None, allowance).run(root, among);
        let hits = match &self.hits {
            _ if matches!(root.kind, Kind::All) => return Ok(true),
            Some(hits) => hits,
            None if self.tests_left > 0 => {
                self.tests_left -= 1;
                return Ok(!run(Some(&[Hit::of(doc)]))?.is_empty());
            }
            None => {
                let hits = run(None)?;
                allowance.keep(size_of_val(&hits[..]))?;
                self.matches = hits.len();
                self.hits.insert(hits)
            }
        };
        Ok(hits.binary_search_by_key(&doc, |it| it.doc).is_ok())
    }
}

/// Collects the nearest matches of one shard.
struct Neighbours<'a> {
    root: &'a Node,
    probe: &'a Probe,
    count: usize,
    filters: Vec<Filter<'a>>,
    /// The exact distances by part and document.
    found: BTreeMap<(usize, u32), f64>,
    /// The least `count` of them, rounded up.
    best: BinaryHeap<Near>,
    allowance: &'a Allowance<'a>,
}

impl Collector for Neighbours<'_> {
    fn bound(&self) -> f64 {
        let last = self.best.peek().filter(|_| self.best.len() == self.count);
        last.map_or(self.probe.radius, |it| it.distance().into())
    }

    fn matches(&self) -> usize {
        let of_part = |Filter { part, matches, .. }: &Filter<'_>| {
            let vectors = part.living_vectors.get(self.probe.field).unwrap_or(&0);
            vectors * matches.min(&part.alive) / part.alive.max(1)
        };
        self.filters.iter().map(of_part).sum()
    }

    fn take(&mut self, name: u64) -> Result<bool> {
        let mut is_match = false;
        for (at, filter) in self.filters.iter_mut().enumerate() {
            // Of the documents with the same vector, the first keys win.
            let (part, mut left, mut last) = (filter.part, self.count, None);
            for doc in part.named(self.probe.field, name).map(|it| it.doc) {
                if left == 0 {
                    break;
                }
                if last.replace(doc) == Some(doc)
                    || !filter.passes(self.root, doc, self.allowance)?
                {
                    continue;
                }
                left -= 1;
                if self.found.contains_key(&(at, doc)) {
                    continue;
                }
                is_match = true;
                if let Some(distance) = self
                    .probe
                    .distance(&part.segment, doc)
                    .filter(|it| !it.is_nan())
                {
                    self.found.insert((at, doc), distance);
                    self.best.push(Near::new((distance as f32).next_up(), doc));
                    if self.best.len() > self.count {
                        self.best.pop();
                    }
                }
            }
        }
        self.allowance
            .check(FOUND_BYTES * self.found.len())
            .and(Ok(is_match))
    }
}

/// For each part, documents that include the nearest `count` matches; `None` for all its documents.
pub(super) fn shortlists(
    parts: &[Part],
    root: &Node,
    (count, probe): (usize, &Probe),
    allowance: &Allowance<'_>,
) -> Result<Vec<Option<Vec<Hit>>>> {
    // These cost about as much for one document as for all.
    let has_lists = root.walk().any(|it| match &it.kind {
        Kind::Term { pattern, .. } => !matches!(pattern, Pattern::Exact(_)),
        kind => matches!(kind, Kind::Keys(_) | Kind::Similar(_)),
    });
    let filter = |part| {
        let matches = Matcher::new(part, None, allowance).estimate(root);
        Filter {
            part,
            matches,
            tests_left: if has_lists { 0 } else { matches / TEST_HITS },
            hits: None,
        }
    };
    let mut all = Vec::with_capacity(parts.len());
    for parts in parts.chunk_by(Part::shares_graphs) {
        let filters = parts.iter().map(filter).collect();
        let mut own = Neighbours {
            root,
            probe,
            count,
            filters,
            found: BTreeMap::new(),
            best: BinaryHeap::new(),
            allowance,
        };
        match parts[0].graph(probe.field) {
            _ if count == 0 => all.extend(parts.iter().map(|_| Some(Vec::new()))),
            Some(attached)
                if candidates::find(&attached.graph, probe, count, &mut own, allowance)? =>
            {
                for (at, part) in parts.iter().enumerate() {
                    let found = own
                        .found
                        .range((at, 0)..(at + 1, 0))
                        .filter(|it| *it.1 <= own.bound());
                    let new = part
                        .vectors(probe.field)
                        .since(attached.admitted)
                        .map(|it| it.doc);
                    let mut docs = Vec::from_iter(found.map(|it| it.0.1).chain(new));
                    allowance.keep(docs.len() * size_of::<Hit>())?;
                    docs.sort_unstable();
                    docs.dedup();
                    all.push(Some(docs.into_iter().map(Hit::of).collect()));
                }
            }
            _ => all.extend(own.filters.into_iter().map(|it| it.hits)),
        }
    }
    Ok(all)
}
