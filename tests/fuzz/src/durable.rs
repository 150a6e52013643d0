//! Fuzzes durability: two clients run sessions on a simulated disk, and a restarted node must hold the same data.
//!
//! The first byte is a bit set: 1 an unreliable network, 2 encryption, 4 frequent snapshots, 8 and 16 how a node ends
//! (orderly, killed, power failure, power failure with some unsynced data left), 32 longer segments. In the rest, 0xFE
//! switches to the other client, 0xFD lets time pass, 0xFC waits until the node is idle and restarts it, which must not
//! change its data, and 0xFB cuts the power at once, after which the node must start. At the end the node is restarted
//! twice.
#![cfg_attr(not(test), no_main)]

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

#[cfg(test)]
use super::marline_fuzz;
#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::config::Options;
use marline::config::values::{Origin, Values};
use marline::directory::files::{Files, Keys};
use marline::disk::encryption::{Entropy, Keyring};
use marline::node::Node;
use marline::reactor::backend::Backend;

use marline::server::shutdown;
use marline::wire::decode::{Decoder, Limits, Value};
use marline_fuzz::sim::{Client, World};
use simulation::disk::{Crash, SimDisk};
use simulation::net::{Faults, SimNet};

const SWITCH: u8 = 0xfe;
const WAIT: u8 = 0xfd;
const RESTART: u8 = 0xfc;
const POWER: u8 = 0xfb;

const KEYRING: &str = "keys";
/// Restarts within one input, without those at its end.
const RESTARTS_MAX: usize = 3;
/// Upper limit for every operation that is not stuck.
const PATIENCE: Duration = Duration::from_secs(30);
/// The wall clock at time 0 of a simulation.
const WALL_START_MS: u64 = 1_700_000_000_000;

thread_local! {
    static NEXT_SEED: Cell<u64> = const { Cell::new(0) };
}

/// Random bytes that never repeat within a run, and are the same in each run of an input.
fn entropy() -> Entropy {
    let mut state = NEXT_SEED.replace(NEXT_SEED.get() + 1);
    Box::new(move |bytes| {
        for chunk in bytes.chunks_mut(8) {
            // SplitMix64.
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut word = state;
            word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            word ^= word >> 31;
            chunk.copy_from_slice(&word.to_le_bytes()[..chunk.len()]);
        }
    })
}

/// The disks of a node, which survive its restarts.
struct Disks {
    data: SimDisk,
    backups: SimDisk,
    keyring: Option<SimDisk>,
}

impl Disks {
    fn new(is_encrypted: bool) -> Disks {
        let keyring = is_encrypted.then(|| {
            let keyring = SimDisk::new(3);
            Keyring::create(&keyring, KEYRING, 0, &mut entropy()).expect("the disk has no faults");
            keyring
        });
        Disks {
            data: SimDisk::new(1),
            backups: SimDisk::new(2),
            keyring,
        }
    }

    fn crash(&self, how: Crash) {
        let all = [Some(&self.data), Some(&self.backups), self.keyring.as_ref()];
        all.into_iter().flatten().for_each(|disk| disk.crash(how));
    }

    fn files(&self, segment_bytes: u64) -> Files {
        let keys = self.keyring.as_ref().map(|keyring| Keys {
            disk: Arc::new(keyring.clone()),
            name: KEYRING.to_owned(),
            keyring: Arc::new(Keyring::open(keyring, KEYRING).expect("the keyring is valid")),
        });
        Files {
            disk: Arc::new(self.data.clone()),
            backups: Arc::new(self.backups.clone()),
            keys,
            entropy,
            segment_bytes,
            ballast_bytes: 1 << 10,
        }
    }
}

/// How a node ends.
#[derive(Clone, Copy)]
enum Ending {
    Orderly,
    Killed,
    PowerFailure(Crash),
}

/// A node, its disks, and two clients.
struct Run {
    seed: u8,
    disks: Disks,
    world: World,
    clients: [Client; 2],
    client: usize,
}

impl Run {
    fn new(seed: u8) -> Run {
        NEXT_SEED.set(1);
        let disks = Disks::new(seed & 2 != 0);
        let mut world = start(seed, 0, &disks);
        let clients = [Client::new(&mut world), Client::new(&mut world)];
        Run {
            seed,
            disks,
            world,
            clients,
            client: 0,
        }
    }

    fn play(&mut self, part: &[u8]) {
        let (bytes, mark) = match part {
            [bytes @ .., mark @ POWER..=SWITCH] => (bytes, *mark),
            bytes => (bytes, 0),
        };
        if self.seed & 1 != 0 {
            self.world.net.set_faults(Faults::rough());
        }
        self.clients[self.client].send(bytes, &mut self.world);
        match mark {
            SWITCH => self.client ^= 1,
            WAIT => {
                self.world.run_within(Duration::from_millis(120), |_| false);
                self.receive();
            }
            RESTART => self.restart_and_compare(),
            POWER => self.restart(Ending::PowerFailure(Crash::LoseAll)),
            _ => {}
        }
        self.check_fatal();
    }

