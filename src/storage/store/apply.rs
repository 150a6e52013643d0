//! The effect and the reply of each operation.
//!
//! A write first checks its conditions, then replies (possibly with the old value, straight from the heap), then
//! changes the key. Replies for absent keys are those of Redis.

use super::memory::usage::{Tracking, idle_seconds};
use super::serialized::value_of;
use super::stored_key::StoredKey;
use super::types::{bitfield, bits, geo, hash, hyperloglog_ops, list, set, sorted_set, stream_ops};
use super::visit::Visit;
use super::{NOT_FINITE, TOO_LONG, WOULD_OVERFLOW, WRONG_TYPE, modules, working};
use crate::command::conditional::digest;
use crate::command::float;
use crate::command::op::{
    Action, Encoding, Event, ExpireCondition, GetExExpiry, Set, SetAnswer, SetCondition, SetExpiry,
    TtlForm, Unit, ValueType,
};
use crate::command::operands::End;
use crate::command::operands::SortedRange;
use crate::config::VALUE_BYTES_MAX;
use crate::wire::number;
use crate::wire::rdb::write::payload;
use crate::wire::reply::Reply;

const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
const NOT_A_FLOAT: &str = "ERR value is not a valid float";
const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that \
     when switching between policies at runtime LRU and LFU data will take some time to adjust.";
const NO_IDLE_TIME: &str = "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when \
     switching between policies at runtime LRU and LFU data will take some time to adjust.";

/// Redis shares one object for each integer below this.
const SHARED_INTEGERS: i64 = 10_000;
/// The longest string that Redis embeds into its object.
const EMBSTR_BYTES_MAX: usize = 44;
/// The longest text that Redis tries to read as an integer.
const INTEGER_BYTES_MAX: usize = 20;

/// Applies `action` to the key of the visit and writes its reply.
#[inline]
pub(super) fn apply(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let (found, expected) = (visit.value_type(), action.value_type());
    if found.is_some()
        && expected.is_some()
        && found != expected
        && expected != Some(ValueType::Module)
    {
        return reply.error(WRONG_TYPE);
    }
    match expected {
        Some(ValueType::Hash) => apply_to_hash(visit, action, reply),
        Some(ValueType::List) => apply_to_list(visit, action, reply),
        Some(ValueType::Set) => apply_to_set(visit, action, reply),
        Some(ValueType::SortedSet) => apply_to_sorted_set(visit, action, reply),
        Some(ValueType::Stream) if !matches!(action, Action::Count { .. }) => {
            stream_ops::apply(visit, action, reply);
        }
        Some(ValueType::Stream) => set::count(visit, reply),
        Some(ValueType::Module) => modules::apply(visit, action, reply),
        Some(ValueType::String) | None => apply_to_any(visit, action, reply),
    }
}

/// The operations that several types of collections have.
fn apply_to_collection(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    match *action {
        Action::Count { .. } => set::count(visit, reply),
        Action::ScanElements { of, scan } => set::scan(visit, of, scan, reply),
        Action::RandomElement { random, .. } => set::random_element(visit, random, reply),
        Action::RandomElements { of, choice } => set::random_elements(visit, of, choice, reply),
        _ => unreachable!("the table of operations names another type"),
    }
}

fn apply_to_hash(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    match *action {
        Action::HGet { field } => hash::get(visit, field, reply),
        Action::HMGet { fields } => hash::get_many(visit, fields, reply),
        Action::HGetAll { part } => hash::get_all(visit, part, reply),
        Action::HExists { field } => {
            hash::value(visit, field, |value| reply.int(i64::from(value.is_some())));
        }
        Action::HStrlen { field } => {
            hash::value(visit, field, |value| {
                reply.count(value.map_or(0, <[u8]>::len));
            });
        }
        Action::HSet { pairs } => reply.count(hash::set(visit, pairs)),
        Action::HMSet { pairs } => {
            hash::set(visit, pairs);
            reply.ok();
        }
        Action::HSetNx { field, value } => hash::set_nx(visit, field, value, reply),
        Action::HDel { fields } => hash::delete(visit, fields, reply),
        Action::HIncrBy { field, delta } => hash::incr_by(visit, field, delta, reply),
        Action::HIncrByFloat { field, delta } => hash::incr_by_float(visit, field, delta, reply),
        Action::HTtl { form, fields } => hash::ttl(visit, form, fields, reply),
        Action::HExpire {
            at_ms,
            condition,
            fields,
        } => hash::expire(visit, at_ms, condition, fields.0, reply),
        Action::HPersist { fields } => hash::persist(visit, fields.0, reply),
        Action::HGetEx { expiry, fields } => hash::get_ex(visit, expiry, fields.0, reply),
        Action::HGetDel { fields } => hash::get_del(visit, fields.0, reply),
        Action::HSetEx {
            condition,
            expiry,
            pairs,
        } => hash::set_ex(visit, condition, expiry, pairs.0, reply),
        _ => apply_to_collection(visit, action, reply),
    }
}

