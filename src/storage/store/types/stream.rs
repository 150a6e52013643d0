//! Streams: entries in the order of their ids, and the records that describe the stream.
//!
//! ```text
//! first tree     id, fields and values as records                                     the entries
//! second tree    00, last id, largest deleted id, number of added entries             the stream itself
//!                01, group, last id, number of read entries
//!                02, group, consumer, time of its last command, [of its last delivery]
//!                03, group, id, time of delivery, number of deliveries, consumer      a pending entry
//!                04, duration, messages per producer, added messages, duplicates      idempotent XADD
//!                05, producer, message, id
//! indexes        f0, group, consumer, id                                              of 03
//!                f1, group, [time of delivery, id]                                    of 03, after the first CLAIM
//!                f2, producer, id, message                                            of 05
//!                f3, id, producer, message                                            of 05
//! ```
//!
//! Names are preceded by their lengths, four bytes; times are Unix milliseconds. Integers are big-endian. The indexes
//! are at the end of the second tree, in memory only: they are in no snapshot, log or digest, and are built on loading.
//!
//! `stream_groups` has the methods on consumer groups, `stream_producers` those on idempotent producers.

use std::ops::Range;

use crate::command::op::ValueType;
use crate::command::stream_id::{ID_BYTES, ReadFrom, StreamId};
use crate::store::cold::chunk::Chunk;
use crate::store::structures::collection::{Collection, View};
use crate::store::structures::cursor::Cursor;
use crate::store::structures::large::{Large, STREAM_INDEXES};
use crate::store::structures::records::{self, Records};
use crate::store::structures::sequence::Items;
use crate::store::structures::tree::Tree;
use crate::store::visit::Visit;
use crate::store::{Entry, WRONG_TYPE};
use crate::wire::reply::{Reply, ReplyFormat};

const HEADER: u8 = 0;
pub(super) const GROUP: u8 = 1;
pub(super) const CONSUMER: u8 = 2;
pub(super) const PENDING: u8 = 3;
pub(super) const IDEMPOTENCY: u8 = 4;
pub(super) const MESSAGE: u8 = 5;
pub(super) const PENDING_BY_CONSUMER: u8 = STREAM_INDEXES;
pub(super) const PENDING_BY_TIME: u8 = STREAM_INDEXES + 1;
pub(super) const MESSAGE_BY_PRODUCER: u8 = STREAM_INDEXES + 2;
pub(super) const MESSAGE_BY_ID: u8 = STREAM_INDEXES + 3;

/// The entries in a node of Redis's streams. Approximate trimming removes whole nodes.
pub(super) const NODE_ENTRIES: usize = 100;
pub(super) const NO_KEY: &str = "ERR no such key";

/// The key of a record in the second tree.
pub(super) fn key(kind: u8, names: &[&[u8]]) -> Vec<u8> {
    let bytes: usize = names.iter().map(|name| 4 + name.len()).sum();
    let mut key = Vec::with_capacity(1 + bytes + 8 + ID_BYTES);
    key.push(kind);
    push_names(&mut key, names);
    key
}

/// Appends names to a key.
#[inline]
pub(super) fn push_names(key: &mut Vec<u8>, names: &[&[u8]]) {
    for name in names {
        key.extend_from_slice(&(name.len() as u32).to_be_bytes());
        key.extend_from_slice(name);
    }
}

/// The key of a record with an id after the names.
pub(super) fn key_with_id(kind: u8, names: &[&[u8]], id: StreamId) -> Vec<u8> {
    let mut key = key(kind, names);
    key.extend_from_slice(&id.to_bytes());
    key
}

/// The first eight bytes of a key, for a search in the second tree, in which no record is shorter.
fn padded(key: &[u8], fill: u8) -> u64 {
    let short = || std::array::from_fn(|at| key.get(at).copied().unwrap_or(fill));
    u64::from_be_bytes(key.first_chunk().copied().unwrap_or_else(short))
}

/// Whether a record sorts before a key. Most differ within a few words, for which a call of `memcmp` is too slow.
#[inline]
fn is_before(mut record: &[u8], mut key: &[u8]) -> bool {
    while let (Some((one, rest)), Some((other, key_rest))) =
        (record.split_first_chunk(), key.split_first_chunk())
    {
        if one != other {
            return u64::from_be_bytes(*one) < u64::from_be_bytes(*other);
        }
        (record, key) = (rest, key_rest);
    }
    record.iter().lt(key)
}

/// The name at the beginning of `bytes`, and the rest.
pub(super) fn split_name(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (len, rest) = bytes.split_at(4.min(bytes.len()));
    let len = len.first_chunk().map_or(0, |len| u32::from_be_bytes(*len));
    rest.split_at(rest.len().min(len as usize))
}

