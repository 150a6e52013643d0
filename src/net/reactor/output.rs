//! Output buffers of connections, and the pool that reuses them.
//!
//! A connection has a buffer only while it has unsent output. It takes one from the [`BufferPool`] for the first write
//! and returns it when everything is sent. Idle connections have no buffer, busy ones need no allocation, and the
//! buffer used last, which is still in the CPU cache, is reused first. Much output is kept in several buffers, so that
//! its memory is freed while it is sent. A long value is a reference, in memory once however many clients read it.

use std::any::Any;
use std::collections::VecDeque;

use crate::shared::{DEFERRED_FREE_BYTES_MIN, SharedSlice};

use super::timer::Nanos;

/// Unsent output of one connection: `first[sent..]`, then `rest`.
#[derive(Default)]
pub(super) struct Output {
    first: Segment,
    sent: usize,
    rest: Option<Box<Rest>>,
}

/// A part of the output.
enum Segment {
    Owned(Vec<u8>),
    /// Boxed to keep the slot of a connection small.
    Shared(Box<SharedSlice>),
}

impl Default for Segment {
    fn default() -> Segment {
        Segment::Owned(Vec::new())
    }
}

impl Segment {
    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            Segment::Owned(buffer) => buffer,
            Segment::Shared(value) => value,
        }
    }

    /// Whether it stands for no output at all.
    fn is_none(&self) -> bool {
        matches!(self, Segment::Owned(buffer) if buffer.capacity() == 0)
    }

    /// Bytes of memory that it takes. All references to a value together count it once.
    fn memory(&self) -> usize {
        match self {
            Segment::Owned(buffer) => buffer.len(),
            Segment::Shared(slice) => slice.value().share(),
        }
    }
}

/// Segments after the first one.
#[derive(Default)]
struct Rest {
    segments: VecDeque<Segment>,
    bytes: usize,
}

/// A buffer is not extended beyond this length: the next one is begun. A sent buffer is freed before the others.
const BUFFER_BYTES_MAX: usize = 256 << 10;

impl Output {
    /// Unsent output in bytes.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.first.bytes().len() - self.sent + self.rest.as_ref().map_or(0, |rest| rest.bytes)
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of memory that the unsent output takes. A value that is shared with the store or with other connections
    /// counts in part.
    pub(super) fn memory(&self) -> usize {
        let rest = self.rest.iter().flat_map(|rest| &rest.segments);
        let rest = rest.map(Segment::memory).sum::<usize>();
        let sent = match &self.first {
            Segment::Owned(_) => self.sent,
            Segment::Shared(_) => 0,
        };
        self.first.memory() - sent + rest
    }

    /// Appends a copy of `data`.
    pub(super) fn push(&mut self, data: &[u8], buffers: &mut BufferPool) {
        buffers.unsent += data.len();
        let last = match &mut self.rest {
            Some(rest) => {
                rest.bytes += data.len();
                rest.segments.back_mut()
            }
            None => Some(&mut self.first),
        };
        match last {
            Some(Segment::Owned(last))
                if last.capacity() > 0 && last.len() + data.len() <= BUFFER_BYTES_MAX =>
            {
                last.extend_from_slice(data);
            }
            _ => {
                let mut buffer = buffers.take(data.len());
                buffer.extend_from_slice(data);
                self.append(Segment::Owned(buffer));
            }
        }
    }

    /// Appends `data` without copying it.
    pub(super) fn push_buffer(&mut self, data: Vec<u8>, buffers: &mut BufferPool) {
        self.push_segment(Segment::Owned(data), buffers);
    }

    /// Appends a value that others hold as well.
    pub(super) fn push_shared(&mut self, value: SharedSlice, buffers: &mut BufferPool) {
        self.push_segment(Segment::Shared(Box::new(value)), buffers);
    }

    fn push_segment(&mut self, segment: Segment, buffers: &mut BufferPool) {
        let bytes = segment.bytes().len();
        buffers.unsent += bytes;
        if let Some(rest) = &mut self.rest {
            rest.bytes += bytes;
        }
        self.append(segment);
    }

    fn append(&mut self, segment: Segment) {
        if self.first.is_none() {
            self.first = segment;
            return;
        }
        let bytes = segment.bytes().len();
        let new = || {
            Box::new(Rest {
                segments: VecDeque::new(),
                bytes,
            })
        };
        self.rest
            .get_or_insert_with(new)
            .segments
            .push_back(segment);
    }

