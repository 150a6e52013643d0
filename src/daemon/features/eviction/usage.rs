//! Copies the usage of keys, their idle time or their frequency, to the replicas that have not seen their reads.
//!
//! Reads are not logged. Without their usage, a follower would choose hot keys, and would evict them after an election.
//! So it passes over each shard again and again, and asks the leader for the keys that were used since its last pass.
//! A read costs nothing for this. The passes keep pace with eviction: one takes a fraction of the life of a cold key.
//!
//! A loaded replica has the usage in the node's [file](super::usage_file), or else its keys count as new, until
//! it has completed a pass over all keys. If it leads before that, it asks another replica.

use super::messages::{Message, Page, Position, Query, Usage};
use super::replicas::{holds, receiver, remote_leader, ticks};
use super::state::Pass;
use super::{USAGE_KEY_BYTES_MAX, usage_ranking};
use crate::features::eviction::state::Evictions;
use crate::node::peers::Cluster;
use crate::node::{Engine, Node};
use crate::topology::map::{NodeId, ReplicaId};

/// Keys that the queries of a tick examine, and further ones for each key that was evicted since the last tick.
const TICK_KEYS: usize = 1_000;
const KEYS_PER_EVICTION: usize = 4;
/// Keys that they examine at most, in about two milliseconds, and always for a replica that was loaded.
const TICK_KEYS_MAX: usize = 20_000;
/// Bytes of keys at which a page ends.
const PAGE_BYTES_MAX: usize = 512 << 10;
/// Keys of one call of a scan.
const SCAN_KEYS: usize = 256;
/// Time from the beginning of a pass to that of the next one, at least.
const PASS_MS_MIN: u64 = 1_000;
/// Seconds by which the uses that two passes ask for overlap.
const OVERLAP_SECONDS: u64 = 2;
/// Ticks after which a query counts as lost.
const QUERY_TICKS_MAX: u64 = 10;
/// How many ticks, and how many messages for a shard, the usage of moved keys waits for their arrival.
const ARRIVAL_TICKS_MAX: u64 = 50;
const ARRIVALS_MAX: usize = 256;

const START: Position = (0, 0);

/// Sends the next queries, for the shards in turn.
pub(super) fn tick(node: &mut Node) {
    let (now, at_ms, keyspace) = (
        ticks(&node.cluster),
        node.engine.at_ms(),
        &node.engine.keyspace,
    );
    let (evictions, evicted) = (&mut node.evictions, node.engine.changes.evicted);
    (evictions.passes).retain(|&shard, _| !keyspace.is_absent(shard));
    evictions.loaded.retain(|&shard, loaded| {
        loaded.ticks += 1;
        // After a restart of all nodes, the keys of all shards thus have about the same age.
        if keyspace.leader(shard).is_some() {
            loaded.at_ms = at_ms.min(loaded.at_ms);
        }
        shard < keyspace.count() && !keyspace.is_absent(shard)
    });
    evictions.arrivals.retain(|_, arrivals| {
        arrivals.retain(|it| now - it.0 < ARRIVAL_TICKS_MAX);
        !arrivals.is_empty()
    });
    let evicted = evicted.saturating_sub(std::mem::replace(&mut evictions.evicted, evicted));
    let mut budget = match evictions.loaded.is_empty() {
        true => TICK_KEYS_MAX.min(TICK_KEYS + KEYS_PER_EVICTION * evicted as usize),
        false => TICK_KEYS_MAX,
    };
    let (count, last) = (keyspace.count(), evictions.last_queried);
    if usage_ranking(node).is_none() {
        return;
    }
    node.set_tracking();
    for shard in (1..=count).map(|step| (last + step) % count) {
        if budget > 0 && holds(&node.engine, shard) && query(node, shard, budget) {
            let keys = node.engine.keyspace.shard(shard).store().len();
            budget = budget.saturating_sub(keys);
            node.evictions.last_queried = shard;
        }
    }
}

/// Asks for the usage of the next `keys` of a shard, if that is due. Returns true if it has.
fn query(node: &mut Node, shard: u16, keys: usize) -> bool {
    let (now, at_ms, source) = (
        ticks(&node.cluster),
        node.engine.at_ms(),
        source(node, shard),
    );
    let (replica, evictions) = (node.engine.keyspace.shard(shard), &mut node.evictions);
    let pass = evictions.passes.entry(shard).or_default();
    if replica.is_leader() && !evictions.loaded.contains_key(&shard) {
        *pass = Pass {
            known_ms: at_ms,
            ..Pass::default()
        };
        return false;
    }
    if (pass.sent.take_if(|it| now - it.1 >= QUERY_TICKS_MAX)).is_some() {
        pass.source = None;
    }
    let is_due = pass.sent.is_none()
        && (pass.position != START || at_ms >= pass.began_ms + PASS_MS_MIN)
        && replica.has_caught_up()
        && !replica.is_loading();
    let Some(source) = source.filter(|_| is_due) else {
        return false;
    };
    if pass.position == START {
        pass.began_ms = at_ms;
    }
    evictions.serial += 1;
    pass.sent = Some((evictions.serial, now));
    let idle_max = at_ms.saturating_sub(pass.known_ms) / 1_000 + OVERLAP_SECONDS;
    let query = Query {
        serial: evictions.serial,
        from: pass.position,
        keys: keys as u32,
        idle_max: idle_max.try_into().unwrap_or(u32::MAX),
    };
    (evictions.outgoing).push((source, Message::Query(shard, query)));
    true
}

