//! FT.INFO and FT.TAGVALS. FT.INFO has those of Redis's fields that have a meaning here.

use std::collections::{BTreeMap, BTreeSet};

use frostem::Algorithm;

use super::definition::{Definition, OPTIONS};
use super::error::{Error, LEFT_OUT, Result, at_most};
use super::graphs::{Pace, Progress};
use super::limits::ROWS_MAX;
use super::part::Part;
use super::ranking::Search;
use super::results::{Entry, bulk, map};
use super::schema::{FLAGS, Field, Type};
use super::tokenizer::Tokenizer;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded};
use crate::json::answer::Answer::{self, Array, Double, Integer, Simple};

/// The tags of a field that living documents have.
pub(super) fn tags(search: Search<'_>, name: &[u8]) -> Result<Answer> {
    let at = match search.options.definition.field(name) {
        Some((
            at,
            Field {
                kind: Type::Tag { .. },
                ..
            },
        )) => at,
        Some(_) => return Err(Error::new("ATTR_BAD", "Not a tag field")),
        None => return Err(Error::new("ATTR_BAD", "No such field")),
    };
    search.options.require(at)?;
    let mut all = BTreeSet::new();
    for part in search.parts {
        let tags = &part.segment.columns[at].tags;
        for term in (0..tags.terms.count()).filter(|&term| {
            tags.docs
                .get(term)
                .iter()
                .any(|&it| !part.dead.contains(it))
        }) {
            all.insert(Key::from(tags.terms.get(term)));
            at_most("The number of tags", all.len(), ROWS_MAX)?;
            search
                .allowance
                .keep(2 * size_of::<Answer>() + tags.terms.get(term).len())?;
        }
    }
    let all = search.exchange.collect(all, |all, other| {
        all.extend(other);
        at_most("The number of tags", all.len(), ROWS_MAX).map(drop)
    })?;
    Ok(Array(all.into_iter().map(bulk).collect()))
}

fn rule(definition: &Definition) -> Answer {
    let language = Some(definition.language).filter(|&it| it != Algorithm::English);
    let all = [
        (
            "key_type",
            Some(Simple(if definition.is_json { "JSON" } else { "HASH" })),
        ),
        (
            "prefixes",
            Some(Array(definition.prefixes.iter().map(bulk).collect())),
        ),
        (
            "filter",
            definition.filter.as_ref().map(|it| bulk(&it.text)),
        ),
        (
            "default_language",
            language.map(|it| Simple(it.name().trim_end_matches("_porter"))),
        ),
        (
            "language_field",
            definition.language_field.as_ref().map(bulk),
        ),
        ("default_score", Some(Double(definition.score))),
        ("score_field", definition.score_field.as_ref().map(bulk)),
        ("payload_field", definition.payload_field.as_ref().map(bulk)),
        (
            "tokenizer",
            (definition.tokenizer == Tokenizer::Unicode).then_some(Simple("UNICODE")),
        ),
        (
            "indexes_all",
            Some(bulk(definition.has("ENABLE").to_string())),
        ),
    ];
    map(all
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?))))
}

fn names(field: &Field) -> Entry {
    vec![
        ("identifier", bulk(&field.identifier)),
        ("attribute", bulk(&field.name)),
    ]
}

/// RedisVL reads these by their positions.
fn attribute(field: &Field, is_resp3: bool) -> Answer {
    let mut all = names(field);
    all.push(("type", Simple(field.kind.name())));
    match &field.kind {
        Type::Text { weight, .. } => all.push(("WEIGHT", Double(*weight))),
        Type::Tag { separator } => all.push(("SEPARATOR", bulk(separator.as_slice()))),
        Type::Vector(space) => {
            all.extend([
                ("algorithm", Simple(space.algorithm)),
                ("data_type", Simple(space.element)),
            ]);
            all.extend([
                ("dim", Integer(space.dimensions as i64)),
                ("distance_metric", Simple(space.metric)),
            ]);
            all.extend(space.tuning.iter().map(|it| (it.0, Integer(it.1))));
            all.extend(
                (space.algorithm == "SVS-VAMANA")
                    .then_some(("compression", Simple("NO_COMPRESSION"))),
            );
        }
        Type::Numeric | Type::Geo => {}
    }
    let flags = FLAGS
        .iter()
        .zip(field.flags)
        .filter(|it| it.1)
        .map(|it| Simple(it.0));
    match is_resp3 {
        true => map(all.into_iter().chain([("flags", Array(flags.collect()))])),
        false => Array(
            all.into_iter()
                .flat_map(|(name, value)| [Simple(name), value])
                .chain(flags)
                .collect(),
        ),
    }
}

