//! The key of one operation, looked up once.
//!
//! The key is hashed and found when the visit begins. An expired entry is removed then, or ignored if it must stay, so
//! that an operation sees either a live entry or none. The visit also records the events of the operation, whether
//! anything changed, and the access time.
//!
//! Invariant: `at` is the address of the entry. A change may move entries, so that it ends the visit: `at` is `None`
//! then, and the operation must not use the key again before [`Visit::resume`].

mod cold;
mod revert;

use std::collections::VecDeque;
use std::ops::Range;

use super::is_expired;
use super::memory::entry::{self, Head};
use super::memory::long::Long;
use super::memory::usage::{Tracking, Usage};
use super::stored_key::StoredKey;
use super::structures::collection::{Collection, View};
use super::structures::dict::{Dict, Place};
use super::structures::large::Large;
use super::structures::records;
use super::structures::table::{self, Item};
use super::undo::save::Write;
use super::undo::undo_log::{COMMITTED, Mark};
use super::{Entry, Source};
use crate::command::notification::ChangedFields;
use crate::command::op::{Effect, Encoding, Event, ValueType};
use crate::shared::{SHARED_BYTES_MIN, Shared, SharedSlice};
use crate::wire::reply::Reply;
use crate::wire::request::OwnedArgs;

/// Whether a value that is stored with this event is independent of the former one.
#[inline]
fn replaces_value(event: Event) -> bool {
    use Event::{Append, IncrBy, IncrByFloat, PfAdd, SetBit, SetRange};
    !matches!(
        event,
        Append | IncrBy | IncrByFloat | PfAdd | SetBit | SetRange
    )
}

/// What RENAME, COPY and MOVE give another key, and what an index keeps.
pub(super) struct Content {
    pub(super) value: Long,
    pub(super) expire_at_ms: Option<u64>,
    pub(super) encoding: Encoding,
    /// Whether `value` is the stub of a cold value.
    pub(super) is_stub: bool,
}

impl Content {
    /// The content of the entry at `at`. A long value is shared, and a cold one is not read.
    pub(super) fn of(dict: &mut Dict, at: u32) -> Content {
        let bytes = dict.heap().get(at);
        let head = Head::read(bytes);
        Content {
            expire_at_ms: head.expiry(bytes),
            encoding: head.encoding(),
            is_stub: head.is_stub(),
            value: match head.outside() {
                None => Long::Owned(head.inline(bytes).to_vec()),
                Some(place) => dict.heap_mut().duplicate_outside(place),
            },
        }
    }

    /// The entry, if the value is not cold.
    pub(super) fn entry(&self) -> Entry<'_> {
        assert!(!self.is_stub, "a stub is no value");
        Entry {
            value: self.value.bytes(),
            expire_at_ms: self.expire_at_ms,
            encoding: self.encoding,
            large: self.value.large(),
            continues: false,
        }
    }
}

/// The key of one operation, and what the operation has done to it.
pub(super) struct Visit<'d, 'k> {
    dict: &'d mut Dict,
    key: &'k [u8],
    place: Place,
    /// Address of the entry; `None` if the key does not exist, and after a change.
    at: Option<u32>,
    pub(super) at_ms: u64,
    pub(super) effect: Effect,
    usage: Usage,
    /// Where the value of the operation is.
    pub(super) source: Option<Source<'d>>,
    /// The mark of the undo records, if the operation is not committed.
    pub(super) mark: Mark,
    /// Whether an operation that is not committed has changed anything, also if that is no event.
    pub(super) has_changed: bool,
    /// Receives the names of changed fields, if they are recorded.
    pub(super) fields: Option<&'d mut VecDeque<ChangedFields>>,
}

impl<'d, 'k> Visit<'d, 'k> {
    /// Finds the key. Call [`Visit::expire`] next.
    #[inline]
    pub(super) fn new(
        dict: &'d mut Dict,
        key: &'k [u8],
        hash: u64,
        at_ms: u64,
        usage: Usage,
    ) -> Self {
        let place = dict.place_of_hash(hash);
        let at = dict.find(place, key);
        Visit {
            dict,
            key,
            place,
            at,
            at_ms,
            effect: Effect::default(),
            usage,
            source: None,
            mark: COMMITTED,
            has_changed: false,
            fields: None,
        }
    }

