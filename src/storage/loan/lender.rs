//! The leader of a shard that lends keys.
//!
//! ```text
//!   LEND ─▶ waits for other locks ─▶ lock logged ─▶ committed: GRANT ─▶ HELD, while it lasts
//!   RETURN ─▶ changes and unlock logged ─▶ committed: RETURNED
//! ```
//!
//! If a record is undone, its message counts as lost: the borrower repeats it.

use std::collections::{BTreeMap, BTreeSet};

use super::message::{Contents, Grant, Message, Refusal, Request};
use super::{OVERDUE_TICKS, Replica, transfer_ticks};
use crate::command::loan::{Lock, LockName, Record, Return};
use crate::command::session::RequestId;

/// Ticks between two reports of a lock that lasts.
const HELD_TICKS: u32 = 3;
/// Ticks after which a request is dropped that was not repeated.
const REQUEST_TICKS: u32 = 20;

/// Whether a request that meets no lock gets one.
pub enum Admission {
    /// Yes, with the id of the unit if this shard has referred it.
    Lock(Option<RequestId>),
    /// Not now.
    Wait,
    /// No.
    Refuse(Refusal),
}

/// The keys of a lender.
pub trait Keys: Replica {
    /// Decides on a request. `arrival` orders it among the units that wait for locks.
    fn admit(&mut self, request: &Request, arrival: u64) -> Admission;
    /// Whether a request whose keys are locked can be answered without a read of the disk. If not, that has begun.
    ///
    /// # Errors
    /// A read has failed.
    fn prefetch(&mut self, _request: &Request) -> Result<bool, Refusal> {
        Ok(true)
    }

    /// The state of the keys, which are locked.
    ///
    /// # Errors
    /// The queries of the request need too many bytes.
    fn contents(&mut self, request: &Request) -> Result<Contents, Refusal>;

    /// Executes the changes of a return, and keeps its reply for `request`. The next record joins the same entry.
    fn take_back(&mut self, returned: &Return, request: Option<RequestId>);
}

/// A request without a grant.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Waiting {
    request: Request,
    arrival: u64,
    /// Ticks since it was last received.
    ticks: u32,
    is_logged: bool,
    /// After a long grant: the ticks for which repetitions of the request are ignored.
    quiet: u32,
}

/// The state of a lender's leader in one term.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lender {
    shard: u16,
    /// By attempt.
    waiting: BTreeMap<u64, Waiting>,
    /// The locks whose return is not confirmed yet.
    returning: BTreeSet<LockName>,
    /// By attempt: the ticks for which this leader has had its lock.
    ages: BTreeMap<u64, u32>,
}

impl Lender {
    /// The state of a new leader.
    pub fn new(shard: u16) -> Lender {
        Lender {
            shard,
            waiting: BTreeMap::new(),
            returning: BTreeSet::new(),
            ages: BTreeMap::new(),
        }
    }

