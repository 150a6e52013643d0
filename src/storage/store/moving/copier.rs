//! The source of a large bundle sends it in pieces, while its clients go on.
//!
//! ```text
//!   keys that are not sent yet ─▶ their values ─┐
//!                                               ├─▶ queue ─▶ piece ─▶ unconfirmed, until the layout counts its bytes
//!   writes to keys that are sent ─▶ operations ─┘
//! ```
//!
//! The queue shares a long value with the store, so it keeps the state of one moment without a copy. The target repeats
//! later operations at their own times, as a follower does. So a busy key is sent once, however large it is.
//!
//! Invariant: the pieces and the queue together give the target the latest state of all covered keys. If that cannot
//! be kept up, the copier is dropped, and the copy begins again.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::budget::{Budget, piece_bytes_max};
use super::{pieces, slices};
use crate::command::codec::{Encoded, Key};
use crate::command::encode::{self, Change};
use crate::command::layout::POSITIONS;
use crate::command::layout::bundle::Bundle;
use crate::command::loan::Record;
use crate::command::op::{Action, Encoding, Event, Op};
use crate::disk::values::ValueReader;
use crate::store::cold::cache::Presence;
use crate::store::cold::prefetch::ColdValue;
use crate::store::database::Store;
use crate::store::memory::long::Long;
use crate::store::stored_key::StoredKey;
use crate::store::structures::collection::View;
use crate::store::undo::undo_log::{COMMITTED, Mark};
use crate::store::{Entry, Stamp};

/// The queue may have the writes of so many pieces, or half as many bytes as the values so far.
const BACKLOG_PIECES_MAX: usize = 32;
/// A piece has at least so many bytes, whatever the rate is. A part of a string then never has another encoding.
const PIECE_BYTES_MIN: usize = 64;
/// Ticks without a step after which the move counts as paused.
const IDLE_TICKS: u32 = 20;

/// A long value, of which the first elements or bytes are sent.
struct Value {
    db: u8,
    key: Key,
    at_ms: u64,
    expire_at_ms: Option<u64>,
    encoding: Encoding,
    content: Long,
    next: usize,
    /// If it has chunks: keeps them from compaction, which knows only those of the store.
    reader: Option<ValueReader>,
}

impl Value {
    /// The chunks of the elements that are not sent yet, with the number of the first element of each.
    fn chunks(&self, elements_max: usize) -> impl Iterator<Item = (usize, ColdValue)> {
        let large = self.content.large().filter(|it| it.items.has_chunks());
        large.into_iter().flat_map(move |large| {
            let (items, len) = (&large.items, large.flat_len(self.encoding));
            let (state, end) = (len - items.len(), len.min(self.next + elements_max));
            let spans = items.spans(
                self.next.saturating_sub(state)..end.saturating_sub(state),
                false,
            );
            spans.filter_map(move |it| {
                Some((
                    state + it.positions.start,
                    ColdValue::of_chunk(items, it.chunk?),
                ))
            })
        })
    }

    /// How many of the next elements are in memory, up to so many.
    fn cached_elements(&self, most: usize) -> usize {
        let missing = self
            .chunks(most)
            .find(|it| it.1.presence() != Presence::Cached);
        missing.map_or(most, |(first, _)| first.saturating_sub(self.next))
    }

    /// The item with the next part, which has about `bytes` and at most `elements`. Also returns if it is the last one.
    fn next_part(&mut self, bytes: usize, elements: &mut usize) -> (Vec<u8>, bool) {
        let (begin, mut flat) = (self.next, Vec::new());
        let (value, len) = if let Some(large) = self.content.large() {
            let view = View::of(Entry {
                value: &[],
                expire_at_ms: None,
                encoding: self.encoding,
                large: Some(large),
                continues: false,
            });
            let len = large.flat_len(self.encoding);
            let end = len.min(begin + self.cached_elements(*elements));
            while self.next < end && flat.len() < bytes {
                view.flatten(self.next..self.next + 1, &mut flat);
                (self.next, *elements) = (self.next + 1, *elements - 1);
            }
            (&flat[..], len)
        } else {
            let all = self.content.bytes();
            self.next = all.len().min(begin + bytes.max(PIECE_BYTES_MIN));
            (&all[begin..self.next], all.len())
        };
        let action = put(self.encoding, value, self.expire_at_ms);
        let (db, key) = (self.db, &self.key[..]);
        let item = pieces::encoded(begin > 0, self.at_ms, &Op { db, key, action });
        (item, self.next == len)
    }
}

