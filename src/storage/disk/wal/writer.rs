//! Appends to the log. Every call blocks, so the disk thread makes them.
//!
//! There are two kinds of errors. If [`is_full`] returns true, the call had no effect and may be repeated. After any
//! other error it is unknown which records are durable: the log is broken, rejects all further calls, and the process
//! must end. The next process reads what is on the disk.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::super::encryption::{Cipher, Entropy, TAG_BYTES};
use super::super::header::{Header, Kind as FileKind, SALT_BYTES};
use super::super::{DIRECTORY, Disk, history};
use super::manifest::{self, Extent, Position, Snapshots};
use super::preallocated::{Pool, Preallocated, PreallocationPlan};
use super::record::{self, ALIGN_BYTES, Codec, HEAD_BYTES, Head, Kind, OpenRecord};
use super::replay::End;
use super::{ActiveKey, PAYLOAD_BYTES_MAX, SegmentInfo, is_full, segment_name};
use crate::testing::failpoint::{self, Point};

/// Shortest allowed segment: header, open record and a few records.
pub const SEGMENT_BYTES_MIN: u64 = 256;

/// Capacity of the write buffer that is kept between appends.
const BUFFER_BYTES_KEPT: usize = 1 << 20;

/// A sync to run on any thread while the log is in use.
pub struct SyncPlan {
    /// File name of the segment; `None` if there is nothing to sync.
    name: Option<String>,
    sequence: u64,
    position: Option<Position>,
    is_broken: Arc<AtomicBool>,
}

/// Proof that all records below a sequence number are durable.
pub struct Synced {
    sequence: u64,
}

impl SyncPlan {
    /// Syncs all records that had been appended when the plan was made.
    ///
    /// # Errors
    /// The disk's. The log must not be used any more.
    pub fn run(self, disk: &dyn Disk) -> io::Result<Synced> {
        if let Some(name) = &self.name {
            check_usable(&self.is_broken)?;
            let position = self.position.as_ref();
            let synced = disk.sync(name);
            let noted = synced.and_then(|()| position.map_or(Ok(()), |it| it.write(disk)));
            // The next sync would succeed without the records that this one has lost.
            noted.inspect_err(|_| self.is_broken.store(true, Ordering::Relaxed))?;
        }
        Ok(Synced {
            sequence: self.sequence,
        })
    }
}

/// The segment that this process appends to.
struct Current {
    name: String,
    bytes: u64,
    codec: Codec,
}

/// The log, opened for appending.
pub struct Wal {
    disk: Arc<dyn Disk>,
    key: Option<ActiveKey>,
    entropy: Entropy,
    /// Version of the format of new segments.
    version: u16,
    segment_bytes: u64,
    preallocated: Pool,
    /// All segments, in order.
    segments: Vec<SegmentInfo>,
    /// `None` if the next append must start a segment.
    current: Option<Current>,
    /// Offset where the newest segment ends.
    end: u64,
    /// Checksum of the last record.
    chain: u32,
    /// Sequence number of the next record.
    sequence: u64,
    /// Records below this sequence number are durable.
    synced: u64,
    /// Shared with planned syncs.
    is_broken: Arc<AtomicBool>,
    manifest: Option<manifest::Writer>,
    /// The time with which released segments enter the [`history`]; `None`: they are reused or removed.
    pub history_ms: Option<u64>,
    /// The bytes of released segments that are kept for reuse. Two segments always are.
    pub spare_bytes_max: u64,
    /// The bytes to write next; kept for its capacity.
    buffer: Vec<u8>,
}

