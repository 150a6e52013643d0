//! The operations on sets, and those that several types have in common.

use crate::command::glob::Glob;
use crate::command::op::{Encoding, Event, ValueType};
use crate::command::operands::score_of;
use crate::command::operands::{ElementScan, PopCount, RandomChoice};
use crate::command::strings::Strings;
use crate::store::structures::collection::{Element, View};
use crate::store::visit::Visit;
use crate::store::working;
use crate::wire::number;
use crate::wire::reply::{NO_MEMORY_LEFT, Reply, ReplyFormat};

/// The longest reply of random elements that may repeat.
const REPLY_BYTES_MAX: usize = 1 << 30;
/// Fewer of them are not checked.
const ELEMENTS_UNCHECKED: usize = 1000;
/// Bytes of a reply for each element besides its text.
const ELEMENT_OVERHEAD: usize = 6;
/// Bytes that choosing different elements takes for each.
const CHOSEN_BYTES: usize = 32;

pub(in crate::store) fn count(visit: &mut Visit<'_, '_>, reply: &mut Reply<'_>) {
    reply.count(visit.collection().map_or(0, View::len));
}

/// Removes members of a set or a sorted set.
pub(in crate::store) fn remove(
    visit: &mut Visit<'_, '_>,
    kind: ValueType,
    names: Strings<'_>,
    event: Event,
    reply: &mut Reply<'_>,
) {
    let removed = visit.edit_collection(kind, |all| {
        names.iter().filter(|name| all.remove_name(name)).count()
    });
    reply.count(removed);
    if removed > 0 {
        visit.changed(event);
    }
}

/// Writes the value of an element: a string or a score.
fn put_value(kind: ValueType, value: &[u8], reply: &mut Reply<'_>) {
    match kind {
        ValueType::SortedSet => reply.double(score_of(value)),
        _ => reply.bulk(value),
    }
}

pub(in crate::store) fn scan(
    visit: &mut Visit<'_, '_>,
    kind: ValueType,
    scan: ElementScan<'_>,
    reply: &mut Reply<'_>,
) {
    let all = visit.collection();
    let (mut found, next) = all
        .map(|all| {
            all.scan(
                scan.cursor,
                working::scan_count(scan.count, all.items.len()),
            )
        })
        .unwrap_or_default();
    if all.is_some_and(|all| all.encoding == Encoding::Integers) {
        sort_integers(&mut found);
    }
    if let Some(pattern) = scan.pattern {
        let glob = Glob::new(pattern);
        found.retain(|(name, _)| glob.matches(name));
    }
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(next).as_bytes());
    reply.array(found.len() << usize::from(scan.with_values));
    for (name, value) in found {
        reply.bulk(name);
        match kind {
            _ if !scan.with_values => {}
            // A score is a string here, also in RESP3.
            ValueType::SortedSet => {
                reply.bulk(number::format_f64(score_of(value)).as_bytes());
            }
            _ => reply.bulk(value),
        }
    }
}

/// The element that a random number chooses.
fn chosen(all: View<'_>, random: u64) -> Element<'_> {
    let index = random % all.items.len().max(1) as u64;
    let record = all.items.get(all.unexpired_from(index as usize));
    record.map_or((&[], &[]), |record| all.element(record))
}

pub(in crate::store) fn random_element(
    visit: &mut Visit<'_, '_>,
    random: u64,
    reply: &mut Reply<'_>,
) {
    reply.bulk_or_nil(visit.collection().map(|all| chosen(all, random).0));
}

pub(in crate::store) fn random_elements(
    visit: &mut Visit<'_, '_>,
    kind: ValueType,
    choice: RandomChoice,
    reply: &mut Reply<'_>,
) {
    let Some(all) = visit.collection() else {
        return reply.array(0);
    };
    let mut random = fastrand::Rng::with_seed(choice.random);
    let is_nested = choice.with_values && reply.format() != ReplyFormat::Resp2;
    let begin = |count: usize, reply: &mut Reply<'_>| {
        reply.array(match choice.with_values && !is_nested {
            true => 2 * count,
            false => count,
        });
    };
    let put = |(name, value): Element<'_>, reply: &mut Reply<'_>| {
        if is_nested {
            reply.array(2);
        }
        reply.bulk(name);
        if choice.with_values {
            put_value(kind, value, reply);
        }
    };
    let indices = match usize::try_from(choice.count) {
        Ok(count) if count >= all.len() => {
            begin(all.len(), reply);
            return match kind {
                ValueType::Hash => all.fields().for_each(|(element, _)| put(element, reply)),
                _ => for_each_in_order(all, |element| put(element, reply)),
            };
        }
        Ok(count) if working::ask(count * CHOSEN_BYTES).is_err() => {
            return reply.error(NO_MEMORY_LEFT);
        }
        Ok(count) => all.unexpired(different(all.items.len(), count, &mut random)),
        // The elements may repeat, so that there may be more than the collection has.
        Err(_) => {
            let count = usize::try_from(choice.count.unsigned_abs()).unwrap_or(usize::MAX);
            if is_too_long(all, count, reply.bytes_max()) {
                return reply.error("ERR value is out of range");
            }
            begin(count, reply);
            return (0..count).for_each(|_| put(chosen(all, random.u64(..)), reply));
        }
    };
    begin(indices.len(), reply);
    let records = indices.into_iter().filter_map(|index| all.items.get(index));
    records.for_each(|record| put(all.element(record), reply));
}