/// The node to ask: the leader. A leader asks the node that has answered before, or else the other replicas in turn.
fn source(node: &Node, shard: u16) -> Option<NodeId> {
    let (keyspace, evictions) = (&node.engine.keyspace, &node.evictions);
    if !keyspace.is_leader(shard) || !evictions.loaded.contains_key(&shard) {
        return remote_leader(&node.engine, &node.cluster, shard);
    }
    let former = evictions.passes.get(&shard).and_then(|it| it.source);
    let mut replicas = keyspace.members(shard);
    replicas.retain(|&it| receiver(&node.cluster, it).is_some());
    let nodes: Vec<NodeId> = replicas.iter().map(|&it| ReplicaId(it).node()).collect();
    let next = (ticks(&node.cluster) / QUERY_TICKS_MAX) as usize % nodes.len().max(1);
    let former = former.filter(|it| nodes.contains(it));
    former.or(nodes.get(next).copied())
}

/// Sends the node `from` the page that it asks for.
pub(super) fn on_query(node: &mut Node, from: NodeId, shard: u16, query: Query) {
    let replica = node.engine.keyspace.shard(shard);
    // Keys that only count as new would hide the usage that the leader has from its file.
    let loaded = node.evictions.loaded.get(&shard);
    let has_usage = replica.is_leader() || loaded.is_none_or(|it| it.knows_usage);
    let Some(ranking) = usage_ranking(node).filter(|_| replica.was_complete() && has_usage) else {
        return;
    };
    let (mut left, mut bytes) = (TICK_KEYS_MAX.min(query.keys as usize), 0);
    let (mut next, mut usages) = (Some(query.from), Vec::new());
    while let Some((db, cursor)) = next.filter(|_| left > 0 && bytes < PAGE_BYTES_MAX) {
        let Some(store) = replica.store().get(db) else {
            next = None;
            break;
        };
        let cursor = store.scan(cursor, SCAN_KEYS, ranking.at_ms, &mut |key| {
            let sample = ranking.sample(shard, db, key);
            if let Some(sample) = sample.filter(|it| it.idle_seconds <= query.idle_max)
                && key.len() <= USAGE_KEY_BYTES_MAX
            {
                bytes += key.len();
                usages.push(((db, key.into()), ranking.coldness(shard, &sample)));
            }
        });
        // A scan also examines expired keys, which it does not report.
        left = left.saturating_sub(SCAN_KEYS.min(store.len()));
        next = Some((db + u8::from(cursor == 0), cursor));
    }
    let page = Page {
        serial: query.serial,
        next,
        usages,
    };
    (node.evictions.outgoing).push((from, Message::Page(shard, page)));
}

/// Takes the usage in a page, and moves the pass on.
pub(super) fn on_page(node: &mut Node, from: NodeId, shard: u16, page: &Page) {
    let pass = node.evictions.passes.get_mut(&shard);
    let Some(pass) = pass.filter(|it| it.sent.is_some_and(|it| it.0 == page.serial)) else {
        return;
    };
    (pass.sent, pass.source) = (None, Some(from));
    pass.position = page.next.unwrap_or(START);
    if page.next.is_none() {
        pass.known_ms = pass.began_ms;
    }
    merge(node, shard, &page.usages);
    if page.next.is_none() {
        node.evictions.loaded.remove(&shard);
    }
}

/// Takes the usage that another replica has recorded, unless this one knows of a later or more frequent use.
pub(super) fn merge(node: &mut Node, shard: u16, usages: &[Usage]) {
    for usage @ ((db, key), coldness) in usages {
        let Some(ranking) = usage_ranking(node) else {
            return;
        };
        let own = ranking.sample(shard, *db, key);
        if own.is_some_and(|it| it.coldness > *coldness || ranking.is_unknown(shard, &it)) {
            set(&mut node.engine, shard, usage);
        }
    }
}

/// Sets the usage of a key, if it exists.
fn set(engine: &mut Engine, shard: u16, ((db, key), coldness): &Usage) {
    let at_ms = engine.at_ms();
    let replica = engine.keyspace.shard_mut(shard);
    let at_ms = at_ms.max(replica.applied().at_ms);
    let counter = u8::MAX - u8::try_from(*coldness).unwrap_or(u8::MAX);
    let usage = (Some(u64::from(*coldness)), Some(counter));
    replica.store_mut().set_usage(*db, key, usage, at_ms);
}

/// Keeps the usage of keys that move to a shard until they have arrived.
pub(super) fn on_moved(
    cluster: &Cluster,
    evictions: &mut Evictions,
    shard: u16,
    usages: Vec<Usage>,
) {
    let now = ticks(cluster);
    let arrivals = evictions.arrivals.entry(shard).or_default();
    if arrivals.len() == ARRIVALS_MAX {
        arrivals.pop_front();
    }
    arrivals.push_back((now, usages));
}

/// Gives moved keys their usage, if their step has reached the replica.
pub(super) fn apply_arrivals(node: &mut Node) {
    if node.evictions.arrivals.is_empty() {
        return;
    }
    node.set_tracking();
    let mut all = std::mem::take(&mut node.evictions.arrivals);
    for (&shard, arrivals) in &mut all {
        while let Some((_, usages)) =
            arrivals.pop_front_if(|it| has_arrived(&node.engine, shard, &it.1))
        {
            usages
                .iter()
                .for_each(|usage| set(&mut node.engine, shard, usage));
        }
    }
    all.retain(|_, arrivals| !arrivals.is_empty());
    node.evictions.arrivals = all;
}

/// Whether a replica owns these keys, which belong to one step.
fn has_arrived(engine: &Engine, shard: u16, usages: &[Usage]) -> bool {
    let layout = engine.keyspace.ledger(shard).latest().layout();
    let first = usages.first();
    first.is_none_or(|((_, key), _)| layout.is_some_and(|it| it.owner(key) == shard))
}
