//! Moves allocations out of the sparse pages of the allocator.
//!
//! The allocator cuts short allocations of one *size class* from shared pages, and returns a page only when all of them
//! are freed. It always fills the oldest page that has room. So if each allocation of a class is copied once, the class
//! is compact afterwards, and no pointer needs a hint from the allocator.

use super::allocator::{self, SizeClass};

/// A class is sparse if this part of its pages is unused, and at least so many bytes.
const UNUSED_DIVISOR: usize = 8;
const UNUSED_BYTES_MIN: usize = 128 << 10;
/// The work of looking at an allocation, in bytes that could be copied meanwhile, and that of replacing it.
const VISIT_WORK: usize = 64;
const MOVE_WORK: usize = 512;

/// Copies the allocations of sparse classes, a slice at a time.
#[derive(Debug)]
pub struct Mover {
    /// The size of each class in ascending order, and whether it is sparse.
    classes: Vec<(usize, bool)>,
    work_left: usize,
    /// The number of allocations that were moved in the current slice.
    moved: u64,
}

impl Mover {
    /// For the classes that are sparse now; `None` if there is none.
    pub fn new() -> Option<Mover> {
        let is_sparse = |it: &SizeClass| {
            let unused = it.page_bytes.saturating_sub(it.used_bytes);
            unused >= UNUSED_BYTES_MIN.max(it.page_bytes / UNUSED_DIVISOR)
        };
        let all = allocator::size_classes().into_iter();
        let classes = Vec::from_iter(all.map(|it| (it.bytes, is_sparse(&it))));
        classes.iter().any(|it| it.1).then_some(Mover {
            classes,
            work_left: 0,
            moved: 0,
        })
    }

    /// Moves every allocation.
    pub fn of_all() -> Mover {
        Mover {
            classes: vec![(usize::MAX, true)],
            work_left: 0,
            moved: 0,
        }
    }

    /// Calls `run` with so much work, in bytes to copy. Returns its result and the number of moved allocations.
    pub fn slice<T>(&mut self, work: usize, run: impl FnOnce(&mut Mover) -> T) -> (T, u64) {
        self.work_left = work;
        // The cache of the thread would hand out the place that was freed last.
        let result = allocator::without_thread_cache(|| run(self));
        (result, std::mem::take(&mut self.moved))
    }

    /// Whether the current slice has work left.
    pub fn has_work_left(&self) -> bool {
        self.work_left > 0
    }

    /// Whether the caller has to copy an allocation of so many bytes. Counts the work.
    pub fn takes(&mut self, bytes: usize) -> bool {
        let class = self.classes.partition_point(|it| it.0 < bytes);
        let is_sparse = bytes > 0 && self.classes.get(class).is_some_and(|it| it.1);
        let work = VISIT_WORK + usize::from(is_sparse) * (MOVE_WORK + bytes);
        self.work_left = self.work_left.saturating_sub(work);
        self.moved += u64::from(is_sparse);
        is_sparse
    }

    /// Moves a vector if its class is sparse. It keeps its capacity.
    pub fn move_vector<T>(&mut self, vector: &mut Vec<T>) {
        if self.takes(vector.capacity() * size_of::<T>()) {
            let mut moved = Vec::with_capacity(vector.capacity());
            moved.append(vector);
            *vector = moved;
        }
    }
}
