//! The messages of [loans](crate::loan) on the links, and the turns and ticks of their state machines.
//!
//! ```text
//!   LOAN time message  to the leader of a lender or of main
//!   LEADER shard node  the answer of a node that does not lead that shard
//! ```
//!
//! Both are requests for a node and have no response, so they never wait behind a unit that waits for them.

use super::replica::{self, with_borrower, with_lender};
use super::{contention, cut, waiters};
use crate::cluster::forwarding::forward;
use crate::cluster::peers::inbound;
use crate::command::codec::Encoded;
use crate::command::ranges::MAIN;
use crate::exec::blocking::can_write;
use crate::exec::command::Handle;
use crate::exec::wake;
use crate::loan::message::Message;
use crate::node::Node;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::peers::frames::{self, Head};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::topology::map::{NodeId, ReplicaId};

/// Sends a request to a node. It is lost if there is no link.
fn send(cluster: &mut Cluster, to: NodeId, name: &[u8], value: &impl Encoded) {
    if let Some(link) = cluster.peers_mut().and_then(|peers| peers.link_to(to)) {
        let args = frames::command(&[name, &value.encode()]);
        frames::put_request(&mut link.requests, Head::of_node(0), args.args());
    }
}

/// Sends the messages of this turn.
pub fn flush(node: &mut Node) {
    for message in std::mem::take(&mut node.loans.outgoing) {
        let shard = if message.1.is_for_lender() {
            message.0
        } else {
            MAIN
        };
        if let Some(leader) = forward::leader_of(node, shard) {
            send(
                &mut node.cluster,
                leader,
                b"LOAN",
                &(node.engine.at_ms(), message),
            );
        }
    }
}

/// LEADER: notes the leader of a shard of which this node may have no replica.
pub fn on_leader(cluster: &mut Cluster, bytes: &[u8]) {
    if let (Ok((shard, leader)), Some(peers)) = (Encoded::decode(bytes), cluster.peers_mut()) {
        peers.requests.set_hint(shard, leader);
    }
}

/// LOAN: passes a message to the borrower or to a lender.
pub fn receive(ctx: &mut Context<'_, '_, '_>, bytes: &[u8]) {
    let (at_ms, (lender, message)) = match Message::parse(bytes) {
        Ok(parsed) => parsed,
        Err(error) => return log::warn!("dropping a malformed message of a loan: {error}"),
    };
    let (sender, node) = (inbound::sender(ctx), &mut *ctx.node);
    if !node.has_loans() || !(MAIN + 1..node.engine.keyspace.count()).contains(&lender) {
        return;
    }
    let (from, to) = if message.is_for_lender() {
        (MAIN, lender)
    } else {
        (lender, MAIN)
    };
    if let Some(peers) = node
        .cluster
        .peers_mut()
        .filter(|_| node.engine.keyspace.is_absent(from))
    {
        peers.requests.set_hint(from, sender);
    }
    if can_write(node, to) {
        // An entry is never older than its cause in another shard, so the states before any time fit together.
        node.engine.raise_time(at_ms);
        replica::update_roles(node, ctx.net);
        deliver(node, ctx.net.now(), lender, message);
    } else if let Some(sender) = sender.filter(|_| !node.engine.keyspace.is_leader(to)) {
        let leader = node
            .engine
            .keyspace
            .leader(to)
            .map(|id| ReplicaId(id).node());
        send(&mut node.cluster, sender, b"LEADER", &(to, leader));
    }
}

fn deliver(node: &mut Node, now: Nanos, lender: u16, message: Message) {
    let borrower = &mut node.loans.borrower;
    match message {
        Message::Lend(request) => {
            let arrival = node.loans.next_arrival();
            with_lender(node, lender, |it, _| it.lender.on_lend(request, arrival));
        }
        Message::Return(returned) => with_lender(node, lender, |it, keys| {
            it.lender.on_return(keys, &returned);
            // The next lock may follow in the same entry.
            it.checked = 0;
        }),
        Message::Await(waiter) => waiters::on_await(node, lender, waiter),
        Message::Grant(grant) => borrower.on_grant(lender, grant),
        Message::Refuse(attempt, refusal) => borrower.on_refused(attempt, refusal),
        Message::Held(locks) => locks
            .into_iter()
            .for_each(|lock| borrower.on_held(lender, lock)),
        Message::Returned(lock) => borrower.on_returned(lender, lock),
        Message::Ready(waiter) => {
            waiters::on_ready(&mut node.waiting, &mut node.cluster, now, &waiter);
        }
    }
}

