//! Several reactors on one simulated machine, as the loops of a balancer are.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use marline::reactor::backend::{AcceptError, Backend, Job, Lane, Lookup, Raw, Ready, Wake};
use marline::reactor::limits::ListenOptions;
use marline::reactor::timer::Nanos;
use simulation::net::SimBackend;

struct Machine {
    backend: SimBackend,
    /// The reactor and its token, by the token that the network has.
    tokens: Vec<(usize, u64)>,
    /// The events that each reactor has not taken yet.
    events: Vec<Vec<Ready>>,
}

/// The backend of one of these reactors.
pub struct LoopBackend {
    machine: Rc<RefCell<Machine>>,
    number: usize,
}

impl LoopBackend {
    /// So many backends for the machine of `backend`.
    pub fn split(backend: SimBackend, count: usize) -> Vec<LoopBackend> {
        let machine = Rc::new(RefCell::new(Machine {
            backend,
            tokens: Vec::new(),
            events: vec![Vec::new(); count],
        }));
        let backend = |number| LoopBackend {
            machine: Rc::clone(&machine),
            number,
        };
        (0..count).map(backend).collect()
    }

    /// Whether the poll of another reactor has taken events of this one from the network.
    pub fn has_events(&self) -> bool {
        !self.machine.borrow().events[self.number].is_empty()
    }

    fn token(&self, own: u64) -> u64 {
        let tokens = &mut self.machine.borrow_mut().tokens;
        tokens.push((self.number, own));
        tokens.len() as u64 - 1
    }

    fn with<R>(&self, call: impl FnOnce(&mut SimBackend) -> R) -> R {
        call(&mut self.machine.borrow_mut().backend)
    }
}

impl Backend for LoopBackend {
    fn poll(&mut self, wait: Option<Duration>, ready: &mut Vec<Ready>) -> io::Result<()> {
        let (machine, mut all) = (&mut *self.machine.borrow_mut(), Vec::new());
        machine.backend.poll(wait, &mut all)?;
        for event in all {
            let (number, token) = machine.tokens[event.token as usize];
            machine.events[number].push(Ready { token, ..event });
        }
        ready.append(&mut machine.events[self.number]);
        Ok(())
    }

    fn now(&mut self) -> Nanos {
        self.with(Backend::now)
    }

    fn wall_ms(&mut self) -> u64 {
        self.with(Backend::wall_ms)
    }

    fn random(&mut self) -> u64 {
        self.with(Backend::random)
    }

    fn listen(&mut self, options: &ListenOptions, token: u64) -> io::Result<(Raw, SocketAddr)> {
        let token = self.token(token);
        self.with(|it| it.listen(options, token))
    }

    fn accept(&mut self, listener: Raw) -> Result<(Raw, SocketAddr), AcceptError> {
        self.with(|it| it.accept(listener))
    }

    fn shed(&mut self, listener: Raw) -> Result<(), AcceptError> {
        self.with(|it| it.shed(listener))
    }

    fn connect(&mut self, to: SocketAddr, token: u64) -> io::Result<Raw> {
        let token = self.token(token);
        self.with(|it| it.connect(to, token))
    }

    fn connect_result(&mut self, stream: Raw) -> io::Result<()> {
        self.with(|it| it.connect_result(stream))
    }

    fn register(&mut self, stream: Raw, token: u64) -> io::Result<()> {
        let token = self.token(token);
        self.with(|it| it.register(stream, token))
    }

    fn host(&self, stream: Raw) -> io::Result<SocketAddr> {
        self.with(|it| it.host(stream))
    }

    fn read(&mut self, stream: Raw, into: &mut [u8]) -> io::Result<usize> {
        self.with(|it| it.read(stream, into))
    }

    fn write(&mut self, stream: Raw, from: &[u8]) -> io::Result<usize> {
        self.with(|it| it.write(stream, from))
    }

    fn shutdown_write(&mut self, stream: Raw) {
        self.with(|it| it.shutdown_write(stream));
    }

    fn close(&mut self, socket: Raw, reset: bool) {
        self.with(|it| it.close(socket, reset));
    }

    fn spawn(&mut self, lane: Lane, job: Job) {
        self.with(|it| it.spawn(lane, job));
    }

    fn spawn_lookup(&mut self, job: Job) {
        self.with(|it| it.spawn_lookup(job));
    }

    fn lookup(&mut self, name: &str) -> Lookup {
        self.with(|it| it.lookup(name))
    }

    fn waker(&self) -> Wake {
        self.with(|it| it.waker())
    }
}
