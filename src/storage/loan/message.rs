//! The messages between the leaders of `main` and of a lender.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key};
use crate::command::codec::{Trailing, encoded, unknown};
use crate::command::encode;
use crate::command::loan::{Claim, LockName, Return};
use crate::command::remote::{Answers, Queries};
use crate::command::session::RequestId;
use crate::store::departure::Departure;

/// The keys that a client watches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Watched {
    /// The id of the client.
    pub client: u64,
    /// The keys, each with its database.
    pub keys: BTreeSet<(u8, Key)>,
}

/// What `main` needs to know of a forwarded unit besides its commands.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Crossing {
    /// The shard that has referred the unit to `main`, and its token for that.
    pub referral: Option<(u16, u64)>,
    /// The undeclared keys that the unit has met so far.
    pub claim: Claim,
    /// The keys that its client watches.
    pub watched: Watched,
}

/// What a unit needs of one lender.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Demand {
    /// The keys.
    pub claim: Claim,
    /// Those among them whose values the unit does not read.
    pub unread: BTreeSet<Key>,
    /// Whether it changes none of them.
    pub only_reads: bool,
    /// Those among them that its client watches.
    pub watched: Watched,
    /// The id that is fenced when the unit is given up.
    pub guard: Option<RequestId>,
    /// If a balancer repeats the unit: its id, and the encoded numbers of the requests that are repeated with it.
    pub pipeline: Option<(RequestId, Bytes)>,
    /// The token with which this lender has referred the unit to `main`.
    pub referral: Option<u64>,
    /// What it needs of remote keys and of a listing; `None` if it takes all images.
    pub queries: Trailing<Queries>,
    /// The kind of the loan, if it is one for a pipeline. The encoding requires `queries` then.
    pub terms: Trailing<Terms>,
}

/// The kind of a loan for the units of a pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Terms {
    /// Several units [share](super::shared) it. These are the guards of all.
    Shared(Vec<RequestId>),
    /// The keys of its unit are in one lender, and the unit borrows them only to keep its order. Its size has a higher
    /// limit.
    Detour,
}

impl Demand {
    /// The guards of the units, if several share the loan.
    pub fn shared_guards(&self) -> Option<&[RequestId]> {
        match &self.terms.0 {
            Some(Terms::Shared(guards)) => Some(guards),
            Some(Terms::Detour) | None => None,
        }
    }

    /// The most that the lender grants, in bytes.
    pub fn bytes_max(&self) -> usize {
        super::bytes_max(self.terms.0 == Some(Terms::Detour))
    }
}

/// LEND.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Request {
    /// The attempt.
    pub attempt: u64,
    /// 0, or a higher number each time that the attempt needs further keys or answers.
    pub round: u32,
    /// All that it needs of this lender so far.
    pub demand: Demand,
}

/// The state of a lender's locked keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Contents {
    /// Their [images](crate::store::images).
    pub images: Bytes,
    /// The time until which the watches of the client hold; 0 if one is broken.
    pub watches_until_ms: u64,
    /// Whether the lender rejects writes that need memory.
    pub lacks_memory: bool,
    /// Whether it rejects writes that need space in the log.
    pub lacks_space: bool,
    /// For a step of a layout with an extension: whether the move has to give way to the writes on its node.
    pub is_busy: bool,
    /// The response to the queries of the request.
    pub answers: Option<Answers>,
    /// Set for a shared loan.
    pub exclusions: Option<Exclusions>,
    /// What it has found for a step of a move.
    pub departure: Trailing<Departure>,
}

/// The locked keys that the units of a shared loan cannot use freely.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Exclusions {
    /// The keys whose images are missing because of their size.
    pub large: BTreeSet<Key>,
    /// The keys for which blocked clients wait. No further unit runs after one that has changed such a key.
    pub awaited: BTreeSet<Key>,
}

impl Contents {
    /// About their size in a message.
    pub fn bytes(&self) -> usize {
        self.images.len() + self.answers.as_ref().map_or(0, Answers::bytes)
    }
}

