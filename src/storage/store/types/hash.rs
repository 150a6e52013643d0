//! The operations on hashes.

use crate::command::float;
use crate::command::op::{Event, ExpireCondition, GetExExpiry, SetExpiry, TtlForm, ValueType};
use crate::command::operands::{FieldCondition, HashPart};
use crate::command::strings::Strings;
use crate::store::structures::collection::{Collection, View};
use crate::store::visit::Visit;
use crate::store::{NOT_FINITE, WOULD_OVERFLOW};
use crate::wire::number;
use crate::wire::reply::Reply;
use crate::wire::request::OwnedArgs;

const HASH: ValueType = ValueType::Hash;

pub(in crate::store) fn get(visit: &mut Visit<'_, '_>, field: &[u8], reply: &mut Reply<'_>) {
    reply.bulk_or_nil(visit.collection().and_then(|hash| hash.get(field)));
}

pub(in crate::store) fn get_many(
    visit: &mut Visit<'_, '_>,
    fields: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let hash = visit.collection();
    reply.array(fields.len());
    for field in fields.iter() {
        reply.bulk_or_nil(hash.and_then(|hash| hash.get(field)));
    }
}

pub(in crate::store) fn get_all(visit: &mut Visit<'_, '_>, part: HashPart, reply: &mut Reply<'_>) {
    let hash = visit.collection();
    let len = hash.map_or(0, View::len);
    match part {
        HashPart::FieldsAndValues => reply.map(len),
        HashPart::Fields | HashPart::Values => reply.array(len),
    }
    for ((field, value), _) in hash.into_iter().flat_map(View::fields) {
        if part != HashPart::Values {
            reply.bulk(field);
        }
        if part != HashPart::Fields {
            reply.bulk(value);
        }
    }
}

/// The value of a field, if it exists.
pub(in crate::store) fn value<R>(
    visit: &mut Visit<'_, '_>,
    field: &[u8],
    result: impl FnOnce(Option<&[u8]>) -> R,
) -> R {
    result(visit.collection().and_then(|hash| hash.get(field)))
}

/// Sets fields and returns the number of new ones.
pub(in crate::store) fn set(visit: &mut Visit<'_, '_>, pairs: Strings<'_>) -> usize {
    let (names, mut pairs) = (pairs.iter().step_by(2), pairs.pairs());
    let mut is_overwritten = |&(field, value): &(&[u8], &[u8])| visit.overwrite_field(field, value);
    let Some(first) = pairs.find(|pair| !is_overwritten(pair)) else {
        visit.changed_fields(Event::HSet, names);
        return 0;
    };
    let set = |hash: &mut Collection| {
        std::iter::once(first)
            .chain(pairs)
            .filter(|(field, value)| hash.set(field, value))
            .count()
    };
    let added = visit.edit_collection(HASH, set);
    visit.changed_fields(Event::HSet, names);
    added
}

pub(in crate::store) fn set_nx(
    visit: &mut Visit<'_, '_>,
    field: &[u8],
    value: &[u8],
    reply: &mut Reply<'_>,
) {
    let is_new = visit.edit_collection(HASH, |hash| {
        hash.view().get(field).is_none() && hash.set(field, value)
    });
    reply.int(i64::from(is_new));
    if is_new {
        visit.changed_fields(Event::HSet, [field]);
    }
}

pub(in crate::store) fn incr_by(
    visit: &mut Visit<'_, '_>,
    field: &[u8],
    delta: i64,
    reply: &mut Reply<'_>,
) {
    let sum = visit.edit_collection(HASH, |hash| {
        let (mut sum, digits) = (0, &mut itoa::Buffer::new());
        let add = |old: Option<&[u8]>| {
            let old = old
                .map_or(Some(0), number::parse_i64)
                .ok_or("ERR hash value is not an integer")?;
            sum = old.checked_add(delta).ok_or(WOULD_OVERFLOW)?;
            Ok({ digits }.format(sum))
        };
        hash.update(field, add).map(|_| sum)
    });
    match sum {
        Err(text) => reply.error(text),
        Ok(sum) => {
            reply.int(sum);
            visit.changed_fields(Event::HIncrBy, [field]);
        }
    }
}

