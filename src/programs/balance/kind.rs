//! What a request means for its connection, and whether another node may execute it again.

use crate::command::effect::{Affinity, Effect, Setting, Step};
use crate::command::spec::{CommandSpec, flag};
use crate::command::{parse, resolve};
use crate::wire::request::Args;

use super::state::Topic;

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It reads keys. It needs a number if a write follows before its reply.
    Read,
    /// It reads an index, or is SQL. No node keeps its reply, so it gets no number, and a later write waits for it.
    Query,
    /// It may change keys, and needs a number.
    Write,
    /// The same, and it may wait.
    Blocking,
    /// It can be repeated as it is.
    Repeatable,
    /// PUBLISH or SPUBLISH: if a node may have executed it, `REPL LOST` takes its place, and it counts no receivers.
    Publish,
    /// It cannot be repeated.
    Once,
    /// The connection remembers it.
    Setting,
    /// CLIENT CACHING, which concerns the next command.
    Caching,
    /// It adds subscriptions (true) or removes them.
    Subscription(Topic, bool),
    /// WATCH.
    Watch,
    /// UNWATCH outside of a transaction.
    Unwatch,
    /// MULTI.
    Multi,
    /// A command of a transaction.
    Queued(Queued),
    /// EXEC, which needs a number.
    Exec,
    /// EXEC of commands that only read. It is numbered like them.
    ReadingExec,
    /// DISCARD.
    Discard,
    /// RESET.
    Reset,
    /// Input that is no command.
    Typed(Typed),
}

/// Input of people that is no command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Typed {
    /// A line that begins with `#`.
    Comment,
    /// A line with unbalanced quotes or too many bytes.
    Malformed,
    /// Telnet's timing mark.
    TimingMark,
}

/// The kind of a command of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Queued {
    /// It is a setting. A kept reply does not apply it to another connection.
    Setting,
    /// It runs on the node itself, which keeps no reply.
    Once,
    /// Any other.
    Plain,
}

impl Kind {
    /// Whether it needs a number in order to be repeated.
    pub fn is_write(self) -> bool {
        matches!(self, Kind::Write | Kind::Blocking | Kind::Exec)
    }

    /// Whether it needs a number only if a write follows before its reply.
    pub fn is_read(self) -> bool {
        matches!(self, Kind::Read | Kind::Query | Kind::ReadingExec)
    }

    /// Whether it executes a transaction.
    pub fn is_exec(self) -> bool {
        matches!(self, Kind::Exec | Kind::ReadingExec)
    }

    /// What the same request means after MULTI; `None`: as for [`kind_of`].
    pub fn in_transaction(self) -> Option<Kind> {
        match self {
            Kind::Exec | Kind::Discard | Kind::Reset => Some(self),
            Kind::Subscription(..) => None,
            Kind::Setting => Some(Kind::Queued(Queued::Setting)),
            Kind::Once => Some(Kind::Queued(Queued::Once)),
            _ => Some(Kind::Queued(Queued::Plain)),
        }
    }
}

/// What a request means; `None`: from then on, bytes are only passed on.
pub fn kind_of(spec: Option<&CommandSpec>, args: Args<'_>) -> Option<Kind> {
    // The node closes the connection.
    let is_http = args.get(2).is_some_and(|word| word.starts_with(b"HTTP/"));
    let Some(spec) = spec.filter(|spec| spec.takes(args.len())) else {
        let closes = is_http || parse::is(args.at(0), "HOST:") || parse::is(args.at(0), "PROXY");
        // An error is the only reply. That of EXEC also ends the transaction.
        let is_exec = parse::is(args.at(0), "EXEC");
        return (!closes && !is_exec).then_some(Kind::Repeatable);
    };
    Some(match spec.effect {
        Effect::Protocol => return None,
        Effect::Setting(
            Setting::Mode | Setting::Login | Setting::Handshake | Setting::Tracking,
        ) => Kind::Setting,
        Effect::Setting(Setting::Caching) => Kind::Caching,
        Effect::Subscription => {
            let (topic, adds) = Topic::of(spec.id)?;
            Kind::Subscription(topic, adds)
        }
        Effect::Reset => Kind::Reset,
        Effect::Transaction(Step::Watch) => Kind::Watch,
        Effect::Transaction(Step::Unwatch) => Kind::Unwatch,
        Effect::Transaction(Step::Multi) => Kind::Multi,
        Effect::Transaction(Step::Exec) => Kind::Exec,
        Effect::Transaction(Step::Discard) => Kind::Discard,
        Effect::Message => Kind::Publish,
        Effect::Read | Effect::Write if resolve::is_unit(spec) => kind_of_unit(spec),
        Effect::Read | Effect::ScriptCache => Kind::Repeatable,
        Effect::AdminUnless(only_reads) if only_reads(args) => Kind::Query,
        Effect::Write
        | Effect::Statistics
        | Effect::Admin
        | Effect::AdminUnless(_)
        | Effect::Setting(Setting::Capability) => Kind::Once,
    })
}

fn kind_of_unit(spec: &CommandSpec) -> Kind {
    match () {
        () if spec.is(flag::BLOCKING) => Kind::Blocking,
        () if spec.is(flag::READONLY) && spec.is_search() => Kind::Query,
        () if spec.is(flag::READONLY) => Kind::Read,
        () => Kind::Write,
    }
}

/// Whether a client may rely on keeping the connection on which it has sent this command.
pub fn names_connection(spec: &CommandSpec) -> bool {
    spec.affinity == Affinity::Pinned
}
