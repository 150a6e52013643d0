//! Loans: a unit whose keys are in several shards runs and commits in one of them, `main`, which borrows the others'.
//!
//! ```text
//!   leader of main                              leader of a lender
//!   LEND attempt, keys ───────────────────────▶ logs a lock
//!          ◀───────────── GRANT lock, images ── after its commit
//!   executes the unit on its store and the images
//!   logs its own changes and the outbox in one entry
//!   after its commit: the reply, and
//!   RETURN lock, changed images ──────────────▶ logs the changes and the end of the lock in one entry
//!          ◀───────────── RETURNED lock ─────── after its commit
//!   removes the return from the outbox
//! ```
//!
//! This is two-phase commit with the prepare before the execution. The [borrower] and each [lender] are state machines
//! without I/O, which last for one term of their leader; the [ledger](crate::store::ledger) is replicated.
//! [Messages](message) may be lost, late or doubled, and may reach a leader that was deposed.
//!
//! Invariants:
//!
//! - GRANT, RETURN and RETURNED follow from committed records, which are synced whatever `--sync` is.
//! - Only its RETURN changes a locked key, and no linearizable read sees one.
//! - A RETURN applies at most once, to the lock that it names. The outbox keeps it until it is committed there.
//! - A lock that belongs to no running attempt and is not in the outbox gets an empty return. That takes the way
//!   through the outbox too, so a deposed leader of `main` cannot release a lock.
//! - Running attempts have no key in common, so they do not wait for each other.
//!
//! Consecutive units of one connection, and units that wait for the same keys, may [share](shared) a loan.

pub mod borrower;
pub mod lender;
pub mod message;
pub mod shared;

use self::message::Message;
use crate::command::loan::Record;
use crate::store::ledger::Ledger;

/// Ticks after which units fail instead of waiting for a lock.
pub const OVERDUE_TICKS: u32 = 100;

/// The most that one lender grants for a unit, and that a unit returns to it, in bytes.
pub const BYTES_MAX: usize = 64 << 20;

/// The same limit for a [detour](message::Terms::Detour), in bytes. It exceeds the longest value.
const DETOUR_BYTES_MAX: usize = 576 << 20;

/// The most that one lender grants for a unit, and that the unit returns to it, in bytes.
pub fn bytes_max(is_detour: bool) -> usize {
    if is_detour {
        DETOUR_BYTES_MAX
    } else {
        BYTES_MAX
    }
}

/// The ticks, a power of two, for which a message with so many bytes is not repeated: it may still be on its way.
fn transfer_ticks(bytes: usize) -> u32 {
    (bytes as u32 >> 20).next_power_of_two().min(32)
}

/// The replica on which a state machine runs. It takes itself for the leader, and has applied all earlier terms.
pub trait Replica {
    /// The loans of its shard.
    fn ledger(&self) -> &Ledger;

    /// Applies a record to the latest state, and adds it to the open entry. It may be undone instead of committed.
    fn log(&mut self, record: Record);

    /// Sends a message about the loans of `lender` to the other side.
    fn send(&mut self, lender: u16, message: Message);

    /// The time by which keys expire, in Unix milliseconds.
    fn at_ms(&self) -> u64;
}