/// One byte has `lacks_space`, whether answers and exclusions follow, and `is_busy`.
impl Encoded for Contents {
    fn put(&self, out: &mut Vec<u8>) {
        self.images.put(out);
        (self.watches_until_ms, self.lacks_memory).put(out);
        let parts = u8::from(self.answers.is_some()) | u8::from(self.exclusions.is_some()) << 1;
        out.push(u8::from(self.lacks_space) | parts << 1 | u8::from(self.is_busy) << 3);
        self.answers.iter().for_each(|it| it.put(out));
        self.exclusions.iter().for_each(|it| it.put(out));
        self.departure.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (images, (watches_until_ms, lacks_memory)) = Encoded::take(reader)?;
        let flags = match reader.byte()? {
            flags @ 0..16 => flags,
            code => return Err(unknown("the flags of a grant", code)),
        };
        Ok(Contents {
            images,
            watches_until_ms,
            lacks_memory,
            lacks_space: flags & 1 != 0,
            is_busy: flags & 8 != 0,
            answers: (flags & 2 != 0)
                .then(|| Answers::take(reader))
                .transpose()?,
            exclusions: (flags & 4 != 0)
                .then(|| Exclusions::take(reader))
                .transpose()?,
            departure: Encoded::take(reader)?,
        })
    }
}

/// GRANT.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Grant {
    /// The lock, which is committed.
    pub lock: LockName,
    /// The round of the request.
    pub round: u32,
    /// The keys.
    pub contents: Contents,
}

/// Why a unit does not get its keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// A lender has not granted them in time, or no longer waits for the unit that it has referred.
    Unavailable,
    /// They exceed [`BYTES_MAX`](super::BYTES_MAX).
    TooLarge,
    /// A lender lacks the memory for their images.
    NoMemory,
    /// The unit is repeated, and a lender has executed a later one of its pipeline.
    Overtaken,
    /// Each run of the unit has needed further keys, until its time was over.
    TooManyRuns,
    /// A lender cannot read the cold value of this key.
    Unreadable(Key),
}

/// A blocked command that waits for keys of a lender: its database and its encoded arguments.
pub type RemoteWaiter = (u8, Bytes);

/// A message about the loans of one lender.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the lender: lock these keys.
    Lend(Request),
    /// To `main`: the keys are locked.
    Grant(Grant),
    /// To `main`: this attempt gets no lock.
    Refuse(u64, Refusal),
    /// To `main`: these committed locks have lasted for a while.
    Held(BTreeSet<LockName>),
    /// To the lender: apply these changes, and release the lock.
    Return(Return),
    /// To `main`: the end of this lock is committed.
    Returned(LockName),
    /// To the lender: report when a key of this command has an element.
    Await(RemoteWaiter),
    /// To `main`: a key of this command has an element.
    Ready(RemoteWaiter),
}

impl Message {
    /// Whether its receiver is the lender, and not `main`.
    pub fn is_for_lender(&self) -> bool {
        match self {
            Self::Lend(_) | Self::Return(_) | Self::Await(_) => true,
            Self::Grant(_)
            | Self::Refuse(..)
            | Self::Held(_)
            | Self::Returned(_)
            | Self::Ready(_) => false,
        }
    }

    /// The time, the lender and the message in the bytes of another node.
    ///
    /// # Errors
    /// They are malformed, or the images within them.
    pub fn parse(bytes: &[u8]) -> Result<(u64, (u16, Message)), Malformed> {
        let (at_ms, (lender, message)) = Encoded::decode(bytes)?;
        if let Message::Grant(Grant {
            contents: Contents { images, .. },
            ..
        })
        | Message::Return(Return {
            changes: images, ..
        }) = &message
        {
            encode::check_images(images)?;
        }
        Ok((at_ms, (lender, message)))
    }
}

encoded! { struct Watched { client, keys } }
encoded! { struct Crossing { referral, claim, watched } }
encoded! { struct Demand { claim, unread, only_reads, watched, guard, pipeline, referral, queries, terms } }
encoded! { enum Terms, "the terms of a loan" { 0 => Shared(guards), 1 => Detour } }
encoded! { struct Exclusions { large, awaited } }
encoded! { struct Request { attempt, round, demand } }
encoded! { struct Grant { lock, round, contents } }
encoded! {
    enum Refusal, "a refusal" {
        0 => Unavailable,
        1 => TooLarge,
        2 => NoMemory,
        3 => Overtaken,
        4 => TooManyRuns,
        5 => Unreadable(key),
    }
}
encoded! {
    enum Message, "the message of a loan" {
        0 => Lend(request),
        1 => Grant(grant),
        2 => Refuse(attempt, refusal),
        3 => Held(locks),
        4 => Return(returned),
        5 => Returned(lock),
        6 => Await(waiter),
        7 => Ready(waiter),
    }
}
