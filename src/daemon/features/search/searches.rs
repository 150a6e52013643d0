//! The queries that a node has not answered yet, and its parts of queries across shards.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, LazyLock};

use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::Error;
use marline_indexes::search::limits::TIMEOUT_MS_MAX;
use marline_indexes::search::manner::Manner;
use marline_indexes::search::request::{Surroundings, Views};

use super::messages::{Found, Opening, Part, Question};
use crate::command::codec::Key;
use crate::command::encode::{self, Change};
use crate::command::loan::LockName;
use crate::config::values::Values;
use crate::features::loans::state::Searching;
use crate::node::auth::permit::Permit;
use crate::node::clients::ticket::Ticket;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::request::OwnedArgs;

/// How long a view is kept without a question: longer than a query runs, or a cursor is idle.
pub const KEPT_NANOS: Nanos = (TIMEOUT_MS_MAX + 60_000) * 1_000_000;

/// The shared settings of queries.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// `search-default-dialect`.
    pub dialect: u8,
    /// `search-timeout`.
    pub timeout_ms: u64,
}

impl Settings {
    /// Reads valid options.
    pub fn read(values: &Values) -> Settings {
        Settings {
            dialect: values.get("search-default-dialect").parse().unwrap_or(1),
            timeout_ms: values.get("search-timeout").parse().unwrap_or_default(),
        }
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings::read(&Values::default())
    }
}

/// What a query needs of its index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Readiness {
    /// Its first scan may be incomplete.
    Partial,
    /// All documents, at least with the fields from before FT.ALTER.
    #[default]
    Former,
    /// All documents with all fields.
    Whole,
}

/// The index of a moment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// Its database.
    pub db: u8,
    /// Its name or alias.
    pub name: Key,
    /// What the queries need of it.
    pub readiness: Readiness,
}

/// The moments that only record the vacancies of indexes.
#[derive(Default)]
pub struct Surveys {
    /// The term of `main` and the epoch in which no index needs one.
    pub basis: Option<(u64, (u64, u64))>,
    /// Those that have not begun.
    pub due: Vec<Subject>,
    /// The others.
    pub running: Vec<Rc<RefCell<Moment>>>,
}

/// A request that has no reply yet.
#[derive(Clone, Copy)]
pub struct Pending {
    /// The place of its reply.
    pub ticket: Ticket,
    /// When it has arrived.
    pub since: Nanos,
    /// When it times out.
    pub deadline: Nanos,
    /// Whether a trial has not sufficed for it.
    pub is_long: bool,
    /// Whether its syntax takes so much memory that no other such request runs beside it.
    pub is_wide: bool,
}

/// By shard: the builds that an index had ended when a request first found it scanned.
pub type Builds = BTreeMap<u16, u64>;

/// The work for a request.
pub enum Task {
    /// The query of a client.
    Query(Query),
    /// A view for the leader of `main`.
    Open(Opening, Builds),
    /// A question about such a view.
    Answer(Arc<Kept>, Question),
}

/// The limit of the answers of shards to a query.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum AnswerLength {
    /// As long as the memory allows.
    #[default]
    Any,
    /// A part of that, so that many queries can wait.
    Small,
}

/// The query of a client.
#[derive(Default, Clone)]
pub struct Query {
    /// The permissions of its client.
    pub permit: Permit,
    /// Its words.
    pub args: OwnedArgs,
    /// How it runs.
    pub manner: Manner,
    /// What it needs of its index.
    pub readiness: Readiness,
    /// What it needs of this node.
    pub surroundings: Surroundings,
    /// Whether it can run again as [`Manner::Listing`] if its cursor is too large.
    pub can_list: bool,
    /// The id of the cursor whose page it computes.
    pub cursor: Option<u64>,
    /// Counts its clones: those of the source of a cursor compute pages.
    pub clones: Rc<()>,
    /// If this node has all shards: their builds.
    pub builds: Builds,
    /// Whether their indexes were not ready when it last tried to start.
    pub lacks_views: bool,
    /// Their views, if it lists the keys of a cursor or computes a page of one.
    pub views: Option<Views>,
    /// Otherwise: their views.
    pub moment: Option<Rc<RefCell<Moment>>>,
    /// By round and shard: the answers so far.
    pub rounds: Vec<Vec<Vec<u8>>>,
    /// The token of the present round.
    pub poll: Option<u64>,
    /// The answers that its rounds take.
    pub answers: AnswerLength,
    /// Whether it has found that small ones do not suffice.
    pub has_long_answers: bool,
}

