//! `marline leave`: removes a node from its cluster, and follows the progress.
//!
//! ```text
//!   CLUSTER MYID, MAP      of the node: its name, and the other members
//!   CLUSTER MAP            of one other member: whether the node has already left
//!   CLUSTER LEAVE          of the node: the cluster has committed the removal
//!   CLUSTER MAP            of the other members in turn, until the node is not listed any more
//! ```
//!
//! The node itself cannot report the end, because it is not notified when it is removed. The other members are queried
//! in turn, since one of them may be unreachable or out of date, and the map with the latest epoch is used. The
//! removal continues without this tool, which can be interrupted and run again.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::connection::{Connection, Target};
use super::failure::ConnectionError;
use super::failure::Failure;
use super::members::{self, TIMEOUT};
use super::options::Options;
use super::output::{MoveProgress, counted, print, print_error};
use super::{EXIT_CONNECT, EXIT_ERROR, EXIT_OK, Tool, command_line, interrupt_flag};
use crate::compact::CollectMap;
use crate::config::address::Address;
use crate::topology::map::{Map, NodeId, shard_name};

/// Timeout of `CLUSTER LEAVE`. A node replies sooner, possibly with an error.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Attempts while the outcome of `CLUSTER LEAVE` is unknown. Repeating it is harmless.
const ATTEMPTS: usize = 3;
/// Time between two queries.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);
/// The tool ends if no other member has replied for this time.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(30);

/// Removes the node, and waits until it has left, for at most `wait`.
pub(super) fn run(options: &Options, wait: Option<Duration>) -> Result<i32, Failure> {
    let interrupt = interrupt_flag();
    let target = Target::new(options)?.with_default_timeout(TIMEOUT);
    let mut connection = Connection::open(&target, Some(&interrupt))?;
    let (name, map) = members::name_and_map(&target, &mut connection)?;
    let Some(node) = map.node_by_name(&name) else {
        let message =
            format!("{target} is not a member of its cluster yet; wait until it has joined");
        return Err(Failure::error(message));
    };
    let mut removal = Removal {
        options,
        target,
        node,
        map,
        queried: None,
        interrupt,
    };
    // If no other member replies, the map of the node itself is used.
    let _ = removal.query_next();
    removal.check()?;
    removal.request(&mut connection)?;
    drop(connection);
    removal.follow(wait)?;
    let hint = "its process may be stopped, and its data directory removed";
    print(format!("{removal} has left: {hint}\n").as_bytes())?;
    Ok(EXIT_OK)
}

struct Removal<'o> {
    options: &'o Options,
    target: Target<'o>,
    node: NodeId,
    /// The map with the latest epoch.
    map: Map,
    /// The member that was queried last.
    queried: Option<NodeId>,
    interrupt: Arc<AtomicBool>,
}

impl fmt::Display for Removal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} ({})", self.node, self.target)
    }
}

