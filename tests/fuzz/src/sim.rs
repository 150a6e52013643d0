//! A node in a simulated network, and its clients.

use std::net::SocketAddr;
use std::time::Duration;

use marline::node::Node;
use marline::reactor::Reactor;
use marline::reactor::backend::{Backend, Raw};
use marline::reactor::limits::ListenOptions;
use marline::server;
use marline::server::entrance::Port;
use simulation::net::{SimBackend, SimNet};

/// Steps of one run. Some sessions would keep the network busy forever.
pub const STEPS_MAX: usize = 400;

/// A node and its network.
pub struct World {
    /// The network.
    pub net: SimNet,
    /// The node.
    pub server: Reactor<SimBackend, Node>,
    /// The address of the node.
    pub address: SocketAddr,
    /// The network node of all clients.
    pub client_net: SimBackend,
    wall_offset_ms: u64,
    /// Whether the node has stopped.
    pub stopped: bool,
}

impl World {
    /// Starts a node.
    pub fn start(net: &SimNet, node: Node) -> World {
        World::start_at(net, 0, node)
    }

    /// Starts a node whose wall clock is `wall_offset_ms` after the start of a simulation.
    pub fn start_at(net: &SimNet, wall_offset_ms: u64, node: Node) -> World {
        let backend = net.node();
        net.set_wall_skew_ms(backend.node(), wall_offset_ms as i64);
        let (server, address) = server::start(backend, node).expect("an address is free");
        World {
            net: net.clone(),
            server,
            address,
            client_net: net.node(),
            wall_offset_ms,
            stopped: false,
        }
    }

    /// Lets the node accept HTTP. Later clients connect to that port.
    pub fn use_http(&mut self) {
        let listen = ListenOptions {
            addr: SocketAddr::new(self.address.ip(), 0),
            backlog: 16,
            keepalive_secs: 0,
        };
        let factory = Box::new(Port::Http);
        let (_, address) = self
            .server
            .listen(&listen, factory)
            .expect("a port is free");
        self.address = address;
    }

    /// Runs one turn of the node, and 100 µs of simulated time.
    pub fn step(&mut self) {
        self.turn();
        if !self.stopped {
            self.net.run_for(Duration::from_micros(100));
        }
    }

    /// Milliseconds on the node's wall clock since the start of the first simulation.
    pub fn passed_ms(&self) -> u64 {
        self.wall_offset_ms + self.net.now() / 1_000_000
    }

    fn turn(&mut self) {
        if !self.stopped {
            self.stopped = !self.server.turn(None).expect("the loop does not fail");
        }
    }

    /// Runs until `condition` returns true, and returns true. Returns false if the time has passed or the node has
    /// stopped.
    pub fn run_within(
        &mut self,
        time: Duration,
        mut condition: impl FnMut(&mut World) -> bool,
    ) -> bool {
        let until = self.net.now() + time.as_nanos() as u64;
        while !condition(self) {
            if self.stopped || self.net.now() >= until {
                return false;
            }
            self.turn();
            let wake = self.server.next_wake().map_or(until, |at| at.min(until));
            // Simulated time does not advance while there are unread events.
            let taken = self.client_net.poll(None, &mut Vec::new());
            taken.expect("a simulated poll does not fail");
            if !self.stopped {
                self.net.advance(Some(wake));
            }
        }
        true
    }
}

/// A client connection.
pub struct Client {
    /// The connection, unless it was refused or closed.
    pub raw: Option<Raw>,
    /// Received bytes.
    pub received: Vec<u8>,
}

impl Client {
    /// Connects.
    pub fn new(world: &mut World) -> Client {
        Client {
            raw: world.client_net.connect(world.address, 1).ok(),
            received: Vec::new(),
        }
    }

    /// Sends bytes, which may take many steps.
    pub fn send(&mut self, mut bytes: &[u8], world: &mut World) {
        for _ in 0..STEPS_MAX {
            let Some(raw) = self.raw.filter(|_| !bytes.is_empty()) else {
                return;
            };
            match world.client_net.write(raw, bytes) {
                Ok(sent) => bytes = &bytes[sent..],
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
            world.step();
            self.receive(world);
        }
    }

    /// Reads all available bytes.
    pub fn receive(&mut self, world: &mut World) {
        let (Some(raw), mut piece) = (self.raw, [0; 4096]) else {
            return;
        };
        while let Ok(read @ 1..) = world.client_net.read(raw, &mut piece) {
            self.received.extend_from_slice(&piece[..read]);
        }
    }

    /// Closes the sending side and keeps reading.
    pub fn finish(&mut self, world: &mut World) {
        if let Some(raw) = self.raw {
            world.client_net.shutdown_write(raw);
        }
    }

    /// Closes the connection.
    pub fn close(&mut self, world: &mut World, reset: bool) {
        if let Some(raw) = self.raw.take() {
            world.client_net.close(raw, reset);
        }
    }
}
