//! Fuzzes whole sessions in a simulated network: two clients send any bytes, in pieces of any size, and disconnect. The
//! node must not panic, and its replies must decode as RESP unless a client selected another format.
//!
//! The first byte is the seed of the network. In the rest, 0xFE switches to the other client and 0xFD lets time pass.
#![cfg_attr(not(test), no_main)]

use std::time::Duration;

#[cfg(test)]
use super::marline_fuzz;
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::config::Options;
use marline::config::values::{Origin, Values};
use marline::node::Node;
use marline::wire::decode::{Decoder, Limits};
use marline_fuzz::sim::{Client, STEPS_MAX, World};
use simulation::net::{Faults, SimNet};

const SWITCH: u8 = 0xfe;
const WAIT: u8 = 0xfd;

fn configuration() -> Values {
    let mut values = Values::default();
    for (name, text) in [
        ("port", "0"),
        ("data", "none"),
        ("shards", "3"),
        ("slowlog-log-slower-than", "0"),
    ] {
        values.set(name, text, Origin::Flag).expect(name);
    }
    values
}

fn faults(seed: u8) -> Faults {
    match seed & 1 {
        0 => Faults {
            job_delay_max_ns: 1,
            ..Faults::calm()
        },
        _ => Faults::rough(),
    }
}

/// Whether no word in the input changes the format or the number of replies.
fn replies_are_resp(data: &[u8]) -> bool {
    let text = data.to_ascii_lowercase();
    let has = |word: &[u8]| text.windows(word.len()).any(|window| window == word);
    // Telnet commands get telnet replies.
    !has(b"hello")
        && !has(b"subscribe")
        && !has(b"monitor")
        && !has(b"\xff")
        && !has(b"quit")
        && !has(b"shutdown")
        && !has(b"kill")
        && !has(b"reply")
}

/// Whether the input may create strings of hundreds of megabytes. That is legal, and too slow for fuzzing.
fn is_huge(data: &[u8]) -> bool {
    data.split(|byte| !byte.is_ascii_digit())
        .any(|digits| digits.len() > 5)
}

fuzz_target!(|data: &[u8]| {
    let [seed, script @ ..] = data else {
        return;
    };
    if is_huge(script) {
        return;
    }
    let values = configuration();
    let options = Options::read(&values).expect("the defaults are valid");
    let net = SimNet::new(u64::from(*seed), faults(*seed));
    let mut world = World::start(&net, Node::new(values, options, 1));
    let mut clients = [Client::new(&mut world), Client::new(&mut world)];
    for _ in 0..10 {
        world.step();
    }
    let mut client = 0;
    for part in script.split_inclusive(|&byte| byte == SWITCH || byte == WAIT) {
        let (bytes, mark) = match part {
            [bytes @ .., mark @ (SWITCH | WAIT)] => (bytes, Some(*mark)),
            bytes => (bytes, None),
        };
        clients[client].send(bytes, &mut world);
        match mark {
            Some(SWITCH) => client ^= 1,
            Some(_) => net.run_for(Duration::from_millis(120)),
            None => {}
        }
        world.step();
    }
    // One client disconnects at once; the other closes its sending side and keeps reading.
    if seed & 2 != 0 {
        clients[1].close(&mut world, seed & 4 != 0);
    }
    clients[0].finish(&mut world);
    for _ in 0..STEPS_MAX {
        world.step();
        clients
            .iter_mut()
            .for_each(|client| client.receive(&mut world));
    }
    if replies_are_resp(script) && !world.stopped && seed & 1 == 0 {
        let mut decoder = Decoder::new(Limits::default());
        decoder.feed(&clients[0].received);
        while decoder.next_value().expect("replies are RESP").is_some() {}
    }
});
