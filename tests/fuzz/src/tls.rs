//! Fuzzes encrypted connections: someone between a client and a node changes, delays, repeats and removes what they
//! send. Neither side may panic, and each gets a beginning of what the other one has sent, nothing else.
//!
//! The first byte is the seed of the connection. The rest consists of pairs: an action, and its argument.
#![cfg_attr(not(test), no_main)]

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::reactor::transport::Transport;

const REQUEST: &[u8] = b"SET key value\r\nGET key\r\n";
const REPLY: &[u8] = b"+OK\r\n$5\r\nvalue\r\n";

/// One end of the connection.
struct Side {
    transport: Box<Transport>,
    /// What its protocol sends, and the part that is not encrypted yet.
    plaintext: &'static [u8],
    rest: &'static [u8],
    /// Ciphertext on its way to the other side.
    wire: Vec<u8>,
    received: Vec<u8>,
    has_failed: bool,
}

impl Side {
    fn new(transport: Box<Transport>, plaintext: &'static [u8]) -> Side {
        Side {
            transport,
            plaintext,
            rest: plaintext,
            wire: Vec::new(),
            received: Vec::new(),
            has_failed: false,
        }
    }

    fn send(&mut self) {
        let encrypted = self.transport.encrypt(self.rest);
        self.rest = &self.rest[encrypted..];
        while self.transport.has_unsent() {
            let written = self.transport.write_to(&mut self.wire);
            written.expect("a vector accepts everything");
        }
    }

    fn receive(&mut self, ciphertext: &[u8]) {
        if !self.has_failed {
            let result = self.transport.receive(ciphertext, &mut self.received);
            self.has_failed = result != Ok(false);
        }
        self.send();
    }
}

fuzz_target!(|data: &[u8]| {
    let [seed, script @ ..] = data else {
        return;
    };
    let config = simulation::tls::config(u64::from(*seed));
    let client = Transport::connect(&config.client, "localhost").expect("a valid name");
    let server = Transport::accept(&config.server).expect("a valid configuration");
    let mut sides = [Side::new(client, REQUEST), Side::new(server, REPLY)];
    sides[0].send();
    for pair in script.chunks_exact(2) {
        let (from, value) = (usize::from(pair[0] & 1), usize::from(pair[1]));
        let wire = &mut sides[from].wire;
        let ciphertext = match pair[0] >> 1 {
            0 => wire.drain(..value.min(wire.len())).collect(),
            1 => wire[..value.min(wire.len())].to_vec(),
            2 => {
                wire.truncate(value);
                continue;
            }
            3 => {
                wire.insert(value.min(wire.len()), pair[1]);
                continue;
            }
            // Changes a bit.
            action @ 4..12 => {
                if let Some(byte) = wire.get_mut(value) {
                    *byte ^= 1 << (action - 4);
                }
                continue;
            }
            _ => std::mem::take(wire),
        };
        sides[1 - from].receive(&ciphertext);
    }
    for (from, to) in [(0, 1), (1, 0)] {
        let (sent, received) = (sides[from].plaintext, &sides[to].received);
        assert!(sent.starts_with(received), "{}", received.escape_ascii());
    }
});
