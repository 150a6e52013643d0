//! Limits and options of the reactor. Each name contains its unit.

use std::net::SocketAddr;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The highest limit that every macOS accepts.
const MACOS_DESCRIPTORS_MAX: u64 = 10_240;

/// Limits of a reactor.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Open connections, incoming and outgoing; more are refused. The process needs as many descriptors: `ulimit -n`
    /// should be at least this plus 64.
    pub connections_max: usize,
    /// Refused connections that are sent a message at the same time; others are closed without one.
    pub refusals_max: usize,
    /// Connections accepted per turn.
    pub accepts_per_turn: usize,
    /// How long a port does not accept after running out of descriptors, in milliseconds.
    pub accept_retry_ms: u64,
    /// Bytes read from one connection per turn.
    pub read_bytes_per_connection: usize,
    /// Bytes read from all connections per turn. The rest is read first in the next turn.
    pub read_bytes_per_turn: usize,
    /// Bytes written to one connection per turn.
    pub write_bytes_per_connection: usize,
    /// Default output limits of a connection.
    pub output: OutputLimits,
    /// A closing connection is aborted if its peer reads nothing for this long, in milliseconds.
    pub flush_ms: u64,
    /// How long a flushed, closing connection waits for the peer's end of stream, in milliseconds.
    pub linger_ms: u64,
    /// Same as `linger_ms`, while the reactor stops.
    pub linger_stopping_ms: u64,
    /// Bytes of input discarded while lingering; then the connection is closed.
    pub linger_bytes: u32,
    /// Timeout of a connection attempt, in milliseconds.
    pub connect_ms: u64,
    /// Timeout of the TLS handshake of an accepted connection, in milliseconds. An outgoing one has `connect_ms`.
    pub handshake_ms: u64,
    /// Unfinished TLS handshakes of a port. If there are more, the oldest is aborted.
    pub handshakes_max: usize,
    /// How long a graceful stop waits for connections to flush before it aborts them, in milliseconds.
    pub drain_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections_max: 65_536,
            refusals_max: 64,
            accepts_per_turn: 64,
            accept_retry_ms: 100,
            read_bytes_per_connection: 64 << 10,
            read_bytes_per_turn: 256 << 10,
            write_bytes_per_connection: 256 << 10,
            output: OutputLimits::default(),
            flush_ms: 5_000,
            linger_ms: 2_000,
            linger_stopping_ms: 200,
            linger_bytes: 256 << 10,
            connect_ms: 10_000,
            handshake_ms: 10_000,
            handshakes_max: 1_000,
            drain_ms: 10_000,
        }
    }
}

/// Limits of one connection's unsent output, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits {
    /// High-water mark: above it, `pause_producing` is called.
    pub high_bytes: usize,
    /// Low-water mark: at or below it, `resume_producing` is called.
    pub low_bytes: usize,
    /// Above this the connection is aborted with [`Reason::Overflow`](super::protocol::Reason).
    pub hard_bytes: usize,
}

impl Default for OutputLimits {
    fn default() -> Self {
        OutputLimits {
            high_bytes: 64 << 10,
            low_bytes: 16 << 10,
            hard_bytes: 64 << 20,
        }
    }
}

/// Options of a listening port.
#[derive(Clone, Debug)]
pub struct ListenOptions {
    /// The address; port 0 selects a free port.
    pub addr: SocketAddr,
    /// Maximum number of connections waiting to be accepted. The kernel caps it at `net.core.somaxconn`.
    pub backlog: u32,
    /// Idle time before the kernel sends keepalive probes, in seconds; 0 disables them.
    pub keepalive_secs: u64,
}

impl ListenOptions {
    /// Default options: backlog 511, keepalive 300 s.
    pub fn new(addr: SocketAddr) -> Self {
        ListenOptions {
            addr,
            backlog: 511,
            keepalive_secs: 300,
        }
    }
}

/// Raises the limit of open descriptors as far as allowed and returns it.
pub fn raise_descriptor_limit() -> usize {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return usize::MAX;
    };
    // macOS rejects "unlimited", its own hard limit.
    let mut targets = [hard, hard.min(MACOS_DESCRIPTORS_MAX)].into_iter();
    let is_raised =
        |&limit: &u64| limit > soft && setrlimit(Resource::RLIMIT_NOFILE, limit, hard).is_ok();
    usize::try_from(targets.find(is_raised).unwrap_or(soft)).unwrap_or(usize::MAX)
}