impl Wal {
    /// Opens the log at `end`, with segments of `segment_bytes` (a multiple of 8), encrypted if there is a key. Syncs
    /// the records that were read, because an earlier process may have failed to, and preallocates a segment for the
    /// first append. A full disk is not an error here, so that a node can start on it and serve reads:
    /// [`Wal::preallocate`] reports it, and [`Wal::room`] is 0.
    ///
    /// # Errors
    /// The disk's.
    pub fn open(
        disk: Arc<dyn Disk>,
        key: Option<ActiveKey>,
        entropy: Entropy,
        end: &End,
        segment_bytes: u64,
    ) -> io::Result<Wal> {
        assert!(segment_bytes >= SEGMENT_BYTES_MIN && segment_bytes.is_multiple_of(8));
        assert!(key.as_ref().is_none_or(|key| key.id != 0));
        disk.sync(DIRECTORY)?;
        failpoint::reach(Point::LogDirectorySynced);
        rewrite_unconfirmed(&*disk, end)?;
        let mut preallocated = Pool::open(Arc::clone(&disk), segment_bytes)?;
        match preallocated.make(0) {
            Err(error) if !is_full(&error) => return Err(error),
            Err(_) | Ok(()) => {}
        }
        Ok(Wal {
            disk,
            key,
            entropy,
            version: end.version,
            segment_bytes,
            preallocated,
            segments: end.segments.clone(),
            current: None,
            end: end.offset,
            chain: end.chain,
            sequence: end.sequence,
            synced: end.sequence,
            is_broken: Arc::default(),
            manifest: None,
            history_ms: None,
            spare_bytes_max: 0,
            buffer: Vec::new(),
        })
    }

    /// Keeps the [`manifest`] of the node with this name from now on. The log continues these snapshots.
    pub fn keep_manifest(&mut self, node: &str, snapshots: Snapshots) {
        self.manifest = Some(manifest::Writer::new(node, snapshots));
    }

    /// Replaces the snapshots that the log continues, before segments are [recycled](Self::recycle). They are durable.
    pub fn set_snapshots(&mut self, snapshots: Snapshots) {
        if let Some(manifest) = &mut self.manifest {
            manifest.snapshots = snapshots;
        }
    }

    /// Appends a record and returns the number of its segment. With `sync` the record is durable on return.
    ///
    /// # Errors
    /// See the module. After an error for lack of space the record never appears in the log.
    pub fn append(&mut self, payload: &[u8], sync: bool) -> io::Result<u64> {
        self.append_pieces(&[payload], sync)
    }

    /// The same for a payload in pieces.
    ///
    /// # Errors
    /// See [`append`](Self::append).
    pub fn append_pieces(&mut self, payload: &[&[u8]], sync: bool) -> io::Result<u64> {
        self.check_usable()?;
        assert!(record::payload_bytes(payload) <= PAYLOAD_BYTES_MAX);
        let fits = self.current.as_ref().is_some_and(|current| {
            let bytes = record::record_bytes(
                record::payload_bytes(payload),
                current.codec.cipher.is_some(),
            );
            self.end + bytes <= current.bytes
        });
        // Room for the framing too, which would otherwise double a long buffer.
        let framed = segment_bytes_for(record::payload_bytes(payload), self.key.is_some()) as usize;
        self.buffer.reserve_exact(framed + ALIGN_BYTES);
        let appended = match fits {
            true => self.append_to_current(payload, sync),
            false => self.start_segment(payload),
        };
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        appended.map(|()| self.newest())
    }

    /// Makes all appended records durable.
    ///
    /// # Errors
    /// The disk's. The log is broken then.
    pub fn sync(&mut self) -> io::Result<()> {
        self.check_usable()?;
        if self.synced < self.sequence {
            let name = segment_name(self.newest());
            self.disk.sync(&name).map_err(|error| self.fail(error))?;
            self.on_synced()?;
        }
        Ok(())
    }

    /// Notes that all appended records are durable, also in the manifest.
    fn on_synced(&mut self) -> io::Result<()> {
        self.synced = self.sequence;
        let written = self.position().map_or(Ok(()), |it| it.write(&*self.disk));
        written.map_err(|error| self.fail(error))
    }

    /// The position after the last record, if there is a manifest.
    fn position(&self) -> Option<Position> {
        let manifest = self.manifest.as_ref()?;
        Some(manifest.position(self.newest(), self.sequence))
    }

    /// The durable part of the log, from the segment `first` on.
    fn extent(&self, first: u64) -> Extent {
        Extent {
            first,
            newest: self.newest(),
            sequence: self.synced,
        }
    }

    /// Returns true if all appended records are durable.
    pub fn is_synced(&self) -> bool {
        self.synced == self.sequence
    }

    /// Plans a sync of all appended records that does not block the log. Pass its result to
    /// [`note_synced`](Self::note_synced).
    pub fn plan_sync(&self) -> SyncPlan {
        SyncPlan {
            name: (!self.is_synced()).then(|| segment_name(self.newest())),
            sequence: self.sequence,
            position: self.position(),
            is_broken: Arc::clone(&self.is_broken),
        }
    }