    /// The write for the undo log, unless it is committed. The caller changes the key next.
    #[inline]
    fn begin_change(&mut self) -> Option<Write<'k>> {
        self.has_changed = true;
        self.write()
    }

    #[inline]
    fn write(&mut self) -> Option<Write<'k>> {
        if self.mark == COMMITTED
            && let Some(indexing) = &mut self.dict.indexing
        {
            indexing.mark(self.key);
        }
        (self.mark != COMMITTED).then_some(Write {
            key: self.key,
            hash: self.place.hash,
            mark: self.mark,
        })
    }

    /// Must be called before the entry is replaced or removed, or the key is added.
    #[inline]
    fn save_replaced(&mut self, at: Option<u32>) {
        if at.is_some() {
            self.dict.preserve(self.place, at);
        }
        if let Some(write) = self.begin_change() {
            self.dict.save_image(write, at, true);
        }
    }

    /// Makes the key absent if it has expired. Its entry is removed if it had expired at `settled_ms`.
    #[inline]
    pub(super) fn expire(&mut self, settled_ms: u64) {
        let Some(stored) = self.stored_if_may_expire() else {
            return;
        };
        let expire_at_ms = stored.expire_at_ms;
        if is_expired(expire_at_ms, self.at_ms) {
            match is_expired(expire_at_ms, settled_ms) {
                true => self.remove(Event::Expired),
                false => self.at = None,
            }
        } else if stored.encoding.has_expiring_fields() && stored.has_expired(self.at_ms) {
            match stored.has_expired(settled_ms) {
                true => self.remove_emptied(),
                false => self.at = None,
            }
        }
    }

    /// As [`expire`](Self::expire), for a read. A marked key is never removed, and a hidden one is absent.
    #[inline]
    pub(super) fn expire_for_read(&mut self, settled_ms: u64) {
        match self.dict.marks(self.key) {
            false => self.expire(settled_ms),
            true if self.dict.hides(self.key) => self.at = None,
            true => self.expire(0),
        }
    }

    /// Removes a hash whose fields have all expired.
    #[cold]
    fn remove_emptied(&mut self) {
        let entry = match self.fields {
            Some(_) => self.stored().and_then(StoredKey::try_read),
            None => None,
        };
        let names = entry.map(|entry| View::of(entry).at(self.at_ms).expired_names(usize::MAX));
        self.remove(Event::HExpired);
        self.add_fields(Event::HExpired, names);
        self.effect.set_emptied();
    }

    /// Removes the expired fields from the small hash that is being edited.
    fn remove_expired(&mut self, hash: &mut Collection) {
        let is_recorded = self.fields.is_some();
        let names = is_recorded.then(|| hash.view().expired_names(usize::MAX));
        if hash.remove_expired(usize::MAX) > 0 {
            self.changed(Event::HExpired);
            self.add_fields(Event::HExpired, names);
        }
    }

    #[inline]
    fn stored_if_may_expire(&self) -> Option<StoredKey<'_>> {
        let at = self.at?;
        entry::may_expire(self.dict.heap().get(at)).then(|| self.dict.stored(at))
    }

    /// Removes up to `most` fields of the hash that have expired, or the key if all have. The access time stays.
    pub(super) fn expire_fields(&mut self, most: usize) {
        let access = self.last_access();
        self.expire(self.at_ms);
        self.load();
        let Some(entry) = self.entry() else { return };
        // A small hash loses its expired fields at the start of any edit.
        let is_recorded = self.fields.is_some() && entry.encoding.is_tree();
        let names = is_recorded.then(|| View::of(entry).at(self.at_ms).expired_names(most));
        let removed = self.edit_collection(ValueType::Hash, |hash| hash.remove_expired(most));
        if removed > 0 {
            self.changed(Event::HExpired);
            self.add_fields(Event::HExpired, names);
        }
        let at = self.dict.find(self.place, self.key);
        if let (Some(at), Some(access)) = (at, access) {
            entry::write_access(self.dict.bytes_mut(at), access);
        }
    }

    #[inline]
    pub(super) fn exists(&self) -> bool {
        self.at.is_some()
    }

    pub(super) fn key(&self) -> &'k [u8] {
        self.key
    }

    /// The type of the value, if the key exists.
    #[inline(always)]
    pub(super) fn value_type(&self) -> Option<ValueType> {
        let bytes = self.dict.heap().get(self.at?);
        Some(entry::encoding(bytes).value_type())
    }

    /// The key, if it exists. Records neither an access nor a miss.
    #[inline]
    pub(super) fn stored(&self) -> Option<StoredKey<'_>> {
        Some(self.dict.stored(self.at?))
    }

    /// As [`stored`](Self::stored), with the value.
    #[inline]
    pub(super) fn entry(&self) -> Option<Entry<'_>> {
        self.stored().map(StoredKey::read)
    }

    /// The key, for a read of its properties. Records a miss, but no access.
    #[inline]
    pub(super) fn inspect(&mut self) -> Option<StoredKey<'_>> {
        if !self.exists() {
            self.effect.add(Event::KeyMiss);
        }
        self.stored()
    }

    /// As [`inspect`](Self::inspect), and records the access.
    #[inline]
    pub(super) fn access_key(&mut self) -> Option<StoredKey<'_>> {
        self.touch();
        self.inspect()
    }

    /// The value. Records the access, or a miss.
    #[inline]
    pub(super) fn read(&mut self) -> Option<&[u8]> {
        self.access_key().map(|it| it.read().value)
    }

    /// Records an access, once, unless reads are not recorded.
    #[inline]
    pub(super) fn touch(&mut self) {
        let is_recorded = std::mem::take(&mut self.usage.touching);
        self.record_use(is_recorded);
    }

    /// Records a use of the key, if it `is_recorded`.
    #[inline]
    pub(super) fn record_use(&mut self, is_recorded: bool) {
        if let Some(at) = self.at.filter(|_| is_recorded) {
            let access = self.access();
            entry::write_access(self.dict.bytes_mut(at), access);
        }
    }

    /// The collection. Records the access, or a miss.
    pub(super) fn collection(&mut self) -> Option<View<'_>> {
        let at_ms = self.at_ms;
        self.access_key().map(|it| View::of(it.read()).at(at_ms))
    }

    /// Changes a collection of the type `kind`, which the key has unless it does not exist. It is created if elements
    /// are added, and removed if none is left. The caller reports the event.
    pub(super) fn edit_collection<R>(
        &mut self,
        kind: ValueType,
        change: impl FnOnce(&mut Collection) -> R,
    ) -> R {
        self.load();
        let (at, access) = (self.at, self.access());
        let (mut place, mut expire_at_ms) = (None, None);
        let mut flat = self.dict.take_buffer();
        let mut collection = match at {
            None => Collection::empty(kind, flat),
            Some(at) => {
                self.dict.preserve(self.place, Some(at));
                let entry = self.dict.heap().entry(at);
                let encoding = entry.encoding;
                expire_at_ms = entry.expire_at_ms;
                if entry.large.is_none() {
                    flat.extend_from_slice(entry.value);
                    Collection::flat(encoding, flat)
                } else {
                    let heap = self.dict.heap_mut();
                    place = Head::read(heap.get(at)).outside();
                    let mut elements = place
                        .map(|place| heap.take_large(place))
                        .unwrap_or_default();
                    if self.mark != COMMITTED {
                        self.dict.note_edits(&mut elements);
                    }
                    Collection::large(encoding, elements)
                }
            }
        };
        collection.at_ms = self.at_ms;
        if collection.encoding == Encoding::HashFlatExpiring {
            self.remove_expired(&mut collection);
        }
        let former_middle = collection.hot_middle();
        let result = change(&mut collection);
        // A key that reads have loaded is listed again when it has doubled at most.
        let has_become_long = collection.hot_middle() > former_middle;
        let encoding = collection.encoding;
        self.end_edit(collection, place, (expire_at_ms, access));
        if let Some(place) = place.filter(|_| has_become_long) {
            self.dict.heap_mut().list_if_long(place, encoding, self.key);
        }
        result
    }

    /// Stores a collection after its change. `place`: that of its elements, if it was a large one before.
    #[inline]
    fn end_edit(
        &mut self,
        mut collection: Collection,
        place: Option<usize>,
        (expire_at_ms, access): (Option<u64>, u32),
    ) {
        let (is_changed, encoding) = (collection.is_changed, collection.encoding);
        let is_empty = collection.is_empty();
        let flat = collection.take_flat();
        if let (Some(place), Some(at)) = (place, self.at) {
            let mut elements = collection.into_large().unwrap_or_default();
            if let Some(write) = self.write() {
                self.has_changed |= self.dict.save_edits(write, at, &mut elements);
            }
            self.dict.heap_mut().give_large(place, elements);
            if is_changed {
                entry::write_access(self.dict.bytes_mut(at), access);
            }
            if is_empty {
                self.remove(Event::Del);
            } else if is_changed && encoding.has_expiring_fields() {
                self.dict.change(self.place, |table, heap| {
                    table.update_hash(at, encoding, heap);
                });
                self.at = None;
            }
        } else if is_changed && is_empty {
            self.remove(Event::Del);
        } else if is_changed {
            let large = collection.into_large();
            let item = Item {
                key: self.key,
                value: &flat,
                expire_at_ms,
                encoding,
                access,
                shared: None,
                large: large.as_ref(),
                is_stub: false,
            };
            self.store(&item);
            self.at = None;
        }
        self.dict.give_buffer(flat);
    }

    /// The value, its expiry and its encoding, for another key. A long value is shared.
    pub(super) fn content(&mut self) -> Option<Content> {
        Some(Content::of(self.dict, self.at?))
    }

    /// Stores the content of another key.
    pub(super) fn put_content(&mut self, content: &Content, event: Event) {
        let item = Item {
            key: self.key,
            value: &[],
            expire_at_ms: content.expire_at_ms,
            encoding: content.encoding,
            access: self.access(),
            shared: None,
            large: None,
            is_stub: content.is_stub,
        };
        self.note_overwriting(content.encoding);
        self.store(&item.with_value(&content.value));
        self.at = None;
        self.changed(event);
        // Redis deletes the destination before it adds it, and reports the key as new.
        self.effect.add(Event::New);
    }

    /// Replaces the value of a field by one of the same length, in place. Returns false, and changes nothing, if it
    /// cannot. The caller reports the event.
    pub(super) fn overwrite_field(&mut self, field: &[u8], value: &[u8]) -> bool {
        self.load();
        let Some(at) = self.at else { return false };
        if entry::encoding(self.dict.heap().get(at)) != Encoding::HashFlat {
            return false;
        }
        self.dict.preserve(self.place, Some(at));
        let head = Head::read(self.dict.heap().get(at));
        if head.outside().is_some() {
            return false;
        }
        if let Some(write) = self.begin_change() {
            self.dict.save_image(write, Some(at), false);
        }
        let access = self.access();
        let bytes = self.dict.bytes_mut(at);
        match records::field_value(head.inline_mut(bytes), field) {
            Some(old) if old.len() == value.len() => old.copy_from_slice(value),
            _ => return false,
        }
        entry::write_access(bytes, access);
        true
    }

    /// Replies with the bytes of the value in the range that `range` returns for its length, or with nil. Records the
    /// access, or a miss. Long replies are shared, not copied.
    #[inline]
    pub(super) fn reply(
        &mut self,
        range: impl FnOnce(usize) -> Range<usize>,
        reply: &mut Reply<'_>,
    ) {
        let Some(value) = self.read() else {
            return reply.nil();
        };
        let range = range(value.len());
        if range.len() < SHARED_BYTES_MIN || !reply.shares_values() {
            return reply.bulk(&value[range]);
        }
        let shared = self.at.and_then(|at| self.dict.share(at));
        let shared = shared.expect("values of this length are outside of the pages");
        reply.shared(SharedSlice::new(shared, range));
    }

    /// The expiry of the key.
    #[inline]
    pub(super) fn expiry(&self) -> Option<u64> {
        self.stored()?.expire_at_ms
    }

    /// Records that the key was changed, and how.
    #[inline]
    pub(super) fn changed(&mut self, event: Event) {
        self.effect.set_modified();
        self.effect.add(event);
    }

    /// As [`changed`](Self::changed), for an event on these fields of a hash.
    #[inline]
    pub(super) fn changed_fields<'n>(
        &mut self,
        event: Event,
        names: impl IntoIterator<Item = &'n [u8]>,
    ) {
        self.changed(event);
        if self.fields.is_some() {
            self.add_fields(event, Some(names.into_iter().collect()));
        }
    }

    /// Records the fields of an event. `names` is `None` unless fields are recorded.
    pub(super) fn add_fields(&mut self, event: Event, names: Option<OwnedArgs>) {
        if let (Some(all), Some(names)) = (&mut self.fields, names) {
            match all.back_mut().filter(|_| self.effect.has_fields()) {
                Some(own) => own.push((event, names)),
                None => all.push_back(vec![(event, names)]),
            }
            self.effect.set_has_fields();
        }
    }

    /// The record of the use of the key after this operation.
    #[inline]
    pub(super) fn access(&self) -> u32 {
        self.usage.next(|| self.last_access(), self.at_ms)
    }

    /// The record of the use of the key before this operation.
    pub(super) fn last_access(&self) -> Option<u32> {
        self.at.map(|at| self.dict.access(at))
    }

    pub(super) fn tracking(&self) -> Tracking {
        self.usage.tracking
    }

    /// Bytes of memory that the key takes.
    pub(super) fn bytes(&self) -> Option<usize> {
        self.at.map(|at| self.dict.bytes_of(at))
    }

    /// Stores a value, creating the key if it does not exist.
    #[inline]
    pub(super) fn put(
        &mut self,
        value: &[u8],
        expire_at_ms: Option<u64>,
        encoding: Encoding,
        event: Event,
    ) {
        if replaces_value(event) {
            self.note_overwriting(encoding);
        }
        self.put_silently(value, expire_at_ms, encoding);
        self.changed(event);
    }

    /// As [`put`](Self::put). The caller reports the event.
    #[inline]
    pub(super) fn put_silently(
        &mut self,
        value: &[u8],
        expire_at_ms: Option<u64>,
        encoding: Encoding,
    ) {
        let source = self.source.filter(|_| value.len() >= SHARED_BYTES_MIN);
        let shared = source.and_then(|it| Shared::part_of(it.buffer, it.allocated, value));
        let large = match encoding.is_tree() {
            true => Large::from_flat(encoding, value),
            false => None,
        };
        self.store(&Item {
            key: self.key,
            value,
            expire_at_ms,
            encoding,
            access: self.access(),
            shared: shared.as_ref(),
            large: large.as_ref(),
            is_stub: false,
        });
        self.at = None;
    }

    /// Stores a large collection, and keeps the expiry. The caller reports the event.
    pub(super) fn put_tree(&mut self, large: &Large, encoding: Encoding) {
        self.store(&Item {
            key: self.key,
            value: &[],
            expire_at_ms: self.expiry(),
            encoding,
            access: self.access(),
            shared: None,
            large: Some(large),
            is_stub: false,
        });
        self.at = None;
    }

    /// Records the events of replacing the value, if there is one, by a value with this encoding.
    #[inline]
    fn note_overwriting(&mut self, encoding: Encoding) {
        let Some(at) = self.at else { return };
        let former = entry::encoding(self.dict.heap().get(at)).value_type();
        self.effect.set_overwritten(former != encoding.value_type());
    }

    /// Replaces the entry, or adds one.
    #[inline]
    pub(super) fn store(&mut self, item: &Item<'_>) {
        self.save_replaced(self.at);
        match self.at {
            Some(at) => {
                if table::replace_in_place(self.dict.bytes_mut(at), item) {
                    return;
                }
                let hash = self.place.hash;
                self.dict.change(self.place, |table, heap| {
                    table.replace(hash, at, item, heap);
                });
            }
            None => {
                self.effect.add(Event::New);
                self.place = self.dict.insert(self.place, item);
            }
        }
    }

    /// Changes the bytes of the value in place, zero-padded to at least `len`, creating the key if it does not exist.
    /// `change` also receives whether the value has grown. The encoding of a string becomes raw. It may overwrite
    /// `ranges`, and the bytes that were added.
    pub(super) fn edit<R>(
        &mut self,
        len: usize,
        ranges: impl IntoIterator<Item = Range<usize>>,
        change: impl FnOnce(&mut [u8], bool) -> R,
    ) -> R {
        self.load();
        let access = self.access();
        if self.at.is_none() {
            self.store(&Item {
                key: self.key,
                value: &[],
                expire_at_ms: None,
                encoding: Encoding::Raw,
                access,
                shared: None,
                large: None,
                is_stub: false,
            });
            self.at = self.dict.find(self.place, self.key);
        }
        let at = self.at.expect("the key exists or was just created");
        self.dict.preserve(self.place, Some(at));
        if let Some(write) = self.begin_change() {
            self.dict.save_bytes(write, at, len, ranges.into_iter());
        }
        let hash = self.place.hash;
        let has_grown = self.dict.stored(at).value_len() < len;
        if has_grown {
            self.effect.set_modified();
        }
        let result = self.dict.change(self.place, |table, heap| {
            entry::write_access(heap.get_mut(at), access);
            change(table.edit(hash, at, len, heap), has_grown)
        });
        self.at = None;
        result
    }

    /// Finds the key after a change, so that the operation may use it again.
    #[inline]
    pub(super) fn resume(&mut self) {
        self.at = self.dict.find(self.place, self.key);
    }

    /// Treats the key as missing. The operation must not create it.
    pub(super) fn ignore_entry(&mut self) {
        self.at = None;
    }

    /// Sets or removes the expiry of the key, which must exist.
    pub(super) fn set_expiry(&mut self, expire_at_ms: Option<u64>, event: Event) {
        let at = self.at.take().expect("only an existing key has an expiry");
        self.dict.preserve(self.place, Some(at));
        if let Some(write) = self.begin_change() {
            self.dict.save_expiry(write, at);
        }
        let hash = self.place.hash;
        self.dict.change(self.place, |table, heap| {
            table.set_expiry(hash, at, expire_at_ms, heap);
        });
        self.changed(event);
    }

    /// Makes the key pending without changing it: an uncommitted write depends on it, so it must not be swept.
    /// The undo record also keeps the stub or the chunks that a COPY has copied, so that the next snapshot has their
    /// ids.
    pub(super) fn pin(&mut self) {
        if let (Some(at), Some(write)) = (self.at, self.write()) {
            self.dict.save_source(write, at);
        }
    }

    /// Removes the key, if it exists.
    pub(super) fn remove(&mut self, event: Event) {
        if self.remove_silently() {
            self.changed(event);
        }
    }

    /// As [`remove`](Self::remove), and returns whether it has existed. The caller reports the event.
    #[inline]
    pub(super) fn remove_silently(&mut self) -> bool {
        let Some(at) = self.at.take() else {
            return false;
        };
        self.save_replaced(Some(at));
        let hash = self.place.hash;
        if let Some(marked) = &mut self.dict.marked {
            marked.count(hash, self.key, -1);
        }
        self.dict
            .change(self.place, |table, heap| table.remove(hash, at, heap));
        true
    }
}
