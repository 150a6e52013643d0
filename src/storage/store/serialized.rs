//! Entries of the store as values of a Redis dump, for DUMP, RESTORE and imports.

use twox_hash::XxHash3_64;

use super::memory::entry::write_varint;
use super::structures::collection::{Collection, INTEGERS_MAX, View, push_scored};
use super::structures::large::{Large, stored_len};
use super::structures::records;
use super::types::stream::{Header, Stream, StreamMut};
use super::types::stream_groups::{Group, Pending};
use super::{Entry, modules, working};
use crate::command::modules::ModuleType;
use crate::command::op::{Encoding, ValueType};
use crate::command::operands::score_of;
use crate::command::stream_id::StreamId;
use crate::wire::rdb::value::{self, ELEMENT_BYTES, Id, Part, Value};
use crate::wire::rdb::write::{PayloadError, read_payload_within};
use crate::wire::reply::NO_MEMORY_LEFT;
use crate::wire::request::{Args, OwnedArgs};

/// Largest initial capacity of a restored collection, in bytes.
const FLAT_BYTES: usize = 4 << 10;

/// The value of an entry, without fields that had expired at this time. `ahead_ms`: how far the times of the store are
/// ahead. The value of a large collection may be flat, as in a snapshot.
pub fn value_of(entry: Entry<'_>, at_ms: u64, ahead_ms: u64) -> Value {
    let large = match entry.large {
        None => Large::from_flat(entry.encoding, entry.value),
        Some(_) => None,
    };
    let entry = Entry {
        large: entry.large.or(large.as_ref()),
        ..entry
    };
    let view = View::of(entry);
    let flat_len = if entry.encoding.is_bytes() {
        0
    } else {
        entry.value.len()
    };
    let mut names = OwnedArgs::with_capacity(flat_len / 8, flat_len);
    match entry.encoding.value_type() {
        ValueType::String => Value::String(entry.value.to_vec()),
        ValueType::Hash if !entry.encoding.has_expiring_fields() => {
            for (field, value) in view.elements(0..view.len()) {
                names.push(field);
                names.push(value);
            }
            Value::Hash(names)
        }
        ValueType::Hash => {
            let mut times = Vec::new();
            for ((field, value), expire_at_ms) in view.at(at_ms).fields() {
                names.push(field);
                names.push(value);
                times.push(expire_at_ms.map(|at_ms| at_ms.saturating_sub(ahead_ms)));
            }
            match times.iter().any(Option::is_some) {
                true => Value::ExpiringHash(names, times),
                false => Value::Hash(names),
            }
        }
        ValueType::SortedSet => {
            let scores = view.all().map(|(member, score)| {
                names.push(member);
                score_of(score)
            });
            let scores = scores.collect();
            Value::SortedSet(names, scores)
        }
        ValueType::Stream => Value::Stream(Box::new(match Stream::of(view) {
            Some(stream) => read_stream(stream, at_ms),
            None => value::Stream::default(),
        })),
        ValueType::Set => Value::Set(with_names(names, view)),
        ValueType::List => Value::List(with_names(names, view)),
        ValueType::Module => modules::saved(entry, &mut |bytes| Part::String(bytes.to_vec())),
    }
}

fn with_names(mut names: OwnedArgs, view: View<'_>) -> OwnedArgs {
    view.all().for_each(|(name, _)| names.push(name));
    names
}

fn pair(id: StreamId) -> Id {
    (id.ms, id.number)
}

fn read_stream(stream: Stream<'_>, at_ms: u64) -> value::Stream {
    let header = stream.header();
    let all = 0..stream.entries.len();
    value::Stream {
        entries: stream
            .entries_at(all)
            .map(|(id, fields)| {
                let mut words = OwnedArgs::default();
                fields.for_each(|word| words.push(word));
                (pair(id), words)
            })
            .collect(),
        last: pair(header.last),
        max_deleted: pair(header.max_deleted),
        added: header.added,
        groups: stream
            .groups()
            .into_iter()
            .map(|(name, group)| read_group(stream, name, group))
            .collect(),
        producers: stream.producers(at_ms),
    }
}

fn read_group(stream: Stream<'_>, name: &[u8], group: Group) -> value::Group {
    let consumers = stream.consumers(name).into_iter();
    let consumers: Vec<(Vec<u8>, value::Times)> = consumers
        .map(|(name, times)| (name.to_vec(), times))
        .collect();
    let index = |name: &[u8]| consumers.binary_search_by_key(&name, |(name, _)| name);
    let pending = stream.pending(name, StreamId::default());
    let pending = pending.filter_map(|entry| {
        Some(value::Pending {
            id: pair(entry.id),
            delivered_ms: entry.at_ms,
            deliveries: entry.deliveries,
            consumer: entry.consumer.map(index).transpose().ok()?,
        })
    });
    let pending = pending.collect();
    value::Group {
        name: name.to_vec(),
        last: pair(group.last),
        read: group.read,
        consumers,
        pending,
    }
}

