//! The encoding of raft's messages between the replicas of a shard, as sent over the link between two nodes.
//!
//! ```text
//!   frame    = message message ...                     of any shards: the heartbeats of all shards are one frame
//!   message  = shard u16 | kind u8 | flags u16 | from u64 | to u64 | term u64
//!              | the fields whose flags are set, in the order of their bits
//!              | entries, of an append              | snapshot, of a snapshot
//!
//!   kind       1 append             2 its response   fields: index log_term commit
//!                                                    reject index log_term commit reject_hint request_snapshot
//!              3 vote request       4 its response   index log_term commit commit_term priority context
//!              5 pre-vote request   6 its response     (the requests); reject commit commit_term (the responses)
//!              7 heartbeat          8 its response   commit context (both); commit_term (the heartbeat)
//!              9 snapshot          10 timeout now    none (both)
//!
//!   flags      bit 0 reject        no bytes: the flag is the field
//!              bit 1 index         u64               bit 5 reject_hint       u64
//!              bit 2 log_term      u64               bit 6 request_snapshot  u64
//!              bit 3 commit        u64               bit 7 priority          i64
//!              bit 4 commit_term   u64               bit 8 context           length u8 | bytes
//!
//!   entries  = count u32 | entry entry ...             the first has the index `index + 1`, the others follow
//!   entry    = term u64 | type u8 | length u32 | data  type 0: normal; 1: membership change (see `change`);
//!                                                      2, 3, 4: first, middle and last fragment (see `fragment`)
//!   snapshot = index u64 | term u64 | auto_leave u8
//!              | voters u16 | learners u16 | outgoing voters u16 | next learners u16      length of each list
//!              | id u64 ... | length u32 | data        data: what the receiver needs to fetch the snapshot
//! ```
//!
//! Integers are little-endian. A heartbeat takes 45 bytes. A message has the fields that raft reads of its kind. There
//! is one addition: the `commit_term` of a heartbeat, which is the term of the entry at its commit index. A replica
//! whose disk was restored to an earlier state may have another entry there. Reads need no messages of their own: a
//! leader confirms its leadership by the context of heartbeats, and other replicas do not forward reads to it.
//!
//! A message has exactly one encoding: a flag is set if and only if its field is not zero. Encoding the result of
//! [`decode`] returns the same bytes; all other bytes are rejected. A well-formed message may still be wrong:
//! [`check`] validates it before raft sees it.
//!
//! Invariants: no number is above [`NUMBER_MAX`], ids included; no memory is allocated for bytes that were not
//! received.
//!
//! Deliberately absent: checksums and encryption, which belong to the link; protobuf, whose parser never sees bytes
//! from a peer; message types that are never sent between replicas, such as proposals.

pub mod change;
pub mod check;

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType, Snapshot};

use super::fragment::Fragment;
use super::section::NUMBER_MAX;
use crate::command::binary::{Malformed, Reader, put_fixed};

/// Longest context of a message, in bytes.
pub const CONTEXT_BYTES_MAX: usize = 64;
/// Longest data of a snapshot message, in bytes.
pub const SNAPSHOT_BYTES_MAX: usize = 64 << 10;
/// Most replica ids in a snapshot message.
pub const MEMBERS_MAX: usize = 1_000;

/// Bytes of an entry without its data.
const ENTRY_BYTES_MIN: usize = 8 + 1 + 4;
const ID_BYTES: usize = 8;

const REJECT: u16 = 1 << 0;
const INDEX: u16 = 1 << 1;
const LOG_TERM: u16 = 1 << 2;
const COMMIT: u16 = 1 << 3;
const COMMIT_TERM: u16 = 1 << 4;
const REJECT_HINT: u16 = 1 << 5;
const REQUEST_SNAPSHOT: u16 = 1 << 6;
const PRIORITY: u16 = 1 << 7;
const CONTEXT: u16 = 1 << 8;

const OF_VOTE: u16 = INDEX | LOG_TERM | COMMIT | COMMIT_TERM | PRIORITY | CONTEXT;
const OF_VOTE_RESPONSE: u16 = REJECT | COMMIT | COMMIT_TERM;
const OF_APPEND_RESPONSE: u16 = REJECT | INDEX | LOG_TERM | COMMIT | REJECT_HINT | REQUEST_SNAPSHOT;

