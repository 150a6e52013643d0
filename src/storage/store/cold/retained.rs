//! Values that stay in memory while their reader is borrowed, so that it can return references to them.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};

use crate::disk::values::name::ValueId;

/// Slots in the first group.
const FIRST_SLOTS: usize = 4;

/// A list to which values are added while others are borrowed.
pub(in crate::store) struct Retained<T> {
    slots: OnceLock<Box<Slots<T>>>,
    positions: Mutex<Positions>,
}

impl<T> Default for Retained<T> {
    fn default() -> Self {
        Retained {
            slots: OnceLock::new(),
            positions: Mutex::default(),
        }
    }
}

#[derive(Default)]
struct Positions {
    /// A command may read a value many times.
    by_id: BTreeMap<ValueId, usize>,
    next: usize,
}

/// Each group has twice the slots of the one before.
struct Slots<T> {
    group: Box<[OnceLock<T>]>,
    next: OnceLock<Box<Slots<T>>>,
}

impl<T> Slots<T> {
    fn new(count: usize) -> Box<Slots<T>> {
        Box::new(Slots {
            group: (0..count).map(|_| OnceLock::new()).collect(),
            next: OnceLock::new(),
        })
    }

    fn at(&self, position: usize) -> &OnceLock<T> {
        self.group.get(position).unwrap_or_else(|| {
            let next = self.next.get_or_init(|| Slots::new(2 * self.group.len()));
            next.at(position - self.group.len())
        })
    }
}

impl<T> Retained<T> {
    /// The value with this id. `read` returns it unless it is retained; without an id, it is always called.
    pub(in crate::store) fn get(&self, id: Option<ValueId>, read: impl FnOnce() -> T) -> &T {
        let position = {
            let mut all = self
                .positions
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let next = all.next;
            let position = id.map_or(next, |id| *all.by_id.entry(id).or_insert(next));
            all.next += usize::from(position == next);
            position
        };
        let slots = self.slots.get_or_init(|| Slots::new(FIRST_SLOTS));
        slots.at(position).get_or_init(read)
    }

    /// Its values.
    pub(in crate::store) fn values(&self) -> impl Iterator<Item = &T> {
        let groups = std::iter::successors(self.slots.get(), |it| it.next.get());
        groups.flat_map(|it| &it.group).map_while(OnceLock::get)
    }

    /// Frees all values. Returns whether there were any.
    #[inline]
    pub(in crate::store) fn clear(&mut self) -> bool {
        let positions = self.positions.get_mut();
        let positions = positions.unwrap_or_else(PoisonError::into_inner);
        let Some(slots) = self.slots.get_mut().filter(|_| positions.next > 0) else {
            return false;
        };
        *positions = Positions::default();
        slots.group.fill_with(OnceLock::new);
        slots.next.take();
        true
    }
}
