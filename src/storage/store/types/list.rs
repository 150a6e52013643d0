//! The operations on lists.

use std::ops::Range;

use crate::command::op::{Event, ValueType};
use crate::command::operands::PopCount;
use crate::command::operands::{End, ListSearch, Side};
use crate::command::strings::Strings;
use crate::store::structures::collection::{Collection, View};
use crate::store::structures::removals::Removals;
use crate::store::visit::Visit;
use crate::wire::reply::Reply;

const LIST: ValueType = ValueType::List;

/// The positions `start..=stop` of `len` elements; negative ones count from the end.
pub(in crate::store) fn range(len: usize, start: i64, stop: i64) -> Range<usize> {
    let from_start = |position: i64| match position < 0 {
        true => (len as i64).saturating_add(position),
        false => position,
    };
    let begin = usize::try_from(from_start(start)).unwrap_or(0);
    let end = usize::try_from(from_start(stop).saturating_add(1)).unwrap_or(0);
    match begin < end.min(len) {
        true => begin..end.min(len),
        false => 0..0,
    }
}

pub(super) fn position(len: usize, index: i64) -> Option<usize> {
    let range = range(len, index, index);
    (!range.is_empty() && (index >= 0 || index.unsigned_abs() <= len as u64)).then_some(range.start)
}

pub(in crate::store) fn push(
    visit: &mut Visit<'_, '_>,
    elements: Strings<'_>,
    end: End,
    only_if_present: bool,
    reply: &mut Reply<'_>,
) {
    if only_if_present && !visit.exists() {
        return reply.int(0);
    }
    let len = visit.edit_collection(LIST, |list| {
        let index = if end == End::Left { 0 } else { usize::MAX };
        elements
            .iter()
            .for_each(|element| list.insert(index, element));
        list.view().len()
    });
    reply.count(len);
    visit.changed(match end {
        End::Left => Event::LPush,
        End::Right => Event::RPush,
    });
}

pub(in crate::store) fn pop(
    visit: &mut Visit<'_, '_>,
    count: PopCount,
    end: End,
    reply: &mut Reply<'_>,
) {
    if !visit.exists() {
        return match count.0 {
            None => reply.nil(),
            Some(_) => reply.nil_array(),
        };
    }
    if count.0 == Some(0) {
        return reply.array(0);
    }
    visit.edit_collection(LIST, |list| {
        let len = list.view().len();
        let popped = ends(len, count.most(), end);
        if count.0.is_some() {
            reply.array(popped.len());
        }
        from_end(list, popped.clone(), end, |element| reply.bulk(element));
        list.remove(popped);
    });
    visit.changed(match end {
        End::Left => Event::LPop,
        End::Right => Event::RPop,
    });
}

/// The positions of up to `count` elements at one end.
pub(in crate::store) fn ends(len: usize, count: usize, end: End) -> Range<usize> {
    match end {
        End::Left => 0..count.min(len),
        End::Right => len - count.min(len)..len,
    }
}

fn from_end(list: &Collection, range: Range<usize>, end: End, f: impl FnMut(&[u8])) {
    let is_reversed = end == End::Right && range.len() > 1;
    list.view().items.for_each(range, is_reversed, f);
}

pub(in crate::store) fn index(visit: &mut Visit<'_, '_>, index: i64, reply: &mut Reply<'_>) {
    let found = visit
        .collection()
        .and_then(|list| list.items.get(position(list.len(), index)?));
    reply.bulk_or_nil(found);
}

pub(in crate::store) fn elements(
    visit: &mut Visit<'_, '_>,
    start: i64,
    stop: i64,
    reply: &mut Reply<'_>,
) {
    let Some(list) = visit.collection() else {
        return reply.array(0);
    };
    let range = range(list.len(), start, stop);
    reply.array(range.len());
    (list.items).for_each(range, false, |element| reply.bulk(element));
}

/// The positions that LPOS compares, of `len` elements.
pub(super) fn compared(len: usize, search: ListSearch) -> Range<usize> {
    let count = match search.compared_max {
        0 => len,
        count => count,
    };
    ends(
        len,
        count,
        if search.rank < 0 {
            End::Right
        } else {
            End::Left
        },
    )
}

