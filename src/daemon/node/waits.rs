//! The requests that wait, having done nothing, and run again later.
//!
//! ```text
//!   run ─▶ Flow::Waits(reason) ─▶ note ─┬─ of a session: parked ─┬─ wake: an event ─────────┬─▶ run again ─▶ end
//!                                       │                        ├─ its condition holds ────┤
//!                                       │                        └─ the pause of its reason ┘
//!                                       └─ forwarded: in its lane, or set aside ────────────▶ run again ─▶ end
//! ```
//!
//! A feature returns a [`Reason`]. What it needs in the next run is [`Carried`] here, and is dropped with the wait.
//! [`exec::waits`](crate::exec::waits) checks the conditions at the end of each turn.
//!
//! Invariants: a request has a [`Wait`] from its first such flow until it ends or its connection closes. A request
//! may run again too early: it then waits again. A query that waits for its index is only [recorded](Waits::record)
//! here, because it is a task, which continues by itself.

use std::collections::BTreeMap;

use super::clients::message::Message;
use super::clients::ticket::Requester;
use super::documents::Job;
use super::shortage::RoomWait;
use crate::features::search::indexes::{Dropping, UnitWait};
use crate::features::tiering::ColdWait;
use crate::reactor::app::App;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;

const MILLISECOND: Nanos = 1_000_000;

/// What a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The end of CLIENT PAUSE.
    Pause,
    /// The hash of a password.
    Password,
    /// The lease on the catalog, or a function library that is on its way.
    Catalog,
    /// A leader, or the certainty that there is none.
    Leader,
    /// This node leads the shard, but has not applied the entries of earlier leaders, or transfers it.
    Log(u16),
    /// The lease of this shard.
    Lease(u16),
    /// The commit of earlier writes, of which there are too many.
    Commit,
    /// The next slice of evictions.
    Eviction,
    /// Memory for a write to this shard.
    Memory(u16),
    /// Memory that a cache frees for a [large write](crate::exec::demands).
    Room,
    /// The balancer's acknowledgement of an earlier error.
    Balancer,
    /// The end of this node: the client then sends the request to another one.
    Stop,
    /// Earlier requests of its lane.
    Order,
    /// The link has too many unsent responses.
    Link,
    /// The next turn.
    Turn,
    /// The layout of the keys, which is on its way.
    Layout,
    /// An index that is being built, or is far behind.
    Index,
    /// The deletion of an index's documents.
    Purge,
    /// The result of its [task](crate::exec::tasks).
    Task,
    /// The [cold values](crate::features::tiering::values) that another thread reads.
    Disk,
    /// A number, by which the next leader can continue it.
    Number,
    /// The end of the locks on its [claim](crate::features::loans::state::Progress::awaited_claim).
    Lock,
    /// The end of the pause in which `main` runs one unit alone.
    Exclusion,
    /// The keys that it borrows.
    Loan,
    /// The outcome of its referral to `main`.
    Referral,
    /// The replies of the poll with this token.
    Poll(u64),
    /// The end of the present step of a move.
    Step,
    /// Any other change in the shards that it needs. It runs again at each tick.
    Shards,
}

impl Reason {
    /// All [names](Self::name).
    pub const NAMES: [&str; 14] = [
        "pause", "password", "catalog", "leader", "commit", "memory", "order", "load", "index",
        "task", "lock", "shards", "move", "disk",
    ];

    /// The name in `CLIENT LIST`, `INFO` and the metrics. Reasons with the same remedy share one.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Pause => "pause",
            Reason::Password => "password",
            Reason::Catalog => "catalog",
            Reason::Leader | Reason::Log(_) | Reason::Lease(_) | Reason::Stop => "leader",
            Reason::Commit => "commit",
            Reason::Eviction | Reason::Memory(_) | Reason::Room => "memory",
            Reason::Balancer | Reason::Order | Reason::Number => "order",
            Reason::Link | Reason::Turn => "load",
            Reason::Index | Reason::Purge => "index",
            Reason::Task => "task",
            Reason::Disk => "disk",
            Reason::Lock | Reason::Exclusion => "lock",
            Reason::Loan | Reason::Referral | Reason::Poll(_) | Reason::Shards => "shards",
            Reason::Step | Reason::Layout => "move",
        }
    }

    /// The time after which a session runs its request again at the latest.
    pub fn pause(self) -> Option<Nanos> {
        match self {
            Reason::Index | Reason::Purge | Reason::Room => Some(20 * MILLISECOND),
            Reason::Leader => Some(50 * MILLISECOND),
            Reason::Balancer => Some(100 * MILLISECOND),
            _ => None,
        }
    }

    /// Whether only a forwarded request can wait for it. A node forwards that of a session to itself.
    pub fn needs_forwarding(self) -> bool {
        use Reason::{Exclusion, Loan, Lock, Number, Poll, Referral, Shards, Step};
        matches!(
            self,
            Number | Lock | Exclusion | Loan | Referral | Poll(_) | Step | Shards
        )
    }

    /// Whether a forwarded request is set aside, so that only its own client waits behind it. The other reasons
    /// concern its whole lane.
    pub fn leaves_lane(self) -> bool {
        self.needs_forwarding()
            || matches!(
                self,
                Reason::Index | Reason::Purge | Reason::Task | Reason::Disk
            )
    }
}