    /// Records the result of a planned sync.
    pub fn note_synced(&mut self, synced: &Synced) {
        self.synced = self.synced.max(synced.sequence);
    }

    /// Preallocates a segment if none is ready. Call it when idle, after an append.
    ///
    /// # Errors
    /// See the module. After an error for lack of space, [`Wal::room`] is what is left.
    pub fn preallocate(&mut self) -> io::Result<()> {
        self.check_usable()?;
        if self.preallocated.is_ready() {
            return Ok(());
        }
        self.preallocated
            .make(0)
            .map_err(|error| self.fail_unless_full(error))
    }

    /// Returns true if no preallocated segment is ready.
    #[inline]
    pub fn needs_preallocation(&self) -> bool {
        !self.preallocated.is_ready()
    }

    /// Plans a preallocated segment that can hold a payload of this length. Making it does not block the log. Pass it
    /// to [`add_preallocated`](Self::add_preallocated).
    pub fn plan_preallocation(&mut self, payload_bytes: u64) -> PreallocationPlan {
        let payload_bytes = payload_bytes.min(PAYLOAD_BYTES_MAX as u64) as usize;
        self.preallocated
            .plan(segment_bytes_for(payload_bytes, self.key.is_some()))
    }

    /// Adds a segment that was preallocated as planned.
    pub fn add_preallocated(&mut self, segment: Preallocated) {
        self.preallocated.add(segment);
    }

    /// The bytes of all preallocated segments.
    #[inline]
    pub fn spare_bytes(&self) -> u64 {
        self.preallocated.bytes()
    }

    /// Whether [`recycle`](Self::recycle) would remove preallocated segments with this
    /// [`spare_bytes_max`](Self::spare_bytes_max).
    pub fn has_more_spare_than(&self, bytes_max: u64) -> bool {
        self.preallocated.surplus(bytes_max).is_some()
    }

    /// Largest payload that the next append can take without allocating disk space.
    #[inline]
    pub fn room(&self) -> u64 {
        let first = record::first_offset(self.key.is_some());
        let next = self.preallocated.longest().saturating_sub(first);
        self.payload_in(next).max(self.room_in_segment())
    }

    /// Largest payload that the next append can take without starting a segment.
    #[inline]
    pub fn room_in_segment(&self) -> u64 {
        let current = self.current.as_ref();
        self.payload_in(current.map_or(0, |current| current.bytes - self.end))
    }

    /// Largest payload of a record of this length.
    #[inline]
    fn payload_in(&self, bytes: u64) -> u64 {
        let tag = if self.key.is_some() { TAG_BYTES } else { 0 };
        bytes
            .saturating_sub((HEAD_BYTES + tag) as u64)
            .min(PAYLOAD_BYTES_MAX as u64)
    }

    /// Releases the segments with numbers below `below`, for reuse or removal. The newest segment always stays, because
    /// it states where the log is.
    ///
    /// # Errors
    /// See the module.
    pub fn recycle(&mut self, below: u64) -> io::Result<()> {
        self.check_usable()?;
        let kept = self.extent(below.min(self.newest()));
        let is_released =
            |first: Option<&SegmentInfo>| first.is_some_and(|it| it.number < kept.first);
        if let Some(manifest) = &mut self.manifest
            && is_released(self.segments.first())
        {
            let released = manifest.release(&*self.disk, kept);
            released.map_err(|error| self.fail_unless_full(error))?;
        }
        while is_released(self.segments.first()) {
            self.recycle_first()
                .map_err(|error| self.fail_unless_full(error))?;
            self.segments.remove(0);
        }
        let trimmed = self.preallocated.trim(self.spare_bytes_max);
        trimmed.map_err(|error| self.fail_unless_full(error))
    }

    /// Encrypts all later records with another key, or not at all: the next append starts a segment. Removes
    /// preallocated segments with old records that are not encrypted with this key.
    ///
    /// # Errors
    /// See the module.
    pub fn set_key(&mut self, key: Option<ActiveKey>) -> io::Result<()> {
        self.check_usable()?;
        assert!(key.as_ref().is_none_or(|key| key.id != 0));
        self.key = key;
        self.current = None;
        self.preallocated
            .keep_only(self.key_id())
            .map_err(|error| self.fail_unless_full(error))
    }

