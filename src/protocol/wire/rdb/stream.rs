//! Streams in a dump.
//!
//! ```text
//! stream     nodes, number of entries, last id, [first id, largest deleted id, entries ever added], groups,
//!            [seconds, messages per producer, producers, added messages, duplicates]
//! producer   name, messages: name, id
//! node       id (16, big-endian), listpack
//! listpack   count, deleted, number of fields, fields …, 0, entries
//! entry      options, difference of the milliseconds and of the sequence to the node's id,
//!            [number of fields], fields and values, or only the values of the node's fields; number of words
//! group      name, last id, [entries read], pending: id (16), time (8), deliveries
//!            consumers: name, last time (8), [last success (8)], ids of its pending entries (16)
//!            [ids of pending entries without a consumer (16)]
//! ```
//!
//! What stands in brackets is absent in older formats. Source: `t_stream.c` and `rdb.c` of Redis 7.0, as described in
//! their comments.

use std::borrow::Cow;
use std::io::Read;
use std::ops::RangeInclusive;

use super::error::RdbError;
use super::input::{DECODED_RATIO_MAX, Input};
use super::output::{length, string};
use super::packed::{self, TrailingLength, to_listpack};
use super::value::{Group, Id, Message, Pending, Producers, Stream, Times};
use crate::wire::number::parse_i64;
use crate::wire::request::{Args, OwnedArgs};

/// The first format with the largest deleted id and counts of entries.
const WITH_COUNTS: u8 = 19;
/// The format that is written, unless a stream needs [`WITH_RELEASED`].
pub(super) const STREAM: u8 = WITH_COUNTS;
/// The first format with two times of each consumer.
pub(super) const WITH_TWO_TIMES: u8 = 21;
/// The first format with the ids of producers.
const WITH_PRODUCERS: u8 = 26;
/// The first format with pending entries that have no consumer (`XNACK`).
pub(super) const WITH_RELEASED: u8 = 27;
/// The consumer of a pending entry while the consumers are read.
const UNASSIGNED: Option<usize> = Some(usize::MAX);
/// The values that XCFGSET accepts.
const DURATION_SECONDS: RangeInclusive<u64> = 1..=86_400;
const MESSAGES_MAX: RangeInclusive<u64> = 1..=10_000;
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;
/// Redis's `stream-node-max-entries` and `stream-node-max-bytes`.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;
/// The longest stream that is read, in addition to twice the bytes of its nodes.
const STREAM_BYTES_MAX: usize = 1 << 30;

fn id<R: Read>(input: &mut Input<R>) -> Result<Id, RdbError> {
    Ok((input.length()?, input.length()?))
}

fn raw_id<R: Read>(input: &mut Input<R>) -> Result<Id, RdbError> {
    let (ms, seq) = (input.array()?, input.array()?);
    Ok((u64::from_be_bytes(ms), u64::from_be_bytes(seq)))
}

/// Reads a stream of one of the formats.
pub(super) fn read<R: Read>(kind: u8, input: &mut Input<R>) -> Result<Stream, RdbError> {
    let (mut stream, mut bytes_left) = (Stream::default(), STREAM_BYTES_MAX);
    for _ in 0..input.length()? {
        let (first, node) = (input.string()?, input.string()?);
        bytes_left = bytes_left.saturating_add(2 * node.len());
        input.reserve(
            2 * node.len() + 2 * DECODED_RATIO_MAX * packed::listpack_entries_max(&node),
        )?;
        // A few bytes can repeat a long field many times.
        let mut admit = |bytes: usize| {
            bytes_left = bytes_left.checked_sub(bytes)?;
            input.reserve(bytes).ok()
        };
        node_entries(&first, &node, &mut admit, &mut stream.entries)
            .ok_or_else(|| input.error("a node of a stream is invalid"))?;
    }
    // Versions of Redis have miscounted the length. The nodes are right.
    input.length()?;
    let count = stream.entries.len() as u64;
    stream.last = id(input)?;
    stream.added = count;
    if kind >= WITH_COUNTS {
        id(input)?;
        stream.max_deleted = id(input)?;
        stream.added = input.length()?.min(i64::MAX as u64).max(count);
    }
    for _ in 0..input.length()? {
        stream.groups.push(group(kind, input)?);
    }
    if kind >= WITH_PRODUCERS {
        stream.producers = producers(input)?;
    }
    let is_sorted = stream.entries.is_sorted_by(|(a, _), (b, _)| a < b);
    let is_last = stream
        .entries
        .last()
        .is_none_or(|(id, _)| *id <= stream.last);
    match is_sorted && is_last {
        true => Ok(stream),
        false => Err(input.error("the entries of a stream are invalid")),
    }
}

