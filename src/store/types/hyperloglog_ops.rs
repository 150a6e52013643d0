//! The operations on HyperLogLogs, which are strings.

use super::hyperloglog::{self, Rank};
use crate::command::op::{Encoding, Event};
use crate::command::strings::Strings;
use crate::store::Entry;
use crate::store::WRONG_TYPE;
use crate::store::visit::Visit;
use crate::wire::reply::Reply;

/// The registers of a string, in any encoding; `None` if it is no valid HyperLogLog.
pub fn registers_of(value: &[u8]) -> Option<Vec<u8>> {
    hyperloglog::check(value).ok()?;
    let mut registers = hyperloglog::no_elements();
    hyperloglog::merge(value, &mut registers).ok()?;
    Some(registers.to_vec())
}

pub(in crate::store) fn add(
    visit: &mut Visit<'_, '_>,
    elements: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let ranks = elements.iter().map(Rank::of);
    let old = visit.entry().map_or(&[][..], |entry| entry.value);
    let exists = visit.exists();
    if let Err(text) = if exists {
        hyperloglog::check(old)
    } else {
        Ok(())
    } {
        return reply.error(text);
    }
    if exists && hyperloglog::is_dense(old) {
        let lower: Vec<Rank> = ranks
            .filter(|&rank| hyperloglog::is_lower(old, rank))
            .collect();
        reply.int(i64::from(!lower.is_empty()));
        if !lower.is_empty() {
            visit.edit(0, Some(0..usize::MAX), |value, _| {
                for rank in lower {
                    hyperloglog::raise_dense(value, rank);
                }
                hyperloglog::invalidate_estimate(value);
            });
            visit.changed(Event::PfAdd);
        }
        return;
    }
    let mut value = if exists {
        old.to_vec()
    } else {
        hyperloglog::empty()
    };
    let mut is_changed = !exists;
    for rank in ranks {
        match hyperloglog::raise(&mut value, rank) {
            Ok(is_raised) => is_changed |= is_raised,
            Err(text) => return reply.error(text),
        }
    }
    reply.int(i64::from(is_changed));
    if is_changed {
        hyperloglog::invalidate_estimate(&mut value);
        visit.put(&value, visit.expiry(), Encoding::Raw, Event::PfAdd);
    }
}

pub(in crate::store) fn count(visit: &mut Visit<'_, '_>, reply: &mut Reply<'_>) {
    let key = visit.key();
    let count = match visit.read() {
        Some(value) => {
            hyperloglog::check(value).and_then(|()| hyperloglog::count_of_key(key, value))
        }
        None => Ok(0),
    };
    put_count(count, reply);
}

fn put_count(count: Result<u64, &'static str>, reply: &mut Reply<'_>) {
    match count {
        Ok(count) => reply.int(i64::try_from(count).unwrap_or(i64::MAX)),
        Err(text) => reply.error(text),
    }
}

/// The registers of all entries together, and whether one of them is dense.
fn union(
    entries: &[Option<Entry<'_>>],
) -> Result<(Box<hyperloglog::Registers>, bool), &'static str> {
    let (mut registers, mut is_dense) = (hyperloglog::no_elements(), false);
    for entry in entries.iter().flatten() {
        let value = entry.string().ok_or(WRONG_TYPE)?;
        hyperloglog::check(value)?;
        hyperloglog::merge(value, &mut registers)?;
        is_dense |= hyperloglog::is_dense(value);
    }
    Ok((registers, is_dense))
}

/// Replies with the number of different elements that the entries have together.
pub fn reply_to_count(entries: &[Option<Entry<'_>>], reply: &mut Reply<'_>) {
    let count = union(entries).map(|(registers, _)| hyperloglog::estimate(&registers));
    put_count(count, reply);
}

/// The value of the first entry with the elements of all entries.
///
/// # Errors
/// An entry is no HyperLogLog.
pub fn merged(entries: &[Option<Entry<'_>>]) -> Result<Vec<u8>, &'static str> {
    let (registers, is_dense) = union(entries)?;
    let first = entries.first().copied().flatten();
    let mut value = first.map_or_else(hyperloglog::empty, |entry| entry.value.to_vec());
    if is_dense {
        hyperloglog::write_dense(&mut value, &registers);
    } else {
        for rank in hyperloglog::ranks(&registers) {
            hyperloglog::raise(&mut value, rank)?;
        }
    }
    hyperloglog::invalidate_estimate(&mut value);
    Ok(value)
}
