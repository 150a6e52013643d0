//! Counters of the reactor since its start, and the resources in use.

/// Counters of one reactor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Turns of the loop.
    pub turns: u64,
    /// Duration of the last turn without waiting for events, in nanoseconds.
    pub turn_ns_last: u64,
    /// Duration of the longest turn since [`Net::reset_turn_max`](super::net::Net::reset_turn_max), in nanoseconds.
    pub turn_ns_max: u64,
    /// Bytes received.
    pub bytes_read: u64,
    /// Bytes sent.
    pub bytes_written: u64,
    /// Read system calls.
    pub reads: u64,
    /// Write system calls.
    pub writes: u64,
    /// Incoming connections accepted by a factory.
    pub accepted: u64,
    /// Incoming connections refused: by a limit, by a factory, or for lack of descriptors.
    pub refused: u64,
    /// Outgoing connections established.
    pub connected: u64,
    /// Outgoing connection attempts that failed.
    pub connects_failed: u64,
    /// Connections closed, for any reason.
    pub closed: u64,
    /// Connections closed by a deadline.
    pub timed_out: u64,
    /// Connections closed because unsent output exceeded the limit.
    pub overflowed: u64,
    /// Writes dropped because the connection was closing or closed.
    pub writes_dropped: u64,
    /// Poll events for a connection that was already closed.
    pub stale_events: u64,
    /// Jobs on other threads that are not finished. A current value, not a total.
    pub jobs_pending: u64,
}

/// Resources in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// Connections, in any state.
    pub connections: usize,
    /// Unsent output in bytes.
    pub unsent_bytes: usize,
    /// Pending timers.
    pub timers: usize,
    /// Callbacks waiting for the result of another thread.
    pub deferred: usize,
}