fn apply_to_list(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    match *action {
        Action::LIndex { index } => list::index(visit, index, reply),
        Action::LRange { start, stop } => list::elements(visit, start, stop, reply),
        Action::LPos { element, search } => list::search(visit, element, search, reply),
        Action::LPush { elements } => list::push(visit, elements, End::Left, false, reply),
        Action::RPush { elements } => list::push(visit, elements, End::Right, false, reply),
        Action::LPushX { elements } => list::push(visit, elements, End::Left, true, reply),
        Action::RPushX { elements } => list::push(visit, elements, End::Right, true, reply),
        Action::LPop { count } => list::pop(visit, count, End::Left, reply),
        Action::RPop { count } => list::pop(visit, count, End::Right, reply),
        Action::LSet { index, element } => list::set(visit, index, element, reply),
        Action::LInsert {
            side,
            pivot,
            element,
        } => list::insert(visit, side, pivot, element, reply),
        Action::LRem { count, element } => list::remove(visit, count, element, reply),
        Action::LTrim { start, stop } => list::trim(visit, start, stop, reply),
        _ => apply_to_collection(visit, action, reply),
    }
}

fn apply_to_set(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    match *action {
        Action::SIsMember { member } => set::is_member(visit, member, reply),
        Action::SMIsMember { members } => set::are_members(visit, members, reply),
        Action::SMembers => set::members(visit, reply),
        Action::SAdd { members } => set::add(visit, members, reply),
        Action::SRem { members } => {
            set::remove(visit, ValueType::Set, members, Event::SRem, reply);
        }
        Action::SPop { count, random } => set::pop(visit, count, random.0, reply),
        _ => apply_to_collection(visit, action, reply),
    }
}

fn apply_to_sorted_set(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let mut remove = |range, event| sorted_set::remove_range(visit, range, event, reply);
    match *action {
        Action::ZRemRangeByRank { start, stop } => {
            remove(SortedRange::Rank { start, stop }, Event::ZRemRangeByRank);
        }
        Action::ZRemRangeByScore { min, max } => {
            remove(SortedRange::Score { min, max }, Event::ZRemRangeByScore);
        }
        Action::ZRemRangeByLex { min, max } => {
            remove(SortedRange::Lex { min, max }, Event::ZRemRangeByLex);
        }
        Action::ZScore { member } => sorted_set::score(visit, member, reply),
        Action::ZMScore { members } => sorted_set::scores(visit, members, reply),
        Action::ZRank {
            member,
            is_reversed,
            with_score,
        } => sorted_set::rank(visit, member, is_reversed, with_score, reply),
        Action::ZCount { range } => sorted_set::count(visit, range, reply),
        Action::ZRange {
            range,
            page,
            with_scores,
        } => sorted_set::range(visit, range, page, with_scores, reply),
        Action::ZAdd {
            options,
            ref members,
        } => sorted_set::add(visit, options, members, reply),
        Action::GeoPos { members } => geo::positions(visit, members, reply),
        Action::GeoHash { members } => geo::hashes(visit, members, reply),
        Action::GeoDist { members, unit_m } => geo::distance(visit, members, unit_m, reply),
        Action::GeoSearch {
            ref search,
            details,
        } => geo::search(visit, search, details, reply),
        Action::ZRem { members } => {
            set::remove(visit, ValueType::SortedSet, members, Event::ZRem, reply);
        }
        Action::ZPopMin { count } => sorted_set::pop(visit, count, End::Left, reply),
        Action::ZPopMax { count } => sorted_set::pop(visit, count, End::Right, reply),
        _ => apply_to_collection(visit, action, reply),
    }
}

