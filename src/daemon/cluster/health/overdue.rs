//! Commands that wait for entries which are not committed get an error in the end.
//!
//! ```text
//!   a leader commits nothing ─ 20 s ─▶ it steps down ─ an election timeout and 4 s ─▶ its commands fail
//! ```
//!
//! Followers with a full or hanging disk still answer heartbeats, so Raft would keep their leader for ever. It cannot
//! just fail the commands: their writes could be committed after later reads. A new term decides on them first.

use crate::node::Node;

use crate::cluster::replicas::election;
use crate::topology::map::shard_name;

/// Ticks without a commit after which a leader with waiting commands steps down.
const STUCK_TICKS: usize = 200;
/// Uncommitted bytes for which it waits a tick longer.
const BYTES_PER_TICK: usize = 2 << 20;
/// Ticks, beyond an election timeout, after which commands that wait for a former leader's entries fail.
const LOST_LEADERSHIP_TICKS: usize = 40;

/// Advances both timeouts by one tick.
pub(in crate::cluster) fn tick(node: &mut Node) {
    step_down_if_stuck(node);
    fail_after_lost_leadership(node);
}

fn step_down_if_stuck(node: &mut Node) {
    let ticks_max = STUCK_TICKS.max(2 * election::timeout_ticks(&node.config) as usize);
    let (engine, Some(peers)) = (&mut node.engine, node.cluster.peers_mut()) else {
        return;
    };
    let stuck = &mut peers.membership.stuck;
    for shard in engine.keyspace.numbers() {
        let replica = engine.keyspace.shard(shard);
        let leads = replica.is_leader() && !replica.is_alone();
        if !leads || engine.is_idle(shard) && replica.has_earlier_terms() || !peers.busy.is_empty()
        {
            stuck.remove(&shard);
            continue;
        }
        let commit = replica.hard_state().commit;
        let (last, ticks) = stuck.entry(shard).or_default();
        *ticks = if *last == commit { *ticks + 1 } else { 0 };
        *last = commit;
        if *ticks > ticks_max + engine.uncommitted_bytes() / BYTES_PER_TICK {
            log::error!(
                "shard {}: no majority has stored a write for {} s: giving up the leadership; check the disks",
                shard_name(shard),
                *ticks / 10,
            );
            engine.keyspace.step_down(shard);
        }
    }
}

/// Fails commands that wait for entries of a shard that this node led, if no next leader has decided on them in time.
fn fail_after_lost_leadership(node: &mut Node) {
    let ticks_max = election::timeout_ticks(&node.config) as usize + LOST_LEADERSHIP_TICKS;
    let (engine, Some(peers)) = (&mut node.engine, node.cluster.peers_mut()) else {
        return;
    };
    let lost = &mut peers.membership.lost_leadership;
    for shard in engine.keyspace.numbers() {
        let index = engine.keyspace.index_of(shard);
        if !engine.batches.is_awaited(index) || engine.keyspace.can_execute(shard) {
            lost.remove(&shard);
            continue;
        }
        let ticks = lost.entry(shard).or_default();
        *ticks += 1;
        if *ticks > ticks_max {
            engine.fail_pending(shard);
        }
    }
}
