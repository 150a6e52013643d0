//! What a command changes, where it runs, and which connection it needs: three facts of its row.
//!
//! The balancer, the client library, the HTTP gateway, scripts and the audit log derive their rules from these facts.
//! Each rule is a match without a wildcard, so a new kind of effect does not compile until all of them handle it.

use crate::wire::request::Args;

/// What a command changes, and so how often it may run.
#[derive(Debug, Clone, Copy)]
pub enum Effect {
    /// Nothing: it reads keys or reports. It may be repeated, also on another node.
    Read,
    /// Keys. It may be repeated only with the number of its request.
    Write,
    /// It publishes a message.
    Message,
    /// The cached scripts of all nodes. It has the same effect twice as once.
    ScriptCache,
    /// The statistics of its node, or a cursor that the node keeps.
    Statistics,
    /// The node, the cluster, the catalog or other clients. It must not be repeated.
    Admin,
    /// As [`Admin`](Effect::Admin), unless the function finds that its arguments only read.
    AdminUnless(fn(Args<'_>) -> bool),
    /// A setting of its connection.
    Setting(Setting),
    /// The transaction or the watched keys of its connection.
    Transaction(Step),
    /// The subscriptions of its connection.
    Subscription,
    /// The protocol of its connection: afterwards, a request does not have exactly one reply.
    Protocol,
    /// All state of its connection.
    Reset,
}

/// The kinds of a connection's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// How later commands run or are listed, such as the database or the name.
    Mode,
    /// A capability of the client, on which no reply depends.
    Capability,
    /// The user.
    Login,
    /// The format of replies, and possibly the user and the name.
    Handshake,
    /// Client-side caching, which sends messages between the replies.
    Tracking,
    /// Client-side caching for the next command only.
    Caching,
}

/// The steps of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the commands")]
pub enum Step {
    Watch,
    Unwatch,
    Multi,
    Exec,
    Discard,
}

/// Where a command runs in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunsOn {
    /// On the leader of the shard that its keys or its slot belong to.
    Leader,
    /// On every shard: it concerns all keys.
    AllShards,
    /// On the client's node, or in a transaction with keys on their leader.
    AnyNode,
    /// On the client's node only. A transaction with keys must not contain it.
    OwnNode,
}

/// Whether the balancer may move a client to a better node after a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Affinity {
    /// It may.
    Movable,
    /// The client stays on its node: it may rely on the state or the identity of the connection.
    Pinned,
}

impl Effect {
    /// Whether the command changes nothing, whatever its arguments are.
    pub const fn is_read(self) -> bool {
        matches!(self, Effect::Read)
    }

    /// Whether the command with these arguments changes nothing that outlasts its connection. The commands of a
    /// transaction are not part of its steps.
    pub fn is_harmless(self, args: Args<'_>) -> bool {
        match self {
            Self::Read
            | Self::Setting(_)
            | Self::Transaction(_)
            | Self::Subscription
            | Self::Reset => true,
            Self::AdminUnless(only_reads) => only_reads(args),
            Self::Write
            | Self::Message
            | Self::ScriptCache
            | Self::Statistics
            | Self::Admin
            | Self::Protocol => false,
        }
    }

    /// Whether a script may have this effect. It has no connection, and undo restores only keys.
    pub fn is_for_scripts(self) -> bool {
        match self {
            Self::Read | Self::Write | Self::Message | Self::Statistics => true,
            Self::ScriptCache | Self::Admin | Self::AdminUnless(_) => false,
            Self::Setting(_)
            | Self::Transaction(_)
            | Self::Subscription
            | Self::Protocol
            | Self::Reset => false,
        }
    }

    /// Whether the command changes the number or the format of later replies on its connection.
    pub fn changes_replies(self) -> bool {
        match self {
            Self::Transaction(_) | Self::Subscription | Self::Protocol | Self::Reset => true,
            Self::Setting(setting) => setting == Setting::Handshake,
            Self::Read
            | Self::Write
            | Self::Message
            | Self::ScriptCache
            | Self::Statistics
            | Self::Admin
            | Self::AdminUnless(_) => false,
        }
    }

    /// Whether the command needs a connection that outlasts a batch of requests, which HTTP does not have.
    pub fn needs_lasting_connection(self) -> bool {
        use Setting::{Caching, Capability, Handshake, Login, Mode, Tracking};
        match self {
            Self::Setting(Login | Handshake | Tracking | Caching) => true,
            Self::Subscription | Self::Protocol | Self::Reset => true,
            Self::Setting(Mode | Capability) | Self::Transaction(_) => false,
            Self::Read
            | Self::Write
            | Self::Message
            | Self::ScriptCache
            | Self::Statistics
            | Self::Admin
            | Self::AdminUnless(_) => false,
        }
    }
}

/// Whether ACL LOG keeps the entries.
pub(super) fn keeps_log(args: Args<'_>) -> bool {
    !args
        .get(2)
        .is_some_and(|word| word.eq_ignore_ascii_case(b"RESET"))
}

/// Whether the statement of SQL only reads.
pub(super) fn is_plain_query(args: Args<'_>) -> bool {
    is_plain_statement(args.skip(1))
}

/// Whether a statement for the SQL engine neither defines a table nor stores its result. The node has no SQL parser, so
/// the word INTO also counts inside quotes.
pub(super) fn is_plain_statement(statement: Args<'_>) -> bool {
    let is_separator = |byte: &u8| !byte.is_ascii_alphanumeric() && *byte != b'_';
    let words = statement.iter().flat_map(|text| text.split(is_separator));
    let words: Vec<&[u8]> = words.filter(|word| !word.is_empty()).collect();
    match words[..] {
        [first, second, ..] if first.eq_ignore_ascii_case(b"TABLE") => {
            second.eq_ignore_ascii_case(b"LIST") || second.eq_ignore_ascii_case(b"SCHEMA")
        }
        [first, ..] if first.eq_ignore_ascii_case(b"CREATE") => false,
        [first, ..] if first.eq_ignore_ascii_case(b"DROP") => false,
        _ => !words.iter().any(|word| word.eq_ignore_ascii_case(b"INTO")),
    }
}
