//! The `maxmemory` of a follower that has nothing to evict.
//!
//! If its keys alone exceed the limit, it reports that to the leaders of its shards at every tick. They reject writes
//! that need memory. A report may be outdated, so a leader notes the last entry and the size of the shard, and waits
//! for a report with that entry applied. It then rejects writes only while the shard has at least that size. Deletes
//! thus take effect at once, and a follower that lags or fails does not stop its shards.
//!
//! `CONFIG SET maxmemory` on a leader has to end `OOM`, as on one Redis. So a follower whose own option keeps its limit
//! below the shared setting reports nothing.

use std::collections::BTreeMap;

use super::excess_of_keys;
use super::messages::Message;
use super::replicas::{holds, is_voter, remote_leader, ticks};
use crate::catalog::settings;
use crate::features::eviction::state::Evictions;
use crate::node::Node;
use crate::node::peers::Cluster;
use crate::topology::map::NodeId;

/// Ticks for which a report holds.
const REPORT_TICKS: u64 = 10;

fn is_full(node: &Node) -> bool {
    let own = node.config.options.memory.bytes_max as u64;
    let is_overruled = || {
        let shared = node.catalog.current.settings.get(settings::MAXMEMORY);
        shared.is_some_and(|it| settings::limit(it) > own)
    };
    node.evictions.lacks_keys && excess_of_keys(node) > 0 && !is_overruled()
}

fn epoch(cluster: &Cluster) -> u64 {
    cluster.place().map_or(0, |(map, _)| map.epoch)
}

/// Reports that this node is full, and forgets the old reports of others.
pub(super) fn tick(node: &mut Node) {
    let (now, epoch, keyspace) = (
        ticks(&node.cluster),
        epoch(&node.cluster),
        &node.engine.keyspace,
    );
    let mut reports = BTreeMap::<NodeId, Vec<(u16, u64)>>::new();
    let shards = if is_full(node) { keyspace.count() } else { 0 };
    for shard in 0..shards {
        if let Some(leader) = remote_leader(&node.engine, &node.cluster, shard) {
            let report = reports.entry(leader).or_default();
            report.push((shard, keyspace.applied(shard)));
        }
    }
    let evictions = &mut node.evictions;
    for (leader, applied) in reports {
        evictions.warned.insert(leader);
        (evictions.outgoing).push((leader, Message::Full(epoch, applied)));
    }
    evictions.full_followers.retain(|&(shard, _), follower| {
        follower.limit.take_if(|it| now - it.1 >= REPORT_TICKS);
        follower.epoch == epoch && keyspace.is_leader(shard)
    });
}

/// Reports at once that this node has room again.
pub(super) fn withdraw(node: &mut Node) {
    if !node.evictions.warned.is_empty() && !is_full(node) {
        let (epoch, evictions) = (epoch(&node.cluster), &mut node.evictions);
        let warned = std::mem::take(&mut evictions.warned).into_iter();
        (evictions.outgoing).extend(warned.map(|it| (it, Message::Full(epoch, Vec::new()))));
    }
}

/// Forgets the reports of a node that has room again, or whose link has closed: its withdrawal may be lost then.
pub(crate) fn forget(evictions: &mut Evictions, from: NodeId) {
    let followers = &mut evictions.full_followers;
    followers.retain(|&(_, follower), _| follower != from);
}

/// Takes the report of the node `from`, which has applied these entries of its shards.
pub(super) fn on_report(node: &mut Node, from: NodeId, epoch: u64, applied: &[(u16, u64)]) {
    if applied.is_empty() {
        forget(&mut node.evictions, from);
    }
    let now = ticks(&node.cluster);
    for &(number, applied) in applied {
        if !holds(&node.engine, number)
            || !is_voter(&node.cluster, from, number)
            || !node.engine.keyspace.is_leader(number)
        {
            continue;
        }
        let shard = node.engine.keyspace.shard(number);
        let followers = &mut node.evictions.full_followers;
        let follower = followers.entry((number, from)).or_default();
        follower.epoch = epoch;
        if let Some((_, bytes)) = follower.mark.take_if(|it| it.0 <= applied) {
            follower.limit = Some((bytes, now));
        }
        let bytes = shard.store().data_bytes();
        follower.mark.get_or_insert((shard.last_index(), bytes));
    }
}
