//! Buffers whose capacity stays near their length, because the [budget](super::budget) is charged for it.

use std::ops::Range;

use crate::machine::allocator::rounded;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;

use super::balancer::Balancer;

/// The bytes that one read delivers, about.
pub const READ_BYTES: usize = 64 << 10;
/// The longest piece of output. The reactor frees a piece only when all of it is sent.
const PIECE_BYTES: usize = 256 << 10;
/// A buffer of so many bytes grows to the allocator's next size, by at most a quarter, instead of doubling.
const DOUBLED_BYTES_MAX: usize = 1 << 20;

/// The capacity in bytes that follows this one.
pub fn grown(bytes: usize) -> usize {
    match bytes < DOUBLED_BYTES_MAX {
        true => 2 * bytes,
        false => rounded(bytes + 1),
    }
}

/// Appends `data` to a buffer that may become long.
#[inline]
pub fn append(buffer: &mut Vec<u8>, data: &[u8]) {
    if buffer.capacity() - buffer.len() < data.len() {
        grow(buffer, data.len());
    }
    buffer.extend_from_slice(data);
}

#[cold]
fn grow(buffer: &mut Vec<u8>, bytes: usize) {
    // What follows a long request in the same read must not cause a further copy of it.
    let slack = bytes.min(2 * READ_BYTES);
    let capacity = grown(buffer.capacity()).max(rounded(buffer.len() + bytes + slack));
    buffer.reserve_exact(capacity - buffer.len());
}

/// Sends `out` and clears it. Long output is sent in pieces without spare capacity, so its unsent bytes are its memory.
#[inline]
pub fn write(net: &mut Net<'_, Balancer>, conn: ConnId, out: &mut Vec<u8>) {
    if out.len() < READ_BYTES {
        net.write_buf_to(conn, out);
    } else {
        write_pieces(net, conn, std::mem::take(out));
    }
}

fn write_pieces(net: &mut Net<'_, Balancer>, conn: ConnId, mut out: Vec<u8>) {
    // From the end, so that the buffer shrinks in place while its copy grows.
    let mut later = Vec::new();
    out.shrink_to_fit();
    while out.len() > PIECE_BYTES {
        let start = (out.len() - 1) / PIECE_BYTES * PIECE_BYTES;
        later.push(out.split_off(start));
        out.shrink_to_fit();
    }
    net.write_buf_to(conn, &mut out);
    for mut piece in later.into_iter().rev() {
        net.write_buf_to(conn, &mut piece);
    }
}

/// The bytes that a parser takes for the positions of so many arguments.
pub fn position_bytes(arguments: usize) -> usize {
    arguments * size_of::<Range<usize>>()
}

/// What a client has sent, and is not yet a request.
#[derive(Debug, Default)]
pub struct Input {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// The length that the request has at least; 0 if no room is needed before more of it arrives.
    expected: usize,
    /// Number of its arguments so far.
    arguments: usize,
}

impl Input {
    /// Whether no request has begun.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Removes the `used` bytes of complete requests, and frees their memory.
    #[inline]
    pub fn consume(&mut self, used: usize) {
        if used > 0 {
            self.bytes = self.bytes[used..].to_vec();
        }
    }

    /// The bytes begin a request that has `announced` its length, and has so many arguments so far.
    #[inline]
    pub fn expect(&mut self, announced: usize, arguments: usize) {
        let has_begun = !self.is_empty();
        self.expected = usize::from(has_begun) * announced.max(self.bytes.len());
        self.arguments = usize::from(has_begun) * arguments;
    }

    /// The length that the request has at least.
    pub fn expected(&self) -> usize {
        self.expected
    }

    /// Whether the request needs more than one read, and so room in the budget.
    #[inline]
    pub fn is_long(&self) -> bool {
        self.expected > READ_BYTES
    }

    /// The capacity that a long request needs before the next read; `None` if it has that.
    fn missing_capacity(&self) -> Option<usize> {
        let len = self.bytes.len();
        let fits = self.bytes.capacity() >= self.expected.max(len + READ_BYTES);
        (self.is_long() && !fits).then(|| rounded(grown(len).max(self.expected + READ_BYTES)))
    }

    /// The bytes by which [`grow`](Self::grow) would raise the memory; 0 if the next read fits.
    pub fn growth(&self) -> usize {
        let after = self.missing_capacity().map(|it| self.memory_with(it));
        after.map_or(0, |it| it.saturating_sub(self.memory()))
    }

    /// Allocates the room for the request, as far as its length is known.
    pub fn grow(&mut self) {
        if let Some(capacity) = self.missing_capacity() {
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
    }

    /// Gives up the room for the rest of the request, until more of it arrives.
    pub fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.expected = 0;
    }

    /// The memory in bytes, with that which a long request takes when it is complete.
    #[inline]
    pub fn memory(&self) -> usize {
        match self.bytes.capacity() {
            0 => 0,
            capacity => self.memory_with(capacity),
        }
    }

    fn memory_with(&self, capacity: usize) -> usize {
        if !self.is_long() {
            return capacity + position_bytes(self.arguments.next_power_of_two());
        }
        // The bytes after the announced ones will have as many arguments as those before.
        let unknown = capacity.saturating_sub(self.expected);
        let arguments = self.arguments + unknown / (self.expected / self.arguments.max(1)).max(1);
        // A complete request is kept, and a copy is sent.
        2 * capacity + position_bytes(arguments.next_power_of_two())
    }
}
