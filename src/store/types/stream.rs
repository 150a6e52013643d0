//! Streams: entries in the order of their ids, and groups of consumers.
//!
//! ```text
//! first tree     id, fields and values as records                            the entries
//! second tree    0, last id, largest deleted id, number of added entries     the stream itself
//!                1, group, last id, number of read entries
//!                2, group, consumer, time of its last command
//!                3, group, id, time of delivery, number of deliveries, consumer     a pending entry
//! ```
//!
//! Names are preceded by their lengths, four bytes; times are Unix milliseconds. Integers are big-endian. How `lag` and
//! the number of read entries are estimated follows Redis (`t_stream.c`).

use std::ops::Range;

use crate::command::op::ValueType;
use crate::command::stream_id::{ID_BYTES, StreamId, Trim};
use crate::store::structures::collection::{Collection, View};
use crate::store::structures::records::{self, Records};
use crate::store::structures::sequence::Items;
use crate::store::structures::tree::Tree;
use crate::store::{Entry, WRONG_TYPE};
use crate::wire::reply::{Reply, ReplyFormat};

const HEADER: u8 = 0;
const GROUP: u8 = 1;
const CONSUMER: u8 = 2;
const PENDING: u8 = 3;
/// Redis deletes whole nodes of this many entries if the length need not be exact.
const NODE_ENTRIES: usize = 100;

/// The key of a record in the second tree.
fn key(kind: u8, names: &[&[u8]]) -> Vec<u8> {
    let mut key = vec![kind];
    for name in names {
        key.extend_from_slice(&(name.len() as u32).to_be_bytes());
        key.extend_from_slice(name);
    }
    key
}

fn number(bytes: &[u8], at: usize) -> u64 {
    let bytes = bytes.get(at..).and_then(<[u8]>::first_chunk);
    bytes.map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn id_at(bytes: &[u8], at: usize) -> StreamId {
    StreamId::from_bytes(bytes.get(at..).unwrap_or_default())
}

/// What a stream remembers besides its entries.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct Header {
    pub(in crate::store) last: StreamId,
    pub(in crate::store) max_deleted: StreamId,
    pub(in crate::store) added: u64,
}

/// A group of consumers.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct Group {
    /// The last id that it has received.
    pub(in crate::store) last: StreamId,
    /// How many entries that are, if it is known.
    pub(in crate::store) read: Option<u64>,
}

/// An entry that a consumer has received and not acknowledged.
#[derive(Clone, Copy)]
pub(in crate::store) struct Pending<'a> {
    pub(in crate::store) id: StreamId,
    pub(in crate::store) delivered_ms: u64,
    pub(in crate::store) deliveries: u64,
    pub(in crate::store) consumer: &'a [u8],
}

/// A stream in the store.
#[derive(Clone, Copy)]
pub(in crate::store) struct Stream<'a> {
    pub(in crate::store) entries: Items<'a>,
    state: &'a Tree,
}

