//! The operations on sorted sets.

use std::ops::Range;

use super::list;
use crate::command::op::{Event, ValueType};
use crate::command::operands::End;
use crate::command::operands::PopCount;
use crate::command::operands::{
    AddOptions, Page, ScoreBound, ScoredMembers, SortedRange, score_bytes, score_of, score_order,
};
use crate::command::parse;
use crate::command::strings::Strings;
use crate::store::structures::collection::{Collection, Element, View};
use crate::store::visit::Visit;
use crate::wire::reply::{Reply, ReplyFormat};

const NOT_A_NUMBER: &str = "ERR resulting score is not a number (NaN)";
const SORTED_SET: ValueType = ValueType::SortedSet;

/// The positions of a range.
pub(in crate::store) fn positions(all: View<'_>, range: SortedRange<'_>) -> Range<usize> {
    let (begin, end) = match range {
        SortedRange::Rank { start, stop } => return list::range(all.len(), start, stop),
        SortedRange::Score { min, max } => {
            let before = |bound: ScoreBound, is_before_if_equal| {
                match is_before_if_equal {
                    false if bound.score == f64::NEG_INFINITY => return 0,
                    true if bound.score == f64::INFINITY => return all.len(),
                    _ => {}
                }
                let bound = score_order(&score_bytes(bound.score));
                let is_before = |record: &[u8]| {
                    let score = score_order(all.element(record).1);
                    score < bound || score == bound && is_before_if_equal
                };
                all.items.seek(Some(bound), &is_before).0.index
            };
            (before(min, min.is_excluded), before(max, !max.is_excluded))
        }
        SortedRange::Lex { min, max } => {
            let before = |bound: &[u8], is_before_if_equal| match bound {
                b"-" => 0,
                b"+" => all.len(),
                [_, name @ ..] => {
                    let is_before = |record: &[u8]| {
                        let member = all.element(record).0;
                        member < name || member == name && is_before_if_equal
                    };
                    all.items.seek(None, &is_before).0.index
                }
                [] => 0,
            };
            (
                before(min, min.starts_with(b"(")),
                before(max, max.starts_with(b"[")),
            )
        }
    };
    if begin < end { begin..end } else { 0..0 }
}

/// The positions of the part of a range that is returned.
pub(in crate::store) fn page_of(all: View<'_>, range: SortedRange<'_>, page: Page) -> Range<usize> {
    let range = match range {
        // Ranks are counted from the end that comes first.
        SortedRange::Rank { start, stop } if page.is_reversed => {
            let range = list::range(all.len(), start, stop);
            all.len() - range.end..all.len() - range.start
        }
        range => positions(all, range),
    };
    let offset = page.offset.min(range.len());
    let len = page.limit.min(range.len() - offset);
    match page.is_reversed {
        true => range.end - offset - len..range.end - offset,
        false => range.start + offset..range.start + offset + len,
    }
}

/// The members in a range, in their order or reversed.
pub(in crate::store) fn members(
    all: View<'_>,
    range: Range<usize>,
    is_reversed: bool,
) -> impl Iterator<Item = Element<'_>> {
    let forward = (!is_reversed).then(|| all.items.iter(range.clone()));
    let back = is_reversed.then(|| all.items.iter_back(range));
    let records = forward
        .into_iter()
        .flatten()
        .chain(back.into_iter().flatten());
    records.map(move |record| all.element(record))
}

/// Replies with `count` members, and with their scores: in pairs, except in RESP2.
pub(in crate::store) fn put_members<'m>(
    count: usize,
    members: impl Iterator<Item = (&'m [u8], f64)>,
    with_scores: bool,
    reply: &mut Reply<'_>,
) {
    let is_flat = reply.format() == ReplyFormat::Resp2;
    reply.array(count * if with_scores && is_flat { 2 } else { 1 });
    for (member, score) in members {
        if with_scores && !is_flat {
            reply.array(2);
        }
        reply.bulk(member);
        if with_scores {
            reply.double(score);
        }
    }
}

pub(in crate::store) fn range(
    visit: &mut Visit<'_, '_>,
    range: SortedRange<'_>,
    page: Page,
    with_scores: bool,
    reply: &mut Reply<'_>,
) {
    let Some(all) = visit.collection() else {
        return reply.array(0);
    };
    let positions = page_of(all, range, page);
    let scored = |(member, score)| (member, if with_scores { score_of(score) } else { 0.0 });
    let count = positions.len();
    match page.is_reversed {
        false => put_members(
            count,
            all.elements(positions).map(scored),
            with_scores,
            reply,
        ),
        true => put_members(
            count,
            members(all, positions, true).map(scored),
            with_scores,
            reply,
        ),
    }
}

pub(in crate::store) fn count(
    visit: &mut Visit<'_, '_>,
    range: SortedRange<'_>,
    reply: &mut Reply<'_>,
) {
    let all = visit.collection();
    reply.count(all.map_or(0, |all| positions(all, range).len()));
}