/// A view that the leader of a shard keeps for that of `main`.
pub struct Kept {
    /// The request that has opened it.
    pub pending: Pending,
    /// When it is dropped, unless a question arrives before.
    pub until: AtomicU64,
    /// Whether a cursor reads it.
    pub has_cursor: AtomicBool,
    /// Its index.
    pub definition: Arc<Definition>,
    /// Its documents. The first question indexes their tail.
    pub views: LazyLock<Views, Box<dyn FnOnce() -> Views + Send>>,
}

/// The progress of a [`Moment`].
pub enum Stage {
    /// Further queries may join it.
    Queued,
    /// It waits for these returns, by their lenders.
    Returning(Vec<(u16, LockName)>),
    /// The poll with this token opens the views, by requests to these shards.
    Opening(u64, Vec<u16>),
    /// All shards have replied. It waits for the lease.
    Checking,
    /// The unit with this number at the borrower gives them the definition.
    Repairing(u64),
    /// Queries may use it.
    Open,
    /// Its queries get this error.
    Failed(Error),
}

/// On the leader of `main`: views of an index in all shards, which have each unit and each step whole or not at all.
pub struct Moment {
    /// Its index.
    pub subject: Subject,
    /// The index when the present attempt began.
    pub definition: Arc<Definition>,
    /// The term of `main` at that time.
    pub term: u64,
    /// Whether `main` has changed keys of the index in other shards since.
    pub is_disturbed: bool,
    /// Number of the attempts that were disturbed.
    pub failures: u32,
    /// Its progress.
    pub stage: Stage,
    /// When that stage began.
    pub since: Nanos,
    /// The shards that the present attempt needs.
    pub shards: BTreeSet<u16>,
    /// For those that have replied: what they have, and the shard to which the request has gone.
    pub found: BTreeMap<u16, (Found, u16)>,
    /// By such a shard: the id of its view.
    pub views: BTreeMap<u16, u64>,
    /// The keys that the replies of its queries have had.
    pub returned: Vec<Key>,
}

impl Moment {
    /// Whether an attempt is running.
    pub fn is_opening(&self) -> bool {
        !matches!(self.stage, Stage::Queued | Stage::Open | Stage::Failed(_))
    }
}

/// The counters of queries, since the start or CONFIG RESETSTAT.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueryCounts {
    /// The queries of clients that this node has run.
    pub queries: u64,
    /// Those that have timed out.
    pub timeouts: u64,
    /// How often views of all shards were opened again.
    pub repeated: u64,
}

/// All queries of a node.
#[derive(Default)]
pub struct Searches {
    /// The oldest first.
    pub(super) waiting: VecDeque<(Pending, Task)>,
    /// Those that are on other threads.
    pub(super) running: Vec<Pending>,
    /// The oldest first. Each query has a reference to its own.
    pub(super) moments: Vec<Rc<RefCell<Moment>>>,
    /// By database: the ends of their views that are not sent yet, each with its shard.
    pub(super) closings: BTreeMap<u8, Vec<(u16, Part)>>,
    /// The views of this node that were closed in this turn.
    pub(super) closed: Vec<Arc<Kept>>,
    /// See [`Surveys`].
    pub(super) surveys: Surveys,
    /// See [`Settings`].
    pub(super) settings: Settings,
    /// The last time during which no loan was to begin.
    pub(super) hold: Range<Nanos>,
    /// By the link of the leader of `main`, and their ids.
    pub(super) views: BTreeMap<(ConnId, u64), Arc<Kept>>,
    /// The queries of the unit that runs on borrowed keys.
    pub(super) locked: Searching,
    /// See [`QueryCounts`].
    pub(super) counts: QueryCounts,
}

impl Searches {
    /// Applies the settings among valid options.
    pub fn configure(&mut self, values: &Values) {
        self.settings = Settings::read(values);
    }

    /// The counters of queries.
    pub fn counts(&self) -> QueryCounts {
        self.counts
    }

    /// CONFIG RESETSTAT.
    pub fn reset_counts(&mut self) {
        self.counts = QueryCounts::default();
    }

    /// Before a run on borrowed keys, takes the polls of that unit; after it, gives them back.
    pub fn swap_locked(&mut self, of_unit: &mut Searching) {
        std::mem::swap(&mut self.locked, of_unit);
    }

    /// `main` has logged a return with these encoded changes.
    pub fn on_return(&mut self, changes: &[u8]) {
        let is_definition = |it| matches!(it, Change::Index(..));
        (self.surveys.basis).take_if(|_| encode::changes(changes).any(is_definition));
        // One that is in use logs a repair, and then begins again.
        for mut moment in self.moments.iter().flat_map(|it| it.try_borrow_mut()) {
            if moment.is_opening() && !moment.is_disturbed {
                moment.is_disturbed = encode::changes(changes).any(|it| match it {
                    Change::One(op) => {
                        op.db == moment.subject.db && moment.definition.covers(op.key)
                    }
                    _ => true,
                });
            }
        }
    }
}