    /// Version of the format of the next record.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Writes all later records to segments of at least this version. If it is higher than before, the next append
    /// starts a segment.
    #[inline]
    pub fn raise_version(&mut self, version: u16) {
        if version > self.version {
            (self.version, self.current) = (version, None);
        }
    }

    /// The segments, in order.
    pub fn segments(&self) -> &[SegmentInfo] {
        &self.segments
    }

    fn key_id(&self) -> u32 {
        self.key.as_ref().map_or(0, |key| key.id)
    }

    /// Number of the newest segment; 0: there is none.
    fn newest(&self) -> u64 {
        self.segments.last().map_or(0, |segment| segment.number)
    }

    #[inline]
    fn check_usable(&self) -> io::Result<()> {
        check_usable(&self.is_broken)
    }

    /// Marks the log as broken. The returned error is never [`is_full`], so that the call is not repeated.
    fn fail(&mut self, error: io::Error) -> io::Error {
        self.is_broken.store(true, Ordering::Relaxed);
        match is_full(&error) {
            true => io::Error::other(error),
            false => error,
        }
    }

    fn fail_unless_full(&mut self, error: io::Error) -> io::Error {
        match is_full(&error) {
            true => error,
            false => self.fail(error),
        }
    }

    /// Appends to the current segment, which has enough space.
    fn append_to_current(&mut self, payload: &[&[u8]], sync: bool) -> io::Result<()> {
        let current = self.current.as_ref().expect("it has enough space");
        let head = Head::new(Kind::Data, self.chain, self.sequence, self.synced);
        self.buffer.clear();
        let chain = current.codec.encode(head, payload, &mut self.buffer);
        let next = self.end + self.buffer.len() as u64;
        terminate(&mut self.buffer, current.bytes - self.end);
        failpoint::reach(Point::RecordFramed);
        if let Err(error) = self.disk.write(&current.name, self.end, &self.buffer) {
            return Err(self.retract(error));
        }
        failpoint::reach(Point::RecordWritten);
        if sync && let Err(error) = self.disk.sync(&current.name) {
            // The failed sync may have lost earlier records too, and those cannot be retracted.
            return Err(match self.synced == self.sequence {
                true => self.retract(error),
                false => self.fail(error),
            });
        }
        failpoint::reach(Point::RecordSynced);
        self.chain = chain;
        self.end = next;
        self.sequence += 1;
        if sync {
            self.on_synced()?;
        }
        Ok(())
    }

    /// Overwrites a record that was written partially for lack of space, so that it never appears. Also ends the
    /// segment, because the record's nonce is used.
    fn retract(&mut self, error: io::Error) -> io::Error {
        if !is_full(&error) {
            return self.fail(error);
        }
        let current = self.current.take().expect("the record was written to it");
        let zeros = [0; HEAD_BYTES];
        let retracted = self
            .disk
            .write(&current.name, self.end, &zeros)
            .and_then(|()| self.disk.sync(&current.name));
        match retracted {
            Err(error) => self.fail(error),
            Ok(()) => {
                self.synced = self.sequence;
                error
            }
        }
    }

    /// Starts a segment with this record.
    fn start_segment(&mut self, payload: &[&[u8]]) -> io::Result<()> {
        self.sync()?;
        let needed = segment_bytes_for(record::payload_bytes(payload), self.key.is_some());
        let taken = self.preallocated.take(needed);
        let mut file = taken.map_err(|error| self.fail_unless_full(error))?;
        let (codec, chain) = self.encode_start(&file, payload);
        file.key_id = Some(self.key_id());
        failpoint::reach(Point::SegmentBegun);
        let name = segment_name(codec.number);
        let renamed = (self.disk.write(&file.name, 0, &self.buffer))
            .and_then(|()| self.disk.sync(&file.name))
            .inspect(|()| failpoint::reach(Point::SegmentSynced))
            .and_then(|()| self.disk.rename(&file.name, &name));
        if let Err(error) = renamed {
            self.preallocated.add(file);
            return Err(self.fail_unless_full(error));
        }
        failpoint::reach(Point::SegmentRenamed);
        self.sync_directory()?;
        failpoint::reach(Point::SegmentNamed);
        self.segments.push(SegmentInfo {
            number: codec.number,
            bytes: file.bytes,
            key_id: self.key_id(),
        });
        self.chain = chain;
        self.end = needed;
        self.sequence += 2;
        self.synced = self.sequence;
        self.current = Some(Current {
            name,
            bytes: file.bytes,
            codec,
        });
        let extent = self.extent(self.segments[0].number);
        if let Some(manifest) = &mut self.manifest {
            let stored = manifest.store(&*self.disk, extent);
            stored.map_err(|error| self.fail(error))?;
        }
        Ok(())
    }

