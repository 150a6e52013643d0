//! `marline demo`: three nodes on this machine, of which the leader is killed while one connection counts.
//!
//! The nodes are processes of this program, with their data in a temporary directory. When the demo ends, they are
//! stopped and the directory is removed.

#![expect(
    clippy::disallowed_methods,
    reason = "the tool runs outside the reactor: it blocks, and reads the clock itself"
)]

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};

use super::offline::{EXIT_ERROR, EXIT_OK, parse_arguments, print, print_error, usage_error};
use super::options::table;
use crate::client::Client;
use crate::data::opening::kernel_entropy;

const TOOL: &str = "demo";
const USAGE: &str = "\
Usage: marline demo

Starts three nodes on this machine, counts with INCR on one connection, and kills the leader meanwhile. Afterwards the
nodes go on working, to be tried out. Ctrl-C stops them and removes their data.

Exit codes: 0 done · 1 failed · 2 usage";

const NODES: usize = 3;
/// The file with the cluster secret.
const SECRET: &str = "cluster-secret";
/// The first ports to try; HTTP has the same plus 100.
const PORTS: std::ops::Range<u16> = 8001..8091;
const HTTP_OFFSET: u16 = 100;
/// How long the connection counts before and after the leader is killed.
const PHASE: Duration = Duration::from_secs(3);
/// Time between two writes.
const PAUSE: Duration = Duration::from_millis(1);
/// How long nodes may take to start, or to accept a write.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the tool with the arguments after `marline demo`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    let matches = match parse_arguments(TOOL, USAGE, &table::of_offline("demo"), args) {
        Ok(matches) => matches,
        Err(code) => return code,
    };
    if let Some(word) = matches.free.first() {
        return usage_error(TOOL, &format!("unexpected argument '{word}'"));
    }
    let interrupt = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        let _ = signal_hook::flag::register(signal, Arc::clone(&interrupt));
    }
    let result = Demo::start(interrupt).and_then(|mut demo| demo.play());
    match result {
        Ok(()) => EXIT_OK,
        Err(Failure::Interrupted) => {
            print("stopped; the data is removed\n");
            EXIT_OK
        }
        Err(Failure::Error(error)) => {
            print_error(TOOL, &error);
            EXIT_ERROR
        }
    }
}

/// Why the demo ends.
enum Failure {
    Interrupted,
    Error(String),
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::Error(error.to_string())
    }
}

struct Demo {
    home: PathBuf,
    ports: Vec<u16>,
    nodes: Vec<Option<Child>>,
    interrupt: Arc<AtomicBool>,
    /// The last reply to INCR.
    count: u64,
    /// The node that is killed after the next INCR is sent.
    killed: Option<usize>,
}

impl Demo {
    fn start(interrupt: Arc<AtomicBool>) -> Result<Demo, Failure> {
        let home = std::env::temp_dir().join(format!("marline-demo-{}", std::process::id()));
        DirBuilder::new().mode(0o700).create(&home)?;
        let mut demo = Demo {
            home,
            ports: free_ports()?,
            nodes: Vec::new(),
            interrupt,
            count: 0,
            killed: None,
        };
        demo.create_secret()?;
        for node in 0..NODES {
            let process = demo.launch(node)?;
            demo.nodes.push(Some(process));
        }
        Ok(demo)
    }

    /// Without a secret, every process of this machine could connect as a node.
    fn create_secret(&self) -> io::Result<()> {
        let mut secret = [0; 32];
        kernel_entropy()(&mut secret);
        let mut options = File::options();
        let options = options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(self.home.join(SECRET))?;
        secret
            .iter()
            .try_for_each(|byte| write!(file, "{byte:02x}"))
    }

