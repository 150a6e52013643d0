//! The JSON commands that wait for [another thread](crate::exec::documents).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::store::modules::Rejection;
use crate::store::modules::json::detached::{Detached, Output};

/// A request that waits: its connection, and its id if a node has forwarded it. A session has one such request at a
/// time, and removes its job when that request ends.
pub type Requester = (ConnId, Option<u64>);

/// A command, its reply, and the [baseline](Jobs::baseline), which is dropped last.
pub type Finished = (Detached, Result<Output, Rejection>, Arc<usize>);

/// The work for one request.
pub struct Job {
    /// Identifies it. The other thread skips a job that was removed.
    pub token: Arc<()>,
    /// Of a read whose result stays valid when its keys change: the term in which it has read them.
    pub read_in_term: Option<u64>,
    /// Its result, when the other thread has ended.
    pub result: Option<Finished>,
    /// When that result is dropped if the request has not run again.
    pub expires_at: Nanos,
}

/// All jobs of a node.
#[derive(Default)]
pub struct Jobs {
    /// Those whose request waits.
    pub all: BTreeMap<Requester, Job>,
    /// While any job holds memory: the node's other bytes before the first one. `maxmemory` ignores their growth.
    pub baseline: Weak<usize>,
}
