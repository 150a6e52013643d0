//! A search among all keys of a shard, in slices. It also finds expired and hidden keys.

use super::budget::{Budget, SKIPPED_PER_MOVED};
use crate::command::codec::Key;
use crate::command::layout::POSITIONS;
use crate::store::database::Store;

/// The keys from a position on for which `is_wanted` holds, and the position at which the next slice begins. A name
/// occurs once for each database that has it.
pub(in crate::store) fn search(
    stores: &[Store],
    start: u64,
    budget: Budget,
    is_wanted: &dyn Fn(&[u8]) -> bool,
) -> (Vec<Key>, u64) {
    let (mut found, mut end) = (Vec::new(), POSITIONS);
    for store in stores.iter().filter(|it| it.dict.keys() > 0) {
        let (mut cursor, first) = (start, found.len());
        for _ in 0..2 * SKIPPED_PER_MOVED {
            let next = store
                .dict
                .scan(cursor, budget.keys.div_ceil(2), 0, &mut |key| {
                    found.extend(is_wanted(key).then(|| (store.hash(key).position(), key)));
                });
            cursor = if next == 0 { POSITIONS } else { next };
            if cursor >= end || found.len() - first >= budget.keys {
                break;
            }
        }
        end = end.min(cursor);
    }
    let before_end = found.into_iter().filter(|it| it.0 < end);
    (before_end.map(|it| it.1.into()).collect(), end)
}
