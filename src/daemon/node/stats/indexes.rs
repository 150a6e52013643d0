//! The figures of the indexes on this node. They are sampled, so that the cost of `INFO` and of the health does not
//! grow with the number of indexes.

use crate::node::Node;
use crate::node::stats::metrics::Metrics;
use crate::shard::Shard;
use crate::store::indexing::report::IndexReport;
use crate::topology::map::{NodeId, ReplicaId};
use crate::wire::quote;

/// The bytes of a key or of the name of an index that a finding shows.
const NAME_BYTES_MAX: usize = 128;

impl Node {
    /// Samples some shards: each one in every `period`th tick.
    pub fn sample_indexes(&mut self, tick: u64, period: u64) {
        let (keyspace, reports) = (&self.engine.keyspace, &mut self.metrics.indexes);
        reports.resize(keyspace.count().into(), IndexReport::default());
        for shard in (0..keyspace.count()).filter(|&it| u64::from(it) % period == tick % period) {
            reports[usize::from(shard)] = keyspace.shard(shard).store().index_report();
        }
    }

    /// A shard whose indexes this node is building, with progress, while its leader has them.
    pub fn shard_behind_in_indexes(&self) -> Option<u16> {
        let peers = self
            .cluster
            .peers()
            .filter(|it| it.conditions.own.builds_index())?;
        let has_indexes = |leader: NodeId| {
            leader != peers.own.node
                && peers.is_reachable(leader)
                && !peers.conditions.of(leader).builds_index()
        };
        let is_behind = |it: &&Shard| {
            it.store().scans_left() > 0.0
                && it
                    .leader()
                    .is_some_and(|id| has_indexes(ReplicaId(id).node()))
        };
        self.engine
            .keyspace
            .replicas()
            .find(is_behind)
            .map(Shard::number)
    }

    /// The end of a sentence that names a key which an index leaves out, if `id` is this node.
    pub(super) fn describe_left_out(&self, id: NodeId) -> String {
        let is_own = self.cluster.place().is_none_or(|it| it.1 == id);
        let mut replicas = self.engine.keyspace.replicas().filter(|_| is_own);
        let Some((index, key)) = replicas.find_map(|it| it.store().first_left_out()) else {
            return String::new();
        };
        let mut text = b", such as ".to_vec();
        quote::ascii_quoted(&key[..key.len().min(NAME_BYTES_MAX)], &mut text);
        text.extend_from_slice(b" in ");
        quote::ascii_quoted(&index[..index.len().min(NAME_BYTES_MAX)], &mut text);
        String::from_utf8_lossy(&text).into_owned()
    }

    /// The fields of the [state](Node::state). Only leaders report failures, so that their sum has each key once.
    pub(super) fn index_fields(&self) -> [(&'static str, Option<i64>); 4] {
        let keyspace = &self.engine.keyspace;
        let reports = (0..keyspace.count()).zip(&self.metrics.indexes);
        let led = reports.filter(|it| keyspace.is_leader(it.0));
        let fields = [
            ("unscanned", self.metrics.index_report().percent_left),
            ("unlinked", self.metrics.index_report().percent_waiting),
            ("left_out", self.metrics.index_report().left_out),
            ("unindexed", led.map(|it| it.1.failures).sum()),
        ];
        fields.map(|(name, value)| (name, (value > 0).then_some(value.cast_signed())))
    }
}

impl Metrics {
    /// The totals of all replicas.
    pub fn index_report(&self) -> IndexReport {
        self.indexes.iter().copied().sum()
    }
}