pub(super) fn number_at(bytes: &[u8], at: usize) -> u64 {
    let bytes = bytes.get(at..).and_then(<[u8]>::first_chunk);
    bytes.map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

pub(super) fn id_at(bytes: &[u8], at: usize) -> StreamId {
    StreamId::from_bytes(bytes.get(at..).unwrap_or_default())
}

/// What a stream remembers besides its entries.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct Header {
    pub(in crate::store) last: StreamId,
    pub(in crate::store) max_deleted: StreamId,
    pub(in crate::store) added: u64,
}

/// The effects of an operation. Those that an earlier release has logged are replayed as they were executed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rules {
    /// Those of its own tag.
    Original,
    /// Those of Redis 8, within [`Action::XRevised`](crate::command::op::Action::XRevised).
    Revised,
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

    /// The stream with these trees.
    pub(super) fn of_large(large: &'a Large) -> Stream<'a> {
        Stream {
            entries: Items::Tree(&large.items),
            state: &large.names,
        }
    }

    /// The stream of an entry of the store.
    pub(super) fn of_entry(entry: Entry<'a>) -> Result<Stream<'a>, &'static str> {
        let is_stream = entry.encoding.value_type() == ValueType::Stream;
        let stream = Stream::of(View::of(entry));
        stream.filter(|_| is_stream).ok_or(WRONG_TYPE)
    }

    /// The first record in the second tree that does not sort before a key, and its position.
    pub(super) fn seek(self, key: &[u8]) -> (Cursor, Option<&'a [u8]>) {
        let first = Some(padded(key, 0));
        self.state.seek(first, &|record| is_before(record, key))
    }

    /// The position and the value of a record in the second tree, or the position at which it would be inserted.
    pub(super) fn find(self, key: &[u8]) -> Result<(Cursor, &'a [u8]), Cursor> {
        let (at, found) = self.seek(key);
        match found.and_then(|record| record.strip_prefix(key)) {
            Some(value) => Ok((at, value)),
            None => Err(at),
        }
    }

    /// The positions of the records that begin with `prefix`, from the key `first` on.
    pub(super) fn span(self, prefix: &[u8], first: &[u8]) -> Range<usize> {
        let (Cursor { index: begin, .. }, found) = self.seek(first);
        if !found.is_some_and(|record| record.starts_with(prefix)) {
            return begin..begin;
        }
        let is_before_end =
            |record: &[u8]| !is_before(prefix, record.get(..prefix.len()).unwrap_or(record));
        let last = Some(padded(prefix, u8::MAX));
        begin..self.state.seek(last, &is_before_end).0.index
    }

    /// The records at these positions, without their first `skipped` bytes.
    pub(super) fn records(
        self,
        positions: Range<usize>,
        skipped: usize,
    ) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        let all = Items::Tree(self.state).iter(positions);
        all.map(move |record| &record[skipped..])
    }

    /// The records that begin with `prefix`, without it.
    pub(super) fn prefixed(
        self,
        prefix: &[u8],
    ) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        self.records(self.span(prefix, prefix), prefix.len())
    }

    pub(in crate::store) fn header(self) -> Header {
        let first = Items::Tree(self.state).get(0);
        let value = first.and_then(|record| record.strip_prefix(&[HEADER]));
        let value = value.unwrap_or_default();
        Header {
            last: id_at(value, 0),
            max_deleted: id_at(value, ID_BYTES),
            added: number_at(value, 2 * ID_BYTES),
        }
    }

    /// The positions of the entries between two ids, both included.
    pub(super) fn positions(self, first: StreamId, last: StreamId) -> Range<usize> {
        let begin = self.position(first);
        begin..self.positions_after(last).start.max(begin)
    }

    /// The positions of the entries after an id.
    pub(super) fn positions_after(self, id: StreamId) -> Range<usize> {
        let len = self.entries.len();
        id.next().map_or(len, |next| self.position(next))..len
    }

    /// Number of entries before an id.
    pub(super) fn position(self, id: StreamId) -> usize {
        self.seek_entry(id).0.index
    }

    /// The first entry from an id on, and its position.
    fn seek_entry(self, id: StreamId) -> (Cursor, Option<&'a [u8]>) {
        self.entries
            .seek(Some(id.ms), &|record| id_at(record, 0) < id)
    }

    /// The fields and values of an entry.
    pub(super) fn entry(self, id: StreamId) -> Option<&'a [u8]> {
        let (at, found) = self.seek_entry(id);
        let record = match found.filter(|it| id_at(it, 0) == id)? {
            // Only the id of a chunk's first entry is in memory.
            record if record.len() == ID_BYTES => self.entries.get(at.index)?,
            record => record,
        };
        Some(&record[ID_BYTES..])
    }

    /// The entries at these positions, with their fields and values.
    pub(in crate::store) fn entries_at(
        self,
        positions: Range<usize>,
    ) -> impl Iterator<Item = (StreamId, Records<'a>)> {
        let all = self.entries.iter(positions);
        all.map(|record| (id_at(record, 0), Records(&record[ID_BYTES..])))
    }

    /// The chunk with the entry at this position, if that is cold.
    #[inline]
    fn chunk_at(self, index: usize) -> Option<&'a Chunk> {
        match self.entries {
            Items::Tree(tree) if tree.has_chunks() => tree.span_at(index).chunk,
            _ => None,
        }
    }

    /// The id of the first entry. Reads no chunk.
    pub(super) fn first_id(self) -> Option<StreamId> {
        let cold = self.chunk_at(0).map(|it| &it.first[..]);
        cold.or_else(|| self.entries.get(0)).map(|it| id_at(it, 0))
    }

    /// The id of the last entry that exists. Reads no chunk.
    pub(super) fn last_id(self) -> Option<StreamId> {
        let index = self.entries.len().checked_sub(1)?;
        let cold = self.chunk_at(index).map(|it| &it.last[..]);
        cold.or_else(|| self.entries.get(index))
            .map(|it| id_at(it, 0))
    }

    /// The id after which XREAD reads.
    fn start(self, from: ReadFrom) -> StreamId {
        let before_last = || self.last_id()?.previous();
        match from {
            ReadFrom::After(id) => id,
            ReadFrom::Last => before_last().unwrap_or_else(|| self.header().last),
            ReadFrom::New => self.header().last,
        }
    }
}

