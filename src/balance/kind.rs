//! What a request means for its connection, and whether another node may execute it again.

use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, Group, flag};
use crate::command::{parse, resolve};
use crate::wire::request::Args;

use super::state::Topic;

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It reads keys. It needs a number if a write follows before its reply.
    Read,
    /// It may change keys, and needs a number.
    Write,
    /// The same, and it may wait.
    Blocking,
    /// It can be repeated as it is.
    Repeatable,
    /// PUBLISH or SPUBLISH: it is not repeated, and counts no receivers then.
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
    /// DISCARD.
    Discard,
    /// RESET.
    Reset,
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
    use CommandId as Id;
    // The node closes the connection, so no other client may share it.
    let is_http = args.get(2).is_some_and(|word| word.starts_with(b"HTTP/"));
    let Some(spec) = spec.filter(|spec| spec.takes(args.len())) else {
        let closes = is_http || parse::is(args.at(0), "HOST:") || parse::is(args.at(0), "PROXY");
        // An error is the only reply. That of EXEC also ends the transaction.
        let is_exec = parse::is(args.at(0), "EXEC");
        return (!closes && !is_exec).then_some(Kind::Repeatable);
    };
    if let Some((topic, adds)) = Topic::of(spec.id) {
        return Some(Kind::Subscription(topic, adds));
    }
    let is_resp = |version: &[u8]| matches!(version, b"2" | b"3");
    Some(match spec.id {
        Id::Monitor | Id::ReplTail | Id::Replconf | Id::Sync | Id::ClientReply | Id::Quit => {
            return None;
        }
        Id::Hello if !args.get(1).is_none_or(is_resp) => return None,
        Id::Auth
        | Id::Hello
        | Id::Select
        | Id::Readonly
        | Id::Readwrite
        | Id::ClientSetname
        | Id::ClientSetinfo
        | Id::ClientNoEvict
        | Id::ClientNoTouch
        | Id::ClientAck
        | Id::ClientTracking => Kind::Setting,
        Id::ClientCaching => Kind::Caching,
        Id::Reset => Kind::Reset,
        Id::Watch => Kind::Watch,
        Id::Unwatch => Kind::Unwatch,
        Id::Multi => Kind::Multi,
        Id::Exec => Kind::Exec,
        Id::Discard => Kind::Discard,
        Id::Publish | Id::Spublish => Kind::Publish,
        _ if resolve::is_unit(spec) => kind_of_unit(spec),
        _ if is_repeatable(spec) => Kind::Repeatable,
        _ => Kind::Once,
    })
}

fn kind_of_unit(spec: &CommandSpec) -> Kind {
    match () {
        () if spec.is(flag::BLOCKING) => Kind::Blocking,
        () if spec.is(flag::READONLY) => Kind::Read,
        () => Kind::Write,
    }
}

/// Whether a command without keys only reports, or has the same effect twice as once.
fn is_repeatable(spec: &CommandSpec) -> bool {
    const CONTAINERS: &str = "command dbsize echo help info lastsave lolwut memory ping pubsub role script time wait waitaof";
    const SUBCOMMANDS: &str = "acl|cat acl|whoami client|getname client|getredir client|id client|info client|list \
        client|trackinginfo cluster|info cluster|keyslot cluster|myid cluster|nodes cluster|shards cluster|slots \
        cluster|slot-stats config|get function|dump function|list function|stats slowlog|get slowlog|len";
    let container = spec.name.split('|').next().unwrap_or_default();
    spec.is(flag::READONLY)
        || CONTAINERS.split(' ').any(|name| name == container) && spec.id != CommandId::ScriptKill
        || SUBCOMMANDS.split(' ').any(|name| name == spec.name)
}

/// Whether a command is short, and independent of the connection that sends it.
pub fn is_shareable(spec: Option<&CommandSpec>) -> bool {
    spec.is_none_or(|spec| {
        let is_brief = matches!(spec.id, CommandId::Ping | CommandId::Echo);
        (spec.parser.is_some() || is_brief) && !spec.is(flag::BLOCKING)
    })
}

/// Whether a client may rely on keeping the connection on which it has sent this command.
pub fn names_connection(spec: &CommandSpec) -> bool {
    let is_harmless = matches!(
        spec.id,
        CommandId::Ping | CommandId::Echo | CommandId::ClientId | CommandId::ClientGetname
    );
    spec.group == Group::Connection && !is_harmless
}
