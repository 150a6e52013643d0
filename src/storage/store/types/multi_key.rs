//! What commands on several collections read: the engine looks up the keys.

use super::sorted_set::{self, members};
use super::{list, set};
use crate::command::combine::{Aggregate, Combine, CombineAnswer, SetOperator};
use crate::command::data::Pop;
use crate::command::op::{Encoding, ValueType};
use crate::command::operands::End;
use crate::command::operands::{Page, SortedRange, score_bytes, score_of};
use crate::pulse;
use crate::store::Entry;
use crate::store::WRONG_TYPE;
use crate::store::structures::bulk::{hash_order, sort_by_key};
use crate::store::structures::collection::{Collection, INTEGERS_MAX, View, push_scored};
use crate::store::structures::records;
use crate::store::working;
use crate::wire::number;
use crate::wire::reply::Reply;

/// Members that a union gathers before it first removes the repeated ones.
const UNMERGED_MIN: usize = 1 << 16;
/// Bytes of a popped element besides its text, in a vector that doubles.
const POPPED_BYTES: usize = 112;

/// Members with their scores. Those of a set have the score 1.
pub type Members<'e> = Vec<(&'e [u8], f64)>;

/// Removed elements of a list, or removed members with their scores.
pub type Popped = Vec<(Box<[u8]>, Option<f64>)>;

/// A score multiplied by a weight; 0 if that is not a number. A member of a set has no score, which counts as 1.
fn weigh(score: &[u8], weight: f64) -> f64 {
    let score = match score.is_empty() {
        true => 1.0,
        false => score_of(score),
    };
    let product = score * weight;
    if product.is_nan() { 0.0 } else { product }
}

/// Combines the sets or sorted sets in `entries`, which are the sources of `combine` in order.
///
/// # Errors
/// One has another type, or the process lacks the memory.
pub fn combine<'e>(
    combine: &Combine<'_>,
    entries: &[Option<Entry<'e>>],
) -> Result<Members<'e>, &'static str> {
    let is_valid = |entry: &Entry<'_>| match entry.encoding.value_type() {
        ValueType::Set => true,
        ValueType::SortedSet => combine.is_sorted,
        _ => false,
    };
    if !entries.iter().flatten().all(is_valid) {
        return Err(WRONG_TYPE);
    }
    let has_scores = combine.aggregate != Aggregate::Count;
    let weighted = |at: usize, score: &[u8]| {
        let score = if has_scores { score } else { &[] };
        weigh(score, combine.weights.get(at).copied().unwrap_or(1.0))
    };
    let all = |at: usize| {
        let members = entries[at]
            .into_iter()
            .flat_map(|entry| View::of(entry).all());
        members.map(move |(member, score)| (member, weighted(at, score)))
    };
    let has = |at: usize, member: &[u8]| {
        let score = entries[at].and_then(|entry| View::of(entry).get(member))?;
        Some(weighted(at, score))
    };
    // Sums of scores depend on the order: Redis begins with the smallest source.
    let len = |at: &usize| entries[*at].map_or(0, |entry| View::of(entry).len());
    let mut order: Vec<usize> = (0..entries.len()).collect();
    order.sort_by_key(len);
    let mut found: Members<'e> = match combine.operator {
        SetOperator::Union => union(order.iter().copied().flat_map(all), combine.aggregate)?,
        SetOperator::Difference => {
            let is_only_first =
                |(member, _): &(&[u8], f64)| (1..entries.len()).all(|at| has(at, member).is_none());
            working::collect(all(0).filter(is_only_first))?
        }
        SetOperator::Intersection => {
            let (smallest, others) = order.split_first().expect("there is a source");
            let of_all = |(member, score): (&'e [u8], f64)| {
                let sum = others.iter().try_fold(score, |sum, &at| {
                    has(at, member).map(|score| combine.aggregate.of(sum, score))
                });
                sum.map(|sum| (member, sum))
            };
            let limit = match combine.answer {
                CombineAnswer::Count { limit } => limit,
                _ => usize::MAX,
            };
            working::collect(all(*smallest).filter_map(of_all).take(limit))?
        }
    };
    if combine.is_sorted {
        // No two members are equal.
        found.sort_unstable_by(|(a, a_score), (b, b_score)| {
            pulse::tick(1);
            (score_bytes(*a_score), a).cmp(&(score_bytes(*b_score), b))
        });
    }
    Ok(found)
}

