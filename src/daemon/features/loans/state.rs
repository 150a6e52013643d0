//! The state of [loans](crate::loan) on a node: its roles, and the forwarded units that wait for keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::sharing_state::{AsideKey, Open, Sharing};
use crate::command::codec::Key;
use crate::command::loan::{Claim, LockName};
use crate::command::session::RequestId;
use crate::features::search::indexes::Dropping;
use crate::loan::borrower::Borrower;
use crate::loan::lender::Lender;
use crate::loan::message::{Crossing, Message, RemoteWaiter};
use crate::node::clients::spread::Rank;
use crate::node::clients::ticket::Ticket;
use crate::node::peers::forwarded::ParkedCommand;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::stats::tally::Tally;
use crate::node::waits::Reason;
use crate::order::outcome::Outcome;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::store::types::excerpts::Excerpt;
use crate::topology::map::NodeId;
use crate::wire::request::OwnedArgs;

/// What lasts from one run of a forwarded unit to the next.
#[derive(Debug, Default)]
pub struct Progress {
    /// Why it is set aside. It also runs again at each tick.
    pub awaited: Option<Reason>,
    /// The claim for whose locks it has waited last.
    pub locked: Option<Claim>,
    /// Set if its sender or an earlier run has found that it needs several shards.
    pub crossing: Option<Crossing>,
    /// In `main`: its number at the borrower.
    pub unit: Option<u64>,
    /// The seed of its random numbers, and the reply of TIME in its latest run.
    pub pinned: Option<(u64, u64)>,
    /// The first key that its last run has lacked, and the number of runs that have not needed such a key any more.
    pub missed: (Option<Key>, u32),
    /// The state of its runs on remote keys.
    pub remote: RemoteProgress,
    /// The token of its latest [`Referral`].
    pub referral: Option<u64>,
    /// The message that is referred in place of its own: the command that puts back its element.
    pub referred: Option<Box<[u8]>>,
    /// The number of steps of moves at which its loans were requested.
    pub steps: u64,
    /// Whether it is this shard's part of a read of all keys.
    pub is_part: bool,
    /// Whether its keys are in one lender, and it borrows them only to keep its order.
    pub is_detour: bool,
    /// FT.DROPINDEX: its state while documents are deleted.
    pub dropping: Option<Box<Dropping>>,
    /// FT.DROPINDEX: whether all shards have few documents left.
    pub is_purged: bool,
    /// KEYS: its state in `main`.
    pub keys: Option<Box<KeysRead>>,
    /// The tokens of its polls.
    pub polls: Vec<u64>,
    /// Those of its queries on indexes.
    pub searching: Searching,
    /// In `main`: the loan that it shares with other units of its client. This passes on to the next unit.
    pub sharing: Option<Box<Sharing>>,
}

impl Progress {
    /// The keys for whose locks it waits.
    pub fn awaited_claim(&self) -> Option<&Claim> {
        match self.awaited {
            Some(Reason::Lock) => self.locked.as_ref(),
            _ => None,
        }
    }

    /// The open shared loan, if the unit has no loan of its own.
    pub fn shared_loan(&mut self) -> Option<&mut Open> {
        let has_own = self.unit.is_some();
        self.sharing
            .as_mut()?
            .open
            .as_deref_mut()
            .filter(|_| !has_own)
    }
}

/// The state of [KEYS across shards](super::keys).
#[derive(Debug)]
pub struct KeysRead {
    /// The id of its searches.
    pub id: u64,
    /// What it waits for.
    pub stage: KeysStage,
    /// How often it has returned to the first stage.
    pub repetitions: u32,
}

/// A stage of [`KeysRead`], with the tokens of its polls.
#[derive(Debug, Clone, Copy)]
pub enum KeysStage {
    /// The shards scan their keys.
    Scanning(u64),
    /// They report whether those have changed since.
    Validating {
        /// The poll of the scans.
        first: u64,
        /// The poll after it.
        second: u64,
    },
    /// Some have: the lenders are being locked.
    Locking,
    /// The shards look up their changed keys, while the lenders are locked.
    Locked {
        /// Their poll.
        poll: u64,
        /// When the last lock was granted.
        since: Nanos,
    },
    /// They send their keys.
    Fetching(u64),
}

/// The queries of a unit that has locked all lenders.
#[derive(Debug, Default)]
pub struct Searching {
    /// The attempt that has the locks.
    pub attempt: Option<u64>,
    /// The time by which documents expire.
    pub at_ms: u64,
    /// When its first query ran.
    pub since: Nanos,
    /// The tokens of the polls, by their encoded questions.
    pub polls: BTreeMap<Vec<u8>, u64>,
}