    fn receive(&mut self) {
        for client in &mut self.clients {
            client.receive(&mut self.world);
        }
    }

    fn check_fatal(&self) {
        let fatal = self.world.server.app().fatal();
        assert_eq!(fatal, None, "{:?}", self.disks.data);
    }

    /// Waits until every command is done or can no longer be.
    fn wait_until_idle(&mut self) {
        self.world.net.set_faults(calm());
        for client in &mut self.clients {
            client.finish(&mut self.world);
        }
        for _ in 0..20 {
            self.world.run_within(Duration::from_millis(10), |_| false);
            self.receive();
        }
        // Clients that are blocked or paused are disconnected.
        if !self.world.stopped {
            let commands: [&[&[u8]]; 2] = [
                &[b"CLIENT", b"UNPAUSE"],
                &[b"CLIENT", b"KILL", b"SKIPME", b"yes"],
            ];
            let answers = ask(&mut self.world, &commands);
            let is_done = matches!(answers.get(1), Some(Value::Int(_)));
            assert!(is_done || self.world.stopped, "{answers:?}");
        }
        self.world.run_within(Duration::from_millis(50), |_| false);
        self.check_fatal();
    }

    /// Restarts an idle node and checks that its data are the same.
    fn restart_and_compare(&mut self) {
        self.wait_until_idle();
        if self.world.stopped {
            return self.restart(Ending::Killed);
        }
        let before = Dump::of(&mut self.world);
        self.restart(match self.seed >> 3 & 3 {
            0 => Ending::Orderly,
            1 => Ending::Killed,
            2 => Ending::PowerFailure(Crash::LoseAll),
            _ => Ending::PowerFailure(Crash::Random(self.world.net.random())),
        });
        let after = Dump::of(&mut self.world);
        before.compare(&after, &self.disks);
    }

    fn restart(&mut self, ending: Ending) {
        if matches!(ending, Ending::Orderly) {
            self.world
                .server
                .with(|cx| shutdown::stop(cx.app, &mut cx.net));
            self.world.run_within(PATIENCE, |_| false);
            assert!(self.world.stopped, "the node stops on request");
            self.check_fatal();
        }
        // Commands in progress are lost with the old network.
        if let Ending::PowerFailure(how) = ending {
            self.disks.crash(how);
        }
        self.world = start(self.seed, self.world.passed_ms(), &self.disks);
        self.clients = [Client::new(&mut self.world), Client::new(&mut self.world)];
        self.client = 0;
    }
}

fn calm() -> Faults {
    Faults {
        job_delay_max_ns: 300_000,
        ..Faults::calm()
    }
}

/// Starts a node on these disks and waits until it is ready.
fn start(seed: u8, passed_ms: u64, disks: &Disks) -> World {
    let mut values = Values::default();
    for (name, text) in [("port", "0"), ("data", "simulated"), ("shards", "3")] {
        values.set(name, text, Origin::Flag).expect(name);
    }
    let mut options = Options::read(&values).expect("the defaults are valid");
    if seed & 4 != 0 {
        options.snapshot_log_bytes = 2 << 10;
    }
    let segment_bytes = if seed & 32 != 0 { 16 << 10 } else { 1 << 10 };
    let node = Node::new(values, options, 1).with_files(disks.files(segment_bytes));
    let mut world = World::start_at(&SimNet::new(u64::from(seed), calm()), passed_ms, node);
    let is_ready = |world: &mut World| !world.server.app().engine.is_loading();
    let is_ready = world.run_within(PATIENCE, is_ready);
    let fatal = world.server.app().fatal();
    assert!(
        is_ready,
        "the node does not start: {fatal:?}\n{:?}",
        disks.data
    );
    world
}

/// All keys of a node.
struct Dump {
    /// Wall-clock time before and after the keys were read.
    from_ms: u64,
    until_ms: u64,
    /// By name.
    keys: Vec<Key>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    name: Vec<u8>,
    value: Value,
    /// Unix time of expiry in milliseconds; -1: never.
    expires_ms: i64,
    encoding: Value,
}