/// The stream of a command that reads. Records the access, or a miss.
pub(super) fn read_visited<'v>(visit: &'v mut Visit<'_, '_>) -> Option<Stream<'v>> {
    visit.collection().and_then(Stream::of)
}

/// The stream of a command that is about to change it.
pub(super) fn visited<'v>(visit: &'v Visit<'_, '_>) -> Option<Stream<'v>> {
    Stream::of(View::of(visit.entry()?))
}

/// Changes the stream of a visit, which is created if necessary.
pub(super) fn edit<R>(
    visit: &mut Visit<'_, '_>,
    change: impl FnOnce(&mut StreamMut<'_>) -> R,
) -> R {
    visit.edit_collection(ValueType::Stream, |all| change(&mut StreamMut(all)))
}

/// Writes an id.
pub(super) fn put_id(id: StreamId, reply: &mut Reply<'_>) {
    let (mut ms, mut number) = (itoa::Buffer::new(), itoa::Buffer::new());
    let (ms, number) = (
        ms.format(id.ms).as_bytes(),
        number.format(id.number).as_bytes(),
    );
    let (mut text, len) = ([b'-'; 41], ms.len() + 1 + number.len());
    text[..ms.len()].copy_from_slice(ms);
    text[ms.len() + 1..len].copy_from_slice(number);
    reply.bulk(&text[..len]);
}

/// Writes an entry: its id, its fields and values.
pub(super) fn put_entry(id: StreamId, fields: Option<&[u8]>, reply: &mut Reply<'_>) {
    reply.array(2);
    put_id(id, reply);
    put_fields(fields, reply);
}

/// Writes the fields and values of an entry, or nil if it was deleted.
pub(super) fn put_fields(fields: Option<&[u8]>, reply: &mut Reply<'_>) {
    let Some(fields) = fields else {
        return reply.nil_array();
    };
    reply.array(Records(fields).count());
    Records(fields).for_each(|field| reply.bulk(field));
}

/// Writes the entries at these positions.
pub(super) fn put_entries(
    entries: Items<'_>,
    positions: Range<usize>,
    is_reversed: bool,
    reply: &mut Reply<'_>,
) {
    reply.array(positions.len());
    entries.for_each(positions, is_reversed, |record| {
        put_entry(id_at(record, 0), Some(&record[ID_BYTES..]), reply);
    });
}

/// A stream that is being changed.
pub(in crate::store) struct StreamMut<'c>(pub(in crate::store) &'c mut Collection);