impl<'a> Stream<'a> {
    /// `None` if the view is of another type.
    pub(in crate::store) fn of(view: View<'a>) -> Option<Stream<'a>> {
        Some(Stream {
            entries: view.items,
            state: view.names?,
        })
    }

    /// The position and the value of a record in the second tree, or the position at which it would be inserted.
    fn find(self, key: &[u8]) -> Result<(usize, &'a [u8]), usize> {
        let (at, found) = self.state.seek(None, &|record| record < key);
        match found.and_then(|record| record.strip_prefix(key)) {
            Some(value) => Ok((at, value)),
            None => Err(at),
        }
    }

    /// The records whose keys begin with `prefix`, without it, and the position of the first one.
    fn state_of(self, prefix: &[u8]) -> (usize, Vec<&'a [u8]>) {
        let (begin, _) = self.state.seek(None, &|record| record < prefix);
        let all = Items::Tree(self.state).iter(begin..self.state.len());
        (
            begin,
            all.map_while(|record| record.strip_prefix(prefix))
                .collect(),
        )
    }

    pub(in crate::store) fn header(self) -> Header {
        let first = Items::Tree(self.state).get(0);
        let value = first.and_then(|record| record.strip_prefix(&[HEADER]));
        let value = value.unwrap_or_default();
        Header {
            last: id_at(value, 0),
            max_deleted: id_at(value, ID_BYTES),
            added: number(value, 2 * ID_BYTES),
        }
    }

    pub(in crate::store) fn group(self, name: &[u8]) -> Option<Group> {
        let (_, value) = self.find(&key(GROUP, &[name])).ok()?;
        Some(read_group(value))
    }

    /// The groups in the order of their names.
    pub(in crate::store) fn groups(self) -> impl Iterator<Item = (&'a [u8], Group)> {
        let (_, all) = self.state_of(&[GROUP]);
        let mut all: Vec<_> = all.into_iter().map(split_name).collect();
        all.sort_unstable();
        all.into_iter()
            .map(|(name, value)| (name, read_group(value)))
    }

    /// The consumers of a group in the order of their names, with the times of their last commands.
    pub(in crate::store) fn consumers(self, group: &[u8]) -> impl Iterator<Item = (&'a [u8], u64)> {
        let (_, all) = self.state_of(&key(CONSUMER, &[group]));
        let mut all: Vec<_> = all.into_iter().map(split_name).collect();
        all.sort_unstable();
        all.into_iter()
            .map(|(name, value)| (name, number(value, 0)))
    }

    pub(in crate::store) fn has_consumer(self, group: &[u8], name: &[u8]) -> bool {
        self.find(&key(CONSUMER, &[group, name])).is_ok()
    }

    /// The pending entries of a group from an id on.
    pub(in crate::store) fn pending(
        self,
        group: &[u8],
        first: StreamId,
    ) -> impl Iterator<Item = Pending<'a>> {
        let prefix = key(PENDING, &[group]);
        let from = [&prefix[..], &first.to_bytes()].concat();
        let (begin, _) = self.state.seek(None, &|record| record < &from[..]);
        let all = Items::Tree(self.state).iter(begin..self.state.len());
        all.map_while(move |record| record.strip_prefix(&prefix[..]).map(read_pending))
    }

    fn pending_one(self, group: &[u8], id: StreamId) -> Option<Pending<'a>> {
        self.pending(group, id)
            .next()
            .filter(|pending| pending.id == id)
    }

    /// The positions of the entries between two ids, both included.
    pub(in crate::store) fn positions(self, first: StreamId, last: StreamId) -> Range<usize> {
        let (begin, end) = (
            self.position(first),
            last.next().map(|next| self.position(next)),
        );
        let end = end.unwrap_or_else(|| self.entries.len());
        begin..end.max(begin)
    }

    /// Number of entries before an id.
    fn position(self, id: StreamId) -> usize {
        let bytes = id.to_bytes();
        self.entries
            .seek(Some(id.ms), &|record| record[..ID_BYTES] < bytes[..])
            .0
    }

    /// The fields and values of an entry.
    pub(in crate::store) fn entry(self, id: StreamId) -> Option<&'a [u8]> {
        let record = self.entries.get(self.position(id))?;
        (id_at(record, 0) == id).then(|| &record[ID_BYTES..])
    }

    /// The entries at these positions, with their fields and values.
    pub(in crate::store) fn entries_at(
        self,
        positions: Range<usize>,
    ) -> impl Iterator<Item = (StreamId, Records<'a>)> {
        let all = self.entries.iter(positions);
        all.map(|record| (id_at(record, 0), Records(&record[ID_BYTES..])))
    }

    pub(in crate::store) fn first_id(self) -> Option<StreamId> {
        self.entries.get(0).map(|record| id_at(record, 0))
    }

    /// Whether an entry after this id may have been deleted.
    fn has_gaps_after(self, header: Header, id: StreamId) -> bool {
        let is_within = |first| first <= header.max_deleted && id <= header.max_deleted;
        header.max_deleted != StreamId::default() && self.first_id().is_some_and(is_within)
    }

    /// How many entries were ever added up to an id, if it can be known.
    fn count_up_to(self, header: Header, id: StreamId) -> Option<u64> {
        let len = self.entries.len() as u64;
        if header.added == 0 {
            return Some(0);
        }
        if len == 0 && id < header.last || id == header.last {
            return Some(header.added);
        }
        let first = self.first_id()?;
        let has_no_gaps = header.max_deleted == StreamId::default() || header.max_deleted < first;
        match id.cmp(&first) {
            _ if id > header.last || !has_no_gaps => None,
            std::cmp::Ordering::Less => Some(header.added - len),
            std::cmp::Ordering::Equal => Some(header.added - len + 1),
            std::cmp::Ordering::Greater => None,
        }
    }

    /// How many entries a group has not received yet, if it can be known.
    pub(in crate::store) fn lag(self, group: Group) -> Option<i64> {
        let header = self.header();
        match group.read {
            _ if header.added == 0 => Some(0),
            Some(read) if !self.has_gaps_after(header, group.last) => {
                Some(header.added as i64 - read as i64)
            }
            _ => self
                .count_up_to(header, group.last)
                .map(|read| (header.added - read) as i64),
        }
    }
}