/// Whether so many elements of average length need more memory than a reply may.
fn is_too_long(all: View<'_>, count: usize, bytes_max: usize) -> bool {
    if count < ELEMENTS_UNCHECKED {
        return false;
    }
    let bytes = |(name, value): Element<'_>| name.len() + value.len() + ELEMENT_OVERHEAD;
    let total: usize = all.all().map(bytes).sum();
    total.saturating_mul(count / all.len().max(1)) > REPLY_BYTES_MAX.min(bytes_max)
}

/// `count` different numbers below `len` in increasing order (Floyd's algorithm; Bentley, Programming Pearls, 1987).
fn different(
    len: usize,
    count: usize,
    random: &mut fastrand::Rng,
) -> std::collections::BTreeSet<usize> {
    let mut chosen = std::collections::BTreeSet::new();
    for last in len - count..len {
        if !chosen.insert(random.usize(..=last)) {
            chosen.insert(last);
        }
    }
    chosen
}

pub(in crate::store) fn is_member(visit: &mut Visit<'_, '_>, member: &[u8], reply: &mut Reply<'_>) {
    let set = visit.collection();
    reply.int(i64::from(set.is_some_and(|set| set.get(member).is_some())));
}

pub(in crate::store) fn are_members(
    visit: &mut Visit<'_, '_>,
    members: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let set = visit.collection();
    reply.array(members.len());
    for member in members.iter() {
        reply.int(i64::from(set.is_some_and(|set| set.get(member).is_some())));
    }
}

pub(in crate::store) fn members(visit: &mut Visit<'_, '_>, reply: &mut Reply<'_>) {
    let Some(set) = visit.collection() else {
        return reply.set(0);
    };
    reply.set(set.len());
    for_each_in_order(set, |(member, _)| reply.bulk(member));
}

/// Passes all elements to `f`; those of a small set of integers in ascending order, as in Redis.
#[inline]
fn for_each_in_order<'a>(all: View<'a>, f: impl FnMut(Element<'a>)) {
    if all.encoding != Encoding::Integers {
        return all.all().for_each(f);
    }
    let mut members: Vec<_> = all.all().collect();
    sort_integers(&mut members);
    members.into_iter().for_each(f);
}

/// Sorts members that are integers by their values.
pub(in crate::store) fn sort_integers<T>(members: &mut [(&[u8], T)]) {
    members.sort_by_cached_key(|(member, _)| number::parse_i64(member));
}

pub(in crate::store) fn add(
    visit: &mut Visit<'_, '_>,
    members: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let added = visit.edit_collection(ValueType::Set, |set| {
        members.iter().filter(|member| set.set(member, &[])).count()
    });
    reply.count(added);
    if added > 0 {
        visit.changed(Event::SAdd);
    }
}

pub(in crate::store) fn pop(
    visit: &mut Visit<'_, '_>,
    count: PopCount,
    random: u64,
    reply: &mut Reply<'_>,
) {
    if !visit.exists() || count.0 == Some(0) {
        return match count.0 {
            None => reply.nil(),
            Some(_) => reply.set(0),
        };
    }
    visit.edit_collection(ValueType::Set, |set| {
        let len = set.view().len();
        // Mixed, because several commands of a turn may have similar numbers.
        let mut random = fastrand::Rng::with_seed(random ^ (len as u64) << 32);
        let is_all = count.most() >= len;
        let chosen = different(len, if is_all { 0 } else { count.most() }, &mut random);
        if count.0.is_some() {
            reply.set(count.most().min(len));
        }
        if is_all {
            set.view().all().for_each(|(member, _)| reply.bulk(member));
            return set.remove(0..len);
        }
        for &index in &chosen {
            let (items, set) = (set.view().items, set.view());
            reply.bulk(items.get(index).map_or(&[], |record| set.element(record).0));
        }
        (chosen.iter().rev()).for_each(|&index| set.remove(index..index + 1));
    });
    visit.changed(Event::SPop);
}
