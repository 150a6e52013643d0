//! The leader of a shard that loses keys follows the writes of its clients between the steps of a move.

use super::Stamp;
use super::databases::Databases;
use super::undo::undo_log::{COMMITTED, Mark};
use crate::command::encode::Change;
use crate::command::op::{Effect, Event, Op};

impl Databases {
    /// Follows an operation that has changed its key.
    #[cold]
    pub(super) fn follow_op(&mut self, op: &Op<'_>, effect: Effect, at: Stamp) {
        if op.action.is_write() {
            if effect.has(Event::New) {
                self.list(op.key);
            }
            self.follow(&Change::One(op.clone()), at);
        }
    }

    /// Follows a change of keys that was executed.
    #[cold]
    pub(super) fn follow(&mut self, change: &Change<'_>, at: Stamp) {
        if at.mark == COMMITTED {
            // Another replica leads.
            return self.drop_sender();
        }
        if let Change::Transfer(transfer) = change {
            self.list(transfer.to.1);
        }
        let copier = self.sender.as_mut().and_then(|it| it.copier.as_mut());
        match copier.map(|it| it.follow(&mut self.stores, change, at)) {
            Some(true) => self.update_pause(),
            Some(false) => self.drop_copier(),
            None => {}
        }
    }

    fn list(&mut self, key: &[u8]) {
        if let Some(listing) = self.sender.as_mut().and_then(|it| it.listing.as_mut()) {
            listing.add(&self.stores, key);
        }
    }

    /// Lets the clients of a bundle wait while its copier demands that.
    pub(super) fn update_pause(&mut self) {
        let copier = self.sender.as_ref().and_then(|it| it.copier.as_ref());
        let paused = copier.filter(|it| it.pauses_clients());
        self.ledger.pause(paused.map(|it| &it.bundle));
    }

    /// The writes with this mark are undone. If a step may have read them, the sender was [dropped](Self::drop_sender).
    pub(super) fn follow_undo(&mut self, mark: Mark) {
        if let Some(copier) = self.sender.as_mut().and_then(|it| it.copier.as_mut()) {
            copier.undo_unit(mark);
        }
    }

    /// Ten times a second. `term`: that in which this replica leads.
    pub fn tick_sender(&mut self, term: Option<u64>) {
        let layout = self.ledger.latest().layout();
        let is_moving = layout.is_some_and(|it| !it.moves.is_empty());
        // The queue of a copier may be long.
        let may_be_cancelled = self
            .value_files()
            .is_some_and(|it| it.has_cancelled_reader());
        match &mut self.sender {
            Some(sender) if is_moving && term == Some(sender.term) => {
                if let Some(copier) = &mut sender.copier {
                    copier.tick();
                    if may_be_cancelled && copier.is_cancelled() {
                        self.drop_copier();
                    }
                }
                self.update_pause();
            }
            Some(_) => self.drop_sender(),
            None => {}
        }
    }

    /// Drops the copier, if there is one.
    pub(super) fn drop_copier(&mut self) {
        if let Some(copier) = self.sender.as_mut().and_then(|it| it.copier.take()) {
            copier.discard(&mut self.stores);
            self.ledger.pause(None);
        }
    }

    /// Drops the listing and the copier. Must be called before an undo of more than the latest unit.
    pub fn drop_sender(&mut self) {
        self.drop_copier();
        self.sender = None;
    }
}
