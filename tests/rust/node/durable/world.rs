//! A node on a simulated network and disk, and its clients.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use marline::config::Options;
use marline::config::values::{Origin, Values};
use marline::directory::files::{Files, Keys};
use marline::disk::encryption::{Entropy, Keyring};
use marline::node::Node;
use marline::reactor::Reactor;
use marline::reactor::backend::{Backend, Raw};
use marline::reactor::timer::Nanos;
use marline::server;
use marline::server::shutdown;
use simulation::disk::{Crash, SimDisk};
use simulation::net::{Faults, SimBackend, SimNet};

const KEYRING: &str = "keys";
const SHARDS: &str = "4";
/// Short segments, so that a script fills many.
const SEGMENT_BYTES: u64 = 1 << 10;
const BALLAST_BYTES: u64 = 4 << 10;
/// Upper limit for every operation that is not stuck.
const TIMEOUT: Duration = Duration::from_secs(30);

thread_local! {
    /// Simulated time of all worlds of a test: the wall clock does not go back when a node restarts.
    static WALL_MS: Cell<u64> = const { Cell::new(0) };
}

/// The disks of a node, which survive its restarts.
#[derive(Clone)]
pub struct Disks {
    /// The data directory.
    pub data: SimDisk,
    /// The backup directory.
    pub backups: SimDisk,
    /// The directory of the keyring, if the data are encrypted.
    pub keyring: Option<SimDisk>,
    /// Length of a segment of the log.
    pub segment_bytes: u64,
}

impl Disks {
    /// Empty disks without encryption.
    pub fn plain() -> Disks {
        Disks {
            data: SimDisk::new(1),
            backups: SimDisk::new(2),
            keyring: None,
            segment_bytes: SEGMENT_BYTES,
        }
    }

    /// Empty disks and a keyring with one key.
    pub fn encrypted() -> Disks {
        let keyring = SimDisk::new(3);
        Keyring::create(&keyring, KEYRING, 0, &mut entropy()).unwrap();
        Disks {
            keyring: Some(keyring),
            ..Disks::plain()
        }
    }

    /// Independent copies in the same state.
    pub fn fork(&self) -> Disks {
        Disks {
            data: self.data.fork(),
            backups: self.backups.fork(),
            keyring: self.keyring.as_ref().map(SimDisk::fork),
            segment_bytes: self.segment_bytes,
        }
    }

    /// Copies in the state after a crash at this time.
    pub fn crashed(&self, how: Crash) -> Disks {
        let disks = self.fork();
        disks.data.crash(how);
        disks.backups.crash(how);
        disks.keyring.iter().for_each(|keyring| keyring.crash(how));
        disks
    }

    /// The files, as a node or a tool opens them.
    pub fn files(&self) -> Files {
        let keys = self.keyring.as_ref().map(|keyring| Keys {
            disk: Arc::new(keyring.clone()),
            name: KEYRING.to_owned(),
            keyring: Arc::new(Keyring::open(keyring, KEYRING).unwrap()),
        });
        Files {
            disk: Arc::new(self.data.clone()),
            backups: Arc::new(self.backups.clone()),
            keys,
            entropy,
            segment_bytes: self.segment_bytes,
            ballast_bytes: BALLAST_BYTES,
        }
    }
}

/// Random bytes that never repeat within a test, and are the same in each run of it.
fn entropy() -> Entropy {
    thread_local! {
        static NEXT: Cell<u64> = const { Cell::new(1) };
    }
    let mut rng = fastrand::Rng::with_seed(NEXT.replace(NEXT.get() + 1));
    Box::new(move |bytes| rng.fill(bytes))
}

/// A connection of a [`World`].
#[derive(Clone, Copy)]
pub struct Client(Raw);

/// A node, its network, and its clients.
pub struct World {
    pub net: SimNet,
    pub node: Reactor<SimBackend, Node>,
    address: SocketAddr,
    clients: SimBackend,
    /// Milliseconds on the wall clock when this world started.
    wall_offset_ms: u64,
    /// Whether the node has stopped.
    pub has_stopped: bool,
}

