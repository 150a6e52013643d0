//! The requests of the leader of `main` for the parts of a query across shards.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use marline_indexes::search::manner::Manner;

use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, Trailing, encoded, unknown};
use crate::wire::request::OwnedArgs;

/// The reply to [`Part::Open`] of a shard that lacks the definition.
pub const NO_DEFINITION: i64 = 0;

/// A request for the leader of a shard.
#[derive(Debug, Clone)]
pub enum Part {
    /// It opens a view. The reply is its id, or for a group [`Opened`]; nil if the index was not ready in time.
    Open(Opening),
    /// It answers from the view with this id. The reply is nil if it lacks that view.
    Ask(u64, Question),
    /// It drops that view, and counts the keys that replies have had as used.
    Close(u64, Trailing<Vec<Key>>),
    /// It answers at once, from the keys that a unit has locked. The reply is nil if that lock has ended.
    Locked(LockedKeys, Question),
}

/// The index of a view.
#[derive(Debug, Clone)]
pub struct Opening {
    /// Its name.
    pub name: Key,
    /// The fingerprint of its definition.
    pub fingerprint: u64,
    /// Whether its first scan may be incomplete.
    pub may_be_partial: bool,
    /// The further shards that the view shall have.
    pub group: Trailing<Group>,
}

/// The further shards that share a view.
#[derive(Debug, Clone)]
pub struct Group {
    /// The receiver leaves out those that it does not lead.
    pub others: Vec<u16>,
    /// Whether the index from before FT.ALTER suffices.
    pub accepts_former: bool,
}

/// What a shard has of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// It may have documents.
    Occupied,
    /// It cannot tell yet.
    Unsure,
    /// It has none, and refers the first one to `main`.
    Vacant,
    /// It lacks the definition.
    Undefined,
}

impl Found {
    /// Whether the shard takes part in the view.
    pub fn has_view(self) -> bool {
        matches!(self, Found::Occupied | Found::Unsure)
    }
}

/// The reply to the opening of a group.
#[derive(Debug, Clone)]
pub struct Opened {
    /// The id of the view, if a shard takes part in one.
    pub view: Option<u64>,
    /// By shard.
    pub shards: BTreeMap<u16, Found>,
}

/// One round of a query.
#[derive(Debug, Clone)]
pub struct Question {
    /// The command of the client.
    pub args: OwnedArgs,
    /// Whether that speaks RESP3.
    pub is_resp3: bool,
    /// What the earlier rounds have resulted in; empty in the first one.
    pub text: Bytes,
    /// The time for the answer.
    pub timeout_ms: u64,
    /// Its greatest length.
    pub bytes_max: u64,
    /// How it runs, unless that is [`Manner::Eager`].
    pub manner: Trailing<Manner>,
}

impl Question {
    /// The bytes of its request and its text.
    pub fn bytes(&self) -> usize {
        self.text.len() + self.args.args().iter().map(<[u8]>::len).sum::<usize>()
    }
}

/// The documents that a transaction or a script searches in a lender.
#[derive(Debug, Clone)]
pub struct LockedKeys {
    /// The attempt that has locked them.
    pub attempt: u64,
    /// The time by which they expire.
    pub at_ms: u64,
    /// The commands that define the index. The unit itself may have sent them.
    pub commands: Vec<OwnedArgs>,
    /// The keys that `main` searches, because the unit has changed them.
    pub borrowed: BTreeSet<Key>,
}

encoded! { struct Opening { name, fingerprint, may_be_partial, group } }
encoded! { struct Group { others, accepts_former } }
encoded! { enum Found, "the state of an index" { 0 => Occupied, 1 => Unsure, 2 => Vacant, 3 => Undefined } }
encoded! { struct Opened { view, shards } }
encoded! { struct Question { args, is_resp3, text, timeout_ms, bytes_max, manner } }
encoded! { struct LockedKeys { attempt, at_ms, commands, borrowed } }
encoded! { enum Part, "part of a query" { 1 => Open(it), 2 => Ask(id, it), 3 => Close(id, keys), 4 => Locked(keys, it) } }
