//! The failed requests of balancers, until those have acknowledged their errors.
//!
//! No log may have such an error, so a balancer that loses this node before it has the error repeats the request. Its
//! shard refuses that if it has the reply of a later request. But a later unit across shards has its reply in `main`.
//! So that unit [waits](crate::features::loans::across) here until the request cannot be repeated any more. If the
//! request is a script, which may use keys of any shard, all later units do.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::command::session::RequestId;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;

/// How long a unit waits for a balancer that sends no acknowledgements. A working one sends one every second.
const SILENCE_MAX: Nanos = 3_000_000_000;

/// The last failed request of a connection. A balancer gets the replies in their order.
#[derive(Debug)]
struct Failure {
    id: RequestId,
    /// Whether it, or an earlier one, may have a script.
    has_script: bool,
    /// Since when a later unit waits without any acknowledgement of its balancer.
    awaited_since: Option<Nanos>,
}

/// The failures of all connections.
#[derive(Debug, Default)]
pub struct Failures(BTreeMap<ConnId, Failure>);

impl Failures {
    /// A request has ended without its execution.
    pub fn add(&mut self, conn: ConnId, id: RequestId, has_script: bool) {
        let failure = self.0.entry(conn).or_insert(Failure {
            id,
            has_script,
            awaited_since: None,
        });
        failure.id.number = failure.id.number.max(id.number);
        failure.has_script |= has_script;
    }

    /// A balancer has the replies with these numbers, which are in ascending order. Returns its waiting connections.
    pub fn acknowledge(&mut self, session: u64, numbers: &[Range<u64>]) -> Vec<ConnId> {
        let mut waiting = Vec::new();
        self.0.retain(|&conn, failure| {
            let (number, is_own) = (failure.id.number, failure.id.session == session);
            waiting.extend(failure.awaited_since.take_if(|_| is_own).map(|_| conn));
            let range = numbers.get(numbers.partition_point(|it| it.end <= number));
            !is_own || range.is_none_or(|it| it.start > number)
        });
        waiting
    }

    /// Whether the next unit of a connection has waited too long; `None` if it need not wait. `is_crossing`: it may
    /// use keys of other shards than the one that keeps its reply.
    #[inline]
    pub fn wait(&mut self, conn: ConnId, is_crossing: bool, now: Nanos) -> Option<bool> {
        let failure = self
            .0
            .get_mut(&conn)
            .filter(|it| is_crossing || it.has_script)?;
        Some(now - *failure.awaited_since.get_or_insert(now) >= SILENCE_MAX)
    }

    /// Whether a connection has a failure.
    pub fn contains(&self, conn: ConnId) -> bool {
        self.0.contains_key(&conn)
    }

    /// A connection has ended.
    pub fn remove(&mut self, conn: ConnId) {
        self.0.remove(&conn);
    }
}
