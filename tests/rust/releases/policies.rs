//! The policies of the reactor, as programs of the last release use them.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use marline::client::stream::{IdleState, Stream};
use marline::reactor::Reactor;
use marline::reactor::app::{App, Cx};
use marline::reactor::limits::{Limits, ListenOptions};
use marline::reactor::mio_backend::MioBackend;
use marline::reactor::policy::{Limit, Throttle, Timeout};
use marline::reactor::protocol::{Factory, Protocol};
use marline::reactor::stats::ResourceUsage;

use super::sandbox::eventually;

struct Server;

impl App for Server {
    type Message = ();
}

struct Echo;

impl Protocol<Server> for Echo {
    fn data_received(&mut self, cx: &mut Cx<'_, Server>, data: &[u8]) {
        assert!(!cx.net.is_disconnecting());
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

    fn refusal_message(&mut self, _: SocketAddr) -> Option<&[u8]> {
        Some(b"full")
    }
}

fn state_of(stream: &TcpStream) -> IdleState {
    Stream::from(stream.try_clone().unwrap()).probe()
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
        TcpStream::connect(self.1).unwrap()
    }

    fn run_until(&mut self, condition: impl Fn(ResourceUsage) -> bool) {
        eventually("the reactor", || {
            self.0.turn(Some(Duration::ZERO)).unwrap();
            condition(self.0.resource_usage())
        });
    }

    fn ping(&mut self, mut stream: &TcpStream) -> [u8; 4] {
        let mut reply = [0; 4];
        stream.write_all(b"ping").unwrap();
        self.run_until(|_| state_of(stream) == IdleState::HasInput);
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
        assert_eq!(state_of(&first), IdleState::Idle);
        drop(first);
        server.run_until(|ResourceUsage { connections, .. }| connections == 0);
        assert_eq!(&server.ping(&server.connect()), b"ping");
    }
}

#[test]
fn a_timeout_closes_an_idle_connection() {
    let mut server = Listening::new(Timeout::new(Echo, Duration::from_millis(10)));
    let stream = server.connect();
    server.run_until(|_| state_of(&stream) == IdleState::Closed);
}

#[test]
fn a_throttle_delays_input() {
    let (begun, mut server) = (Instant::now(), Listening::new(Throttle::new(Echo, 10, 0)));
    let stream = server.connect();
    assert_eq!([server.ping(&stream), server.ping(&stream)], [*b"ping"; 2]);
    assert!(begun.elapsed() >= Duration::from_millis(390));
}
