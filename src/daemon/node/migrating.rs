//! The keys that MIGRATE is sending from this node, by which the node recognizes its own RESTORE.
//!
//! An address does not show whether the target is this server: it may be a host name, another member, a balancer or a
//! proxy. But if it is, the RESTORE arrives at the leader of the key, which is the node that has sent it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::engine::keyspace::DbKey;

/// A key with the checksum at the end of its payload.
type Sent = (DbKey, Option<[u8; 8]>);

fn sent(db: u8, key: &[u8], payload: &[u8]) -> Sent {
    ((db, key.into()), payload.last_chunk().copied())
}

/// For each key and value: the number of migrations that are sending it.
#[derive(Debug, Default)]
pub struct Migrating(BTreeMap<Sent, usize>);

impl Migrating {
    /// Adds a key of a migration that starts.
    pub fn add(&mut self, db: u8, key: &[u8], payload: &[u8]) {
        *self.0.entry(sent(db, key, payload)).or_default() += 1;
    }

    /// Removes a key of a migration that has ended.
    ///
    /// # Panics
    /// It was not added.
    pub fn remove(&mut self, db: u8, key: &[u8], payload: &[u8]) {
        match self.0.entry(sent(db, key, payload)) {
            Entry::Occupied(entry) if *entry.get() == 1 => drop(entry.remove()),
            Entry::Occupied(mut entry) => *entry.get_mut() -= 1,
            Entry::Vacant(_) => unreachable!("a migration removes only its own keys, once"),
        }
    }

    /// Whether a migration is sending this key with this payload.
    pub fn contains(&self, db: u8, key: &[u8], payload: &[u8]) -> bool {
        !self.0.is_empty() && self.0.contains_key(&sent(db, key, payload))
    }
}
