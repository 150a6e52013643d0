//! The replicated state of [loans](crate::loan): the locks of a lender, and the outbox of `main`.
//!
//! Messages depend on the committed state and new records on the latest one, so a shard keeps both. They are small:
//! a loan lasts for a few commits.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::undo::undo_log::{COMMITTED, Mark};
use crate::command::binary::Malformed;
use crate::command::codec::{Encoded, Key};
use crate::command::encode::{self, Change};
use crate::command::layout::Layout;
use crate::command::layout::bundle::{Bundle, Marking};
use crate::command::loan::Extent;
use crate::command::loan::{Claim, Lock, LockName, Record, Return};
use crate::command::session::RequestId;

/// First byte of a block of a snapshot that holds a record of the ledger. No entry begins with it.
pub(super) const BLOCK_MARK: u8 = 0x82;

/// The locks and the outbox after some entry of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct State {
    last_serial: u64,
    /// By attempt.
    locks: BTreeMap<u64, Lock>,
    /// The attempt that has locked each key.
    keys: BTreeMap<Key, u64>,
    outbox: BTreeMap<(u16, LockName), Return>,
    /// By lender: the highest serial that has left the outbox.
    forgotten: BTreeMap<u16, u64>,
    layout: Option<Arc<Layout>>,
    /// The attempt that has locked the keys of a step, and their positions.
    step: Option<(u64, Range<u64>)>,
    marking: Option<Marking>,
    /// The pieces that wait for the rest of their last item.
    fragments: Vec<Bytes>,
}

impl State {
    /// The layout; `None` before the first move.
    #[inline]
    pub fn layout(&self) -> Option<&Arc<Layout>> {
        self.layout.as_ref()
    }

    /// The large bundle that the shard sends, receives or purges.
    #[inline]
    pub fn marking(&self) -> Option<&Marking> {
        self.marking.as_ref()
    }

    /// The pieces that wait for the rest of their last item.
    pub(super) fn fragments(&self) -> &[Bytes] {
        &self.fragments
    }

    /// Number of the steps of all moves so far.
    #[inline]
    pub fn steps(&self) -> u64 {
        self.layout().map_or(0, |it| it.boundary.steps)
    }

    /// The attempt that has locked the keys with this name, unless it has locked the whole shard.
    fn holder(&self, key: &[u8]) -> Option<u64> {
        let of_step = || {
            let (attempt, positions) = self.step.as_ref()?;
            self.layout()?.moves_in(positions, key).then_some(*attempt)
        };
        self.keys.get(key).copied().or_else(of_step)
    }

    /// The serial of the last lock.
    pub fn last_serial(&self) -> u64 {
        self.last_serial
    }

    /// The locks, by attempt.
    pub fn locks(&self) -> &BTreeMap<u64, Lock> {
        &self.locks
    }

    /// The lock with this name.
    pub fn lock(&self, name: LockName) -> Option<&Lock> {
        self.locks.get(&name.attempt).filter(|it| it.name == name)
    }

    /// The returns that are not known to be committed at their lenders.
    pub fn outbox(&self) -> &BTreeMap<(u16, LockName), Return> {
        &self.outbox
    }

    /// The highest serial of a lender whose return has left the outbox.
    pub fn last_forgotten(&self, lender: u16) -> u64 {
        self.forgotten.get(&lender).copied().unwrap_or(0)
    }

    /// The highest serial of a lender whose return is in the outbox, or has left it.
    pub fn last_returned(&self, lender: u16) -> u64 {
        let pending = self.outbox.keys().filter(|it| it.0 == lender);
        pending
            .map(|it| it.1.serial)
            .fold(self.last_forgotten(lender), u64::max)
    }

    /// Whether it includes the beginning and the end of a lock. A deposed leader may know of neither.
    pub fn has_ended(&self, name: LockName) -> bool {
        self.last_serial >= name.serial && self.lock(name).is_none()
    }

    /// The attempt that has locked the whole shard. It has the only lock then.
    fn whole(&self) -> Option<u64> {
        let (&attempt, lock) = self.locks.first_key_value()?;
        (lock.claim.is_whole() && self.step.is_none()).then_some(attempt)
    }