fn put(encoding: Encoding, value: &[u8], expire_at_ms: Option<u64>) -> Action<'_> {
    Action::Put {
        event: Event::Restore,
        encoding,
        value,
        expire_at_ms,
    }
}

enum Content {
    Item(Bytes),
    Value(Box<Value>),
}

struct Queued {
    content: Content,
    /// The mark of the write that has added it, and the bytes that it counts for in the backlog.
    mark: Mark,
    backlog: usize,
}

/// The copy of one bundle, on the leader of its source.
pub(in crate::store) struct Copier {
    pub(in crate::store) bundle: Bundle,
    /// Distinguishes it from all other copiers of the bundle.
    pub(in crate::store) token: u64,
    /// Whether its clients wait if they write too fast.
    pub(in crate::store) is_forced: bool,
    /// The keys before this position in the store are covered, except the pending ones.
    cursor: u64,
    pending: BTreeSet<Key>,
    queue: VecDeque<Queued>,
    /// Bytes that writes have in the queue, and those of the values that were added without a write.
    backlog: usize,
    value_bytes: usize,
    /// Whether the backlog has ever been too long.
    is_overrun: bool,
    /// Whether the first item of the queue is the rest of one.
    is_within_item: bool,
    /// A bit for each database that the copy has keys in.
    databases: u64,
    /// The records of the pieces that the layout does not count yet, and the bytes that it does.
    unconfirmed: Vec<u8>,
    confirmed: u64,
    idle_ticks: u32,
}

impl Copier {
    /// A copier that has sent nothing. Without the `keys` of the bundle it searches the store for them.
    pub(in crate::store) fn new(bundle: Bundle, token: u64, keys: Option<BTreeSet<Key>>) -> Copier {
        Copier {
            bundle,
            token,
            is_forced: false,
            cursor: keys.as_ref().map_or(0, |_| POSITIONS),
            pending: keys.unwrap_or_default(),
            queue: VecDeque::new(),
            backlog: 0,
            value_bytes: 0,
            is_overrun: false,
            is_within_item: false,
            databases: 0,
            unconfirmed: Vec::new(),
            confirmed: 0,
            idle_ticks: 0,
        }
    }

    /// Whether it has given up, because the clients write too fast.
    pub(in crate::store) fn is_outrun(&self) -> bool {
        self.is_overrun && !self.is_forced
    }

    /// Whether the clients of the bundle have to wait until it has moved.
    pub(in crate::store) fn pauses_clients(&self) -> bool {
        self.is_overrun && self.is_forced && self.idle_ticks < IDLE_TICKS
    }

    /// Whether a full disk needs the space of chunks that it has not sent.
    pub(in crate::store) fn is_cancelled(&self) -> bool {
        self.queue.iter().any(|it| match &it.content {
            Content::Value(value) => value.reader.as_ref().is_some_and(ValueReader::is_cancelled),
            Content::Item(_) => false,
        })
    }

    /// Ten times a second.
    pub(in crate::store) fn tick(&mut self) {
        self.idle_ticks = self.idle_ticks.saturating_add(1);
    }

    fn covers(&self, stores: &[Store], key: &[u8]) -> bool {
        !self.is_outrun()
            && self.bundle.contains(key)
            && !self.pending.contains(key)
            && stores[0].hash(key).position() < self.cursor
    }

    /// Follows a change that the store has executed. Returns false if the copy has to begin again.
    pub(in crate::store) fn follow(
        &mut self,
        stores: &mut [Store],
        change: &Change<'_>,
        at: Stamp,
    ) -> bool {
        match *change {
            Change::One(ref op) if self.covers(stores, op.key) => {
                let item = pieces::encoded(false, at.at_ms, op);
                let bytes = item.len();
                self.push(op.db, Content::Item(item.into()), at.mark, bytes);
            }
            Change::Transfer(ref transfer) => {
                let removed = transfer.kind.events().0.map(|_| transfer.from);
                for (db, key) in removed.into_iter().chain([transfer.to]) {
                    if self.covers(stores, key) {
                        self.push_state(stores, (db, key), at);
                    }
                }
                return self.check_backlog();
            }
            // The target executes these on its hidden keys too, but before the items in the queue.
            Change::Flush => return false,
            Change::FlushDatabase(db) => return self.databases >> db & 1 == 0,
            Change::SwapDatabases(one, other) => {
                return (self.databases >> one | self.databases >> other) & 1 == 0;
            }
            _ => return true,
        }
        self.check_backlog()
    }