    /// The next unsent bytes, at most `limit`.
    #[inline]
    pub(super) fn next(&self, limit: usize) -> &[u8] {
        let first = self.first.bytes();
        &first[self.sent..first.len().min(self.sent.saturating_add(limit))]
    }

    /// Removes `n` bytes that were sent. Returns an empty buffer to `buffers`.
    pub(super) fn advance(&mut self, n: usize, buffers: &mut BufferPool) {
        self.sent += n;
        buffers.unsent -= n;
        let len = self.first.bytes().len();
        assert!(self.sent <= len, "sent more than was unsent");
        if self.sent < len {
            return;
        }
        self.sent = 0;
        let next = (self.rest.as_mut()).and_then(|rest| rest.segments.pop_front());
        let next = next.unwrap_or_default();
        if let Some(rest) = &mut self.rest {
            rest.bytes -= next.bytes().len();
        }
        self.rest.take_if(|rest| rest.segments.is_empty());
        buffers.put(std::mem::replace(&mut self.first, next));
    }

    /// Drops all output.
    pub(super) fn discard(&mut self, buffers: &mut BufferPool) {
        buffers.unsent -= self.len();
        let all = std::mem::take(self);
        buffers.put(all.first);
        let rest = all.rest.into_iter().flat_map(|rest| rest.segments);
        rest.for_each(|segment| buffers.put(segment));
    }
}

/// Empty buffers for reuse.
#[derive(Default)]
pub(super) struct BufferPool {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
    emptied_at: Nanos,
    /// Unsent output of all connections in bytes.
    pub(super) unsent: usize,
    /// Memory to be freed on another thread.
    freed: Vec<Freed>,
}

/// Something to drop.
pub(super) type Freed = Box<dyn Any + Send>;

/// Larger buffers are not kept.
const POOLED_BUFFER_MAX_BYTES: usize = 64 << 10;
/// Total capacity of the pool.
const POOL_MAX_BYTES: usize = 4 << 20;
/// How often the pool is emptied.
const POOL_LIFETIME: Nanos = 1_000_000_000;
/// Minimum capacity of a new buffer.
const NEW_BUFFER_MIN_BYTES: usize = 512;

impl BufferPool {
    fn take(&mut self, capacity_min: usize) -> Vec<u8> {
        match self.buffers.pop() {
            Some(buffer) => {
                self.bytes -= buffer.capacity();
                buffer
            }
            None => Vec::with_capacity(capacity_min.max(NEW_BUFFER_MIN_BYTES)),
        }
    }

    fn put(&mut self, segment: Segment) {
        let mut buffer = match segment {
            Segment::Owned(buffer) => buffer,
            // The last reference frees the value.
            Segment::Shared(slice) => {
                let value = slice.value();
                if value.share() == value.allocated() && value.len() >= DEFERRED_FREE_BYTES_MIN {
                    self.freed.push(slice);
                }
                return;
            }
        };
        let size = buffer.capacity();
        if size >= DEFERRED_FREE_BYTES_MIN {
            self.free(buffer);
        } else if size > 0 && size <= POOLED_BUFFER_MAX_BYTES && self.bytes + size <= POOL_MAX_BYTES
        {
            buffer.clear();
            self.bytes += size;
            self.buffers.push(buffer);
        }
    }

    /// Empties the pool now and then: one burst would otherwise leave it full for good.
    #[inline]
    pub(super) fn age(&mut self, now: Nanos) {
        if now.saturating_sub(self.emptied_at) >= POOL_LIFETIME {
            (self.buffers, self.bytes, self.emptied_at) = (Vec::new(), 0, now);
        }
    }

    /// Frees a long buffer on another thread.
    pub(super) fn free(&mut self, buffer: Vec<u8>) {
        self.freed.push(Box::new(buffer));
    }

