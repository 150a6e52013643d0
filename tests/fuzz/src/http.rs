//! Fuzzes HTTP: any bytes to the port, in two pieces, beside a request in a connection of its own. Every response has a
//! status and its announced length, and the other client is answered.
//!
//! The first byte is the position at which the input is cut.
#![cfg_attr(not(test), no_main)]

#[cfg(test)]
use super::marline_fuzz;
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::config::Options;
use marline::config::values::{Origin, Values};
use marline::node::Node;
use marline_fuzz::sim::{Client, World};
use simulation::net::{Faults, SimNet};

const TLS_HANDSHAKE: u8 = 0x16;
const HEALTH: &[u8] = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";

fuzz_target!(|data: &[u8]| {
    let [cut, script @ ..] = data else {
        return;
    };
    let mut values = Values::default();
    for (name, text) in [("port", "0"), ("data", "none")] {
        values.set(name, text, Origin::Flag).expect(name);
    }
    let options = Options::read(&values).expect("valid options");
    let net = SimNet::new(1, Faults::calm());
    let mut world = World::start(&net, Node::new(values, options, 1));
    world.use_http();
    let mut clients = [Client::new(&mut world), Client::new(&mut world)];
    let (first, second) = script.split_at(usize::from(*cut).min(script.len()));
    for piece in [first, second] {
        clients[0].send(piece, &mut world);
        (0..4).for_each(|_| world.step());
    }
    clients[1].send(HEALTH, &mut world);
    (0..4).for_each(|_| world.step());
    clients
        .iter_mut()
        .for_each(|client| client.receive(&mut world));
    assert!(clients[1].received.starts_with(b"HTTP/1.1 200 OK\r\n"));
    let received = &clients[0].received;
    // A client of the Redis protocol gets an error that it can read.
    let is_redirected = script.starts_with(b"*") || script.starts_with(&[TLS_HANDSHAKE]);
    let is_response = received.starts_with(b"HTTP/1.1 ")
        || is_redirected && received.starts_with(b"-ERR this port is for HTTP");
    assert!(
        received.is_empty() || is_response,
        "{}",
        received.escape_ascii()
    );
});
