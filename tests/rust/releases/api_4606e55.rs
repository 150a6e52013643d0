//! A program for the Rust API of release 4606e55. It must compile without changes.

#![allow(deprecated, reason = "the old names are the subject")]

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use marline::client::Client;
use marline::client::connection::{Idle, dial, is_pause, look};
use marline::client::error::Cause;
use marline::reactor::Reactor;
use marline::reactor::app::{App, Cx};
use marline::reactor::limits::{Limits, ListenOptions};
use marline::reactor::mio_backend::MioBackend;
use marline::reactor::policy::{Limit, Throttle, Timeout};
use marline::reactor::protocol::{Factory, Protocol};
use marline::reactor::sim::{DRIFT_MAX_PPM, Faults, SimBackend, SimNet};
use marline::reactor::stats::Holdings;
use marline::wire::decode::{DecodeError, Value};

use super::sandbox::{Sandbox, eventually};

struct Server;

impl App for Server {
    type Message = ();
}

struct Echo;

impl Protocol<Server> for Echo {
    fn data_received(&mut self, cx: &mut Cx<'_, Server>, data: &[u8]) {
        assert!(!cx.net.is_losing());
        cx.net.write(data);
        // This must not end a pause of the throttle.
        cx.net.resume_reading();
    }
}

impl Factory<Server> for Echo {
    fn build_protocol(
        &mut self,
        _: &mut Cx<'_, Server>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Server>>> {
        Some(Box::new(Echo))
    }

    fn refused(&mut self, _: SocketAddr) -> Option<&[u8]> {
        Some(b"full")
    }
}

struct Listening(Reactor<MioBackend, Server>, SocketAddr);

impl Listening {
    fn new(factory: impl Factory<Server> + 'static) -> Listening {
        let mut reactor = Reactor::new(MioBackend::new().unwrap(), Server, Limits::default());
        let options = ListenOptions::new(([127, 0, 0, 1], 0).into());
        let (_, address) = reactor.listen(&options, Box::new(factory)).unwrap();
        Listening(reactor, address)
    }

    fn connect(&self) -> TcpStream {
        dial(self.1, Duration::from_secs(60)).unwrap()
    }

    fn run_until(&mut self, condition: impl Fn(Holdings) -> bool) {
        eventually("the reactor", || {
            self.0.turn(Some(Duration::ZERO)).unwrap();
            condition(self.0.holdings())
        });
    }

    fn ping(&mut self, mut stream: &TcpStream) -> [u8; 4] {
        let mut reply = [0; 4];
        stream.write_all(b"ping").unwrap();
        self.run_until(|_| look(stream) == Idle::Input);
        stream.read_exact(&mut reply).unwrap();
        reply
    }
}

#[test]
fn a_limit_refuses_connections_until_one_is_closed() {
    for (total, per_ip, message, expected) in [(1, 9, "", b"full"), (9, 1, "busy", b"busy")] {
        let mut server = Listening::new(Limit::new(Echo, total, per_ip, message.as_bytes()));
        let first = server.connect();
        assert_eq!(&server.ping(&first), b"ping");
        assert_eq!(&server.ping(&server.connect()), expected);
        assert_eq!(look(&first), Idle::Quiet);
        drop(first);
        server.run_until(|Holdings { connections, .. }| connections == 0);
        assert_eq!(&server.ping(&server.connect()), b"ping");
    }
}

#[test]
fn a_timeout_closes_an_idle_connection() {
    let mut server = Listening::new(Timeout::new(Echo, Duration::from_millis(10)));
    let stream = server.connect();
    server.run_until(|_| look(&stream) == Idle::Gone);
}

#[test]
fn a_throttle_delays_input() {
    let (begun, mut server) = (Instant::now(), Listening::new(Throttle::new(Echo, 10, 0)));
    let stream = server.connect();
    assert_eq!([server.ping(&stream), server.ping(&stream)], [*b"ping"; 2]);
    assert!(begun.elapsed() >= Duration::from_millis(390));
}

#[test]
fn the_simulated_network_has_its_old_names() {
    let net = SimNet::new(1, Faults::calm());
    let _nodes: [SimBackend; 2] = [net.node(), net.node()];
    net.set_drift(1, DRIFT_MAX_PPM);
    net.cut(0, 1);
    net.mend(0, 1);
    net.pass(Duration::from_secs(1));
    assert_eq!((net.now(), net.when(0, 0)), (1_000_000_000, 1_000_000_000));
    net.crash(0);
    let _restarted = net.again(0);
    assert!(!net.calls(0));
}

#[test]
fn the_client_has_its_old_names() {
    let sandbox = Sandbox::of("4606e55");
    let node = sandbox.node("--data single");
    let builder = Client::builder()
        .nodes([&node.address])
        .reply_timeout(Duration::from_secs(60));
    let mut client = builder.connect().unwrap();
    assert_eq!(client.incr("saved:int").unwrap(), 43);
    assert!(is_pause(&ErrorKind::WouldBlock.into()));
    for (cause, text) in [
        (Cause::Late(Duration::from_secs(7)), "7 s"),
        (Cause::Said(b"ERR no".to_vec()), "ERR no"),
        (Cause::TooLong(9), "9 bytes"),
        (Cause::Unexpected(Value::Nil), "Nil"),
        (Cause::Unfit("blocks"), "blocks"),
        (Cause::Unreadable(DecodeError::TextTooLong), "reply"),
    ] {
        assert!(cause.to_string().contains(text), "{cause}");
    }
}
