//! Blocked commands whose keys are in several shards.
//!
//! Such a command waits in `main`, which sends it to the lenders of its keys again and again. A lender
//! reports after each commit and return which ones it could serve. The command then runs again, with a loan. Both
//! messages state what holds rather than what has changed, so neither a lost one nor an election leaves a client
//! blocked.

use std::collections::BTreeSet;

use crate::command::ranges::MAIN;
use crate::exec::wake;
use crate::features::loans::state::Loans;
use crate::loan::message::{Message, RemoteWaiter};
use crate::node::clients::blocked::Interest;
use crate::node::peers::{Cluster, messages};
use crate::node::{Engine, Node, Waiting};
use crate::reactor::timer::Nanos;

/// Ticks between two transmissions of a waiter.
pub const REPEAT_TICKS: u64 = 5;
/// Ticks for which a lender keeps a waiter.
const KEPT_TICKS: u32 = 15;

/// In `main`: sends all blocked commands to their lenders.
pub fn repeat(node: &mut Node) {
    let (owners, waiters) = (
        node.engine.owners(),
        node.waiting.blocked.queues.borrowing(),
    );
    let waiters: BTreeSet<(u16, RemoteWaiter)> =
        waiters.flat_map(|(_, it)| it.by_lender(owners)).collect();
    node.loans.outgoing.extend(
        waiters
            .into_iter()
            .map(|(lender, it)| (lender, Message::Await(it))),
    );
}

/// In a lender: receives AWAIT.
pub fn on_await(node: &mut Node, shard: u16, waiter: RemoteWaiter) {
    let args = messages::arguments(&waiter.1).unwrap_or_default();
    let keys = wake::needed_keys(&node.engine, shard, waiter.0, args.args());
    super::replica::with_lender(node, shard, |it, _| {
        it.waiters.insert(waiter, (keys, KEPT_TICKS));
        it.checked = 0;
    });
}

/// In a lender: reports the waiters for which one of its keys has an element.
pub fn check(engine: &Engine, loans: &mut Loans, shard: u16) {
    debug_assert_ne!(shard, MAIN);
    let applied = engine.keyspace.applied(shard);
    let Some(lending) = loans
        .lending
        .get_mut(&shard)
        .filter(|it| it.checked != applied)
    else {
        return;
    };
    lending.checked = applied;
    let is_ready = |(db, args): &&RemoteWaiter| {
        messages::arguments(args).is_some_and(|it| wake::can_serve(engine, shard, *db, it.args()))
    };
    let store = engine.keyspace.shard(shard).store();
    let all = loans.lending[&shard].waiters.iter();
    let possible = all.filter(|((db, _), (keys, _))| {
        keys.is_empty() || keys.iter().any(|key| store.lookup(*db, key, 0).is_some())
    });
    let ready = possible.map(|it| it.0).filter(is_ready);
    let ready: Vec<_> = ready
        .map(|it| (shard, Message::Ready(it.clone())))
        .collect();
    loans.outgoing.extend(ready);
}

/// In `main`: lets the first client with this command run it again; all of them if it removes nothing.
pub fn on_ready(
    waiting: &mut Waiting,
    cluster: &mut Cluster,
    now: Nanos,
    (db, args): &RemoteWaiter,
) {
    let (args, mut numbers) = (messages::arguments(args).unwrap_or_default(), Vec::new());
    for (number, waiter) in waiting.blocked.queues.borrowing() {
        if waiter.ticket.db == *db && waiter.args.args().iter().eq(args.args().iter()) {
            numbers.push(number);
            if waiter.interest != Interest::Entries {
                break;
            }
        }
    }
    for number in numbers {
        if let Some(waiter) = waiting.blocked.queues.take(number) {
            wake::notify(waiting, cluster, now, waiter);
        }
    }
}