fn producers<R: Read>(input: &mut Input<R>) -> Result<Producers, RdbError> {
    let (duration_seconds, messages_max) = (input.length()?, input.length()?);
    if !DURATION_SECONDS.contains(&duration_seconds) || !MESSAGES_MAX.contains(&messages_max) {
        return Err(input.error("the limits for the producers of a stream are invalid"));
    }
    let (mut messages, mut bytes_left) = (Vec::new(), STREAM_BYTES_MAX);
    for _ in 0..input.length()? {
        let producer = input.string()?;
        for _ in 0..input.length()? {
            // A few bytes can repeat a long name many times.
            bytes_left = (bytes_left.checked_sub(producer.len()))
                .ok_or_else(|| input.error("the producers of a stream are too long"))?;
            input.reserve(producer.len())?;
            messages.push(Message {
                producer: producer.clone(),
                name: input.string()?,
                id: id(input)?,
            });
        }
    }
    Ok(Producers {
        duration_seconds,
        messages_max,
        messages,
        added: input.length()?.min(i64::MAX as u64),
        duplicates: input.length()?.min(i64::MAX as u64),
    })
}

/// Appends the entries of a node, as long as `admit` accepts the bytes of their fields and values.
fn node_entries(
    first: &[u8],
    node: &[u8],
    admit: &mut dyn FnMut(usize) -> Option<()>,
    entries: &mut Vec<(Id, OwnedArgs)>,
) -> Option<()> {
    let mut words = OwnedArgs::default();
    packed::listpack(node, &mut words)?;
    let (ms, seq) = first.split_first_chunk()?;
    let (ms, seq) = (
        u64::from_be_bytes(*ms),
        u64::from_be_bytes(*seq.first_chunk()?),
    );
    let words = words.args();
    let number = |at| words.get(at).and_then(parse_i64);
    let count = |at| number(at).and_then(|count| usize::try_from(count).ok());
    let field_count = count(2)?;
    let fields = words.skip(3).take(field_count);
    let mut at = 3usize.checked_add(field_count)?.checked_add(1)?;
    while at < words.len() {
        let (options, differences) = (number(at)?, (number(at + 1)?, number(at + 2)?));
        at += 3;
        let is_same = options & SAME_FIELDS != 0;
        let pair_count = if is_same { field_count } else { count(at)? };
        at += usize::from(!is_same);
        let length = if is_same {
            pair_count
        } else {
            pair_count.checked_mul(2)?
        };
        let values = words.skip(at).take(length);
        at = at.checked_add(length)?.checked_add(1)?;
        if at > words.len() || fields.len() < field_count {
            return None;
        }
        if options & DELETED == 0 {
            let bytes = |words: Args<'_>| words.iter().map(<[u8]>::len).sum::<usize>();
            admit(bytes(values) + bytes(fields) * usize::from(is_same))?;
            let id = (
                ms.wrapping_add_signed(differences.0),
                seq.wrapping_add_signed(differences.1),
            );
            entries.push((id, entry(fields, values, is_same)));
        }
    }
    Some(())
}