/// The operations on strings and on values of any type.
#[inline]
fn apply_to_any(visit: &mut Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    match action {
        Action::GetIfString if visit.value_type() == Some(ValueType::String) => {
            visit.reply(|len| 0..len, reply);
        }
        Action::GetIfString => {
            visit.inspect();
            reply.nil();
        }
        Action::Get => visit.reply(|len| 0..len, reply),
        Action::Strlen => reply.count(visit.access_key().map_or(0, StoredKey::value_len)),
        Action::Digest => {
            reply.bulk_or_nil(visit.read().map(digest).as_ref().map(String::as_bytes));
        }
        Action::GetRange { start, end } => get_range(visit, *start, *end, reply),
        Action::GetBit { offset } => {
            let bit = bits::bit(visit.read().unwrap_or_default(), *offset);
            reply.int(i64::from(bit));
        }
        Action::BitCount { range } => {
            reply.count(bits::count_range(visit.read().unwrap_or_default(), *range));
        }
        Action::BitPos { bit, range } => reply.int(match visit.read() {
            Some(value) => bits::position(value, *bit, *range),
            None => -i64::from(*bit),
        }),
        Action::PfCount => hyperloglog_ops::count(visit, reply),
        Action::Touch => reply.int(i64::from(visit.access_key().is_some())),
        Action::Exists => reply.int(i64::from(visit.inspect().is_some())),
        Action::Type => reply.simple(visit.inspect().map_or("none", StoredKey::type_name)),
        Action::Ttl { form } => {
            let at_ms = visit.at_ms;
            reply.int(ttl(visit.inspect(), *form, at_ms));
        }
        Action::Encoding => {
            reply.bulk_or_nil(visit.stored().map(|it| encoding_name(it).as_bytes()));
        }
        Action::Dump { ahead_ms } => dump(visit, *ahead_ms, reply),
        Action::IdleTime | Action::Frequency => usage(visit, action, reply),
        Action::RefCount => int_or_nil(visit.stored().map(references), reply),
        Action::MemoryUsage { with_cold } => memory_usage(visit, *with_cold, reply),
        Action::DebugObject => debug_object(visit, reply),

        Action::Set(set) => self::set(visit, set, reply),
        Action::GetDel => get_del(visit, reply),
        Action::GetEx { expiry } => get_ex(visit, *expiry, reply),
        Action::Append { value } => append(visit, value, reply),
        Action::SetRange { offset, value } => set_range(visit, *offset, value, reply),
        Action::IncrBy { delta } => incr_by(visit, *delta, reply),
        Action::IncrByFloat { delta } => incr_by_float(visit, delta, reply),
        Action::Cas { expected, new } => cas(visit, expected, new, reply),
        Action::PfAdd { elements } => hyperloglog_ops::add(visit, *elements, reply),
        Action::SetBit { offset, bit } => set_bit(visit, *offset, *bit, reply),
        Action::BitField { ops } | Action::BitFieldRo { ops } => {
            bitfield::apply(visit, ops, reply);
        }
        Action::Del => del(visit, reply),
        Action::Expire { at_ms, condition } => expire(visit, *at_ms, *condition, reply),
        Action::Persist => persist(visit, reply),
        Action::Put {
            event,
            encoding,
            value,
            expire_at_ms,
        } => put(visit, value, *expire_at_ms, *encoding, *event),
        Action::Remove { event } => visit.remove(*event),
        _ => unreachable!("the table of operations names another type"),
    }
}

fn dump(visit: &mut Visit<'_, '_>, ahead_ms: u64, reply: &mut Reply<'_>) {
    visit.access_key();
    let at_ms = visit.at_ms;
    if let Err(text) = working::ask(visit.entry().map_or(0, working::serialized_bytes)) {
        return reply.error(text);
    }
    let value = visit
        .entry()
        .map(|entry| payload(&value_of(entry, at_ms, ahead_ms)));
    reply.bulk_or_nil(value.as_deref());
}

