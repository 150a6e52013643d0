//! A lender reads the [cold values](crate::exec::cold_values) of a loan before it locks their keys. A step of a move
//! reads those of the next one.

use crate::loan::lender::Admission;
use crate::loan::message::{Refusal, Request};
use crate::node::Node;
use crate::node::cold::LentValues;
use crate::reactor::timer::Nanos;
use crate::store::cold::cache::Presence;
use crate::store::cold::prefetch::{ColdValue, PinnedValues};
use crate::store::working;

/// How long the values of a loan are kept for its grant.
const KEPT_NANOS: Nanos = 10_000_000_000;
/// Stands for the attempt of the next step. Those of units begin at a random number below 2^63.
const OF_STEP: u64 = u64::MAX;

/// What happens to a request whose values are not all in memory.
pub(super) fn admission(node: &mut Node, shard: u16, request: &Request) -> Option<Admission> {
    let (store, demand) = (node.engine.keyspace.shard(shard).store(), &request.demand);
    store.value_cache()?;
    let lent = &mut node.waiting.cold.lent;
    let earlier = lent.get_mut(&(shard, request.attempt));
    if earlier.is_some_and(|it| !it.pinned.is_complete()) {
        return Some(Admission::Wait);
    }
    let (at_ms, keys) = (node.engine.at_ms(), &demand.claim.keys);
    let read = keys.iter().filter(|key| !demand.unread.contains(*key));
    let of_key = |key| (store.iter()).filter_map(move |(db, _)| store.cold_value(db, key, at_ms));
    let values = Vec::from_iter(read.flat_map(|key| of_key(&key[..])));
    if values.iter().any(|it| it.presence() == Presence::Failed) {
        lent.remove(&(shard, request.attempt));
        return Some(Admission::Refuse(Refusal::Unavailable));
    }
    let absent = values.iter().filter(|it| it.presence() == Presence::Absent);
    let bytes = absent.map(ColdValue::bytes).sum();
    // A loan that is too large is refused, or has remote keys.
    if values.is_empty() || !working::is_available(bytes) {
        return None;
    }
    if bytes > 0 && !node.engine.may_request() {
        return Some(Admission::Wait);
    }
    let mut pinned = PinnedValues::default();
    (values.into_iter()).for_each(|it| node.engine.cold_reads.pin(it, &mut pinned));
    let is_complete = pinned.is_complete();
    let expires_at = node.metrics.clock() + KEPT_NANOS;
    lent.insert((shard, request.attempt), LentValues { pinned, expires_at });
    (!is_complete).then_some(Admission::Wait)
}

/// The keys of a request were granted or refused.
pub(super) fn release(node: &mut Node, shard: u16, request: &Request) {
    node.waiting.cold.lent.remove(&(shard, request.attempt));
}

/// Reads the values that the next step of a move needs, and keeps them for it.
pub(super) fn keep_for_step(node: &mut Node, shard: u16, values: Vec<ColdValue>) {
    let (lent, mut pinned) = (&mut node.waiting.cold.lent, PinnedValues::default());
    // A read that has failed is repeated only after its value is unpinned.
    if values.iter().any(|it| it.presence() == Presence::Failed) || values.is_empty() {
        lent.remove(&(shard, OF_STEP));
        return;
    }
    (values.into_iter()).for_each(|it| node.engine.cold_reads.pin(it, &mut pinned));
    let expires_at = node.metrics.clock() + KEPT_NANOS;
    lent.insert((shard, OF_STEP), LentValues { pinned, expires_at });
}