/// Code, raft type, and permitted flags of each kind of message.
const KINDS: [(u8, MessageType, u16); 10] = [
    (1, MessageType::MsgAppend, INDEX | LOG_TERM | COMMIT),
    (2, MessageType::MsgAppendResponse, OF_APPEND_RESPONSE),
    (3, MessageType::MsgRequestVote, OF_VOTE),
    (4, MessageType::MsgRequestVoteResponse, OF_VOTE_RESPONSE),
    (5, MessageType::MsgRequestPreVote, OF_VOTE),
    (6, MessageType::MsgRequestPreVoteResponse, OF_VOTE_RESPONSE),
    (7, MessageType::MsgHeartbeat, COMMIT | COMMIT_TERM | CONTEXT),
    (8, MessageType::MsgHeartbeatResponse, COMMIT | CONTEXT),
    (9, MessageType::MsgSnapshot, 0),
    (10, MessageType::MsgTimeoutNow, 0),
];

/// Appends a message of raft for `shard` to `out`.
///
/// # Panics
/// The message is of a type that is never sent between replicas, or has a field that its kind does not permit.
pub fn encode(shard: u16, message: &Message, out: &mut Vec<u8>) {
    let kind = message.get_msg_type();
    let (code, _, allowed) = KINDS
        .into_iter()
        .find(|(_, it, _)| *it == kind)
        .unwrap_or_else(|| panic!("{kind:?} is never sent to a peer"));
    let numbers = numbers(message);
    let mut flags = if message.reject { REJECT } else { 0 };
    for (flag, number) in numbers {
        flags |= if number != 0 { flag } else { 0 };
    }
    if !message.context.is_empty() {
        flags |= CONTEXT;
    }
    let (is_append, is_snapshot) = (
        kind == MessageType::MsgAppend,
        kind == MessageType::MsgSnapshot,
    );
    assert!(
        flags & !allowed == 0
            && (is_append || message.entries.is_empty())
            && is_snapshot == message.has_snapshot()
            && message.deprecated_priority == message.priority.max(0) as u64,
        "{kind:?} has a field that cannot be encoded"
    );
    out.extend_from_slice(&shard.to_le_bytes());
    out.push(code);
    out.extend_from_slice(&flags.to_le_bytes());
    for number in [message.from, message.to, message.term] {
        put_fixed(number, out);
    }
    let present = numbers.into_iter().filter(|(_, number)| *number != 0);
    present.for_each(|(_, number)| put_fixed(number, out));
    if flags & CONTEXT != 0 {
        let len = message.context.len();
        assert!(len <= CONTEXT_BYTES_MAX, "a context of {len} bytes");
        out.push(len as u8);
        out.extend_from_slice(&message.context);
    }
    if is_append {
        put_entries(message, out);
    }
    if is_snapshot {
        put_snapshot(message.get_snapshot(), out);
    }
}

/// The eight-byte fields, in the order of their flags.
fn numbers(message: &Message) -> [(u16, u64); 7] {
    [
        (INDEX, message.index),
        (LOG_TERM, message.log_term),
        (COMMIT, message.commit),
        (COMMIT_TERM, message.commit_term),
        (REJECT_HINT, message.reject_hint),
        (REQUEST_SNAPSHOT, message.request_snapshot),
        (PRIORITY, message.priority as u64),
    ]
}

fn put_entries(message: &Message, out: &mut Vec<u8>) {
    put_len(message.entries.len(), out);
    for (at, entry) in (message.index + 1..).zip(message.entries.iter()) {
        assert!(
            entry.index == at && !entry.sync_log,
            "entries are contiguous and have no fields besides their data"
        );
        put_fixed(entry.term, out);
        out.push(match entry.get_entry_type() {
            EntryType::EntryNormal => match Fragment::of(entry) {
                Fragment::Whole => 0,
                fragment => 1 + fragment as u8,
            },
            EntryType::EntryConfChangeV2 => 1,
            EntryType::EntryConfChange => panic!("membership changes have version 2"),
        });
        put_len(entry.data.len(), out);
        out.extend_from_slice(&entry.data);
    }
}