pub(in crate::store) fn incr_by_float(
    visit: &mut Visit<'_, '_>,
    field: &[u8],
    delta: &[u8],
    reply: &mut Reply<'_>,
) {
    let sum = visit.edit_collection(HASH, |hash| {
        hash.update(field, |old| {
            let old = float::parse(old.unwrap_or(b"0")).ok_or("ERR hash value is not a float")?;
            let delta = float::parse(delta).ok_or("ERR value is not a valid float")?;
            Ok(float::format(float::sum(old, delta).ok_or(NOT_FINITE)?))
        })
    });
    match sum {
        Err(text) => reply.error(text),
        Ok(sum) => {
            reply.bulk(sum.as_bytes());
            visit.changed_fields(Event::HIncrByFloat, [field]);
        }
    }
}

const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;

/// HTTL and the like.
pub(in crate::store) fn ttl(
    visit: &mut Visit<'_, '_>,
    form: TtlForm,
    fields: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let at_ms = visit.at_ms;
    let hash = visit.collection();
    reply.array(fields.len());
    for field in fields.iter() {
        let found = hash.and_then(|hash| hash.get_timed(field));
        let time = |expire_at_ms: u64| {
            // Seconds are rounded up, unlike those of TTL.
            let ms = match form {
                TtlForm::Seconds | TtlForm::Milliseconds => expire_at_ms - at_ms,
                TtlForm::UnixSeconds { ahead_ms } | TtlForm::UnixMilliseconds { ahead_ms } => {
                    expire_at_ms.saturating_sub(ahead_ms)
                }
            };
            let is_in_seconds = matches!(form, TtlForm::Seconds | TtlForm::UnixSeconds { .. });
            let time = if is_in_seconds { ms.div_ceil(1000) } else { ms };
            i64::try_from(time).unwrap_or(i64::MAX)
        };
        reply.int(match found {
            None => NO_FIELD,
            Some(found) => found.expire_at_ms.map_or(NO_EXPIRY, time),
        });
    }
}

/// What a command has done with fields: the same with each of them.
struct Done {
    event: Option<Event>,
    /// Their names, if those are recorded.
    names: Option<OwnedArgs>,
}

impl Done {
    /// Edits the hash, and reports what `change` has done.
    fn edit(visit: &mut Visit<'_, '_>, change: impl FnOnce(&mut Collection, &mut Done)) {
        let mut done = Done {
            event: None,
            names: visit.fields.is_some().then(OwnedArgs::default),
        };
        visit.edit_collection(HASH, |hash| change(hash, &mut done));
        if let Some(event) = done.event {
            visit.changed(event);
            visit.add_fields(event, done.names);
        }
    }

    #[inline]
    fn add(&mut self, event: Event, field: &[u8]) {
        self.event = Some(event);
        if let Some(names) = &mut self.names {
            names.push(field);
        }
    }

    /// Deletes a field. Returns whether it existed.
    #[inline]
    fn delete(&mut self, hash: &mut Collection, field: &[u8]) -> bool {
        let existed = hash.remove_name(field);
        if existed {
            self.add(Event::HDel, field);
        }
        existed
    }

    /// Sets or removes the expiry of a field that exists. The field is deleted if the time has passed.
    fn set_expiry(&mut self, hash: &mut Collection, field: &[u8], expire_at_ms: Option<u64>) {
        let Some(found) = hash.view().get_timed(field) else {
            return;
        };
        if expire_at_ms.is_some_and(|at_ms| at_ms <= hash.at_ms) {
            self.delete(hash, field);
        } else if found.expire_at_ms.is_some() || expire_at_ms.is_some() {
            // A command may name a long field many times: each change would be copied to the undo log.
            if found.expire_at_ms != expire_at_ms {
                let value = found.value.to_vec();
                hash.set_at(
                    Ok((found.at, found.expire_at_ms)),
                    (field, &value),
                    expire_at_ms,
                );
            }
            self.add(
                expire_at_ms.map_or(Event::HPersist, |_| Event::HExpire),
                field,
            );
        }
    }
}

pub(in crate::store) fn delete(
    visit: &mut Visit<'_, '_>,
    fields: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    Done::edit(visit, |hash, done| {
        reply.count(
            fields
                .iter()
                .filter(|field| done.delete(hash, field))
                .count(),
        );
    });
}

