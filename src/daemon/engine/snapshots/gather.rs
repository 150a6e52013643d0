//! Takes the slices of the snapshot or backup that is being written.

use std::io;

use super::{AHEAD_BYTES_MAX, Target};
use crate::directory::expansion::{Expanded, Slice};
use crate::engine::{Engine, Event, Thread};
use crate::reactor::timer::Nanos;
use crate::shard::meta::split_block;
use crate::store::Taker;

impl<T: Default + 'static> Engine<T> {
    /// Takes the next slice of the snapshot: once a turn, after [`Event::ContinueSnapshot`].
    pub fn continue_snapshot(&mut self, now: Nanos) {
        self.clock.now = now;
        let Some(active) = self.snapshots.active.as_mut().filter(|it| !it.is_expanding) else {
            return;
        };
        let has_failed = |&shard: &u16| self.keyspace.has_snapshot_failed(shard, Taker::Saver);
        active.lacks_memory |= !active.is_invalid && active.shards.iter().any(has_failed);
        active.is_invalid |= active.lacks_memory;
        if active.is_invalid {
            active.expansion = None;
            for shard in std::mem::take(&mut active.shards) {
                self.keyspace.abandon_snapshot(shard, Taker::Saver);
            }
        }
        let expansion = active.expansion.take();
        let next = expansion.as_ref().map(|it| it.shard());
        let Some(shard) = next.or(active.shards.front().copied()) else {
            return self.feed_snapshot();
        };
        let slice = match active.target {
            Target::Backup(_) => self.next_slice(shard, expansion),
            // Only this file keeps its stubs.
            Target::Snapshot(..) => Slice::of(None, || self.keyspace.next_snapshot_blocks(shard)),
        };
        let active = self.snapshots.active.as_mut().expect("found above");
        active.shards.pop_front_if(|_| slice.is_last);
        let begun = self.snapshots.begun;
        if !slice.needs_disk() {
            return self.on_expanded(begun, shard, slice.expand());
        }
        active.is_expanding = true;
        self.defer(
            Thread::Pool,
            || slice.expand(),
            move |engine, expanded| {
                engine.on_expanded(begun, shard, expanded);
            },
        );
    }

    /// Takes the blocks of a shard for the file that has begun with this count.
    fn on_expanded(&mut self, begun: u64, shard: u16, expanded: io::Result<Expanded>) {
        let is_current = self.snapshots.begun == begun;
        let Some(active) = self.snapshots.active.as_mut().filter(|_| is_current) else {
            return;
        };
        active.is_expanding = false;
        match expanded {
            Ok(Expanded {
                blocks, expansion, ..
            }) => {
                for block in blocks {
                    active.bytes += block.len();
                    active.blocks.extend(split_block(shard, block));
                }
                active.expansion = expansion;
            }
            // The file is discarded when no job holds its writer.
            Err(error) => {
                active.is_invalid = true;
                active.expansion_error = Some(error);
            }
        }
        let goes_on = !active.is_read() && active.bytes < AHEAD_BYTES_MAX;
        self.feed_snapshot();
        if goes_on {
            self.events.push_back(Event::ContinueSnapshot);
        }
    }
}
