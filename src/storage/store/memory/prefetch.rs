//! The steps in which the memory of several keys is fetched, so that their cache misses overlap.

/// The memory that [`Store::prefetch`](crate::store::database::Store::prefetch) fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The line of the index in which the search begins.
    Index,
    /// The entry that most likely belongs to the key.
    Entry,
    /// The trees of a large collection.
    Trees,
    /// Their roots.
    Roots,
    /// Their first and last records.
    Records,
}

impl Step {
    /// Takes the steps in their order, each for all keys, while `prefetch` returns true for one of them.
    #[inline]
    pub fn take_all<K>(
        keys: &(impl Iterator<Item = K> + Clone),
        prefetch: impl Fn(K, Step) -> bool,
    ) {
        use Step::{Entry, Index, Records, Roots, Trees};
        for step in [Index, Entry, Trees, Roots, Records] {
            if !keys
                .clone()
                .fold(false, |more, key| more | prefetch(key, step))
            {
                return;
            }
        }
    }
}
