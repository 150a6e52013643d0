//! Input of a connection that has not been processed yet.

/// Input that has not been processed, and its parser.
#[derive(Default)]
pub(super) struct Input<P> {
    pub(super) bytes: Vec<u8>,
    used: usize,
    pub(super) parser: P,
}

impl<P> Input<P> {
    /// The start of a request that has `announced` bytes or more. Its memory has space for some of them, so that a long
    /// value is not copied again as it arrives; an announcement alone allocates nothing.
    pub(super) fn new(start: &[u8], announced: usize, parser: P) -> Input<P> {
        let mut bytes = Vec::with_capacity(announced.clamp(start.len(), 4 * start.len()));
        bytes.extend_from_slice(start);
        Input {
            bytes,
            used: 0,
            parser,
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
