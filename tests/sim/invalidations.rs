//! Clients that check that an invalidation precedes every reply that depends on its write.
//!
//! ```text
//!   writer:  INCR price ─▶ a script appends the price to bills, and stores a copy
//!   reader:  GET price, which it caches ─▶ BLPOP bills, or GET copy: no higher price than the cached one
//! ```
//!
//! The price only increases. A reader that gets a higher one than it has cached lacks an invalidation.

use std::collections::VecDeque;

use super::world::{Client, World};

const PRICE: &str = "{shop}price";
const WRITE: &str = "INCR {shop}price\nEVAL \"local price = redis.call('GET', KEYS[1]) or 0 \
    redis.call('SET', KEYS[2], price) redis.call('RPUSH', KEYS[3], price) redis.call('LTRIM', KEYS[3], -2, -1)\" \
    3 {shop}price {shop}copy {shop}bills";
const READS: [&str; 3] = [
    "BLPOP {shop}bills 1",
    "BLPOP {shop}bills 1",
    "GET {shop}copy",
];
/// Longest pause of the writer, and of a reader, in nanoseconds.
const WRITER_PAUSE_NS: u64 = 800_000_000;
const READER_PAUSE_NS: u64 = 200_000_000;

/// A command without a reply.
#[derive(Debug, Clone, Copy)]
enum Sent {
    Tracking,
    Price,
    /// A read whose reply contains a price.
    Dependent,
    Write,
}

#[derive(Default)]
struct Shopper {
    conn: Option<Client>,
    pending: VecDeque<Sent>,
    paused_until: u64,
    cached: Option<u64>,
}

/// A writer, and then two readers.
#[derive(Default)]
pub struct Invalidations([Shopper; 3]);

impl Shopper {
    fn receive(&mut self, world: &mut World) {
        let Some(conn) = self.conn else { return };
        while let Some(line) = world.line(conn) {
            if let Some(keys) = line.strip_prefix(">2 invalidate ") {
                self.cached
                    .take_if(|_| keys == "(nil)" || keys.contains(PRICE));
                continue;
            }
            let sent = self
                .pending
                .pop_front()
                .expect("the contract counts replies");
            let price = line.rsplit(' ').next().and_then(|it| it.parse().ok());
            match sent {
                Sent::Tracking if line != "OK" => return self.disconnect(world),
                Sent::Price | Sent::Dependent if !line.starts_with('-') => assert!(
                    self.cached.is_none() || price <= self.cached,
                    "a client has cached the price {:?}, and gets {line} for {sent:?} before the invalidation",
                    self.cached
                ),
                _ => continue,
            }
            if matches!(sent, Sent::Price) {
                self.cached = price.or(Some(0));
            }
        }
        if world.is_closed(conn) || world.has_lost_entrance(conn) {
            self.disconnect(world);
        }
    }

    fn send(&mut self, world: &mut World, is_writer: bool) {
        let is_new = self.conn.is_none();
        self.conn = self.conn.or_else(|| world.open_any());
        let Some(conn) = self.conn else { return };
        if is_writer {
            self.pending.extend([Sent::Write; 2]);
            return world.send(conn, WRITE);
        }
        if is_new {
            self.pending.push_back(Sent::Tracking);
            return world.send(conn, "CLIENT TRACKING ON");
        }
        let read = READS[world.net.random() as usize % READS.len()];
        self.pending.extend([Sent::Price, Sent::Dependent]);
        world.send(conn, &format!("GET {PRICE}\n{read}"));
    }

    fn disconnect(&mut self, world: &mut World) {
        self.conn
            .take()
            .into_iter()
            .for_each(|conn| world.close(conn));
        self.pending.clear();
        self.cached = None;
    }
}

impl Invalidations {
    /// Checks the replies that have arrived, and sends the commands that are due.
    pub fn run(&mut self, world: &mut World) {
        let now = world.net.now();
        for (at, shopper) in self.0.iter_mut().enumerate() {
            shopper.receive(world);
            if shopper.pending.is_empty() && now >= shopper.paused_until {
                let pause = [READER_PAUSE_NS, WRITER_PAUSE_NS][usize::from(at == 0)];
                shopper.paused_until = now + world.net.random() % pause;
                shopper.send(world, at == 0);
            }
        }
    }

    pub fn disconnect_all(&mut self, world: &mut World) {
        self.0.iter_mut().for_each(|it| it.disconnect(world));
    }
}
