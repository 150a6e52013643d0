//! Units of several clients that wait for the same keys [share a loan](crate::loan::shared).
//!
//! ```text
//!   queue of the borrower:   host   guest   other   guest
//!   LEND the keys of all three ─▶ GRANT ─▶ host ─▶ guest ─▶ guest ─▶ one return for each lender
//! ```
//!
//! The *guests* are chosen once, when the attempt of their *host* is about to start. So a loan lasts no longer than its
//! units need, and a unit that it passes over is the next host. A guest keeps its place in the queue until its turn
//! on the open loan has come, so it loses nothing if that loan fails or ends early.

use std::collections::{BTreeMap, VecDeque};

use super::sharing_state::{AsideKey, Guest, Open, Requested, UNITS_MAX};
use super::state::{Aside, Loans};
use super::widening::{Batch, can_share};
use crate::command::ranges::MAIN;
use crate::command::route::Owners;
use crate::loan::shared::Declared;
use crate::node::Node;
use crate::reactor::timer::Nanos;

/// For so long, a key on which a shared loan has served no purpose is lent to one client at a time.
const UNSHARED_NANOS: Nanos = 10_000_000_000;
/// The most of those keys that are kept.
const UNSHARED_MAX: usize = 65_536;
/// The most waiting clients that are examined before a start.
const EXAMINED_MAX: usize = 1_024;

/// The first units of a client that wait for their keys.
struct Waiting {
    key: AsideKey,
    /// The number of the first one at the borrower.
    number: u64,
    batch: Batch,
}

/// Before attempts start: lets those that have later units in their queue request the keys of these too. Returns true
/// if such a unit only reads.
pub(super) fn invite(node: &mut Node) -> bool {
    let (owners, loans) = (node.engine.keyspace.owners(), &mut node.loans);
    let starting = loans
        .borrower
        .starting_before_others(|it| has_leader(loans, it));
    if starting.is_empty() {
        return false;
    }
    let is_foreign = |key: &[u8]| owners.of_key(key) != MAIN;
    let mut all = waiting(loans, owners);
    let mut has_read = false;
    for number in starting {
        let Some(mut host) = all.remove(&number) else {
            continue;
        };
        let mut wanted = host.batch.declared.keys.clone();
        wanted.retain(|key| is_foreign(key));
        let (own_units, mut guests) = (host.batch.units, VecDeque::new());
        all.retain(|&later, guest| {
            let joins = later > number
                && !guest.batch.declared.keys.is_disjoint(&wanted)
                && host.batch.units + guest.batch.units <= UNITS_MAX
                && host.batch.has_room_for(&guest.batch);
            if joins {
                let (key, number, units) = (guest.key, guest.number, guest.batch.units);
                guests.push_back(Guest { key, number, units });
                host.batch.add(std::mem::take(&mut guest.batch));
            }
            !joins
        });
        if guests.is_empty() {
            continue;
        }
        has_read |= host.batch.has_read;
        loans.borrower.replace(number, host.batch.demands(owners));
        let aside = loans.aside.get_mut(&host.key).expect("it was just listed");
        aside.progress.sharing.get_or_insert_default().requested = Some(Requested {
            number,
            units: own_units,
            guests,
        });
    }
    has_read
}

fn has_leader(loans: &Loans, shard: u16) -> bool {
    loans
        .leaders
        .get(usize::from(shard))
        .is_some_and(Option::is_some)
}

/// The clients that may be hosts or guests, by the numbers of their first units. One whose lender does not answer would
/// delay the others.
fn waiting(loans: &Loans, owners: &Owners) -> BTreeMap<u64, Waiting> {
    let in_main = loans
        .aside
        .iter()
        .filter(|(((_, shard), _), _)| *shard == MAIN);
    let unstarted = in_main.filter_map(|(&key, aside)| {
        let number = can_share(&loans.borrower, aside, owners.steps())?;
        Some((number, (key, aside)))
    });
    let unstarted: BTreeMap<u64, (AsideKey, &Aside)> = unstarted.collect();
    let is_shared = |key: &[u8]| {
        let lender = owners.of_key(key);
        has_leader(loans, lender)
            && !loans.borrower.is_silent(lender)
            && !loans.unshared.contains_key(&crc32c::crc32c(key))
    };
    let batches = unstarted.into_iter().take(EXAMINED_MAX);
    let batches = batches.filter_map(|(number, (key, aside))| {
        let batch = Batch::of(aside);
        let is_useful = batch.units > 0 && batch.declared.keys.iter().all(|it| is_shared(it));
        is_useful.then_some((number, Waiting { key, number, batch }))
    });
    batches.collect()
}

/// Gives an open loan to its next guest that still waits, and returns that. Otherwise the loan is returned.
pub(super) fn pass_on(loans: &mut Loans, mut open: Box<Open>) -> Result<AsideKey, Box<Open>> {
    while let Some(guest) = open.guests.pop_front() {
        let aside = loans.aside.get_mut(&guest.key);
        let is_waiting = loans.borrower.is_unstarted(guest.number);
        let Some(aside) = aside.filter(|it| is_waiting && it.progress.unit == Some(guest.number))
        else {
            continue;
        };
        loans.borrower.remove(guest.number);
        aside.progress.unit = None;
        (open.units, open.ended) = (guest.units, 0);
        let sharing = aside.progress.sharing.get_or_insert_default();
        (sharing.requested, sharing.considered) = (None, 0);
        sharing.open = Some(open);
        return Ok(guest.key);
    }
    Err(open)
}

/// A unit has needed a loan of its own, after one for several clients: it has a large key, or an undeclared one. The
/// next such units would waste a loan too.
pub(super) fn avoid(loans: &mut Loans, declared: &Declared, now: Nanos) {
    for key in &declared.keys {
        if loans.unshared.len() < UNSHARED_MAX {
            loans
                .unshared
                .insert(crc32c::crc32c(key), now + UNSHARED_NANOS);
        }
    }
}
