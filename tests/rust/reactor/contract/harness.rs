//! Two connected reactors, on the kernel or in the simulator, and protocols that check the order of their callbacks.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use marline_net::reactor::Reactor;
use marline_net::reactor::app::{App, Cx};
use marline_net::reactor::backend::Backend;
use marline_net::reactor::id::ConnId;
use marline_net::reactor::limits::{Limits, ListenOptions};
use marline_net::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use marline_net::reactor::timer::Nanos;
use marline_net::reactor::transport::TlsConfig;
use simulation::net::{Faults, SimBackend, SimNet};

use super::stepped::{Clock, SteppedBackend};

/// Records events for the tests.
#[derive(Default)]
pub struct Log {
    pub lines: Vec<String>,
    pub data: Vec<u8>,
    pub conns: Vec<ConnId>,
    pub lost: Vec<(ConnId, Reason)>,
    pub failed: Vec<(Reason, u32)>,
    pub commits: u64,
    pub retry: Option<Duration>,
    /// Runs in the next commit.
    pub at_commit: Option<Act>,
    /// Maximum number of bytes received between two commits.
    pub turn_bytes_max: usize,
    committed_bytes: usize,
    depth: u32,
}

impl Log {
    /// How often `line` was logged.
    pub fn count(&self, line: &str) -> usize {
        self.lines.iter().filter(|logged| *logged == line).count()
    }
}

impl App for Log {
    type Message = String;

    fn commit(cx: &mut Cx<'_, Self>) {
        assert_eq!(cx.net.id(), ConnId::NONE);
        cx.app.commits += 1;
        cx.app.turn_bytes_max = cx
            .app
            .turn_bytes_max
            .max(cx.app.data.len() - cx.app.committed_bytes);
        cx.app.committed_bytes = cx.app.data.len();
        if let Some(act) = cx.app.at_commit.take() {
            act(cx);
        }
    }
}

