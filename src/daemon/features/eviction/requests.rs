//! The requests of a full node to the leaders of its shards.
//!
//! ```text
//!   full node                                 leader
//!   REQUEST applied index, keys, scores ────▶ deducts later evictions, keeps keys that were used since, logs the rest
//!              ◀──── RECEIPT index, kept keys ─ after the proposal
//!   applies that entry; sends the next request
//! ```
//!
//! The keys of a shard without a leader wait for the election. If no request is completed for three seconds, the node
//! chooses among its other shards, and sends empty requests until one is completed. While these get receipts, the cause
//! is its own lag, and it tolerates a small excess instead.

use super::messages::{Message, Receipt, Request};
use super::replicas::{holds, remote_leader, ticks};
use super::state::{Queue, Sent};
use super::{can_remove, excess_bytes};
use crate::features::eviction::state::Evictions;
use crate::node::Node;

/// Ticks after which a request that is not completed is sent again.
const REPEAT_TICKS: u64 = 5;

/// Repeats requests, and gives up the keys of silent shards.
pub(super) fn tick(node: &mut Node) {
    let (now, keyspace) = (ticks(&node.cluster), &node.engine.keyspace);
    let evictions = &mut node.evictions;
    for queue in evictions.queues.values_mut() {
        queue.ticks += 1;
        if queue.ticks == Queue::SILENT_TICKS {
            queue.clear(&mut evictions.pending);
        }
        // A receipt whose entry is still awaited stays valid for longer: the disks may be slow.
        let repeat = |it: &Sent| it.index.map_or(REPEAT_TICKS, |_| 3 * REPEAT_TICKS);
        if let Some(sent) = queue.sent.take_if(|it| now - it.tick >= repeat(it)) {
            queue.waiting.extend(sent.victims);
        }
    }
    (evictions.histories).retain(|&shard, _| keyspace.is_leader(shard));
}

/// Notes the index at which a request is completed.
pub(super) fn on_receipt(evictions: &mut Evictions, shard: u16, receipt: &Receipt) {
    if let Some(queue) = evictions.queues.get_mut(&shard)
        && let Some(sent) = queue.sent.as_mut().filter(|it| it.serial == receipt.serial)
    {
        sent.index = Some(receipt.index);
        queue.receipt_ticks = Some(queue.ticks);
    }
}

/// Sends receipts, completes requests, and sends the next ones. Returns true if fewer keys are pending now.
pub(super) fn advance(node: &mut Node) -> bool {
    let (keyspace, evictions) = (&node.engine.keyspace, &mut node.evictions);
    for (&shard, history) in &mut evictions.histories {
        if keyspace.is_leader(shard) {
            history.settle(keyspace.shard(shard), &mut evictions.outgoing);
        }
    }
    if evictions.queues.is_empty() {
        return false;
    }
    let before = evictions.pending.keys.len();
    let mut queues = std::mem::take(&mut evictions.queues);
    for (&shard, queue) in &mut queues {
        complete(node, shard, queue);
    }
    let excess = excess_bytes(node);
    for (&shard, queue) in queues.iter_mut().filter(|it| it.1.sent.is_none()) {
        send(node, shard, queue, excess);
    }
    queues.retain(|_, it| it.sent.is_some() || !it.waiting.is_empty() || it.is_silent());
    node.evictions.queues = queues;
    node.evictions.pending.keys.len() < before
}

/// Ends the request in flight if this node has applied its evictions, and all requests if it needs none.
fn complete(node: &mut Node, shard: u16, queue: &mut Queue) {
    let applied = node.engine.keyspace.applied(shard);
    let is_needless = !holds(&node.engine, shard) || can_remove(node, shard);
    let pending = &mut node.evictions.pending;
    if is_needless {
        queue.clear(pending);
        queue.restart_ticks();
    } else if let Some(sent) = (queue.sent).take_if(|it| it.index.is_some_and(|it| it <= applied)) {
        sent.victims.iter().for_each(|it| pending.remove(it));
        queue.restart_ticks();
    }
}

/// Sends the waiting keys that still exist, as far as the `excess` needs them.
fn send(node: &mut Node, shard: u16, queue: &mut Queue, excess: usize) {
    let (leader, tick) = (
        remote_leader(&node.engine, &node.cluster, shard),
        ticks(&node.cluster),
    );
    let (keyspace, evictions) = (&node.engine.keyspace, &mut node.evictions);
    if leader.is_none() && excess > 0 {
        return;
    }
    queue.waiting.retain(|victim| {
        let store = keyspace.shard(shard).store().get(victim.key.0);
        let exists = store.is_some_and(|it| it.sample_of(&victim.key.1, 0).is_some());
        let is_needed = exists && evictions.pending.bytes - (victim.bytes as usize) < excess;
        if !is_needed {
            evictions.pending.remove(victim);
        }
        is_needed
    });
    let Some(leader) = leader.filter(|_| !queue.waiting.is_empty() || queue.is_silent()) else {
        return;
    };
    evictions.serial += 1;
    let (serial, victims) = (evictions.serial, std::mem::take(&mut queue.waiting));
    let request = Request {
        serial,
        applied: keyspace.applied(shard),
        victims: victims.clone(),
    };
    (evictions.outgoing).push((leader, Message::Request(shard, request)));
    queue.sent = Some(Sent {
        serial,
        tick,
        index: None,
        victims,
    });
}