    /// The attempts whose locks conflict with a claim, some of them repeatedly.
    pub fn holders(&self, claim: &Claim) -> impl Iterator<Item = u64> {
        let all = self.locks.keys().take_while(|_| claim.is_whole());
        let named = claim.keys.iter().filter_map(|key| self.holder(key));
        all.copied().chain(named).chain(self.whole())
    }

    /// Whether the keys with this name are locked.
    pub fn is_locked(&self, key: &[u8]) -> bool {
        self.holder(key).is_some() || self.whole().is_some()
    }

    fn apply(&mut self, record: &Record) {
        match record {
            Record::Lock(lock) => {
                let LockName { serial, attempt } = lock.name;
                self.last_serial = self.last_serial.max(serial);
                self.keys
                    .extend(lock.claim.keys.iter().map(|key| (key.clone(), attempt)));
                self.locks.insert(attempt, lock.clone());
                if let Extent::Step(start, end) = lock.claim.extent {
                    self.step = Some((attempt, start..end));
                }
            }
            Record::Unlock(name) => {
                self.last_serial = self.last_serial.max(name.serial);
                if self.lock(*name).is_some()
                    && let Some(lock) = self.locks.remove(&name.attempt)
                {
                    self.step.take_if(|it| it.0 == name.attempt);
                    for key in &lock.claim.keys {
                        self.keys.remove(key);
                    }
                }
            }
            Record::Layout(layout) => self.layout = Some(Arc::clone(layout)),
            Record::Step(boundary) => {
                self.layout = self.layout().map(|it| Arc::new(it.at(*boundary)));
            }
            Record::Mark(marking) if *marking == self.marking => {}
            Record::Mark(marking) => (self.marking, self.fragments) = (marking.clone(), Vec::new()),
            Record::Piece(bytes, false) => self.fragments.push(bytes.clone()),
            Record::Piece(_, true) | Record::Purge(..) => self.fragments.clear(),
            Record::Outbox(it) => drop(self.outbox.insert((it.lender, it.lock), it.clone())),
            Record::Forget(lender, name) => {
                self.outbox.remove(&(*lender, *name));
                self.forgotten
                    .insert(*lender, self.last_forgotten(*lender).max(name.serial));
            }
        }
    }
}

/// The committed and the latest state of a shard's loans.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Ledger {
    committed: State,
    latest: State,
    uncommitted: VecDeque<(Mark, Record)>,
    /// On the leader only: the bundle whose clients wait until it is copied. Loans may still lock its keys.
    paused: Option<Bundle>,
}

impl Ledger {
    /// The state after the committed records.
    pub fn committed(&self) -> &State {
        &self.committed
    }

    /// The state after all records.
    pub fn latest(&self) -> &State {
        &self.latest
    }

    /// Whether a key may be locked. A lock holds from its execution until the commit of its return.
    #[inline]
    pub fn has_locks(&self) -> bool {
        !self.latest.locks.is_empty()
            || !self.committed.locks.is_empty()
            || self.is_stepping()
            || self.has_paused()
    }

    /// Lets the clients of a bundle wait, or none. Its keys count as locked, by the attempt 0.
    pub(super) fn pause(&mut self, bundle: Option<&Bundle>) {
        if self.paused.as_ref() != bundle {
            self.paused = bundle.cloned();
        }
    }

    /// Whether the clients of a bundle wait until it has moved.
    #[inline]
    pub fn has_paused(&self) -> bool {
        self.paused.is_some()
    }

    fn is_paused(&self, key: &[u8]) -> bool {
        self.paused.as_ref().is_some_and(|it| it.contains(key))
    }

    /// Whether a step is not committed. Its keys count as locked, by the attempt 0.
    #[inline]
    pub fn is_stepping(&self) -> bool {
        self.latest.steps() != self.committed.steps()
    }

    /// Whether that step gives a key another owner.
    fn is_moving(&self, key: &[u8]) -> bool {
        let layouts = self.committed.layout().zip(self.latest.layout());
        self.is_stepping() && layouts.is_some_and(|(old, new)| old.owner(key) != new.owner(key))
    }

