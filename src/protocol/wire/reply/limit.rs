//! The limit on the length of a reply, and the error of a lack of memory.

use super::{REPLY_TOO_LONG, Reply};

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
}
