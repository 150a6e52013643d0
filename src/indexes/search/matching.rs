//! The documents of one part that match a query, with their scores.
//!
//! Each node gives a list of hits, ascending by document. An intersection begins with its most selective child, and
//! asks each further one only about the hits so far. Scores are added in the order of the query.

use std::cell::RefCell;
use std::ops::Bound::Included;

use super::candidates;
use super::columns::{Bits, Bounds, between, within};
use super::error::Result;
use super::limits::Allowance;
use super::part::Part;
use super::pattern::Pattern;
use super::postings::{Postings, leading};
use super::proximity;
use super::query::{Closeness, Kind, Node, Probe};
use super::schema::Mask;
use super::scoring::{Scorer, Scoring, Statistics};
use crate::command::geohash::Position;

/// A degree of latitude is longer.
const DEGREE_M: f64 = 110_000.0;
/// A union merges so many lists one by one. It sorts the further ones, which is faster for many.
const MERGED_LISTS: usize = 8;

/// A document that matches a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hit {
    pub(super) doc: u32,
    /// The list in [`Matcher::positions`] with the positions of its terms.
    places: u32,
    pub(super) score: f64,
}

impl Hit {
    pub(super) fn of(doc: u32) -> Hit {
        Hit {
            doc,
            places: 0,
            score: 0.0,
        }
    }
}

/// What a node is asked.
#[derive(Clone, Copy, Default)]
struct Question<'h> {
    /// Only these documents matter.
    among: Option<&'h [Hit]>,
    needs_positions: bool,
}

/// Finds a document in hits, and drops the earlier ones.
#[inline]
fn advance(hits: &mut &[Hit], doc: u32) -> Option<Hit> {
    *hits = &hits[leading(hits, |it| it.doc < doc)..];
    hits.first().filter(|it| it.doc == doc).copied()
}

/// As [`Vec::retain`], without a branch that depends on the test. That also gets the number of kept hits.
#[inline]
fn retain(hits: &mut Vec<Hit>, mut test: impl FnMut(u32, usize) -> bool) {
    let (all, mut kept) = (&mut hits[..], 0);
    for at in 0..all.len() {
        let hit = all[at];
        all[kept] = hit;
        kept += usize::from(test(hit.doc, kept));
    }
    hits.truncate(kept);
}

/// The hits of two lists. `join` makes one of the two hits of a document.
#[inline]
fn either(one: &[Hit], other: &[Hit], join: impl Fn(&[Hit]) -> Hit) -> Vec<Hit> {
    let (mut all, mut at) = (Vec::with_capacity(one.len() + other.len()), 0);
    for &hit in other {
        while let Some(&earlier) = one.get(at).filter(|it| it.doc < hit.doc) {
            all.push(earlier);
            at += 1;
        }
        let same = one.get(at).filter(|it| it.doc == hit.doc);
        all.push(same.map_or(hit, |&it| join(&[it, hit])));
        at += usize::from(same.is_some());
    }
    all.extend_from_slice(&one[at..]);
    all
}

/// The latitudes of a circle.
fn band(centre: Position, radius_m: f64) -> Bounds {
    (
        Included(centre.latitude - radius_m / DEGREE_M),
        Included(centre.latitude + radius_m / DEGREE_M),
    )
}

pub(super) struct Matcher<'m> {
    part: &'m Part,
    /// `None` if no score is needed.
    scores: Option<(&'m Scoring<'m>, &'m Statistics)>,
    allowance: &'m Allowance<'m>,
    /// Lists of positions, each after its length. The first one is empty.
    positions: RefCell<Vec<u32>>,
    /// The hits that the enclosing nodes hold.
    held: std::cell::Cell<usize>,
}

fn list(positions: &[u32], hit: Hit) -> &[u32] {
    let at = hit.places as usize;
    &positions[at + 1..][..positions[at] as usize]
}

