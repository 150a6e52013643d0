//! The encoding of the log: a record contains one section for each shard that has something to persist.
//!
//! ```text
//!   record  = section section ...
//!   section = shard u16 | term u64 | vote u64 | commit u64 | entries u32 | entry entry ...
//!           | shard u16 | term u64 | vote u64 | commit u64 | ffffffff    | base
//!   entry   = index u64 | term u64 | length u32 | data
//!   data    = nothing (a new leader's first entry) | at_ms u64 | change change ...
//!   base    = replica u64 | index u64 | term u64 | at_ms u64 | members | 0
//!           | replica u64 | index u64 | term u64 | at_ms u64 | members | 1 | length u32 | change change ...
//! ```
//!
//! Integers are little-endian. Changes are encoded by `command::encode`, members by [`members`](super::members). If the
//! highest bit of an entry's length is set, its data is a membership change in raft's own encoding. The next two bits
//! are its kind if it is a [fragment](super::fragment): 1 first, 2 middle, 3 last. An entry at the
//! index of an earlier one replaces that one and all later ones (Raft paper, section 5.3). A base replaces all entries:
//! the log continues after its index. The store up to that index is in a snapshot of that or a later index (0), or is
//! the result of applying these changes to an empty store (1).

use bytes::Bytes;
use raft::eraftpb::{Entry as RaftEntry, EntryType};

use super::fragment::Fragment;
use super::members::Members;
use crate::command::encode;
use crate::pulse;

/// The largest valid index, term or timestamp. No shard reaches it, and sums of two do not overflow.
pub const NUMBER_MAX: u64 = 1 << 62;

/// Bytes of a section with one entry, without the data of that entry.
pub const ENTRY_BYTES_MAX: usize = 2 + 3 * 8 + 4 + 2 * 8 + 4;

/// In place of the number of entries: a base follows.
const BASE: u32 = u32::MAX;
/// Bit of an entry's length: its data is a membership change.
const MEMBERS_BIT: u32 = 1 << 31;
/// Position of the two bits of an entry's length that contain the kind of a fragment.
const FRAGMENT_SHIFT: u32 = 29;
/// Longest data of an entry in a section, in bytes.
const DATA_BYTES_MAX: u32 = (1 << FRAGMENT_SHIFT) - 1;

/// A section, decoded.
#[derive(Debug, PartialEq, Eq)]
pub struct Section<'r> {
    /// Number of the shard.
    pub shard: u16,
    /// Raft's hard state.
    pub state: HardState,
    /// The new beginning of the log.
    pub base: Option<Base>,
    /// New entries, in order.
    pub entries: Vec<Entry<'r>>,
}

/// The beginning of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Base {
    /// Id of the replica that the log belongs to.
    pub replica: u64,
    /// Index of the last entry that the log does not contain.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The latest timestamp up to that entry, in unix milliseconds.
    pub at_ms: u64,
    /// Changes that turn an empty store into the store at that entry; `None`: a snapshot contains it.
    pub changes: Option<Vec<u8>>,
    /// Members of the group at that entry.
    pub members: Members,
}

/// Raft's hard state: what must be persisted (Raft paper, figure 2), and the commit index, which need not be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term seen.
    pub term: u64,
    /// The replica voted for in that term; 0: none.
    pub vote: u64,
    /// Everything up to this index is committed.
    pub commit: u64,
}

/// An entry of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'r> {
    /// Its index.
    pub index: u64,
    /// The term in which it was proposed.
    pub term: u64,
    /// Whether it changes the members of the group instead of the store.
    pub is_members: bool,
    /// Whether it is only a part of an entry.
    pub fragment: Fragment,
    /// Timestamp and changes; see [`body`].
    pub data: &'r [u8],
}

impl Entry<'_> {
    /// The same as an entry of raft, with a copy of its data or a reference to it.
    pub(super) fn to_raft(self, data: Bytes) -> RaftEntry {
        let mut entry = RaftEntry {
            index: self.index,
            term: self.term,
            data,
            ..RaftEntry::default()
        };
        self.fragment.mark(&mut entry);
        if self.is_members {
            entry.set_entry_type(EntryType::EntryConfChangeV2);
        }
        entry
    }
}

/// The record that sections are appended to.
pub trait RecordBuffer {
    /// Its bytes, to be appended to.
    fn bytes(&mut self) -> &mut Vec<u8>;

    /// Appends the data of an entry.
    fn put_data(&mut self, data: &Bytes) {
        self.bytes().extend_from_slice(data);
    }
}

