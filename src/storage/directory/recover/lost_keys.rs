//! The keys for which a backup is better than the result of a recovery in place.
//!
//! A whole backup would also bring back the keys that intact shards have deleted since, such as finished jobs.

use std::sync::Arc;

use super::plan::Plan;
use crate::command::layout::Layout;
use crate::directory::relocation::Relocation;

/// The keys of the lost shards, and those that have moved into a shard after the end of its log.
pub struct LostKeys {
    /// The id of the cluster that the plan creates.
    pub cluster: u64,
    layout: Arc<Layout>,
    lost_shards: Vec<u16>,
    relocation: Option<Relocation>,
}

impl LostKeys {
    /// Those of a plan.
    ///
    /// # Errors
    /// A ledger of its reports is malformed.
    pub fn of(plan: &Plan) -> Result<LostKeys, String> {
        Ok(LostKeys {
            cluster: plan.map.cluster,
            layout: plan.layout()?,
            lost_shards: plan.lost_shards(),
            relocation: plan.relocation()?,
        })
    }

    /// Whether a key is one of them, and no remaining node has it whole from `at_ms` or later, in Unix milliseconds.
    pub fn contains(&self, db: u8, key: &[u8], at_ms: u64) -> bool {
        match &self.relocation {
            Some(relocation) => relocation.is_lost_since(db, key, at_ms),
            None => self.lost_shards.contains(&self.layout.owner(key)),
        }
    }

    /// Whether the search indexes are lost too: any shard would have them.
    pub fn has_indexes(&self) -> bool {
        self.lost_shards.len() >= self.layout.shards.into()
    }
}
