//! Readers: the keys of shards as of one moment, read in slices while commands are served.
//!
//! ```text
//!   pull ─▶ next turn: a slice of the store ─▶ its cold values ─▶ converter ─▶ delivery ─▶ consumer
//!    ▲                                         └─ on a pool thread, if that is slow ─┘        │
//!    └─────────────────────────── while its backlog is short ─────────────────────────────────┘
//! ```
//!
//! The consumer is the file of a snapshot or backup, another replica, a client of `SYNC`, or the SQL engine. It begins
//! the snapshots of the stores, and hands them to a reader, which is a pull producer in Twisted's terms.
//!
//! Invariants:
//!
//! 1. A reader has at most one slice in progress, and takes at most one in a turn.
//! 2. Its last delivery is the last slice or an error. It is gone afterwards, as after [`Engine::cancel_reader`].
//! 3. A reader that is gone has left no snapshot in a store, and it never ends the snapshot of a later reader.

use std::collections::{BTreeMap, VecDeque};
use std::{fmt, io};

use super::keyspace::Keyspace;
use super::{Engine, Event, Thread};
use crate::command::ranges::MAIN;
use crate::directory::expansion::{Expanded, Expansion, Slice};
use crate::reactor::timer::Nanos;
use crate::store::Taker;
use crate::store::cold::blocks::ChunkedLength;

/// Longer slices for SQL, which contain a long value, are converted on another thread. For shorter ones, a second busy
/// thread would take the processor from clients.
const INLINE_BYTES_MAX: usize = 32 << 10;

/// Identifies a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReaderId(u64);

/// The receiver of the slices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consumer {
    /// The file of a shard's snapshot. Only this one keeps the stubs of cold values.
    Snapshot,
    /// The file of a backup.
    Backup,
    /// A replica that lags behind the log.
    Replica,
    /// A client of `SYNC`.
    Client,
    /// The SQL engine.
    Query,
}

impl Consumer {
    /// Whether it is a file, which the engine writes itself.
    pub fn is_file(self) -> bool {
        matches!(self, Consumer::Snapshot | Consumer::Backup)
    }

    /// The backlog at which the next slice waits, in bytes.
    pub const fn backlog_bytes_max(self) -> usize {
        match self {
            Consumer::Snapshot | Consumer::Backup | Consumer::Replica => 4 << 20,
            Consumer::Query => 1 << 20,
            Consumer::Client => 512 << 10,
        }
    }

    fn taker(self) -> Taker {
        match self {
            Consumer::Query => Taker::Query,
            _ => Taker::Saver,
        }
    }
}

/// Converts the blocks of the stores to the format of a consumer. It may run on another thread.
pub trait Converter: Send {
    /// Whether it needs a key. The cold values of other keys are not read.
    fn wants(&self, _key: &[u8]) -> bool {
        true
    }

    /// Returns the output that is complete after these blocks. `lengths` are those of the collections with chunks that
    /// begin in them.
    fn convert(
        &mut self,
        blocks: &[Vec<u8>],
        lengths: Vec<ChunkedLength>,
        is_last: bool,
    ) -> Vec<Vec<u8>>;
}

/// Why a reader cannot deliver all keys.
#[derive(Debug)]
pub enum ReadError {
    /// A replica was replaced or removed before it was read.
    Replaced,
    /// A store could not copy a key that was about to change.
    NoMemory,
    /// A full disk waits for the end of the reader.
    NoSpace,
    /// A cold value is damaged or cannot be read.
    Unreadable(io::Error),
}

impl fmt::Display for ReadError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Replaced => out.write_str("a replica was replaced"),
            ReadError::NoMemory => out.write_str("no memory for the old values of changed keys"),
            ReadError::NoSpace => out.write_str("the full disk needs the space of deleted values"),
            ReadError::Unreadable(error) => error.fmt(out),
        }
    }
}

/// The output of one slice.
pub struct Output {
    /// The shard of its keys.
    pub shard: u16,
    /// The blocks of the store, or what the converter has made of them. Some may be empty.
    pub blocks: Vec<Vec<u8>>,
    /// Whether the reader has ended.
    pub is_last: bool,
}

