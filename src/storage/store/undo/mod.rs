//! Uncommitted writes: what they have replaced, and how that is restored.

mod history;
pub(super) mod restore;
pub(super) mod save;
pub(super) mod uncommitted;
pub mod undo_log;
