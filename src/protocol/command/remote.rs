//! Remote keys: borrowed keys that are too large to copy. Their lender executes the commands of the unit.
//!
//! A request for a loan has [`Queries`], and its grant the [`Answers`]. Each request has all calls of the unit so far,
//! so a lender keeps nothing between two rounds. `docs/internals/large-keys.md` has the design.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::binary::{Coded, Malformed, Reader};
use super::codec::{Encoded, Key, encoded, unknown};
use super::data::{Command, Many};
use super::encode::{self, Change};
use super::notification::ChangedFields;
use super::op::{Action, Effect, Event};
use super::rehearsal::Rehearsal;
use super::sort::Pattern;
use crate::wire::request::OwnedArgs;

/// A lender's task on a remote key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Task {
    /// Executes a command that has [no other key](sole_key).
    Command(OwnedArgs),
    /// Executes an [encoded](super::encode) operation of a command with several keys.
    Operation(Bytes),
    /// Returns an excerpt of a list: its first element if true, otherwise its last one.
    End(bool),
    /// Returns an excerpt of a set or a sorted set: those of these members that it has.
    Members(OwnedArgs),
    /// Returns an excerpt of a stream: the entries after the two parts of an id, up to a count.
    Entries(u64, u64, u64),
    /// Returns the [`GroupState`] for a group, a consumer and the argument of CLAIM.
    Group(Key, Key, Option<u64>),
    /// Returns the reply of ZRANGESTORE or GEOSEARCHSTORE, and the operation on its destination.
    Stored(OwnedArgs),
    /// Returns a piece of a collection from this position on. The reply is the optional position of the next one.
    Piece(u64),
    /// Continues the script that has made the call before this one. The reply is the encoded further [`Calls`].
    Rehearse(Arc<Rehearsal>),
}

impl Task {
    /// Whether it may change its key.
    pub fn may_write(&self) -> bool {
        matches!(self, Task::Command(_) | Task::Operation(_))
    }

    /// About its size in a message.
    pub fn bytes(&self) -> usize {
        match self {
            Task::Command(args) | Task::Members(args) | Task::Stored(args) => args.bytes(),
            Task::Operation(op) => op.len(),
            Task::Rehearse(rehearsal) => rehearsal.bytes(),
            Task::End(_) | Task::Entries(..) | Task::Group(..) | Task::Piece(_) => 0,
        }
    }

    /// The name of its command, if it is one.
    pub fn name(&self) -> Option<&[u8]> {
        match self {
            Task::Command(args) => args.args().get(0),
            _ => None,
        }
    }
}

/// A task, and the inputs that stay the same in each round.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Call {
    /// The task.
    pub task: Task,
    /// Whether the reply is in RESP3, not RESP2.
    pub is_resp3: bool,
    /// Whether it follows a missing key or answer in its run, so that the next run may make another call.
    pub is_guess: bool,
    /// The latest time for the id of XADD, in Unix milliseconds.
    pub at_ms: u64,
    /// Decides what SPOP and the like choose.
    pub random: u64,
}

impl Call {
    /// The call for a task that is no part of a run, and whose result depends on no time.
    pub fn of(task: Task) -> Call {
        Call {
            task,
            is_resp3: false,
            is_guess: false,
            at_ms: 0,
            random: 0,
        }
    }
}

/// By database and key: calls in their order.
pub type Calls = BTreeMap<(u8, Key), Vec<Call>>;

/// The result of a call.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Answer {
    /// The reply.
    pub reply: Bytes,
    /// The effect of each operation, for notifications.
    pub effects: Vec<Effect>,
    /// The fields of each effect that [has some](Effect::has_fields).
    pub fields: Vec<ChangedFields>,
    /// Number of lookups that count as hits or misses.
    pub reads: u32,
    /// The encoded operations that have changed the key. The return consists of them.
    pub changes: Bytes,
    /// An encoded operation: the new outline after changes, or the requested excerpt.
    pub image: Bytes,
}

/// The state of a consumer group, as XREADGROUP with `>` finds it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupState {
    /// Whether the stream has the group.
    pub exists: bool,
    /// Whether the command has a result or an error.
    pub has_result: bool,
    /// Whether the command must create its consumer, or update its time.
    pub is_unseen: bool,
    /// Number of entries that the group has not received.
    pub undelivered: u64,
}

/// Keys whose names and types a command on all keys needs. Each variant begins with their database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Selection {
    /// From a position in the order of hashes on, at least so many.
    Window(u8, u64, u64),
    /// Those that match a pattern.
    Matching(u8, Key),
    /// Those of a hash slot.
    Slot(u8, u16),
}

/// The requests of a unit to a lender, besides those for the images of its small keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Queries {
    /// The calls.
    pub calls: Calls,
    /// The keys that get an image whatever their size.
    pub images: BTreeSet<Key>,
    /// The parts of a listing.
    pub selections: BTreeSet<Selection>,
}