/// The result of a pull.
pub type Delivery = Result<Output, ReadError>;

struct Reader {
    consumer: Consumer,
    /// The shards whose snapshots have not ended, in the order in which they are read.
    shards: VecDeque<u16>,
    /// By shard, if that has cold values. The one that is not among `shards` is delivering its values.
    expansions: BTreeMap<u16, Box<Expansion>>,
    /// `None` if the consumer takes the blocks as they are, or while a slice holds it.
    converter: Option<Box<dyn Converter>>,
    /// Whether a slice is scheduled, or is running on another thread.
    is_busy: bool,
    /// The error that the next pull gets.
    error: Option<ReadError>,
}

impl Reader {
    /// Fails if it cannot be completed.
    fn check(&mut self, keyspace: &mut Keyspace) {
        let taker = self.consumer.taker();
        // A backup or a replica continues on a full disk: each later attempt could be cancelled as well.
        let gives_way = matches!(self.consumer, Consumer::Client | Consumer::Query);
        if gives_way && self.expansions.values().any(|it| it.is_cancelled()) {
            self.fail(keyspace, ReadError::NoSpace);
        } else if self
            .shards
            .iter()
            .any(|&it| keyspace.has_snapshot_failed(it, taker))
        {
            self.fail(keyspace, ReadError::NoMemory);
        }
    }

    /// Takes the next slice, and returns it with its shard. `None`: it has no shard.
    fn take_slice(&mut self, keyspace: &mut Keyspace) -> Option<(u16, Slice)> {
        // The cold values of a shard precede the keys of the next one.
        let mut expanded = self.expansions.keys();
        let unfinished = expanded.find(|it| !self.shards.contains(it));
        let shard = *unfinished.or(self.shards.front())?;
        let slice = Slice::of(self.expansions.remove(&shard), || match self.consumer {
            Consumer::Query => keyspace.next_scan_block(shard),
            _ => keyspace.next_snapshot_blocks(shard),
        });
        if slice.is_last {
            self.shards.pop_front();
        }
        Some((shard, slice))
    }

    fn fail(&mut self, keyspace: &mut Keyspace, error: ReadError) {
        self.release(keyspace);
        self.error.get_or_insert(error);
    }

    /// Ends its snapshots and expansions.
    fn release(&mut self, keyspace: &mut Keyspace) {
        for shard in self.shards.drain(..) {
            keyspace.abandon_snapshot(shard, self.consumer.taker());
        }
        self.expansions.clear();
    }
}

/// The readers of a node.
#[derive(Default)]
pub struct Readers {
    all: BTreeMap<ReaderId, Reader>,
    begun: u64,
}

/// Gives a slice its cold values, and converts it. `is_gathered`: the snapshots of all stores have ended.
fn complete(
    slice: Slice,
    converter: &mut Option<Box<dyn Converter>>,
    is_gathered: bool,
) -> io::Result<Expanded> {
    let Some(converter) = converter else {
        return slice.expand();
    };
    let mut expanded = slice.expand_only(&|key| converter.wants(key))?;
    let is_last = is_gathered && expanded.expansion.is_none();
    let lengths = std::mem::take(&mut expanded.lengths);
    expanded.blocks = converter.convert(&expanded.blocks, lengths, is_last);
    Ok(expanded)
}

