//! The catalog that a node has applied, and the changes that it has not stored yet.

use std::collections::BTreeSet;

use crate::catalog::{Catalog, Entries};

/// The catalog in effect, and changes that are not durable yet.
#[derive(Default)]
pub struct CatalogState {
    /// The catalog in effect.
    pub current: Catalog,
    /// The catalog of a standalone node after all changes that are being written.
    pub proposed: Catalog,
    /// Number of these changes.
    pub writing: usize,
    /// Changes of settings that could not wait for the catalog. They are in effect on this node, and are stored as soon
    /// as possible.
    pub deferred: Entries,
    /// The names of those that a client without a password has changed before the node had a map.
    pub anonymous: BTreeSet<String>,
    /// Whether they are being stored.
    pub is_storing_deferred: bool,
}

impl CatalogState {
    /// The catalog that the next change is based on.
    pub fn latest(&self) -> &Catalog {
        match self.writing {
            0 => &self.current,
            _ => &self.proposed,
        }
    }
}
