//! The scorers of Redis, and the statistics of all living documents that they need.

use std::collections::{BTreeMap, BTreeSet};

use super::definition::Definition;
use super::error::{Error, Result, at_most, shown};
use super::limits::{Allowance, EXPANSIONS_MAX};
use super::part::Part;
use super::query::{Kind, Node};
use super::texts::Measures;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded};

/// BM25's k1, and k1 + 1, as Redis rounds them.
const K: f64 = 1.2f32 as f64;
const K_PLUS_1: f64 = (1.2f32 + 1.0) as f64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scorer {
    Standard,
    Tanh,
    /// Relative to the best match.
    Normalized,
    OldBm25,
    TfIdf,
    TfIdfByLength,
    /// A union scores as its best child.
    DisMax,
    OfDocument,
    Hamming,
}

use Scorer::{
    DisMax, Hamming, Normalized, OfDocument, OldBm25, Standard, Tanh, TfIdf, TfIdfByLength,
};

impl Scorer {
    pub(super) fn named(name: &[u8]) -> Result<Scorer> {
        Ok(match name {
            b"BM25STD" => Standard,
            b"BM25STD.TANH" => Tanh,
            b"BM25STD.NORM" => Normalized,
            b"BM25" => OldBm25,
            b"TFIDF" => TfIdf,
            b"TFIDF.DOCNORM" => TfIdfByLength,
            b"DISMAX" => DisMax,
            b"DOCSCORE" => OfDocument,
            b"HAMMING" => Hamming,
            _ => {
                return Err(Error::new(
                    "QUERY_BAD",
                    format_args!("No such scorer {}", shown(name)),
                ));
            }
        })
    }

    pub(super) fn is_standard(self) -> bool {
        matches!(self, Standard | Tanh | Normalized)
    }

    /// Whether it divides by the [gap](super::proximity::gap).
    pub(super) fn has_gap(self) -> bool {
        matches!(self, OldBm25 | TfIdf | TfIdfByLength)
    }
}

/// A scorer with its options.
#[derive(Clone, Copy)]
pub(super) struct Scoring<'a> {
    pub(super) scorer: Scorer,
    pub(super) tanh_factor: f64,
    pub(super) payload: &'a [u8],
    pub(super) counts_tags: bool,
}

impl Default for Scoring<'_> {
    fn default() -> Self {
        Scoring {
            scorer: Standard,
            tanh_factor: 4.0,
            payload: &[],
            counts_tags: true,
        }
    }
}

impl Scoring<'_> {
    /// Whether [`Scoring::finish`] returns the sum for all documents of an index.
    pub(super) fn keeps_sums(&self, definition: &Definition) -> bool {
        matches!(self.scorer, Standard | Normalized)
            && definition.score == 1.0
            && definition.score_field.is_none()
    }

    /// The score of a document whose query has this sum. Only [`Hamming`] needs its payload.
    #[inline]
    pub(super) fn finish(&self, sum: f64, measures: Measures, payload: Option<&[u8]>) -> f64 {
        let weighted = f64::from(measures.score) * sum;
        let divided = |count: u32| {
            if count == 0 {
                0.0
            } else {
                weighted / f64::from(count)
            }
        };
        match self.scorer {
            Standard | Normalized | OldBm25 => weighted,
            Tanh => (weighted / self.tanh_factor).tanh(),
            TfIdf => divided(measures.peak),
            TfIdfByLength => divided(measures.length),
            DisMax => sum,
            OfDocument => measures.score.into(),
            Hamming => payload
                .filter(|it| it.len() == self.payload.len())
                .map_or(0.0, |own| {
                    let bits = own
                        .iter()
                        .zip(self.payload)
                        .map(|(one, other)| f64::from((one ^ other).count_ones()));
                    1.0 / (1.0 + bits.sum::<f64>())
                }),
        }
    }
}

/// The sums over some living documents.
#[derive(Default)]
pub(super) struct Counts {
    documents: u64,
    length: u64,
    /// The number of documents with each tag of a field, or term.
    terms: BTreeMap<(Option<usize>, Key), usize>,
}
encoded!(struct Counts { documents, length, terms });

impl Counts {
    pub(super) fn of(parts: &[Part], root: &Node, allowance: &Allowance<'_>) -> Result<Counts> {
        let mut all = Counts::default();
        for part in parts {
            all.documents += part.indexed.0;
            all.length += part.indexed.1;
            let mut seen = BTreeSet::new();
            for node in root.walk() {
                let Kind::Term { tags, pattern, .. } = &node.kind else {
                    continue;
                };
                let dictionary = part.segment.dictionary(*tags);
                let terms = pattern.find(&dictionary.terms, allowance)?;
                for term in terms.into_iter().filter(|&it| seen.insert((*tags, it))) {
                    let count = part.living(dictionary.docs.get(term));
                    if count > 0 {
                        all.add((*tags, dictionary.terms.get(term).into()), count)?;
                    }
                }
            }
        }
        Ok(all)
    }

    fn add(&mut self, term: (Option<usize>, Key), count: usize) -> Result<()> {
        let sum = self.terms.entry(term).or_default();
        *sum = sum.saturating_add(count);
        at_most(
            "The number of terms that the query expands to",
            self.terms.len(),
            EXPANSIONS_MAX,
        )
        .map(drop)
    }

    pub(super) fn merge(&mut self, other: Counts) -> Result<()> {
        self.documents = self.documents.saturating_add(other.documents);
        self.length = self.length.saturating_add(other.length);
        other
            .terms
            .into_iter()
            .try_for_each(|it| self.add(it.0, it.1))
    }
}

/// What a scorer knows of all documents.
pub(super) struct Statistics {
    scorer: Scorer,
    mean_length: f64,
    counts: Counts,
}

impl Statistics {
    pub(super) fn new(scorer: Scorer, counts: Counts) -> Statistics {
        Statistics {
            scorer,
            mean_length: counts.length as f64 / counts.documents.max(1) as f64,
            counts,
        }
    }

    /// The inverse document frequency of a tag or a term.
    pub(super) fn rarity(&self, tags: Option<usize>, term: &[u8]) -> f64 {
        let (all, count) = (
            self.counts.documents as f64,
            self.counts
                .terms
                .get(&(tags, term.into()))
                .map_or(1.0, |&it| it as f64),
        );
        match self.scorer {
            Standard | Tanh | Normalized => (1.0 + (all - count + 0.5) / (count + 0.5)).ln(),
            DisMax => 1.0,
            _ => (1.0 + (all + 1.0) / count).log2().floor(),
        }
    }

    /// What a term adds to the sum of a document with this length.
    #[inline]
    pub(super) fn leaf(&self, rarity: f64, frequency: f64, length: u32) -> f64 {
        let mean = self.mean_length;
        match self.scorer {
            Standard | Tanh | Normalized if mean > 0.0 => {
                rarity * frequency * K_PLUS_1
                    / (frequency + K * (0.25 + 0.75 * f64::from(length) / mean))
            }
            OldBm25 => rarity * frequency / (frequency + K * (0.5 + 0.5 * mean)),
            _ => rarity * frequency,
        }
    }
}