fn put_snapshot(snapshot: &Snapshot, out: &mut Vec<u8>) {
    let meta = snapshot.get_metadata();
    let members = meta.get_conf_state();
    let lists = member_lists(members);
    let ids: usize = lists.iter().map(|ids| ids.len()).sum();
    assert!(
        ids <= MEMBERS_MAX && snapshot.data.len() <= SNAPSHOT_BYTES_MAX,
        "a snapshot message is small"
    );
    put_fixed(meta.index, out);
    put_fixed(meta.term, out);
    out.push(u8::from(members.auto_leave));
    for ids in lists {
        out.extend_from_slice(&(ids.len() as u16).to_le_bytes());
    }
    lists.concat().into_iter().for_each(|id| put_fixed(id, out));
    put_len(snapshot.data.len(), out);
    out.extend_from_slice(&snapshot.data);
}

fn member_lists(members: &ConfState) -> [&[u64]; 4] {
    [
        members.get_voters(),
        members.get_learners(),
        members.get_voters_outgoing(),
        members.get_learners_next(),
    ]
}

fn put_len(len: usize, out: &mut Vec<u8>) {
    let len = u32::try_from(len).expect("a message is smaller than 4 GiB");
    out.extend_from_slice(&len.to_le_bytes());
}

/// Decodes the message at the front of `frame`; returns its shard, the message, and its length in bytes.
///
/// # Errors
/// The message is malformed.
pub fn decode(frame: &[u8]) -> Result<(u16, Message, usize), String> {
    let mut reader = Reader::new(frame);
    let shard = u16::from_le_bytes(array(&mut reader)?);
    let code = reader.byte().map_err(malformed)?;
    let (_, kind, allowed) = KINDS
        .into_iter()
        .find(|(it, ..)| *it == code)
        .ok_or_else(|| format!("a raft message has unknown kind {code}"))?;
    let flags = u16::from_le_bytes(array(&mut reader)?);
    if flags & !allowed != 0 {
        return Err(format!(
            "a raft message of kind {code} has flags {flags:#06x}"
        ));
    }
    let mut message = Message::default();
    message.set_msg_type(kind);
    message.from = number(&mut reader)?;
    message.to = number(&mut reader)?;
    message.term = number(&mut reader)?;
    message.reject = flags & REJECT != 0;
    read_fields(&mut reader, flags, &mut message)?;
    match kind {
        MessageType::MsgAppend => {
            let entries = read_entries(&mut reader, message.index)?;
            message.set_entries(entries.into());
        }
        MessageType::MsgSnapshot => message.set_snapshot(read_snapshot(&mut reader)?),
        _ => {}
    }
    Ok((shard, message, frame.len() - reader.left()))
}

/// Reads the fields whose flags are set.
fn read_fields(reader: &mut Reader<'_>, flags: u16, message: &mut Message) -> Result<(), String> {
    let mut field = |flag| match flags & flag {
        0 => Ok(0),
        _ => match number(reader)? {
            0 => Err("a raft message has a flag for a field that is zero".to_owned()),
            number => Ok(number),
        },
    };
    message.index = field(INDEX)?;
    message.log_term = field(LOG_TERM)?;
    message.commit = field(COMMIT)?;
    message.commit_term = field(COMMIT_TERM)?;
    message.reject_hint = field(REJECT_HINT)?;
    message.request_snapshot = field(REQUEST_SNAPSHOT)?;
    if flags & PRIORITY != 0 {
        message.priority = priority(reader)?;
        // For compatibility with its own past, raft repeats a positive priority.
        message.deprecated_priority = message.priority.max(0) as u64;
    }
    if flags & CONTEXT != 0 {
        let len = usize::from(reader.byte().map_err(malformed)?);
        if !(1..=CONTEXT_BYTES_MAX).contains(&len) {
            return Err(format!("a raft message has a context of {len} bytes"));
        }
        message.context = Bytes::copy_from_slice(bytes(reader, len)?);
    }
    Ok(())
}

