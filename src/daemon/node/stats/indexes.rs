//! The figures of the indexes on this node. They are sampled, so that the cost of `INFO` and of the health does not
//! grow with the number of indexes.

use crate::node::Node;
use crate::store::indexing::report::IndexReport;

impl Node {
    /// Samples some shards: each one in every `period`th tick.
    pub fn sample_indexes(&mut self, tick: u64, period: u64) {
        let (keyspace, reports) = (&self.engine.keyspace, &mut self.metrics.indexes);
        reports.resize(keyspace.count().into(), IndexReport::default());
        for shard in (0..keyspace.count()).filter(|&it| u64::from(it) % period == tick % period) {
            reports[usize::from(shard)] = keyspace.shard(shard).store().index_report();
        }
    }

    /// The totals of all replicas.
    pub fn index_report(&self) -> IndexReport {
        self.metrics.indexes.iter().copied().sum()
    }

    /// The fields of the [state](Node::state). Only leaders report failures, so that their sum has each key once.
    pub(super) fn index_fields(&self) -> [(&'static str, Option<i64>); 3] {
        let keyspace = &self.engine.keyspace;
        let reports = (0..keyspace.count()).zip(&self.metrics.indexes);
        let led = reports.filter(|it| keyspace.is_leader(it.0));
        let fields = [
            ("unscanned", self.index_report().percent_left),
            ("unlinked", self.index_report().percent_waiting),
            ("unindexed", led.map(|it| it.1.failures).sum()),
        ];
        fields.map(|(name, value)| (name, (value > 0).then_some(value.cast_signed())))
    }
}