impl Removal<'_> {
    /// Number of replicas on the node.
    fn replicas(&self) -> u64 {
        self.map.replicas_on(self.node).len() as u64
    }

    /// Updates the map from the next other member. The error is the reason why not.
    fn query_next(&mut self) -> Result<(), String> {
        let (next, address) = self.next_member().ok_or("there is no other member")?;
        self.queried = Some(next);
        let target = self.target.with_address(address);
        let interrupt = Some(&self.interrupt);
        let map = Connection::open(&target, interrupt)
            .and_then(|mut connection| members::map(&mut connection))
            .map_err(|error| error.message(&target))?;
        if map.cluster != self.map.cluster {
            return Err(format!("{target} is in another cluster"));
        }
        if map.epoch > self.map.epoch {
            self.map = map;
        }
        Ok(())
    }

    /// The other member after the one that was queried last, in the order of their numbers.
    fn next_member(&self) -> Option<(NodeId, Address)> {
        let others = self.map.nodes.iter();
        let others = others.filter(|(node, member)| **node != self.node && !member.is_lost);
        let others: BTreeMap<NodeId, &Address> = others
            .map(|(&node, member)| (node, &member.address))
            .collect_map();
        let after = others.range(self.queried.map_or(0, |queried| queried + 1)..);
        let next = after.chain(&others).next();
        next.map(|(&node, &address)| (node, address.clone()))
    }

    /// Checks that the node can leave. Warns if shards will have too few replicas.
    fn check(&self) -> Result<(), Failure> {
        if !self.map.nodes.contains_key(&self.node) {
            return Err(Failure::error(format!(
                "{self} has already left its cluster: its process may be stopped, and its data directory removed"
            )));
        }
        let (staying, wanted) = (self.map.active_nodes(), usize::from(self.map.replicas));
        if staying == [self.node] {
            return Err(Failure::error(format!(
                "{self} is the last node of its cluster; without it the keys would be lost"
            )));
        }
        let rest = staying.iter().filter(|node| **node != self.node).count();
        if rest < wanted && staying.contains(&self.node) {
            let nodes = counted(rest as u64, "node");
            let message = format!(
                "only {nodes} will remain: each shard will have {rest} of {wanted} replicas"
            );
            print_error(Tool::Leave, &message);
        }
        Ok(())
    }

    /// Sends `CLUSTER LEAVE` until the cluster has committed the removal.
    fn request(&self, connection: &mut Connection) -> Result<(), Failure> {
        let mut attempt = 1;
        loop {
            connection.send(&[b"CLUSTER".to_vec(), b"LEAVE".to_vec()])?;
            let reply = match connection.receive_within(Some(LEAVE_TIMEOUT)) {
                Err(ConnectionError::Interrupted) => return Err(self.interrupted()),
                reply => reply?,
            };
            let is_unknown = reply
                .error()
                .is_some_and(|text| text.starts_with(b"UNKNOWN "));
            if !is_unknown || attempt == ATTEMPTS {
                reply.checked("CLUSTER LEAVE")?;
                return Ok(());
            }
            attempt += 1;
        }
    }

    /// Waits until the node is not a member any more.
    fn follow(&mut self, wait: Option<Duration>) -> Result<(), Failure> {
        let begun = Instant::now();
        let mut last_reply = begun;
        let template = "{wide_bar} {pos} of {len} replicas moved · {msg}";
        let mut progress = MoveProgress::new(Tool::Leave, self.replicas(), template);
        loop {
            let queried = self.query_next();
            if self.interrupt.load(Ordering::Relaxed) {
                return Err(self.interrupted());
            }
            match &queried {
                Ok(()) => last_reply = Instant::now(),
                Err(reason) if last_reply.elapsed() >= MEMBERS_TIMEOUT => {
                    let seconds = MEMBERS_TIMEOUT.as_secs();
                    let message = format!("no other member has replied for {seconds} s: {reason}");
                    return Err(self.stopped(EXIT_CONNECT, &message));
                }
                Err(_) => {}
            }
            if !self.map.nodes.contains_key(&self.node) {
                return Ok(());
            }
            let status = queried.err().unwrap_or_else(|| current_change(&self.map));
            show(&mut progress, self.replicas(), &status);
            if wait.is_some_and(|wait| begun.elapsed() >= wait) {
                let replicas = counted(self.replicas(), "replica");
                let message = format!("{self} still has {replicas}");
                return Err(self.stopped(EXIT_ERROR, &message));
            }
            thread::sleep(QUERY_INTERVAL);
        }
    }

    fn interrupted(&self) -> Failure {
        self.stopped(EXIT_CONNECT, "interrupted")
    }

    /// The failure of a tool that ends before the removal.
    fn stopped(&self, code: i32, message: &str) -> Failure {
        let member = self.next_member().map(|(_, address)| address);
        let member = member.map_or_else(|| self.target.to_string(), |it| it.for_clients());
        let hint = format!(
            "The removal continues. To follow it, run marline leave again, or: marline cli {} --cluster",
            command_line::connection(self.options, &member)
        );
        Failure::Exit(code, format!("{message}\n{hint}"))
    }
}

