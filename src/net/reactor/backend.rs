//! The interface to the operating system.
//!
//! The reactor above it (fairness, flushing, timers, closing, line parsing) is the same code over two backends: the
//! [`MioBackend`](super::mio_backend::MioBackend) in production and the simulated network in `tests/sim/devices`. The
//! operations are those of a non-blocking TCP stack.
//!
//! **Readiness is edge-triggered.** [`Backend::poll`] reports *changes*. After a readable edge, the reactor may stop
//! reading only when a read returned less than requested, or `WouldBlock`. If the edge was `closed`, it must read until
//! the end of the stream or an error. After a write that was short or would block, a writable edge follows. A newly
//! registered stream counts as writable, and a readable edge follows if input is waiting.

use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use super::limits::ListenOptions;
use super::timer::Nanos;
use super::transport::Transport;

/// Returned in place of an address that does not exist: of a closed connection, or of one through a Unix socket.
pub const NO_ADDRESS: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED), 0);

/// A socket handle. Valid until [`Backend::close`], then reused.
pub type Raw = usize;

/// The threads that run a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Several threads. Jobs may finish in any order.
    Pool,
    /// One thread for disk I/O. Jobs run one after the other, in order.
    Disk,
}

/// Threads for long computations, with a lower priority than the reactor. Each kind has its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Background {
    /// A client waits for the result.
    Requests,
    /// A client waits for the result, which may take all spare memory.
    Documents,
    /// Requests may wait for the result.
    Upkeep,
    /// Nothing waits for the result.
    Compaction,
    /// Short jobs that may follow each other for minutes. Requests are slower until they end.
    Graphs,
}

impl Background {
    /// The number of its threads.
    pub const fn threads(self) -> usize {
        match self {
            Background::Requests => 6,
            Background::Documents => 2,
            Background::Upkeep | Background::Compaction | Background::Graphs => 1,
        }
    }
}

/// Threads for reads from a disk. An SSD reaches its rate only with many reads at once.
pub const READ_THREADS: usize = 16;

/// Work for another thread. It delivers its result itself.
pub type Job = Box<dyn FnOnce() + Send>;

/// Ends the current or next wait of the reactor. May be called from any thread.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// Resolves a host name. It blocks, so it runs as a [`Job`].
pub type Lookup = Box<dyn FnOnce() -> io::Result<Vec<SocketAddr>> + Send>;

/// A change of readiness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// The token passed to [`Backend::register`], [`Backend::listen`] or [`Backend::connect`].
    pub token: u64,
    /// Input, the end of input or an error is waiting.
    pub readable: bool,
    /// Output is possible, or an error is waiting. For a connecting stream: the result is available.
    pub writable: bool,
    /// The peer closed its direction, or the connection failed.
    pub closed: bool,
}

/// Why no connection was accepted.
#[derive(Debug)]
pub enum AcceptError {
    /// No connection is waiting. Wait for the next edge.
    Empty,
    /// The connection failed while it was waiting. Try the next one.
    Aborted,
    /// The process or the system has no descriptors or buffers left.
    Exhausted,
    /// The listening socket failed.
    Broken(io::Error),
}

/// The streams that I/O threads serve. What is written to one reaches its socket later.
pub trait Offloaded {
    /// Ends the output. Returns whether the socket has taken all of it; if not, a writable edge follows.
    fn end_output(&mut self, raw: Raw) -> io::Result<bool>;

    /// Why output that was accepted could not be sent.
    fn output_error(&self, raw: Raw) -> Option<io::ErrorKind>;

    /// Gives the output of a stream to its socket now.
    fn send_now(&mut self, raw: Raw);

    /// Hands the output of a turn to the threads.
    fn submit(&mut self);
}