impl RecordBuffer for Vec<u8> {
    fn bytes(&mut self) -> &mut Vec<u8> {
        self
    }
}

/// A record that refers to long data, which are copied when it is written.
#[derive(Debug, Default)]
pub struct RecordData {
    bytes: Vec<u8>,
    /// Long data, with their positions in `bytes`.
    inserted: Vec<(usize, Bytes)>,
    inserted_bytes: usize,
}

/// Room for a section with a few short writes, so that it needs one allocation.
const SHORT_SECTION_BYTES: usize = 256;
/// Shortest data that a record refers to.
const INSERTED_BYTES_MIN: usize = 64 << 10;

impl RecordBuffer for RecordData {
    fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    fn put_data(&mut self, data: &Bytes) {
        if data.len() < INSERTED_BYTES_MIN {
            return self.bytes.extend_from_slice(data);
        }
        self.inserted.push((self.bytes.len(), data.clone()));
        self.inserted_bytes += data.len();
    }
}

impl RecordData {
    /// Its length in bytes.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.inserted_bytes
    }

    /// Bytes of its memory, without the long data.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Whether it has no section.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Calls `call` with its pieces in order.
    #[inline(always)]
    pub fn with_pieces<R>(&self, call: impl FnOnce(&[&[u8]]) -> R) -> R {
        if self.inserted.is_empty() {
            return call(&[&self.bytes]);
        }
        let (mut pieces, mut end) = (Vec::new(), 0);
        for (at, data) in &self.inserted {
            pieces.extend([&self.bytes[end..*at], data]);
            end = *at;
        }
        pieces.push(&self.bytes[end..]);
        call(&pieces)
    }
}

impl From<Vec<u8>> for RecordData {
    fn from(bytes: Vec<u8>) -> RecordData {
        RecordData {
            bytes,
            ..RecordData::default()
        }
    }
}

/// Appends the header of a section; [`put_entry`] must then append as many entries as announced.
pub fn begin(out: &mut Vec<u8>, shard: u16, state: HardState, entries: usize) {
    let entries = u32::try_from(entries).expect("a batch has few entries");
    assert!(entries != BASE, "a batch has few entries");
    begin_with(out, shard, state, entries);
}

fn begin_with(out: &mut Vec<u8>, shard: u16, state: HardState, entries: u32) {
    out.reserve(SHORT_SECTION_BYTES);
    out.extend_from_slice(&shard.to_le_bytes());
    for number in [state.term, state.vote, state.commit] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    out.extend_from_slice(&entries.to_le_bytes());
}

/// Appends an entry to the current section.
pub(super) fn put_entry(record: &mut dyn RecordBuffer, entry: &RaftEntry) {
    let out = record.bytes();
    out.extend_from_slice(&entry.index.to_le_bytes());
    out.extend_from_slice(&entry.term.to_le_bytes());
    let len = u32::try_from(entry.data.len()).unwrap_or(u32::MAX);
    assert!(len <= DATA_BYTES_MAX, "long entries are split");
    let of_members = match entry.get_entry_type() {
        EntryType::EntryNormal => 0,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => MEMBERS_BIT,
    };
    let fragment = (Fragment::of(entry) as u32) << FRAGMENT_SHIFT;
    out.extend_from_slice(&(len | fragment | of_members).to_le_bytes());
    record.put_data(&entry.data);
}

/// Appends a section with a base.
pub(super) fn put_base(out: &mut Vec<u8>, shard: u16, state: HardState, base: &Base) {
    begin_with(out, shard, state, BASE);
    for number in [base.replica, base.index, base.term, base.at_ms] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    base.members.put(out);
    out.push(base.changes.is_some().into());
    if let Some(changes) = &base.changes {
        let len = u32::try_from(changes.len()).expect("the initial contents are small");
        out.extend_from_slice(&len.to_le_bytes());
        out.extend_from_slice(changes);
    }
}

/// Decodes the sections of a record.
///
/// # Errors
/// The record is malformed; where.
pub fn read(record: &[u8]) -> Result<Vec<Section<'_>>, String> {
    let mut reader = Reader { rest: record };
    let mut sections = Vec::new();
    while !reader.rest.is_empty() {
        let shard = u16::from_le_bytes(reader.array()?);
        let state = HardState {
            term: reader.u64()?,
            vote: reader.u64()?,
            commit: reader.u64()?,
        };
        let count = u32::from_le_bytes(reader.array()?);
        let (mut base, mut entries) = (None, Vec::new());
        match count {
            BASE => base = Some(reader.base()?),
            _ => {
                for _ in 0..count {
                    entries.push(reader.entry()?);
                }
            }
        }
        sections.push(Section {
            shard,
            state,
            base,
            entries,
        });
    }
    Ok(sections)
}

