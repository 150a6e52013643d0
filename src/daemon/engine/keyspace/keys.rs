//! The scan of KEYS, in slices. A transaction runs all of them at once, a [search](crate::engine::key_search) one in
//! each turn.
//!
//! A key that exists from the first slice to the last one is found exactly once; see [`Store::scan`].
//!
//! [`Store::scan`]: crate::store::database::Store::scan

use std::ops::Range;

use crate::command::glob::Glob;
use crate::store::working;
use crate::testing::buggify::{self, Size};
use crate::wire::reply::Reply;

use super::{Keyspace, put_keys};

/// Keys that one slice examines: about two milliseconds.
const SLICE_KEYS: usize = 10_000;
/// What a visit to a store counts at least, in keys: it may find only empty tables.
const VISIT_KEYS_MIN: usize = 256;
/// Bytes of a found key besides its text: in the list, and in the reply.
pub(in crate::engine) const FOUND_BYTES: usize = 16;

/// The progress of KEYS.
pub struct KeysScan {
    db: u8,
    pattern: Box<[u8]>,
    /// Indices of the shards that are left.
    shards: Range<usize>,
    /// The cursor in the first of them.
    position: u64,
    pub(in crate::engine) found: Vec<Box<[u8]>>,
    /// Bytes of those keys.
    pub(in crate::engine) bytes: usize,
    /// The error that has ended the search.
    pub(in crate::engine) failure: Option<&'static str>,
}

impl KeysScan {
    /// Replies with the keys that were found.
    pub fn reply(&self, reply: &mut Reply<'_>) {
        match self.failure {
            Some(text) => reply.error(text),
            None => put_keys(&self.found, reply),
        }
    }
}

impl Keyspace {
    /// Begins to search the keys that match `pattern`, in one shard or in all.
    pub fn begin_keys(&self, db: u8, pattern: &[u8], only: Option<u16>) -> KeysScan {
        KeysScan {
            db,
            pattern: pattern.into(),
            shards: self.range_of(only),
            position: 0,
            found: Vec::new(),
            bytes: 0,
            failure: None,
        }
    }

    /// Completes a search at once.
    pub fn finish_keys(&self, mut scan: KeysScan, at_ms: u64) -> KeysScan {
        while !self.continue_keys(&mut scan, at_ms) {}
        scan
    }

    /// Whether KEYS takes more than one slice.
    pub fn has_many_keys(&self, db: u8, only: Option<u16>) -> bool {
        self.sizes(db, self.range_of(only))[0] > buggify::size(Size::Job, SLICE_KEYS)
    }

    /// Examines the next keys. Returns true if the scan is complete.
    pub(in crate::engine) fn continue_keys(&self, scan: &mut KeysScan, at_ms: u64) -> bool {
        let mut left = buggify::size(Size::Job, SLICE_KEYS);
        let glob = Glob::new(&scan.pattern);
        let is_any = *scan.pattern == *b"*";
        while left > 0 && !scan.shards.is_empty() {
            let (mut seen, found) = (0, &mut scan.found);
            let store = self.shards[scan.shards.start].store().get(scan.db);
            scan.position = store.map_or(0, |store| {
                store.scan(scan.position, left, at_ms, &mut |key| {
                    seen += 1;
                    if is_any || glob.matches(key) {
                        found.push(key.into());
                        scan.bytes += key.len() + FOUND_BYTES;
                    }
                })
            });
            left = left.saturating_sub(seen.max(VISIT_KEYS_MIN));
            scan.shards.start += usize::from(scan.position == 0);
        }
        // The reply is written to a buffer that doubles.
        if let Err(text) = working::ask(3 * scan.bytes) {
            (scan.found, scan.failure) = (Vec::new(), Some(text));
            return true;
        }
        scan.shards.is_empty()
    }
}
