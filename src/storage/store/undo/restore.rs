//! Restoring keys from the [undo log](super::undo_log): for good, or for the duration of a read.
//!
//! A read that must not see uncommitted writes *rewinds* its keys: it writes their committed state, with undo records
//! of its own. Undoing these records moves the keys *forward* again. Both are ordinary changes of the dictionary, so a
//! snapshot that begins in between has the committed state.

use std::ops::Range;

use super::history::{self, History};
use super::undo_log::{COMMITTED, Kind, Mark, REWIND, Saved};
use crate::command::op::{Action, Event, Unit};
use crate::pulse;
use crate::store::memory::entry::Head;
use crate::store::memory::long::Long;
use crate::store::memory::usage::Usage;
use crate::store::structures::dict::Dict;
use crate::store::structures::large::Large;
use crate::store::structures::table::Item;
use crate::store::types::bits;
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
        is_stub: head.is_stub(),
    };
    long.map_or(item, |long| item.with_value(long))
}

/// The bytes of a string of `len` bytes that the reply to a read may depend on.
fn read_range(read: Option<&Action<'_>>, len: usize) -> Range<usize> {
    let byte = |bit: u64| usize::try_from(bit / 8).map_or(len, |at| at.min(len));
    match read {
        Some(Action::Strlen | Action::Exists | Action::Type | Action::Ttl { .. }) => 0..0,
        Some(&Action::GetBit { offset }) => byte(offset)..byte(offset) + 1,
        Some(&Action::GetRange { start, end }) => {
            let range = bits::range(len as u64, start, end, Unit::Byte);
            range.map_or(0..0, |(first, last)| first as usize..last as usize + 1)
        }
        Some(Action::BitFieldRo { ops }) => {
            let first = ops.iter().map(|op| op.offset).min();
            let last = ops.iter().map(|op| op.offset + u64::from(op.bits)).max();
            byte(first.unwrap_or(0))..byte(last.unwrap_or(0)) + 1
        }
        _ => 0..len,
    }
}

impl Dict {
    /// Undoes the writes with this mark and later ones.
    pub(in crate::store) fn undo(&mut self, mark: Mark) {
        if mark != REWIND {
            self.undo_log.histories.clear();
        }
        // The committed state stays the same, so no key is marked.
        let indexing = self.indexing.take();
        while let Some(saved) = self.undo_log.pop(mark) {
            pulse::tick(1);
            self.restore(&saved, COMMITTED);
        }
        if let Some(indexing) = indexing {
            self.indexing.insert(indexing).undo(mark);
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
            Kind::Bytes => {
                let (len, parts) = history::read_bytes(rest);
                visit.revert_bytes(head.encoding(), len, &parts);
            }
            Kind::Trees => visit.revert_trees(head.encoding(), rest),
            Kind::Absent | Kind::Value | Kind::Long => {
                visit.store(&item(saved, saved.long.as_ref()));
            }
        }
    }

    /// Gives a key its committed state, until the writes with the mark [`REWIND`] are undone. If a single `read`
    /// follows, the bytes of a long string that it does not read may keep their latest state.
    pub(in crate::store) fn rewind(&mut self, hash: u64, key: &[u8], read: Option<&Action<'_>>) {
        let newest = self.undo_log.history(hash, key).next();
        if newest.is_none_or(|(_, mark, _)| mark == REWIND) {
            return;
        }
        let known = self.undo_log.histories.remove_entry(key);
        let (name, mut history) =
            known.map_or_else(Default::default, |(name, it)| (Some(name), it));
        self.merge_records(hash, key, &mut history);
        if let Some(elements) = &history.elements {
            let oldest = self.undo_log.copy(history.oldest);
            let elements = Long::Large(Box::new(elements.clone()));
            self.visit(&oldest, REWIND)
                .store(&item(&oldest, Some(&elements)));
        } else {
            if let Some(number) = history.image {
                let image = self.undo_log.copy(number);
                self.restore(&image, REWIND);
            }
            if let Some(string) = &history.string {
                let oldest = self.undo_log.copy_entry(history.oldest);
                let parts: Vec<_> = string.parts(read_range(read, string.len)).collect();
                let encoding = split(&oldest).0.encoding();
                self.visit(&oldest, REWIND)
                    .revert_bytes(encoding, string.len, &parts);
            }
            if history.has_expiry {
                let oldest = self.undo_log.copy_entry(history.oldest);
                let expire_at_ms = split(&oldest).0.expiry(&oldest.bytes);
                self.visit(&oldest, REWIND)
                    .set_expiry(expire_at_ms, Event::Expire);
            }
        }
        // A single image needs no merging.
        if history.image != Some(history.newest) || history.oldest != history.newest {
            self.undo_log
                .histories
                .insert(name.unwrap_or_else(|| key.into()), history);
        }
    }

    /// Adds the records of a key that its history does not have yet.
    fn merge_records(&mut self, hash: u64, key: &[u8], history: &mut History) {
        if history.image.is_some() || history.elements.is_some() {
            return;
        }
        // The oldest image, and the patches before it, the newest first.
        let (mut needed, known) = (Vec::new(), history.newest);
        for (number, _, kind) in self
            .undo_log
            .history(hash, key)
            .take_while(|&(number, ..)| number > known)
        {
            if kind.is_image() {
                needed.clear();
            }
            needed.push((number, kind));
            history.newest = history.newest.max(number);
            if known == 0 {
                history.oldest = number;
            }
        }
        if needed.iter().any(|&(_, kind)| kind == Kind::Trees) {
            history.elements = Some(self.committed_elements(hash, key, &needed));
            return;
        }
        for &(number, kind) in needed.iter().rev() {
            match kind {
                Kind::Expiry => history.has_expiry = true,
                Kind::Bytes => history.add_bytes(split(&self.undo_log.copy(number)).1),
                Kind::Absent | Kind::Value | Kind::Long => history.image = Some(number),
                Kind::Trees => unreachable!("there is no such patch"),
            }
        }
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
                self.rewind(hash, &key, None);
            }
        }
    }
}
