//! What trimming with `~` removes: the entries that would be whole nodes in Redis.
//!
//! Redis begins a node when the last one has `stream-node-max-entries` entries, or the next entry would bring its
//! listpack to `stream-node-max-bytes`. Trimming leaves the first entry at the beginning of a node, so counting from
//! there finds the same nodes, unless single entries were deleted.
//!
//! A [long trim](is_long_trim) takes all nodes to be as long as the first one. It would otherwise read all the entries
//! that it removes, which may be on the disk.

use std::cell::Cell;
use std::ops::Range;

use crate::command::stream_id::{ID_BYTES, StreamId, Trim};
use crate::config::streams::StreamSettings;
use crate::store::Entry;
use crate::store::structures::records::{self, Records};
use crate::wire::number::parse_i64;

use super::stream::{Stream, id_at};

/// The head and the end of a listpack, and the four numbers around the fields of its first entry.
const NODE_BYTES: usize = 15;
/// The flags of an entry, and its number of words.
const ENTRY_BYTES: usize = 4;
/// The usual bytes of the fields of an entry, at most.
const FIELDS_BYTES: usize = 256;
/// Entries that a walk examines beyond the excess. That many XADD commands then need no walk.
const AHEAD_ENTRIES: usize = 32;
/// A walk over fewer entries is not remembered.
const REMEMBERED_ENTRIES_MIN: usize = 8;
/// Trimming examines about so many bytes of entries at most.
const WALKED_BYTES_MAX: usize = 512 << 10;
/// Streams whose last walks are remembered.
const REMEMBERED_STREAMS: usize = 32;

/// The first entries of a stream, all of which are in one node.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Walk {
    key_hash: u64,
    node_limits: [usize; 2],
    entries: usize,
    /// The ids and sizes of the first and the last one. Trimming and deleting change them.
    ends: [Option<(StreamId, usize)>; 2],
}

/// The last walks through first nodes. Without them, each XADD to a capped stream would examine half of a node.
///
/// A walk that fits another stream with the same key and ends can only delay its trimming, as `~` allows.
#[derive(Default)]
pub struct Walks([Cell<Option<Walk>>; REMEMBERED_STREAMS]);

fn integer_bytes(number: i64) -> usize {
    match number {
        0..=127 => 2,
        -4096..=4095 => 3,
        -32_768..=32_767 => 4,
        -8_388_608..=8_388_607 => 5,
        -2_147_483_648..=2_147_483_647 => 6,
        _ => 10,
    }
}

fn word_bytes(word: &[u8]) -> usize {
    match (parse_i64(word), word.len()) {
        (Some(number), _) => integer_bytes(number),
        (None, len @ ..64) => len + 2,
        (None, len @ ..126) => len + 3,
        (None, len @ ..4096) => len + 4,
        (None, len) => len + 7,
    }
}

/// A node that is being filled.
struct Node {
    first: StreamId,
    /// The fields of its first entry, as records. The chunk of that entry may be released.
    fields: Vec<u8>,
    entries: usize,
    bytes: usize,
}

impl Node {
    fn new(id: StreamId, words: Records<'_>) -> Node {
        let mut fields = Vec::with_capacity(words.0.len().min(FIELDS_BYTES));
        words
            .step_by(2)
            .for_each(|it| records::push(&mut fields, &[it]));
        Node {
            bytes: NODE_BYTES + words.step_by(2).map(word_bytes).sum::<usize>(),
            first: id,
            fields,
            entries: 0,
        }
    }

    fn has_room(&self, words: Records<'_>, settings: StreamSettings) -> bool {
        let bytes = self.bytes + words.map(<[u8]>::len).sum::<usize>();
        (settings.node_entries == 0 || self.entries < settings.node_entries)
            && (settings.node_bytes == 0 || bytes < settings.node_bytes)
    }

    fn add(&mut self, id: StreamId, words: Records<'_>) {
        let first = self.first;
        let differences = [
            id.ms.wrapping_sub(first.ms),
            id.number.wrapping_sub(first.number),
        ];
        let id_bytes: usize = differences
            .map(|it| integer_bytes(it.cast_signed()))
            .iter()
            .sum();
        let has_same_fields = words.step_by(2).eq(Records(&self.fields));
        let stored = match has_same_fields {
            true => words.skip(1).step_by(2).map(word_bytes).sum(),
            false => 2 + words.map(word_bytes).sum::<usize>(),
        };
        (self.entries, self.bytes) = (
            self.entries + 1,
            self.bytes + ENTRY_BYTES + id_bytes + stored,
        );
    }
}

