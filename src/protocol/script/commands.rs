//! What a script can do with the data, and why it stops.

use scoped_tls_hkt::scoped_thread_local;

use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// What a script can do with the data.
pub trait Commands {
    /// Executes a command and replies. Returns false if the script must stop.
    fn execute(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> bool;

    /// Called every few microseconds of a run. Returns whether the script must stop.
    fn is_overdue(&mut self) -> bool;

    /// Bytes of memory that the process has left for a run.
    fn spare_bytes(&self) -> usize {
        usize::MAX
    }

    /// Whether the user may run a command; `None`: there is no such command.
    fn is_allowed(&self, args: Args<'_>) -> Option<bool>;
}

scoped_thread_local! {
    /// What the present script can do with the data: `redis.call` is created once and uses this.
    pub(super) static mut COMMANDS: for<'a> &'a mut (dyn Commands + 'a)
}

/// Why a script was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// It ran too long.
    TooLong,
    /// It needs more than the memory of scripts.
    OutOfMemory,
    /// It needs more memory than the process has left.
    NoMemoryLeft,
    /// The caller has stopped it.
    ByCaller,
}
