//! Refuses a write before its commit if an index could not take one of its long documents.

use crate::command::data::Command;
use crate::command::op::{Action, ValueType};
use crate::engine::keyspace::Keyspace;
use crate::exec::sizes::Limits;

/// The error of such a write if the document exceeds a limit.
pub const OVERSIZED: &str =
    "ERR the values of a long document exceed a limit of an index: nothing was changed";
/// The error of such a write if memory is lacking.
pub const WORDS_DO_NOT_FIT: &str =
    "OOM an index lacks the memory for the words of a long document: nothing was changed";

/// Whether a command is a single operation that may write a document. It then has to run as a unit that can be undone.
#[inline(always)]
pub fn may_write_document(keyspace: &Keyspace, command: &Command<'_>) -> bool {
    match command {
        // The most frequent write does not pay for the lookup of its type.
        Command::One(op) if !matches!(op.action, Action::Set(_)) => {
            op.action.value_type() == Some(ValueType::Hash) && keyspace.may_index(op.db, op.key)
        }
        _ => false,
    }
}

/// The bytes that the build of a long document may take on every replica. Half of them stay, so only the rest may
/// come from the reserve.
pub(crate) fn room(limits: Limits<'_>) -> usize {
    let (room, spare) = (limits.account.room().max(0), limits.account.spare());
    let own = (2 * room).min(room.midpoint(spare)).max(0).cast_unsigned();
    own.min(limits.spare_of_others())
}
