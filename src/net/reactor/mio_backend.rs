//! The backend for production: epoll or kqueue through mio, the system clocks, real threads.
//!
//! Each stream is registered once, for reading and writing, when it is accepted or dialed, so a busy connection needs
//! no `epoll_ctl`. socket2 sets the options that mio and std do not offer: the listen backlog, keepalive (which
//! accepted sockets inherit from their listener), and the abortive close.
//!
//! One descriptor, open on `/dev/null`, is reserved for [`Backend::shed`].
#![expect(
    clippy::disallowed_methods,
    reason = "the one place that reads the clocks"
)]

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::os::unix::net;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use log::{debug, warn};
use mio::net::{TcpListener, TcpStream, UnixListener};
use mio::{Events, Interest, Poll, Token, Waker};
use nix::time::ClockId;
use slab::Slab;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use super::backend::{
    AcceptError, Backend, Background, Job, Lane, Lookup, NO_ADDRESS, Offloaded, READ_THREADS, Raw,
    Ready, Wake,
};
use super::dealer::{Backlog, Dealer, Role};
use super::io_threads::IoThreads;
use super::limits::ListenOptions;
use super::pool::Pool;
use super::timer::Nanos;
use super::transport::Transport;

/// The waker's token, which no port or connection uses.
const WAKER: Token = Token(usize::MAX);

/// Maximum number of events per poll.
const EVENTS_MAX: usize = 1024;

/// Default number of threads in the pool.
const THREADS: usize = 4;

/// Number of threads that resolve names.
const LOOKUP_THREADS: usize = 4;

/// The monotonic clock that counts the time that the machine was suspended. `Instant` does not.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

const _: () = assert!(
    usize::BITS == 64,
    "a poll token holds a slot and its generation"
);

enum Sock {
    Stream(TcpStream),
    /// A stream that the [`IoThreads`] have.
    Offloaded,
    Listener(TcpListener),
    UnixListener(UnixListener),
    /// A port on which another backend listens.
    Dealt(Arc<Backlog>),
}

/// The operating system's sockets, clocks and threads.
pub struct MioBackend {
    poll: Poll,
    events: Events,
    waker: Arc<Waker>,
    sockets: Slab<Sock>,
    io_threads: Option<IoThreads>,
    /// The part of this backend in each shared port, until it listens there.
    roles: Vec<(SocketAddr, Role)>,
    /// The shared ports on which it listens.
    dealers: Vec<(Raw, Dealer)>,
    /// The tokens of those on which another backend listens.
    dealt_tokens: Vec<u64>,
    reserved: Option<File>,
    pool: Pool,
    disk: Pool,
    lookups: Pool,
    reads: Pool,
    computations: Pool,
    /// By [`Background`].
    background: [Pool; 5],
    rng: fastrand::Rng,
}

impl MioBackend {
    /// A backend with four threads and a random seed.
    pub fn new() -> io::Result<Self> {
        let seed = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        MioBackend::with_threads(THREADS, seed)
    }

