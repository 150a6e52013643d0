//! `marline demo`: three nodes on this machine, of which the leader is killed while one connection counts.
//!
//! `marline demo grow` is in `grow`, with its clients in `load`. `nodes` has the processes of both.

#![expect(
    clippy::disallowed_methods,
    reason = "the tool runs outside the reactor: it blocks, and reads the clock itself"
)]

mod grow;
mod load;
mod nodes;

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};

use super::EXIT_OK;
use super::offline::{CommandLine, ToolError, print, run_tool, usage_error};
use super::options::table;
use crate::client::Client;
use nodes::{Failure, HTTP_OFFSET, Nodes};

const USAGE: &str = "\
Usage: marline demo [grow]

Starts three nodes on this machine, counts with INCR on one connection, and kills the leader meanwhile. Afterwards the
counter stops, and the nodes are yours to try out. Ctrl-C stops them and removes their data.

With grow, one node with a job queue and a cache under load grows to three nodes and then to six. The cache is spread
over them, and a node is killed in the middle of that move.

Exit codes: 0 done · 1 failed · 2 usage";

const NODES: usize = 3;
/// How long the connection counts before and after the leader is killed.
const PHASE: Duration = Duration::from_secs(3);
/// Time between two writes.
const PAUSE: Duration = Duration::from_millis(1);
/// Time between two checks of the nodes, or for Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long nodes may take to start, or to accept a write.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the tool with the arguments after `marline demo`, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    run_tool("demo", USAGE, &table::of_offline("demo"), args, run_demo)
}

fn run_demo(line: &CommandLine) -> Result<i32, ToolError> {
    let matches = &line.matches;
    let grows = matches.free.first().is_some_and(|it| it == "grow");
    if let Some(word) = matches.free.get(usize::from(grows)) {
        return Err(usage_error(format!("unexpected argument '{word}'")));
    }
    let interrupt = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        let _ = signal_hook::flag::register(signal, Arc::clone(&interrupt));
    }
    let result = match grows {
        true => grow::play(interrupt),
        false => Demo::start(interrupt).and_then(|mut demo| demo.play()),
    };
    match result {
        Ok(()) => {}
        Err(Failure::Interrupted) => print("stopped; the data is removed\n"),
        Err(Failure::Error(error)) => return Err(error.into()),
    }
    Ok(EXIT_OK)
}

struct Demo {
    nodes: Nodes,
    /// The last reply to INCR.
    count: u64,
    /// The node that is killed after the next INCR is sent.
    killed: Option<usize>,
}

impl Demo {
    fn start(interrupt: Arc<AtomicBool>) -> Result<Demo, Failure> {
        let mut demo = Demo {
            nodes: Nodes::new(NODES, interrupt)?,
            count: 0,
            killed: None,
        };
        (0..NODES).try_for_each(|node| demo.launch(node))?;
        Ok(demo)
    }

    fn launch(&mut self, node: usize) -> io::Result<()> {
        let members: Vec<String> = (0..NODES).map(|node| self.nodes.address(node)).collect();
        self.nodes.launch(node, &["--cluster", &members.join(",")])
    }

    fn play(&mut self) -> Result<(), Failure> {
        let leader = self.wait_for_leader()?;
        print("Three nodes work as one server:\n");
        for node in 0..NODES {
            let port = self.nodes.ports[node];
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
        let stream = TcpStream::connect(self.nodes.address(other))?;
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
        self.launch(leader)?;
        self.wait_until_equal()?;
        print(&format!("Node {} is back and has caught up.\n", leader + 1));
        self.invite(other, leader);
        loop {
            self.nodes.check()?;
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Prints how to watch on one node what is written on another.
    fn invite(&self, watched: usize, written: usize) {
        let watched = format!("nc 127.0.0.1 {}", self.nodes.ports[watched]);
        let written = format!("nc 127.0.0.1 {}", self.nodes.ports[written]);
        print(&format!(
            "\nTry it out; Ctrl-C stops the nodes and removes their data.\n\
             To watch a write replicate, type this in two other terminals, the left one first:\n\n  \
             {watched:24}{written}\n  {:24}SET greeting hello\n",
            "REPL TAIL"
        ));
    }

    /// Waits until all nodes have applied the same writes, so that `REPL TAIL` shows no late `INCR` on any of them.
    fn wait_until_equal(&self) -> Result<(), Failure> {
        let digest = |node: usize| {
            let mut client = load::connect(&self.nodes.address(node)).ok()?;
            client.call(&["REPL", "DIGEST"]).ok()
        };
        let start = Instant::now();
        while start.elapsed() < START_TIMEOUT {
            self.nodes.check()?;
            let first = digest(0);
            if first.is_some() && (1..NODES).all(|node| digest(node) == first) {
                return Ok(());
            }
            thread::sleep(POLL_INTERVAL);
        }
        let text = "the restarted node has not caught up";
        Err(Failure::Error(text.to_owned()))
    }

    /// Waits until all nodes answer and one of them leads. Returns that one.
    fn wait_for_leader(&mut self) -> Result<usize, Failure> {
        let start = Instant::now();
        while start.elapsed() < START_TIMEOUT {
            self.nodes.check()?;
            let leaders: Vec<Option<usize>> =
                (0..NODES).map(|node| self.leader_seen_by(node)).collect();
            if let Some(leader) = leaders[0].filter(|_| leaders.iter().all(|it| *it == leaders[0]))
            {
                return Ok(leader);
            }
            thread::sleep(POLL_INTERVAL);
        }
        let log = fs::read_to_string(self.nodes.log(0)).unwrap_or_default();
        let line = log.lines().last().unwrap_or_default();
        Err(Failure::Error(format!(
            "the nodes have not started: {line}"
        )))
    }

    /// The node that leads, according to this one.
    fn leader_seen_by(&self, node: usize) -> Option<usize> {
        let client = Client::builder()
            .nodes([self.nodes.address(node)])
            .retries(0);
        let leaders = client.connect().ok()?.leaders().ok()?;
        (0..NODES).find(|&node| leaders.get(&self.nodes.address(node)) == Some(&1))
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
                self.nodes.kill(node);
            }
            let read = connection.read_line(&mut reply);
            // Ctrl-C also reaches the nodes.
            self.nodes.check()?;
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
}