    /// Fills the buffer with the start of a segment: header, open record and first data record. Returns the chain value
    /// of the next record.
    fn encode_start(&mut self, file: &Preallocated, payload: &[&[u8]]) -> (Codec, u32) {
        let mut salt = [0; SALT_BYTES];
        (self.entropy)(&mut salt);
        let number = self.newest() + 1;
        let header = Header {
            kind: FileKind::Segment,
            version: self.version,
            key_id: self.key_id(),
            salt,
            number,
        };
        let header = header.encode();
        let codec = Codec {
            number,
            seed: record::seed(&header),
            first: self.sequence,
            cipher: (self.key.as_ref()).map(|key| Cipher::new(&key.secret, &salt)),
        };
        let open = OpenRecord {
            previous: self.newest(),
            previous_end: self.end,
            bytes: file.bytes,
        };
        self.buffer.clear();
        self.buffer.extend_from_slice(&header);
        let (first, synced) = (self.sequence, self.sequence);
        let head = Head::new(Kind::Open, self.chain, first, synced);
        let chain = codec.encode(head, &[&open.encode()], &mut self.buffer);
        let head = Head::new(Kind::Data, chain, first + 1, synced);
        let chain = codec.encode(head, payload, &mut self.buffer);
        terminate(&mut self.buffer, file.bytes);
        (codec, chain)
    }

    /// Keeps the first segment's file for reuse or in the history, or removes it.
    fn recycle_first(&mut self) -> io::Result<()> {
        let first = &self.segments[0];
        let name = segment_name(first.number);
        let is_reusable = first.bytes == self.segment_bytes
            && first.key_id == self.key_id()
            && self.history_ms.is_none()
            && self.preallocated.has_room(self.spare_bytes_max);
        if !is_reusable {
            history::retire(&*self.disk, &name, self.history_ms)?;
            failpoint::reach(Point::SegmentRemoved);
            return self.sync_directory();
        }
        let file = Preallocated {
            name: self.preallocated.new_name(),
            bytes: first.bytes,
            key_id: Some(first.key_id),
        };
        self.disk.rename(&name, &file.name)?;
        failpoint::reach(Point::SegmentRecycled);
        // Before it is overwritten: until then a crash may undo the renaming.
        self.sync_directory()?;
        failpoint::reach(Point::RecycledSegmentSynced);
        self.preallocated.add(file);
        Ok(())
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        (self.disk.sync(DIRECTORY)).map_err(|error| self.fail(error))
    }
}

#[inline]
fn check_usable(is_broken: &AtomicBool) -> io::Result<()> {
    match is_broken.load(Ordering::Relaxed) {
        true => Err(io::Error::other("the log is broken by an earlier failure")),
        false => Ok(()),
    }
}

/// Length of a segment whose only data record has this payload.
fn segment_bytes_for(payload_bytes: usize, is_encrypted: bool) -> u64 {
    record::first_offset(is_encrypted) + record::record_bytes(payload_bytes, is_encrypted)
}

/// Appends zeros where the checksums of the next record will be, unless the segment ends after `room` bytes. Old bytes
/// there would look like a torn record.
fn terminate(buffer: &mut Vec<u8>, room: u64) {
    if buffer.len() as u64 + ALIGN_BYTES as u64 <= room {
        buffer.extend_from_slice(&[0; ALIGN_BYTES]);
    }
}

/// Writes the same bytes again over the records that no later record confirms, and syncs them. After a failed sync in
/// an earlier process, this makes them durable.
fn rewrite_unconfirmed(disk: &dyn Disk, end: &End) -> io::Result<()> {
    let Some(last) = end.segments.last().filter(|_| end.confirmed < end.offset) else {
        return Ok(());
    };
    let name = segment_name(last.number);
    let bytes = usize::try_from(end.offset - end.confirmed).map_err(io::Error::other)?;
    let mut buffer = vec![0; bytes];
    if disk.read(&name, end.confirmed, &mut buffer)? < bytes {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    disk.write(&name, end.confirmed, &buffer)?;
    failpoint::reach(Point::RecordsRewritten);
    disk.sync(&name)
}
