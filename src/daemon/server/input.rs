//! Input of a connection that has not been processed yet.

/// What may arrive together with the end of a request, in bytes.
const FOLLOWING_BYTES: usize = 64 << 10;

/// The capacity for `len` bytes of a request that has `announced` bytes or more. It has space for some of them, so that
/// a long value is not copied again as it arrives; an announcement alone allocates nothing.
fn capacity(len: usize, announced: usize) -> usize {
    (announced + announced.min(FOLLOWING_BYTES)).clamp(len, 4 * len)
}

/// An upper bound of the next buffer for a request with so many `bytes`, of which some are `received`.
pub(super) fn growth_max(received: usize, bytes: usize) -> usize {
    (4 * received).min(2 * bytes)
}

/// Input that has not been processed, and its parser.
#[derive(Default)]
pub(super) struct Input<P> {
    pub(super) bytes: Vec<u8>,
    used: usize,
    pub(super) parser: P,
}

impl<P> Input<P> {
    /// The start of a request that has `announced` bytes or more.
    pub(super) fn new(start: &[u8], announced: usize, parser: P) -> Input<P> {
        let mut bytes = Vec::with_capacity(capacity(start.len(), announced));
        bytes.extend_from_slice(start);
        Input {
            bytes,
            used: 0,
            parser,
        }
    }

    /// Adds input to a request that has `announced` bytes or more.
    pub(super) fn extend(&mut self, data: &[u8], announced: usize) {
        let len = self.bytes.len() + data.len();
        if len > self.bytes.capacity() {
            let capacity = self.used + capacity(len - self.used, announced);
            self.bytes.reserve(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(data);
    }

    /// Bytes that [`extend`](Self::extend) would allocate for so much more input.
    pub(super) fn growth(&self, more: usize, announced: usize) -> usize {
        match self.bytes.len() + more > self.bytes.capacity() {
            true => capacity(self.len() + more, announced).max(2 * self.bytes.capacity()),
            false => 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.used
    }

    /// The input, and the parser for it.
    pub(super) fn rest(&mut self) -> (&[u8], &mut P) {
        (&self.bytes[self.used..], &mut self.parser)
    }

    /// Removes the next `used` bytes. Their memory is freed once they are half of the buffer, so that each byte moves
    /// at most once on average.
    pub(super) fn advance(&mut self, used: usize) {
        self.used += used;
        if self.used * 2 >= self.bytes.len() {
            self.bytes = self.bytes.split_off(self.used);
            self.used = 0;
        }
    }
}
