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

/// The elements of several values together.
enum Union {
    /// The registers, if all values are sparse.
    Sparse(Box<hyperloglog::Registers>),
    /// A dense value without an estimate.
    Dense(Vec<u8>),
}

fn union(entries: &[Option<Entry<'_>>]) -> Result<Union, &'static str> {
    let (mut sparse, mut dense) = (None, None::<Vec<u8>>);
    for entry in entries.iter().flatten() {
        let value = entry.string().ok_or(WRONG_TYPE)?;
        hyperloglog::check(value)?;
        match &mut dense {
            _ if !hyperloglog::is_dense(value) => {
                hyperloglog::merge(value, sparse.get_or_insert_with(hyperloglog::no_elements))?;
            }
            Some(dense) => hyperloglog::merge_dense(dense, value),
            None => dense = Some(value.to_vec()),
        }
    }
    let Some(mut dense) = dense else {
        return Ok(Union::Sparse(
            sparse.unwrap_or_else(hyperloglog::no_elements),
        ));
    };
    for rank in sparse.iter().flat_map(|it| hyperloglog::ranks(it)) {
        hyperloglog::raise_dense(&mut dense, rank);
    }
    hyperloglog::invalidate_estimate(&mut dense);
    Ok(Union::Dense(dense))
}

/// Replies with the number of different elements that the entries have together.
pub fn reply_to_count(entries: &[Option<Entry<'_>>], reply: &mut Reply<'_>) {
    let count = union(entries).and_then(|union| match union {
        Union::Sparse(registers) => Ok(hyperloglog::estimate(&registers)),
        Union::Dense(value) => hyperloglog::count(&value),
    });
    put_count(count, reply);
}

/// The value of the first entry with the elements of all entries.
///
/// # Errors
/// An entry is no HyperLogLog.
pub fn merged(entries: &[Option<Entry<'_>>]) -> Result<Vec<u8>, &'static str> {
    let (union, empty) = (union(entries)?, hyperloglog::empty());
    let first = entries.first().copied().flatten();
    let first = first.map_or(&empty[..], |entry| entry.value);
    let mut value = match union {
        Union::Dense(mut value) => {
            hyperloglog::copy_header(&mut value, first);
            value
        }
        Union::Sparse(registers) => {
            let mut value = first.to_vec();
            for rank in hyperloglog::ranks(&registers) {
                hyperloglog::raise(&mut value, rank)?;
            }
            value
        }
    };
    hyperloglog::invalidate_estimate(&mut value);
    Ok(value)
}
