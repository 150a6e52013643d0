//! A cluster gets further shards, and its keys other owners.

use std::sync::Arc;

use super::{Engine, Event};
use crate::command::layout::Layout;
use crate::directory::formats::layout_format;
use crate::topology::map::META;

impl<T: Default + 'static> Engine<T> {
    /// Adds absent shards up to this number.
    pub fn grow(&mut self, shards: u16) {
        if shards > self.keyspace.count() {
            self.batches
                .insert(&(self.keyspace.count().into()..shards.into()));
            self.keyspace.grow(shards, self.hash_seed);
        }
    }

    /// The identity of the data directory has so many shards now: their data may be written.
    pub fn on_shards_stored(&mut self, shards: u16) {
        self.snapshots.set_shards(
            &(0..shards).chain([META]).collect::<Vec<u16>>(),
            self.clock.now,
        );
    }

    /// Uses a committed layout from now on, if it is later than the known one. No unit may be running.
    pub fn set_layout(&mut self, layout: Arc<Layout>) {
        if self.keyspace.is_later(&layout) {
            self.grow(layout.shards);
            self.log.raise_version(layout_format(&layout));
            self.keyspace.set_layout(layout);
            // Other events may run units.
            self.events.push_front(Event::LayoutChanged);
        }
    }

    /// Uses the layouts of the shards with these indices, which have changed.
    pub(super) fn take_layouts(&mut self, indices: impl Iterator<Item = usize>) {
        if let Some(layout) = self.keyspace.later_layout(indices) {
            self.set_layout(layout);
        }
    }
}