/// A non-blocking TCP stack, a clock, a source of randomness, and threads.
pub trait Backend: 'static {
    /// Waits for events, at most for `wait` (`None`: without limit) or until [`Wake`] is called, and appends them to
    /// `ready`. It may return early without events.
    fn poll(&mut self, wait: Option<Duration>, ready: &mut Vec<Ready>) -> io::Result<()>;

    /// The monotonic clock in nanoseconds, from an arbitrary origin. It counts the time that the machine was suspended.
    fn now(&mut self) -> Nanos;

    /// Milliseconds since 1970-01-01 UTC. This clock may step.
    fn wall_ms(&mut self) -> u64;

    /// 64 random bits from the seeded generator. Not for secrets.
    fn random(&mut self) -> u64;

    /// Binds, listens and registers the socket with `token`. Returns the bound address.
    fn listen(&mut self, options: &ListenOptions, token: u64) -> io::Result<(Raw, SocketAddr)>;

    /// Registers a listening Unix socket with `token`. Its connections are streams like others, but have no address:
    /// [`NO_ADDRESS`] is returned instead.
    fn listen_unix(&mut self, _listener: UnixListener, _token: u64) -> io::Result<Raw> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Accepts the next waiting connection, without registering it.
    fn accept(&mut self, listener: Raw) -> Result<(Raw, SocketAddr), AcceptError>;

    /// After [`AcceptError::Exhausted`]: accepts and closes one waiting connection with a descriptor reserved for this.
    /// Returns `Empty` if none was waiting, `Exhausted` if there was no reserved descriptor.
    fn shed(&mut self, listener: Raw) -> Result<(), AcceptError>;

    /// Starts to connect and registers the stream with `token`. A writable edge reports the result.
    fn connect(&mut self, to: SocketAddr, token: u64) -> io::Result<Raw>;

    /// The result of a connection attempt; `WouldBlock` if it is not finished.
    fn connect_result(&mut self, stream: Raw) -> io::Result<()>;

    /// Registers an accepted stream for all its edges.
    fn register(&mut self, stream: Raw, token: u64) -> io::Result<()>;

    /// The local address of a stream.
    fn host(&self, stream: Raw) -> io::Result<SocketAddr>;

    /// Reads available bytes; 0 is the end of the stream.
    fn read(&mut self, stream: Raw, into: &mut [u8]) -> io::Result<usize>;

    /// Writes as many bytes as the socket accepts.
    fn write(&mut self, stream: Raw, from: &[u8]) -> io::Result<usize>;

    /// A second handle of a stream, through which another thread can write. It is dropped before the stream is closed.
    fn duplicate(&mut self, _stream: Raw) -> Option<Box<dyn io::Write + Send>> {
        None
    }

    /// Gives a registered stream to one of `threads` I/O threads, and takes its `transport`: from then on, `read` and
    /// `write` have plaintext. Returns false if the stream stays as it is.
    fn offload(
        &mut self,
        _stream: Raw,
        _token: u64,
        _transport: &mut Option<Box<Transport>>,
        _threads: usize,
    ) -> bool {
        false
    }

    /// The I/O threads, from the first [`offload`](Self::offload) on.
    fn io_threads(&mut self) -> Option<&mut dyn Offloaded> {
        None
    }

    /// The number of a stream's I/O thread, from 1.
    fn io_thread_of(&self, _stream: Raw) -> Option<usize> {
        None
    }

    /// The [channel binding](Transport::channel_binding) of a stream that has an I/O thread.
    fn channel_binding(&self, _stream: Raw) -> Option<[u8; 32]> {
        None
    }

    /// Closes the sending direction. Earlier output is still delivered.
    fn shutdown_write(&mut self, stream: Raw);

    /// Closes a socket. With `reset`, unsent output is dropped and the peer receives a reset.
    fn close(&mut self, socket: Raw, reset: bool);

    /// Runs `job` on another thread.
    fn spawn(&mut self, lane: Lane, job: Job);

    /// Runs a job that waits for a name server. It may block for many seconds, and should not delay other jobs.
    fn spawn_lookup(&mut self, job: Job) {
        self.spawn(Lane::Pool, job);
    }

    /// Runs a job that reads from a disk. Many of them should run at once, and delay no other job.
    fn spawn_read(&mut self, job: Job) {
        self.spawn(Lane::Pool, job);
    }

    /// Runs a job that only computes. It should not wait for jobs that a disk or a name server delays.
    fn spawn_computation(&mut self, job: Job) {
        self.spawn(Lane::Pool, job);
    }

    /// Runs a long computation. It should delay no job of another kind.
    fn spawn_background(&mut self, _: Background, job: Job) {
        self.spawn_computation(job);
    }

    /// A job that resolves `name`, in the form `host:port`.
    fn lookup(&mut self, name: &str) -> Lookup;

    /// The function that other threads call to wake the reactor.
    fn waker(&self) -> Wake;
}
