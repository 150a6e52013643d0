//! The reactor: Twisted's `reactor`, `Protocol` and `Factory` on one thread, over epoll or kqueue (mio).
//!
//! It is independent of the key-value server. An echo server:
//!
//! ```
//! # use marline_net as marline;
//! use marline::reactor::app::{App, Cx};
//! use marline::reactor::limits::{Limits, ListenOptions};
//! use marline::reactor::mio_backend::MioBackend;
//! use marline::reactor::protocol::{Factory, Protocol};
//! use marline::reactor::Reactor;
//! use std::io::{Read, Write};
//! use std::net::{SocketAddr, TcpStream};
//!
//! struct Server;
//! impl App for Server {
//!     type Message = ();
//! }
//!
//! struct Echo;
//! impl Protocol<Server> for Echo {
//!     fn data_received(&mut self, cx: &mut Cx<'_, Server>, data: &[u8]) {
//!         cx.net.write(data);
//!     }
//! }
//! impl Factory<Server> for Echo {
//!     fn build_protocol(&mut self, _: &mut Cx<'_, Server>, _: SocketAddr) -> Option<Box<dyn Protocol<Server>>> {
//!         Some(Box::new(Echo))
//!     }
//! }
//!
//! fn main() -> std::io::Result<()> {
//!     let mut reactor = Reactor::new(MioBackend::new()?, Server, Limits::default());
//!     let (_, addr) = reactor.listen(&ListenOptions::new("127.0.0.1:0".parse().unwrap()), Box::new(Echo))?;
//!     let remote = reactor.remote();
//!     let client = std::thread::spawn(move || {
//!         let mut stream = TcpStream::connect(addr).unwrap();
//!         stream.write_all(b"hello").unwrap();
//!         let mut reply = [0; 5];
//!         stream.read_exact(&mut reply).unwrap();
//!         remote.call(|cx| cx.net.stop());
//!         reply
//!     });
//!     reactor.run()?;
//!     assert_eq!(&client.join().unwrap(), b"hello");
//!     Ok(())
//! }
//! ```
//!
//! # One turn
//!
//! 1. Poll, without waiting if work is queued. Read the clock, once.
//! 2. Accept and dial, within a budget.
//! 3. Read, round-robin: at most 64 KiB per connection and 256 KiB in total. The rest is read first in the next turn.
//! 4. Deliver the messages, remote calls and job results that had arrived when this phase began.
//! 5. Fire the timers that were due at the start of the turn, by (deadline, order of arming).
//! 6. [`App::commit`].
//! 7. Flush: one write per connection for all its output.
//! 8. Close connections, and advance a stop.
//!
//! No output of a turn is sent before `commit` has run. An application makes its changes durable or replicates them
//! there; the order of calls in [`Reactor::turn`] guarantees that replies come later.
//!
//! # Long callbacks
//!
//! A callback that takes seconds can serve other connections meanwhile, with [`Net::run_nested_turn`]. Peers that
//! would take a silent process for dead can be sent keep-alives: see [`Net::set_keepalive`].
//!
//! # Invariants
//!
//! - Callbacks nest only if one runs a nested turn. While a protocol runs, it is taken out of its slot, and its
//!   requests to the reactor are queued.
//! - `connection_lost` has one call site: it is called exactly once for each `connection_made`, and last.
//! - An id (`ConnId`, `TimerId`, poll token) of a closed object has no effect, even if its slot is in use again.
//! - Every close has a deadline, every buffer a limit, every queue a budget per turn.
//! - A busy connection costs one `recv` and one `send` per turn, no `epoll_ctl` and no allocation.
//! - Time, randomness, sockets and threads come from the [`Backend`] only, so a simulated run is a function of its
//!   seed.
//!
//! # Modules
//!
//! - [`app`], [`protocol`], [`net`]: the interface for applications, with the types in [`id`], [`limits`], [`stats`]
//!   and [`timer`].
//! - [`line`](mod@line), [`reconnect`]: reusable protocols and factories.
//! - [`backend`]: the interface to the operating system, implemented by [`mio_backend`] with [`pool`], and by the
//!   simulated network of [`sim`].
//! - `io_threads` and `offload`: sockets that further threads serve, after [`Net::use_io_thread`].
//! - [`policy`]: limits, timeouts and throttling for the connections of any factory.
//! - [`transport`] and `handshake`: encrypted connections.
//! - `core`, `conn`, `output`: the state. `port`, `connector`, `input`, `flush`, `close`: the phases of a turn.
//! - `nested`: turns within a callback; `keepalive`: messages during a long turn.
//!
//! Deliberately absent: a global reactor (tests run several), `Deferred`s and futures, UDP, processes, signals (a
//! thread that waits for them uses [`Remote`]).

use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use self::app::{App, Cx};
use self::backend::Backend;
use self::core::Core;
use self::id::{ConnId, PortId};
use self::limits::{Limits, ListenOptions};
use self::net::Net;
use self::protocol::Factory;
use self::remote::{Inbox, Remote};
use self::stats::ResourceUsage;
use self::timer::{NEVER, Nanos};

