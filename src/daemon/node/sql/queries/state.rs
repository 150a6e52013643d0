//! The queries that wait for an engine or run in one.

use std::collections::{BTreeMap, VecDeque};

use crate::engine::readers::ReaderId;
use crate::node::sql::scan::Scan;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;

/// Queries that run at once. The further connections of the engine are for users that have no running query.
const SHARED_SLOTS: usize = 4;

/// What a connection of the engine does.
#[derive(Default)]
pub enum Task {
    /// Nothing.
    #[default]
    None,
    /// It waits for a query.
    Ready,
    /// It runs a query.
    Query(Running),
    /// It reads keys.
    Scan(Scan),
}

/// The client of a query.
#[derive(Clone, Copy)]
pub(super) struct ReplyTo {
    pub(super) conn: ConnId,
    /// Whether it wants no reply.
    pub(super) is_silent: bool,
    /// Whether a person may have typed the query.
    pub(super) is_typed: bool,
    /// Whether it has received the empty line before a text.
    pub(super) has_begun: bool,
}

/// A query that is running.
pub struct Running {
    pub(super) query: Query,
    pub(super) has_output: bool,
    /// Since when the engine waits until the client has read enough.
    pub(super) paused_at: Option<Nanos>,
    /// Whether the engine continues although the client does not read.
    pub(super) is_buffered: bool,
}

/// A query.
pub(super) struct Query {
    pub(super) client: ReplyTo,
    /// The name of its user.
    pub(super) user: String,
    /// What the engine receives.
    pub(super) description: Vec<u8>,
    /// Whether an engine was lost while it ran.
    pub(super) is_repeated: bool,
}

/// See the module.
#[derive(Default)]
pub struct Queries {
    pub(super) waiting: VecDeque<Query>,
    pub(super) engines: BTreeMap<ConnId, Task>,
    /// Whether there is an engine, which may have to start.
    pub is_installed: bool,
    /// Whether the first engine since the start of the node is still expected to connect.
    pub is_starting: bool,
    /// Whether the present engine has connected.
    pub(super) has_connected: bool,
}

impl Queries {
    /// Notes a new connection of the engine.
    pub fn add_engine(&mut self, conn: ConnId) {
        self.engines.insert(conn, Task::None);
        (self.has_connected, self.is_starting) = (true, false);
    }

    /// Whether a connection is one of the engine.
    pub fn is_engine(&self, conn: ConnId) -> bool {
        self.engines.contains_key(&conn)
    }

    /// Whether the engine runs a query or reads keys.
    pub fn is_busy(&self) -> bool {
        let mut tasks = self.engines.values();
        tasks.any(|task| matches!(task, Task::Query(_) | Task::Scan(_)))
    }

    /// What a connection of the engine does; `None`: it is not one.
    pub fn task(&mut self, conn: ConnId) -> Option<&mut Task> {
        self.engines.get_mut(&conn)
    }

    /// The scan of a connection of the engine.
    pub fn scan(&mut self, conn: ConnId) -> Option<&mut Scan> {
        match self.engines.get_mut(&conn) {
            Some(Task::Scan(scan)) => Some(scan),
            _ => None,
        }
    }

    /// The scan with this reader, and its connection.
    pub fn scan_of(&mut self, reader: ReaderId) -> Option<(ConnId, &mut Scan)> {
        self.engines
            .iter_mut()
            .find_map(|(&conn, task)| match task {
                Task::Scan(scan) if scan.reader == reader => Some((conn, scan)),
                _ => None,
            })
    }

    /// Removes the first query that may begin, of the user with the fewest running ones. Repeated queries run one at
    /// a time: one of them may have ended the engine, and must not end the others again.
    pub(super) fn take_next(&mut self) -> Option<Query> {
        let running = self.engines.values().filter_map(|task| match task {
            Task::Query(running) => Some(&running.query),
            _ => None,
        });
        let running: Vec<&Query> = running.collect();
        let is_repeating = running.iter().any(|it| it.is_repeated);
        let of_user = |query: &Query| running.iter().filter(|it| it.user == query.user).count();
        let may_begin = |(_, query): &(usize, &Query)| {
            let has_slot = running.len() < SHARED_SLOTS || of_user(query) == 0;
            has_slot && !(is_repeating && query.is_repeated)
        };
        let waiting = self.waiting.iter().enumerate().filter(may_begin);
        let (at, _) = waiting.min_by_key(|(_, query)| of_user(query))?;
        self.waiting.remove(at)
    }

    /// A connection of the engine that waits for a query.
    pub(super) fn ready_engine(&self) -> Option<ConnId> {
        let mut all = self.engines.iter();
        all.find_map(|(&conn, task)| matches!(task, Task::Ready).then_some(conn))
    }

    pub(super) fn query_of(&mut self, client: ConnId) -> Option<(ConnId, &mut Running)> {
        self.engines
            .iter_mut()
            .find_map(|(&conn, task)| match task {
                Task::Query(running) if running.query.client.conn == client => {
                    Some((conn, running))
                }
                _ => None,
            })
    }
}
