//! The dictionary of a shard: extendible hashing over small tables.
//!
//! ```text
//! hash (64 bits): dddd.................................   top `bits` bits -> directory
//! directory: [0][0][1][2][3][3][3][3]    a table of depth d owns 2^(bits-d) neighbouring cells
//! groups:    [table 0 .. table 15] [table 16 ..           never moved, so that growth does not copy tables
//! heap:      the entries of all tables
//! ```
//!
//! A full table splits in two by the next bit of the hash; if it already uses as many bits as the directory, the
//! directory doubles first. So the longest pause of growth is one table of a few hundred addresses (microseconds) and,
//! each time the store has doubled, a copy of six bytes per table. Tables are never merged; an empty one keeps its 1344
//! bytes for later keys.
//!
//! Invariants: the cells of a table are one aligned run; `totals` is the sum of all tallies.

use super::marked::MarkedKeys;
use super::table::{ENTRIES_MAX, INDEX_BYTES_PER_KEY, Item, Table, Tally, hash_of};
use super::tree::Edits;
use crate::shared::Shared;
use crate::store::cold::reader::ColdReader;
use crate::store::memory::entry::{self, Head};
use crate::store::memory::heap::Heap;
use crate::store::memory::long::Long;
use crate::store::memory::prefetch::Step;
use crate::store::snapshot::{Budget, Snapshot};
use crate::store::stored_key::StoredKey;
use crate::store::undo::undo_log::{Mark, UndoLog};
use crate::store::{Entry, HashSeed, Taker};

/// A directory has at most 2^24 cells (64 MiB), enough for 3.7 billion keys, more than a heap can hold.
const BITS_MAX: u8 = 24;
const GROUP_TABLES: usize = 16;
/// Most keys per table in a reserved dictionary. With more, nearly all tables would split. So loaded keys take no more
/// tables than they had when they were written.
const RESERVED_PER_TABLE: usize = ENTRIES_MAX + 24;
const HAS_READER: &str = "a dictionary with stubs has a reader";

/// The place of a key: its hash and the number of its table.
#[derive(Clone, Copy)]
pub(in crate::store) struct Place {
    pub(in crate::store) hash: u64,
    pub(in crate::store) table: u32,
}

/// See the module.
pub(in crate::store) struct Dict {
    seed: HashSeed,
    bits: u8,
    directory: Vec<u32>,
    groups: Vec<Vec<Table>>,
    tables: u32,
    totals: Tally,
    pub(in crate::store) heap: Heap,
    /// What uncommitted writes have replaced.
    pub(in crate::store) undo_log: UndoLog,
    /// Buffers for the edits of both trees of a large collection, kept from one change to the next.
    pub(in crate::store) spare_edits: [Option<Box<Edits>>; 2],
    /// Memory in which a small collection is changed, kept from one change to the next.
    buffer: Vec<u8>,
    /// Those in progress: at most one for each taker.
    snapshots: Vec<Snapshot>,
    /// The large bundle of a move.
    pub(in crate::store) marked: Option<Box<MarkedKeys>>,
    /// From the first definition of an index on.
    pub(in crate::store) indexing: Option<Box<crate::store::indexing::state::Indexing>>,
    /// From the first spill of the shard on.
    pub(in crate::store) cold: Option<Box<ColdReader>>,
}

impl Dict {
    pub(in crate::store) fn new(seed: HashSeed) -> Dict {
        let mut dict = Dict {
            seed,
            bits: 0,
            directory: vec![0],
            groups: Vec::new(),
            tables: 0,
            totals: Tally::default(),
            heap: Heap::new(),
            undo_log: UndoLog::default(),
            spare_edits: [None, None],
            buffer: Vec::new(),
            snapshots: Vec::new(),
            marked: None,
            indexing: None,
            cold: None,
        };
        dict.add_table(Table::new(0));
        dict
    }

