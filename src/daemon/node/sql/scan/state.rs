//! A scan of the keys of a shard, and the conversion of its entries to rows.

use std::collections::VecDeque;
use std::io;

use crate::access::user::User;
use crate::directory::expansion::{Expanded, Expansion, Slice};
use crate::engine::keyspace::Keyspace;
use crate::store::Taker;
use crate::store::columns::ColumnReader;

/// Bytes of columns in one reply, or up to one block more.
const BATCH_BYTES: usize = 64 << 10;

/// A scan of shards whose snapshots have begun together.
pub struct Scan {
    /// The shards whose snapshots have not ended. The first one is being read.
    pub(super) shards: VecDeque<u16>,
    /// Converts blocks, unless another thread is doing that.
    pub(super) converter: Option<Converter>,
    /// The expansion of the shard that is being read, if it has stubs, unless another thread holds it.
    pub(super) expansion: Option<Box<Expansion>>,
    /// The expansions of the shards that are read later.
    pub(super) later_expansions: VecDeque<Box<Expansion>>,
    pub(super) batches: VecDeque<Vec<u8>>,
    pub(super) is_scheduled: bool,
    /// Whether the engine waits for the next columns.
    pub(super) is_awaited: bool,
    /// The error, if it cannot be completed.
    pub loss: Option<&'static str>,
}

pub(super) struct Converter {
    parts: Vec<(ColumnReader, Selection)>,
    /// Whether each batch begins with the index of its part: a little-endian `u32`.
    is_numbered: bool,
}

/// The result of a slice.
pub(super) struct Converted {
    /// The batches that are full, or the last ones.
    pub(super) batches: Vec<Vec<u8>>,
    /// The expansion, unless it has ended.
    pub(super) expansion: Option<Box<Expansion>>,
}

impl Converter {
    /// Adds the rows of a slice. `is_gathered`: the snapshots of all shards have ended.
    pub(super) fn convert_slice(
        &mut self,
        slice: Slice,
        is_gathered: bool,
    ) -> io::Result<Converted> {
        let is_selected = |key: &[u8]| self.parts.iter().any(|(_, it)| it.contains(key));
        let Expanded {
            blocks, expansion, ..
        } = slice.expand_only(&is_selected)?;
        let mut batches = Vec::new();
        for (nth, block) in (1..).zip(&blocks) {
            let is_last = is_gathered && expansion.is_none() && nth == blocks.len();
            batches.extend(self.convert(block, is_last));
        }
        Ok(Converted { batches, expansion })
    }

    /// Adds the rows of a block. Returns the batches that are full or the last ones.
    fn convert(&mut self, block: &[u8], is_last: bool) -> Vec<Vec<u8>> {
        let mut batches = Vec::new();
        for (index, (reader, selection)) in (0u32..).zip(&mut self.parts) {
            let read = reader.read((block, is_last), &|key| selection.contains(key));
            read.expect("a snapshot gathers valid blocks");
            if is_last || reader.bytes() >= BATCH_BYTES {
                batches.push(match self.is_numbered {
                    true => [&index.to_le_bytes()[..], &reader.take()].concat(),
                    false => reader.take(),
                });
            }
        }
        batches
    }
}

/// The keys that are converted.
pub struct Selection {
    /// Only those that begin with these bytes.
    pub prefix: Vec<u8>,
    /// Only this one; `None`: all.
    pub key: Option<String>,
    /// Only those for which all of these [users](User::for_query) have a read pattern.
    pub users: Vec<User>,
    /// Only one of several shares: its number and their count. The CRC32C of a key decides, in all releases.
    pub share: Option<(u64, u64)>,
}

impl Selection {
    fn contains(&self, key: &[u8]) -> bool {
        let only = self.key.as_ref();
        let is_own =
            |(number, count)| u64::from(crc32c::crc32c(key)).checked_rem(count) == Some(number);
        let may_read = |user: &User| user.selectors.iter().any(|it| it.has_read_pattern(key));
        key.starts_with(&self.prefix)
            && self.share.is_none_or(is_own)
            && only.is_none_or(|only| only.as_bytes() == key)
            && self.users.iter().all(may_read)
    }
}

impl Scan {
    /// A scan that has begun. It has a part for each table that a query reads. `is_numbered`: each batch begins with
    /// the index of its part. Each shard with cold values has an expansion, in the order of the shards.
    pub fn new(
        shards: VecDeque<u16>,
        expansions: VecDeque<Box<Expansion>>,
        parts: Vec<(ColumnReader, Selection)>,
        is_numbered: bool,
    ) -> Scan {
        Scan {
            shards,
            converter: Some(Converter { parts, is_numbered }),
            expansion: None,
            later_expansions: expansions,
            batches: VecDeque::new(),
            is_scheduled: false,
            is_awaited: false,
            loss: None,
        }
    }

    /// Whether a full disk waits for the end of one of its expansions.
    pub(super) fn is_cancelled(&self) -> bool {
        let mut expansions = self.expansion.iter().chain(&self.later_expansions);
        expansions.any(|it| it.is_cancelled())
    }

    /// The shard of the next slice, and its expansion.
    pub(super) fn take_next(&mut self) -> (u16, Option<Box<Expansion>>) {
        if let Some(expansion) = self.expansion.take() {
            return (expansion.shard(), Some(expansion));
        }
        let shard = self.shards[0];
        let expansion = self.later_expansions.pop_front_if(|it| it.shard() == shard);
        (shard, expansion)
    }

    /// Ends its snapshots and expansions. The engine gets this error.
    pub(super) fn fail(&mut self, keyspace: &mut Keyspace, error: &'static str) {
        for shard in self.shards.drain(..) {
            keyspace.abandon_snapshot(shard, Taker::Query);
        }
        self.expansion = None;
        self.later_expansions.clear();
        self.loss = Some(error);
    }
}