/// Describes the first planned change of a shard's replicas; empty if there is none.
fn current_change(map: &Map) -> String {
    let mut changes = map.every_placement().filter_map(|(shard, placement)| {
        Some((
            shard_name(shard),
            &placement.replicas,
            placement.next.as_ref()?,
        ))
    });
    let Some((shard, now, next)) = changes.next() else {
        return String::new();
    };
    match next.iter().find(|replica| !now.contains(replica)) {
        Some(new) => format!("moving shard {shard} to {}", map.describe(new.node())),
        None => format!("removing a replica of shard {shard}"),
    }
}

/// Shows how many replicas are left, and what the cluster is doing.
fn show(progress: &mut MoveProgress, replicas: u64, status: &str) {
    let total = progress.bar.length().unwrap_or(0);
    progress.bar.set_message(status.to_owned());
    progress.bar.set_position(total.saturating_sub(replicas));
    let separator = if status.is_empty() { "" } else { ": " };
    let left = counted(replicas, "replica");
    progress.report(
        replicas.to_string(),
        &format!("{left} to move{separator}{status}"),
    );
}

#[cfg(test)]
mod tests {
    use super::super::options::{self, Parsed};
    use super::*;

    const MAP: &str = "cluster 00c0ffee00c0ffee\nepoch 12\nshards 2\nreplicas 2\nnext-node 5\n\
        node 1 1111111111111111111111111111111111111111 127.0.0.1:8001\n\
        node 2 2222222222222222222222222222222222222222 127.0.0.1:8002 leaving\n\
        node 3 3333333333333333333333333333333333333333 127.0.0.1:8004 lost\n\
        node 4 4444444444444444444444444444444444444444 127.0.0.1:8004\n\
        meta 1.1 2.1\nshard 0 1.1 3.1\nshard 1 2.1 3.1 > 4.12 3.1\n";

    fn map() -> Map {
        Map::decode(MAP.as_bytes()).unwrap()
    }

    #[test]
    fn other_members_are_queried_in_turn_unless_their_address_is_reassigned() {
        let args = ["127.0.0.1:8002".to_owned()];
        let Ok(Parsed::Run(options)) = options::parse(Tool::Leave, &args, |_| None) else {
            panic!("options");
        };
        let mut removal = Removal {
            options: &options,
            target: Target::new(&options).unwrap(),
            node: 2,
            map: map(),
            queried: None,
            interrupt: Arc::default(),
        };
        let mut next = || {
            removal.queried = removal.next_member().map(|(node, _)| node);
            removal.queried
        };
        assert_eq!([next(), next(), next()], [Some(1), Some(4), Some(1)]);
        assert_eq!(removal.replicas(), 2, "shard 1 and the meta shard");
        assert_eq!(removal.to_string(), "node 2 (127.0.0.1:8002)");
        let Failure::Exit(EXIT_CONNECT, message) = removal.interrupted() else {
            panic!("exit code");
        };
        let hint = "marline cli -h 127.0.0.1:8004 --cluster";
        assert!(message.contains(hint), "{message}");
    }

    #[test]
    fn the_current_change_is_described() {
        assert_eq!(
            current_change(&map()),
            "moving shard 1 to node 4 at 127.0.0.1:8004"
        );
        let fewer = MAP.replace("shard 0 1.1 3.1", "shard 0 1.1 3.1 4.2 > 1.1 4.2");
        let fewer = Map::decode(fewer.as_bytes()).unwrap();
        assert_eq!(current_change(&fewer), "removing a replica of shard 0");
        let unchanged = MAP.replace(" > 4.12 3.1", "");
        let unchanged = Map::decode(unchanged.as_bytes()).unwrap();
        assert_eq!(current_change(&unchanged), "");
    }
}
