//! Small values that stand for a [remote key](crate::command::remote) in `main`.
//!
//! An *outline* has the type and the expiry of the key. That of a stream also has its last ids, which decide whether
//! XREAD waits. An *excerpt* has the elements that one command reads, or the pieces of an image so far.

use super::multi_key;
use super::stream::Stream;
use crate::command::encode::{self, Change};
use crate::command::op::{Action, Encoding, Op, ValueType};
use crate::command::operands::{End, score_of};
use crate::command::stream_id::StreamId;
use crate::store::databases::Databases;
use crate::store::stored_key::StoredKey;
use crate::store::structures::collection::{Collection, View, push_item, push_scored};
use crate::store::structures::large::Large;
use crate::store::structures::records;
use crate::store::structures::sequence::Items;
use crate::store::structures::table::Item;
use crate::store::{Entry, Stamp, images};
use crate::testing::buggify::{self, Size};
use crate::wire::request::{Args, OwnedArgs};

/// The least size of a piece: about three milliseconds of CPU time.
const PIECE_BYTES_MIN: usize = 64 << 10;
/// An image has about so many pieces at most, so that distant nodes complete it before the unit times out.
const PIECES_MAX: usize = 128;
/// Elements that are added to a piece at once.
const PIECE_STEP: usize = 16;

/// An excerpt that `main` has received.
#[derive(Debug)]
pub struct Excerpt {
    encoding: Encoding,
    large: Large,
}

impl Default for Excerpt {
    fn default() -> Excerpt {
        Excerpt {
            encoding: Encoding::ListTree,
            large: Large::default(),
        }
    }
}

/// The encoding and the elements in a well-formed image, if that is one of a large collection.
fn elements(image: &[u8]) -> Option<(Encoding, &[u8])> {
    match encode::changes(image).next()? {
        Change::One(Op {
            action: Action::Put {
                encoding, value, ..
            },
            ..
        }) if encoding.is_tree() => Some((encoding, value)),
        _ => None,
    }
}

impl Excerpt {
    /// The excerpt in a well-formed image; `None` if that is empty.
    pub fn of(image: &[u8]) -> Option<Excerpt> {
        let (encoding, value) = elements(image)?;
        let large = Large::from_flat(encoding, value)?;
        Some(Excerpt { encoding, large })
    }

    /// Adds the elements of a piece.
    pub fn extend(&mut self, image: &[u8]) {
        if let Some((encoding, value)) = elements(image) {
            let mut all = Collection::large(encoding, std::mem::take(&mut self.large));
            all.extend(value);
            (self.encoding, self.large) = (encoding, all.into_large().unwrap_or_default());
        }
    }

    /// Gives the outline of a key these elements, in constant time.
    pub fn replace_outline(&self, images: &mut Databases, db: u8, key: &[u8]) {
        let mut visit = images.get_mut(db).visit(key, Stamp::committed(0));
        let item = Item {
            key,
            value: &[],
            expire_at_ms: visit.expiry(),
            encoding: self.encoding,
            access: visit.last_access().unwrap_or(0),
            shared: None,
            large: Some(&self.large),
            is_stub: false,
        };
        visit.store(&item);
    }

    /// The excerpt as the value of a key.
    pub fn entry(&self) -> Entry<'_> {
        Entry {
            value: &[],
            expire_at_ms: None,
            encoding: self.encoding,
            large: Some(&self.large),
            continues: false,
        }
    }
}

/// The image of an entry with another value. It has no key.
fn image(entry: Entry<'_>, encoding: Encoding, value: &[u8]) -> Vec<u8> {
    let (mut out, large) = (Vec::new(), None);
    let entry = Entry {
        value,
        encoding,
        large,
        ..entry
    };
    images::put(0, b"", Some(entry), &mut out);
    out
}