/// What FT.INFO adds up. All but `Indexed` include the documents that await a merge. New ones go to the end.
#[derive(Clone, Copy)]
enum Size {
    Indexed,
    Documents,
    Terms,
    Records,
    Positions,
    Bytes,
    PostingBytes,
    PositionBytes,
    VectorBytes,
    DocumentBytes,
    KeyBytes,
    NumberBytes,
    CodedVectors,
    WaitingVectors,
}

/// The number of keys that an invalid value keeps out now, and the last one with its error.
type Failures = (usize, (Key, Error));

/// The state of some shards.
#[derive(Default)]
struct Summary {
    shards: usize,
    /// The sum of the shares of their keys that the first scan has not passed.
    unscanned: f64,
    /// By [`Size`].
    sizes: BTreeMap<u8, usize>,
    /// In one field, or in any.
    failures: BTreeMap<Option<usize>, Failures>,
}
encoded!(struct Summary { shards, unscanned, sizes, failures });

impl Summary {
    fn add_size(&mut self, size: u8, more: usize) {
        let sum = self.sizes.entry(size).or_default();
        *sum = sum.saturating_add(more);
    }

    fn add_failures(&mut self, field: Option<usize>, more: usize, key: &[u8], error: &Error) {
        let (count, last) = self
            .failures
            .entry(field)
            .or_insert_with(|| (0, (key.into(), error.clone())));
        *count = count.saturating_add(more);
        // The health refers to this key for a document that lets queries fail.
        let is_omission = |it: &Error| *it == LEFT_OUT || it.is_beyond_limit();
        if (is_omission(error), key) > (is_omission(&last.1), &last.0) {
            *last = (key.into(), error.clone());
        }
    }

    fn add_shard(&mut self, definition: &Definition, parts: &[Part]) {
        parts.iter().for_each(|it| self.add_part(it));
        let graphs = parts[0].graphs.clone().unwrap_or_default();
        let progress = Progress::of(definition, parts, &graphs, Pace::default());
        self.add_size(Size::CodedVectors as u8, progress.vectors);
        self.add_size(Size::WaitingVectors as u8, progress.waiting);
        self.add_size(Size::VectorBytes as u8, progress.bytes);
        self.add_size(Size::Bytes as u8, progress.bytes);
    }

    fn add_part(&mut self, part: &Part) {
        let segment = &part.segment;
        let mut add = |size: Size, more| self.add_size(size as u8, more);
        add(Size::Indexed, part.indexed.0 as usize);
        add(Size::Documents, segment.documents.len());
        add(Size::Terms, segment.text.terms.count());
        add(Size::Bytes, segment.bytes);
        add(
            Size::DocumentBytes,
            size_of_val(&segment.documents[..]) + size_of_val(&segment.measures[..]),
        );
        add(Size::KeyBytes, segment.keys.bytes());
        for column in &segment.columns {
            add(Size::VectorBytes, column.vectors.bytes());
            add(Size::NumberBytes, column.numbers.bytes());
            add(Size::Records, column.sorted.len());
            add(Size::PostingBytes, size_of_val(&column.sorted[..]));
        }
        for dictionary in segment
            .columns
            .iter()
            .map(|it| &it.tags)
            .chain([&segment.text])
        {
            add(Size::Records, dictionary.records());
            add(Size::PostingBytes, dictionary.bytes);
            add(Size::Positions, dictionary.positions.0);
            add(Size::PositionBytes, dictionary.positions.1);
        }
        for (doc, field, error) in segment
            .failures
            .iter()
            .rev()
            .filter(|it| !part.dead.contains(it.0))
        {
            self.add_failures(None, 1, segment.key(*doc), error);
            self.add_failures(Some(*field), 1, segment.key(*doc), error);
        }
    }

    fn merge(&mut self, other: Summary) -> Result<()> {
        self.shards = self.shards.saturating_add(other.shards);
        self.unscanned += other.unscanned;
        other
            .sizes
            .into_iter()
            .for_each(|it| self.add_size(it.0, it.1));
        for (field, (count, (key, error))) in other.failures {
            self.add_failures(field, count, &key, &error);
        }
        Ok(())
    }

