//! The cold values of a shard that were read last, or are about to be used. An id never changes its value, so nothing
//! is invalidated.
//!
//! ```text
//!   requested ─▶ cached ─▶ evicted, the oldest first
//! ```
//!
//! Invariants: a pinned value is not evicted; a failed read is remembered only while its id is pinned.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::chunk::Chunk;
use super::fetch;
use super::read_ids::ReadIds;
use crate::command::op::Encoding;
use crate::disk::header::{CHUNKS_FORMAT, FIELD_TIMES_FORMAT, TIERING_FORMAT};
use crate::disk::values::ValueFiles;
use crate::disk::values::name::ValueId;
use crate::store::memory::long::Long;
use crate::store::structures::tree::{ChunkSource, Tree};

/// Bytes of a cached value besides its own.
const OVERHEAD_BYTES: usize = 160;
/// What a load counts at least: it reads a block.
const LOADED_BYTES_MIN: usize = 4 << 10;

/// What the cache has of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Nothing.
    Absent,
    /// Another thread reads it.
    Requested,
    /// The value.
    Cached,
    /// Its read has failed.
    Failed,
}

enum Content {
    Requested,
    Value(Long),
    Failed,
}

struct Slot {
    content: Content,
    pins: u32,
    /// Whether its id is in the order of eviction.
    is_listed: bool,
}

/// What a cache has counted since the last call of [`ValueCache::take_counts`].
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    /// Values that were read from files while the owner of the store waited.
    pub blocking_reads: u64,
    /// Documents that queries and indexes have read on other threads.
    pub document_reads: u64,
    /// Values that have replaced their stubs.
    pub loads: u64,
    /// The bytes that a replay of the log would read for the loads of writes.
    pub replayed_bytes: u64,
    /// The length of the values of those loads.
    pub written_bytes: usize,
}

#[derive(Default)]
struct State {
    slots: BTreeMap<ValueId, Slot>,
    order: VecDeque<ValueId>,
    bytes: usize,
    bytes_max: usize,
    /// Whether a second read leaves a value cold, because the memory is short.
    keeps_stubs: bool,
    read_ids: ReadIds,
    /// The latest file format of the stubs and chunks that the shard has or has had.
    format: u16,
    counts: Counts,
}

impl State {
    /// Lists a value for eviction unless it is pinned, and evicts older ones. The latest one stays whatever its size.
    fn settle(&mut self, id: ValueId) {
        let Some(slot) = self.slots.get_mut(&id).filter(|it| it.pins == 0) else {
            return;
        };
        match slot.content {
            Content::Requested => {}
            Content::Failed => drop(self.slots.remove(&id)),
            Content::Value(_) if slot.is_listed => {}
            Content::Value(_) => {
                slot.is_listed = true;
                self.order.push_back(id);
            }
        }
        self.evict(1);
    }

    /// Evicts values while they exceed the limit and more than `kept` are listed.
    fn evict(&mut self, kept: usize) {
        while self.bytes > self.bytes_max
            && self.order.len() > kept
            && let Some(oldest) = self.order.pop_front()
        {
            let Entry::Occupied(mut slot) = self.slots.entry(oldest) else {
                unreachable!("a listed value is cached");
            };
            slot.get_mut().is_listed = false;
            if slot.get().pins == 0
                && let Content::Value(value) = slot.remove().content
            {
                self.bytes -= value.allocated() + OVERHEAD_BYTES;
            }
        }
    }

    fn slot(&mut self, id: ValueId) -> &mut Slot {
        self.slots.entry(id).or_insert(Slot {
            content: Content::Requested,
            pins: 0,
            is_listed: false,
        })
    }
}

/// The value files of a shard, and the cache of their values.
pub struct ValueCache {
    files: Arc<ValueFiles>,
    state: Mutex<State>,
}