fn split_name(record: &[u8]) -> (&[u8], &[u8]) {
    let (len, rest) = record.split_at(4.min(record.len()));
    let len = len.first_chunk().map_or(0, |len| u32::from_be_bytes(*len));
    rest.split_at(rest.len().min(len as usize))
}

fn read_group(value: &[u8]) -> Group {
    Group {
        last: id_at(value, 0),
        read: Some(number(value, ID_BYTES)).filter(|&read| read != u64::MAX),
    }
}

fn read_pending(record: &[u8]) -> Pending<'_> {
    Pending {
        id: id_at(record, 0),
        delivered_ms: number(record, ID_BYTES),
        deliveries: number(record, ID_BYTES + 8),
        consumer: record.get(ID_BYTES + 16..).unwrap_or_default(),
    }
}

/// Writes an id.
pub(in crate::store) fn put_id(id: StreamId, reply: &mut Reply<'_>) {
    let (mut ms, mut number) = (itoa::Buffer::new(), itoa::Buffer::new());
    let parts = [ms.format(id.ms), "-", number.format(id.number)];
    reply.bulk(parts.concat().as_bytes());
}

/// Writes an entry: its id, its fields and values.
pub(in crate::store) fn put_entry(id: StreamId, fields: Option<&[u8]>, reply: &mut Reply<'_>) {
    reply.array(2);
    put_id(id, reply);
    let Some(fields) = fields else {
        return reply.nil_array();
    };
    reply.array(Records(fields).count());
    Records(fields).for_each(|field| reply.bulk(field));
}

/// Writes the entries at these positions.
pub(in crate::store) fn put_entries(
    entries: Items<'_>,
    positions: Range<usize>,
    is_reversed: bool,
    reply: &mut Reply<'_>,
) {
    reply.array(positions.len());
    let mut put = |record: &[u8]| put_entry(id_at(record, 0), Some(&record[ID_BYTES..]), reply);
    match is_reversed {
        true => entries.iter_back(positions).for_each(&mut put),
        false => entries.iter(positions).for_each(&mut put),
    }
}

/// A stream that is being changed.
pub(in crate::store) struct StreamMut<'c>(pub(in crate::store) &'c mut Collection);

