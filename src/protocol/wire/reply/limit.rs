//! The limit on the length of a reply, and the error of a lack of memory.

use super::{REPLY_TOO_LONG, Reply, ReplyFormat};

/// Values other than strings may exceed the limit by so many bytes: a short reply is never lost for the ones before it.
const EXCESS_BYTES_MAX: usize = 1 << 20;
/// The longest escape of a byte: `\u0001` in JSON.
pub(super) const ESCAPE_BYTES_MAX: usize = 6;

/// The most bytes that a string takes in a format, without what surrounds it.
pub fn escaped_len(format: ReplyFormat, value: &[u8]) -> usize {
    let is_text = || str::from_utf8(value).is_ok();
    let sum = |escape_bytes: usize, other_bytes: usize| {
        let bytes_of = |byte: &u8| match byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
            b' '..=b'~' => 1,
            0x80.. => other_bytes,
            _ => escape_bytes,
        };
        value.iter().map(bytes_of).sum()
    };
    match format {
        ReplyFormat::Resp2 | ReplyFormat::Resp3 => value.len(),
        ReplyFormat::Json if is_text() => sum(ESCAPE_BYTES_MAX, 1),
        ReplyFormat::Json => value.len().div_ceil(3) * 4,
        // The control characters beyond ASCII begin with this byte, and take eight.
        ReplyFormat::Line if is_text() => sum(4, 1) + 6 * memchr::memchr_iter(0xc2, value).count(),
        ReplyFormat::Line => sum(4, 4),
    }
}

impl Reply<'_> {
    /// Omits strings that would make the buffer longer than `bytes_max`: a short command can request a long value many
    /// times. See [`is_over_limit`](Self::is_over_limit).
    #[inline]
    pub fn with_bytes_max(self, bytes_max: usize) -> Self {
        Reply { bytes_max, ..self }
    }

    /// Lowers that limit for all but shared values.
    #[doc(hidden)]
    #[inline]
    pub fn with_copied_max(mut self, copied_max: usize) -> Self {
        self.shared_extra = self.bytes_max.saturating_sub(copied_max);
        self.bytes_max -= self.shared_extra;
        self
    }

    /// The limit of [`with_bytes_max`](Self::with_bytes_max).
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Whether [`with_copied_max`](Self::with_copied_max) has lowered the limit.
    #[doc(hidden)]
    #[inline]
    pub fn has_lowered_limit(&self) -> bool {
        self.shared_extra > 0
    }

    /// Whether the error [`NO_MEMORY_LEFT`](super::NO_MEMORY_LEFT) was written since the last call.
    #[doc(hidden)]
    #[inline]
    pub fn take_lack_of_memory(&mut self) -> bool {
        std::mem::take(&mut self.lacks_memory)
    }

    /// As [`take_lack_of_memory`](Self::take_lack_of_memory), but it does not count as a call.
    #[doc(hidden)]
    #[inline]
    pub fn lacks_memory(&self) -> bool {
        self.lacks_memory
    }

    /// Lets another error count as a lack of memory.
    #[doc(hidden)]
    pub fn set_lack_of_memory(&mut self) {
        self.lacks_memory = true;
    }

    /// Returns true if a string was omitted: the reply must not be sent.
    pub fn is_over_limit(&self) -> bool {
        self.is_over_limit
    }

    /// Records that a value was omitted because it exceeds the limit.
    #[doc(hidden)]
    pub fn omit(&mut self) {
        self.is_over_limit = true;
        self.nil();
    }

    /// If a string was omitted, replaces everything after the first `len` bytes by an error.
    #[inline]
    pub fn fail_if_over_limit(&mut self, len: usize) {
        if self.is_over_limit {
            self.is_over_limit = false;
            self.truncate(len);
            self.error(REPLY_TOO_LONG);
        }
    }

    /// Whether a string has to be omitted, which is recorded.
    #[inline]
    pub(super) fn would_exceed_limit(&mut self, value: &[u8]) -> bool {
        let bytes = self.out.len() + self.shared_bytes;
        let would_exceed = bytes.saturating_add(value.len()) > self.bytes_max;
        self.is_over_limit |= would_exceed;
        would_exceed
    }

    /// As [`would_exceed_limit`](Self::would_exceed_limit), for a string that is escaped.
    pub(super) fn would_exceed_escaped(&mut self, value: &[u8]) -> bool {
        let room = self.bytes_max.saturating_sub(self.out.len());
        let would_exceed =
            ESCAPE_BYTES_MAX * value.len() > room && escaped_len(self.format, value) > room;
        self.is_over_limit |= would_exceed;
        would_exceed
    }

    /// Whether a further value with a text of so many bytes is left out altogether. Without that, the nils that replace
    /// strings could fill the memory. The reply is then malformed, and over its limit.
    #[inline(always)]
    pub(super) fn overflows(&mut self, bytes: usize) -> bool {
        self.out.len() + bytes > self.bytes_max && self.has_no_excess_left(bytes)
    }

    #[cold]
    fn has_no_excess_left(&mut self, bytes: usize) -> bool {
        let overflows = self.out.len() + bytes - self.bytes_max > EXCESS_BYTES_MAX;
        if overflows {
            self.is_over_limit = true;
            self.open.clear();
        }
        overflows
    }
}