/// How many matches LPOS skips, and how many it returns then.
pub(super) fn wanted(search: ListSearch) -> (usize, usize) {
    let skipped = usize::try_from(search.rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
    let count = match search.count {
        None => 1,
        Some(0) => usize::MAX,
        Some(count) => count,
    };
    (skipped, count)
}

/// Passes the positions of up to `count` elements in a range that equal this one to `found`, after the first `skipped`.
fn find(
    list: View<'_>,
    element: &[u8],
    (mut positions, from): (Range<usize>, End),
    (mut skipped, mut count): (usize, usize),
    mut found: impl FnMut(usize),
) {
    (list.items).visit(positions.clone(), from == End::Right, |other| {
        let at = match from {
            End::Left => positions.next(),
            End::Right => positions.next_back(),
        };
        match at.filter(|_| other == element) {
            None => {}
            Some(_) if skipped > 0 => skipped -= 1,
            Some(at) => {
                found(at);
                count -= 1;
            }
        }
        count > 0
    });
}

pub(in crate::store) fn search(
    visit: &mut Visit<'_, '_>,
    element: &[u8],
    search: ListSearch,
    reply: &mut Reply<'_>,
) {
    let from = if search.rank < 0 {
        End::Right
    } else {
        End::Left
    };
    let mut found = Vec::new();
    if let Some(list) = visit.collection() {
        let range = compared(list.len(), search);
        find(list, element, (range, from), wanted(search), |at| {
            found.push(at);
        });
    }
    match (search.count, found.first()) {
        (None, Some(&at)) => reply.count(at),
        (None, None) => reply.nil(),
        (Some(_), _) => {
            reply.array(found.len());
            found.into_iter().for_each(|at| reply.count(at));
        }
    }
}

pub(in crate::store) fn set(
    visit: &mut Visit<'_, '_>,
    index: i64,
    element: &[u8],
    reply: &mut Reply<'_>,
) {
    if !visit.exists() {
        return reply.error("ERR no such key");
    }
    let is_set = visit.edit_collection(LIST, |list| {
        let at = position(list.view().len(), index);
        at.inspect(|&at| list.replace(at, element)).is_some()
    });
    match is_set {
        false => reply.error("ERR index out of range"),
        true => {
            reply.ok();
            visit.changed(Event::LSet);
        }
    }
}

pub(in crate::store) fn insert(
    visit: &mut Visit<'_, '_>,
    side: Side,
    pivot: &[u8],
    element: &[u8],
    reply: &mut Reply<'_>,
) {
    if !visit.exists() {
        return reply.int(0);
    }
    let len = visit.edit_collection(LIST, |list| {
        let (all, mut found) = (0..list.view().len(), None);
        find(list.view(), pivot, (all, End::Left), (0, 1), |at| {
            found = Some(at);
        });
        list.insert(found? + usize::from(side == Side::After), element);
        Some(list.view().len())
    });
    match len {
        None => reply.int(-1),
        Some(len) => {
            reply.count(len);
            visit.changed(Event::LInsert);
        }
    }
}

/// The number of elements that LREM removes at most.
pub(super) fn most_removed(count: i64) -> usize {
    match count.unsigned_abs() {
        0 => usize::MAX,
        count => usize::try_from(count).unwrap_or(usize::MAX),
    }
}

pub(in crate::store) fn remove(
    visit: &mut Visit<'_, '_>,
    count: i64,
    element: &[u8],
    reply: &mut Reply<'_>,
) {
    let removed = visit.edit_collection(LIST, |list| {
        let (len, from) = (
            list.view().len(),
            if count < 0 { End::Right } else { End::Left },
        );
        let mut found = Removals::default();
        find(
            list.view(),
            element,
            (0..len, from),
            (0, most_removed(count)),
            |at| found.add(at),
        );
        found.remove_from(list)
    });
    reply.count(removed);
    if removed > 0 {
        visit.changed(Event::LRem);
    }
}

pub(in crate::store) fn trim(
    visit: &mut Visit<'_, '_>,
    start: i64,
    stop: i64,
    reply: &mut Reply<'_>,
) {
    reply.ok();
    if visit.exists() {
        visit.edit_collection(LIST, |list| {
            let len = list.view().len();
            let kept = range(len, start, stop);
            list.remove(kept.end..len);
            list.remove(0..kept.start);
        });
        visit.changed(Event::LTrim);
    }
}