    /// Memory to be freed on another thread, since the last call.
    pub(super) fn take_freed(&mut self) -> Vec<Freed> {
        std::mem::take(&mut self.freed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::Shared;

    #[test]
    fn partial_sends_keep_the_order_and_an_empty_buffer_returns_to_the_pool() {
        let (mut output, mut buffers) = (Output::default(), BufferPool::default());
        let mut expected = Vec::new();
        let mut got = Vec::new();
        for round in 0..2_000_u32 {
            let piece = [round as u8; 97];
            output.push(&piece, &mut buffers);
            expected.extend_from_slice(&piece);
            let n = output.next(90).len();
            got.extend_from_slice(output.next(90));
            output.advance(n, &mut buffers);
        }
        while !output.is_empty() {
            let n = output.next(1_000).len();
            got.extend_from_slice(output.next(1_000));
            output.advance(n, &mut buffers);
        }
        assert_eq!(got, expected);
        assert!(output.first.is_none() && buffers.unsent == 0);
        assert!(buffers.buffers.is_empty(), "too large to keep");
        output.push(b"x", &mut buffers);
        output.advance(1, &mut buffers);
        assert!(output.first.is_none() && buffers.buffers.len() == 1);
        output.push(b"x", &mut buffers);
        assert!(buffers.buffers.is_empty(), "the pooled buffer is reused");
    }

    #[test]
    fn the_buffers_of_a_burst_do_not_stay_in_the_pool() {
        let (mut output, mut buffers) = (Output::default(), BufferPool::default());
        for _ in 0..100 {
            output.push_buffer(vec![0; POOLED_BUFFER_MAX_BYTES], &mut buffers);
        }
        output.discard(&mut buffers);
        buffers.age(POOL_LIFETIME - 1);
        assert_eq!(buffers.bytes, POOL_MAX_BYTES);
        buffers.age(POOL_LIFETIME);
        output.push(b"x", &mut buffers);
        output.advance(1, &mut buffers);
        buffers.age(POOL_LIFETIME + 1);
        assert_eq!(
            (buffers.buffers.len(), buffers.bytes),
            (1, NEW_BUFFER_MIN_BYTES)
        );
    }

    #[test]
    fn buffers_of_any_length_are_sent_in_order_and_freed_when_sent() {
        let (mut output, mut buffers) = (Output::default(), BufferPool::default());
        let mut expected = Vec::new();
        for (round, len) in [10, 300_000, 1, 100_000, 200_000, 70_000, 5]
            .into_iter()
            .enumerate()
        {
            let piece = vec![round as u8; len];
            expected.extend_from_slice(&piece);
            match round % 2 {
                0 => output.push(&piece, &mut buffers),
                _ => output.push_buffer(piece, &mut buffers),
            }
            assert_eq!(
                (output.len(), buffers.unsent),
                (expected.len(), expected.len())
            );
        }
        let mut got = Vec::new();
        while !output.is_empty() {
            let n = output.next(65_000).len();
            got.extend_from_slice(output.next(65_000));
            output.advance(n, &mut buffers);
            assert_eq!(output.len(), expected.len() - got.len());
        }
        assert!(got == expected && output.rest.is_none());
        output.push_buffer(expected, &mut buffers);
        output.discard(&mut buffers);
        assert_eq!((output.len(), buffers.unsent), (0, 0));
    }

    #[test]
    fn a_shared_value_is_sent_in_its_place_and_its_memory_is_divided_among_its_readers() {
        let mut buffers = BufferPool::default();
        let mut outputs = [Output::default(), Output::default()];
        let value = Shared::from(vec![b'v'; 2 << 20]);
        for output in &mut outputs {
            output.push(b"$2097152\r\n", &mut buffers);
            output.push_shared(SharedSlice::new(value.clone(), 0..2 << 20), &mut buffers);
            output.push(b"\r\n", &mut buffers);
        }
        drop(value);
        let total: usize = outputs.iter().map(Output::memory).sum();
        assert_eq!(total, (2 << 20) + 2 * 12);
        let [mut first, mut second] = outputs;
        let mut sent = Vec::new();
        while !first.is_empty() {
            let n = first.next(1 << 20).len();
            sent.extend_from_slice(first.next(1 << 20));
            first.advance(n, &mut buffers);
        }
        let (head, tail) = sent.split_at(10 + (2 << 20));
        assert_eq!((&head[..11], tail), (&b"$2097152\r\nv"[..], &b"\r\n"[..]));
        assert!(second.memory() > 2 << 20);
        second.discard(&mut buffers);
        assert_eq!(
            (second.len(), buffers.unsent, buffers.take_freed().len()),
            (0, 0, 1)
        );
    }
}