    /// Whether the keys with this name are locked.
    pub fn is_locked(&self, key: &[u8]) -> bool {
        self.committed.is_locked(key)
            || self.latest.is_locked(key)
            || self.is_moving(key)
            || self.is_paused(key)
    }

    /// The attempts whose locks conflict with a claim, some of them repeatedly.
    pub fn holders(&self, claim: &Claim) -> impl Iterator<Item = u64> {
        let is_moving = self.is_stepping()
            && (claim.is_whole() || claim.keys.iter().any(|key| self.is_moving(key)))
            || self.has_paused() && claim.keys.iter().any(|key| self.is_paused(key));
        self.committed
            .holders(claim)
            .chain(self.latest.holders(claim))
            .chain(is_moving.then_some(0))
    }

    /// The attempt that may be executing a request of this shard in `main`.
    pub fn holder_of(&self, id: RequestId) -> Option<u64> {
        let lock = self.locks().find(|lock| lock.request == Some(id))?;
        Some(lock.name.attempt)
    }

    /// The time of the oldest lock. `main` may still find a key alive that has expired since.
    pub(super) fn oldest_ms(&self) -> u64 {
        self.locks().map(|it| it.at_ms).min().unwrap_or(u64::MAX)
    }

    fn locks(&self) -> impl Iterator<Item = &Lock> {
        self.committed
            .locks
            .values()
            .chain(self.latest.locks.values())
    }

    /// Applies a record of the write with this mark.
    pub fn apply(&mut self, record: Record, mark: Mark) {
        self.latest.apply(&record);
        if mark == COMMITTED {
            assert!(self.uncommitted.is_empty(), "records commit in order");
            self.committed.apply(&record);
        } else {
            self.uncommitted.push_back((mark, record));
        }
    }

    /// The writes up to `mark` are committed.
    pub fn commit(&mut self, mark: Mark) {
        while let Some((_, record)) = self.uncommitted.pop_front_if(|it| it.0 <= mark) {
            self.committed.apply(&record);
        }
    }

    /// Undoes the records with this mark and later ones.
    pub fn undo(&mut self, mark: Mark) {
        let kept = self.uncommitted.partition_point(|it| it.0 < mark);
        if kept < self.uncommitted.len() {
            self.uncommitted.truncate(kept);
            self.latest = self.committed.clone();
            for (_, record) in &self.uncommitted {
                self.latest.apply(record);
            }
        }
    }

    /// The committed state as blocks of a snapshot: each is the mark and one change.
    pub fn blocks(&self) -> impl Iterator<Item = Vec<u8>> {
        let (state, serial) = (&self.committed, self.committed.last_serial);
        let last = (serial > 0).then_some(Record::Unlock(LockName { serial, attempt: 0 }));
        let locks = state.locks.values().cloned().map(Record::Lock);
        let outbox = state.outbox.values().cloned().map(Record::Outbox);
        let forgotten = state
            .forgotten
            .iter()
            .map(|(&lender, &serial)| Record::Forget(lender, LockName { serial, attempt: 0 }));
        let marking = state.marking.clone().map(|it| Record::Mark(Some(it)));
        let fragments = state
            .fragments
            .iter()
            .map(|it| Record::Piece(it.clone(), false));
        forgotten
            .chain(marking)
            .chain(fragments)
            .chain(last)
            .chain(locks)
            .chain(outbox)
            .map(|record| block(&record))
    }

    /// The committed layout as such a block. A backup needs it too.
    pub fn layout_block(&self) -> Option<Vec<u8>> {
        Some(block(&Record::Layout(self.committed.layout.clone()?)))
    }

    /// Adds the record of a block, without its mark.
    pub(super) fn load(&mut self, block: &[u8]) -> Result<(), Malformed> {
        match encode::decode(block)? {
            (Change::Loan(record), len) if len == block.len() => {
                self.apply(Record::decode(record)?, COMMITTED);
                Ok(())
            }
            _ => Err(Malformed::Tag(block[0])),
        }
    }
}

fn block(record: &Record) -> Vec<u8> {
    let mut block = vec![BLOCK_MARK];
    encode::encode(&Change::Loan(&record.encode()), &mut block);
    block
}
