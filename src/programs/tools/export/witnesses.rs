//! A few keys of each database that the export has written. If the target lacks one, another client has deleted keys.
//!
//! In one set, a key that changes is replaced by the next one that is written, so that it converges to keys that rarely
//! change. A flush cannot be hidden by later copies of those. A second set keeps its keys: all keys may change.

use std::collections::BTreeMap;

use crate::tools::failure::Failure;
use crate::tools::transfer::link::{Batch, Link};
use crate::tools::transfer::reader::{Name, Stored};
use crate::tools::unix_ms;
use crate::wire::decode::Value as Reply;
use crate::wire::rdb::value::Value;

const KEYS_PER_DATABASE: usize = 32;
/// A key that expires sooner is no witness: the clock of the target may be ahead.
const LIFETIME_MS_MIN: i64 = 60_000;

/// The keys with their expiry, by database and by whether they stay when they change.
#[derive(Default)]
pub(super) struct Witnesses(BTreeMap<(u8, bool), BTreeMap<Vec<u8>, Option<i64>>>);

impl Witnesses {
    /// Notes that a key is written or deleted.
    pub(super) fn on_write(&mut self, (db, key): &Name, stored: Option<&Stored>) {
        for stays in [false, true] {
            let keys = self.0.entry((*db, stays)).or_default();
            if (keys.remove(key).is_none() || stays)
                && keys.len() < KEYS_PER_DATABASE
                && let Some(Stored { value, expires_ms }) = stored
                && !value.is_empty_collection()
                && !matches!(value, Value::ExpiringHash(..))
                && lasts(*expires_ms)
            {
                keys.insert(key.clone(), *expires_ms);
            }
        }
    }

    /// Whether the target lacks one of the keys. All their writes must have been acknowledged.
    pub(super) fn is_one_missing(&mut self, target: &mut Link<'_>) -> Result<bool, Failure> {
        let mut batch = Batch::default();
        for (&(db, _), keys) in &mut self.0 {
            keys.retain(|_, expires_ms| lasts(*expires_ms));
            keys.keys()
                .for_each(|key| batch.push(db, &[b"EXISTS", key]));
        }
        // The user may lack the permission.
        Ok(target.exchange(&batch)?.contains(&Reply::Int(0)))
    }
}

fn lasts(expires_ms: Option<i64>) -> bool {
    expires_ms.is_none_or(|at| at > unix_ms() + LIFETIME_MS_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_key_remains_a_witness_until_it_is_deleted() {
        let (mut witnesses, name) = (Witnesses::default(), (0, b"queue".to_vec()));
        let stored = Stored {
            value: Value::String(b"v".to_vec()),
            expires_ms: None,
        };
        let has_one = |witnesses: &Witnesses| witnesses.0.values().any(|keys| !keys.is_empty());
        for _ in 0..4 {
            witnesses.on_write(&name, Some(&stored));
            assert!(has_one(&witnesses));
        }
        witnesses.on_write(&name, None);
        assert!(!has_one(&witnesses));
    }
}