impl StreamMut<'_> {
    pub(in crate::store) fn view(&self) -> Stream<'_> {
        let view = self.0.view();
        Stream::of(view).expect("the type was checked")
    }

    fn put(&mut self, key: &[u8], value: &[&[u8]]) {
        self.0.is_changed = true;
        let found = self.view().find(key).map(|(at, _)| at);
        let value = value.concat();
        let record = [key, &value];
        match found {
            Ok(at) => self.0.names.replace(at, &record),
            Err(at) => self.0.names.insert(at, &record),
        }
    }

    fn delete(&mut self, key: &[u8]) -> bool {
        let found = self.view().find(key).map(|(at, _)| at);
        if let Ok(at) = found {
            self.0.is_changed = true;
            self.0.names.remove(at..at + 1);
        }
        found.is_ok()
    }

    pub(in crate::store) fn set_header(&mut self, header: Header) {
        self.0.is_changed = true;
        let ids = [header.last.to_bytes(), header.max_deleted.to_bytes()];
        let record: [&[u8]; 4] = [&[HEADER], &ids[0], &ids[1], &header.added.to_be_bytes()];
        // It is the first record.
        let first = Items::Tree(&self.0.names).get(0);
        match first.is_some_and(|first| first.starts_with(&[HEADER])) {
            true => self.0.names.replace(0, &record),
            false => self.0.names.insert(0, &record),
        }
    }

    pub(in crate::store) fn set_group(&mut self, name: &[u8], group: Group) {
        let read = group.read.unwrap_or(u64::MAX).to_be_bytes();
        self.put(&key(GROUP, &[name]), &[&group.last.to_bytes(), &read]);
    }

    /// Adds an entry after the last one.
    pub(in crate::store) fn add<'f>(
        &mut self,
        id: StreamId,
        fields: impl Iterator<Item = &'f [u8]>,
    ) {
        let mut flat = Vec::new();
        fields.for_each(|field| records::push(&mut flat, &[field]));
        self.0.is_changed = true;
        self.0.items.insert(usize::MAX, &[&id.to_bytes(), &flat]);
        let header = self.view().header();
        self.set_header(Header {
            last: id,
            added: header.added + 1,
            ..header
        });
    }

    /// Removes the oldest entries. Returns their number.
    pub(in crate::store) fn trim(&mut self, trim: Trim) -> usize {
        let stream = self.view();
        let len = stream.entries.len();
        let (count, is_approximate) = match trim {
            Trim::None => return 0,
            Trim::MaxLen {
                len: kept,
                is_approximate,
            } => (
                len.saturating_sub(usize::try_from(kept).unwrap_or(len)),
                is_approximate,
            ),
            Trim::MinId { id, is_approximate } => (stream.position(id), is_approximate),
        };
        let count = match is_approximate && count < len {
            true => count / NODE_ENTRIES * NODE_ENTRIES,
            false => count,
        };
        self.0.remove(0..count);
        count
    }

    pub(in crate::store) fn remove(&mut self, ids: &[StreamId]) -> usize {
        let (mut removed, mut header) = (0, self.view().header());
        for &id in ids {
            let stream = self.view();
            if stream.entry(id).is_some() {
                let at = stream.position(id);
                self.0.remove(at..at + 1);
                header.max_deleted = header.max_deleted.max(id);
                removed += 1;
            }
        }
        if removed > 0 {
            self.set_header(header);
        }
        removed
    }

    /// Deletes all records of a kind that belong to these names.
    fn delete_all(&mut self, kind: u8, names: &[&[u8]]) -> usize {
        let (begin, all) = self.view().state_of(&key(kind, names));
        let count = all.len();
        if count > 0 {
            self.0.is_changed = true;
            self.0.names.remove(begin..begin + count);
        }
        count
    }

    pub(in crate::store) fn delete_group(&mut self, name: &[u8]) -> bool {
        self.delete_all(CONSUMER, &[name]);
        self.delete_all(PENDING, &[name]);
        self.delete(&key(GROUP, &[name]))
    }

    /// Notes a command of a consumer. Returns whether it is new.
    pub(in crate::store) fn touch_consumer(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        now_ms: u64,
    ) -> bool {
        let key = key(CONSUMER, &[group, consumer]);
        let is_new = self.view().find(&key).is_err();
        self.put(&key, &[&now_ms.to_be_bytes()]);
        is_new
    }

    /// Deletes a consumer. Returns the number of its pending entries, which are deleted as well.
    pub(in crate::store) fn delete_consumer(&mut self, group: &[u8], consumer: &[u8]) -> usize {
        let all = self.view().pending(group, StreamId::default());
        let own = all.filter(|pending| pending.consumer == consumer);
        let own: Vec<StreamId> = own.map(|pending| pending.id).collect();
        for &id in &own {
            self.acknowledge(group, id);
        }
        self.delete(&key(CONSUMER, &[group, consumer]));
        own.len()
    }

    /// Deletes a pending entry. Returns whether there was one.
    pub(in crate::store) fn acknowledge(&mut self, group: &[u8], id: StreamId) -> bool {
        let key = [&key(PENDING, &[group])[..], &id.to_bytes()].concat();
        let Ok((at, _)) = self.view().find(&key) else {
            return false;
        };
        self.0.is_changed = true;
        self.0.names.remove(at..at + 1);
        true
    }

    /// Gives an entry to a consumer.
    pub(in crate::store) fn deliver(&mut self, group: &[u8], pending: Pending<'_>) {
        let key = [&key(PENDING, &[group])[..], &pending.id.to_bytes()].concat();
        // The consumer is part of the record, but not of its key.
        let Pending {
            delivered_ms,
            deliveries,
            consumer,
            ..
        } = pending;
        let times = [delivered_ms.to_be_bytes(), deliveries.to_be_bytes()];
        self.put(&key, &[&times[0], &times[1], consumer]);
    }

    /// Gives new entries to a consumer. Returns their positions.
    pub(in crate::store) fn read_new(
        &mut self,
        name: &[u8],
        consumer: &[u8],
        count: usize,
        is_acknowledged: bool,
        now_ms: u64,
    ) -> Range<usize> {
        let stream = self.view();
        let (header, mut group) = (stream.header(), stream.group(name).unwrap_or_default());
        let begin = group
            .last
            .next()
            .map_or(stream.entries.len(), |next| stream.position(next));
        let end = stream.entries.len().min(begin.saturating_add(count));
        let ids: Vec<StreamId> = stream
            .entries
            .iter(begin..end)
            .map(|entry| id_at(entry, 0))
            .collect();
        for &id in &ids {
            let stream = self.view();
            group.read = match group.read {
                Some(read) if !stream.has_gaps_after(header, id) => Some(read + 1),
                _ => stream.count_up_to(header, id),
            };
            group.last = id;
            if !is_acknowledged {
                let pending = Pending {
                    id,
                    delivered_ms: now_ms,
                    deliveries: 1,
                    consumer,
                };
                self.deliver(name, pending);
            }
        }
        if !ids.is_empty() {
            self.set_group(name, group);
        }
        begin..end
    }

    /// The pending entry with this id.
    pub(in crate::store) fn pending(
        &self,
        group: &[u8],
        id: StreamId,
    ) -> Option<(u64, u64, Vec<u8>)> {
        let pending = self.view().pending_one(group, id)?;
        Some((
            pending.delivered_ms,
            pending.deliveries,
            pending.consumer.to_vec(),
        ))
    }
}

