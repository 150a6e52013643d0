//! The records by which all replicas mark, receive and purge a large [bundle](crate::command::layout::bundle).

use super::Stamp;
use super::databases::Databases;
use super::moving::pieces::Item;
use super::undo::undo_log::Mark;
use crate::command::layout::POSITIONS;
use crate::command::layout::bundle::Bundle;
use crate::command::loan::Record;
use crate::testing::buggify::{self, Size};

/// With each piece, a replica of the source counts this many times the keys of a step: more than its leader searches.
const COUNTED_STEPS: usize = 12;
const STEP_KEYS: usize = 4_000;

impl Databases {
    /// Applies a record of a loan or a move.
    pub(super) fn apply_record(&mut self, record: Record, at: Stamp) {
        let is_mark = matches!(record, Record::Mark(_));
        match &record {
            Record::Piece(last, true) => match self.ledger.latest().fragments() {
                [] => self.receive(last, at.mark),
                earlier => {
                    let all = [earlier, std::slice::from_ref(last)].concat().concat();
                    self.receive(&all, at.mark);
                }
            },
            &Record::Purge(start, end) => {
                let stores = self.stores.iter_mut();
                stores.for_each(|store| store.purge(&(start..end), at));
            }
            _ => {}
        }
        self.ledger.apply(record, at.mark);
        if is_mark {
            self.update_marking();
            for store in &mut self.stores {
                let keys = COUNTED_STEPS * buggify::size(Size::StepKeys, STEP_KEYS);
                store.dict.count_marked(keys);
            }
        }
    }

    fn receive(&mut self, mut items: &[u8], mark: Mark) {
        while !items.is_empty() {
            let item = match Item::take(&mut items) {
                Ok(item) => item,
                Err(error) => return log::error!("dropping a malformed piece of a move: {error}"),
            };
            let store = self.get_mut(item.op.db);
            // A recovery may have removed the copy. Its source then begins again.
            if store.dict.hides(item.op.key) {
                store.receive(&item, mark);
            }
        }
    }

    /// Gives the databases the marking of the ledger. They keep counting its keys until its end is committed.
    pub(super) fn update_marking(&mut self) {
        let left_until_ms =
            (self.ledger.latest().layout()).map_or(u64::MAX, |it| it.left_until_ms());
        let (latest, committed) = (
            self.ledger.latest().marking(),
            self.ledger.committed().marking(),
        );
        let (bundle, is_hidden) = (
            latest.or(committed).map(|it| &it.bundle),
            latest.is_some_and(|it| it.is_hidden),
        );
        for store in &mut self.stores {
            store.dict.mark(bundle, is_hidden, left_until_ms);
        }
        if latest.is_none() || is_hidden {
            self.drop_copier();
        }
    }

    /// Whether a bundle is marked, or has been before an uncommitted record or an undo.
    #[inline]
    pub(super) fn has_marking(&self) -> bool {
        self.stores[0].dict.marked.is_some() || self.ledger.latest().marking().is_some()
    }

    /// Hides the keys that the committed state hides, or else those of the latest one.
    #[inline]
    pub(super) fn hide_as_of(&mut self, is_committed: bool) {
        if self.has_marking() {
            let state = match is_committed {
                true => self.ledger.committed(),
                false => self.ledger.latest(),
            };
            let is_hidden = state.marking().is_some_and(|it| it.is_hidden);
            let stores = self.stores.iter_mut();
            stores.for_each(|store| store.dict.set_hidden(is_hidden));
        }
    }

    /// Whether all databases know the number of their marked keys.
    pub(super) fn has_counted_marked(&self) -> bool {
        let mut all = self.stores.iter().filter_map(|it| it.dict.marked.as_ref());
        all.all(|it| it.counted_to == POSITIONS)
    }

    /// The bundle that the committed state hides.
    pub(super) fn committed_hidden(&self) -> Option<Bundle> {
        let marking = self.ledger.committed().marking();
        marking
            .filter(|it| it.is_hidden)
            .map(|it| it.bundle.clone())
    }

    /// Number of the keys that the shard stores, but does not own.
    pub fn hidden_keys(&self) -> usize {
        self.stores.iter().map(|it| it.dict.hidden_keys()).sum()
    }
}