/// A remote key in a grant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct RemoteKey {
    /// About the size of its image.
    pub bytes: u64,
    /// Whether its image is sent in pieces.
    pub has_pieces: bool,
    /// The encoded operation that creates its outline.
    pub outline: Bytes,
    /// The answer to each call.
    pub answers: Vec<Answer>,
}

/// The state of a listing whose images have only some of the keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Listing {
    /// By database: the number of keys without an image.
    pub unlisted: Vec<u64>,
    /// The position up to which each selection is complete.
    pub ends: BTreeMap<Selection, u64>,
}

/// The response to [`Queries`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Answers {
    /// The time of the lock, at which the calls were executed and their changes will be, in Unix milliseconds.
    pub at_ms: u64,
    /// The time after which a remote key or a field of one has expired.
    pub until_ms: u64,
    /// The remote keys with their databases.
    pub keys: BTreeMap<(u8, Key), RemoteKey>,
    /// `None` if the images have all keys, or the unit lists none.
    pub listing: Option<Listing>,
}

impl Queries {
    /// About their size in a message.
    pub fn bytes(&self) -> usize {
        self.calls
            .values()
            .flatten()
            .map(|it| it.task.bytes())
            .sum()
    }
}

impl Answer {
    /// One that has only a reply.
    pub fn of_reply(reply: Vec<u8>) -> Answer {
        Answer {
            reply: reply.into(),
            ..Answer::default()
        }
    }

    /// About its size in a message.
    pub fn bytes(&self) -> usize {
        self.reply.len() + self.changes.len() + self.image.len()
    }
}

impl Answers {
    /// About their size in a message.
    pub fn bytes(&self) -> usize {
        let all = self.keys.values().flat_map(|it| &it.answers);
        all.map(Answer::bytes).sum()
    }

    /// Whether the operations within them are well-formed.
    fn is_valid(&self) -> bool {
        let is_valid = |bytes: &Bytes| encode::check_images(bytes).is_ok();
        self.keys.values().all(|key| {
            let mut answers = key.answers.iter();
            is_valid(&key.outline) && answers.all(|it| is_valid(&it.changes) && is_valid(&it.image))
        })
    }
}

/// Whether a change of a return is independent of the former value of its key, unlike an operation on a remote key.
pub fn is_image(change: &Change<'_>) -> bool {
    match change {
        Change::One(op) => matches!(
            op.action,
            Action::Put { .. } | Action::Del | Action::Remove { .. }
        ),
        _ => true,
    }
}

/// The key of a command that a lender can execute whole, because it uses no other one.
pub fn sole_key<'a>(command: &Command<'a>) -> Option<&'a [u8]> {
    match command {
        Command::One(op) => Some(op.key),
        Command::Many(Many::If(it)) => Some(it.key),
        Command::Many(Many::Increment(it)) => Some(it.key),
        Command::Many(Many::Planned(it)) if it.calls().count() == 1 => Some(it.args.at(0)),
        Command::Many(Many::PopFirst { keys, .. }) if keys.len() == 1 => Some(keys.at(0)),
        Command::Many(Many::Sort(sort)) if sort.to.is_none() => {
            let mut patterns = sort.get.iter().chain([&sort.by]);
            (!patterns.any(|it| matches!(it, Pattern::Key { .. }))).then_some(sort.key)
        }
        Command::Many(_) => None,
    }
}

impl Encoded for Event {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.code());
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.code()
    }
}

impl Encoded for Effect {
    fn put(&self, out: &mut Vec<u8>) {
        ((self.0 >> 64) as u64, self.0 as u64).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (high, low): (u64, u64) = Encoded::take(reader)?;
        Ok(Effect(u128::from(high) << 64 | u128::from(low)))
    }
}

encoded! {
    enum Task, "the task of a call" {
        0 => Command(args),
        1 => Operation(op),
        2 => End(is_first),
        3 => Members(names),
        4 => Entries(ms, number, count),
        5 => Group(group, consumer, claim_ms),
        6 => Stored(args),
        7 => Piece(start),
        8 => Rehearse(rehearsal),
    }
}
encoded! { struct Call { task, is_resp3, is_guess, at_ms, random } }
encoded! { struct Answer { reply, effects, fields, reads, changes, image } }
encoded! { struct GroupState { exists, has_result, is_unseen, undelivered } }
encoded! { enum Selection, "a selection" { 0 => Window(db, position, count), 1 => Matching(db, pattern), 2 => Slot(db, slot) } }
encoded! { struct Queries { calls, images, selections } }
encoded! { struct RemoteKey { bytes, has_pieces, outline, answers } }
encoded! { struct Listing { unlisted, ends } }
encoded! { struct Answers { at_ms, until_ms, keys, listing } if Answers::is_valid }