fn stream_of(entry: Entry<'_>) -> Result<Stream<'_>, &'static str> {
    let view = View::of(entry);
    let is_stream = entry.encoding.value_type() == ValueType::Stream;
    Stream::of(view).filter(|_| is_stream).ok_or(WRONG_TYPE)
}

/// The last id of a stream.
///
/// # Errors
/// The entry has another type.
pub fn last_id(entry: Entry<'_>) -> Result<StreamId, &'static str> {
    stream_of(entry).map(|stream| stream.header().last)
}

/// Whether a stream has entries after an id. True as well if the entry has another type: the command returns an error.
pub fn has_news(entry: Entry<'_>, after: StreamId) -> bool {
    count_after(entry, after) > 0
}

/// Number of entries that a group has not received, `usize::MAX` if the command returns an error: there is no such
/// group, or the entry has another type.
pub fn count_undelivered(entry: Entry<'_>, group: &[u8]) -> usize {
    let group = stream_of(entry).ok().and_then(|stream| stream.group(group));
    group.map_or(usize::MAX, |group| count_after(entry, group.last))
}

fn count_after(entry: Entry<'_>, after: StreamId) -> usize {
    let Ok(stream) = stream_of(entry) else {
        return usize::MAX;
    };
    after
        .next()
        .map_or(0, |next| stream.positions(next, StreamId::MAX).len())
}

/// Whether a stream has a group.
///
/// # Errors
/// The entry has another type.
pub fn has_group(entry: Entry<'_>, group: &[u8]) -> Result<bool, &'static str> {
    stream_of(entry).map(|stream| stream.group(group).is_some())
}

/// Writes the entries after an id, at most `count`.
fn put_after(entry: Entry<'_>, after: StreamId, count: usize, reply: &mut Reply<'_>) {
    let Ok(stream) = stream_of(entry) else {
        return reply.error(WRONG_TYPE);
    };
    let positions = after
        .next()
        .map_or(0..0, |next| stream.positions(next, StreamId::MAX));
    let end = positions.end.min(positions.start.saturating_add(count));
    put_entries(stream.entries, positions.start..end, false, reply);
}

/// Replies to XREAD: the entries of each stream after an id, or after the last one for `None`.
pub fn read(
    streams: &[(&[u8], Option<Entry<'_>>)],
    after: &[Option<StreamId>],
    count: usize,
    reply: &mut Reply<'_>,
) {
    let is_other = |entry: &Entry<'_>| entry.encoding.value_type() != ValueType::Stream;
    if streams
        .iter()
        .any(|(_, entry)| entry.as_ref().is_some_and(is_other))
    {
        return reply.error(WRONG_TYPE);
    }
    let with_news = streams
        .iter()
        .zip(after)
        .filter_map(|((key, entry), after)| {
            let (entry, after) = ((*entry)?, (*after)?);
            has_news(entry, after).then_some((*key, entry, after))
        });
    let with_news: Vec<_> = with_news.collect();
    if with_news.is_empty() {
        return reply.nil_array();
    }
    begin_streams(with_news.len(), reply);
    for (key, entry, after) in with_news {
        if reply.format() == ReplyFormat::Resp2 {
            reply.array(2);
        }
        reply.bulk(key);
        put_after(entry, after, count, reply);
    }
}

/// Begins the reply of XREAD and XREADGROUP: a map, except in RESP2.
pub fn begin_streams(count: usize, reply: &mut Reply<'_>) {
    match reply.format() {
        ReplyFormat::Resp2 => reply.array(count),
        _ => reply.map(count),
    }
}