/// Each member once, with its scores aggregated in the order in which they come. A small result is sorted.
fn union<'e>(
    members: impl Iterator<Item = (&'e [u8], f64)>,
    aggregate: Aggregate,
) -> Result<Members<'e>, &'static str> {
    // Large sets are in the order of the hashes already.
    let merge = |all: &mut Vec<(u64, &[u8], f64)>| {
        working::ask(size_of_val(&all[..]))?;
        sort_by_key(all, |&(hash, member, _)| (hash, member));
        all.dedup_by(|(hash, member, score), (kept_hash, kept, sum)| {
            let is_repeated = hash == kept_hash && member == kept;
            if is_repeated {
                *sum = aggregate.of(*sum, *score);
            }
            is_repeated
        });
        Ok::<_, &'static str>(())
    };
    let (mut all, mut merged) = (Vec::new(), 0);
    for (member, score) in members {
        // Memory is bounded by the result, however much the sources overlap.
        if all.len() >= 2 * merged + UNMERGED_MIN {
            merge(&mut all)?;
            merged = all.len();
        }
        working::push(&mut all, (hash_order(member), member, score))?;
    }
    merge(&mut all)?;
    if all.len() <= INTEGERS_MAX {
        all.sort_unstable_by_key(|&(_, member, _)| member);
    }
    working::collect(all.into_iter().map(|(_, member, score)| (member, score)))
}

/// Replies with the combination of `entries` or its size.
pub fn reply_combined(combine: &Combine<'_>, entries: &[Option<Entry<'_>>], reply: &mut Reply<'_>) {
    let mut found = match self::combine(combine, entries) {
        Ok(found) => found,
        Err(text) => return reply.error(text),
    };
    match combine.answer {
        CombineAnswer::Elements { with_scores } if combine.is_sorted => {
            sorted_set::put_members(found.len(), found.into_iter(), with_scores, reply);
        }
        CombineAnswer::Elements { .. } => {
            let is_integer = |(member, _): &(&[u8], f64)| number::parse_i64(member).is_some();
            if found.len() <= INTEGERS_MAX && found.iter().all(is_integer) {
                set::sort_integers(&mut found);
            }
            reply.set(found.len());
            found.iter().for_each(|(member, _)| reply.bulk(member));
        }
        _ => reply.count(found.len()),
    }
}

/// A set or a sorted set with these members, as a value to store. The members of a sorted set are in their order.
pub fn to_value(members: &Members<'_>, is_sorted: bool) -> (Encoding, Vec<u8>) {
    let kind = if is_sorted {
        ValueType::SortedSet
    } else {
        ValueType::Set
    };
    let mut flat = Vec::new();
    for (member, score) in members {
        pulse::tick_bytes(member.len());
        match is_sorted {
            true => push_scored(&mut flat, *score, member),
            false => records::push(&mut flat, &[member]),
        }
    }
    let mut all = Collection::flat(kind.empty(), Vec::new());
    let names = members.iter().map(|(member, _)| *member);
    all.adjust_encoding(members.len(), names);
    (all.encoding, flat)
}

/// The members of a range of a sorted set.
///
/// # Errors
/// The entry has another type, or the process lacks the memory.
pub fn range<'e>(
    entry: Option<Entry<'e>>,
    range: SortedRange<'_>,
    page: Page,
) -> Result<Members<'e>, &'static str> {
    let Some(entry) = entry else {
        return Ok(Vec::new());
    };
    if entry.encoding.value_type() != ValueType::SortedSet {
        return Err(WRONG_TYPE);
    }
    let view = View::of(entry);
    let positions = sorted_set::page_of(view, range, page);
    let found = view.elements(positions);
    working::collect(found.map(|(member, score)| (member, score_of(score))))
}

/// The elements that a pop of up to `count` will remove, in the order of the reply.
///
/// # Errors
/// The entry has another type, or the process lacks the memory.
pub fn popped(entry: Entry<'_>, pop: Pop, count: usize) -> Result<Popped, &'static str> {
    let (kind, end) = match pop {
        Pop::List(end) => (ValueType::List, end),
        Pop::Min => (ValueType::SortedSet, End::Left),
        Pop::Max => (ValueType::SortedSet, End::Right),
    };
    if entry.encoding.value_type() != kind {
        return Err(WRONG_TYPE);
    }
    let view = View::of(entry);
    let range = list::ends(view.len(), count, end);
    let found = || members(view, range.clone(), end == End::Right);
    if range.len() > 1 {
        working::ask(found().map(|(name, _)| name.len() + POPPED_BYTES).sum())?;
    }
    let score = |score: &[u8]| (kind == ValueType::SortedSet).then(|| score_of(score));
    Ok(found()
        .map(|(name, value)| (name.into(), score(value)))
        .collect())
}

/// The element at one end of a list; `None` if the entry has another type.
pub fn element_at(entry: Entry<'_>, end: End) -> Option<&[u8]> {
    let items = View::of(entry).items;
    match end {
        _ if entry.encoding.value_type() != ValueType::List => None,
        End::Left => items.get(0),
        End::Right => items.get(items.len().checked_sub(1)?),
    }
}

/// Whether a set or a sorted set has a member.
pub fn has_member(entry: Entry<'_>, member: &[u8]) -> bool {
    View::of(entry).get(member).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_union_of_many_equal_sources_aggregates_each_member() {
        let names: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
        let members = (0..200).flat_map(|_| names.iter().map(|name| (name.as_bytes(), 0.5)));
        let found = union(members, Aggregate::Sum).unwrap();
        assert_eq!(found.len(), names.len());
        assert!(found.iter().all(|&(_, score)| score == 100.0));
    }
}
