//! A client with one key of each probabilistic type. Each key counts its additions: it has all acknowledged ones, and
//! none twice. The comparison of the replicas checks its other bytes.

use std::ops::RangeInclusive;

use fastrand::Rng;

use super::history::is_rejection;
use super::swarm::Swarm;
use super::world::{Client, World};

/// Longest pause between two commands, in nanoseconds.
const PAUSE_NS: u64 = 100_000_000;
/// For each type: its creation, the addition of the item `#`, a read, and the position of the count in its reply.
const TYPES: [(&str, &str, &str, usize); 5] = [
    ("BF.RESERVE @ 1e-30 3", "BF.ADD @ #", "BF.INFO @", 8),
    ("CF.RESERVE @ 8 EXPANSION 8", "CF.ADD @ #", "CF.INFO @", 8),
    ("CMS.INITBYDIM @ 90 3", "CMS.INCRBY @ # 1", "CMS.INFO @", 6),
    ("TOPK.RESERVE @ 3", "TOPK.ADD @ a", "TOPK.COUNT @ a", 1),
    (
        "TDIGEST.CREATE @ COMPRESSION 2",
        "TDIGEST.ADD @ #",
        "TDIGEST.INFO @",
        14,
    ),
];

#[derive(Clone, Copy)]
enum Request {
    Create,
    Add,
    Count,
}

pub struct Probabilistic {
    rng: Rng,
    client: Option<Client>,
    /// The type and the request that await a reply.
    pending: Option<(usize, Request)>,
    /// The possible counts of each key that is known to exist.
    counts: [Option<RangeInclusive<u64>>; TYPES.len()],
    next_at: u64,
    /// The counts that were checked.
    pub checked: u64,
}

/// The operator of moves spreads the keys with this first letter.
fn key(kind: usize) -> String {
    format!("approximate:{kind}")
}

impl Probabilistic {
    pub fn new(swarm: &Swarm) -> Probabilistic {
        let rng = Rng::with_seed(swarm.plan.seed.rotate_left(20));
        Probabilistic {
            rng,
            client: None,
            pending: None,
            counts: Default::default(),
            next_at: 0,
            checked: 0,
        }
    }

    /// Checks the reply that has arrived, and sends the command that is due.
    pub fn run(&mut self, world: &mut World) {
        if let Some(client) = self.client {
            if let Some(reply) = world.line(client) {
                self.check(&reply);
            }
            if world.is_closed(client) || world.has_lost_entrance(client) {
                self.disconnect_all(world);
            }
        }
        if self.pending.is_none() && self.next_at <= world.net.now() {
            self.next_at = world.net.now() + self.rng.u64(..PAUSE_NS);
            self.client = self.client.or_else(|| world.open_any());
            if let Some(client) = self.client {
                let line = self.draw(world.plan().has_loans);
                world.send(client, &line);
            }
        }
    }

    fn draw(&mut self, has_loans: bool) -> String {
        let [kind, other] = [(); 2].map(|()| self.rng.usize(..TYPES.len()));
        let (create, add, read, position) = TYPES[kind];
        // A script that declares a key of another shard needs a loan.
        let other = key(if has_loans { other } else { kind });
        let script = |index: &str, command: &str| {
            format!("EVAL 'return redis.call(unpack(ARGV)){index}' 2 {other} @ {command}")
        };
        let (request, line) = match &mut self.counts[kind] {
            None => (Request::Create, create.to_owned()),
            Some(_) if self.rng.u8(..3) == 0 => {
                (Request::Count, script(&format!("[{position}]"), read))
            }
            Some(counts) => {
                *counts = *counts.start()..=counts.end() + 1;
                let add = add.replace('#', &self.rng.u64(..).to_string());
                (
                    Request::Add,
                    if self.rng.bool() {
                        script("", &add)
                    } else {
                        add
                    },
                )
            }
        };
        self.pending = Some((kind, request));
        line.replace('@', &key(kind))
    }

    fn check(&mut self, reply: &str) {
        let pending = self.pending.take();
        if is_rejection(reply) || reply.starts_with("-UNKNOWN") {
            return;
        }
        let (kind, request) = pending.expect("a reply has a request");
        match (request, &mut self.counts[kind]) {
            (Request::Create, counts) if reply == "OK" || reply.contains("exists") => {
                *counts = Some(0..=0);
            }
            // A Bloom filter does not count a false positive.
            (Request::Add, Some(counts)) if kind == 0 && reply == "0" => {
                *counts = *counts.start()..=counts.end() - 1;
            }
            (Request::Add, Some(counts)) if !reply.starts_with('-') => {
                *counts = counts.start() + 1..=*counts.end();
            }
            (Request::Count, Some(counts))
                if reply.parse().is_ok_and(|it: u64| counts.contains(&it)) =>
            {
                self.checked += 1;
            }
            (_, counts) => panic!(
                "{} has {counts:?} items, but the reply is {reply}",
                key(kind)
            ),
        }
    }

    pub fn disconnect_all(&mut self, world: &mut World) {
        self.pending = None;
        if let Some(client) = self.client.take() {
            world.close(client);
        }
    }
}
