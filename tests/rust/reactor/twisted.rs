//! The reactor without the key-value server: Twisted's two classic examples, an echo and a chat server, over real
//! sockets.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread::{self, JoinHandle};

use marline_net::reactor::Reactor;
use marline_net::reactor::app::{App, Cx};
use marline_net::reactor::id::ConnId;
use marline_net::reactor::limits::{Limits, ListenOptions};
use marline_net::reactor::line::{Flow, LineHandler, LineReceiver};
use marline_net::reactor::mio_backend::MioBackend;
use marline_net::reactor::protocol::{Factory, Protocol, Reason};
use marline_net::reactor::remote::Remote;

/// Sends its input back.
mod echo {
    use super::*;

    pub(super) struct Server;
    impl App for Server {
        type Message = ();
    }

    pub(super) struct Echo;
    impl Protocol<Server> for Echo {
        fn data_received(&mut self, cx: &mut Cx<'_, Server>, data: &[u8]) {
            cx.net.write(data);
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
    }
}

/// The first line of a client is its name; each later line is sent to all clients.
mod chat {
    use super::*;
    #[derive(Default)]
    pub(super) struct Room(BTreeMap<ConnId, String>);
    impl App for Room {
        type Message = ();
    }
    fn broadcast(cx: &mut Cx<'_, Room>, text: &str) {
        for id in cx.app.0.keys() {
            cx.net.write_to(*id, text.as_bytes());
        }
    }
    pub(super) struct Chatter;
    impl LineHandler<Room> for Chatter {
        fn line_received(&mut self, cx: &mut Cx<'_, Room>, line: &[u8]) -> Flow {
            let line = String::from_utf8_lossy(line).into_owned();
            let name = cx.app.0.get(&cx.net.id());
            let text = name.map_or(format!("{line} joined\n"), |name| {
                format!("<{name}> {line}\n")
            });
            broadcast(cx, &text);
            cx.app.0.entry(cx.net.id()).or_insert(line);
            Flow::Continue
        }
        fn connection_lost(&mut self, cx: &mut Cx<'_, Room>, _: &Reason) {
            let name = cx.app.0.remove(&cx.net.id()).unwrap_or_default();
            broadcast(cx, &format!("{name} left\n"));
        }
    }
    impl Factory<Room> for Chatter {
        fn build_protocol(
            &mut self,
            _: &mut Cx<'_, Room>,
            _: SocketAddr,
        ) -> Option<Box<dyn Protocol<Room>>> {
            Some(Box::new(LineReceiver::new(Chatter)))
        }
    }
}

/// Runs a server on its own thread.
#[expect(
    clippy::disallowed_methods,
    reason = "the server of a test needs its own thread"
)]
fn serve<A: App>(
    app: impl FnOnce() -> A + Send + 'static,
    factory: impl FnOnce() -> Box<dyn Factory<A>> + Send + 'static,
) -> (SocketAddr, Remote<A>, JoinHandle<()>) {
    let (sender, receiver) = std::sync::mpsc::channel();
    let server = thread::spawn(move || {
        let mut reactor = Reactor::new(
            MioBackend::new().expect("a backend"),
            app(),
            Limits::default(),
        );
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let (_, addr) = reactor
            .listen(&ListenOptions::new(any), factory())
            .expect("to listen");
        sender.send((addr, reactor.remote())).expect("to send");
        reactor.run().expect("to run");
    });
    let (addr, remote) = receiver.recv().expect("an address");
    (addr, remote, server)
}

#[test]
fn an_echo_server_returns_its_input() {
    let (addr, remote, server) = serve(|| echo::Server, || Box::new(echo::Echo));
    let mut stream = TcpStream::connect(addr).expect("to connect");
    let sent: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 253) as u8).collect();
    let mut reader = stream.try_clone().expect("a second handle");
    let (mut back, all) = (vec![0; sent.len()], sent.clone());
    #[expect(clippy::disallowed_methods, reason = "writes while the test reads")]
    let writer = thread::spawn(move || {
        stream.write_all(&all).expect("to write");
        stream.shutdown(Shutdown::Write).expect("to shut down");
    });
    reader.read_exact(&mut back).expect("to read");
    assert!(back == sent);
    assert_eq!(reader.read(&mut back).expect("the end"), 0);
    writer.join().expect("the writer");
    remote.call(|cx| cx.net.stop());
    server.join().expect("the server");
}

#[test]
fn a_chat_server_sends_lines_to_all_clients() {
    let (addr, remote, server) = serve(chat::Room::default, || Box::new(chat::Chatter));
    let join = |name: &str| {
        let mut stream = TcpStream::connect(addr).expect("to connect");
        writeln!(stream, "{name}").expect("to write");
        BufReader::new(stream)
    };
    let read_line_from = |client: &mut BufReader<TcpStream>| {
        let mut line = String::new();
        client.read_line(&mut line).expect("a line");
        line
    };
    let mut ann = join("ann");
    writeln!(ann.get_mut(), "hello?").expect("to write");
    assert_eq!(read_line_from(&mut ann), "<ann> hello?\n");
    let mut bob = join("bob");
    assert_eq!(read_line_from(&mut ann), "bob joined\n");
    write!(bob.get_mut(), "hello\r\nbye\n").expect("to write");
    for client in [&mut ann, &mut bob] {
        assert_eq!(
            (read_line_from(client), read_line_from(client)),
            ("<bob> hello\n".into(), "<bob> bye\n".into())
        );
    }
    drop(bob);
    assert_eq!(read_line_from(&mut ann), "bob left\n");
    remote.call(|cx| cx.net.stop());
    assert_eq!(read_line_from(&mut ann), "", "the stream was not closed");
    drop(ann);
    server.join().expect("the server");
}
