//! The documents of a reply count as used, so that eviction keeps them.

use super::searches::Query;
use crate::command::codec::Key;
use crate::command::op::{Action, Op};
use crate::config::memory::EvictionOrder;
use crate::node::{Config, Engine};
use crate::wire::reply::Reply;

/// The keys that the queries of one moment pass on.
const KEYS_MAX: usize = 10_000;

/// Whether the policy depends on reads.
pub(super) fn is_recorded(config: &Config) -> bool {
    let order = config.options.memory.eviction.map(|it| it.order);
    matches!(order, Some(EvictionOrder::Lru | EvictionOrder::Lfu))
}

/// Counts a use of those keys whose shard this node leads.
pub(super) fn touch(engine: &mut Engine, db: u8, keys: &[Key]) {
    let (at_ms, keyspace) = (engine.at_ms(), &mut engine.keyspace);
    for key in keys {
        let (shard, action) = (keyspace.shard_of(key), Action::Touch);
        // A touch would remove an expired key, also one that is locked.
        if keyspace.is_leader(shard)
            && (keyspace.shard(shard).store().lookup(db, key, at_ms)).is_some()
        {
            let store = keyspace.shard_mut(shard).store_mut();
            store.apply(
                &Op { db, key, action },
                at_ms,
                &mut Reply::discarded(&mut Vec::new()),
            );
        }
    }
}

/// A query has its reply. The leaders of other shards get its keys when the moment is closed.
pub(super) fn on_reply(engine: &mut Engine, db: u8, query: &Query, keys: Vec<Key>) {
    match &query.moment {
        Some(moment) => {
            let all = &mut moment.borrow_mut().returned;
            all.extend(keys.into_iter().take(KEYS_MAX - all.len()));
        }
        None => touch(engine, db, &keys),
    }
}
