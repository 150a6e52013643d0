//! The clusters that recoveries have replaced by this one.
//!
//! Programs ask any member for them, so they are in the map: as a setting, which earlier releases keep and ignore.

use super::map::Map;

/// The setting with the ids in hex, the oldest first. Because of its `@`, it is not copied to another cluster.
const FORMER_CLUSTERS: &str = "cluster@former";

impl Map {
    /// The ids of the replaced clusters, the oldest first.
    pub fn former_clusters(&self) -> impl Iterator<Item = u64> {
        let list = self.catalog.settings.get(FORMER_CLUSTERS);
        let ids = list.map_or("", String::as_str).split_terminator(',');
        ids.filter_map(|id| u64::from_str_radix(id, 16).ok())
    }

    /// Gives the map the id of a recovered cluster, and lists its current one as replaced.
    pub fn replace_cluster(&mut self, cluster: u64) {
        let former = std::mem::replace(&mut self.cluster, cluster);
        let list = self.catalog.settings.entry(FORMER_CLUSTERS.to_owned());
        list.or_default().push_str(&format!("{former:016x},"));
    }
}