fn priority(reader: &mut Reader<'_>) -> Result<i64, String> {
    let priority = reader.fixed().map_err(malformed)? as i64;
    match priority.unsigned_abs() {
        1..=NUMBER_MAX => Ok(priority),
        _ => Err(format!("a raft message has a priority of {priority}")),
    }
}

fn read_entries(reader: &mut Reader<'_>, before: u64) -> Result<Vec<Entry>, String> {
    let count = length(reader)?;
    if count > reader.left() / ENTRY_BYTES_MIN {
        return Err(format!(
            "a raft message has fewer than the {count} announced entries"
        ));
    }
    if before + count as u64 > NUMBER_MAX {
        return Err("a raft message has entries with indices out of range".to_owned());
    }
    let mut entries = Vec::with_capacity(count);
    for index in (before + 1..).take(count) {
        let mut entry = Entry {
            index,
            term: number(reader)?,
            ..Entry::default()
        };
        let code = reader.byte().map_err(malformed)?;
        let len = length(reader)?;
        let data = bytes(reader, len)?;
        match code {
            0 => {}
            1 => {
                change::check_change(data)?;
                entry.set_entry_type(EntryType::EntryConfChangeV2);
            }
            2..=4 => Fragment::ALL[usize::from(code) - 1].mark(&mut entry),
            _ => {
                return Err(format!(
                    "an entry in a raft message has unknown type {code}"
                ));
            }
        }
        entry.data = Bytes::copy_from_slice(data);
        entries.push(entry);
    }
    Ok(entries)
}

fn read_snapshot(reader: &mut Reader<'_>) -> Result<Snapshot, String> {
    let mut snapshot = Snapshot::default();
    let meta = snapshot.mut_metadata();
    meta.index = number(reader)?;
    meta.term = number(reader)?;
    let mut members = ConfState {
        auto_leave: is_set(reader)?,
        ..ConfState::default()
    };
    let mut counts = [0; 4];
    for count in &mut counts {
        *count = usize::from(u16::from_le_bytes(array(reader)?));
    }
    let ids: usize = counts.iter().sum();
    if ids > MEMBERS_MAX || ids > reader.left() / ID_BYTES {
        return Err(format!(
            "a snapshot message has {ids} members: too many, or truncated"
        ));
    }
    let mut ids = |count| (0..count).map(|_| number(reader)).collect::<Result<_, _>>();
    members.set_voters(ids(counts[0])?);
    members.set_learners(ids(counts[1])?);
    members.set_voters_outgoing(ids(counts[2])?);
    members.set_learners_next(ids(counts[3])?);
    meta.set_conf_state(members);
    let len = length(reader)?;
    if len > SNAPSHOT_BYTES_MAX {
        return Err(format!("a snapshot message has {len} bytes of data"));
    }
    snapshot.data = Bytes::copy_from_slice(bytes(reader, len)?);
    Ok(snapshot)
}

fn number(reader: &mut Reader<'_>) -> Result<u64, String> {
    match reader.fixed().map_err(malformed)? {
        number @ 0..=NUMBER_MAX => Ok(number),
        number => Err(format!(
            "the number {number} in a raft message is out of range"
        )),
    }
}

fn is_set(reader: &mut Reader<'_>) -> Result<bool, String> {
    match reader.byte().map_err(malformed)? {
        0 => Ok(false),
        1 => Ok(true),
        code => Err(format!("a flag in a raft message has the value {code}")),
    }
}

fn length(reader: &mut Reader<'_>) -> Result<usize, String> {
    Ok(u32::from_le_bytes(array(reader)?) as usize)
}

fn bytes<'r>(reader: &mut Reader<'r>, len: usize) -> Result<&'r [u8], String> {
    reader.bytes(len as u64).map_err(malformed)
}

fn array<const N: usize>(reader: &mut Reader<'_>) -> Result<[u8; N], String> {
    let bytes = bytes(reader, N)?;
    Ok(std::array::from_fn(|at| bytes[at]))
}

fn malformed(error: Malformed) -> String {
    format!("a raft message: {error}")
}

#[cfg(test)]
mod tests;