/// The encoding and the flat value of a serialized value, without fields that had expired at this time. `None` if a
/// hash has no others. `ahead_ms`: as above.
///
/// # Errors
/// Redis's error for an invalid one, or the process cannot spare the memory.
pub fn restored(
    payload: &[u8],
    at_ms: u64,
    ahead_ms: u64,
) -> Result<Option<(Encoding, Vec<u8>)>, &'static str> {
    const FOOTER: &str = "ERR DUMP payload version or checksum are wrong";
    const VALUE: &str = "ERR Bad data format";
    let may_take = |bytes| working::ask(bytes).is_ok();
    let value = read_payload_within(payload, ModuleType::exists, may_take);
    let value = value.map_err(|error| match error {
        PayloadError::Footer => FOOTER,
        PayloadError::Value => VALUE,
        PayloadError::Memory => NO_MEMORY_LEFT,
    })?;
    working::ask(storing_bytes(&value))?;
    if let Some(flat) = large_flat(&value).or_else(|| small_hash(&value, payload.len())) {
        return Ok(Some(flat));
    }
    let mut all = match value {
        Value::String(text) => return Ok(Some((Encoding::Plain, text))),
        Value::Module(module) => return modules::loaded(&module).map(Some).ok_or(VALUE),
        Value::Other(_) => return Err(VALUE),
        value => collection_of(&value, payload.len().min(FLAT_BYTES), at_ms, ahead_ms),
    };
    if all.encoding.has_expiring_fields() && all.is_empty() {
        return Ok(None);
    }
    let view = all.view();
    if all.is_empty() && view.encoding != Encoding::Stream {
        return Err(VALUE);
    }
    if !all.encoding.is_tree() {
        return Ok(Some((all.encoding, all.take_flat())));
    }
    let mut flat = Vec::with_capacity(payload.len());
    let state = view.names.filter(|_| view.encoding == Encoding::Stream);
    view.flatten(0..view.len() + state.map_or(0, stored_len), &mut flat);
    Ok(Some((view.encoding, flat)))
}

/// The further bytes that it takes to store a decoded value: its flat form, its copies for the log, and its trees.
fn storing_bytes(value: &Value) -> usize {
    let kind = match value {
        Value::String(text) => return 2 * text.len(),
        Value::Module(module) => return modules::loading_bytes(module),
        Value::SortedSet(..) => ValueType::SortedSet,
        Value::Set(_) | Value::Hash(_) | Value::ExpiringHash(..) => ValueType::Set,
        _ => ValueType::List,
    };
    // An element has a length in the flat value, instead of its overhead in a payload.
    let count = value.element_count();
    let flat_bytes = value.bytes().saturating_sub(count * (ELEMENT_BYTES - 2));
    working::stored_bytes(kind, count, flat_bytes)
}

/// The encoding and the flat value of a set, hash or sorted set that has too many elements to stay flat. It may repeat
/// names.
fn large_flat(value: &Value) -> Option<(Encoding, Vec<u8>)> {
    let mut flat = Vec::new();
    let kind = match value {
        Value::Set(members) if members.args().len() > INTEGERS_MAX => {
            members
                .args()
                .iter()
                .for_each(|member| records::push(&mut flat, &[member]));
            ValueType::Set
        }
        Value::Hash(words) if words.args().len() > INTEGERS_MAX => {
            push_fields(&mut flat, words.args());
            ValueType::Hash
        }
        Value::SortedSet(members, scores) if scores.len() > INTEGERS_MAX => {
            let scored = members.args().iter().zip(scores);
            scored.for_each(|(member, &score)| push_scored(&mut flat, score, member));
            ValueType::SortedSet
        }
        _ => return None,
    };
    Some((kind.empty().large(), flat))
}