    /// A backend with `threads` threads in its pool. Random numbers are generated from `seed`.
    pub fn with_threads(threads: usize, seed: u64) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        Ok(MioBackend {
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            waker,
            sockets: Slab::new(),
            io_threads: None,
            roles: Vec::new(),
            dealers: Vec::new(),
            dealt_tokens: Vec::new(),
            reserved: open_reserved(),
            pool: Pool::new("pool", threads),
            disk: Pool::new("disk", 1),
            lookups: Pool::new("lookup", LOOKUP_THREADS).frugal(),
            reads: Pool::new("read", READ_THREADS).frugal(),
            computations: Pool::new("compute", 1),
            background: [
                ("request", Background::Requests),
                ("json", Background::Documents),
                ("upkeep", Background::Upkeep),
                ("compact", Background::Compaction),
                ("graph", Background::Graphs),
            ]
            .map(|(name, kind)| Pool::new(name, kind.threads()).with_low_priority()),
            rng: fastrand::Rng::with_seed(seed),
        })
    }

    /// Lets the reactors of `others` listen on the same address as that of this backend, which then
    /// [deals](super::dealer) the connections out. Must precede their calls of `listen`.
    #[doc(hidden)]
    pub fn share_port(&mut self, address: SocketAddr, others: &mut [MioBackend]) {
        let backlogs = others.iter_mut().map(|other| {
            let backlog = Backlog::new(other.waker());
            other
                .roles
                .push((address, Role::Receives(Arc::clone(&backlog))));
            backlog
        });
        let dealer = Dealer::new(backlogs.collect());
        self.roles.push((address, Role::Deals(dealer)));
    }

    fn stream(&self, raw: Raw) -> io::Result<&TcpStream> {
        match self.sockets.get(raw) {
            Some(Sock::Stream(stream)) => Ok(stream),
            _ => Err(ErrorKind::NotConnected.into()),
        }
    }

    /// Calls an operation of a stream, whichever thread serves it.
    fn with_stream<T>(
        &self,
        raw: Raw,
        call: impl FnOnce(&TcpStream) -> io::Result<T>,
    ) -> io::Result<T> {
        match self.io_threads.as_ref().and_then(|it| it.stream(raw)) {
            Some(stream) => stream.with_socket(call),
            None => call(self.stream(raw)?),
        }
    }

    fn poll_once(&mut self, wait: Option<Duration>, ready: &mut Vec<Ready>) -> io::Result<()> {
        match self.poll.poll(&mut self.events, wait) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            polled => polled?,
        }
        for event in &self.events {
            if event.token() == WAKER {
                ready.extend(self.dealt_tokens.iter().map(|&token| Ready {
                    token,
                    readable: true,
                    writable: false,
                    closed: false,
                }));
                continue;
            } else if (self.io_threads.as_mut()).is_some_and(|it| it.on_event(event.token())) {
                continue;
            }
            let failed = event.is_error();
            ready.push(Ready {
                token: event.token().0 as u64,
                readable: event.is_readable() || failed,
                writable: event.is_writable() || failed,
                closed: event.is_read_closed() || failed,
            });
        }
        Ok(())
    }

    fn accept_stream(&self, listener: Raw) -> Result<(TcpStream, SocketAddr), AcceptError> {
        let accepted = match self.sockets.get(listener) {
            Some(Sock::Listener(listener)) => listener.accept(),
            Some(Sock::UnixListener(listener)) => {
                (listener.accept()).map(|(stream, _)| (from_descriptor(stream.into()), NO_ADDRESS))
            }
            Some(Sock::Dealt(backlog)) => backlog.take().ok_or(ErrorKind::WouldBlock.into()),
            _ => Err(ErrorKind::NotConnected.into()),
        };
        accepted.map_err(accept_error)
    }
}

/// Waits for events if `wait` is below a millisecond, to which epoll would round it up. Returns the time that is left.
#[cfg(target_os = "linux")]
fn wait_briefly(poll: &Poll, wait: Duration) -> Duration {
    use rustix::event::{self, PollFd, PollFlags, Timespec};
    let is_brief = !wait.is_zero() && wait < Duration::from_millis(1);
    let (mut all, timeout) = (
        [PollFd::new(poll.registry(), PollFlags::IN)],
        Timespec::try_from(wait).ok(),
    );
    match is_brief && event::poll(&mut all, timeout.as_ref()).is_ok() {
        true => Duration::ZERO,
        false => wait,
    }
}

impl Backend for MioBackend {
    fn poll(&mut self, wait: Option<Duration>, ready: &mut Vec<Ready>) -> io::Result<()> {
        let may_sleep = wait != Some(Duration::ZERO)
            && self.io_threads.as_mut().is_none_or(IoThreads::may_sleep);
        let wait = if may_sleep {
            wait
        } else {
            Some(Duration::ZERO)
        };
        #[cfg(target_os = "linux")]
        let wait = wait.map(|it| wait_briefly(&self.poll, it));
        self.poll_once(wait, ready)?;
        if (self.io_threads.as_mut()).is_some_and(|it| it.take_edges(ready)) {
            self.poll_once(Some(Duration::ZERO), ready)?;
        }
        if let Some(threads) = &mut self.io_threads {
            threads.prepend_hang_ups(ready);
        }
        Ok(())
    }

    fn now(&mut self) -> Nanos {
        let time = CLOCK.now().expect("the system has this clock");
        time.tv_sec() as u64 * 1_000_000_000 + time.tv_nsec() as u64
    }