impl World {
    /// Starts a node that keeps its data in memory only.
    pub fn in_memory() -> World {
        World::build(None, &[("data", "none")], 1, 1_000_000)
    }

    /// Starts a node on these disks, and waits until it has loaded its data or has failed.
    pub fn start(disks: &Disks) -> World {
        World::start_with(disks, &[], 1)
    }

    /// Like [`start`](Self::start), with options and a seed for the node.
    pub fn start_with(disks: &Disks, settings: &[(&str, &str)], seed: u64) -> World {
        let mut world = World::start_loading(disks, settings, seed);
        world.run_until(|world| !world.node.app().engine.is_loading());
        world
    }

    /// Starts a node and does not wait until it has loaded its data.
    pub fn start_loading(disks: &Disks, settings: &[(&str, &str)], seed: u64) -> World {
        World::build(Some(disks), settings, seed, 1_000_000)
    }

    /// Like [`start`](Self::start), on a disk whose calls take up to `most` at random.
    pub fn on_slow_disk(disks: &Disks, most: Duration) -> World {
        World::start_with_on_slow_disk(disks, &[], most)
    }

    /// Like [`on_slow_disk`](Self::on_slow_disk), with options.
    pub fn start_with_on_slow_disk(
        disks: &Disks,
        settings: &[(&str, &str)],
        most: Duration,
    ) -> World {
        let mut world = World::build(Some(disks), settings, 1, most.as_nanos() as u64);
        world.run_until(|world| !world.node.app().engine.is_loading());
        world
    }

    fn build(
        disks: Option<&Disks>,
        settings: &[(&str, &str)],
        seed: u64,
        job_delay_max_ns: u64,
    ) -> World {
        let faults = Faults {
            job_delay_max_ns,
            ..Faults::calm()
        };
        let net = SimNet::new(seed, faults);
        let mut values = Values::default();
        let fixed = [("port", "0"), ("shards", SHARDS), ("data", "simulated")];
        for (name, text) in fixed.iter().chain(settings) {
            values.set(name, text, Origin::Flag).unwrap();
        }
        let mut options = Options::read(&values).unwrap();
        // Below the minimum of the option, so that snapshots are created often unless segments are long.
        let segment_bytes = disks.map_or(0, |disks| disks.segment_bytes);
        options.snapshot_log_bytes = segment_bytes.max(4 << 10);
        let mut node = Node::new(values, options, seed);
        if let Some(disks) = disks {
            node = node.with_files(disks.files());
        }
        let backend = net.node();
        let wall_offset_ms = WALL_MS.get();
        net.set_wall_skew_ms(backend.node(), wall_offset_ms as i64);
        let (node, address) = server::start(backend, node).unwrap();
        let clients = net.node();
        World {
            net,
            node,
            address,
            clients,
            wall_offset_ms,
            has_stopped: false,
        }
    }

    /// Runs one turn of the node and advances the time to the next event, or to `end`. Returns false if the node has
    /// stopped.
    fn step(&mut self, end: Nanos) -> bool {
        if !self.has_stopped {
            self.has_stopped = !self.node.turn(None).unwrap();
        }
        if !self.has_stopped {
            let wake = self.node.next_wake().into_iter().chain([end]).min();
            self.clients.poll(None, &mut Vec::new()).unwrap();
            self.net.advance(wake);
            WALL_MS.set(
                WALL_MS
                    .get()
                    .max(self.wall_offset_ms + self.net.now() / 1_000_000),
            );
        }
        !self.has_stopped
    }

    /// Runs until `condition` returns true or the node stops.
    pub fn run_until(&mut self, condition: impl FnMut(&mut World) -> bool) {
        assert!(
            self.run_within(TIMEOUT, condition),
            "no progress within {TIMEOUT:?}"
        );
    }

    /// Runs until `condition` returns true or the node stops. Returns false if neither happens within this time.
    pub fn run_within(
        &mut self,
        time: Duration,
        mut condition: impl FnMut(&mut World) -> bool,
    ) -> bool {
        let end = self.net.now() + time.as_nanos() as u64;
        while !condition(self) {
            if self.net.now() >= end {
                return false;
            }
            if !self.step(end) {
                return true;
            }
        }
        true
    }