    /// An empty dictionary with enough tables for `keys` keys.
    pub(in crate::store) fn with_capacity(seed: HashSeed, keys: usize) -> Dict {
        let tables = keys.div_ceil(RESERVED_PER_TABLE).max(1);
        let bits = (tables.next_power_of_two().ilog2() as u8).min(BITS_MAX);
        let mut dict = Dict {
            bits,
            directory: (0..1 << bits).collect(),
            groups: Vec::new(),
            tables: 0,
            ..Dict::new(seed)
        };
        for _ in 0..1u32 << bits {
            dict.add_table(Table::new(bits));
        }
        dict
    }

    /// Rebuilds the tables for another seed. The entries stay where they are.
    pub(in crate::store) fn rehash(&mut self, seed: HashSeed) {
        assert!(!self.has_snapshots(), "a snapshot is in progress");
        let old = std::mem::replace(self, Dict::with_capacity(seed, self.keys()));
        self.heap = old.heap;
        self.totals = old.totals;
        (self.undo_log, self.marked) = (old.undo_log, old.marked);
        self.cold = old.cold;
        self.marked.iter_mut().for_each(|it| it.on_rehash());
        if let Some(indexing) = old.indexing {
            self.indexing.insert(indexing).on_rehash();
        }
        self.undo_log.rehash(|key| seed.hash(key));
        for table in old.groups.into_iter().flatten() {
            for at in table.addresses() {
                let place = self.make_room(self.place_of_hash(hash_of(at, &self.heap, seed)));
                table_mut(&mut self.groups, place.table)
                    .take_over(&table, place.hash, at, &self.heap);
            }
        }
    }

    /// Drops the undo records up to `mark`.
    pub(in crate::store) fn commit(&mut self, mark: Mark) {
        if let Some(indexing) = &mut self.indexing {
            indexing.commit(mark, &self.undo_log);
        }
        self.undo_log
            .commit(mark, |value| self.heap.free_value(value));
    }

    /// Returns the dictionary and leaves an empty one.
    pub(in crate::store) fn take(&mut self) -> Dict {
        let old = std::mem::replace(self, Dict::new(self.seed));
        self.marked = old.marked.as_ref().map(|it| it.without_keys());
        self.cold = old.cold.as_ref().map(|it| it.sibling());
        old
    }

    pub(in crate::store) fn seed(&self) -> HashSeed {
        self.seed
    }

    pub(in crate::store) fn keys(&self) -> usize {
        self.totals.keys
    }

    pub(in crate::store) fn expiring(&self) -> usize {
        self.totals.expiring
    }

    /// Number of hashes whose fields may expire.
    pub(in crate::store) fn expiring_hashes(&self) -> usize {
        self.totals.expiring_hashes
    }

    /// Bytes of allocated memory, used or not, without those of a snapshot.
    pub(in crate::store) fn bytes(&self) -> usize {
        let tables = self.groups.len() * GROUP_TABLES * size_of::<Table>();
        let directory = self.directory.capacity() * size_of::<u32>();
        let indexes = self.indexing.as_ref().map_or(0, |it| it.bytes());
        self.heap.bytes() + tables + directory + indexes
    }

    /// Bytes of the buffers of its snapshots.
    pub(in crate::store) fn snapshot_memory(&self) -> usize {
        self.snapshots.iter().map(Snapshot::capacity).sum()
    }

    pub(in crate::store) fn heap(&self) -> &Heap {
        &self.heap
    }

    pub(in crate::store) fn tables(&self) -> u32 {
        self.tables
    }

    #[inline]
    pub(in crate::store) fn place(&self, key: &[u8]) -> Place {
        self.place_of_hash(self.seed.hash(key))
    }

    #[inline]
    pub(in crate::store) fn place_of_hash(&self, hash: u64) -> Place {
        Place {
            hash,
            table: self.directory[self.cell(hash)],
        }
    }

    /// The table whose keys begin with this hash prefix.
    #[inline]
    pub(in crate::store) fn table_of(&self, hash: u64) -> &Table {
        self.table(self.place_of_hash(hash).table)
    }

