//! Compiles and runs the server of docs/servers.md.

#![expect(dead_code, reason = "the page's `main` listens on a fixed port")]

// The code of the page.
use std::io;
use std::net::SocketAddr;

use marline::reactor::Reactor;
use marline::reactor::app::{App, Cx};
use marline::reactor::id::ConnId;
use marline::reactor::limits::{Limits, ListenOptions};
use marline::reactor::mio_backend::MioBackend;
use marline::reactor::protocol::{Factory, Protocol, Reason};

/// The state that all connections share.
#[derive(Default)]
struct Chat {
    members: Vec<ConnId>,
}

impl App for Chat {
    type Message = ();
}

struct Member;

impl Protocol<Chat> for Member {
    fn connection_made(&mut self, cx: &mut Cx<'_, Chat>) {
        cx.app.members.push(cx.net.id());
        let greeting = format!("{} online\n", cx.app.members.len());
        cx.net.write(greeting.as_bytes());
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Chat>, data: &[u8]) {
        for &member in &cx.app.members {
            if member != cx.net.id() {
                cx.net.write_to(member, data);
            }
        }
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, Chat>, _: &Reason) {
        cx.app.members.retain(|&member| member != cx.net.id());
    }
}

struct MemberFactory;

impl Factory<Chat> for MemberFactory {
    fn build_protocol(
        &mut self,
        _: &mut Cx<'_, Chat>,
        _peer: SocketAddr,
    ) -> Option<Box<dyn Protocol<Chat>>> {
        Some(Box::new(Member))
    }
}

fn listen(port: u16) -> io::Result<(Reactor<MioBackend, Chat>, SocketAddr)> {
    let mut reactor = Reactor::new(MioBackend::new()?, Chat::default(), Limits::default());
    let options = ListenOptions::new(([127, 0, 0, 1], port).into());
    let (_, address) = reactor.listen(&options, Box::new(MemberFactory))?;
    Ok((reactor, address))
}

fn main() -> io::Result<()> {
    let (mut reactor, address) = listen(7007)?;
    println!("listening on {address}");
    reactor.run()
}
// Its end.

#[test]
fn the_page_has_the_compiled_code() {
    let source = include_str!("chat.rs");
    let (_, rest) = source.split_once("// The code of the page.\n").unwrap();
    let (code, _) = rest.split_once("// Its end.\n").unwrap();
    let block = format!("```rust\n{code}```");
    assert!(
        super::document("docs/servers.md").contains(&block),
        "the code of docs/servers.md differs from tests/rust/manual/chat.rs"
    );
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the clients of a test run outside of any reactor"
)]
fn members_receive_what_the_others_send() {
    use std::io::{Read, Write};
    use std::net::{Shutdown, TcpStream};
    use std::time::Duration;

    fn receives(stream: &mut TcpStream, text: &str) {
        let mut received = vec![0; text.len()];
        stream.read_exact(&mut received).unwrap();
        assert_eq!(String::from_utf8_lossy(&received), text);
    }

    let (sender, receiver) = std::sync::mpsc::channel();
    let server = std::thread::spawn(move || {
        let (mut reactor, address) = listen(0).unwrap();
        sender.send((address, reactor.remote())).unwrap();
        reactor.run().unwrap();
    });
    let (address, remote) = receiver.recv().unwrap();
    let join = || {
        let stream = TcpStream::connect(address).unwrap();
        let timeout = Some(Duration::from_secs(60));
        stream.set_read_timeout(timeout).unwrap();
        stream
    };

    let mut first = join();
    receives(&mut first, "1 online\n");
    let mut second = join();
    receives(&mut second, "2 online\n");
    first.write_all(b"hello\n").unwrap();
    receives(&mut second, "hello\n");
    second.write_all(b"bye\n").unwrap();
    receives(&mut first, "bye\n");

    second.shutdown(Shutdown::Write).unwrap();
    assert_eq!(second.read(&mut [0]).unwrap(), 0, "a sender gets no copy");
    receives(&mut join(), "2 online\n");

    remote.call(|cx| cx.net.stop());
    drop(first);
    server.join().unwrap();
}