impl<'m> Matcher<'m> {
    pub(super) fn new(
        part: &'m Part,
        scores: Option<(&'m Scoring<'m>, &'m Statistics)>,
        allowance: &'m Allowance<'m>,
    ) -> Matcher<'m> {
        Matcher {
            part,
            scores,
            allowance,
            positions: vec![0].into(),
            held: 0.into(),
        }
    }

    /// The living documents that match, each with the sum of its scores. With `among`, only those are tested.
    pub(super) fn run(&self, root: &Node, among: Option<&[Hit]>) -> Result<Vec<Hit>> {
        let mut hits = self.hits(
            root,
            Question {
                among,
                ..Question::default()
            },
        )?;
        if self.part.has_dead() {
            retain(&mut hits, |doc, _| !self.part.dead.contains(doc));
        }
        if self.scores.is_some_and(|it| it.0.scorer.has_gap()) && root.children().len() > 1 {
            let question = Question {
                among: Some(&hits),
                needs_positions: true,
            };
            let lists = root
                .children()
                .iter()
                .map(|it| self.hits(it, question))
                .collect::<Result<Vec<_>>>()?;
            let (mut lists, positions) = (
                Vec::from_iter(lists.iter().map(Vec::as_slice)),
                self.positions.borrow(),
            );
            for hit in &mut hits {
                let terms = lists
                    .iter_mut()
                    .filter_map(|it| advance(it, hit.doc))
                    .map(|it| list(&positions, it));
                hit.score /= proximity::gap(&Vec::from_iter(terms));
                self.allowance.check(0)?;
            }
        }
        Ok(hits)
    }

    /// Checks the allowance while the enclosing nodes and this one hold so many hits.
    fn hold(&self, hits: usize) -> Result<()> {
        self.held.set(hits);
        let positions = self.positions.borrow().len();
        // The numbers of their lists have 32 bits, and one term has fewer than 2^31 positions.
        self.allowance.check(if positions >> 31 > 0 {
            usize::MAX
        } else {
            2 * (hits * size_of::<Hit>() + 4 * positions)
        })
    }

    /// About the number of hits of a node.
    pub(super) fn estimate(&self, node: &Node) -> usize {
        let segment = &*self.part.segment;
        match &node.kind {
            Kind::Term {
                tags,
                pattern: Pattern::Exact(term),
                ..
            } => {
                let dictionary = segment.dictionary(*tags);
                dictionary
                    .terms
                    .find(term)
                    .map_or(0, |at| dictionary.docs.get(at).len())
            }
            Kind::Term { .. } | Kind::Missing(_) => segment.documents.len() / 16,
            &Kind::Range(field, bounds) => between(&segment.columns[field].sorted, bounds).len(),
            &Kind::Near(field, centre, radius_m) => {
                between(&segment.columns[field].sorted, band(centre, radius_m)).len()
            }
            Kind::Keys(keys) => keys.len(),
            Kind::And(all, _) => all.iter().map(|it| self.estimate(it)).min().unwrap_or(0),
            Kind::Or(all) => all.iter().map(|it| self.estimate(it)).sum(),
            Kind::All | Kind::Not(_) => segment.documents.len(),
            Kind::Similar(probe) if self.part.graph(probe.field).is_some() => {
                segment.documents.len() / 16
            }
            Kind::Similar(_) | Kind::Optional(_) => segment.documents.len() + 1,
        }
    }