    /// The directory cell of a hash. Two shifts, because shifting by 64 at once is not allowed.
    #[inline]
    fn cell(&self, hash: u64) -> usize {
        (hash >> 1 >> (63 - self.bits)) as usize
    }

    #[inline]
    pub(in crate::store) fn table(&self, number: u32) -> &Table {
        table(&self.groups, number)
    }

    /// The address of a key's entry.
    #[inline]
    pub(in crate::store) fn find(&self, place: Place, key: &[u8]) -> Option<u32> {
        self.table(place.table).find(place.hash, key, &self.heap)
    }

    /// See [`Store::prefetch`](crate::store::database::Store::prefetch).
    #[inline]
    pub(in crate::store) fn prefetch(&self, hash: u64, step: Step) -> bool {
        let index = self.table_of(hash).index();
        if step == Step::Index {
            index.prefetch(hash);
            return true;
        }
        index.guess(hash).is_some_and(|at| match step {
            Step::Entry => {
                self.heap.prefetch(at);
                self.heap.has_outside()
            }
            _ => self.heap.prefetch_outside(at, step).is_some(),
        })
    }

    #[inline]
    pub(in crate::store) fn stored(&self, at: u32) -> StoredKey<'_> {
        self.stored_with(at, self.cold.as_deref())
    }

    /// The key at `at`. If its value is cold, this reader retains it.
    #[inline]
    pub(in crate::store) fn stored_with<'d>(
        &'d self,
        at: u32,
        reader: Option<&'d ColdReader>,
    ) -> StoredKey<'d> {
        let bytes = self.heap.get(at);
        let head = Head::read(bytes);
        let entry = self.heap.entry_of(head, bytes);
        match head.is_stub() || entry.large.is_some_and(|it| it.items.has_chunks()) {
            false => StoredKey::from(entry),
            true => StoredKey::from(entry).read_by(reader.expect(HAS_READER)),
        }
    }

    /// The reader of a dictionary that has a stub.
    pub(in crate::store) fn cold_reader(&self) -> &ColdReader {
        self.cold.as_ref().expect(HAS_READER)
    }

    /// The key at `at` with its value.
    #[inline]
    pub(in crate::store) fn entry(&self, at: u32) -> Entry<'_> {
        self.stored(at).read()
    }

    /// A reference to the value of an entry, unless it is in the heap's pages. A large collection is copied.
    pub(in crate::store) fn share(&mut self, at: u32) -> Option<Shared> {
        let entry = self.entry(at);
        if entry.large.is_some() {
            return Some(Shared::from(entry.flat().into_owned()));
        }
        if let Some(stub) = self.stored(at).stub() {
            return Some(self.cold_reader().fetch(stub, entry.encoding).share());
        }
        let place = Head::read(self.heap.get(at)).outside()?;
        Some(self.heap.share_outside(place))
    }

    /// Removed values whose memory the caller frees on another thread.
    pub(in crate::store) fn take_freed(&mut self) -> Vec<Long> {
        self.heap.take_freed()
    }

    pub(in crate::store) fn key(&self, at: u32) -> &[u8] {
        let bytes = self.heap.get(at);
        Head::read(bytes).key(bytes)
    }

    /// The record of the use of a key.
    #[inline]
    pub(in crate::store) fn access(&self, at: u32) -> u32 {
        entry::access(self.heap.get(at))
    }

    /// Bytes of memory that a key takes with its value and its place in the index.
    pub(in crate::store) fn bytes_of(&self, at: u32) -> usize {
        let outside = match Head::read(self.heap.get(at)).outside() {
            None => 0,
            Some(place) => self.heap.outside(place).allocated() + size_of::<Long>(),
        };
        self.heap.slot_bytes(at) + outside + INDEX_BYTES_PER_KEY
    }

    /// Whether the entry is absent at this time; see [`StoredKey::has_expired`].
    pub(in crate::store) fn has_expired(&self, at: u32, at_ms: u64) -> bool {
        self.stored(at).has_expired(at_ms)
    }

    pub(in crate::store) fn expiry(&self, at: u32) -> Option<u64> {
        let bytes = self.heap.get(at);
        Head::read(bytes).expiry(bytes)
    }

    /// An empty buffer, which [`give_buffer`](Self::give_buffer) returns.
    #[inline]
    pub(in crate::store) fn take_buffer(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.buffer)
    }

    #[inline]
    pub(in crate::store) fn give_buffer(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.buffer = buffer;
    }

    /// The memory of the entries, for changes that keep their lengths.
    #[inline]
    pub(in crate::store) fn heap_mut(&mut self) -> &mut Heap {
        &mut self.heap
    }

    /// The bytes of an entry, for changes that keep its length.
    #[inline]
    pub(in crate::store) fn bytes_mut(&mut self, at: u32) -> &mut [u8] {
        self.heap.get_mut(at)
    }

    /// Changes a table, then updates the sums and empties a sparse page of the heap. All addresses are invalid
    /// afterwards.
    #[inline]
    pub(in crate::store) fn change<R>(
        &mut self,
        place: Place,
        change: impl FnOnce(&mut Table, &mut Heap) -> R,
    ) -> R {
        let table = table_mut(&mut self.groups, place.table);
        let before = table.tally();
        let result = change(table, &mut self.heap);
        self.totals.move_by(before, table.tally());
        if let Some(page) = self.heap.take_sparse() {
            self.empty_page(page);
        }
        result
    }

    /// Adds a key that does not exist. Returns its place, which a split may have changed.
    #[inline]
    pub(in crate::store) fn insert(&mut self, place: Place, item: &Item<'_>) -> Place {
        let place = self.make_room(place);
        self.preserve(place, None);
        if let Some(marked) = &mut self.marked {
            marked.count(place.hash, item.key, 1);
        }
        self.change(place, |table, heap| table.insert(place.hash, item, heap));
        place
    }

    /// Must be called before the entry at `at` changes or is removed, and right before one is added (`None`), so that
    /// snapshots in progress get the old entry, and no earlier read shares its nodes.
    #[inline]
    pub(in crate::store) fn preserve(&mut self, place: Place, at: Option<u32>) {
        if let Some(reader) = &mut self.cold {
            reader.release_clones();
        }
        if self.has_snapshots() {
            self.preserve_in_snapshots(place, at);
        }
    }

    #[cold]
    fn preserve_in_snapshots(&mut self, place: Place, at: Option<u32>) {
        let table = table(&self.groups, place.table);
        for snapshot in &mut self.snapshots {
            snapshot.preserve(table, place, at, &mut self.heap);
        }
    }

    /// The snapshot that a taker has in progress.
    pub(in crate::store) fn snapshot(&self, taker: Taker) -> Option<&Snapshot> {
        self.snapshots.iter().find(|it| it.taker == taker)
    }

    pub(in crate::store) fn snapshot_mut(&mut self, taker: Taker) -> Option<&mut Snapshot> {
        self.snapshots.iter_mut().find(|it| it.taker == taker)
    }

    #[inline]
    pub(in crate::store) fn has_snapshots(&self) -> bool {
        !self.snapshots.is_empty()
    }

    /// Starts a snapshot of the keys that begin with `prefix`. The taker has none in progress.
    pub(in crate::store) fn begin_snapshot(&mut self, taker: Taker, prefix: &[u8]) {
        let snapshot = Snapshot::new(taker, self.tables, prefix);
        self.snapshots.push(snapshot);
    }

    /// Continues a snapshot in progress. Returns true if it is complete.
    pub(in crate::store) fn advance_snapshot(&mut self, taker: Taker, mut budget: Budget) -> bool {
        let snapshot = self.snapshots.iter_mut().find(|it| it.taker == taker);
        let snapshot = snapshot.expect("one is in progress");
        while snapshot.emit_parts(&mut self.heap, &mut budget) {
            let Some(number) = snapshot.progress.next_table() else {
                return true;
            };
            if !snapshot.walk(table(&self.groups, number), &mut self.heap, &mut budget) {
                return false;
            }
        }
        false
    }

    /// Ends the snapshot of a taker, complete or not.
    pub(in crate::store) fn end_snapshot(&mut self, taker: Taker) {
        for snapshot in self.snapshots.extract_if(.., |it| it.taker == taker) {
            snapshot.abandon(&mut self.heap);
        }
        // Most dictionaries have no snapshot most of the time.
        self.snapshots.shrink_to_fit();
    }

    /// Moves the entries of a sparse page to other pages.
    fn empty_page(&mut self, page: u32) {
        for at in self.heap.live(page) {
            let hash = hash_of(at, &self.heap, self.seed);
            let number = self.place_of_hash(hash).table;
            let new_at = self.heap.relocate(at);
            table_mut(&mut self.groups, number).repoint(hash, at, new_at);
        }
    }

    /// The place to insert a key: splits its table until that has a free slot.
    fn make_room(&mut self, mut place: Place) -> Place {
        while self.table(place.table).len() == ENTRIES_MAX {
            self.split(place);
            place.table = self.directory[self.cell(place.hash)];
        }
        place
    }

    fn split(&mut self, place: Place) {
        let depth = self.table(place.table).depth();
        if depth == self.bits {
            self.double();
        }
        let table = table_mut(&mut self.groups, place.table);
        let before = table.tally();
        let snapshots = self.snapshots.iter();
        let pending = Vec::from_iter(snapshots.map(|it| it.progress.pending(place.table, table)));
        let upper = table.split(&self.heap, self.seed);
        for (snapshot, pending) in self.snapshots.iter_mut().zip(&pending) {
            let halves = [&*table, &upper];
            snapshot.progress.on_split(place.table, halves, pending);
        }
        self.totals.move_by(before, table.tally());
        self.totals.move_by(Tally::default(), upper.tally());
        let number = self.add_table(upper);
        let run = 1usize << (self.bits - depth);
        let first = self.cell(place.hash) & !(run - 1);
        let cells = &mut self.directory[first..first + run];
        assert!(
            cells.iter().all(|&cell| cell == place.table),
            "a table owns one aligned run"
        );
        cells[run / 2..].fill(number);
    }

    fn double(&mut self) {
        assert!(self.bits < BITS_MAX, "the heap is full first");
        let mut doubled = Vec::with_capacity(self.directory.len() * 2);
        doubled.extend(self.directory.iter().flat_map(|&table| [table, table]));
        self.directory = doubled;
        self.bits += 1;
    }

    fn add_table(&mut self, table: Table) -> u32 {
        if self
            .groups
            .last()
            .is_none_or(|group| group.len() == GROUP_TABLES)
        {
            self.groups.push(Vec::with_capacity(GROUP_TABLES));
        }
        let group = self.groups.last_mut().expect("just pushed");
        group.push(table);
        self.tables += 1;
        self.tables - 1
    }
}

/// The table of this number.
#[inline]
fn table(groups: &[Vec<Table>], number: u32) -> &Table {
    &groups[number as usize / GROUP_TABLES][number as usize % GROUP_TABLES]
}

#[inline]
fn table_mut(groups: &mut [Vec<Table>], number: u32) -> &mut Table {
    &mut groups[number as usize / GROUP_TABLES][number as usize % GROUP_TABLES]
}

impl Tally {
    /// Updates a sum in which a table was counted as `before` and now counts as `after`.
    #[inline]
    fn move_by(&mut self, before: Tally, after: Tally) {
        self.keys = self.keys + after.keys - before.keys;
        self.expiring = self.expiring + after.expiring - before.expiring;
        self.expiring_hashes =
            self.expiring_hashes + after.expiring_hashes - before.expiring_hashes;
    }
}
