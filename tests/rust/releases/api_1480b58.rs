//! A program for the Rust API of release 1480b58. It must compile without changes, so its matches have no wildcards.

use std::alloc::System;
use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use marline::client::Client;
use marline::client::error::{Cause, Error, ErrorClass, classify};
use marline::client::stream::{IdleState, Stream};
use marline::reactor::Reactor;
use marline::reactor::app::{App, Cx};
use marline::reactor::limits::{Limits, ListenOptions};
use marline::reactor::mio_backend::MioBackend;
use marline::reactor::protocol::{Factory, Protocol};
use marline::reactor::stats::ResourceUsage;
use marline::wire::decode::Value;

use super::sandbox::{Sandbox, eventually};

/// Unlike the rest, this did not compile with 1480b58, whose library declared an allocator.
#[global_allocator]
static ALLOCATOR: System = System;

const TIMEOUT: Duration = Duration::from_secs(60);

fn outcome(error: Error) -> (&'static str, Vec<u8>) {
    let text = |cause| match cause {
        Cause::ErrorReply(text) => text,
        Cause::NoNodes
        | Cause::Unsupported(_)
        | Cause::Connect(_)
        | Cause::Lost(_)
        | Cause::Timeout(_)
        | Cause::Protocol(_)
        | Cause::ReplyTooLong(_)
        | Cause::UnexpectedType(_) => Vec::new(),
    };
    match error {
        Error::NotApplied {
            node: _,
            cause,
            replies: _,
        } => ("not applied", text(cause)),
        Error::UnknownOutcome {
            node: _,
            cause,
            replies: _,
        } => ("unknown", text(cause)),
        Error::Rejected { node: _, text } => ("rejected", text),
    }
}

#[test]
fn the_client_reads_writes_and_classifies_errors() -> Result<(), Error> {
    let sandbox = Sandbox::of("1480b58");
    let node = sandbox.node("--data single");
    let builder = || {
        Client::builder()
            .nodes([&node.address])
            .connect_timeout(TIMEOUT)
            .reply_timeout(TIMEOUT)
    };
    let mut client = builder().retries(1).reply_bytes_max(1 << 20).connect()?;
    client.ping()?;
    client.set("a", "1")?;
    client.mset(&[("b", "text")])?;
    assert_eq!(client.node(), node.address);
    assert_eq!(client.mget(&["a", "c"])?, [client.get("a")?, None]);
    assert!(client.expire("a", 60 * TIMEOUT)?);
    assert_eq!(
        client.pipeline().add(&["INCR", "a"]).run()?,
        [Value::Int(2)]
    );
    assert_eq!(
        client.transaction().add(&["INCR", "a"]).run()?,
        [Value::Int(3)]
    );
    assert_eq!(client.call(&["GET", "b"])?.text(), Some("text"));
    assert_eq!((client.del(&["a"])?, client.exists(&["a"])?), (1, 0));
    assert_eq!(outcome(client.incr("b").unwrap_err()).0, "rejected");
    let mut reader = builder().login(Some("app"), b"golden").connect()?;
    let (kind, text) = outcome(reader.incr("a").unwrap_err());
    assert_eq!(
        (kind, classify(&text)),
        ("not applied", ErrorClass::NotApplied)
    );
    assert!(Client::connect(&[]).is_err());
    let encrypted = marline::tls::read_client(Some(&sandbox.path("absent")));
    assert!(encrypted.map(|config| builder().tls(config)).is_err());
    Ok(())
}

struct Server;

impl App for Server {
    type Message = ();
}

struct Shout;

impl Protocol<Server> for Shout {
    fn data_received(&mut self, cx: &mut Cx<'_, Server>, data: &[u8]) {
        assert!(!cx.net.is_disconnecting());
        let (id, data) = (cx.net.id(), data.to_vec());
        cx.net.defer_to_thread(
            move || data.to_ascii_uppercase(),
            move |cx, text| {
                cx.net.call_later(Duration::ZERO, move |cx| {
                    cx.net.write_to(id, &text);
                });
            },
        );
    }
}

impl Factory<Server> for Shout {
    fn build_protocol(
        &mut self,
        _: &mut Cx<'_, Server>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Server>>> {
        Some(Box::new(Shout))
    }

    fn refusal_message(&mut self, _: SocketAddr) -> Option<&[u8]> {
        Some(b"full")
    }
}

#[test]
fn the_reactor_serves_and_refuses_connections() -> std::io::Result<()> {
    let limits = Limits {
        connections_max: 1,
        ..Limits::default()
    };
    let mut reactor = Reactor::new(MioBackend::new()?, Server, limits);
    assert_eq!(reactor.resource_usage(), ResourceUsage::default());
    let (_, address) = reactor.listen(
        &ListenOptions::new(([127, 0, 0, 1], 0).into()),
        Box::new(Shout),
    )?;
    let mut streams = [
        Stream::connect(address, TIMEOUT)?,
        Stream::connect(address, TIMEOUT)?,
    ];
    for (stream, expected) in streams.iter_mut().zip([b"PING", b"full"]) {
        stream.write_all(b"ping")?;
        eventually("a reply", || {
            reactor.turn(Some(Duration::ZERO)).unwrap();
            stream.probe() == IdleState::HasInput
        });
        let mut reply = [0; 4];
        stream.receive(&mut reply).unwrap();
        assert_eq!(&reply, expected);
    }
    Ok(())
}