impl ValueCache {
    /// A cache that keeps one value, until it is [configured](Self::configure).
    pub(super) fn new(files: Arc<ValueFiles>) -> ValueCache {
        let state = Mutex::default();
        ValueCache { files, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::store) fn files(&self) -> &Arc<ValueFiles> {
        &self.files
    }

    /// Sets the bytes of its values, and whether a second read loads a value.
    pub fn configure(&self, bytes_max: usize, may_load: bool) {
        let mut state = self.state();
        (state.bytes_max, state.keeps_stubs) = (bytes_max, !may_load);
        state.evict(0);
    }

    /// The bytes of its values.
    pub fn bytes(&self) -> usize {
        self.state().bytes
    }

    /// The bytes by which pinned values exceed its limit.
    pub fn excess_bytes(&self) -> usize {
        let state = self.state();
        state.bytes.saturating_sub(state.bytes_max)
    }

    /// Returns its counts, and resets them.
    pub fn take_counts(&self) -> Counts {
        std::mem::take(&mut self.state().counts)
    }

    pub(super) fn count_blocking_read(&self) {
        self.state().counts.blocking_reads += 1;
    }

    pub(super) fn count_document_read(&self) {
        self.state().counts.document_reads += 1;
    }

    /// Counts the load of a value with this length.
    pub(in crate::store) fn count_load(&self, len: usize, is_for_write: bool) {
        let counts = &mut self.state().counts;
        counts.loads += 1;
        if is_for_write {
            counts.replayed_bytes += len.max(LOADED_BYTES_MIN) as u64;
            counts.written_bytes += len;
        }
    }

    pub(super) fn presence(&self, id: ValueId) -> Presence {
        match self.state().slots.get(&id).map(|it| &it.content) {
            None => Presence::Absent,
            Some(Content::Requested) => Presence::Requested,
            Some(Content::Value(_)) => Presence::Cached,
            Some(Content::Failed) => Presence::Failed,
        }
    }

    /// Notes that a value will be [inserted](Self::insert), unless it is known.
    pub(super) fn request(&self, id: ValueId) {
        self.state().slot(id);
    }

    /// Keeps a value that is not [absent](Presence::Absent) until [`unpin`](Self::unpin).
    pub(super) fn pin(&self, id: ValueId) {
        let mut state = self.state();
        let slot = state.slots.get_mut(&id);
        slot.expect("it is requested or cached").pins += 1;
    }

    pub(super) fn unpin(&self, id: ValueId) {
        let mut state = self.state();
        let slot = state.slots.get_mut(&id);
        slot.expect("a pinned value stays").pins -= 1;
        state.settle(id);
    }

    /// Takes the result of a read; `None`: it has failed. A value that is cached stays as it is.
    pub(super) fn insert(&self, id: ValueId, value: Option<Long>) {
        let mut state = self.state();
        let slot = state.slot(id);
        if matches!(slot.content, Content::Value(_)) {
            return;
        }
        let bytes = value.as_ref().map(|it| it.allocated() + OVERHEAD_BYTES);
        slot.content = value.map_or(Content::Failed, Content::Value);
        state.bytes += bytes.unwrap_or(0);
        state.settle(id);
    }

    /// A cached value for a command, without a copy of its bytes or elements.
    pub(super) fn read(&self, id: ValueId) -> Option<Long> {
        let state = &mut *self.state();
        let Content::Value(value) = &mut state.slots.get_mut(&id)?.content else {
            return None;
        };
        state.read_ids.add(id, value.allocated(), state.bytes_max);
        Some(value.duplicate())
    }

    /// Whether so many bytes of values fit.
    pub(in crate::store) fn can_hold(&self, bytes: usize) -> bool {
        bytes <= self.state().bytes_max
    }

    /// Notes that a command has read a chunk. Returns true if that is its second read, and loads it.
    pub(in crate::store) fn note_chunk_read(&self, chunk: &Chunk) -> bool {
        let id = chunk.stub.id;
        let loads = self.loads_at_read(id) && self.presence(id) == Presence::Cached;
        let state = &mut *self.state();
        state.read_ids.add(id, chunk.bytes(), state.bytes_max);
        loads
    }

    /// The records of a cached chunk, without a copy. This is not noted as a read.
    pub(super) fn records(&self, id: ValueId) -> Option<Tree> {
        match &self.state().slots.get(&id)?.content {
            Content::Value(value) => Some(records_of(value)),
            Content::Requested | Content::Failed => None,
        }
    }

    /// The cache as the source of a new chunk. The snapshots of its shard may have chunks from now on.
    pub(in crate::store) fn for_chunks(self: &Arc<Self>) -> Arc<dyn ChunkSource> {
        self.note_format(CHUNKS_FORMAT);
        Arc::clone(self) as Arc<dyn ChunkSource>
    }

    /// Notes that its shard has got a stub for a value with this encoding.
    pub(in crate::store) fn note_stub(&self, encoding: Encoding) {
        if encoding.has_expiring_fields() {
            self.note_format(FIELD_TIMES_FORMAT);
        }
    }

    fn note_format(&self, format: u16) {
        let mut state = self.state();
        state.format = state.format.max(format);
    }

    /// The format of a snapshot with the stubs and chunks of its shard.
    pub(super) fn format(&self) -> u16 {
        self.state().format.max(TIERING_FORMAT)
    }

    /// Whether the node has the memory for loads that no command needs.
    pub(super) fn may_load(&self) -> bool {
        !self.state().keeps_stubs
    }

    /// Whether a further read of a value loads it.
    pub(in crate::store) fn loads_at_read(&self, id: ValueId) -> bool {
        let state = self.state();
        !state.keeps_stubs && state.read_ids.contains(id)
    }
}

fn records_of(value: &Long) -> Tree {
    value
        .large()
        .expect("a chunk is read as a tree")
        .items
        .clone()
}

impl ChunkSource for ValueCache {
    fn fetch(&self, chunk: &Chunk, encoding: Encoding, bypasses_cache: bool) -> Tree {
        let read = || fetch::read_or_abort(&self.files, chunk.stub, encoding);
        if bypasses_cache {
            return records_of(&read());
        }
        self.records(chunk.stub.id).unwrap_or_else(|| {
            self.count_blocking_read();
            let value = read();
            let records = records_of(&value);
            self.insert(chunk.stub.id, Some(value));
            records
        })
    }

    fn on_loaded(&self, chunk: &Chunk, is_for_write: bool) {
        self.count_load(chunk.stub.len, is_for_write);
    }
}
