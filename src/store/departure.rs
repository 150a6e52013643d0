//! The keys that leave a shard in one step of a move.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::ops::Range;

use super::databases::Databases;
use super::images;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded};
use crate::command::layout::{Layout, POSITIONS};
use crate::command::ranges::MAIN;
use crate::command::session::RequestId;
use crate::command::session::{decode_numbers, encode_numbers};
use crate::testing::buggify::{self, Size};

/// Keys with larger values stay in their shard: their step would stop its clients for too long.
pub const MOVED_BYTES_MAX: usize = 16 << 20;
/// Keys that one call of a scan returns at most.
const SCAN_KEYS: usize = 512;

/// How much a shard reads for a step, unless a single key has more.
#[derive(Clone, Copy)]
pub struct Budget {
    /// Keys that it examines in each database.
    pub keys: usize,
    /// Bytes of those that leave.
    pub bytes: usize,
}

/// What a shard has found for a step, besides the images of the keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Departure {
    /// The position up to which it has searched.
    pub end: u64,
    /// The keys that are too large.
    pub pinned: BTreeSet<Key>,
    /// By session: the encoded numbers that all shards have to finish.
    pub finished: BTreeMap<u64, Key>,
    /// Number of all keys in the shard.
    pub keys: u64,
}

impl Departure {
    fn is_valid(&self) -> bool {
        self.finished.values().all(|it| decode_numbers(it).is_ok())
    }
}

encoded! { struct Departure { end, pinned, finished, keys } if Departure::is_valid }

impl Databases {
    /// The departure from the shard with this number, and the images. Keys that had expired at `at_ms` are left to
    /// the sweep.
    pub fn departure(
        &self,
        (shard, layout): (u16, &Layout),
        positions: Range<u64>,
        budget: Budget,
        at_ms: u64,
    ) -> (Departure, Vec<u8>) {
        let (mut end, mut leaving) = (positions.end, Vec::new());
        let may_leave = shard == MAIN || layout.from.loses(shard, &layout.to);
        for (db, store) in self.iter().filter(|_| may_leave) {
            let (mut cursor, mut calls) = (positions.start, budget.keys.div_ceil(SCAN_KEYS));
            let expected =
                (u128::from(end - cursor) * store.len() as u128 / u128::from(POSITIONS)) as usize;
            while cursor < end && calls > 0 {
                let next = store.scan(
                    cursor,
                    (2 * expected + 16).min(SCAN_KEYS),
                    at_ms,
                    &mut |key| {
                        if layout.from.owner(key) == shard && layout.to.owner(key) != shard {
                            let hash = store.hash(key);
                            leaving.extend(
                                store
                                    .lookup_hashed(hash, key, at_ms)
                                    .map(|it| (hash.position(), key, db, it)),
                            );
                        }
                    },
                );
                (cursor, calls) = (if next == 0 { POSITIONS } else { next }, calls - 1);
            }
            end = end.min(cursor);
        }
        leaving.sort_unstable_by_key(|&(position, key, db, _)| (position, key, db));
        let (mut pinned, mut out) = (BTreeSet::new(), Vec::new());
        for same_name in leaving.chunk_by(|one, next| one.1 == next.1) {
            let (position, key, ..) = same_name[0];
            if position >= end {
                break;
            }
            let bytes: usize = same_name.iter().map(|it| images::bytes(it.3)).sum();
            if bytes > buggify::size(Size::MovedKey, MOVED_BYTES_MAX) {
                pinned.insert(key.into());
                continue;
            }
            same_name
                .iter()
                .for_each(|it| images::put(it.2, key, Some(it.3), &mut out));
            if out.len() > budget.bytes {
                end = position + 1;
            }
        }
        let keys = self.len() as u64 * u64::from(may_leave);
        (
            Departure {
                end,
                pinned,
                finished: self.finished_numbers(layout),
                keys,
            },
            out,
        )
    }

    /// The fences of balancers follow the keys. A move also begins with a mark on their earlier requests.
    fn finished_numbers(&self, layout: &Layout) -> BTreeMap<u64, Key> {
        let mut all = BTreeMap::new();
        for (session, finished, end) in self.sessions().of_balancers() {
            all.insert(session, encode_numbers(finished).into());
            if layout.boundary.preparing > 0 && end > 1 {
                all.insert(
                    RequestId::single(session).before_move().session,
                    encode_numbers(std::slice::from_ref(&(1..end))).into(),
                );
            }
        }
        all
    }
}
