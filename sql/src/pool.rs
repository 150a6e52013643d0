//! The memory pool of the operators.
//!
//! It is DataFusion's fair pool with one exception. The sorts of a query's partitions merge as many of their files at
//! once as the pool permits, so they can take all of it. The final merge of their results needs only a batch or two of
//! each, but cannot spill, and would then fail after the first rows were sent. So it may overdraw the pool.

use std::fmt;

use datafusion::common::Result;
use datafusion::execution::memory_pool::{
    FairSpillPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};

/// The name of the final merge begins like this.
const FINAL_MERGE: &str = "SortPreservingMergeExec";
/// The overdraft is this part of the pool. The sorts reserve twice their buffers, so that memory is not in use.
const OVERDRAFT_DIVISOR: usize = 3;

/// The pool of all queries.
#[derive(Debug)]
pub struct Pool {
    fair: FairSpillPool,
    bytes_with_overdraft: usize,
}

impl Pool {
    /// A pool of so many bytes.
    pub fn new(bytes: usize) -> Pool {
        Pool {
            fair: FairSpillPool::new(bytes),
            bytes_with_overdraft: bytes + bytes / OVERDRAFT_DIVISOR,
        }
    }
}

impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fair.fmt(f)
    }
}

impl MemoryPool for Pool {
    fn name(&self) -> &str {
        self.fair.name()
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.fair.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.fair.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.fair.grow(reservation, additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.fair.shrink(reservation, shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let is_final_merge = reservation.consumer().name().starts_with(FINAL_MERGE);
        if is_final_merge && self.reserved() + additional <= self.bytes_with_overdraft {
            self.fair.grow(reservation, additional);
            return Ok(());
        }
        self.fair.try_grow(reservation, additional)
    }

    fn reserved(&self) -> usize {
        self.fair.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.fair.memory_limit()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn only_the_final_merge_overdraws_a_full_pool() {
        let pool: Arc<dyn MemoryPool> = Arc::new(Pool::new(90));
        let sort = MemoryConsumer::new("ExternalSorterMerge[0]").register(&pool);
        let merge = MemoryConsumer::new("SortPreservingMergeExec[0]").register(&pool);
        sort.try_grow(90).unwrap();
        assert!(sort.try_grow(1).is_err());
        merge.try_grow(30).unwrap();
        assert!(merge.try_grow(1).is_err());
    }
}