    fn launch(&self, node: usize) -> io::Result<Child> {
        let members: Vec<String> = (0..NODES).map(|node| self.address(node)).collect();
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(node))?;
        Command::new(std::env::current_exe()?)
            .args(["--port", &self.ports[node].to_string()])
            .args(["--cluster", &members.join(",")])
            .arg("--cluster-secret-file")
            .arg(self.home.join(SECRET))
            .arg("--data")
            .arg(self.home.join(format!("node-{}", node + 1)))
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
    }

    fn log(&self, node: usize) -> PathBuf {
        self.home.join(format!("node-{}.log", node + 1))
    }

    fn address(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.ports[node])
    }

    fn play(&mut self) -> Result<(), Failure> {
        let mut leader = self.wait_for_leader()?;
        print("Three nodes work as one server:\n");
        for node in 0..NODES {
            let port = self.ports[node];
            let web = port + HTTP_OFFSET;
            print(&format!(
                "  node {}   nc 127.0.0.1 {port}   http://127.0.0.1:{web}/\n",
                node + 1
            ));
        }
        let other = (leader + 1) % NODES;
        print(&format!(
            "\nOne connection to node {} counts with INCR …\n",
            other + 1
        ));
        let stream = TcpStream::connect(self.address(other))?;
        stream.set_read_timeout(Some(START_TIMEOUT))?;
        let mut connection = BufReader::new(stream);
        let (_, longest) = self.count_for(&mut connection, PHASE)?;
        print(&format!(
            "  1 to {}, each on two disks before its reply; the slowest took {} ms\n",
            self.count,
            longest.as_millis()
        ));
        print(&format!(
            "\nNode {} leads. It is killed (kill -9) while an INCR is on its way …\n",
            leader + 1
        ));
        self.killed = Some(leader);
        let (slowest, longest) = self.count_for(&mut connection, PHASE)?;
        print(&format!(
            "  … {}, {slowest} after {:.1} s for the next leader, {} …\n",
            slowest - 1,
            longest.as_secs_f64(),
            slowest + 1
        ));
        print(&format!(
            "\n1 to {} on the same connection: no error, no gap, no repeat\n",
            self.count
        ));
        self.nodes[leader] = Some(self.launch(leader)?);
        let stopped = leader;
        leader = self.wait_for_leader()?;
        print(&format!(
            "Node {} is back. Node {} leads now.\n\nTry it out; Ctrl-C stops the nodes and removes their data.\n",
            stopped + 1,
            leader + 1
        ));
        // The user may stop nodes or change the counter now.
        let mut client = Client::connect(&[&self.address(other)])?;
        loop {
            self.check()?;
            let _ = client.incr("counter");
            thread::sleep(PAUSE);
        }
    }

    /// Waits until all nodes answer and one of them leads. Returns that one.
    fn wait_for_leader(&mut self) -> Result<usize, Failure> {
        let start = Instant::now();
        while start.elapsed() < START_TIMEOUT {
            self.check()?;
            let leaders: Vec<Option<usize>> =
                (0..NODES).map(|node| self.leader_seen_by(node)).collect();
            if let Some(leader) = leaders[0].filter(|_| leaders.iter().all(|it| *it == leaders[0]))
            {
                return Ok(leader);
            }
            thread::sleep(Duration::from_millis(50));
        }
        let log = fs::read_to_string(self.log(0)).unwrap_or_default();
        let line = log.lines().last().unwrap_or_default();
        Err(Failure::Error(format!(
            "the nodes have not started: {line}"
        )))
    }

    /// The node that leads, according to this one.
    fn leader_seen_by(&self, node: usize) -> Option<usize> {
        let client = Client::builder().nodes([self.address(node)]).retries(0);
        let leaders = client.connect().ok()?.leaders().ok()?;
        (0..NODES).find(|&node| leaders.get(&self.address(node)) == Some(&1))
    }

    /// Counts for some time, and at least twice. Any reply but the next number is an error. Returns the number that
    /// took longest, and how long.
    fn count_for(
        &mut self,
        connection: &mut BufReader<TcpStream>,
        time: Duration,
    ) -> Result<(u64, Duration), Failure> {
        let (start, mut slowest) = (Instant::now(), (0, Duration::ZERO));
        while start.elapsed() < time || slowest.0 == self.count {
            let (sent, mut reply) = (Instant::now(), String::new());
            connection.get_mut().write_all(b"INCR counter\r\n")?;
            if let Some(node) = self.killed.take() {
                self.kill(node);
            }
            let read = connection.read_line(&mut reply);
            // Ctrl-C also reaches the nodes.
            self.check()?;
            read?;
            self.count += 1;
            if reply != format!(":{}\r\n", self.count) {
                let text = format!(
                    "INCR counter has returned {reply:?} instead of {}",
                    self.count
                );
                return Err(Failure::Error(text));
            }
            if sent.elapsed() > slowest.1 {
                slowest = (self.count, sent.elapsed());
            }
            thread::sleep(PAUSE);
        }
        Ok(slowest)
    }

    fn kill(&mut self, node: usize) {
        if let Some(mut process) = self.nodes[node].take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    fn check(&self) -> Result<(), Failure> {
        match self.interrupt.load(Ordering::Relaxed) {
            true => Err(Failure::Interrupted),
            false => Ok(()),
        }
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        for node in 0..self.nodes.len() {
            self.kill(node);
        }
        remove(&self.home);
    }
}

fn remove(home: &Path) {
    if let Err(error) = fs::remove_dir_all(home) {
        let _ = writeln!(io::stderr(), "cannot remove {}: {error}", home.display());
    }
}

/// Consecutive ports that are free, also those for HTTP.
fn free_ports() -> Result<Vec<u16>, Failure> {
    let is_free =
        |port: u16| TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).is_ok();
    let ports = |first: u16| first..first + NODES as u16;
    let mut firsts = PORTS.step_by(10);
    let first =
        firsts.find(|&first| ports(first).all(|port| is_free(port) && is_free(port + HTTP_OFFSET)));
    match first {
        Some(first) => Ok(ports(first).collect()),
        None => Err(Failure::Error(
            "all ports from 8001 to 8093 are taken".to_owned(),
        )),
    }
}