/// HEXPIRE and the like.
pub(in crate::store) fn expire(
    visit: &mut Visit<'_, '_>,
    at_ms: u64,
    condition: Option<ExpireCondition>,
    fields: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    reply.array(fields.len());
    Done::edit(visit, |hash, done| {
        for field in fields.iter() {
            let found = hash.view().get_timed(field);
            let is_met = |now| condition.is_none_or(|it| it.is_met(at_ms.cast_signed(), now));
            reply.int(match found {
                None => NO_FIELD,
                Some(found) if !is_met(found.expire_at_ms) => 0,
                Some(_) if at_ms <= hash.at_ms => 2,
                Some(_) => 1,
            });
            if found.is_some_and(|found| is_met(found.expire_at_ms)) {
                done.set_expiry(hash, field, Some(at_ms));
            }
        }
    });
}

pub(in crate::store) fn persist(
    visit: &mut Visit<'_, '_>,
    fields: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    reply.array(fields.len());
    Done::edit(visit, |hash, done| {
        for field in fields.iter() {
            let found = hash.view().get_timed(field);
            reply.int(match found.map(|found| found.expire_at_ms) {
                None => NO_FIELD,
                Some(None) => NO_EXPIRY,
                Some(_) => 1,
            });
            done.set_expiry(hash, field, None);
        }
    });
}

pub(in crate::store) fn get_ex(
    visit: &mut Visit<'_, '_>,
    expiry: GetExExpiry,
    fields: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    // The miss of a write is no event.
    if expiry == GetExExpiry::Keep && visit.exists() {
        return get_many(visit, fields, reply);
    }
    reply.array(fields.len());
    Done::edit(visit, |hash, done| {
        for field in fields.iter() {
            reply.bulk_or_nil(hash.view().get(field));
            match expiry {
                GetExExpiry::Keep => {}
                GetExExpiry::Clear => done.set_expiry(hash, field, None),
                GetExExpiry::At(at_ms) => done.set_expiry(hash, field, Some(at_ms)),
            }
        }
    });
}

pub(in crate::store) fn get_del(
    visit: &mut Visit<'_, '_>,
    fields: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    reply.array(fields.len());
    Done::edit(visit, |hash, done| {
        for field in fields.iter() {
            reply.bulk_or_nil(hash.view().get(field));
            done.delete(hash, field);
        }
    });
}

pub(in crate::store) fn set_ex(
    visit: &mut Visit<'_, '_>,
    condition: FieldCondition,
    expiry: SetExpiry,
    pairs: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let (existed, now_ms) = (visit.exists(), visit.at_ms);
    let is_empty = visit.edit_collection(HASH, |hash| {
        let mut exist = pairs
            .pairs()
            .map(|(field, _)| hash.view().get(field).is_some());
        let is_met = match condition {
            FieldCondition::Any => true,
            FieldCondition::NoneExists => !exist.any(|exists| exists),
            FieldCondition::AllExist => exist.all(|exists| exists),
        };
        is_met.then(|| {
            for (field, value) in pairs.pairs() {
                let now = hash.view().get_timed(field);
                let now = now.and_then(|found| found.expire_at_ms);
                match expiry {
                    SetExpiry::Clear => drop(hash.set(field, value)),
                    SetExpiry::Keep => drop(hash.set_until(field, value, now)),
                    SetExpiry::At(at_ms) if at_ms > hash.at_ms => {
                        hash.set_until(field, value, Some(at_ms));
                    }
                    SetExpiry::At(_) => drop(hash.remove_name(field)),
                }
            }
            hash.is_empty()
        })
    });
    reply.int(i64::from(is_empty.is_some()));
    let Some(is_empty) = is_empty else { return };
    let names = || pairs.iter().step_by(2);
    visit.changed_fields(Event::HSet, names());
    match expiry {
        SetExpiry::At(at_ms) if at_ms > now_ms => visit.changed_fields(Event::HExpire, names()),
        SetExpiry::At(_) => visit.changed_fields(Event::HDel, names()),
        SetExpiry::Clear | SetExpiry::Keep => {}
    }
    // With a time in the past, Redis creates the hash and deletes it again.
    if !existed {
        visit.effect.add(Event::New);
    }
    if is_empty {
        visit.effect.add(Event::Del);
    }
}
