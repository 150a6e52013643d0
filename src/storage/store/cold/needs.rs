//! What is read of a key, and which of its cold parts a [survey](super::survey) gets for that.

use super::prefetch::{ColdValue, needs_value};
use super::survey::Survey;
use crate::command::op::{Action, Encoding};
use crate::store::databases::Databases;
use crate::store::stored_key::StoredKey;
use crate::store::types::{list_survey, stream_survey};

/// What a command reads of a key.
#[derive(Clone, Copy)]
pub enum Need<'a> {
    /// Its value if that is cold as a whole, but no chunk.
    Value,
    /// What this operation reads.
    Operation(&'a Action<'a>),
    /// Its value with all chunks.
    Everything,
}

impl Survey {
    /// Adds what is read of a key.
    #[inline]
    pub fn add(&mut self, stored: StoredKey<'_>, need: Need<'_>) {
        if stored.reader().is_some() {
            self.add_cold(stored, need);
        }
    }

    fn add_cold(&mut self, stored: StoredKey<'_>, need: Need<'_>) {
        if matches!(need, Need::Operation(action) if !needs_value(action)) {
            return;
        }
        let Some(large) = stored.chunked() else {
            return ColdValue::of(stored)
                .into_iter()
                .for_each(|it| self.need(it));
        };
        match need {
            Need::Value => {}
            Need::Everything | Need::Operation(Action::Dump { .. }) => {
                self.read(&large.items, 0..large.items.len());
            }
            Need::Operation(action) if stored.encoding == Encoding::Stream => {
                stream_survey::survey(large, action, self);
            }
            Need::Operation(action) => list_survey::survey(&large.items, action, self),
        }
    }
}

impl Databases {
    /// Adds to a survey what is read of a key, unless that has expired.
    #[inline]
    pub fn survey(&self, db: u8, key: &[u8], at_ms: u64, need: Need<'_>, survey: &mut Survey) {
        let store = self.get(db).filter(|it| !it.dict.heap().cold().is_empty());
        if let Some(stored) = store.and_then(|it| it.lookup(key, at_ms)) {
            survey.add(stored, need);
        }
    }
}