    /// Returns false if the backlog is too long because the move has paused.
    fn check_backlog(&mut self) -> bool {
        let is_long =
            self.backlog > (BACKLOG_PIECES_MAX * piece_bytes_max()).max(self.value_bytes / 2);
        self.is_overrun |= is_long;
        !is_long || self.idle_ticks < IDLE_TICKS
    }

    fn push(&mut self, db: u8, content: Content, mark: Mark, bytes: usize) {
        let backlog = if mark == COMMITTED { 0 } else { bytes };
        self.backlog += backlog;
        self.value_bytes += bytes - backlog;
        self.databases |= 1 << db;
        self.queue.push_back(Queued {
            content,
            mark,
            backlog,
        });
    }

    /// Adds the current state of a key, also if it has expired.
    fn push_state(&mut self, stores: &mut [Store], (db, key): (u8, &[u8]), at: Stamp) {
        let store = &mut stores[usize::from(db)];
        let entry = store.lookup(key, 0).map(StoredKey::read);
        let is_long = |it: &Entry<'_>| {
            it.large.is_some() || it.encoding.is_bytes() && it.value.len() > piece_bytes_max()
        };
        let Some(entry) = entry.filter(is_long) else {
            let action = entry.map_or(Action::Del, |it| {
                put(it.encoding, it.value, it.expire_at_ms)
            });
            let item = pieces::encoded(false, at.at_ms, &Op { db, key, action });
            let bytes = item.len();
            return self.push(db, Content::Item(item.into()), at.mark, bytes);
        };
        let (expire_at_ms, encoding) = (entry.expire_at_ms, entry.encoding);
        let content = match entry.large.cloned() {
            Some(large) => Long::Large(Box::new(large)),
            None => Long::Shared(store.share(key, 0).expect("the key exists")),
        };
        let cold_bytes = content.large().map_or(0, |it| it.items.cold().bytes);
        let reader = (cold_bytes > 0).then(|| store.dict.cold_reader().files().begin_reader());
        let bytes = content.allocated() + cold_bytes;
        let value = Value {
            db,
            key: key.into(),
            at_ms: at.at_ms,
            expire_at_ms,
            encoding,
            content,
            next: 0,
            reader,
        };
        self.push(db, Content::Value(Box::new(value)), at.mark, bytes);
    }

    /// Forgets the writes of the latest unit, which has this mark and is undone.
    pub(in crate::store) fn undo_unit(&mut self, mark: Mark) {
        while let Some(undone) = self.queue.pop_back_if(|it| it.mark == mark) {
            self.backlog -= undone.backlog;
        }
    }

    /// The layout counts so many bytes of pieces. Returns false if they are not those of this copier.
    pub(in crate::store) fn confirm(&mut self, bytes: u64) -> bool {
        let new = bytes.checked_sub(self.confirmed).map(|it| it as usize);
        let Some(new) = new.filter(|&it| it <= self.unconfirmed.len()) else {
            return false;
        };
        self.unconfirmed.drain(..new);
        self.confirmed = bytes;
        if new > 0 {
            self.idle_ticks = 0;
        }
        true
    }

    /// Whether the pieces so far have the latest state of all keys.
    pub(in crate::store) fn is_complete(&self) -> bool {
        self.cursor == POSITIONS && self.pending.is_empty() && self.queue.is_empty()
    }

    /// Adds a piece, unless the unconfirmed ones are long. Returns the records of all of these.
    pub(in crate::store) fn next_pieces(
        &mut self,
        stores: &mut [Store],
        budget: Budget,
        at_ms: u64,
    ) -> &[u8] {
        let bytes = match self.pauses_clients() {
            true => piece_bytes_max(),
            false => budget.bytes.min(piece_bytes_max()).max(PIECE_BYTES_MIN),
        };
        if self.unconfirmed.len() < bytes {
            let items = self.next_items(stores, Budget { bytes, ..budget }, at_ms);
            let record = Record::Piece(items.into(), !self.is_within_item);
            encode::encode(&Change::Loan(&record.encode()), &mut self.unconfirmed);
        }
        &self.unconfirmed
    }

    /// The chunks that the next piece needs. It ends before one that is not cached.
    pub(in crate::store) fn next_chunks(&self, budget: Budget) -> Vec<ColdValue> {
        let values = self
            .queue
            .iter()
            .take(2)
            .filter_map(|it| match &it.content {
                Content::Value(value) => Some(value),
                Content::Item(_) => None,
            });
        let mut bytes = 0;
        let chunks = values
            .flat_map(|it| it.chunks(budget.keys.max(1)))
            .map(|it| it.1);
        let fits = |it: &ColdValue| {
            let has_room = bytes <= budget.bytes;
            bytes += it.bytes();
            has_room
        };
        Vec::from_iter(chunks.take_while(fits))
    }

    /// Takes the items of one piece. Each key, element and operation counts as one of the keys of the budget.
    fn next_items(&mut self, stores: &mut [Store], budget: Budget, at_ms: u64) -> Vec<u8> {
        let (mut out, mut left, mut has_searched) = (Vec::new(), budget.keys, false);
        while out.len() < budget.bytes && left > 0 {
            if let Some(first) = self.queue.pop_front() {
                if !self.take(stores, first, (budget.bytes, &mut left), &mut out) {
                    break;
                }
            } else if let Some(key) = self.pending.pop_first() {
                for db in 0..stores.len() {
                    if stores[db].lookup(&key, 0).is_some() {
                        self.push_state(stores, (db as u8, &key), Stamp::committed(at_ms));
                    }
                }
            } else if self.cursor < POSITIONS && !std::mem::replace(&mut has_searched, true) {
                let is_wanted = |key: &[u8]| self.bundle.contains(key);
                let (keys, end) = slices::search(stores, self.cursor, budget, &is_wanted);
                (self.pending, self.cursor) = (keys.into_iter().collect(), end);
            } else {
                break;
            }
        }
        out
    }

    /// Appends the first content of the queue, and puts back what does not fit. Returns false if the piece ends here.
    fn take(
        &mut self,
        stores: &mut [Store],
        mut first: Queued,
        (bytes, left): (usize, &mut usize),
        out: &mut Vec<u8>,
    ) -> bool {
        match &mut first.content {
            // The next step finds the chunk in memory.
            Content::Value(value) if value.cached_elements(1) == 0 => {
                self.queue.push_front(first);
                false
            }
            Content::Value(value) => {
                let (part, is_last) = value.next_part(bytes - out.len(), left);
                // The part is taken even if it has used up the elements.
                *left += 1;
                match is_last {
                    true => self.release(stores, first),
                    false => self.queue.push_front(first),
                }
                self.queue.push_front(Queued {
                    content: Content::Item(part.into()),
                    mark: COMMITTED,
                    backlog: 0,
                });
                true
            }
            // A long element or operation has pieces of its own.
            Content::Item(item) if item.len() > 2 * bytes => {
                if out.is_empty() {
                    out.extend_from_slice(&item.split_to(bytes));
                    self.is_within_item = true;
                }
                self.queue.push_front(first);
                false
            }
            Content::Item(item) => {
                out.extend_from_slice(item);
                *left -= 1;
                self.release(stores, first);
                !std::mem::take(&mut self.is_within_item)
            }
        }
    }

    /// Drops a content. A value that the store no longer has is freed on another thread.
    fn release(&mut self, stores: &mut [Store], queued: Queued) {
        self.backlog -= queued.backlog;
        if let Content::Value(value) = queued.content {
            stores[0].dict.heap_mut().free_value(value.content);
        }
    }

    /// Drops the unsent queue.
    pub(in crate::store) fn discard(mut self, stores: &mut [Store]) {
        while let Some(queued) = self.queue.pop_front() {
            self.release(stores, queued);
        }
    }
}
