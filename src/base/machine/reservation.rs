//! Memory that work on another thread has claimed, but not yet used.
//!
//! It is allocated and never touched. So the [account](super::account) counts it like all other memory, and writes
//! cannot take it while the work runs.

use super::{account, allocator};

const CHUNK_BYTES: usize = 1 << 20;
/// From so many released chunks on, their pages are returned: a longer allocation may not be able to use them.
const RETURNED_CHUNKS_MIN: usize = 4;

/// Claimed memory. The default has none.
#[derive(Default)]
pub struct Reservation {
    chunks: Vec<Vec<u8>>,
    /// Released bytes that do not fill a chunk yet.
    released: usize,
}

impl Reservation {
    /// Claims so many bytes; `None` if the process cannot spare them.
    pub fn new(bytes: usize) -> Option<Reservation> {
        if !account::can_spare(bytes) {
            return None;
        }
        let mut reservation = Reservation::default();
        for _ in 0..bytes.div_ceil(CHUNK_BYTES) {
            let mut chunk = Vec::new();
            chunk.try_reserve_exact(CHUNK_BYTES).ok()?;
            reservation.chunks.push(std::hint::black_box(chunk));
        }
        Some(reservation)
    }

    /// Frees so many of the bytes, which the work is about to allocate.
    pub fn release(&mut self, bytes: usize) {
        self.released += bytes;
        let count = (self.released / CHUNK_BYTES).min(self.chunks.len());
        self.released %= CHUNK_BYTES;
        self.chunks.truncate(self.chunks.len() - count);
        if count >= RETURNED_CHUNKS_MIN {
            allocator::return_free_pages();
        }
    }
}
