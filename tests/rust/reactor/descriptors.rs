//! A server that runs out of file descriptors, on the kernel. The test starts itself again under `ulimit -n`.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

use std::env;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use marline_net::reactor::Reactor;
use marline_net::reactor::app::{App, Cx};
use marline_net::reactor::limits::{Limits, ListenOptions};
use marline_net::reactor::mio_backend::MioBackend;
use marline_net::reactor::protocol::{Factory, Protocol};

struct Server;
impl App for Server {
    type Message = ();
}

struct Echo;
impl Protocol<Server> for Echo {
    fn data_received(&mut self, cx: &mut Cx<'_, Server>, data: &[u8]) {
        let stats = *cx.net.stats();
        if data == b"stats" {
            cx.net
                .write(format!("{} {}", stats.turns, stats.refused).as_bytes());
        } else {
            cx.net.write(data);
        }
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

/// Environment variable that marks the server process.
const SERVER: &str = "REACTOR_DESCRIPTORS_SERVER";

fn query(mut stream: &TcpStream, request: &[u8]) -> Option<String> {
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .ok()?;
    stream.write_all(request).ok()?;
    let mut reply = [0; 64];
    match stream.read(&mut reply) {
        Ok(n) if n > 0 => Some(String::from_utf8_lossy(&reply[..n]).into_owned()),
        _ => None,
    }
}

/// Runs the server, under the limit set by the test process.
fn run_server() {
    let mut reactor = Reactor::new(MioBackend::new().unwrap(), Server, Limits::default());
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let (_, addr) = reactor
        .listen(&ListenOptions::new(any), Box::new(Echo))
        .unwrap();
    println!("port={};", addr.port());
    reactor.run().unwrap();
}

#[test]
fn a_port_without_descriptors_refuses_connections_and_recovers() {
    if env::var(SERVER).is_ok() {
        return run_server();
    }
    let name = "reactor::descriptors::a_port_without_descriptors_refuses_connections_and_recovers";
    let mut server = Command::new("sh")
        .args(["-c", "ulimit -n 24; exec \"$0\" --exact \"$1\" --nocapture"])
        .arg(env::current_exe().unwrap())
        .arg(name)
        .env(SERVER, "1")
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = server.stdout.take().unwrap();
    let (mut output, mut byte) = (String::new(), [0]);
    while !output.contains(';') {
        assert_eq!(
            stdout.read(&mut byte).unwrap(),
            1,
            "the server ended: {output}"
        );
        output.push(byte[0] as char);
    }
    let port: u16 = output
        .split_once("port=")
        .unwrap()
        .1
        .trim_end_matches(';')
        .parse()
        .unwrap();
    let connect = || TcpStream::connect(("127.0.0.1", port)).unwrap();

    let streams: Vec<TcpStream> = (0..40).map(|_| connect()).collect();
    let served: Vec<bool> = streams
        .iter()
        .map(|stream| query(stream, b"ping").as_deref() == Some("ping"))
        .collect();
    let count = served.iter().filter(|served| **served).count();
    assert!(
        (8..24).contains(&count),
        "{count} served with 24 descriptors"
    );
    let stats = || {
        let reply = query(&streams[0], b"stats").unwrap();
        let (turns, refused) = reply.split_once(' ').unwrap();
        (
            turns.parse::<u64>().unwrap(),
            refused.parse::<usize>().unwrap(),
        )
    };
    let (turns, refused) = stats();
    assert_eq!(refused, 40 - count, "connections were left waiting");
    thread::sleep(Duration::from_millis(300));
    let (later, _) = stats();
    assert!(
        later - turns < 20,
        "{} turns in 300 ms without events",
        later - turns
    );

    drop(streams);
    let is_accepting = (0..3_000).any(|_| {
        thread::sleep(Duration::from_millis(20));
        query(&connect(), b"back").as_deref() == Some("back")
    });
    server.kill().unwrap();
    server.wait().unwrap();
    assert!(
        is_accepting,
        "no connection was accepted after descriptors were freed"
    );
}