    fn failed(&self, field: Option<usize>) -> Answer {
        Integer(self.failures.get(&field).map_or(0, |it| it.0 as i64))
    }

    fn errors(&self, field: Option<usize>) -> (&'static str, Answer) {
        let last = self.failures.get(&field).map(|it| &it.1);
        let (key, error) = last.map_or((&b"N/A"[..], "N/A"), |it| (&it.0, &it.1.0));
        let all = [
            ("indexing failures", self.failed(field)),
            ("last indexing error", bulk(error)),
            ("last indexing error key", bulk(key)),
        ];
        ("Index Errors", map(all))
    }

    fn figures(&self) -> Entry {
        let sum = |size: Size| self.sizes.get(&(size as u8)).map_or(0.0, |&it| it as f64);
        let count = |size| Integer(sum(size) as i64);
        let megabytes = |size| Double(sum(size) / f64::from(1 << 20));
        let mean = |all: f64, size| Double(all / sum(size).max(1.0));
        let progress = 1.0 - self.unscanned / self.shards.max(1) as f64;
        vec![
            ("num_docs", count(Size::Indexed)),
            ("max_doc_id", count(Size::Documents)),
            ("num_terms", count(Size::Terms)),
            ("num_records", count(Size::Records)),
            ("inverted_sz_mb", megabytes(Size::PostingBytes)),
            ("vector_index_sz_mb", megabytes(Size::VectorBytes)),
            ("offset_vectors_sz_mb", megabytes(Size::PositionBytes)),
            ("doc_table_size_mb", megabytes(Size::DocumentBytes)),
            ("sortable_values_size_mb", megabytes(Size::NumberBytes)),
            ("key_table_size_mb", megabytes(Size::KeyBytes)),
            ("total_index_memory_sz_mb", megabytes(Size::Bytes)),
            (
                "records_per_doc_avg",
                mean(sum(Size::Records), Size::Documents),
            ),
            (
                "bytes_per_record_avg",
                mean(sum(Size::PostingBytes), Size::Records),
            ),
            (
                "offsets_per_term_avg",
                mean(sum(Size::Positions), Size::Records),
            ),
            (
                "offset_bits_per_record_avg",
                mean(8.0 * sum(Size::PositionBytes), Size::Positions),
            ),
            ("hash_indexing_failures", self.failed(None)),
            ("indexing", Integer((self.unscanned > 0.0).into())),
            ("percent_indexed", Double(progress)),
            ("vectors_waiting", count(Size::WaitingVectors)),
            (
                "percent_vectors_indexed",
                Double(1.0 - sum(Size::WaitingVectors) / sum(Size::CodedVectors).max(1.0)),
            ),
        ]
    }
}

/// `progress`: the share of the keys that the first scan has passed, in so many shards.
pub(super) fn info(search: Search<'_>, shards: usize, progress: f64) -> Result<Answer> {
    let (options, definition) = (search.options, search.options.definition);
    // A shard may have no view before its scan begins.
    let shards = shards.max((progress < 1.0).into());
    let mut own = Summary {
        shards,
        unscanned: (1.0 - progress) * shards as f64,
        ..Summary::default()
    };
    for parts in search.parts.chunk_by(Part::shares_graphs) {
        own.add_shard(definition, parts);
    }
    let summary = search.exchange.collect(own, Summary::merge)?;
    let mut all = vec![
        ("index_name", bulk(&definition.name)),
        (
            "index_options",
            Array(
                OPTIONS
                    .into_iter()
                    .filter(|it| definition.has(it))
                    .map(Simple)
                    .collect(),
            ),
        ),
        ("index_definition", rule(definition)),
        (
            "attributes",
            Array(
                definition
                    .fields
                    .iter()
                    .map(|it| attribute(it, options.is_resp3))
                    .collect(),
            ),
        ),
    ];
    all.extend(summary.figures());
    if definition.has("STOPWORDS") {
        all.push((
            "stopwords_list",
            Array(definition.stop_words.iter().map(bulk).collect()),
        ));
    }
    let of_fields = definition
        .fields
        .iter()
        .enumerate()
        .map(|(at, it)| map(names(it).into_iter().chain([summary.errors(Some(at))])));
    all.extend([
        summary.errors(None),
        ("field statistics", Array(of_fields.collect())),
    ]);
    Ok(map(all))
}