    fn wall_ms(&mut self) -> u64 {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn random(&mut self) -> u64 {
        self.rng.u64(..)
    }

    fn listen(&mut self, options: &ListenOptions, token: u64) -> io::Result<(Raw, SocketAddr)> {
        let role = self.roles.iter().position(|it| it.0 == options.addr);
        let dealer = match role.map(|at| self.roles.remove(at).1) {
            Some(Role::Receives(backlog)) => {
                self.dealt_tokens.push(token);
                return Ok((self.sockets.insert(Sock::Dealt(backlog)), options.addr));
            }
            Some(Role::Deals(dealer)) => Some(dealer),
            None => None,
        };
        let mut listener = TcpListener::from_std(bind(options)?);
        let addr = listener.local_addr()?;
        self.poll
            .registry()
            .register(&mut listener, Token(token as usize), Interest::READABLE)?;
        let raw = self.sockets.insert(Sock::Listener(listener));
        self.dealers.retain(|it| it.0 != raw);
        self.dealers.extend(dealer.map(|it| (raw, it)));
        Ok((raw, addr))
    }

    fn listen_unix(&mut self, listener: net::UnixListener, token: u64) -> io::Result<Raw> {
        listener.set_nonblocking(true)?;
        let mut listener = UnixListener::from_std(listener);
        self.poll
            .registry()
            .register(&mut listener, Token(token as usize), Interest::READABLE)?;
        Ok(self.sockets.insert(Sock::UnixListener(listener)))
    }

    fn accept(&mut self, listener: Raw) -> Result<(Raw, SocketAddr), AcceptError> {
        let accepted = self.accept_stream(listener)?;
        let (stream, peer) = match self.dealers.iter_mut().find(|it| it.0 == listener) {
            // For this reactor, a connection of another one is like one that has failed.
            Some((_, dealer)) => dealer.deal(accepted).ok_or(AcceptError::Aborted)?,
            None => accepted,
        };
        if peer != NO_ADDRESS {
            set_nodelay(&stream);
        }
        Ok((self.sockets.insert(Sock::Stream(stream)), peer))
    }

    fn shed(&mut self, listener: Raw) -> Result<(), AcceptError> {
        if self.reserved.take().is_none() {
            self.reserved = open_reserved();
            return if self.reserved.is_some() {
                self.shed(listener)
            } else {
                Err(AcceptError::Exhausted)
            };
        }
        let accepted = self.accept_stream(listener).map(drop);
        self.reserved = open_reserved();
        accepted
    }

    fn connect(&mut self, to: SocketAddr, token: u64) -> io::Result<Raw> {
        let mut stream = TcpStream::connect(to)?;
        self.poll.registry().register(
            &mut stream,
            Token(token as usize),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        set_nodelay(&stream);
        Ok(self.sockets.insert(Sock::Stream(stream)))
    }

    fn connect_result(&mut self, stream: Raw) -> io::Result<()> {
        self.with_stream(stream, |stream| {
            if let Some(error) = stream.take_error()? {
                return Err(error);
            }
            match stream.peer_addr() {
                Ok(_) => Ok(()),
                Err(error) if error.kind() == ErrorKind::NotConnected => {
                    Err(ErrorKind::WouldBlock.into())
                }
                Err(error) => Err(error),
            }
        })
    }

    fn register(&mut self, stream: Raw, token: u64) -> io::Result<()> {
        match self.sockets.get_mut(stream) {
            Some(Sock::Stream(stream)) => self.poll.registry().register(
                stream,
                Token(token as usize),
                Interest::READABLE | Interest::WRITABLE,
            ),
            _ => Err(ErrorKind::NotConnected.into()),
        }
    }

    fn host(&self, stream: Raw) -> io::Result<SocketAddr> {
        self.with_stream(stream, TcpStream::local_addr)
    }

    fn read(&mut self, stream: Raw, into: &mut [u8]) -> io::Result<usize> {
        match (self.sockets.get(stream), &mut self.io_threads) {
            (Some(Sock::Offloaded), Some(threads)) => threads.read(stream, into),
            _ => self.stream(stream)?.read(into),
        }
    }

    fn write(&mut self, stream: Raw, from: &[u8]) -> io::Result<usize> {
        match (self.sockets.get(stream), &mut self.io_threads) {
            (Some(Sock::Offloaded), Some(threads)) => threads.write(stream, from),
            _ => self.stream(stream)?.write(from),
        }
    }

    fn duplicate(&mut self, stream: Raw) -> Option<Box<dyn Write + Send>> {
        let socket = self
            .stream(stream)
            .and_then(|it| SockRef::from(it).try_clone());
        let socket = socket.inspect_err(|error| warn!("cannot duplicate a socket: {error}"));
        Some(Box::new(std::net::TcpStream::from(socket.ok()?)))
    }

    fn offload(
        &mut self,
        stream: Raw,
        token: u64,
        transport: &mut Option<Box<Transport>>,
        threads: usize,
    ) -> bool {
        let Some(slot @ Sock::Stream(_)) = self.sockets.get_mut(stream) else {
            return false;
        };
        let all = (self.io_threads).get_or_insert_with(|| IoThreads::new(Arc::clone(&self.waker)));
        let thread = all.choose(threads);
        let thread = thread.inspect_err(|error| warn!("cannot start an I/O thread: {error}"));
        if let Ok(thread) = thread
            && let Sock::Stream(socket) = std::mem::replace(slot, Sock::Offloaded)
        {
            let registry = self.poll.registry();
            all.adopt(thread, (stream, token), socket, transport.take(), registry);
        }
        thread.is_ok()
    }

    fn io_threads(&mut self) -> Option<&mut dyn Offloaded> {
        Some(self.io_threads.as_mut()?)
    }

    fn io_thread_of(&self, stream: Raw) -> Option<usize> {
        self.io_threads.as_ref()?.number_of(stream)
    }

    fn channel_binding(&self, stream: Raw) -> Option<[u8; 32]> {
        self.io_threads.as_ref()?.stream(stream)?.channel_binding()
    }

    fn shutdown_write(&mut self, stream: Raw) {
        if let Err(error) = self.with_stream(stream, |stream| stream.shutdown(Shutdown::Write)) {
            debug!("cannot shut down the sending direction of a socket: {error}");
        }
    }

    fn close(&mut self, socket: Raw, reset: bool) {
        let stream = match (self.sockets.try_remove(socket), &mut self.io_threads) {
            (Some(Sock::Stream(stream)), _) => Some(stream),
            (Some(Sock::Offloaded), Some(threads)) => threads.remove(socket),
            _ => None,
        };
        // Closing the descriptor removes it from epoll, because no duplicate is left.
        if let Some(stream) = stream
            && reset
            && let Err(error) = SockRef::from(&stream).set_linger(Some(Duration::ZERO))
        {
            debug!("cannot reset a connection: {error}");
        }
    }

    fn spawn(&mut self, lane: Lane, job: Job) {
        match lane {
            Lane::Pool => self.pool.spawn(job),
            Lane::Disk => self.disk.spawn(job),
        }
    }

    fn spawn_lookup(&mut self, job: Job) {
        self.lookups.spawn(job);
    }

    fn spawn_read(&mut self, job: Job) {
        self.reads.spawn(job);
    }

    fn spawn_computation(&mut self, job: Job) {
        self.computations.spawn(job);
    }

    fn spawn_background(&mut self, kind: Background, job: Job) {
        self.background[kind as usize].spawn(job);
    }

    fn lookup(&mut self, name: &str) -> Lookup {
        let name = name.to_owned();
        Box::new(move || Ok(name.to_socket_addrs()?.collect()))
    }

    fn waker(&self) -> Wake {
        let waker = Arc::clone(&self.waker);
        Arc::new(move || {
            if let Err(error) = waker.wake() {
                warn!("cannot wake the reactor: {error}");
            }
        })
    }
}

fn open_reserved() -> Option<File> {
    File::open("/dev/null").ok()
}

/// A stream of a Unix socket as the type of the others: all operations except the options of TCP are the same.
fn from_descriptor(stream: OwnedFd) -> TcpStream {
    TcpStream::from_std(stream.into())
}

fn set_nodelay(stream: &TcpStream) {
    // Fails if the connection has already failed; the next read reports that.
    if let Err(error) = stream.set_nodelay(true) {
        debug!("cannot set TCP_NODELAY: {error}");
    }
}

fn bind(options: &ListenOptions) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(
        Domain::for_address(options.addr),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_nonblocking(true)?;
    socket.set_reuse_address(true)?;
    if options.keepalive_secs > 0 {
        socket.set_tcp_keepalive(
            &TcpKeepalive::new().with_time(Duration::from_secs(options.keepalive_secs)),
        )?;
    }
    socket.bind(&options.addr.into())?;
    socket.listen(i32::try_from(options.backlog).unwrap_or(i32::MAX))?;
    Ok(socket.into())
}

/// Maps an error of `accept`, with POSIX error numbers for which std has no stable kind.
fn accept_error(error: io::Error) -> AcceptError {
    const EPERM: i32 = 1;
    const ENOMEM: i32 = 12;
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    const ENOBUFS: i32 = if cfg!(target_os = "linux") { 105 } else { 55 };
    match (error.kind(), error.raw_os_error()) {
        (ErrorKind::WouldBlock, _) => AcceptError::Empty,
        (ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset | ErrorKind::Interrupted, _) => {
            AcceptError::Aborted
        }
        // Refused by a packet filter.
        (_, Some(EPERM)) => AcceptError::Aborted,
        (_, Some(EMFILE | ENFILE | ENOBUFS | ENOMEM)) => AcceptError::Exhausted,
        _ => AcceptError::Broken(error),
    }
}
