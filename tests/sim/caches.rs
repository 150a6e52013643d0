//! Clients that cache what they read (CLIENT TRACKING) while others write and nodes fail.
//!
//! - In the end, no cache has a value that has changed.
//!
//! Some readers use BCAST or READONLY, and some reads are scripts that do not declare their key. The reader with NOLOOP
//! also runs scripts that change a key and then read it. A cache ends with its connection.
//!
//! A reader sends several requests before it gets the first reply, so that messages arrive between them.
//! One that has cached everything sends pings: its node may have disappeared.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::world::{Client, World};

const KEYS: u64 = 6;
const NOLOOP: &[&str] = &["CLIENT TRACKING ON NOLOOP"];
/// Requests of a reader without a reply.
const REQUESTED_MAX: usize = 4;
/// Time without a reply after which a reader sends a ping, in nanoseconds.
const PING_NS: u64 = 1_000_000_000;
/// Longest pause of the writer within a burst, and of a client that could not connect, in nanoseconds.
const PAUSE_NS: u64 = 100_000_000;
/// Longest pause between two bursts of the writer. A missed invalidation shows only until the next write of its key.
const REST_NS: u64 = 2_000_000_000;
/// Nanoseconds after which a connection without a reply counts as lost.
const TIMEOUT_NS: u64 = 15_000_000_000;
/// How long a change may take to reach the caches after all faults have ended.
const SPREAD: Duration = Duration::from_secs(20);

#[derive(Default)]
struct Reader {
    /// What it sends first.
    setup: &'static [&'static str],
    conn: Option<Client>,
    /// Keys that it has requested; `None`: the reply belongs to another command.
    requested: VecDeque<Option<u64>>,
    /// When the last reply arrived, or the first request was sent.
    since: u64,
    paused_until: u64,
    cache: BTreeMap<u64, String>,
}

/// The readers and a writer.
pub struct Caches {
    readers: Vec<Reader>,
    writer: Reader,
    last: u64,
}

impl Default for Caches {
    fn default() -> Caches {
        let reader = |setup| Reader {
            setup,
            ..Reader::default()
        };
        let setups: [&[&str]; 5] = [
            &["CLIENT TRACKING ON"],
            &["CLIENT TRACKING ON"],
            NOLOOP,
            &["CLIENT TRACKING ON BCAST PREFIX cached"],
            &["READONLY", "CLIENT TRACKING ON"],
        ];
        Caches {
            readers: setups.map(reader).into(),
            writer: reader(&[]),
            last: 0,
        }
    }
}

impl Reader {
    /// Connects to a random node or the balancer if necessary. Returns false if that is not possible now.
    fn connect(&mut self, world: &mut World) -> bool {
        let now = world.net.now();
        if self.conn.is_none() && now >= self.paused_until {
            self.conn = world.open_any();
            self.since = now;
            for text in self.setup {
                self.send(world, text, None);
            }
        }
        self.conn.is_some()
    }

    fn send(&mut self, world: &mut World, text: &str, key: Option<u64>) {
        if let Some(conn) = self.conn {
            if self.requested.is_empty() {
                self.since = world.net.now();
            }
            self.requested.push_back(key);
            world.send(conn, text);
        }
    }

    /// Requests keys that are not cached. Without any, sends a ping from time to time.
    fn fill_cache(&mut self, world: &mut World) {
        if self.cache.len() as u64 == KEYS {
            if self.requested.is_empty() && world.net.now() - self.since > PING_NS {
                self.send(world, "PING", None);
            }
            return;
        }
        for key in 0..KEYS {
            let is_known = self.cache.contains_key(&key) || self.requested.contains(&Some(key));
            if !is_known
                && self.requested.len() < REQUESTED_MAX
                && self.paused_until <= world.net.now()
            {
                // The declared key only chooses the shard.
                let text = match world.net.random() % 4 {
                    0 => format!(
                        "EVAL \"return redis.call('GET', ARGV[1])\" 1 {{cached{key}}} cached{key}"
                    ),
                    1 if self.setup == NOLOOP => format!(
                        "EVAL \"redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])\" \
                         1 cached{key} {}",
                        world.net.now()
                    ),
                    _ => format!("GET cached{key}"),
                };
                self.send(world, &text, Some(key));
            }
        }
    }

    fn disconnect(&mut self, world: &mut World) {
        self.conn
            .take()
            .into_iter()
            .for_each(|conn| world.close(conn));
        self.requested.clear();
        self.cache.clear();
        self.paused_until = world.net.now() + world.net.random() % PAUSE_NS;
    }

    /// Processes everything that has arrived.
    fn receive(&mut self, world: &mut World) {
        let Some(conn) = self.conn else { return };
        let now = world.net.now();
        while let Some(line) = world.line(conn) {
            if let Some(keys) = line.strip_prefix(">2 invalidate ") {
                self.invalidate(keys);
                continue;
            }
            self.since = now;
            match self.requested.pop_front() {
                Some(Some(key)) if !line.starts_with('-') => drop(self.cache.insert(key, line)),
                Some(None) if line.starts_with('-') => return self.disconnect(world),
                Some(Some(_)) => self.paused_until = now + PAUSE_NS,
                _ => {}
            }
        }
        let is_silent = !self.requested.is_empty() && now - self.since > TIMEOUT_NS;
        if world.is_closed(conn) || is_silent {
            self.disconnect(world);
        }
    }

    /// `keys`: `*2 cached1 cached3`, or `(nil)` for all.
    fn invalidate(&mut self, keys: &str) {
        if keys == "(nil)" {
            return self.cache.clear();
        }
        for key in keys
            .split(' ')
            .filter_map(|word| word.strip_prefix("cached"))
        {
            self.cache.remove(&key.parse().unwrap());
        }
    }
}

impl Caches {
    /// Processes replies and messages, and sends the commands that are due.
    pub fn run(&mut self, world: &mut World) {
        for reader in &mut self.readers {
            reader.receive(world);
            if reader.connect(world) {
                reader.fill_cache(world);
            }
        }
        let (writer, now) = (&mut self.writer, world.net.now());
        writer.receive(world);
        if writer.requested.is_empty() && now >= writer.paused_until && writer.connect(world) {
            for _ in 0..=world.net.random() % 3 {
                self.last += 1;
                let key = world.net.random() % KEYS;
                writer.send(world, &format!("SET cached{key} {}", self.last), Some(key));
            }
            let pause = [REST_NS, PAUSE_NS, PAUSE_NS][world.net.random() as usize % 3];
            writer.paused_until = now + world.net.random() % pause;
        }
    }

    /// Checks all caches when all faults have ended, and disconnects their clients.
    pub fn check(&mut self, world: &mut World) {
        self.writer.disconnect(world);
        for reader in &mut self.readers {
            reader.send(world, "PING", None);
        }
        let mut wrong = String::new();
        world.run_within(SPREAD, |world| {
            let node = world.members()[0];
            wrong.clear();
            for (at, reader) in self.readers.iter_mut().enumerate() {
                reader.receive(world);
                if !reader.requested.is_empty() {
                    wrong = format!("reader {at} waits for a reply");
                }
                for (key, value) in &reader.cache {
                    let stored = world.request(node, &format!("GET cached{key}"));
                    if *value != stored {
                        wrong = format!("reader {at} has cached{key}={value}, stored is {stored}");
                    }
                }
            }
            wrong.is_empty()
        });
        assert!(wrong.is_empty(), "a cache is wrong: {wrong}");
        for reader in &mut self.readers {
            reader.disconnect(world);
        }
    }
}
