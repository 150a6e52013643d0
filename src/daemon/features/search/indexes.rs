//! What a node keeps for the upkeep of its indexes, for their cursors, and for the deletion of their documents.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use marline_indexes::search::definition::Definition;
use marline_indexes::search::results::Cursor;

use super::searches::{Builds, Query};
use crate::command::codec::Key;
use crate::reactor::timer::Nanos;

/// The error of a [`Dropping`] request that has failed.
pub const INTERRUPTED: &str = "ERR the index has changed, or a shard is unavailable: it was not dropped, but some documents may be deleted";

/// A cursor between two reads.
pub struct OpenCursor {
    /// Its rows.
    pub rows: Cursor,
    /// If it has only their keys: the query that computes them, with its views.
    pub source: Option<Box<Query>>,
    /// Whether it has been read, so that a client has its id.
    pub is_known: bool,
    /// The index that they are from.
    pub definition: Arc<Definition>,
    /// The user that has opened it.
    pub user: Key,
    /// The time of its last read.
    pub read_at: Nanos,
}

/// The deletion of the documents that an index has in one shard.
pub struct Purge {
    /// It ends if the index gets another definition, or is created again.
    pub definition: Arc<Definition>,
    /// The random number that a request of another node must have.
    pub token: u64,
    /// When a request has last asked for its state.
    pub asked_at: Nanos,
    /// Until when it deletes keys without a further request.
    pub until: Nanos,
    /// The cursor of its current pass over the keys.
    pub cursor: u64,
    /// The keys that this pass has deleted.
    pub deleted: usize,
    /// The passes that it has left.
    pub passes_left: u8,
    /// When a request has last found it with passes left.
    pub busy_at: Nanos,
}

/// A request that waits for the purges of an index.
#[derive(Debug)]
pub struct Dropping {
    /// Its database.
    pub db: u8,
    /// The name or the alias in the request.
    pub name: Key,
    /// The index that this has stood for at first.
    pub definition: Weak<Definition>,
    /// The token of the purge in each lender.
    pub tokens: Vec<u64>,
    /// When it has last continued the purges.
    pub asked_at: Nanos,
    /// An entry of `main` that is not before the note of its index.
    pub noted_by: Option<u64>,
    /// Whether documents may have been deleted.
    pub has_begun: bool,
    /// Whether the name has got another index, or a lender has failed.
    pub has_failed: bool,
}

/// An index or an alias in a database.
#[derive(Debug, Clone)]
pub struct IndexName {
    /// The database.
    pub db: u8,
    /// The name.
    pub name: Key,
}

/// A transaction or script that waits for an index.
#[derive(Debug, Clone)]
pub struct UnitWait {
    /// The index.
    pub index: IndexName,
    /// When it has begun to wait.
    pub since: Nanos,
    /// The builds that had ended when only the backlog of the index was left.
    pub builds: Builds,
}

/// What the queries of the present transaction or script do if their index is not ready.
#[derive(Debug, Default)]
pub struct QueryPatience {
    /// Whether it can be undone, and wait.
    pub may_wait: bool,
    /// Whether it has waited already. It then accepts any backlog, which steady writes would renew.
    pub has_waited: bool,
    /// Whether it has waited for too long.
    pub is_overdue: bool,
    /// Whether it has changed a definition.
    pub has_defined: bool,
}

/// The state of the rounds that load, save and remove the files of vector graphs.
#[derive(Default)]
pub struct GraphFiles {
    /// When the next round is due.
    pub next_at: Nanos,
    /// Whether a round is running.
    pub is_running: bool,
    /// Whether the last round before a stop has begun.
    pub is_final: bool,
    /// Whether a save has failed since all files were last up to date.
    pub has_failed: bool,
    /// By shard: the last index of its log in its first round.
    pub first_ends: BTreeMap<u16, u64>,
    /// By shard: the indexes whose file is missing or outdated.
    pub unsaved: BTreeMap<u16, usize>,
}

/// The state of all indexes of a node, besides that in the stores.
#[derive(Default)]
pub struct Indexes {
    /// By database and id.
    pub(super) cursors: BTreeMap<(u8, u64), OpenCursor>,
    /// Those that the present transaction or script has opened.
    pub(super) opened: Vec<(u8, u64)>,
    /// By shard, database and name.
    pub(super) purges: BTreeMap<(u16, u8, Key), Purge>,
    /// The number of reasons for which writes wait.
    pub(super) congestions: usize,
    /// When short tails are indexed next, and idle cursors removed.
    pub(super) tidy_at: Nanos,
    /// Until when scans pause.
    pub(super) scan_at: Nanos,
    /// The shard whose indexes were first in the last turn.
    pub(super) first_shard: u16,
    /// The most bytes that the unfinished jobs take: builds, merges, and changes of graphs.
    pub(super) job_bytes: [usize; 3],
    /// The files of vector graphs.
    pub(super) graph_files: GraphFiles,
    /// Whether a job has ended since the last turn.
    pub(super) has_more_room: bool,
    /// The bytes of dead documents and their postings.
    pub(super) dead_bytes: usize,
    /// The bytes that another thread is freeing.
    pub(super) freeing_bytes: usize,
}

impl Indexes {
    /// Whether an index is so far behind that writes of its documents wait.
    #[inline]
    pub fn is_congested(&self) -> bool {
        self.congestions > 0
    }

    /// Whether other threads build, merge or free parts of indexes.
    pub fn has_jobs(&self) -> bool {
        self.freeing_bytes > 0 || self.job_bytes.iter().any(|&bytes| bytes > 0)
    }

    /// The bytes that another thread is freeing.
    pub fn freeing_bytes(&self) -> usize {
        self.freeing_bytes
    }

    /// The number of open cursors.
    pub fn cursor_count(&self) -> usize {
        self.cursors.len()
    }

    /// The number of vector graphs whose file is missing or outdated.
    pub fn unsaved_graphs(&self) -> usize {
        self.graph_files.unsaved.values().sum()
    }

    /// For tests: lets the round on the files of graphs seem to run, as on a disk that stalls.
    pub fn stall_graph_files(&mut self, is_stalled: bool) {
        self.graph_files.is_running = is_stalled;
    }

    /// Lets no scan continue before this time.
    pub fn pause_scans(&mut self, until: Nanos) {
        self.scan_at = until;
    }

    /// A run of a transaction or script counts: its client gets the ids of the cursors that it has opened.
    #[inline]
    pub fn keep_opened(&mut self) {
        self.opened.clear();
    }

    /// Closes the cursors of a run that is undone.
    pub fn close_opened(&mut self) {
        for id in self.opened.drain(..) {
            self.cursors.remove(&id);
        }
    }

    /// The bytes that no eviction frees sooner.
    pub fn working_bytes(&self) -> usize {
        self.job_bytes.iter().sum::<usize>() + self.dead_bytes + self.freeing_bytes
    }

    /// The bytes of the rows of all cursors.
    pub fn cursor_bytes(&self) -> usize {
        self.cursors.values().map(|it| it.rows.bytes).sum()
    }
}