    fn hits(&self, node: &Node, question: Question<'_>) -> Result<Vec<Hit>> {
        let (segment, held) = (&*self.part.segment, self.held.get());
        let mut hits = match &node.kind {
            Kind::All => self.with_leaf(self.test(question, |_| true)),
            Kind::Term {
                tags,
                fields,
                pattern,
            } => self.terms((*tags, *fields), pattern, question)?,
            &Kind::Range(field, bounds) => self.range((field, bounds), question, within(bounds)),
            &Kind::Near(field, centre, radius_m) => {
                let is_near = |hash| centre.distance_m(Position::of_score(hash)) <= radius_m;
                self.range((field, band(centre, radius_m)), question, is_near)
            }
            Kind::Missing(field) => self.test(question, |doc| {
                segment.columns[*field].missing.contains(doc)
            }),
            Kind::Similar(probe) => self.similar(probe, question)?,
            Kind::Keys(keys) => {
                let docs = keys
                    .iter()
                    .filter_map(|it| segment.keys.find(it))
                    .map(|at| at as u32);
                self.listed(docs.filter(|&it| !segment.excluded.contains(it)), question)
            }
            Kind::And(all, closeness) => self.intersection(all, *closeness, question)?,
            Kind::Or(all) => match self.scores.map(|it| it.0.scorer) {
                Some(Scorer::DisMax) => {
                    self.union(all.iter().map(|it| self.hits(it, question)), f64::max)?
                }
                _ => self.union(all.iter().map(|it| self.hits(it, question)), |sum, next| {
                    sum + next
                })?,
            },
            Kind::Not(child) => {
                let mut matched = &self.hits(
                    child,
                    Question {
                        needs_positions: false,
                        ..question
                    },
                )?[..];
                self.test(question, |doc| advance(&mut matched, doc).is_none())
            }
            Kind::Optional(child) => {
                let mut matched = &self.hits(child, question)?[..];
                let all = self.test(question, |_| true).into_iter();
                all.map(|it| advance(&mut matched, it.doc).unwrap_or(it))
                    .collect()
            }
        };
        if node.weight != 1.0 {
            hits.iter_mut().for_each(|it| it.score *= node.weight);
        }
        self.hold(held + hits.len()).and(Ok(hits))
    }

    /// The documents in question with a vector within the radius.
    fn similar(&self, probe: &Probe, question: Question<'_>) -> Result<Vec<Hit>> {
        let segment = &*self.part.segment;
        let asked = question.among.map_or(segment.documents.len(), <[Hit]>::len);
        let near = candidates::in_range(self.part, probe, asked, self.allowance)?
            .map(|it| self.listed(it.into_iter(), question));
        let among = near.as_deref().or(question.among);
        Ok(self.test(Question { among, ..question }, |doc| {
            probe.distance(segment, doc).is_some()
        }))
    }

    /// The documents in question that pass a test.
    fn test(&self, question: Question<'_>, mut test: impl FnMut(u32) -> bool) -> Vec<Hit> {
        let mut hits = match question.among {
            Some(among) => Vec::from_iter(among.iter().map(|it| Hit::of(it.doc))),
            None => self.part.docs().map(Hit::of).collect(),
        };
        retain(&mut hits, |doc, _| test(doc));
        hits
    }

    /// The documents in question among some in any order.
    fn listed(&self, docs: impl Iterator<Item = u32>, question: Question<'_>) -> Vec<Hit> {
        let mut docs = Vec::from_iter(docs);
        if docs.len() * 256 < self.part.segment.documents.len() {
            docs.sort_unstable();
            docs.dedup();
        } else {
            let mut set = Bits::default();
            docs.drain(..).for_each(|it| set.insert(it));
            set.iter().for_each(|it| docs.push(it));
        }
        if let Some(mut among) = question.among {
            docs.retain(|&doc| advance(&mut among, doc).is_some());
        }
        docs.into_iter().map(Hit::of).collect()
    }

    /// Scores hits as a term that is in all documents once.
    fn with_leaf(&self, mut hits: Vec<Hit>) -> Vec<Hit> {
        if let Some((_, statistics)) = self.scores {
            hits.iter_mut().for_each(|it| {
                it.score = statistics.leaf(1.0, 1.0, self.part.segment.length(it.doc));
            });
        }
        hits
    }

