//! Which of a connection's waiting units in `main` [share a loan](crate::loan::shared).
//!
//! Until the first one has requested its keys, the keys of those that follow are added to its loan. Units of `main`
//! alone keep their places between them. A unit with watches, a blocking command, a unit on all keys, and one that a
//! balancer repeats or another shard has referred, each get a loan of their own.

use std::collections::{BTreeMap, BTreeSet};

use super::declared;
use super::sharing_state::{Requested, UNITS_MAX};
use super::state::Aside;
use crate::command::ranges::MAIN;
use crate::command::route::Owners;
use crate::command::session::RequestId;
use crate::loan::borrower::Borrower;
use crate::loan::message::{Crossing, Demand};
use crate::loan::shared::Declared;
use crate::node::Node;
use crate::node::peers::forwarded::ParkedCommand;
use crate::node::peers::frames::Request;
use crate::node::peers::messages;

/// The most keys that the units of a shared loan declare.
const KEYS_MAX: usize = 2_048;
/// The most bytes of their requests.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// What some units need of one loan.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) declared: Declared,
    guards: Vec<RequestId>,
    pub(super) units: usize,
    /// The bytes of their requests.
    bytes: usize,
    /// Whether one of them only reads, and whether one may write.
    pub(super) has_read: bool,
    has_write: bool,
}

impl Batch {
    /// The first units of a client that can share a loan.
    pub(super) fn of(aside: &Aside) -> Batch {
        let (sharing, none) = (aside.progress.sharing.as_deref(), BTreeSet::new());
        let (window, large) = sharing.map_or((UNITS_MAX, &none), |it| (it.window, &it.large));
        let mut all = Batch::default();
        for request in aside
            .commands
            .iter()
            .take(window)
            .map(ParkedCommand::request)
        {
            let bytes = request.args.iter().map(<[u8]>::len).sum::<usize>();
            let needs = (bytes <= REQUEST_BYTES_MAX).then(|| needs(&request));
            let next = needs.flatten().map(|(declared, is_read)| Batch {
                declared,
                guards: guard(&request).into_iter().collect(),
                units: 1,
                bytes,
                has_read: is_read,
                has_write: !is_read,
            });
            match next.filter(|it| all.has_room_for(it) && it.declared.keys.is_disjoint(large)) {
                Some(next) => all.add(next),
                None => break,
            }
        }
        all
    }

    /// Whether its loan can serve further units.
    pub(super) fn has_room_for(&self, other: &Batch) -> bool {
        self.declared.keys.len() + other.declared.keys.len() <= KEYS_MAX
            && self.bytes + other.bytes <= REQUEST_BYTES_MAX
    }

    /// Adds the units that follow.
    pub(super) fn add(&mut self, other: Batch) {
        self.declared.keys.extend(other.declared.keys);
        self.declared.read.extend(other.declared.read);
        self.guards.extend(other.guards);
        self.units += other.units;
        self.bytes += other.bytes;
        self.has_read |= other.has_read;
        self.has_write |= other.has_write;
    }

    /// The demands of its loan, by lender.
    pub(super) fn demands(mut self, owners: &Owners) -> BTreeMap<u16, Demand> {
        self.guards.dedup();
        self.declared.demands(owners, &self.guards, !self.has_write)
    }
}

/// The number of a client's first unit at the borrower, if its loan can still get the keys of further units.
pub(super) fn can_share(borrower: &Borrower, aside: &Aside, steps: u64) -> Option<u64> {
    let progress = &aside.progress;
    let has_met_keys = progress
        .crossing
        .as_ref()
        .is_some_and(|it| !it.claim.is_empty());
    let is_settled = progress.sharing.as_ref().is_some_and(|it| {
        it.overdue > 0
            || it
                .requested
                .as_ref()
                .is_some_and(|it| !it.guests.is_empty())
    });
    let is_open = !has_met_keys && !is_settled && progress.steps == steps;
    progress
        .unit
        .filter(|&it| is_open && borrower.is_unstarted(it))
}

/// Before attempts start: lets the units of each connection share the loan that the first one needs. Returns true if a
/// unit that it has considered only reads.
pub(super) fn widen_all(node: &mut Node) -> bool {
    let (owners, loans) = (node.engine.keyspace.owners(), &mut node.loans);
    let mut has_read = false;
    for (((_, shard), _), aside) in &mut loans.aside {
        if *shard == MAIN && aside.commands.len() > 1 {
            has_read |= widen(owners, &mut loans.borrower, aside);
        }
    }
    has_read
}

/// Extends the loan of one connection. Returns true if a unit that it has considered only reads.
fn widen(owners: &Owners, borrower: &mut Borrower, aside: &mut Aside) -> bool {
    let Some(number) = can_share(borrower, aside, owners.steps()) else {
        return false;
    };
    let sharing = aside.progress.sharing.get_or_insert_default();
    let count = aside.commands.len().min(sharing.window);
    if count < 2 || std::mem::replace(&mut sharing.considered, count) == count {
        return false;
    }
    let batch = Batch::of(aside);
    let (units, has_read) = (batch.units, batch.has_read);
    if units > 1 {
        borrower.replace(number, batch.demands(owners));
        aside.progress.sharing.get_or_insert_default().requested = Some(Requested {
            number,
            units,
            guests: Default::default(),
        });
    }
    has_read
}

/// The id that the lenders know as fenced when a request is given up.
pub(crate) fn guard(request: &Request<'_>) -> Option<RequestId> {
    let head = request.head;
    let own = head.request.filter(|id| !id.is_of_client());
    head.guard.or(own.map(|id| id.outside_of(head.shard)))
}

/// The keys of a request, and whether it only reads; `None` if it shares no loan.
pub(super) fn needs(request: &Request<'_>) -> Option<(Declared, bool)> {
    let (crossing, args) =
        messages::split_crossing(request.args).unwrap_or((Crossing::default(), request.args));
    if crossing != Crossing::default() || !request.pipeline.is_empty() {
        return None;
    }
    declared::of_message(args, request.head.flags)
}