    /// Whether [`advance`](Self::advance) has nothing to do.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.returning.is_empty()
    }

    /// Whether the lock of an attempt has lasted so long that units fail instead of waiting for it.
    pub fn is_overdue(&self, attempt: u64) -> bool {
        self.ages
            .get(&attempt)
            .is_some_and(|&it| it > OVERDUE_TICKS)
    }

    /// Receives LEND.
    pub fn on_lend(&mut self, request: Request, arrival: u64) {
        match self.waiting.get_mut(&request.attempt) {
            Some(known) if known.request.round >= request.round => known.ticks = 0,
            _ => {
                let waiting = Waiting {
                    request,
                    arrival,
                    ticks: 0,
                    is_logged: false,
                    quiet: 0,
                };
                self.waiting.insert(waiting.request.attempt, waiting);
            }
        }
    }

    /// Receives RETURN.
    pub fn on_return(&mut self, keys: &mut impl Keys, returned: &Return) {
        let (name, latest) = (returned.lock, keys.ledger().latest());
        if !latest.has_ended(name) {
            if let Some(request) = latest.lock(name).map(|lock| lock.request) {
                keys.take_back(returned, request);
            }
            keys.log(Record::Unlock(name));
            debug_assert!(
                keys.ledger().latest().has_ended(name),
                "a return ends its lock"
            );
        }
        self.waiting.remove(&name.attempt);
        self.returning.insert(name);
    }

    /// Takes the locks that are free, and sends the messages whose records are committed.
    pub fn advance(&mut self, keys: &mut impl Keys) {
        self.returning.retain(|&name| {
            let is_committed = keys.ledger().committed().has_ended(name);
            if is_committed {
                keys.send(self.shard, Message::Returned(name));
            }
            !is_committed && keys.ledger().latest().has_ended(name)
        });
        self.waiting.retain(|_, it| it.advance(self.shard, keys));
    }

    /// Ten times a second: reports the locks that last, whose attempts may have ended with their leader.
    pub fn tick(&mut self, keys: &mut impl Keys) {
        self.waiting.retain(|_, it| {
            it.ticks += 1;
            let was_last = it.quiet == 1;
            it.quiet = it.quiet.saturating_sub(1);
            it.ticks <= REQUEST_TICKS && !was_last
        });
        let (committed, latest) = (
            keys.ledger().committed().locks(),
            keys.ledger().latest().locks(),
        );
        let older = |attempt: &u64| {
            (
                *attempt,
                self.ages.get(attempt).map_or(1, |it| it.saturating_add(1)),
            )
        };
        self.ages = committed.keys().chain(latest.keys()).map(older).collect();
        let names = committed.values().map(|lock| lock.name);
        let due: BTreeSet<LockName> = names
            .filter(|it| self.ages[&it.attempt].is_multiple_of(HELD_TICKS))
            .collect();
        if !due.is_empty() {
            keys.send(self.shard, Message::Held(due));
        }
    }
}

impl Waiting {
    /// Responds to a request whose lock is committed. Returns false if the request has ended.
    fn grant(&mut self, shard: u16, keys: &mut impl Keys, lock: LockName) -> bool {
        let contents = match keys.prefetch(&self.request) {
            Ok(false) => return true,
            Ok(true) => keys.contents(&self.request),
            Err(refusal) => Err(refusal),
        };
        let message = match contents {
            Ok(contents) => {
                self.quiet = transfer_ticks(contents.bytes()) - 1;
                Message::Grant(Grant {
                    lock,
                    round: self.request.round,
                    contents,
                })
            }
            Err(refusal) => Message::Refuse(lock.attempt, refusal),
        };
        keys.send(shard, message);
        self.quiet > 0
    }

    /// Takes the next step. Returns false if the request has ended.
    fn advance(&mut self, shard: u16, keys: &mut impl Keys) -> bool {
        let (attempt, demand) = (self.request.attempt, &self.request.demand);
        let ledger = keys.ledger();
        let [committed, latest] =
            [ledger.committed(), ledger.latest()].map(|it| it.locks().get(&attempt));
        match (committed, latest) {
            _ if self.quiet > 0 => return true,
            (Some(_), None) => return false,
            (Some(lock), _) if lock.claim.covers(&demand.claim) => {
                let lock = lock.name;
                return self.grant(shard, keys, lock);
            }
            (_, Some(lock)) if lock.claim.covers(&demand.claim) => return true,
            _ if self.is_logged => return false,
            // A lock may follow an uncommitted return: its grant waits for both.
            _ if ledger
                .latest()
                .holders(&demand.claim)
                .any(|it| it != attempt) =>
            {
                return true;
            }
            _ => {}
        }
        let serial = ledger.latest().last_serial() + 1;
        let name = latest.map_or(LockName { serial, attempt }, |it| it.name);
        debug_assert!(
            latest.is_none_or(|lock| demand.claim.covers(&lock.claim)),
            "the claims of an attempt only grow"
        );
        match keys.admit(&self.request, self.arrival) {
            Admission::Wait => {}
            Admission::Refuse(refusal) => {
                keys.send(shard, Message::Refuse(attempt, refusal));
                return false;
            }
            Admission::Lock(request) => {
                let claim = demand.claim.clone();
                keys.log(Record::Lock(Lock {
                    name,
                    at_ms: keys.at_ms(),
                    claim,
                    request,
                }));
                debug_assert!(
                    keys.ledger()
                        .latest()
                        .holders(&demand.claim)
                        .all(|it| it == attempt),
                    "a key is lent to one attempt at a time"
                );
                self.is_logged = true;
            }
        }
        true
    }
}
