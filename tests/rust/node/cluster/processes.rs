//! Clusters of real processes, and clients that play scenarios.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::node_process::{BINARY, NodeProcess};

/// Timeout for every line and condition.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Ports below those of outgoing connections, which could take the port of a node that has not started yet.
const PORTS: Range<u16> = 10_200..31_500;

pub(crate) struct Client {
    stream: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        let mut client = Client {
            stream: BufReader::new(stream),
        };
        client.send("HELLO LINE");
        client.read_line();
        client
    }

    pub(crate) fn send(&mut self, text: &str) {
        let stream = self.stream.get_mut();
        stream.write_all(format!("{text}\r\n").as_bytes()).unwrap();
    }

    pub(crate) fn read_line(&mut self) -> String {
        let mut line = String::new();
        if let Err(error) = self.stream.read_line(&mut line) {
            panic!("no reply ({error}), received {line:?}");
        }
        line.trim_end().to_owned()
    }

    /// Sends a command and returns its reply: a line, or the lines of a text between two empty ones.
    pub(crate) fn request(&mut self, text: &str) -> String {
        self.send(text);
        let mut reply = self.read_line();
        if reply.is_empty() {
            let lines =
                std::iter::from_fn(|| Some(self.read_line()).filter(|line| !line.is_empty()));
            reply = lines.collect::<Vec<_>>().join("\n");
        }
        reply
    }
}

pub(crate) struct Cluster {
    home: PathBuf,
    shards: u16,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) nodes: Vec<Option<NodeProcess>>,
    pub(crate) clients: BTreeMap<String, Client>,
    _reservations: Vec<Vec<UdpSocket>>,
}

/// Reserves a free port, and those for HTTP and SQL, as the scenarios do: by UDP sockets with the same numbers.
fn reserve(port: u16) -> Option<Vec<UdpSocket>> {
    let bind = |offset| {
        let address = ("127.0.0.1", port + offset);
        let reservation = UdpSocket::bind(address).ok()?;
        // A process that another test forks could keep a listener open, so a connection shows that the port is free.
        TcpStream::connect(address).is_err().then_some(reservation)
    };
    [0, 100, 200].into_iter().map(bind).collect()
}

impl Cluster {
    pub(crate) fn start(name: &str, shards: u16) -> Cluster {
        let reservations: Vec<_> = PORTS.filter_map(reserve).take(3).collect();
        let addresses = reservations.iter().map(|it| it[0].local_addr().unwrap());
        let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("cluster-{name}"));
        let _ = fs::remove_dir_all(&home);
        let mut cluster = Cluster {
            home,
            shards,
            addresses: addresses.collect(),
            nodes: Vec::new(),
            clients: BTreeMap::new(),
            _reservations: reservations,
        };
        for node in 0..3 {
            let process = cluster.launch(node);
            cluster.nodes.push(Some(process));
        }
        cluster.wait_until_ready();
        cluster
    }

    fn launch(&self, node: usize) -> NodeProcess {
        let list: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        let mut command = Command::new(BINARY);
        command
            .args(["--port", &self.addresses[node].port().to_string()])
            .arg("--data")
            .arg(self.home.join(node.to_string()))
            .args(["--cluster", &list.join(",")])
            .args(["--shards", &self.shards.to_string()])
            .stderr(Stdio::null());
        NodeProcess::spawn(&mut command)
    }

    /// Waits until every running node can reach every shard.
    pub(crate) fn wait_until_ready(&self) {
        let until = Instant::now() + TIMEOUT;
        for (node, _) in self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, one)| one.is_some())
        {
            while !self.reaches_all_shards(node) {
                assert!(
                    Instant::now() < until,
                    "node {node} does not reach all shards"
                );
                thread::sleep(Duration::from_millis(20));
            }
        }
    }

    fn reaches_all_shards(&self, node: usize) -> bool {
        TcpStream::connect(self.addresses[node]).is_ok_and(|_| {
            let mut client = Client::connect(self.addresses[node]);
            client.request("DBSIZE").parse::<u64>().is_ok()
        })
    }

    pub(crate) fn client(&mut self, name: &str) -> &mut Client {
        let node: usize = name[..1].parse().unwrap();
        let address = self.addresses[node - 1];
        let client = self.clients.entry(name.to_owned());
        client.or_insert_with(|| Client::connect(address))
    }

    /// The nodes that lead a shard, each with one of its shards. Nodes are counted from 1.
    pub(crate) fn leaders(&mut self) -> Vec<(usize, u16)> {
        let mut leaders = Vec::new();
        for node in 1..=3 {
            let status = self.client(&node.to_string()).request("REPL STATUS");
            let led = status
                .split("shard=")
                .find(|line| line.contains("role=leader") && !line.starts_with("meta"));
            let number = led.and_then(|line| line.split(' ').next()?.parse().ok());
            leaders.extend(number.map(|number| (node, number)));
        }
        leaders
    }

    pub(crate) fn play(&mut self, scenario: &str) {
        let mut lines = scenario
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty());
        while let Some(line) = lines.next() {
            println!("{line}");
            let (name, rest) = line.split_at(line.find(['>', '<']).unwrap());
            let (mark, text) = rest.split_at(1);
            let (expected, got) = match mark {
                ">" => {
                    self.client(name).send(text.trim());
                    (lines.next().unwrap(), self.client(name).read_line())
                }
                _ => (text.trim(), self.client(name).read_line()),
            };
            match expected.strip_suffix('…') {
                Some(begin) => assert!(got.starts_with(begin), "{line}: {got}"),
                None => assert_eq!(got, expected, "{line}"),
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.clear();
        let _ = fs::remove_dir_all(&self.home);
    }
}