struct Reader<'r> {
    rest: &'r [u8],
}

impl<'r> Reader<'r> {
    fn take(&mut self, len: usize) -> Result<&'r [u8], String> {
        let (taken, rest) = self
            .rest
            .split_at_checked(len)
            .ok_or("a section is truncated")?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let bytes = self.take(N)?;
        Ok(std::array::from_fn(|at| bytes[at]))
    }

    fn u64(&mut self) -> Result<u64, String> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    fn entry(&mut self) -> Result<Entry<'r>, String> {
        let (index, term) = (self.u64()?, self.u64()?);
        let len = u32::from_le_bytes(self.array()?);
        Ok(Entry {
            index,
            term,
            is_members: len & MEMBERS_BIT != 0,
            fragment: Fragment::ALL[(len >> FRAGMENT_SHIFT) as usize % Fragment::ALL.len()],
            data: self.take((len & DATA_BYTES_MAX) as usize)?,
        })
    }

    fn base(&mut self) -> Result<Base, String> {
        let [replica, index, term, at_ms] = [self.u64()?, self.u64()?, self.u64()?, self.u64()?];
        let members = Members::take(&mut self.rest).ok_or("the members of a base are invalid")?;
        let changes = match self.array()? {
            [0] => None,
            [1] => {
                let len = u32::from_le_bytes(self.array()?) as usize;
                Some(self.take(len)?.to_vec())
            }
            _ => return Err("a base has an invalid flag for its changes".to_owned()),
        };
        let numbers = [replica, index, term, at_ms];
        if numbers.iter().any(|&number| number > NUMBER_MAX) || replica == 0 || index == 0 {
            return Err("a base has a number out of range".to_owned());
        }
        Ok(Base {
            replica,
            index,
            term,
            at_ms,
            members,
            changes,
        })
    }
}

/// Bytes of the timestamp before an entry's changes.
pub(super) const STAMP_BYTES: usize = 8;

/// The timestamp (unix milliseconds) and encoded changes of an entry; `None` for an empty entry.
///
/// # Errors
/// The timestamp is truncated or out of range.
pub fn body(data: &[u8]) -> Result<Option<(u64, &[u8])>, String> {
    if data.is_empty() {
        return Ok(None);
    }
    let (stamp, changes) = data
        .split_first_chunk::<STAMP_BYTES>()
        .ok_or("an entry is shorter than its timestamp")?;
    match u64::from_le_bytes(*stamp) {
        at_ms if at_ms <= NUMBER_MAX => Ok(Some((at_ms, changes))),
        _ => Err("the timestamp of an entry is out of range".to_owned()),
    }
}

/// Checks that the changes of an entry can be applied. Returns whether one is the record of a loan.
///
/// # Errors
/// The first invalid change.
pub(super) fn check_body(data: &[u8]) -> Result<bool, String> {
    let mut has_loan = false;
    let mut changes = body(data)?.map_or(&[][..], |(_, changes)| changes);
    while !changes.is_empty() {
        let (change, used) = encode::decode(changes).map_err(|error| error.to_string())?;
        has_loan |= matches!(change, encode::Change::Loan(_));
        pulse::tick_bytes(used);
        changes = &changes[used..];
    }
    Ok(has_loan)
}

/// A committed entry that is not applied completely.
#[derive(Debug)]
pub struct Committed {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// Its timestamp in unix milliseconds; 0 for an empty entry.
    pub at_ms: u64,
    /// Whether it changes the members of the group; then `changes` is the membership change in raft's encoding.
    pub is_members: bool,
    /// The changes that are not applied yet.
    pub changes: Bytes,
    /// Bytes of the allocation that contains them.
    pub allocated: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_with_long_data_is_the_same_when_it_is_joined() {
        let (mut copied, mut record) = (Vec::new(), RecordData::default());
        for len in [10, INSERTED_BYTES_MIN, 0, 200_000, INSERTED_BYTES_MIN - 1] {
            let entry = RaftEntry {
                data: vec![len as u8; len].into(),
                ..RaftEntry::default()
            };
            put_entry(&mut copied, &entry);
            put_entry(&mut record, &entry);
            assert_eq!(record.len(), copied.len());
        }
        assert!(record.bytes.len() < 100_000);
        assert!(record.with_pieces(|it| it.concat() == copied));
        assert_eq!(record.len(), copied.len());
    }
}