    /// The documents with a number that passes a test. All such numbers are sorted within the bounds.
    fn range(
        &self,
        (field, bounds): (usize, Bounds),
        question: Question<'_>,
        test: impl Fn(f64) -> bool,
    ) -> Vec<Hit> {
        let column = &self.part.segment.columns[field];
        let passes = |doc: u32| match column.numbers.get(doc as usize) {
            &[only] => test(only),
            all => all.iter().any(|&it| test(it)),
        };
        let candidates = between(&column.sorted, bounds);
        let hits = match question
            .among
            .is_some_and(|it| it.len() < 4 * candidates.len())
        {
            true => self.test(question, passes),
            false => self
                .listed(candidates.iter().map(|it| it.1), question)
                .into_iter()
                .filter(|it| passes(it.doc))
                .collect(),
        };
        if self.scores.is_some_and(|it| it.0.scorer.is_standard()) {
            hits
        } else {
            self.with_leaf(hits)
        }
    }

    /// Adds a list of positions, and returns its number.
    fn place(&self, all: impl Iterator<Item = u32>) -> u32 {
        let positions = &mut *self.positions.borrow_mut();
        let at = positions.len();
        positions.push(0);
        positions.extend(all);
        positions[at] = (positions.len() - at - 1) as u32;
        at as u32
    }

    /// The number of a list with the positions of several hits.
    #[inline]
    fn joined(&self, hits: &[Hit]) -> u32 {
        let mut placed = hits.iter().filter(|it| it.places > 0);
        let (first, None) = (placed.next(), placed.next()) else {
            let positions = self.positions.borrow();
            let mut all = Vec::from_iter(hits.iter().flat_map(|&it| list(&positions, it)).copied());
            drop(positions);
            all.sort_unstable();
            all.dedup();
            return self.place(all.into_iter());
        };
        first.map_or(0, |it| it.places)
    }

    /// Of the terms that a pattern matches, the first one in a document gives its score.
    fn terms(
        &self,
        (tags, fields): (Option<usize>, Mask),
        pattern: &Pattern,
        question: Question<'_>,
    ) -> Result<Vec<Hit>> {
        let (segment, dictionary) = (&*self.part.segment, self.part.segment.dictionary(tags));
        let statistics = self
            .scores
            .filter(|it| tags.is_none() || it.0.counts_tags)
            .map(|it| it.1);
        let of_term = |term: usize| {
            let postings = dictionary.postings(term);
            let Some(statistics) = statistics else {
                return Ok(self.term(postings, fields, question, |_, _| 0.0));
            };
            if question.among.is_none() {
                segment.prefetch_lengths(postings.docs);
            }
            let rarity = statistics.rarity(tags, dictionary.terms.get(term));
            let score = |doc, frequency| statistics.leaf(rarity, frequency, segment.length(doc));
            Ok(self.term(postings, fields, question, score))
        };
        self.union(
            pattern
                .find(&dictionary.terms, self.allowance)?
                .into_iter()
                .map(of_term),
            |first, _| first,
        )
    }

    /// The hits of one term. `score` gets a document and the frequency.
    fn term(
        &self,
        mut postings: Postings<'_>,
        fields: Mask,
        question: Question<'_>,
        score: impl Fn(u32, f64) -> f64,
    ) -> Vec<Hit> {
        let docs = postings.docs;
        let hit = |doc, frequency, places| Hit {
            doc,
            places,
            score: score(doc, frequency),
        };
        let chosen = match question.among {
            Some(among) => postings.among(among, |it| it.doc),
            None if !question.needs_positions
                && let Some(frequencies) = postings.plain_frequencies(fields) =>
            {
                return docs
                    .iter()
                    .zip(frequencies)
                    .map(|(&doc, it)| hit(doc, it.into(), 0))
                    .collect();
            }
            None => (0..docs.len() as u32).collect(),
        };
        let mut hits = Vec::with_capacity(chosen.len());
        for at in chosen.into_iter().map(|it| it as usize) {
            if let Some(frequency) = postings.frequency(at, fields) {
                let places = if question.needs_positions {
                    self.place(postings.positions(at))
                } else {
                    0
                };
                hits.push(hit(docs[at], frequency.into(), places));
            }
        }
        hits
    }