pub mod app;
pub mod backend;
mod close;
mod conn;
pub mod connector;
mod core;
mod dealer;
mod flush;
mod handshake;
pub mod id;
mod input;
mod io_threads;
mod keepalive;
pub mod limits;
pub mod line;
pub mod mio_backend;
mod names;
mod nested;
pub mod net;
mod offload;
mod output;
mod pacemaker;
pub mod policy;
pub mod pool;
mod port;
pub mod protocol;
pub mod reconnect;
pub mod remote;
pub mod sim;
pub mod stats;
pub mod timer;
pub mod transport;
mod turn;

/// The event loop, its connections and the application state.
pub struct Reactor<B: Backend, A: App> {
    backend: B,
    app: A,
    core: Core<A>,
}

/// The parts of a reactor, borrowed for the phases of a turn or of a [nested turn](Net::run_nested_turn).
struct Turn<'t, A: App> {
    backend: &'t mut dyn Backend,
    app: &'t mut A,
    core: &'t mut Core<A>,
}

impl<A: App> Turn<'_, A> {
    /// The context for a callback of connection `me`.
    fn cx(&mut self, me: ConnId) -> Cx<'_, A> {
        Cx {
            app: self.app,
            net: Net::new(self.core, self.backend, me),
        }
    }

    fn net(&mut self) -> Net<'_, A> {
        Net::new(self.core, self.backend, ConnId::NONE)
    }

    /// Reads the clocks for a turn. The wall clock first: if the machine is suspended in between, the difference of the
    /// two is too small, which the next turn corrects. An application may have to keep one that is too large.
    fn read_clocks(&mut self) {
        self.core.wall_ms = self.backend.wall_ms();
        self.core.now = self.backend.now();
    }
}

impl<B: Backend, A: App> Reactor<B, A> {
    /// A reactor that is not running yet.
    pub fn new(mut backend: B, app: A, limits: Limits) -> Self {
        let mut core = Core::new(limits, Arc::new(Inbox::new(backend.waker())));
        core.wall_ms = backend.wall_ms();
        core.now = backend.now();
        Reactor { backend, app, core }
    }

    /// Runs `call` between two turns, with the current time.
    pub fn with<R>(&mut self, call: impl FnOnce(&mut Cx<'_, A>) -> R) -> R {
        let mut turn = self.borrow_parts();
        turn.read_clocks();
        turn.core.keepalives.turn_started = turn.core.now;
        call(&mut turn.cx(ConnId::NONE))
    }

    /// Runs one turn. Waits for events or timers, at most for `wait_max` (`None`: without limit). Returns false when a
    /// stop is complete.
    pub fn turn(&mut self, wait_max: Option<Duration>) -> io::Result<bool> {
        let wait = self.wait(wait_max);
        self.borrow_parts().run(wait)
    }

    /// [`Net::listen`] between two turns.
    pub fn listen(
        &mut self,
        options: &ListenOptions,
        factory: Box<dyn Factory<A>>,
    ) -> io::Result<(PortId, SocketAddr)> {
        self.with(|cx| cx.net.listen(options, factory))
    }

    /// [`Net::listen_unix`] between two turns.
    pub fn listen_unix(
        &mut self,
        listener: UnixListener,
        factory: Box<dyn Factory<A>>,
    ) -> io::Result<PortId> {
        self.with(|cx| cx.net.listen_unix(listener, factory))
    }

    /// Runs until stopped. May be called again afterwards.
    pub fn run(&mut self) -> io::Result<()> {
        while self.turn(None)? {}
        Ok(())
    }

    /// The application state.
    pub fn app(&self) -> &A {
        &self.app
    }

    /// The application state.
    pub fn app_mut(&mut self) -> &mut A {
        &mut self.app
    }

    /// The backend, for simulations and tests.
    pub fn backend_mut(&mut self) -> &mut B {
        &mut self.backend
    }

    /// When the next turn has work to do if no event arrives: now, at the next timer, or never (`None`). A simulation
    /// advances its clock to this time.
    pub fn next_wake(&mut self) -> Option<Nanos> {
        let now = self.backend.now();
        self.core.next_wake(now)
    }

    /// The resources in use.
    pub fn resource_usage(&self) -> ResourceUsage {
        ResourceUsage {
            connections: self.core.conns.len(),
            unsent_bytes: self.core.buffers.unsent,
            timers: self.core.timers.pending(),
            deferred: self.core.deferred.len(),
        }
    }

    /// A handle for other threads.
    pub fn remote(&self) -> Remote<A> {
        Remote::new(Arc::clone(&self.core.inbox))
    }

    fn borrow_parts(&mut self) -> Turn<'_, A> {
        Turn {
            backend: &mut self.backend,
            app: &mut self.app,
            core: &mut self.core,
        }
    }

    /// How long the next [`turn`](Self::turn) may wait for events; `None`: without limit.
    fn wait(&mut self, wait_max: Option<Duration>) -> Option<Duration> {
        let now = self.backend.now();
        let Some(at) = self.core.next_wake(now) else {
            self.core.due = NEVER;
            return wait_max;
        };
        self.core.due = at;
        let wait = Duration::from_nanos(at - now);
        Some(wait_max.map_or(wait, |max| wait.min(max)))
    }
}
