//! `marline demo grow`: one node under load becomes three and then six, and one is killed while the cache is spread.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::load::{self, KEYS, PREFIX};
use super::nodes::{Failure, HTTP_OFFSET, Nodes};
use crate::tools::offline::print;
use crate::tools::resp;
use crate::topology::map::Map;
use crate::wire::decode::Value;

const NODES: usize = 6;
const REPLICAS: usize = 3;
/// The node that is killed, and at which percent of the move. The clients are connected to the first one.
const KILLED: usize = 4;
const KILLED_PERCENT: i64 = 40;
/// Slow enough to watch the move.
const MOVE_RATE: &str = "4mb";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long each stage may take.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Time in which the nodes measure their memory and send it to the others.
const REPORT_TIME: Duration = Duration::from_millis(2500);

/// Runs until Ctrl-C.
pub(super) fn play(interrupt: Arc<AtomicBool>) -> Result<(), Failure> {
    let mut nodes = Nodes::new(NODES, interrupt)?;
    let result = grow_under_load(&mut nodes);
    // Ctrl-C also reaches the nodes, so that commands fail.
    nodes.check().and(result)?;
    print("\nTry it out; Ctrl-C stops the nodes and removes their data.");
    loop {
        nodes.check()?;
        thread::sleep(POLL_INTERVAL);
    }
}

fn grow_under_load(nodes: &mut Nodes) -> Result<(), Failure> {
    let (address, port, stop) = (nodes.address(0), nodes.ports[0], AtomicBool::new(false));
    nodes.launch(0, &[])?;
    wait_for(nodes, "the first node", || call(nodes, &["DBSIZE"]).ok())?;
    print(&format!(
        "One node   nc 127.0.0.1 {port}   http://127.0.0.1:{}/",
        port + HTTP_OFFSET
    ));
    load::fill(&mut load::connect(&address)?)?;
    print(&format!(
        "\nIt has a job queue and a cache of {KEYS} keys. Two connections use them from now on."
    ));
    let (grown, [jobs, updates]) = thread::scope(|scope| {
        let clients = [
            scope.spawn(|| load::use_queue(&address, &stop)),
            scope.spawn(|| load::use_cache(&address, &stop)),
        ];
        let grown = grow(nodes);
        stop.store(true, Ordering::Relaxed);
        (
            grown,
            clients.map(|it| it.join().expect("a client does not panic")),
        )
    });
    let ((), jobs, updates) = (grown?, jobs?, updates?);
    print(&format!(
        "\n{jobs} jobs and {updates} updates of the cache on the same connections: no error, no loss, no repeat"
    ));
    Ok(())
}

fn grow(nodes: &mut Nodes) -> Result<(), Failure> {
    print_memory(nodes)?;
    print("\nTwo nodes join (marline --join). Each gets a copy, so that one may fail.");
    join(nodes, 1..REPLICAS)?;
    print("\nThree more join. They hold nothing yet.");
    join(nodes, REPLICAS..NODES)?;
    print(&format!(
        "\nThe cache is spread (marline spread {PREFIX}). The queue stays in one shard."
    ));
    call(nodes, &["CONFIG", "SET", "move-rate", MOVE_RATE])?;
    call(nodes, &["CLUSTER", "SPREAD", PREFIX])?;
    let percent = wait_for(nodes, "the move", || {
        progress(nodes).filter(|&it| it >= KILLED_PERCENT)
    })?;
    nodes.kill(KILLED);
    print(&format!(
        "  {percent} %: node {} is killed (kill -9)",
        KILLED + 1
    ));
    wait_for(nodes, "the end of the move", || {
        progress(nodes).filter(|&it| it == 100)
    })?;
    print(&format!(
        "  100 %: the move is complete\n\nNode {} starts again and catches up.",
        KILLED + 1
    ));
    nodes.launch(KILLED, &["--join", &nodes.address(0)])?;
    wait_for_copies(nodes, NODES)?;
    call(nodes, &["CONFIG", "SET", "move-rate", "0"])?;
    print_memory(nodes)
}

fn join(nodes: &mut Nodes, added: Range<usize>) -> Result<(), Failure> {
    for node in added.clone() {
        nodes.launch(node, &["--join", &nodes.address(0)])?;
        // One after the other, so that their numbers follow their ports.
        wait_for(nodes, "a node to join", || {
            map(nodes).filter(|it| it.nodes.len() > node)
        })?;
    }
    wait_for_copies(nodes, added.end)?;
    print_memory(nodes)
}

/// Waits until so many nodes have all copies of all keys together, and no replica moves.
fn wait_for_copies(nodes: &Nodes, count: usize) -> Result<(), Failure> {
    let keys = |node| {
        let info = load::connect(&nodes.address(node))
            .ok()?
            .call(&["INFO", "KEYSPACE"])
            .ok()?;
        Some(
            info.text()?
                .split_once("db0:")
                .and_then(|it| number_in(it.1, "keys"))
                .unwrap_or(0),
        )
    };
    wait_for(nodes, "the replicas", || {
        let is_placed = map(nodes)?
            .every_placement()
            .all(|(_, it)| it.replicas.len() >= REPLICAS && it.next.is_none());
        // The queue is one more key.
        (0..count)
            .map(keys)
            .sum::<Option<u64>>()
            .filter(|&it| is_placed && it == (REPLICAS * (KEYS + 1)) as u64)
    })
    .map(drop)
}

fn wait_for<T>(nodes: &Nodes, what: &str, found: impl Fn() -> Option<T>) -> Result<T, Failure> {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        nodes.check()?;
        if let Some(found) = found() {
            return Ok(found);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(Failure::Error(format!(
        "timed out after {} s of waiting for {what}",
        TIMEOUT.as_secs()
    )))
}

fn call(nodes: &Nodes, words: &[&str]) -> Result<Value, Failure> {
    Ok(load::connect(&nodes.address(0))?.call(words)?)
}

fn map(nodes: &Nodes) -> Option<Map> {
    Map::decode(call(nodes, &["CLUSTER", "MAP"]).ok()?.text()?.as_bytes()).ok()
}

/// The percent of the cache that has moved. Its range is the last one.
fn progress(nodes: &Nodes) -> Option<i64> {
    let ranges = call(nodes, &["CLUSTER", "RANGES"]).ok()?;
    match resp::field(resp::items(&ranges).last()?, "progress")? {
        Value::Int(percent) => Some(*percent),
        _ => None,
    }
}

/// A number in a line of INFO, whose fields have the form `name=value,`.
fn number_in(line: &str, name: &str) -> Option<u64> {
    line.split(',')
        .find_map(|it| it.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

fn print_memory(nodes: &Nodes) -> Result<(), Failure> {
    thread::sleep(REPORT_TIME);
    let info = call(nodes, &["INFO", "NODES"])?;
    let states = info
        .text()
        .unwrap_or_default()
        .lines()
        .filter(|it| it.starts_with("node"));
    for (number, state) in (1..).zip(states) {
        let mib = number_in(state, "memory").unwrap_or(0) >> 20;
        print(&format!(
            "  node {number} {mib:3} MiB  {}",
            "█".repeat(mib as usize)
        ));
    }
    Ok(())
}