    /// Runs for this long.
    pub fn run_for(&mut self, time: Duration) {
        self.run_within(time, |_| false);
    }

    pub fn connect(&mut self) -> Client {
        let raw = self.clients.connect(self.address, 1).unwrap();
        self.run_for(Duration::from_millis(1));
        Client(raw)
    }

    pub fn send(&mut self, client: Client, text: &str) {
        let mut bytes = text.as_bytes();
        while !bytes.is_empty() {
            if let Ok(sent) = self.clients.write(client.0, bytes) {
                bytes = &bytes[sent..];
            } else if !self.step(Nanos::MAX) {
                return;
            }
        }
    }

    /// Returns the bytes that the client has received since the last call.
    pub fn received(&mut self, client: Client) -> String {
        let (mut received, mut piece) = (Vec::new(), [0; 4096]);
        while let Ok(read @ 1..) = self.clients.read(client.0, &mut piece) {
            received.extend_from_slice(&piece[..read]);
        }
        String::from_utf8(received).unwrap()
    }

    /// Whether the node has closed the connection. The client must have read everything.
    pub fn is_closed(&mut self, client: Client) -> bool {
        match self.clients.read(client.0, &mut [0]) {
            Ok(read) => read == 0,
            Err(error) => error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }

    pub fn close(&mut self, client: Client) {
        self.clients.close(client.0, true);
    }

    /// Closes the sending side of the client (`nc -N`).
    pub fn finish(&mut self, client: Client) {
        self.clients.shutdown_write(client.0);
    }

    /// Waits for `count` lines and returns them.
    pub fn lines(&mut self, client: Client, count: usize) -> String {
        let mut received = String::new();
        self.run_until(|world| {
            received.push_str(&world.received(client));
            received.lines().count() >= count && received.ends_with('\n')
        });
        received
    }

    /// Sends one command and returns its reply line.
    pub fn request(&mut self, client: Client, text: &str) -> String {
        self.send(client, &format!("{text}\n"));
        self.lines(client, 1).trim_end().to_owned()
    }

    /// Returns a line for each key: its value, whether it expires, and its encoding.
    pub fn dump(&mut self) -> String {
        let client = self.connect();
        let keys = self.request_until_pong(client, "KEYS *\r\n");
        let mut keys: Vec<&str> = (keys.lines())
            .filter(|line| !line.starts_with(['*', '$', '+']))
            .collect();
        keys.sort_unstable();
        self.request_until_pong(client, "HELLO LINE\r\n");
        let commands: String = keys
            .iter()
            .map(|key| format!("GET {key}\r\nTTL {key}\r\nOBJECT ENCODING {key}\r\n"))
            .collect();
        let replies = self.request_until_pong(client, &commands);
        let replies: Vec<&str> = replies.lines().collect();
        let mut dump = String::new();
        for (key, reply) in keys.iter().zip(replies.chunks(3)) {
            let expires = if reply[1] == "-1" { "" } else { " expires" };
            dump.push_str(&format!("{key} = {} ({}){expires}\n", reply[0], reply[2]));
        }
        self.close(client);
        dump
    }

    fn request_until_pong(&mut self, client: Client, text: &str) -> String {
        self.send(client, &format!("{text}PING\r\n"));
        let mut received = String::new();
        self.run_until(|world| {
            received.push_str(&world.received(client));
            received.trim_end().ends_with("PONG")
        });
        assert!(
            !self.has_stopped,
            "the node has stopped: {:?}",
            self.fatal()
        );
        received
    }

    pub fn fatal(&self) -> Option<&str> {
        self.node.app().fatal()
    }

    /// Stops the node in the orderly way of SIGTERM.
    pub fn stop(&mut self) {
        self.node.with(|cx| shutdown::stop(cx.app, &mut cx.net));
        self.run_until(|world| world.has_stopped);
        assert!(self.has_stopped);
    }
}