    fn union(
        &self,
        lists: impl Iterator<Item = Result<Vec<Hit>>>,
        add: impl Fn(f64, f64) -> f64,
    ) -> Result<Vec<Hit>> {
        let (mut all, mut merged, held) = (Vec::<Hit>::new(), 0, self.held.get());
        let join = |hits: &[Hit]| Hit {
            doc: hits[0].doc,
            places: self.joined(hits),
            score: hits[1..]
                .iter()
                .fold(hits[0].score, |sum, it| add(sum, it.score)),
        };
        let merge = |all: &mut Vec<Hit>| {
            all.sort_by_key(|it| it.doc);
            let of_docs = all.chunk_by(|one, next| one.doc == next.doc).map(join);
            let mut out = Vec::with_capacity(all.len());
            out.extend(of_docs);
            *all = out;
            all.len()
        };
        for (at, hits) in lists.enumerate() {
            let hits = hits?;
            match all.is_empty() {
                true => (merged, all) = (hits.len(), hits),
                false if at < MERGED_LISTS && !hits.is_empty() => {
                    all = either(&all, &hits, join);
                    merged = all.len();
                }
                false => all.extend(hits),
            }
            if all.len() > 2 * self.part.segment.documents.len() {
                merged = merge(&mut all);
            }
            self.hold(held + all.len())?;
        }
        if all.len() > merged {
            merge(&mut all);
        }
        Ok(all)
    }

    fn intersection(
        &self,
        all: &[Node],
        closeness: Closeness,
        question: Question<'_>,
    ) -> Result<Vec<Hit>> {
        let needs_positions = closeness != Closeness::default() || question.needs_positions;
        let (mut order, mut lists, mut last) = (
            Vec::from_iter(0..all.len()),
            vec![Vec::new(); all.len()],
            None,
        );
        order.sort_by_cached_key(|&at| self.estimate(&all[at]));
        for at in order {
            let among = last.replace(at).map(|it| &lists[it][..]).or(question.among);
            lists[at] = self.hits(
                &all[at],
                Question {
                    among,
                    needs_positions,
                },
            )?;
            if lists[at].is_empty() {
                return Ok(Vec::new());
            }
        }
        let last = last.expect("an intersection has children");
        if self.scores.is_none() && !needs_positions {
            return Ok(lists.swap_remove(last));
        }
        // Afterwards all lists have the same documents.
        let mut hits = lists[last].clone();
        for list in lists.iter_mut().filter(|it| it.len() > hits.len()) {
            retain(list, |doc, kept| {
                hits.get(kept).is_some_and(|it| it.doc == doc)
            });
        }
        for (at, hit) in hits.iter_mut().enumerate() {
            hit.score = lists.iter().map(|it| it[at].score).sum();
        }
        match needs_positions {
            true => self.close(&hits, &lists, closeness, question),
            false => Ok(hits),
        }
    }

    /// The hits of an intersection whose terms are close enough. Each child has a list with the same documents.
    fn close(
        &self,
        all: &[Hit],
        lists: &[Vec<Hit>],
        closeness: Closeness,
        question: Question<'_>,
    ) -> Result<Vec<Hit>> {
        let (positions, mut terms, mut kept) = (self.positions.borrow(), Vec::new(), Vec::new());
        for at in 0..all.len() {
            self.allowance.check(0)?;
            terms.clear();
            terms.extend(
                lists
                    .iter()
                    .map(|it| list(&positions, it[at]))
                    .filter(|it| !it.is_empty()),
            );
            kept.extend(proximity::are_close(&mut terms, closeness).then_some(at));
        }
        drop(positions);
        let places = |at: usize| match question.needs_positions {
            true => self.joined(&Vec::from_iter(lists.iter().map(|it| it[at]))),
            false => 0,
        };
        Ok(kept
            .into_iter()
            .map(|at| Hit {
                places: places(at),
                ..all[at]
            })
            .collect())
    }
}