fn put_score(score: Option<&[u8]>, reply: &mut Reply<'_>) {
    match score {
        Some(score) => reply.double(score_of(score)),
        None => reply.nil(),
    }
}

pub(in crate::store) fn score(visit: &mut Visit<'_, '_>, member: &[u8], reply: &mut Reply<'_>) {
    put_score(visit.collection().and_then(|all| all.get(member)), reply);
}

pub(in crate::store) fn scores(
    visit: &mut Visit<'_, '_>,
    members: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let all = visit.collection();
    reply.array(members.len());
    for member in members.iter() {
        put_score(all.and_then(|all| all.get(member)), reply);
    }
}

pub(in crate::store) fn rank(
    visit: &mut Visit<'_, '_>,
    member: &[u8],
    is_reversed: bool,
    with_score: bool,
    reply: &mut Reply<'_>,
) {
    let found = visit.collection().and_then(|all| {
        let score = all.get(member)?;
        let rank = all.rank(score, member).index;
        Some((
            if is_reversed {
                all.len() - 1 - rank
            } else {
                rank
            },
            score,
        ))
    });
    match (found, with_score) {
        (Some((rank, score)), true) => {
            reply.array(2);
            reply.count(rank);
            reply.double(score_of(score));
        }
        (Some((rank, _)), false) => reply.count(rank),
        (None, true) => reply.nil_array(),
        (None, false) => reply.nil(),
    }
}

/// How many members ZADD has added and changed, and the last score that it has set.
#[derive(Default)]
struct Added {
    added: usize,
    changed: usize,
    score: Option<f64>,
}

pub(in crate::store) fn add(
    visit: &mut Visit<'_, '_>,
    options: AddOptions,
    members: &ScoredMembers<'_>,
    reply: &mut Reply<'_>,
) {
    let is_increment = options.has(AddOptions::INCREMENT);
    let result = visit.edit_collection(SORTED_SET, |all| {
        let mut result = Added::default();
        for (score, member) in members.pairs() {
            let score = parse::decimal(&score).unwrap_or(0.0);
            add_one(all, options, score, member, &mut result)?;
        }
        Ok(result)
    });
    let result = match result {
        Ok(result) => result,
        Err(text) => return reply.error(text),
    };
    match (is_increment, result.score) {
        (true, Some(score)) => reply.double(score),
        (true, None) => reply.nil(),
        _ if options.has(AddOptions::CHANGED) => reply.count(result.added + result.changed),
        _ => reply.count(result.added),
    }
    if result.added + result.changed > 0 {
        visit.changed(if is_increment {
            Event::ZIncr
        } else {
            Event::ZAdd
        });
    }
}

fn add_one(
    all: &mut Collection,
    options: AddOptions,
    score: f64,
    member: &[u8],
    result: &mut Added,
) -> Result<(), &'static str> {
    let found = all.find_score(member);
    let Ok((_, old)) = found else {
        if !options.has(AddOptions::PRESENT) {
            all.set_score(found, member, score);
            result.added += 1;
            result.score = Some(score);
        }
        return Ok(());
    };
    if options.has(AddOptions::ABSENT) {
        return Ok(());
    }
    let new = if options.has(AddOptions::INCREMENT) {
        old + score
    } else {
        score
    };
    if new.is_nan() {
        return Err(NOT_A_NUMBER);
    }
    if options.has(AddOptions::GREATER) && new <= old || options.has(AddOptions::LESS) && new >= old
    {
        return Ok(());
    }
    result.score = Some(new);
    if new != old {
        all.set_score(found, member, new);
        result.changed += 1;
    }
    Ok(())
}

pub(in crate::store) fn remove_range(
    visit: &mut Visit<'_, '_>,
    range: SortedRange<'_>,
    event: Event,
    reply: &mut Reply<'_>,
) {
    let removed = visit.edit_collection(SORTED_SET, |all| {
        let range = positions(all.view(), range);
        all.remove(range.clone());
        range.len()
    });
    reply.count(removed);
    if removed > 0 {
        visit.changed(event);
    }
}

/// `end`: the one with the lowest scores is on the left.
pub(in crate::store) fn pop(
    visit: &mut Visit<'_, '_>,
    count: PopCount,
    end: End,
    reply: &mut Reply<'_>,
) {
    if !visit.exists() || count.0 == Some(0) {
        return reply.array(0);
    }
    visit.edit_collection(SORTED_SET, |all| {
        let len = all.view().len();
        let range = list::ends(len, count.most(), end);
        let popped = members(all.view(), range.clone(), end == End::Right);
        let is_nested = count.0.is_some() && reply.format() != ReplyFormat::Resp2;
        reply.array(range.len() * if is_nested { 1 } else { 2 });
        for (member, score) in popped {
            if is_nested {
                reply.array(2);
            }
            reply.bulk(member);
            reply.double(score_of(score));
        }
        all.remove(range);
    });
    visit.changed(match end {
        End::Left => Event::ZPopMin,
        End::Right => Event::ZPopMax,
    });
}
