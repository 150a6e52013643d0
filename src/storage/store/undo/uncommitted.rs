//! The uncommitted writes of a store: their commit, their undo, and the committed state below them.

use super::undo_log::{COMMITTED, Mark, REWIND};
use crate::store::KeyHash;
use crate::store::database::Store;

impl Store {
    /// Removes all keys. The former dictionary is kept until `mark` is committed.
    pub(in crate::store) fn flush(&mut self, mark: Mark) {
        if mark == COMMITTED {
            let freed = self.clear();
            return self.defer(freed);
        }
        self.sweep_next = 0;
        self.replaced.push_back((mark, self.dict.take()));
    }

    /// Whether an uncommitted write has changed this key, or all keys.
    #[inline]
    pub(in crate::store) fn is_pending(&self, hash: KeyHash, key: &[u8]) -> bool {
        !self.replaced.is_empty() || self.dict.undo_log.contains(hash.0, key)
    }

    /// Number of undo records.
    pub(in crate::store) fn undo_records(&self) -> usize {
        let replaced = self.replaced.iter().map(|(_, dict)| dict.undo_log.len());
        self.dict.undo_log.len() + replaced.sum::<usize>()
    }

    /// Bytes of memory that the commit of all writes frees.
    #[inline]
    pub(in crate::store) fn undo_bytes(&self) -> usize {
        let own = self.dict.undo_log.memory_bytes();
        if self.replaced.is_empty() {
            return own;
        }
        let replaced = self
            .replaced
            .iter()
            .map(|(_, dict)| dict.bytes() + dict.undo_log.memory_bytes());
        own + replaced.sum::<usize>()
    }

    /// Drops what the writes up to `mark` have replaced.
    pub(in crate::store) fn commit(&mut self, mark: Mark) {
        self.replaced
            .iter_mut()
            .for_each(|(_, dict)| dict.commit(mark));
        self.dict.commit(mark);
        while let Some((_, dict)) = self.replaced.pop_front_if(|(of, _)| *of <= mark) {
            let freed = self.discard(dict);
            self.defer(freed);
        }
    }

    /// Undoes the writes with this mark and later ones.
    pub(in crate::store) fn undo(&mut self, mark: Mark) {
        while let Some((_, dict)) = self.replaced.pop_back_if(|(of, _)| *of >= mark) {
            let later = std::mem::replace(&mut self.dict, dict);
            let freed = self.discard(later);
            self.defer(freed);
        }
        self.dict.undo(mark);
    }

    /// Exchanges the current dictionary and the committed one, if an uncommitted write has removed all keys.
    pub(in crate::store) fn exchange_flushed(&mut self) {
        if let Some((_, committed)) = self.replaced.front_mut() {
            std::mem::swap(&mut self.dict, committed);
        }
    }

    /// Ends the rewinding of keys.
    pub(in crate::store) fn forward(&mut self) {
        self.dict.undo(REWIND);
        self.exchange_flushed();
    }
}
