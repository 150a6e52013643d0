//! A few keys of each database that the export has written. If the target lacks one, another client has deleted keys.
//!
//! A key that changes is replaced by the next one that is written, so the set converges to keys that rarely change. A
//! flush cannot be hidden by later copies of those.

use std::collections::BTreeMap;

use crate::tools::failure::Failure;
use crate::tools::transfer::link::Link;
use crate::tools::transfer::reader::{self, Name, Stored};
use crate::tools::unix_ms;
use crate::wire::decode::Value as Reply;
use crate::wire::rdb::value::Value;

const KEYS_PER_DATABASE: usize = 32;
/// A key that expires sooner is no witness: the clock of the target may be ahead.
const LIFETIME_MS_MIN: i64 = 60_000;

/// The keys with their expiry, by database.
#[derive(Default)]
pub(super) struct Witnesses(BTreeMap<u8, BTreeMap<Vec<u8>, Option<i64>>>);

impl Witnesses {
    /// Notes that a key is written or deleted.
    pub(super) fn on_write(&mut self, (db, key): &Name, stored: Option<&Stored>) {
        let keys = self.0.entry(*db).or_default();
        if keys.remove(key).is_none()
            && keys.len() < KEYS_PER_DATABASE
            && let Some(Stored { value, expires_ms }) = stored
            && !value.is_empty_collection()
            && !matches!(value, Value::ExpiringHash(..))
            && lasts(*expires_ms)
        {
            keys.insert(key.clone(), *expires_ms);
        }
    }

    /// Whether the target lacks one of the keys. All their writes must have been acknowledged.
    pub(super) fn is_one_missing(&mut self, target: &mut Link<'_>) -> Result<bool, Failure> {
        let mut names = Vec::new();
        for (db, keys) in &mut self.0 {
            keys.retain(|_, expires_ms| lasts(*expires_ms));
            names.extend(keys.keys().map(|key| (*db, key.clone())));
        }
        Ok(reader::for_each_key(target, "EXISTS", &names)?.contains(&Reply::Int(0)))
    }
}

fn lasts(expires_ms: Option<i64>) -> bool {
    expires_ms.is_none_or(|at| at > unix_ms() + LIFETIME_MS_MIN)
}