/// The encoding and the value of a hash that stays flat and repeats no field. One sort replaces a search per field.
fn small_hash(value: &Value, capacity: usize) -> Option<(Encoding, Vec<u8>)> {
    let Value::Hash(words) = value else {
        return None;
    };
    let (words, mut hash) = (words.args(), Collection::empty(ValueType::Hash, Vec::new()));
    hash.adjust_encoding(words.len() / 2, words.iter());
    if words.is_empty() || hash.encoding.is_tree() {
        return None;
    }
    let mut digests: Vec<u64> = words.iter().step_by(2).map(XxHash3_64::oneshot).collect();
    digests.sort_unstable();
    digests.is_sorted_by(|one, next| one < next).then(|| {
        let mut flat = Vec::with_capacity(capacity + words.len());
        push_fields(&mut flat, words);
        (hash.encoding, flat)
    })
}

/// Appends fields and their values to a flat hash.
fn push_fields(flat: &mut Vec<u8>, words: Args<'_>) {
    let (mut words, mut len) = (words.iter(), [0; 10]);
    while let (Some(field), Some(value)) = (words.next(), words.next()) {
        let end = write_varint(&mut len, 0, field.len());
        records::push(flat, &[&len[..end], field, value]);
    }
}

fn collection_of(value: &Value, capacity: usize, at_ms: u64, ahead_ms: u64) -> Collection {
    let new = |kind| Collection::empty(kind, Vec::with_capacity(capacity));
    match value {
        Value::List(elements) => {
            let mut list = new(ValueType::List);
            let elements = elements.args();
            elements.iter().for_each(|it| list.insert(usize::MAX, it));
            list
        }
        Value::Set(members) => {
            let mut set = new(ValueType::Set);
            members
                .args()
                .iter()
                .for_each(|member| _ = set.set(member, &[]));
            set
        }
        Value::SortedSet(members, scores) => {
            let mut set = new(ValueType::SortedSet);
            for (member, &score) in members.args().iter().zip(scores) {
                set.set_score(set.find_score(member), member, score);
            }
            set
        }
        Value::Stream(stream) => stream_of(stream, at_ms),
        Value::Hash(fields) => {
            let (mut hash, mut words) = (new(ValueType::Hash), fields.args().iter());
            while let (Some(field), Some(value)) = (words.next(), words.next()) {
                hash.set(field, value);
            }
            hash
        }
        Value::ExpiringHash(fields, times) => {
            let mut hash = Collection::flat(Encoding::HashFlatExpiring, Vec::new());
            let mut words = fields.args().iter();
            for time in times {
                let time = time.map(|time| time.saturating_add(ahead_ms));
                if let (Some(field), Some(value)) = (words.next(), words.next())
                    && time.is_none_or(|time| time > at_ms)
                {
                    hash.set_until(field, value, time);
                }
            }
            hash
        }
        Value::String(_) | Value::Module(_) | Value::Long(_) | Value::Other(_) => {
            unreachable!("it is no collection")
        }
    }
}

fn stream_of(stream: &value::Stream, at_ms: u64) -> Collection {
    let id = |(ms, number)| StreamId { ms, number };
    let mut all = Collection::empty(ValueType::Stream, Vec::new());
    let mut into = StreamMut(&mut all);
    for (entry, fields) in &stream.entries {
        into.add(id(*entry), fields.args().iter());
    }
    into.set_header(Header {
        last: id(stream.last),
        max_deleted: id(stream.max_deleted),
        added: stream.added,
    });
    into.set_producers(&stream.producers, at_ms);
    for group in &stream.groups {
        let mut into = into.group(&group.name);
        into.set_state(Group {
            last: id(group.last),
            read: group.read,
        });
        for (consumer, times) in &group.consumers {
            into.set_consumer(consumer, *times);
        }
        for entry in &group.pending {
            let consumer = entry.consumer.and_then(|at| group.consumers.get(at));
            into.set_pending(Pending {
                id: id(entry.id),
                at_ms: entry.delivered_ms,
                deliveries: entry.deliveries,
                consumer: consumer.map(|(name, _)| name.as_slice()),
            });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::rdb::write::payload;

    #[test]
    fn a_restored_hash_equals_one_whose_fields_were_set_in_turn() {
        for (fields, distinct, width) in [
            (1, 1, 0),
            (10, 9, 3),
            (128, 128, 64),
            (129, 129, 3),
            (129, 128, 3),
            (2, 2, 65),
        ] {
            let mut words = OwnedArgs::default();
            for number in 0..fields {
                words.push((number % distinct).to_string().as_bytes());
                words.push(format!("{number:width$}").as_bytes());
            }
            let value = Value::Hash(words);
            let (hash, mut flat) = (collection_of(&value, 0, 0, 0), Vec::new());
            hash.view().flatten(0..distinct, &mut flat);
            let found = restored(&payload(&value), 0, 0);
            assert_eq!(found, Ok(Some((hash.encoding, flat))), "{fields} fields");
        }
    }
}