/// The image of the outline of a key, or its deletion.
pub fn outline(stored: Option<StoredKey<'_>>) -> Vec<u8> {
    let stream = stored.filter(|it| it.encoding == Encoding::Stream);
    if let Some(entry) = stream.map(StoredKey::read)
        && let Ok(stream) = Stream::of_entry(entry)
    {
        let mut flat = header_of(entry);
        if let Some(id) = stream.last_id() {
            push_item(&mut flat, Encoding::Stream, &id.to_bytes());
        }
        return image(entry, Encoding::Stream, &flat);
    }
    let mut out = Vec::new();
    images::put(0, b"", stored.map(images::placeholder), &mut out);
    out
}

/// A flat stream with the header of this one.
fn header_of(entry: Entry<'_>) -> Vec<u8> {
    let mut flat = Vec::new();
    if let Some(header) = View::of(entry).names.and_then(|it| Items::Tree(it).get(0)) {
        records::push(&mut flat, &[&[1], header]);
    }
    flat
}

/// The image of up to `count` entries of a stream after an id. Empty if the entry has another type.
pub fn entries(entry: Entry<'_>, after: StreamId, count: usize) -> Vec<u8> {
    Stream::of_entry(entry).map_or(Vec::new(), |stream| {
        let found = stream.positions_after(after);
        let end = found.start + found.len().min(count);
        let mut flat = header_of(entry);
        let push = |record: &[u8]| push_item(&mut flat, Encoding::Stream, record);
        stream.entries.for_each(found.start..end, false, push);
        image(entry, Encoding::Stream, &flat)
    })
}

/// The image of the element at one end of a list. Empty if the entry has another type.
pub fn end(entry: Entry<'_>, end: End) -> Vec<u8> {
    multi_key::element_at(entry, end).map_or(Vec::new(), |element| {
        let mut flat = Vec::new();
        records::push(&mut flat, &[element]);
        image(entry, Encoding::ListTree, &flat)
    })
}

/// Whether an entry is a set or a sorted set.
pub fn has_members(entry: Entry<'_>) -> bool {
    let kind = entry.encoding.value_type();
    matches!(kind, ValueType::Set | ValueType::SortedSet)
}

/// The image of those of these members that a set or a sorted set has. Empty if the entry has another type.
pub fn members(entry: Entry<'_>, names: Args<'_>) -> Vec<u8> {
    if !has_members(entry) {
        return Vec::new();
    }
    let (view, mut flat) = (View::of(entry), Vec::new());
    for (name, score) in names.iter().filter_map(|it| Some((it, view.get(it)?))) {
        match entry.encoding.value_type() {
            ValueType::SortedSet => push_scored(&mut flat, score_of(score), name),
            _ => records::push(&mut flat, &[name]),
        }
    }
    image(entry, entry.encoding.large(), &flat)
}

/// All members of a set or a sorted set. None if the entry has another type.
pub fn names(entry: Entry<'_>) -> OwnedArgs {
    let all = has_members(entry).then(|| View::of(entry).all());
    all.into_iter().flatten().map(|(name, _)| name).collect()
}

fn piece_bytes(stored: StoredKey<'_>) -> usize {
    let least = buggify::size(Size::LentKey, PIECE_BYTES_MIN);
    least.max(stored.remote_bytes() / PIECES_MAX)
}

/// Whether the image of a key is sent in pieces. A sweep may remove fields of a hash between two of them.
pub fn has_pieces(stored: StoredKey<'_>) -> bool {
    stored.encoding.is_tree()
        && !stored.encoding.has_expiring_fields()
        && stored.remote_bytes() > piece_bytes(stored)
}

/// The image of the piece of a collection from a position on, and the position of the next piece.
pub fn piece(entry: Entry<'_>, start: usize) -> (Vec<u8>, Option<u64>) {
    let len = entry.large.map_or(0, |it| it.flat_len(entry.encoding));
    let (mut next, mut flat, bytes) = (start, Vec::new(), piece_bytes(entry.into()));
    while next < len && flat.len() < bytes {
        View::of(entry).flatten(next..len.min(next + PIECE_STEP), &mut flat);
        next += PIECE_STEP;
    }
    (
        image(entry, entry.encoding, &flat),
        (next < len).then_some(next as u64),
    )
}