fn entry(fields: Args<'_>, values: Args<'_>, is_same: bool) -> OwnedArgs {
    if !is_same {
        return OwnedArgs::copy(values);
    }
    let mut all = OwnedArgs::default();
    for (field, value) in fields.iter().zip(values.iter()) {
        all.push(field);
        all.push(value);
    }
    all
}

fn group<R: Read>(kind: u8, input: &mut Input<R>) -> Result<Group, RdbError> {
    let (name, last) = (input.string()?, id(input)?);
    let read = match kind >= WITH_COUNTS {
        true => Some(input.length()?).filter(|&read| read != u64::MAX),
        false => None,
    };
    let mut pending = Vec::new();
    for _ in 0..input.length()? {
        pending.push(Pending {
            id: raw_id(input)?,
            delivered_ms: u64::from_le_bytes(input.array()?),
            deliveries: input.length()?,
            consumer: UNASSIGNED,
        });
    }
    pending.sort_by_key(|entry| entry.id);
    let mut consumers = Vec::new();
    for index in 0..input.length()? {
        let name = input.string()?;
        let mut times = Times::single(u64::from_le_bytes(input.array()?));
        if kind >= WITH_TWO_TIMES {
            times.active_ms = Some(u64::from_le_bytes(input.array()?)).filter(|&ms| ms != u64::MAX);
        }
        consumers.push((name, times));
        own_entries(&mut pending, input, |entry| {
            entry.consumer = Some(index as usize);
        })?;
    }
    if kind >= WITH_RELEASED {
        let mut ranks = 0..;
        own_entries(&mut pending, input, |entry| {
            (entry.consumer, entry.delivered_ms) = (None, ranks.next().unwrap_or_default());
        })?;
    }
    match pending.iter().all(|entry| entry.consumer != UNASSIGNED) {
        true => Ok(Group {
            name,
            last,
            read,
            consumers,
            pending,
        }),
        false => Err(input.error("a pending entry has no consumer")),
    }
}

/// Reads ids of pending entries, and passes each of these to `assign`.
fn own_entries<R: Read>(
    pending: &mut [Pending],
    input: &mut Input<R>,
    mut assign: impl FnMut(&mut Pending),
) -> Result<(), RdbError> {
    for _ in 0..input.length()? {
        let id = raw_id(input)?;
        match pending.binary_search_by_key(&id, |entry| entry.id) {
            Ok(at) => assign(&mut pending[at]),
            Err(_) => return Err(input.error("a consumer has an unknown entry")),
        }
    }
    Ok(())
}

fn put_id(id: Id, out: &mut Vec<u8>) {
    length(id.0, out);
    length(id.1, out);
}

fn put_raw_id(id: Id, out: &mut Vec<u8>) {
    out.extend(id.0.to_be_bytes());
    out.extend(id.1.to_be_bytes());
}

/// The words of the entries of a node. The node has no fields of its own, so that each entry names its fields.
fn node(entries: &[(Id, OwnedArgs)]) -> OwnedArgs {
    let mut words = OwnedArgs::default();
    let number = |words: &mut OwnedArgs, number: u64| words.push(number.to_string().as_bytes());
    for value in [entries.len() as u64, 0, 0, 0] {
        number(&mut words, value);
    }
    let first = entries.first().map_or((0, 0), |(id, _)| *id);
    for (id, fields) in entries {
        number(&mut words, 0);
        for (own, first) in [(id.0, first.0), (id.1, first.1)] {
            let difference = own.wrapping_sub(first) as i64;
            words.push(difference.to_string().as_bytes());
        }
        let fields = fields.args();
        number(&mut words, fields.len() as u64 / 2);
        fields.iter().for_each(|word| words.push(word));
        number(&mut words, fields.len() as u64 + 4);
    }
    words
}