impl<T: Default + 'static> Engine<T> {
    /// Takes over the snapshots that these shards have just begun. Nothing is read before the first pull.
    pub fn begin_reader(
        &mut self,
        consumer: Consumer,
        shards: VecDeque<u16>,
        converter: Option<Box<dyn Converter>>,
    ) -> ReaderId {
        let mut expansions = BTreeMap::new();
        if consumer != Consumer::Snapshot
            && let Some(files) = self.snapshots.files()
        {
            // All begin now: they keep the cold values readable, also if a later snapshot saves their deletion.
            for &shard in &shards {
                let expansion = Expansion::begin(self.keyspace.shard(shard).store(), files);
                expansions.extend(expansion.map(|it| (shard, it)));
            }
        }
        let reader = Reader {
            consumer,
            shards,
            expansions,
            converter,
            is_busy: false,
            error: None,
        };
        self.readers.begun += 1;
        let id = ReaderId(self.readers.begun);
        self.readers.all.insert(id, reader);
        id
    }

    /// Requests the next delivery, unless one is in progress, or the consumer has not processed enough of the earlier
    /// ones. An error is delivered whatever the backlog is.
    pub fn pull(&mut self, id: ReaderId, backlog_bytes: usize) {
        let Some(reader) = self.readers.all.get_mut(&id) else {
            return;
        };
        reader.check(&mut self.keyspace);
        let has_room = backlog_bytes < reader.consumer.backlog_bytes_max();
        if !reader.is_busy && (has_room || reader.error.is_some()) {
            reader.is_busy = true;
            self.events
                .push_back(Event::ContinueReader(id, reader.consumer));
        }
    }

    /// Takes the next slice: in the turn after [`Event::ContinueReader`].
    pub fn continue_reader(&mut self, id: ReaderId, now: Nanos) {
        self.clock.now = now;
        let Some(reader) = self.readers.all.get_mut(&id) else {
            return;
        };
        reader.check(&mut self.keyspace);
        if let Some(error) = reader.error.take() {
            return self.deliver(id, Err(error));
        }
        let Some((shard, slice)) = reader.take_slice(&mut self.keyspace) else {
            // A query was planned for this node, which has lost all its leaderships since.
            let nothing = Output {
                shard: MAIN,
                blocks: Vec::new(),
                is_last: true,
            };
            return self.deliver(id, Ok(nothing));
        };
        let is_gathered = reader.shards.is_empty();
        let is_slow = match reader.consumer {
            // The last part of a collection may be short, and the whole one is encoded then.
            Consumer::Client => true,
            Consumer::Query => slice.needs_disk() || slice.bytes() > INLINE_BYTES_MAX,
            _ => slice.needs_disk(),
        };
        let mut converter = reader.converter.take();
        let work = move || (complete(slice, &mut converter, is_gathered), converter);
        let done = move |engine: &mut Self, (expanded, converter)| {
            engine.on_slice(id, shard, expanded, converter);
        };
        match is_slow {
            true => self.defer(Thread::Pool, work, done),
            false => done(self, work()),
        }
    }

    fn on_slice(
        &mut self,
        id: ReaderId,
        shard: u16,
        expanded: io::Result<Expanded>,
        converter: Option<Box<dyn Converter>>,
    ) {
        let Some(reader) = self.readers.all.get_mut(&id) else {
            return;
        };
        reader.converter = converter;
        reader.is_busy = false;
        if let Some(error) = reader.error.take() {
            return self.deliver(id, Err(error));
        }
        let delivery = expanded.map_err(ReadError::Unreadable).map(|expanded| {
            reader
                .expansions
                .extend(expanded.expansion.map(|it| (shard, it)));
            Output {
                shard,
                blocks: expanded.blocks,
                is_last: reader.shards.is_empty() && reader.expansions.is_empty(),
            }
        });
        self.deliver(id, delivery);
    }

    fn deliver(&mut self, id: ReaderId, delivery: Delivery) {
        let consumer = self.readers.all[&id].consumer;
        if !matches!(delivery, Ok(Output { is_last: false, .. })) {
            self.cancel_reader(id);
        }
        match consumer.is_file() {
            true => self.on_file_delivery(delivery),
            false => self
                .events
                .push_back(Event::Delivered(id, consumer, delivery)),
        }
    }

    /// Ends a reader. A delivery that is an event already still reaches its consumer, which ignores it.
    pub fn cancel_reader(&mut self, id: ReaderId) {
        if let Some(mut reader) = self.readers.all.remove(&id) {
            reader.release(&mut self.keyspace);
        }
    }

    /// A replica was replaced or removed, and with it the snapshots of its store.
    pub(super) fn on_shard_replaced(&mut self, shard: u16) {
        self.snapshots.on_shard_replaced(shard);
        for reader in self.readers.all.values_mut() {
            if reader.shards.contains(&shard) {
                reader.shards.retain(|&it| it != shard);
                reader.fail(&mut self.keyspace, ReadError::Replaced);
            }
        }
    }
}
