//! The conditions of [waits](crate::node::waits), and the end of a request that has waited.

use super::admit::{awaits_memory, has_lease, is_lease_overdue};
use super::overload::is_overloaded;
use crate::features::tiering::values;
use crate::node::clients::ticket::Requester;
use crate::node::waits::Reason;
use crate::node::{Node, Waiting};
use crate::reactor::net::Net;

/// Whether the sessions that wait for a reason can be admitted, or have to be routed again.
fn is_over(node: &mut Node, net: &Net<'_, Node>, reason: Reason) -> bool {
    let is_lost =
        |node: &Node, shard| !node.engine.keyspace.is_leader(shard) || node.is_transferring(shard);
    match reason {
        Reason::Log(shard) => is_lost(node, shard) || node.engine.keyspace.can_execute(shard),
        Reason::Lease(shard) => {
            is_lost(node, shard)
                || has_lease(node, net, shard)
                || is_lease_overdue(&node.waiting, shard)
        }
        Reason::Commit => !is_overloaded(node),
        Reason::Memory(shard) => !awaits_memory(node, shard),
        // An event or a pause ends these.
        Reason::Pause | Reason::Password | Reason::Catalog | Reason::Stop | Reason::Task => false,
        Reason::Leader | Reason::Balancer | Reason::Index | Reason::Purge | Reason::Room => false,
        Reason::Disk => false,
        _ => true,
    }
}

/// At the end of a turn: wakes the requests whose condition holds, or whose pause has ended.
///
/// After a commit, the first writer may take all the room again. So their order is random, and half of the time this
/// returns true: the commands of other nodes must then wait until the resumed clients have run.
#[inline]
pub fn resume(node: &mut Node, net: &mut Net<'_, Node>) -> bool {
    if std::mem::take(&mut node.engine.cold_reads.has_progress) {
        values::wake(&mut node.waiting, &mut node.tiering, net);
    }
    !node.waiting.requests.queues.is_empty() && resume_queues(node, net)
}

fn resume_queues(node: &mut Node, net: &mut Net<'_, Node>) -> bool {
    let queues = node.waiting.requests.queues.iter();
    let mut are_clients_first = false;
    for (reason, deadline) in Vec::from_iter(queues.map(|(&it, queue)| (it, queue.deadline))) {
        let is_due = deadline.is_some_and(|it| it <= net.now()) || is_over(node, net, reason);
        let waits = &mut node.waiting.requests;
        let queue = waits.queues.get_mut(&reason).expect("it was listed");
        if queue.sessions.is_empty() && deadline.is_none() {
            waits.queues.remove(&reason);
        } else if is_due {
            if reason == Reason::Commit {
                let first = net.random() as usize % queue.sessions.len();
                queue.sessions.rotate_left(first);
                are_clients_first = net.random().is_multiple_of(2);
            }
            waits.wake_all(net, reason);
        }
    }
    are_clients_first
}

/// A request that may have waited has its reply, or has been passed on.
#[cold]
pub fn end(waiting: &mut Waiting, net: &mut Net<'_, Node>, requester: Requester) {
    let carried = waiting.requests.end(requester, net.now());
    // The task stops here. Only a result may take long to free.
    if let Some(result) = carried.and_then(|it| it.document?.result) {
        net.defer_to_thread(move || drop(result), |_, ()| {});
    }
}
