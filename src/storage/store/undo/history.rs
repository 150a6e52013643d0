//! The undo records of one key, merged: a read of its committed state takes no time for each of them.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::command::binary::Reader;
use crate::store::structures::large::Large;

/// What the undo records of a key up to the one with the number `newest` have replaced.
#[derive(Default)]
pub(in crate::store) struct History {
    /// Number of the oldest record, which has the committed expiry and encoding.
    pub(super) oldest: u64,
    pub(super) newest: u64,
    /// Number of the oldest image. Later records do not matter.
    pub(super) image: Option<u64>,
    /// Whether a patch before it has changed the expiry.
    pub(super) has_expiry: bool,
    /// What patches before it have overwritten in a long string.
    pub(super) string: Option<Overwritten>,
    /// The committed elements of a large collection with patches. They share most nodes with the current ones.
    pub(super) elements: Option<Large>,
}

/// The former length of a string, and those of its former bytes that were overwritten.
pub(super) struct Overwritten {
    pub(super) len: usize,
    /// By their positions. They do not overlap.
    parts: BTreeMap<usize, Vec<u8>>,
}

/// The former length of a string in a patch of the kind `Kind::Bytes`, and its former bytes with their positions.
pub(super) fn read_bytes(patch: &[u8]) -> (usize, Vec<(usize, &[u8])>) {
    let mut reader = Reader::new(patch);
    let len = reader.number().unwrap_or_default() as usize;
    let part = || Some((reader.number().ok()? as usize, reader.string().ok()?));
    (len, std::iter::from_fn(part).collect())
}

impl History {
    /// Adds the next patch of a string. Bytes that an earlier one has saved stay.
    pub(super) fn add_bytes(&mut self, patch: &[u8]) {
        let ((len, parts), known) = (read_bytes(patch), BTreeMap::new());
        let string = self.string.get_or_insert(Overwritten { len, parts: known });
        for (start, bytes) in parts {
            let (mut at, end) = (start, (start + bytes.len()).min(string.len));
            let known = string
                .parts(start..end)
                .map(|(start, part)| start..start + part.len());
            for known in known.chain(std::iter::once(end..end)).collect::<Vec<_>>() {
                if at < known.start {
                    string
                        .parts
                        .insert(at, bytes[at - start..known.start - start].to_vec());
                }
                at = known.end;
            }
        }
    }
}

impl Overwritten {
    /// The former bytes within a range, with their positions.
    pub(super) fn parts(&self, range: Range<usize>) -> impl Iterator<Item = (usize, &[u8])> {
        let before = self.parts.range(..range.start).next_back();
        let within = self.parts.range(range.start..range.end.max(range.start));
        before
            .into_iter()
            .chain(within)
            .filter_map(move |(&start, part)| {
                let (begin, end) = (start.max(range.start), (start + part.len()).min(range.end));
                (begin < end).then(|| (begin, &part[begin - start..end - start]))
            })
    }
}
