//! Restoring keys from the [undo log](super::undo_log): for good, or for the duration of a read.
//!
//! A read that must not see uncommitted writes *rewinds* its keys: it writes their committed state, with undo records
//! of its own. Undoing these records moves the keys *forward* again. Both are ordinary changes of the dictionary, so a
//! snapshot that begins in between has the committed state.

use super::undo_log::{COMMITTED, Kind, Mark, REWIND, Saved};
use crate::command::op::Event;
use crate::pulse;
use crate::store::memory::entry::Head;
use crate::store::memory::long::Long;
use crate::store::memory::usage::Usage;
use crate::store::structures::dict::Dict;
use crate::store::structures::large::Large;
use crate::store::structures::table::Item;
use crate::store::visit::Visit;

/// The header of a saved entry, and what follows the entry.
fn split(saved: &Saved) -> (Head, &[u8]) {
    let head = Head::read(&saved.bytes);
    (head, &saved.bytes[head.end()..])
}

/// A saved entry, with this value if it is a long one.
fn item<'s>(saved: &'s Saved, long: Option<&'s Long>) -> Item<'s> {
    let (head, rest) = split(saved);
    let value = match head.outside() {
        Some(_) => rest,
        None => head.inline(&saved.bytes),
    };
    let label = head.label(&saved.bytes);
    let item = Item {
        key: saved.key(),
        value,
        expire_at_ms: head.expiry(&saved.bytes),
        encoding: label.encoding,
        access: label.access,
        shared: None,
        large: None,
    };
    long.map_or(item, |long| item.with_value(long))
}

impl Dict {
    /// Undoes the writes with this mark and later ones.
    pub(in crate::store) fn undo(&mut self, mark: Mark) {
        if mark != REWIND {
            self.undo_log.views.clear();
        }
        while let Some(saved) = self.undo_log.pop(mark) {
            pulse::tick(1);
            self.restore(&saved, COMMITTED);
        }
    }

    fn visit<'k>(&mut self, saved: &'k Saved, mark: Mark) -> Visit<'_, 'k> {
        let mut visit = Visit::new(self, saved.key(), saved.hash, 0, Usage::UNRECORDED);
        visit.mark = mark;
        visit
    }

    /// Gives a key the state before the write that saved this record.
    fn restore(&mut self, saved: &Saved, mark: Mark) {
        let mut visit = self.visit(saved, mark);
        if saved.kind == Kind::Absent {
            return visit.remove(Event::Del);
        }
        let (head, rest) = split(saved);
        match saved.kind {
            Kind::Expiry => visit.set_expiry(head.expiry(&saved.bytes), Event::Expire),
            Kind::Bytes => visit.revert_bytes(head.encoding(), rest),
            Kind::Trees => visit.revert_trees(head.encoding(), rest),
            Kind::Absent | Kind::Value | Kind::Long => {
                visit.store(&item(saved, saved.long.as_ref()));
            }
        }
    }

    /// Gives a key its committed state, until the writes with the mark [`REWIND`] are undone.
    pub(in crate::store) fn rewind(&mut self, hash: u64, key: &[u8]) {
        // The oldest image, and the patches before it: later records do not matter.
        let mut needed = Vec::new();
        for (number, mark, kind) in self.undo_log.history(hash, key) {
            if mark == REWIND {
                return;
            }
            if kind.is_image() {
                needed.clear();
            }
            needed.push((number, kind));
        }
        let Some(&(oldest, _)) = needed.last() else {
            return;
        };
        if !needed.iter().any(|&(_, kind)| kind == Kind::Trees) {
            for (number, _) in needed {
                let saved = self.undo_log.copy(number);
                self.restore(&saved, REWIND);
            }
            return;
        }
        let view = match self.undo_log.views.get(&oldest) {
            Some(view) => view.clone(),
            None => self.committed_elements(hash, key, &needed),
        };
        self.undo_log.views.insert(oldest, view.clone());
        let (saved, view) = (self.undo_log.copy(oldest), Long::Large(Box::new(view)));
        self.visit(&saved, REWIND).store(&item(&saved, Some(&view)));
    }

    /// The elements of a large collection before these records, the newest first. They share most nodes with the
    /// current ones.
    fn committed_elements(&mut self, hash: u64, key: &[u8], records: &[(u64, Kind)]) -> Large {
        let current = self.find(self.place_of_hash(hash), key);
        let current = current.and_then(|at| self.entry(at).large.cloned());
        let mut elements = current.unwrap_or_default();
        for &(number, kind) in records {
            let saved = self.undo_log.copy(number);
            match saved.long.as_ref().and_then(Long::large) {
                Some(image) => elements = image.clone(),
                None if kind == Kind::Trees => elements.revert(split(&saved).1),
                None => {}
            }
        }
        elements
    }

    /// [Rewinds](Self::rewind) all keys.
    pub(in crate::store) fn rewind_all(&mut self) {
        for number in self.undo_log.numbers() {
            let (hash, key) = self.undo_log.key(number);
            let newest = self.undo_log.history(hash, key).next();
            if newest.is_some_and(|(newest, ..)| newest == number) {
                let key = key.to_vec();
                self.rewind(hash, &key);
            }
        }
    }
}
