//! FT.INFO and FT.TAGVALS. FT.INFO has those of Redis's fields that have a meaning here.

use std::collections::BTreeSet;

use frostem::Algorithm;

use super::definition::{Definition, OPTIONS};
use super::error::{Error, Result, at_most};
use super::limits::ROWS_MAX;
use super::part::Part;
use super::ranking::Search;
use super::results::{Entry, bulk, map};
use super::schema::{FLAGS, Field, Type};
use super::segment::Segment;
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
    let mut all = BTreeSet::new();
    for part in search.parts {
        let tags = &part.segment.columns[at].tags;
        for term in (0..tags.terms.count())
            .filter(|&term| tags.postings(term).any(|it| !part.dead.contains(it.doc)))
        {
            all.insert(tags.terms.get(term));
            at_most("The number of tags", all.len(), ROWS_MAX)?;
            search
                .allowance
                .keep(2 * size_of::<Answer>() + tags.terms.get(term).len())?;
        }
    }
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

/// The keys that an invalid value keeps out now, in one field or in any.
fn failures(parts: &[Part], field: Option<usize>) -> impl Iterator<Item = (&[u8], &Error)> {
    parts.iter().flat_map(move |part| {
        let own = part
            .segment
            .failures
            .iter()
            .filter(move |it| !part.dead.contains(it.0) && field.is_none_or(|at| at == it.1));
        own.map(|it| (part.segment.key(it.0), &it.2))
    })
}

fn errors(parts: &[Part], field: Option<usize>) -> (&'static str, Answer) {
    let last = failures(parts, field).max_by_key(|it| it.0);
    let all = [
        (
            "indexing failures",
            Integer(failures(parts, field).count() as i64),
        ),
        (
            "last indexing error",
            bulk(last.map_or("N/A", |it| &it.1.0)),
        ),
        (
            "last indexing error key",
            bulk(last.map_or(&b"N/A"[..], |it| it.0)),
        ),
    ];
    ("Index Errors", map(all))
}

/// The sizes of the segments, with the documents that await a merge.
fn sizes(parts: &[Part]) -> [(&'static str, Answer); 6] {
    let sum =
        |size: &dyn Fn(&Segment) -> usize| parts.iter().map(|it| size(&it.segment)).sum::<usize>();
    let megabytes =
        |size: &dyn Fn(&Segment) -> usize| Double(sum(size) as f64 / f64::from(1 << 20));
    [
        ("max_doc_id", Integer(sum(&|it| it.documents.len()) as i64)),
        ("num_terms", Integer(sum(&|it| it.text.counts.len()) as i64)),
        (
            "num_records",
            Integer(sum(&|it| it.text.counts.iter().map(|&count| count as usize).sum()) as i64),
        ),
        (
            "inverted_sz_mb",
            megabytes(&|it| {
                it.text.bytes + it.columns.iter().map(|it| it.tags.bytes).sum::<usize>()
            }),
        ),
        (
            "vector_index_sz_mb",
            megabytes(&|it| it.columns.iter().map(|it| it.vectors.bytes()).sum()),
        ),
        ("total_index_memory_sz_mb", megabytes(&|it| it.bytes)),
    ]
}

/// `progress`: the share of the keys that the first scan has passed.
pub(super) fn info(Search { parts, options, .. }: Search<'_>, progress: f64) -> Answer {
    let definition = options.definition;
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
        (
            "num_docs",
            Integer(parts.iter().map(|it| it.indexed.0.cast_signed()).sum()),
        ),
    ];
    all.extend(sizes(parts));
    all.push((
        "hash_indexing_failures",
        Integer(failures(parts, None).count() as i64),
    ));
    all.extend([
        ("indexing", Integer((progress < 1.0).into())),
        ("percent_indexed", Double(progress)),
    ]);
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
        .map(|(at, it)| map(names(it).into_iter().chain([errors(parts, Some(at))])));
    all.extend([
        errors(parts, None),
        ("field statistics", Array(of_fields.collect())),
    ]);
    map(all)
}