/// The wait of one request.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    /// What it waits for now.
    pub reason: Reason,
    /// Since when it has waited for a reason of that name.
    pub since: Nanos,
}

/// What features keep from one run of a request to the next.
#[derive(Default)]
pub struct Carried {
    /// The work of a JSON command.
    pub document: Option<Job>,
    /// The index that a transaction or script needs.
    pub index: Option<UnitWait>,
    /// The memory that a write needs.
    pub room: Option<RoomWait>,
    /// The cold values that it needs.
    pub cold: Option<ColdWait>,
    /// The state of a session's FT.DROPINDEX.
    pub dropping: Option<Box<Dropping>>,
}

/// The requests that wait for one reason, and have a session or a pause.
#[derive(Default)]
pub struct Queue {
    /// The sessions, in the order of their arrival.
    pub sessions: Vec<ConnId>,
    /// Whether a forwarded request is among them.
    has_forwarded: bool,
    /// When all of them run again.
    pub deadline: Option<Nanos>,
}

/// The waits with one name that have ended.
#[derive(Debug, Clone, Copy, Default)]
pub struct Total {
    /// Their number.
    pub count: u64,
    /// Their time.
    pub nanos: Nanos,
}

/// All waits of a node.
#[derive(Default)]
pub struct Waits {
    all: BTreeMap<Requester, Wait>,
    /// The state of features, for requests that wait or are about to.
    pub carried: BTreeMap<Requester, Carried>,
    /// One check of a condition serves a whole queue.
    pub queues: BTreeMap<Reason, Queue>,
    /// Whether all requests that are set aside run again in this turn.
    pub are_forwarded_due: bool,
    /// By the name of the reason, since the start or CONFIG RESETSTAT.
    pub totals: BTreeMap<&'static str, Total>,
}

impl Waits {
    /// Whether no request waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The waits that have not ended.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Wait> {
        self.all.values()
    }

    /// The wait of a request.
    pub fn get(&self, requester: Requester) -> Option<Wait> {
        self.all.get(&requester).copied()
    }

    /// Shows and counts the wait of a request, without a queue. A [task](super::tasks) continues by itself.
    pub fn record(&mut self, requester: Requester, reason: Reason, now: Nanos) {
        let wait = (self.all.entry(requester)).or_insert(Wait { reason, since: now });
        let earlier = *wait;
        wait.reason = reason;
        if earlier.reason.name() != reason.name() {
            wait.since = now;
            self.count(earlier, now);
        }
    }

    /// A run of a request has ended with this reason.
    #[cold]
    pub fn note<A: App>(&mut self, net: &mut Net<'_, A>, requester: Requester, reason: Reason) {
        let now = net.now();
        self.record(requester, reason, now);
        let is_forwarded = requester.number.is_some();
        if is_forwarded && reason.pause().is_none() {
            return;
        }
        let queue = self.queues.entry(reason).or_default();
        match is_forwarded {
            true => queue.has_forwarded = true,
            false => queue.sessions.push(requester.conn),
        }
        if let (None, Some(pause)) = (queue.deadline, reason.pause()) {
            queue.deadline = Some(now + pause);
            net.request_turn_at(now + pause);
        }
    }

    /// A request that may have waited has ended. Returns what its runs have carried.
    pub fn end(&mut self, requester: Requester, now: Nanos) -> Option<Carried> {
        let wait = self.all.remove(&requester)?;
        self.count(wait, now);
        self.carried.remove(&requester)
    }

    fn count(&mut self, wait: Wait, now: Nanos) {
        let total = self.totals.entry(wait.reason.name()).or_default();
        total.count += 1;
        total.nanos += now.saturating_sub(wait.since);
    }

    /// Cancels the waits of a closed connection.
    pub fn cancel(&mut self, conn: ConnId, now: Nanos) {
        let session = self.get(Requester::of_session(conn));
        if let Some(queue) = session.and_then(|it| self.queues.get_mut(&it.reason)) {
            queue.sessions.retain(|&it| it != conn);
        }
        let all = self.all.range(Requester::all_of(conn));
        for requester in Vec::from_iter(all.map(|(&it, _)| it)) {
            self.end(requester, now);
        }
    }

    /// Runs a request again, if it waits for this reason.
    pub fn wake<A: App<Message = Message>>(
        &mut self,
        net: &mut Net<'_, A>,
        requester: Requester,
        reason: Reason,
    ) {
        if requester.number.is_some() {
            self.are_forwarded_due = true;
        } else if let Some(queue) = self.queues.get_mut(&reason)
            && let Some(at) = queue.sessions.iter().position(|&it| it == requester.conn)
        {
            net.post(queue.sessions.remove(at), Message::Resume);
        }
    }

    /// Runs the requests in the queue of a reason again.
    pub fn wake_all<A: App<Message = Message>>(&mut self, net: &mut Net<'_, A>, reason: Reason) {
        let queue = self.queues.remove(&reason).unwrap_or_default();
        for conn in queue.sessions {
            net.post(conn, Message::Resume);
        }
        if queue.has_forwarded {
            self.are_forwarded_due = true;
            net.request_turn();
        }
    }

    /// The number of sessions that are parked for a reason.
    pub fn parked(&self, reason: Reason) -> usize {
        self.queues.get(&reason).map_or(0, |it| it.sessions.len())
    }
}