fn int_or_nil(value: Option<i64>, reply: &mut Reply<'_>) {
    match value {
        Some(value) => reply.int(value),
        None => reply.nil(),
    }
}

fn get_range(visit: &mut Visit<'_, '_>, start: i64, end: i64, reply: &mut Reply<'_>) {
    if !visit.exists() {
        visit.inspect();
        return reply.bulk(b"");
    }
    let range = |len| match bits::range(len as u64, start, end, Unit::Byte) {
        Some((first, last)) => first as usize..last as usize + 1,
        None => 0..0,
    };
    visit.reply(range, reply);
}

fn ttl(stored: Option<StoredKey<'_>>, form: TtlForm, at_ms: u64) -> i64 {
    let Some(stored) = stored else { return -2 };
    let Some(expire_at_ms) = stored.expire_at_ms else {
        return -1;
    };
    let left_ms = expire_at_ms.saturating_sub(at_ms);
    // Redis rounds to the nearest second, halves up.
    let seconds = |ms: u64| ms.saturating_add(500) / 1000;
    let time = match form {
        TtlForm::Seconds => seconds(left_ms),
        TtlForm::Milliseconds => left_ms,
        TtlForm::UnixSeconds { ahead_ms } => seconds(expire_at_ms.saturating_sub(ahead_ms)),
        TtlForm::UnixMilliseconds { ahead_ms } => expire_at_ms.saturating_sub(ahead_ms),
    };
    i64::try_from(time).unwrap_or(i64::MAX)
}

/// The number in a string that Redis stores as an integer. Only a short value is read.
fn integer(stored: StoredKey<'_>) -> Option<i64> {
    let is_short = stored.encoding == Encoding::Plain && stored.value_len() <= INTEGER_BYTES_MAX;
    is_short.then(|| number::parse_i64(stored.read().value))?
}