pub type Act = Rc<dyn Fn(&mut Cx<'_, Log>)>;
pub type DataAct = Rc<dyn Fn(&mut Cx<'_, Log>, &[u8])>;

/// Actions of a probe in its callbacks, in addition to logging.
#[derive(Clone, Default)]
pub struct Acts {
    pub made: Option<Act>,
    pub data: Option<DataAct>,
    pub eof: Option<Act>,
    pub pause: Option<Act>,
    pub resume: Option<Act>,
    pub timed_out: Option<Act>,
    pub lost: Option<Act>,
}

impl Acts {
    pub fn made(mut self, act: impl Fn(&mut Cx<'_, Log>) + 'static) -> Self {
        self.made = Some(Rc::new(act));
        self
    }
    pub fn data(mut self, act: impl Fn(&mut Cx<'_, Log>, &[u8]) + 'static) -> Self {
        self.data = Some(Rc::new(act));
        self
    }
    pub fn eof(mut self, act: impl Fn(&mut Cx<'_, Log>) + 'static) -> Self {
        self.eof = Some(Rc::new(act));
        self
    }
    pub fn pause(mut self, act: impl Fn(&mut Cx<'_, Log>) + 'static) -> Self {
        self.pause = Some(Rc::new(act));
        self
    }
    pub fn resume(mut self, act: impl Fn(&mut Cx<'_, Log>) + 'static) -> Self {
        self.resume = Some(Rc::new(act));
        self
    }
    pub fn timed_out(mut self, act: impl Fn(&mut Cx<'_, Log>) + 'static) -> Self {
        self.timed_out = Some(Rc::new(act));
        self
    }
    pub fn lost(mut self, act: impl Fn(&mut Cx<'_, Log>) + 'static) -> Self {
        self.lost = Some(Rc::new(act));
        self
    }
}

/// Runs a nested turn within the callback of a probe.
pub fn run_nested_turn(cx: &mut Cx<'_, Log>, is_served: impl Fn(&Log, ConnId) -> bool) {
    let depth = std::mem::take(&mut cx.app.depth);
    cx.net.run_nested_turn(cx.app, is_served).expect("a poll");
    cx.app.depth = depth;
}

/// Sends its input back.
pub fn echo() -> Acts {
    Acts::default().data(|cx, data| cx.net.write(data))
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum State {
    New,
    Open,
    Closed,
}

/// A protocol that asserts the order of its callbacks.
pub struct Probe {
    acts: Acts,
    state: State,
    me: ConnId,
    paused: bool,
}

impl Probe {
    fn enter(&mut self, cx: &mut Cx<'_, Log>, name: &str, wanted: State) {
        assert_eq!(self.state, wanted, "{name} out of order");
        assert_eq!(cx.app.depth, 0, "{name} inside another callback");
        assert!(
            wanted == State::New || cx.net.id() == self.me,
            "{name} for another connection"
        );
        assert!(
            name == "lost" || !cx.net.is_disconnecting(),
            "{name} after the connection was lost"
        );
        cx.app.depth = 1;
        if name != "data" {
            cx.app.lines.push(name.to_owned());
        }
    }

    fn act(cx: &mut Cx<'_, Log>, act: Option<&Act>) {
        if let Some(act) = act {
            act(cx);
        }
        cx.app.depth = 0;
    }
}

impl Protocol<Log> for Probe {
    fn connection_made(&mut self, cx: &mut Cx<'_, Log>) {
        self.enter(cx, "made", State::New);
        self.state = State::Open;
        self.me = cx.net.id();
        cx.app.conns.push(self.me);
        cx.net.use_io_thread(2);
        Self::act(cx, self.acts.made.as_ref());
    }
    fn data_received(&mut self, cx: &mut Cx<'_, Log>, data: &[u8]) {
        self.enter(cx, "data", State::Open);
        assert!(!data.is_empty());
        cx.app.data.extend_from_slice(data);
        if let Some(act) = &self.acts.data {
            act(cx, data);
        }
        cx.app.depth = 0;
    }
    fn read_closed(&mut self, cx: &mut Cx<'_, Log>) {
        self.enter(cx, "eof", State::Open);
        match &self.acts.eof {
            Some(act) => act(cx),
            None => cx.net.lose_connection(),
        }
        cx.app.depth = 0;
    }
    fn pause_producing(&mut self, cx: &mut Cx<'_, Log>) {
        self.enter(cx, "pause", State::Open);
        assert!(!std::mem::replace(&mut self.paused, true), "paused twice");
        Self::act(cx, self.acts.pause.as_ref());
    }
    fn resume_producing(&mut self, cx: &mut Cx<'_, Log>) {
        self.enter(cx, "resume", State::Open);
        assert!(
            std::mem::replace(&mut self.paused, false),
            "resumed without a pause"
        );
        Self::act(cx, self.acts.resume.as_ref());
    }
    fn timed_out(&mut self, cx: &mut Cx<'_, Log>) {
        self.enter(cx, "timed_out", State::Open);
        match &self.acts.timed_out {
            Some(act) => act(cx),
            None => cx.net.abort_connection(),
        }
        cx.app.depth = 0;
    }
    fn message(&mut self, cx: &mut Cx<'_, Log>, message: String) {
        self.enter(cx, "message", State::Open);
        cx.app.lines.push(message);
        cx.app.depth = 0;
    }
    fn connection_lost(&mut self, cx: &mut Cx<'_, Log>, reason: &Reason) {
        self.enter(cx, "lost", State::Open);
        self.state = State::Closed;
        cx.app.lost.push((self.me, *reason));
        Self::act(cx, self.acts.lost.as_ref());
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            assert_ne!(self.state, State::Open, "dropped without connection_lost");
        }
    }
}

/// A factory of probes.
pub struct Probes {
    pub acts: Acts,
    pub refuse: Option<&'static [u8]>,
    pub built: Rc<Cell<u32>>,
}

impl Probes {
    pub fn boxed(acts: Acts) -> Box<Self> {
        Box::new(Probes {
            acts,
            refuse: None,
            built: Rc::default(),
        })
    }
}

impl Factory<Log> for Probes {
    fn build_protocol(
        &mut self,
        _: &mut Cx<'_, Log>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Log>>> {
        self.built.set(self.built.get() + 1);
        Some(Box::new(Probe {
            acts: self.acts.clone(),
            state: State::New,
            me: ConnId::NONE,
            paused: false,
        }))
    }
    fn start_factory(&mut self, cx: &mut Cx<'_, Log>) {
        cx.app.lines.push("start".into());
    }
    fn stop_factory(&mut self, cx: &mut Cx<'_, Log>) {
        cx.app.lines.push("stop".into());
    }
    fn refusal_message(&mut self, _: SocketAddr) -> Option<&[u8]> {
        self.refuse
    }
}

impl ClientFactory<Log> for Probes {
    fn connection_failed(&mut self, app: &mut Log, reason: &Reason, tries: u32) -> Retry {
        app.failed.push((*reason, tries));
        app.retry.map_or(Retry::Stop, Retry::After)
    }
    fn client_connection_lost(&mut self, app: &mut Log, _: &Reason, _: Duration) -> Retry {
        app.lines.push("client lost".into());
        Retry::Stop
    }
}

/// The environment of a scenario.
pub trait Env: Sized {
    type B: Backend;
    fn new() -> Self;
    fn backend(&self) -> Self::B;
    /// Advances the time, at most to `wake`. Returns false if nothing is scheduled.
    fn round(&self, wake: Option<Nanos>) -> bool;
    /// Lets time pass without running a turn.
    fn sleep(&self, time: Duration);
    /// Maximum wait of a turn.
    fn turn_wait_max(&self) -> Option<Duration>;
    /// Makes `name` resolve to `addr`, if it does not already.
    fn set_name(&self, _name: &str, _addr: SocketAddr) {}
    /// Encrypts the connections.
    fn tls() -> Option<TlsConfig> {
        None
    }
    /// Segments and windows are small: scenarios should send less data.
    const ROUGH: bool;
}

/// The kernel's network, with a clock that leaves out the pauses of a busy machine.
pub struct Kernel<const HAS_IO_THREADS: bool = false>(Rc<Clock>);

impl<const HAS_IO_THREADS: bool> Env for Kernel<HAS_IO_THREADS> {
    type B = SteppedBackend;
    fn new() -> Self {
        Kernel(Rc::new(Clock::new()))
    }
    fn backend(&self) -> SteppedBackend {
        SteppedBackend::new(Rc::clone(&self.0), HAS_IO_THREADS)
    }
    fn round(&self, _: Option<Nanos>) -> bool {
        self.0.step(Duration::from_millis(1));
        true
    }
    #[expect(clippy::disallowed_methods, reason = "lets real time pass")]
    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
        self.0.step(time);
    }
    fn turn_wait_max(&self) -> Option<Duration> {
        Some(Duration::from_micros(500))
    }
    const ROUGH: bool = false;
}

/// The simulator, without or with random faults.
pub struct Sim<const IS_ROUGH: bool>(SimNet);

impl<const IS_ROUGH: bool> Env for Sim<IS_ROUGH> {
    type B = SimBackend;
    fn new() -> Self {
        Sim(SimNet::new(
            7,
            if IS_ROUGH {
                Faults::rough()
            } else {
                Faults::calm()
            },
        ))
    }
    fn backend(&self) -> SimBackend {
        self.0.node()
    }
    fn round(&self, wake: Option<Nanos>) -> bool {
        self.0.advance(wake)
    }
    fn sleep(&self, time: Duration) {
        self.0.run_for(time);
    }
    fn turn_wait_max(&self) -> Option<Duration> {
        None
    }
    fn set_name(&self, name: &str, addr: SocketAddr) {
        self.0.set_name(name, &[addr]);
    }
    const ROUGH: bool = IS_ROUGH;
}

/// Another environment, with encrypted connections.
pub struct Encrypted<E>(E);

impl<E: Env> Env for Encrypted<E> {
    type B = E::B;
    fn new() -> Self {
        Encrypted(E::new())
    }
    fn backend(&self) -> Self::B {
        self.0.backend()
    }
    fn round(&self, wake: Option<Nanos>) -> bool {
        self.0.round(wake)
    }
    fn sleep(&self, time: Duration) {
        self.0.sleep(time);
    }
    fn turn_wait_max(&self) -> Option<Duration> {
        self.0.turn_wait_max()
    }
    fn set_name(&self, name: &str, addr: SocketAddr) {
        self.0.set_name(name, addr);
    }
    fn tls() -> Option<TlsConfig> {
        Some(simulation::tls::config(1))
    }
    const ROUGH: bool = E::ROUGH;
}

pub type Calm = Sim<false>;
pub type Rough = Sim<true>;
pub type Threaded = Kernel<true>;
pub type EncryptedThreaded = Encrypted<Threaded>;
pub type EncryptedKernel = Encrypted<Kernel>;
pub type EncryptedRough = Encrypted<Rough>;

/// A server and a client.
pub struct Pair<E: Env> {
    pub env: E,
    pub server: Reactor<E::B, Log>,
    pub client: Reactor<E::B, Log>,
    /// The server has completed a stop.
    pub stopped: bool,
}

pub const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// Timeout of a scenario, in the time of its environment.
const TIMEOUT: Duration = Duration::from_secs(20);

impl<E: Env> Pair<E> {
    pub fn new() -> Self {
        Pair::with_limits(Limits::default())
    }

    pub fn with_limits(limits: Limits) -> Self {
        let env = E::new();
        let mut server = Reactor::new(env.backend(), Log::default(), limits);
        let mut client = Reactor::new(env.backend(), Log::default(), Limits::default());
        server.with(|cx| cx.net.set_tls(E::tls()));
        client.with(|cx| cx.net.set_tls(E::tls()));
        Pair {
            env,
            server,
            client,
            stopped: false,
        }
    }

    pub fn listen(&mut self, acts: Acts) -> SocketAddr {
        self.server
            .listen(&ListenOptions::new(ANY), Probes::boxed(acts))
            .expect("to listen")
            .1
    }

    pub fn connect(&mut self, addr: SocketAddr, acts: Acts) {
        self.client
            .with(|cx| cx.net.connect(addr, Probes::boxed(acts)));
    }

    /// Advances the time to the next event and runs a turn of each reactor. Returns false if nothing is scheduled.
    pub fn round(&mut self) -> bool {
        let wakes = [self.server.next_wake(), self.client.next_wake()];
        let more = self.env.round(wakes.into_iter().flatten().min());
        let wait = self.env.turn_wait_max();
        self.stopped |= !self.server.turn(wait).expect("a turn");
        self.client.turn(wait).expect("a turn");
        more
    }

    pub fn now(&mut self) -> Nanos {
        self.server.backend_mut().now()
    }

    /// Runs until `done`.
    pub fn run_until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let end = self.now() + TIMEOUT.as_nanos() as u64;
        while !done(self) {
            let more = self.round();
            let more = more || done(self);
            let (server, client) = (&self.server.app().lines, &self.client.app().lines);
            assert!(
                more,
                "nothing is scheduled before {what}: server {server:?}, client {client:?}"
            );
            assert!(self.now() < end, "timeout before {what}");
        }
    }

    /// Runs turns of the client only.
    pub fn run_client_only(&mut self) {
        for _ in 0..20 {
            self.client.turn(Some(Duration::ZERO)).expect("a turn");
            self.env.sleep(Duration::from_millis(5));
        }
    }

    /// Runs for `time`.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now() + time.as_nanos() as u64;
        self.server.with(|cx| cx.net.call_later(time, |_| ()));
        while self.now() < end && self.round() {}
    }

    /// Runs until all connections are closed, and checks that each was reported as lost once.
    pub fn run_until_empty(&mut self) {
        self.run_until("all connections are closed", |pair| {
            pair.server.with(|cx| cx.net.connections())
                + pair.client.with(|cx| cx.net.connections())
                == 0
        });
        for app in [self.server.app(), self.client.app()] {
            assert_eq!(
                app.conns.len(),
                app.lost.len(),
                "each made connection is lost exactly once"
            );
            let mut lost: Vec<ConnId> = app.lost.iter().map(|lost| lost.0).collect();
            lost.sort_unstable();
            lost.dedup();
            assert_eq!(lost.len(), app.lost.len(), "no connection is lost twice");
        }
    }

    /// Runs until the client was connected and all connections are closed.
    pub fn run_until_closed(&mut self) {
        self.run_until("the client is connected", |pair| {
            !pair.client.app().conns.is_empty()
        });
        self.run_until_empty();
    }

    /// Closes all connections of the client.
    pub fn close_clients(&mut self) {
        self.client.with(|cx| {
            for id in cx.app.conns.clone() {
                cx.net.lose(id);
            }
        });
    }

    /// Aborts all connections of the client.
    pub fn abort_clients(&mut self) {
        self.client.with(|cx| {
            for id in cx.app.conns.clone() {
                cx.net.abort(id);
            }
        });
    }

    pub fn server_reason(&self) -> Option<Reason> {
        self.server.app().lost.last().map(|lost| lost.1)
    }

    pub fn client_reason(&self) -> Option<Reason> {
        self.client.app().lost.last().map(|lost| lost.1)
    }
}

/// Test data in which a changed order is detected.
pub fn pattern(len: usize) -> Vec<u8> {
    (0..len)
        .map(|at| (at % 251) as u8 ^ (at / 251) as u8)
        .collect()
}

/// The amount of data for this environment.
pub fn amount<E: Env>(bytes: usize) -> usize {
    if E::ROUGH { bytes / 100 } else { bytes }
}