/// Appends a stream in the format `kind`, without the state that this cannot hold.
pub(super) fn write(kind: u8, stream: &Stream, form: TrailingLength, out: &mut Vec<u8>) {
    let (mut nodes, mut bytes, mut begin) = (Vec::new(), 0, 0);
    for (at, (_, fields)) in stream.entries.iter().enumerate() {
        if at - begin >= NODE_ENTRIES || bytes > NODE_BYTES {
            nodes.push(&stream.entries[begin..at]);
            (begin, bytes) = (at, 0);
        }
        bytes += fields.args().iter().map(<[u8]>::len).sum::<usize>();
    }
    nodes.extend(Some(&stream.entries[begin..]).filter(|last| !last.is_empty()));
    length(nodes.len() as u64, out);
    nodes.into_iter().for_each(|it| write_node(it, form, out));
    let first = stream.entries.first().map_or((0, 0), |(id, _)| *id);
    write_state(kind, stream, stream.entries.len(), first, out);
}

/// The entries of each node, in a stream whose entries have so many bytes on average.
pub(super) fn entries_per_node(entry_bytes: usize) -> usize {
    (NODE_BYTES / entry_bytes.max(1)).clamp(1, NODE_ENTRIES)
}

/// Appends a node with at least one entry.
pub(super) fn write_node(entries: &[(Id, OwnedArgs)], form: TrailingLength, out: &mut Vec<u8>) {
    let mut first = Vec::new();
    put_raw_id(entries[0].0, &mut first);
    string(&first, out);
    string(&to_listpack(node(entries).args(), form), out);
}

/// Appends what follows the nodes, which have `len` entries from the id `first` on.
pub(super) fn write_state(kind: u8, stream: &Stream, len: usize, first: Id, out: &mut Vec<u8>) {
    length(len as u64, out);
    put_id(stream.last, out);
    put_id(first, out);
    put_id(stream.max_deleted, out);
    length(stream.added, out);
    length(stream.groups.len() as u64, out);
    for group in &stream.groups {
        let mut group = Cow::Borrowed(group);
        if kind < WITH_RELEASED && group.pending.iter().any(|it| it.consumer.is_none()) {
            group.to_mut().assign_released();
        }
        write_group(kind, &group, out);
    }
    if kind >= WITH_PRODUCERS {
        write_producers(&stream.producers, out);
    }
}

fn write_group(kind: u8, group: &Group, out: &mut Vec<u8>) {
    string(&group.name, out);
    put_id(group.last, out);
    length(group.read.unwrap_or(u64::MAX), out);
    length(group.pending.len() as u64, out);
    let (mut owned, mut released) = (vec![Vec::new(); group.consumers.len()], Vec::new());
    for entry in &group.pending {
        put_raw_id(entry.id, out);
        out.extend(
            entry
                .consumer
                .map_or(0, |_| entry.delivered_ms)
                .to_le_bytes(),
        );
        length(entry.deliveries, out);
        match entry.consumer {
            Some(index) => owned[index].push(entry.id),
            None => released.push((entry.delivered_ms, entry.id)),
        }
    }
    length(group.consumers.len() as u64, out);
    for ((name, times), own) in group.consumers.iter().zip(owned) {
        string(name, out);
        out.extend(times.seen_ms.to_le_bytes());
        if kind >= WITH_TWO_TIMES {
            out.extend(times.active_ms.unwrap_or(u64::MAX).to_le_bytes());
        }
        length(own.len() as u64, out);
        own.into_iter().for_each(|id| put_raw_id(id, out));
    }
    if kind >= WITH_RELEASED {
        released.sort_unstable();
        length(released.len() as u64, out);
        released.into_iter().for_each(|(_, id)| put_raw_id(id, out));
    }
}

fn write_producers(producers: &Producers, out: &mut Vec<u8>) {
    length(producers.duration_seconds, out);
    length(producers.messages_max, out);
    let by_producer = || producers.messages.chunk_by(|a, b| a.producer == b.producer);
    length(by_producer().count() as u64, out);
    for messages in by_producer() {
        string(&messages[0].producer, out);
        length(messages.len() as u64, out);
        for message in messages {
            string(&message.name, out);
            put_id(message.id, out);
        }
    }
    length(producers.added, out);
    length(producers.duplicates, out);
}
