//! A key that a lock names stays at the time of that lock.
//!
//! The return of a [remote key](crate::command::remote) consists of operations. They must have the effects that the
//! lender has reported, on every replica and however late they arrive, also if the key or a field has expired since.

use crate::command::op::Op;
use crate::store::Stamp;
use crate::store::ledger::Ledger;
use crate::store::undo::undo_log::COMMITTED;

impl Ledger {
    /// The stamp for an operation: a write has the time of its key's lock, and a read removes no locked key.
    #[inline]
    pub(in crate::store) fn stamp(&self, op: &Op<'_>, at: Stamp) -> Stamp {
        let (state, locks) = (self.latest(), self.latest().locks());
        if locks.is_empty() || !state.is_locked(op.key) {
            return at;
        }
        match locks.values().find(|it| it.claim.keys.contains(op.key)) {
            None => at,
            Some(lock) if op.action.is_write() => Stamp {
                at_ms: lock.at_ms,
                ..at
            },
            Some(_) => Stamp {
                mark: at.mark.max(COMMITTED + 1),
                ..at
            },
        }
    }
}