/// At the end of a turn, after the units that have waited for locks: moves the loans on. Returns true if that has
/// logged anything.
pub fn advance(cx: &mut Cx<'_, Node>, handle: Handle) -> bool {
    let node = &mut *cx.app;
    if !node.has_loans() {
        return false;
    }
    replica::update_roles(node, &mut cx.net);
    let logged = node.engine.keyspace.logged();
    wake::serve_unlocked(node, &mut cx.net, handle);
    let busy = node
        .loans
        .lending
        .iter()
        .filter(|(_, it)| !it.lender.is_idle() || !it.waiters.is_empty());
    for shard in busy.map(|(&shard, _)| shard).collect::<Vec<u16>>() {
        if can_write(node, shard) {
            waiters::check(&node.engine, &mut node.loans, shard);
            replica::advance_lender(node, &mut cx.net, shard);
        }
    }
    crate::features::moves::mover::advance(node, &mut cx.net);
    if can_write(node, MAIN)
        && !node
            .loans
            .borrower
            .is_idle(node.engine.keyspace.ledger(MAIN))
    {
        advance_borrower(node);
    }
    node.engine.keyspace.logged() != logged
}

fn advance_borrower(node: &mut Node) {
    let is_reachable = |leader: &NodeId| {
        node.cluster
            .peers()
            .is_some_and(|it| it.is_reachable(*leader))
    };
    let leader = |shard| forward::leader_of(node, shard).filter(is_reachable);
    let leaders: Vec<Option<NodeId>> = (0..node.engine.keyspace.count()).map(leader).collect();
    let (before, is_open) = (
        std::mem::take(&mut node.loans.leaders),
        node.engine.keyspace.shard(MAIN).has_open_entry(),
    );
    // The units that wait may need other lenders after the step.
    let may_start = !node.engine.keyspace.ledger(MAIN).is_stepping();
    with_borrower(node, |borrower, replica| {
        for (lender, (new, old)) in (0..).zip(leaders.iter().zip(&before)) {
            if new != old && new.is_some() {
                borrower.on_new_leader(replica, lender);
            }
        }
        borrower.advance(replica, |lender| {
            may_start
                && leaders
                    .get(usize::from(lender))
                    .is_some_and(Option::is_some)
        });
        if is_open {
            borrower.forget(replica);
        }
    });
    node.loans.leaders = leaders;
}

/// Ten times a second.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let node = &mut *cx.app;
    if !node.has_loans() {
        return;
    }
    replica::update_roles(node, &mut cx.net);
    node.waiting.requests.are_forwarded_due = true;
    cut::tick(&mut node.loans);
    contention::tick(node, cx.net.now());
    for shard in MAIN + 1..node.engine.keyspace.count() {
        let is_lending = node.loans.lending.contains_key(&shard)
            || node.engine.keyspace.ledger(shard).has_locks();
        if is_lending && can_write(node, shard) {
            with_lender(node, shard, |it, keys| {
                it.lender.tick(keys);
                it.waiters.values_mut().for_each(|(_, ticks)| *ticks -= 1);
                it.waiters.retain(|_, (_, ticks)| *ticks > 0);
            });
        }
    }
    if can_write(node, MAIN) {
        with_borrower(node, |borrower, replica| {
            borrower.tick(replica);
            borrower.forget(replica);
        });
        if node
            .cluster
            .peers()
            .is_some_and(|it| it.ticks.is_multiple_of(waiters::REPEAT_TICKS))
        {
            waiters::repeat(node);
        }
    }
}
