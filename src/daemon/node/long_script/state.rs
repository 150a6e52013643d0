//! What other clients see of a script that runs for long.

use crate::command::id::CommandId;
use crate::command::parse;
use crate::command::spec::{CommandSpec, flag};
use crate::node::peers::ScriptKind;
use crate::reactor::timer::Nanos;
use crate::wire::request::Args;

/// The error of other commands while a script or function is running.
pub fn busy_text(kind: ScriptKind) -> &'static str {
    match kind {
        ScriptKind::Script => {
            "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
        }
        ScriptKind::Function => {
            "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
        }
    }
}

/// The script that is running, as nested turns see it.
#[derive(Debug)]
pub struct LongScript {
    /// When it began. Also its id for other nodes.
    pub started: Nanos,
    /// Whether it is a function.
    pub kind: ScriptKind,
    /// Its hash, or the name of the function.
    pub name: String,
    /// The number of libraries and of their functions: the node has lent them to the script.
    pub function_counts: [usize; 2],
    /// Whether it must stop.
    pub is_killed: bool,
    /// Whether `busy-reply-threshold` has passed.
    pub(super) serves_clients: bool,
    /// When it was last announced to other nodes.
    pub(super) announced: Nanos,
}

impl LongScript {
    /// The error of a command that must not run now.
    pub fn refusal(&self, spec: &CommandSpec, args: Args<'_>) -> Option<&'static str> {
        let is_allowed = match spec.id {
            CommandId::Shutdown => args.iter().any(|word| parse::is(word, "NOSAVE")),
            // It reads its keys.
            CommandId::Watch => false,
            _ => spec.is(flag::ALLOW_BUSY),
        };
        (!is_allowed).then(|| busy_text(self.kind))
    }
}