/// How many of `len` entries trimming removes at most, if there is this `excess`.
pub(super) fn most_trimmed(
    len: usize,
    excess: usize,
    limit: Option<u64>,
    settings: StreamSettings,
) -> usize {
    match (limit, settings.node_entries) {
        (Some(0), _) => excess,
        (Some(limit), _) => excess.min(usize::try_from(limit).unwrap_or(len)),
        (None, 0) => excess.min(10_000),
        (None, entries) => excess.min(100 * entries.min(10_000)),
    }
}

/// Whether the removal of `most` of `len` entries with so many bytes is too long for a walk over them.
pub(super) fn is_long_trim(most: usize, len: usize, bytes: usize) -> bool {
    most as u128 * bytes as u128 > len as u128 * WALKED_BYTES_MAX as u128
}

/// Counts the entries in the first node of a stream.
pub(super) struct FirstNode {
    node: Option<Node>,
    settings: StreamSettings,
}

impl FirstNode {
    pub(super) fn new(settings: StreamSettings) -> FirstNode {
        FirstNode {
            node: None,
            settings,
        }
    }

    /// Takes the next entry. Returns false if that begins the second node.
    pub(super) fn add(&mut self, record: &[u8]) -> bool {
        let id = id_at(record, 0);
        let words = Records(&record[ID_BYTES..]);
        let is_within = self
            .node
            .as_ref()
            .is_none_or(|it| it.has_room(words, self.settings));
        if is_within {
            self.node
                .get_or_insert_with(|| Node::new(id, words))
                .add(id, words);
        }
        is_within
    }

    /// The most entries up to `most` that fill whole nodes of this length.
    pub(super) fn round_down(&self, most: usize) -> usize {
        most - most % self.node.as_ref().map_or(1, |it| it.entries)
    }
}

/// How many entries it examines to remove at most so many.
pub(super) fn most_examined(most: usize) -> usize {
    most + 1 + AHEAD_ENTRIES
}

/// The length of a stream, and how many entries trimming removes. `limit`: that of the command. `None`: no stream.
pub fn trimmed(
    walks: &Walks,
    (key, entry): (&[u8], Entry<'_>),
    (trim, limit): (Trim, Option<u64>),
    settings: StreamSettings,
) -> Option<(usize, usize)> {
    let stream = Stream::of_entry(entry).ok()?;
    let len = stream.entries.len();
    let excess = match trim {
        Trim::None => 0,
        Trim::MaxLen { len: kept, .. } => len.saturating_sub(usize::try_from(kept).unwrap_or(len)),
        Trim::MinId { id, .. } => stream.position(id),
    };
    let most = most_trimmed(len, excess, limit, settings);
    if most == 0 || most == len {
        return Some((len, most));
    }
    if is_long_trim(most, len, entry.large.map_or(0, |it| it.items.bytes())) {
        let mut first = FirstNode::new(settings);
        stream
            .entries
            .visit(0..most + 1, false, |record| first.add(record));
        return Some((len, first.round_down(most)));
    }
    if most < REMEMBERED_ENTRIES_MIN {
        return Some((len, last_node(stream, most, most + 1, settings).start));
    }
    let key_hash = twox_hash::XxHash3_64::oneshot(key);
    let walk_of = |entries: usize| Walk {
        key_hash,
        node_limits: [settings.node_entries, settings.node_bytes],
        entries,
        ends: [0, entries - 1].map(|at| {
            stream
                .entries
                .get(at)
                .map(|record| (id_at(record, 0), record.len()))
        }),
    };
    let last = &walks.0[key_hash as usize % REMEMBERED_STREAMS];
    let is_within = |it: &Walk| (most + 1..=most_examined(most)).contains(&it.entries);
    if (last.get().filter(is_within)).is_some_and(|it| it == walk_of(it.entries)) {
        return Some((len, 0));
    }
    // Streams that share a slot of the cache overwrite each other, so looking ahead would be wasted.
    let is_alone = last.get().is_none_or(|it| it.key_hash == key_hash);
    let end = if is_alone {
        most_examined(most)
    } else {
        most + 1
    };
    let node = last_node(stream, most, len.min(end), settings);
    last.set((node.start == 0).then(|| walk_of(node.end)));
    Some((len, node.start))
}

/// The positions below `end` of the last node that begins at `position` or before it.
fn last_node(
    stream: Stream<'_>,
    position: usize,
    end: usize,
    settings: StreamSettings,
) -> Range<usize> {
    let (mut start, mut at, mut node) = (0, 0, None::<Node>);
    stream.entries.visit(0..end, false, |record| {
        let (id, words) = (id_at(record, 0), Records(&record[ID_BYTES..]));
        if node.take_if(|it| !it.has_room(words, settings)).is_some() {
            if at > position {
                return false;
            }
            start = at;
        }
        node.get_or_insert_with(|| Node::new(id, words))
            .add(id, words);
        at += 1;
        true
    });
    start..at
}