fn encoding_name(stored: StoredKey<'_>) -> &'static str {
    let Some(len) = stored.string_len() else {
        return stored.encoding.name();
    };
    match stored.encoding {
        Encoding::Raw => "raw",
        _ if integer(stored).is_some() => "int",
        _ if len <= EMBSTR_BYTES_MAX => "embstr",
        _ => "raw",
    }
}

/// The reference count in Redis, which shares small integers.
fn references(stored: StoredKey<'_>) -> i64 {
    let is_shared = integer(stored).is_some_and(|value| (0..SHARED_INTEGERS).contains(&value));
    if is_shared { i64::from(i32::MAX) } else { 1 }
}

/// OBJECT IDLETIME and FREQ: one of them is known.
fn usage(visit: &Visit<'_, '_>, action: &Action<'_>, reply: &mut Reply<'_>) {
    let (tracking, at_ms) = (visit.tracking(), visit.at_ms);
    let Some(access) = visit.last_access() else {
        return reply.nil();
    };
    match (tracking, matches!(action, Action::Frequency)) {
        (Tracking::Recency | Tracking::Modification, true) => reply.error(NO_FREQUENCY),
        (Tracking::Frequency { .. }, false) => reply.error(NO_IDLE_TIME),
        (_, true) => reply.int(tracking.counter(access, at_ms).into()),
        (_, false) => reply.int(idle_seconds(access, at_ms).into()),
    }
}

fn debug_object(visit: &Visit<'_, '_>, reply: &mut Reply<'_>) {
    let (Some(stored), Some(access)) = (visit.stored(), visit.last_access()) else {
        return reply.error("ERR no such key");
    };
    let (references, encoding) = (references(stored), encoding_name(stored));
    let saved = saved_len(stored.read().value);
    let idle = idle_seconds(access, visit.at_ms);
    reply.simple(&format!(
        "Value at:0x0 refcount:{references} encoding:{encoding} serializedlength:{saved} lru:{access} lru_seconds_idle:{idle}"
    ));
}

fn memory_usage(visit: &Visit<'_, '_>, with_cold: bool, reply: &mut Reply<'_>) {
    let cold_bytes = match visit.stored() {
        Some(stored) if with_cold => stored.cold_bytes(),
        _ => 0,
    };
    let bytes = visit.bytes().map(|bytes| (bytes + cold_bytes) as i64);
    int_or_nil(bytes, reply);
}

/// Bytes that the value takes in Redis's dump without compression.
fn saved_len(value: &[u8]) -> usize {
    let small = (value.len() <= 11)
        .then(|| number::parse_i64(value))
        .flatten();
    match small {
        Some(-0x80..=0x7f) => 2,
        Some(-0x8000..=0x7fff) => 3,
        Some(-0x8000_0000..=0x7fff_ffff) => 5,
        _ => match value.len() {
            len @ 0..64 => len + 1,
            len @ 64..16_384 => len + 2,
            len => len + 5,
        },
    }
}

#[inline]
fn set(visit: &mut Visit<'_, '_>, set: &Set<'_>, reply: &mut Reply<'_>) {
    let is_met = match set.condition {
        None => true,
        Some(SetCondition::Absent) => !visit.exists(),
        Some(SetCondition::Present) => visit.exists(),
    };
    match set.answer {
        SetAnswer::Ok if is_met => reply.ok(),
        SetAnswer::Ok => reply.nil(),
        SetAnswer::Integer => reply.int(i64::from(is_met)),
        SetAnswer::OldValue => visit.reply(|len| 0..len, reply),
        SetAnswer::Silent => {}
    }
    if !is_met {
        return;
    }
    let expire_at_ms = match set.expiry {
        SetExpiry::Clear => None,
        SetExpiry::Keep => visit.expiry(),
        SetExpiry::At(at_ms) => {
            // A time in the past is stored as well, as in Redis: the next operation on the key finds it expired.
            visit.effect.add(Event::Expire);
            Some(at_ms)
        }
    };
    visit.put(set.value, expire_at_ms, Encoding::Plain, Event::Set);
}

fn get_del(visit: &mut Visit<'_, '_>, reply: &mut Reply<'_>) {
    visit.reply(|len| 0..len, reply);
    visit.remove(Event::Del);
}

fn get_ex(visit: &mut Visit<'_, '_>, expiry: GetExExpiry, reply: &mut Reply<'_>) {
    visit.reply(|len| 0..len, reply);
    match expiry {
        _ if !visit.exists() => {}
        GetExExpiry::At(at_ms) if at_ms <= visit.at_ms => visit.remove(Event::Del),
        GetExExpiry::At(at_ms) => set_expiry(visit, Some(at_ms), Event::Expire),
        GetExExpiry::Clear if visit.expiry().is_some() => set_expiry(visit, None, Event::Persist),
        GetExExpiry::Clear | GetExExpiry::Keep => {}
    }
}

/// Changes the expiry of a key that exists. The eviction by modification counts that as one.
fn set_expiry(visit: &mut Visit<'_, '_>, expire_at_ms: Option<u64>, event: Event) {
    visit.record_use(visit.tracking() == Tracking::Modification);
    visit.set_expiry(expire_at_ms, event);
}

fn append(visit: &mut Visit<'_, '_>, tail: &[u8], reply: &mut Reply<'_>) {
    let Some(old_len) = visit.stored().map(StoredKey::value_len) else {
        reply.count(tail.len());
        return visit.put(tail, None, Encoding::Plain, Event::Append);
    };
    let len = old_len + tail.len();
    if len > VALUE_BYTES_MAX {
        return reply.error(TOO_LONG);
    }
    reply.count(len);
    visit.edit(len, None, |value, _| value[old_len..].copy_from_slice(tail));
    visit.changed(Event::Append);
}

fn set_range(visit: &mut Visit<'_, '_>, offset: u64, part: &[u8], reply: &mut Reply<'_>) {
    let old_len = visit.stored().map_or(0, StoredKey::value_len);
    if part.is_empty() {
        return reply.count(old_len);
    }
    let end = offset.saturating_add(part.len() as u64);
    if end > VALUE_BYTES_MAX as u64 {
        return reply.error(TOO_LONG);
    }
    let (start, end) = (offset as usize, end as usize);
    reply.count(old_len.max(end));
    visit.edit(end, Some(start..end), |value, _| {
        value[start..end].copy_from_slice(part);
    });
    visit.changed(Event::SetRange);
}

fn set_bit(visit: &mut Visit<'_, '_>, offset: u64, bit: bool, reply: &mut Reply<'_>) {
    if offset / 8 >= VALUE_BYTES_MAX as u64 {
        return reply.error(TOO_LONG);
    }
    let (byte, mask) = ((offset / 8) as usize, 0x80u8 >> (offset % 8));
    let (old, is_changed) = visit.edit(byte + 1, Some(byte..byte + 1), |value, has_grown| {
        let old = value[byte] & mask != 0;
        value[byte] = value[byte] & !mask | if bit { mask } else { 0 };
        (old, has_grown || old != bit)
    });
    reply.int(i64::from(old));
    if is_changed {
        visit.changed(Event::SetBit);
    }
}

fn incr_by(visit: &mut Visit<'_, '_>, delta: i64, reply: &mut Reply<'_>) {
    let old = match visit.entry() {
        None => Some(0),
        Some(entry) => number::parse_i64(entry.value),
    };
    let Some(old) = old else {
        return reply.error(NOT_AN_INTEGER);
    };
    let Some(new) = old.checked_add(delta) else {
        return reply.error(WOULD_OVERFLOW);
    };
    reply.int(new);
    let mut digits = itoa::Buffer::new();
    let value = digits.format(new).as_bytes();
    visit.put(value, visit.expiry(), Encoding::Plain, Event::IncrBy);
}

fn incr_by_float(visit: &mut Visit<'_, '_>, delta: &[u8], reply: &mut Reply<'_>) {
    let old = visit.entry().map_or(&b"0"[..], |entry| entry.value);
    let (Some(old), Some(delta)) = (float::parse(old), float::parse(delta)) else {
        return reply.error(NOT_A_FLOAT);
    };
    let Some(new) = float::sum(old, delta) else {
        return reply.error(NOT_FINITE);
    };
    let text = float::format(new);
    reply.bulk(text.as_bytes());
    let expire_at_ms = visit.expiry();
    visit.put(
        text.as_bytes(),
        expire_at_ms,
        Encoding::Text,
        Event::IncrByFloat,
    );
}

fn cas(visit: &mut Visit<'_, '_>, expected: &[u8], new: &[u8], reply: &mut Reply<'_>) {
    let is_equal = visit.entry().map(|entry| entry.value == expected);
    int_or_nil(is_equal.map(i64::from), reply);
    if is_equal == Some(true) {
        visit.put(new, visit.expiry(), Encoding::Plain, Event::Set);
    }
}

fn del(visit: &mut Visit<'_, '_>, reply: &mut Reply<'_>) {
    reply.int(i64::from(visit.exists()));
    visit.remove(Event::Del);
}

fn expire(
    visit: &mut Visit<'_, '_>,
    at_ms: i64,
    condition: Option<ExpireCondition>,
    reply: &mut Reply<'_>,
) {
    let is_met = |stored: StoredKey<'_>| {
        condition.is_none_or(|condition| condition.is_met(at_ms, stored.expire_at_ms))
    };
    let is_met = visit.stored().is_some_and(is_met);
    reply.int(i64::from(is_met));
    visit.touch();
    match u64::try_from(at_ms) {
        _ if !is_met => {}
        Ok(at_ms) if at_ms > visit.at_ms => set_expiry(visit, Some(at_ms), Event::Expire),
        _ => visit.remove(Event::Del),
    }
}

fn persist(visit: &mut Visit<'_, '_>, reply: &mut Reply<'_>) {
    let had_expiry = visit.expiry().is_some();
    reply.int(i64::from(had_expiry));
    visit.touch();
    if had_expiry {
        set_expiry(visit, None, Event::Persist);
    }
}

fn put(
    visit: &mut Visit<'_, '_>,
    value: &[u8],
    expire_at_ms: Option<u64>,
    encoding: Encoding,
    event: Event,
) {
    visit.put(value, expire_at_ms, encoding, event);
    // RENAME and COPY delete the destination before they add it, so that Redis reports the key as new.
    if matches!(event, Event::RenameTo | Event::CopyTo | Event::MoveTo) {
        visit.effect.add(Event::New);
    }
}