/// The state of a unit between its runs on [remote keys](crate::command::remote).
#[derive(Debug, Default)]
pub struct RemoteProgress {
    /// Number of its attempts that have ended because a key or a field had expired since the lock.
    pub outdated: u32,
    /// Whether a run has made other calls than the one before, given the same answers.
    pub has_diverged: bool,
    /// The arguments of an earlier attempt of its XREAD, with the ids that `$` stood for.
    pub earlier: Option<OwnedArgs>,
    /// By database and key: the images that it receives in pieces.
    pub assemblies: BTreeMap<(u8, Key), Assembly>,
    /// Number of its rounds that have followed no run: for pieces, and for the calls of a rehearsal.
    pub rounds_without_run: u32,
}

/// The pieces of an image so far.
#[derive(Debug)]
pub struct Assembly {
    /// The lock under which they were read.
    pub lock: LockName,
    /// Their elements.
    pub value: Excerpt,
    /// The position of the next piece; `None` after the last one.
    pub next: Option<u64>,
}

impl Assembly {
    /// No piece.
    pub fn new(lock: LockName) -> Assembly {
        Assembly {
            lock,
            value: Excerpt::default(),
            next: Some(0),
        }
    }
}

/// The forwarded units of one client for one shard, of which the first waits for keys.
pub struct Aside {
    /// The units, in order.
    pub commands: VecDeque<ParkedCommand>,
    /// The progress of the first one.
    pub progress: Progress,
    /// By the id of a later one: the token of the poll that [asks](super::inquiry) about it already.
    pub inquiries: BTreeMap<u64, u64>,
    /// Orders it among all that wait for locks.
    pub arrival: u64,
}

/// A unit that has met a key of another shard, and waits while `main` executes it as a request of its own.
pub struct Referral {
    /// The term of its shard at that time. Only that leader has executed the earlier units of its client.
    pub term: u64,
    /// Its id.
    pub id: Option<RequestId>,
    /// The guard of its connection.
    pub guard: Option<RequestId>,
    /// Where its own response goes.
    pub ticket: Option<Ticket>,
    /// What its execution adds to the statistics, if this node leads `main` too.
    pub tally: Tally,
    /// The outcome and the reply in `main`, and the time of their arrival.
    pub response: Option<(Outcome, Vec<u8>, Nanos)>,
}

/// Why a script cannot continue in its shard.
#[derive(Debug)]
pub enum Obstacle {
    /// Some of these keys are lent.
    Locked(Claim),
    /// Some of these keys are in other shards.
    Foreign(Claim),
}

/// The writes that one of a unit's lenders rejects.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lack {
    /// Those that need memory.
    pub memory: bool,
    /// Those that need space in its log.
    pub space: bool,
    /// Whether the unit changes only keys of lenders, so that the `maxmemory` of `main` does not concern it.
    pub is_decisive: bool,
}

/// A shard other than `main` that this node leads.
pub struct Lending {
    /// The term.
    pub term: u64,
    /// Its locks and requests.
    pub lender: Lender,
    /// The blocked commands of `main` that wait for its keys, with those keys and the ticks until each is forgotten.
    pub waiters: BTreeMap<RemoteWaiter, (Vec<Key>, u32)>,
    /// The applied index at which they were last checked.
    pub checked: u64,
}

/// The writes of a client that wait for its earlier ones in other shards, and its recalled units.
#[derive(Default)]
pub struct Deferred {
    /// The turn in which they have arrived.
    pub since: Nanos,
    /// Their shards.
    pub shards: BTreeSet<u16>,
    /// The units in order, with their ranks.
    pub requests: Vec<(ForwardedRequest, Rank)>,
}

impl Deferred {
    /// Adds a unit, in the place of its reply.
    pub fn insert(&mut self, request: ForwardedRequest, rank: Rank) {
        let number = |it: &ForwardedRequest| match it.reply_to {
            ReplyTo::Client(ticket) => ticket.number,
            _ => unreachable!("only a unit of a client is deferred"),
        };
        let at = (self.requests).partition_point(|(it, _)| number(it) < number(&request));
        self.shards.insert(request.shard);
        self.requests.insert(at, (request, rank));
    }
}

