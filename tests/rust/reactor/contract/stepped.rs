//! The kernel's backend with a clock that advances in bounded steps.
//!
//! Scenarios use timeouts of milliseconds. If the scheduler suspends a test for longer, that counts as one step, so the
//! result does not depend on the load of the machine.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use marline_net::reactor::backend::{
    AcceptError, Backend, Job, Lane, Lookup, Offloaded, Raw, Ready, Wake,
};
use marline_net::reactor::limits::ListenOptions;
use marline_net::reactor::mio_backend::MioBackend;
use marline_net::reactor::timer::Nanos;
use marline_net::reactor::transport::Transport;

/// The clock of both reactors of a scenario. It never runs faster than the kernel's.
pub struct Clock {
    source: RefCell<MioBackend>,
    /// The time of `source` at the last step.
    stepped_at: Cell<Nanos>,
    now: Cell<Nanos>,
}

impl Clock {
    pub fn new() -> Clock {
        let mut source = MioBackend::with_threads(1, 1).expect("a poll");
        let now = source.now();
        Clock {
            source: RefCell::new(source),
            stepped_at: Cell::new(now),
            now: Cell::new(now),
        }
    }

    /// Advances by the real time since the last step, but by at most `limit`.
    pub fn step(&self, limit: Duration) {
        let real = self.source.borrow_mut().now();
        let elapsed = real - self.stepped_at.replace(real);
        self.now
            .update(|now| now + elapsed.min(limit.as_nanos() as Nanos));
    }
}

/// A [`MioBackend`] that reads the time from a [`Clock`].
pub struct SteppedBackend {
    kernel: MioBackend,
    clock: Rc<Clock>,
    has_io_threads: bool,
}

impl SteppedBackend {
    pub fn new(clock: Rc<Clock>, has_io_threads: bool) -> SteppedBackend {
        let kernel = MioBackend::with_threads(2, 1).expect("a poll");
        SteppedBackend {
            kernel,
            clock,
            has_io_threads,
        }
    }
}

/// Implements methods by calling those of the kernel's backend.
macro_rules! delegate {
    ($(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name(&mut self, $($argument: $type),*) $(-> $result)? {
            self.kernel.$name($($argument),*)
        })*
    };
}

impl Backend for SteppedBackend {
    fn now(&mut self) -> Nanos {
        self.clock.now.get()
    }

    fn host(&self, stream: Raw) -> io::Result<SocketAddr> {
        self.kernel.host(stream)
    }

    fn waker(&self) -> Wake {
        self.kernel.waker()
    }

    fn offload(
        &mut self,
        stream: Raw,
        token: u64,
        tls: &mut Option<Box<Transport>>,
        threads: usize,
    ) -> bool {
        self.has_io_threads && self.kernel.offload(stream, token, tls, threads)
    }

    fn channel_binding(&self, stream: Raw) -> Option<[u8; 32]> {
        self.kernel.channel_binding(stream)
    }

    delegate! {
        fn io_threads() -> Option<&mut dyn Offloaded>;
        fn poll(wait: Option<Duration>, ready: &mut Vec<Ready>) -> io::Result<()>;
        fn wall_ms() -> u64;
        fn random() -> u64;
        fn listen(options: &ListenOptions, token: u64) -> io::Result<(Raw, SocketAddr)>;
        fn accept(listener: Raw) -> Result<(Raw, SocketAddr), AcceptError>;
        fn shed(listener: Raw) -> Result<(), AcceptError>;
        fn connect(to: SocketAddr, token: u64) -> io::Result<Raw>;
        fn connect_result(stream: Raw) -> io::Result<()>;
        fn register(stream: Raw, token: u64) -> io::Result<()>;
        fn read(stream: Raw, into: &mut [u8]) -> io::Result<usize>;
        fn write(stream: Raw, from: &[u8]) -> io::Result<usize>;
        fn shutdown_write(stream: Raw);
        fn close(socket: Raw, reset: bool);
        fn spawn(lane: Lane, job: Job);
        fn lookup(name: &str) -> Lookup;
    }
}