impl StreamMut<'_> {
    pub(super) fn view(&self) -> Stream<'_> {
        let view = self.0.view();
        Stream::of(view).expect("the type was checked")
    }

    /// Adds or replaces a record of the second tree.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        let found = self.view().find(key).map(|(at, _)| at);
        self.put_at(found, &[key, value]);
    }

    /// The same at a position that [`Stream::find`] has returned.
    pub(super) fn put_at(&mut self, found: Result<Cursor, Cursor>, record: &[&[u8]]) {
        self.0.is_changed = true;
        self.0.names.put_at(found, record);
    }

    /// Deletes a record of the second tree. Returns whether it existed.
    pub(super) fn delete(&mut self, key: &[u8]) -> bool {
        let found = self.view().find(key).map(|(at, _)| at);
        found.map(|at| self.delete_at(&at)).is_ok()
    }

    /// Deletes a record that [`Stream::find`] has found.
    pub(super) fn delete_at(&mut self, at: &Cursor) {
        self.0.is_changed = true;
        self.0.names.remove_at(at);
    }

    /// Deletes all records of the second tree that begin with `prefix`.
    pub(super) fn delete_all(&mut self, prefix: &[u8]) {
        let positions = self.view().span(prefix, prefix);
        if !positions.is_empty() {
            self.0.is_changed = true;
            self.0.names.remove(positions);
        }
    }

    pub(in crate::store) fn set_header(&mut self, header: Header) {
        let ids = [header.last.to_bytes(), header.max_deleted.to_bytes()];
        let mut record = [HEADER; 1 + 2 * ID_BYTES + 8];
        record[1..=2 * ID_BYTES].copy_from_slice(ids.as_flattened());
        record[1 + 2 * ID_BYTES..].copy_from_slice(&header.added.to_be_bytes());
        // It is the first record.
        let first = Items::Tree(&self.0.names).get(0);
        let exists = first.is_some_and(|first| first.starts_with(&[HEADER]));
        self.0.is_changed = true;
        match exists {
            true => self.0.names.replace(0, &[&record]),
            false => self.0.names.insert(0, &[&record]),
        }
    }

    /// Adds an entry after the last one.
    pub(in crate::store) fn add<'f>(
        &mut self,
        id: StreamId,
        fields: impl Iterator<Item = &'f [u8]>,
    ) {
        let mut flat = Vec::with_capacity(256);
        fields.for_each(|field| records::push(&mut flat, &[field]));
        self.0.items.insert(usize::MAX, &[&id.to_bytes(), &flat]);
        let header = self.view().header();
        self.set_header(Header {
            last: id,
            added: header.added + 1,
            ..header
        });
    }

    /// Deletes an entry. Returns whether it existed.
    pub(super) fn remove(&mut self, id: StreamId) -> bool {
        let stream = self.view();
        if stream.entry(id).is_none() {
            return false;
        }
        let (at, header) = (stream.position(id), stream.header());
        self.0.remove(at..at + 1);
        self.set_header(Header {
            max_deleted: header.max_deleted.max(id),
            ..header
        });
        true
    }
}

impl Collection {
    /// Adds a record of a flat stream: an entry, or a record of the second tree with those that index it.
    pub(in crate::store) fn add_stream_record(&mut self, record: &[u8]) {
        self.is_changed = true;
        match record.split_first() {
            Some((0, entry)) => self.items.insert(usize::MAX, &[entry]),
            Some((_, state @ [..STREAM_INDEXES, ..])) => {
                let mut stream = StreamMut(self);
                stream.put(state, &[]);
                match state.split_first() {
                    Some((&PENDING, record)) => stream.index_loaded_pending(record),
                    Some((&MESSAGE, record)) => stream.index_loaded_message(record),
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

/// The id after which XREAD reads this stream; `None` if the entry has another type.
pub fn start(entry: Entry<'_>, from: ReadFrom) -> Option<StreamId> {
    Stream::of_entry(entry).ok().map(|it| it.start(from))
}

/// Whether XREAD finds entries in a stream. True as well if the entry has another type: the command returns an error.
pub fn has_news(entry: Entry<'_>, from: ReadFrom) -> bool {
    Stream::of_entry(entry).map_or(true, |it| it.last_id() > Some(it.start(from)))
}

/// Replies to XREAD.
pub fn read(
    streams: &[(&[u8], Option<Entry<'_>>)],
    from: &[ReadFrom],
    count: usize,
    reply: &mut Reply<'_>,
) {
    let mut with_news = Vec::new();
    for (&(key, entry), &from) in streams.iter().zip(from) {
        match entry.map(Stream::of_entry) {
            Some(Ok(stream)) => {
                let found = stream.positions_after(stream.start(from));
                let found = found.start..found.start + found.len().min(count);
                with_news.extend((!found.is_empty()).then_some((key, stream, found)));
            }
            Some(Err(text)) => return reply.error(text),
            None => {}
        }
    }
    if with_news.is_empty() {
        return reply.nil_array();
    }
    begin_streams(with_news.len(), reply);
    for (key, stream, found) in with_news {
        begin_stream(key, reply);
        put_entries(stream.entries, found, false, reply);
    }
}

/// Begins the reply of XREAD and XREADGROUP: a map, except in RESP2.
pub fn begin_streams(count: usize, reply: &mut Reply<'_>) {
    match reply.format() {
        ReplyFormat::Resp2 => reply.array(count),
        _ => reply.map(count),
    }
}

/// Begins the part of one stream in such a reply. Its entries follow.
pub fn begin_stream(key: &[u8], reply: &mut Reply<'_>) {
    if reply.format() == ReplyFormat::Resp2 {
        reply.array(2);
    }
    reply.bulk(key);
}