/// The loans of a node.
#[derive(Default)]
pub struct Loans {
    /// The queue of all that lock lenders, which the steps of moves and the repairs of indexes join too.
    pub borrower: Borrower,
    /// The term in which it leads `main`; `None` if another node does.
    pub(super) term: Option<u64>,
    /// By lender: the node to which the borrower's messages go.
    pub(super) leaders: Vec<Option<NodeId>>,
    /// The other shards that this node leads, once they have had a loan.
    pub(super) lending: BTreeMap<u16, Lending>,
    /// The messages of this turn, each with its lender.
    pub(super) outgoing: Vec<(u16, Message)>,
    /// The units that wait, by lane and client.
    pub(super) aside: BTreeMap<AsideKey, Aside>,
    /// The referred units, by token.
    pub(super) referrals: BTreeMap<u64, Referral>,
    /// The unit of the present cut, and the ticks that it has left.
    pub(super) cut: Option<(u64, u32)>,
    /// The last unit when a cut last ended by itself in this term, or 0.
    pub(super) last_unit_at_expiry: u64,
    /// Whether a shared loan is open: all units join the open entry of `main`, and time stands still.
    pub(super) keeps_entry: bool,
    /// The checksums of the keys that take no detour, each with the time until which that counts.
    pub(super) contended: BTreeMap<u32, Nanos>,
    /// The checksums of the keys that were too large for a shared loan since the last tick.
    pub(super) too_large: BTreeSet<u32>,
    /// The checksums of the keys that are lent to one client at a time, each with the time until which that counts.
    pub(super) unshared: BTreeMap<u32, Nanos>,
    /// The deferred writes, by client.
    pub(super) deferred: BTreeMap<ConnId, Deferred>,
    /// Whether a blocked client was not served because one of its keys is lent.
    pub(super) has_unserved: bool,
    arrivals: u64,
}

impl Loans {
    /// The term in which this node leads `main`.
    pub fn term(&self) -> Option<u64> {
        self.term
    }

    /// Whether a [cut](super::cut) has locked the shards, or waits for that.
    pub fn has_cut(&self) -> bool {
        self.cut.is_some()
    }

    /// Whether a shared loan is open: all units join the open entry of `main`, and time stands still.
    #[inline]
    pub fn keeps_entry(&self) -> bool {
        self.keeps_entry
    }

    /// The forwarded units that are set aside, by lane and client.
    #[inline]
    pub fn aside(&self) -> &BTreeMap<AsideKey, Aside> {
        &self.aside
    }

    /// The referred unit with this token.
    pub fn referral(&self, token: u64) -> Option<&Referral> {
        self.referrals.get(&token)
    }

    /// `main` has answered the referred unit with this token.
    pub fn on_referral_answered(&mut self, token: u64, outcome: Outcome, reply: &[u8], now: Nanos) {
        if let Some(referral) = self.referrals.get_mut(&token) {
            referral.response = Some((outcome, reply.to_vec(), now));
        }
    }

    /// Whether any client has [deferred](super::deferred) writes.
    #[inline]
    pub fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Lets a unit of a client wait for that client's earlier units in other shards.
    pub fn defer(&mut self, conn: ConnId, request: ForwardedRequest, rank: Rank, now: Nanos) {
        let deferred = self.deferred.entry(conn).or_default();
        deferred.since = now;
        deferred.insert(request, rank);
    }

    /// Removes the deferred units of a client, so that they are never sent.
    pub fn take_deferred(&mut self, conn: ConnId) -> Option<Deferred> {
        self.deferred.remove(&conn)
    }

    /// Asks a lender to report when a blocked command of `main` can get an element.
    pub fn await_element(&mut self, lender: u16, waiter: RemoteWaiter) {
        self.outgoing.push((lender, Message::Await(waiter)));
    }

    /// A blocked client was not served because one of its keys is lent.
    pub fn note_unserved(&mut self) {
        self.has_unserved = true;
    }

    /// Whether a blocked client was left unserved since the last call.
    pub fn take_unserved(&mut self) -> bool {
        std::mem::take(&mut self.has_unserved)
    }

    /// The place of a unit or a request that begins to wait for locks.
    pub fn next_arrival(&mut self) -> u64 {
        self.arrivals += 1;
        self.arrivals
    }

    /// Whether a unit has waited since before `arrival` for keys of a claim.
    pub fn is_awaited(&self, shard: u16, claim: &Claim, arrival: u64) -> bool {
        self.aside.iter().any(|(((_, of), _), it)| {
            *of == shard
                && it.arrival < arrival
                && (it.progress.awaited_claim()).is_some_and(|own| own.conflicts(claim))
        })
    }

    /// Whether units fail instead of waiting for the lock of an attempt.
    pub fn is_overdue(&self, shard: u16, attempt: u64) -> bool {
        self.lending
            .get(&shard)
            .is_some_and(|it| it.lender.is_overdue(attempt))
    }

    /// Drops the loans of a unit if keys have moved since it requested them: their lenders may be wrong.
    pub fn renew(&mut self, progress: &mut Progress, steps: u64) {
        if std::mem::replace(&mut progress.steps, steps) != steps
            && let Some(unit) = progress.unit.take()
        {
            self.borrower.remove(unit);
        }
    }
}