impl Dump {
    /// Reads all keys. Repeats until no expired key is left, so that DBSIZE matches.
    fn of(world: &mut World) -> Dump {
        for _ in 0..400 {
            world.run_within(Duration::from_millis(250), |_| false);
            let from_ms = wall_ms(world);
            let first: [&[&[u8]]; 2] = [&[b"DBSIZE"], &[b"KEYS", b"*"]];
            let answers = ask(world, &first);
            let [Value::Int(count), Value::Array(names)] = &answers[..] else {
                panic!("{answers:?}");
            };
            let keys = Dump::keys(world, names);
            let until_ms = wall_ms(world);
            let is_gone = |key: &Key| (0..=until_ms as i64).contains(&key.expires_ms);
            if *count == names.len() as i64 && !keys.iter().any(is_gone) {
                return Dump {
                    from_ms,
                    until_ms,
                    keys,
                };
            }
        }
        panic!("DBSIZE counts keys that do not exist");
    }

    fn keys(world: &mut World, names: &[Value]) -> Vec<Key> {
        let names = names.iter().map(|name| match name {
            Value::Bulk(name) => name.as_slice(),
            other => panic!("a key is {other:?}"),
        });
        let mut names: Vec<&[u8]> = names.collect();
        names.sort_unstable();
        let commands: Vec<Vec<&[u8]>> = (names.iter())
            .flat_map(|&name| {
                let encoding = vec![&b"OBJECT"[..], &b"ENCODING"[..], name];
                [vec![b"GET", name], vec![b"PEXPIRETIME", name], encoding]
            })
            .collect();
        let commands: Vec<&[&[u8]]> = commands.iter().map(Vec::as_slice).collect();
        let answers = ask(world, &commands);
        let keys = names.iter().zip(answers.chunks(3)).map(|(name, replies)| {
            let Value::Int(expires_ms) = replies[1] else {
                panic!("{replies:?}");
            };
            Key {
                name: name.to_vec(),
                value: replies[0].clone(),
                expires_ms: if expires_ms == -2 { 0 } else { expires_ms },
                encoding: replies[2].clone(),
            }
        });
        keys.collect()
    }

    fn compare(&self, after: &Dump, disks: &Disks) {
        assert!(self.until_ms <= after.from_ms, "the clock must not go back");
        let until_ms = after.until_ms as i64;
        let stays = |key: &&Key| key.expires_ms == -1 || key.expires_ms > until_ms;
        let before: Vec<&Key> = self.keys.iter().filter(stays).collect();
        let after_kept: Vec<&Key> = after.keys.iter().filter(stays).collect();
        assert!(
            before == after_kept && after.keys.iter().all(|key| self.keys.contains(key)),
            "before the restart:\n{before:#?}\nafter it:\n{:#?}\n{:?}",
            after.keys,
            disks.data
        );
    }
}

fn wall_ms(world: &World) -> u64 {
    WALL_START_MS + world.passed_ms()
}

/// Runs commands on a new connection and returns their replies.
fn ask(world: &mut World, commands: &[&[&[u8]]]) -> Vec<Value> {
    let mut bytes = Vec::new();
    for args in commands {
        bytes.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
        for word in *args {
            bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            bytes.extend_from_slice(word);
            bytes.extend_from_slice(b"\r\n");
        }
    }
    let mut client = Client::new(world);
    let raw = client.raw.expect("the node accepts connections");
    let (mut decoder, mut answers, mut rest) =
        (Decoder::new(Limits::default()), Vec::new(), &bytes[..]);
    let is_answered = world.run_within(PATIENCE, |world| {
        if let Ok(sent) = world.client_net.write(raw, rest) {
            rest = &rest[sent..];
        }
        client.receive(world);
        decoder.feed(&std::mem::take(&mut client.received));
        while let Some(answer) = decoder.next_value().expect("replies are RESP") {
            answers.push(answer);
        }
        answers.len() == commands.len()
    });
    let fatal = world.server.app().fatal();
    // A delayed SHUTDOWN may stop the node here.
    assert!(
        is_answered || world.stopped,
        "missing replies: {fatal:?} {answers:?}"
    );
    client.close(world, false);
    answers
}

/// Whether the input cannot be tested: it may create strings of hundreds of kilobytes, which is slow; limit
/// connections; or delay a stop by an hour.
fn is_unfit(data: &[u8]) -> bool {
    let has = |word: &[u8]| {
        data.windows(word.len())
            .any(|window| window.eq_ignore_ascii_case(word))
    };
    let mut numbers = data.split(|byte| !byte.is_ascii_digit());
    has(b"maxclients") || has(b"shutdown-timeout") || numbers.any(|digits| digits.len() > 4)
}

fuzz_target!(|data: &[u8]| {
    let [seed, script @ ..] = data else {
        return;
    };
    let restarts = script
        .iter()
        .filter(|byte| matches!(**byte, RESTART | POWER));
    if is_unfit(script) || restarts.count() > RESTARTS_MAX {
        return;
    }
    let mut run = Run::new(*seed);
    for part in script.split_inclusive(|byte| (POWER..=SWITCH).contains(byte)) {
        run.play(part);
    }
    run.restart_and_compare();
    run.restart_and_compare();
});
