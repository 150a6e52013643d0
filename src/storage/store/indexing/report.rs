//! The state of the indexes in figures, for `INFO` and the health. It visits each segment, but no document.

use std::iter::Sum;

use crate::command::layout::POSITIONS;
use crate::store::databases::Databases;

/// A graph counts as ready while fewer vectors wait: steady writes always leave some.
const WAITING_MIN: usize = 1_000;

/// The totals of some indexes. A key counts once for each index that covers it.
#[derive(Debug, Clone, Copy, Default)]
pub struct IndexReport {
    /// The documents in segments.
    pub documents: u64,
    /// The keys that an invalid value keeps out.
    pub failures: u64,
    /// The documents that a lack of memory or a limit keeps out, so that queries fail.
    pub left_out: u64,
    /// The changes that are not in a segment yet.
    pub backlog: u64,
    /// The first scans that are incomplete.
    pub scans: u64,
    /// The percentage of the keys that the slowest of them has not passed yet.
    pub percent_left: u64,
    /// The vectors in segments.
    pub vectors: u64,
    /// Those of them that wait for their graph, so that queries scan them.
    pub vectors_waiting: u64,
    /// Their highest percentage in an index whose graphs are not ready.
    pub percent_waiting: u64,
    /// The memory of the graphs.
    pub graph_bytes: u64,
}

impl Sum for IndexReport {
    fn sum<I: Iterator<Item = Self>>(reports: I) -> Self {
        reports.fold(IndexReport::default(), |sum, it| IndexReport {
            documents: sum.documents + it.documents,
            failures: sum.failures + it.failures,
            left_out: sum.left_out + it.left_out,
            backlog: sum.backlog + it.backlog,
            scans: sum.scans + it.scans,
            percent_left: sum.percent_left.max(it.percent_left),
            vectors: sum.vectors + it.vectors,
            vectors_waiting: sum.vectors_waiting + it.vectors_waiting,
            percent_waiting: sum.percent_waiting.max(it.percent_waiting),
            graph_bytes: sum.graph_bytes + it.graph_bytes,
        })
    }
}

impl Databases {
    /// The number of indexes in all databases.
    pub fn index_count(&self) -> usize {
        let catalogs = self.iter().map(|(db, _)| self.catalog(db));
        catalogs.map(|it| it.definitions().len()).sum()
    }

    /// The work that first scans have left: 1 for each index that none has begun with. It visits no index.
    pub fn scans_left(&self) -> f64 {
        let all = self.iter().filter_map(|(_, it)| it.dict.indexing.as_ref());
        let left = all.map(|it| match it.is_current {
            true => {
                let passed = it.scan.0 as f64 / POSITIONS as f64;
                it.agenda.unscanned.len() as f64 + it.agenda.scanning.len() as f64 * (1.0 - passed)
            }
            // The next upkeep begins them.
            false => it.committed().definitions().len() as f64,
        });
        left.sum()
    }

    /// The name of an index and a key for which its queries fail, if there is one.
    pub fn first_left_out(&self) -> Option<(&[u8], &[u8])> {
        let all = self.iter().filter_map(|(_, it)| it.dict.indexing.as_ref());
        let mut indexes = all.flat_map(|it| &it.live);
        indexes.find_map(|(name, live)| Some((&name[..], live.index.omitted().next()?)))
    }

    /// The totals of these indexes.
    pub fn index_report(&self) -> IndexReport {
        let all = self.iter().filter_map(|(_, it)| it.dict.indexing.as_ref());
        let reports = all
            .flat_map(|it| it.live.iter().map(move |live| (it, live)))
            .map(|(indexing, (name, live))| {
                let (documents, failures) = live.index.counts();
                let left_out = live.index.omitted().count() as u64;
                let graphs = live.index.graph_progress();
                IndexReport {
                    documents,
                    failures: failures - left_out,
                    left_out,
                    backlog: live.index.backlog() as u64,
                    scans: (!indexing.is_scanned(name)).into(),
                    percent_left: 100 - (100.0 * indexing.progress(name)) as u64,
                    vectors: graphs.vectors as u64,
                    vectors_waiting: graphs.waiting as u64,
                    percent_waiting: match graphs.waiting {
                        ..WAITING_MIN => 0,
                        waiting => (100 * waiting / graphs.vectors.max(waiting)) as u64,
                    },
                    graph_bytes: graphs.bytes as u64,
                }
            });
        reports.sum()
    }
}
