//! The language of the scenarios. Each line is a step that must succeed:
//!
//! ```text
//! start 1 2 3            join 4               started as a node that joins an existing cluster
//! crash 1                power failure: the disk loses what was not synced
//! kill 1                 the process is killed; the disk keeps everything
//! restart 1              crash and start
//! power off              all running nodes crash
//! pause 1                resume 1
//! suspend 1              like pause, but the monotonic clock of the machine stands still
//! vanish 1               like crash, but the connections are not closed
//! move 1 to 127.0.0.1:9001                    from its next start on, the node has this address
//! exchange 1 and 2       likewise, each has the other's address
//! secrets of 2 are new old                    cluster secrets, the first for proofs; at the start, all have `right`
//! downgrade 1            upgrade 1            from its next start on, the node has the last release, or this one
//! wipe 2                 the disk becomes empty; a running node crashes first
//! back up 1              restore 1            saves the disk, and replaces it by the saved one; the node crashes first
//! halt 1 at file-renamed the node stops at the next hit of this failpoint; `after 3`: three hits later
//! 1 halts within 3 s     the node has stopped at its failpoint
//!
//! partition 1 from 2 3   cut 1 to 2           in both directions, and in one
//! slow 1 from 2 3 by 30 ms                    lossy 1 from 2 3 by 20 %
//! clog 1 to 2 for 3 s    reset 1 and 2        heal
//! disk of 3 takes 50 ms  disk of 3 hangs for 20 s
//! clock of 1 jumps -2 h  clock of 1 drifts -20 %
//!
//! node 1: SET a 1 -> OK  a command and its reply; ` or ` separates alternatives, `*` stands for the rest of a line
//! node 1 receives GET a  a command without waiting for the reply
//! node 1 replies 1       the reply to the oldest such command; `within 3 s`: by then
//! write 20 values of 512 KiB                  under different keys; `to one key`: all under the same
//! load begins            load ends            clients of all running nodes increment counters and check the replies
//!
//! sleep 300 ms
//! old is leader of a     gives a node a name; also `old is follower of a` and `old has no replica of a`
//! a has a leader within 2 s                   a node that is running, not paused, and not named `old`
//! all have leaders within 3 s                 for every shard
//! rebalanced within 60 s                      the placement of all replicas is final
//! replicas are equal     within a few seconds
//! ```
//!
//! Nodes are given by number, by name, as `all`, or as `rest` (all nodes not mentioned earlier in the line).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use marline::node::peers::{OLDEST_VERSION, VERSION};
use marline::testing::failpoint::Point;

use super::world::plan::Plan;
use super::world::{Backup, Client, World};

/// Timeout for the reply to an earlier command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a scenario in a cluster without running nodes.
pub fn play(seed: u64, text: &str) -> World {
    play_in(World::new(Plan::new(seed)), text)
}

/// Runs a scenario in a bootstrapped cluster.
pub fn play_bootstrapped(seed: u64, text: &str) -> World {
    play_in(World::bootstrapped(Plan::new(seed)), text)
}

/// Runs a scenario in this cluster.
pub fn play_in(world: World, text: &str) -> World {
    let mut scenario = Scenario {
        world,
        names: BTreeMap::new(),
        pending: BTreeMap::new(),
        clock_skews_ms: BTreeMap::new(),
        backups: BTreeMap::new(),
    };
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    for line in lines.filter(|line| !line.starts_with('#')) {
        scenario.world.log(&format!("-- {line}"));
        if let Err(why) = scenario.step(line) {
            panic!("{line}\n    {why}");
        }
    }
    scenario.world
}

struct Scenario {
    world: World,
    names: BTreeMap<String, usize>,
    /// Clients that wait for a reply, by node.
    pending: BTreeMap<usize, VecDeque<Client>>,
    clock_skews_ms: BTreeMap<usize, i64>,
    /// Saved disks.
    backups: BTreeMap<usize, Backup>,
}

type Outcome = Result<(), String>;

impl Scenario {
    fn step(&mut self, line: &str) -> Outcome {
        let words: Vec<&str> = line.split_whitespace().collect();
        let crash_if_up = |world: &mut World, node| {
            if world.is_up(node) {
                world.crash(node);
            }
        };
        match words[..] {
            ["start", ..] => self.each(&words[1..], World::start)?,
            ["join", ..] => self.each(&words[1..], |world, node| {
                world.join_on_start(node);
                world.start(node);
            })?,
            ["crash", ..] => self.each(&words[1..], World::crash)?,
            ["kill", ..] => self.each(&words[1..], World::kill)?,
            ["restart", ..] => self.each(&words[1..], |world, node| {
                crash_if_up(world, node);
                world.start(node);
            })?,
            ["power", "off"] => self.each(&["all"], crash_if_up)?,
            ["pause", ..] => self.each(&words[1..], World::pause)?,
            ["suspend", ..] => self.each(&words[1..], World::suspend)?,
            ["resume", ..] => self.each(&words[1..], World::resume)?,
            ["vanish", ..] => self.each(&words[1..], World::vanish)?,
            ["move", node, "to", address] => {
                let address = address.parse().map_err(|_| "not an address")?;
                self.world.set_address(self.node(node)?, address);
            }
            ["exchange", one, "and", other] => {
                let nodes = [self.node(one)?, self.node(other)?];
                let addresses = nodes.map(|node| self.world.address(node));
                self.world.set_address(nodes[0], addresses[1]);
                self.world.set_address(nodes[1], addresses[0]);
            }
            ["secrets", "of", node, "are", ref names @ ..] => {
                self.world.set_secrets(self.node(node)?, names);
            }
            ["downgrade", ..] => self.each(&words[1..], |world, node| {
                world.set_version(node, OLDEST_VERSION);
            })?,
            ["upgrade", ..] => self.each(&words[1..], |world, node| {
                world.set_version(node, VERSION);
            })?,
            ["wipe", ..] => self.each(&words[1..], World::wipe)?,
            ["back", "up", node] => {
                let node = self.node(node)?;
                self.backups.insert(node, self.world.back_up(node));
            }
            ["restore", node] => {
                let node = self.node(node)?;
                crash_if_up(&mut self.world, node);
                let backup = self.backups.get(&node).ok_or("no backup of this node")?;
                self.world.restore(node, backup);
            }
            ["halt", node, "at", point] => self.halt(node, point, 0)?,
            ["halt", node, "at", point, "after", passes] => {
                self.halt(node, point, parse(passes)?)?;
            }
            ["sleep", number, unit] => self.world.run_for(time(number, unit)?),
            ["load", "begins"] => self.world.start_load(),
            ["load", "ends"] => self.world.finish_load()?,
            ["write", count, "values", "of", kib, "KiB"] => {
                self.write(parse(count)?, parse(kib)?, false)?;
            }
            [
                "write",
                count,
                "values",
                "of",
                kib,
                "KiB",
                "to",
                "one",
                "key",
            ] => {
                self.write(parse(count)?, parse(kib)?, true)?;
            }
            _ => return self.fault_step(line, &words),
        }
        Ok(())
    }

    /// Faults of links, disks and clocks.
    fn fault_step(&mut self, line: &str, words: &[&str]) -> Outcome {
        match *words {
            ["heal"] => self.world.heal(),
            ["cut", from, "to", ref to @ ..] => self.pairs(from, to, false, World::cut)?,
            ["partition", from, "from", ref to @ ..] => self.pairs(from, to, true, World::cut)?,
            ["slow", from, "from", ref to @ .., "by", number, unit] => {
                let most = time(number, unit)?;
                let slow = |world: &mut World, a, b| world.delay_link(a, b, most, 0);
                self.pairs(from, to, true, slow)?;
            }
            ["lossy", from, "from", ref to @ .., "by", percent, "%"] => {
                let (most, percent) = (Duration::from_millis(1), parse(percent)?);
                let slow = |world: &mut World, a, b| world.delay_link(a, b, most, percent);
                self.pairs(from, to, true, slow)?;
            }
            ["clog", from, "to", ref to @ .., "for", number, unit] => {
                let time = time(number, unit)?;
                let clog = |world: &mut World, from, to| world.clog(from, to, time);
                self.pairs(from, to, false, clog)?;
            }
            ["reset", one, "and", ref others @ ..] => {
                self.pairs(one, others, false, World::reset_connections)?;
            }
            ["disk", "of", node, "takes", number, unit] => {
                let (node, most) = (self.node(node)?, time(number, unit)?);
                self.world.slow_disk(node, Some(most));
            }
            ["disk", "of", node, "hangs", "for", number, unit] => {
                let (node, time) = (self.node(node)?, time(number, unit)?);
                self.world.stall_disk(node, time);
            }
            ["clock", "of", node, "drifts", percent, "%"] => {
                let (node, percent) = (self.node(node)?, parse(percent)?);
                self.world.set_clock_drift(node, percent);
            }
            ["clock", "of", node, "jumps", number, unit] => self.jump(node, number, unit)?,
            _ => return self.command_step(line, words),
        }
        Ok(())
    }

    /// Commands of clients, and names of nodes.
    fn command_step(&mut self, line: &str, words: &[&str]) -> Outcome {
        match *words {
            ["node", node, ..] if node.ends_with(':') => {
                let node = self.node(node.trim_end_matches(':'))?;
                let (_, text) = line.split_once(": ").ok_or("missing command")?;
                let (text, expected) = text.rsplit_once(" -> ").ok_or("missing reply")?;
                let reply = self.world.request(node, text);
                check_reply(&reply, expected)
            }
            ["node", node, "receives", ..] => {
                let node = self.node(node)?;
                let (_, text) = line.split_once(" receives ").ok_or("missing command")?;
                let client = self.world.connect(node);
                self.world.send(client, text);
                self.pending.entry(node).or_default().push_back(client);
                Ok(())
            }
            ["node", node, "replies", ref reply @ ..] => {
                let node = self.node(node)?;
                let (_, expected) = line.split_once(" replies ").ok_or("missing reply")?;
                let (expected, timeout) = match *reply {
                    [.., "within", number, unit] => {
                        let (expected, _) = expected.split_once(" within ").unwrap_or_default();
                        (expected, time(number, unit)?)
                    }
                    _ => (expected, REPLY_TIMEOUT),
                };
                let pending = self.pending.entry(node).or_default().pop_front();
                let client = pending.ok_or("no command is pending")?;
                let reply = self.world.wait_for_line(client, timeout);
                let reply = reply.unwrap_or_else(|| "(none)".to_owned());
                self.world.log(&format!("node {node} replies {reply}"));
                check_reply(&reply, expected)
            }
            [name, "is", "leader", "of", key] => {
                let shard = self.world.shard_of(key);
                let leader = self.world.leader(shard).ok_or("the shard has no leader")?;
                self.set_name(name, leader)
            }
            [name, "is", "follower", "of", key] => {
                let shard = self.world.shard_of(key);
                let leader = self.world.leader(shard);
                let named = |node: &usize| self.names.values().any(|it| it == node);
                let mut others = self.world.nodes();
                let other = others
                    .find(|node| Some(*node) != leader && self.world.is_up(*node) && !named(node));
                self.set_name(name, other.ok_or("the shard has no other follower")?)
            }
            [name, "has", "no", "replica", "of", key] => {
                let inside = self.world.nodes_with_replica(self.world.shard_of(key));
                let mut all = self.world.nodes();
                let outside = all.find(|node| self.world.is_up(*node) && !inside.contains(node));
                self.set_name(name, outside.ok_or("all nodes have a replica")?)
            }
            _ => self.condition_step(words),
        }
    }

    fn condition_step(&mut self, words: &[&str]) -> Outcome {
        match *words {
            [key, "has", "a", "leader", "within", number, unit] => {
                self.has_leader(key, time(number, unit)?)
            }
            ["all", "have", "leaders", "within", number, unit] => {
                let time = time(number, unit)?;
                let have_leaders = self.world.run_within(time, |world| world.has_leaders());
                have_leaders
                    .then_some(())
                    .ok_or("a shard has no leader in time".to_owned())
            }
            [node, "halts", "within", number, unit] => {
                let (node, time) = (self.node(node)?, time(number, unit)?);
                let has_stopped = self.world.run_within(time, |world| !world.is_up(node));
                has_stopped
                    .then_some(())
                    .ok_or("the node is still running".to_owned())
            }
            ["rebalanced", "within", number, unit] => {
                self.world.wait_until_balanced(time(number, unit)?);
                Ok(())
            }
            ["replicas", "are", "equal"] => {
                self.world.wait_until_replicas_are_equal();
                Ok(())
            }
            _ => Err("unknown step".to_owned()),
        }
    }

    fn write(&mut self, count: usize, kib: usize, is_one_key: bool) -> Outcome {
        let value = "x".repeat(kib << 10);
        let node = self.world.members()[0];
        let client = self.world.connect(node);
        for nth in 0..count {
            let key = if is_one_key { 0 } else { nth };
            let key = format!("fill{key}");
            self.world.send_args(client, &["SET", &key, &value]);
            let reply = self.world.wait_for_line(client, REPLY_TIMEOUT);
            if reply.as_deref() != Some("OK") {
                return Err(format!("value {nth}: {reply:?}"));
            }
        }
        self.world.close(client);
        Ok(())
    }

    fn halt(&mut self, node: &str, point: &str, passes: u64) -> Outcome {
        let point = Point::named(point).ok_or_else(|| format!("unknown failpoint: {point}"))?;
        let node = self.node(node)?;
        self.world.arm_failpoint(node, Some(point), passes);
        Ok(())
    }

    fn set_name(&mut self, name: &str, node: usize) -> Outcome {
        self.world.log(&format!("{name} is node {node}"));
        self.names.insert(name.to_owned(), node);
        Ok(())
    }

    fn has_leader(&mut self, key: &str, time: Duration) -> Outcome {
        let (shard, old) = (self.world.shard_of(key), self.names.get("old").copied());
        let has_leader = self.world.run_within(time, |world| {
            world.leader(shard).is_some_and(|leader| {
                Some(leader) != old && world.is_up(leader) && !world.is_paused(leader)
            })
        });
        has_leader
            .then_some(())
            .ok_or("no leader in time".to_owned())
    }

    fn jump(&mut self, node: &str, number: &str, unit: &str) -> Outcome {
        let node = self.node(node)?;
        let (sign, number) = match number.strip_prefix('-') {
            Some(number) => (-1, number),
            None => (1, number),
        };
        let skew = self.clock_skews_ms.entry(node).or_default();
        *skew += sign * time(number, unit)?.as_millis() as i64;
        let skew = *skew;
        self.world.set_clock(node, skew);
        Ok(())
    }

    fn node(&self, word: &str) -> Result<usize, String> {
        let named = self.names.get(word).copied();
        let node = named.or_else(|| word.parse().ok());
        node.filter(|node| self.world.nodes().contains(node))
            .ok_or_else(|| format!("unknown node: {word}"))
    }

    /// The nodes given by `words`. `rest` excludes the nodes in `before`.
    fn nodes(&self, words: &[&str], before: &[usize]) -> Result<Vec<usize>, String> {
        let mut nodes = Vec::new();
        for word in words {
            match *word {
                "all" => nodes.extend(self.world.nodes()),
                "rest" => nodes.extend(self.world.nodes().filter(|node| !before.contains(node))),
                word => nodes.push(self.node(word)?),
            }
        }
        Ok(nodes)
    }

    fn each(&mut self, words: &[&str], call: impl Fn(&mut World, usize)) -> Outcome {
        let nodes = self.nodes(words, &[])?;
        nodes.iter().for_each(|&node| call(&mut self.world, node));
        Ok(())
    }

    fn pairs(
        &mut self,
        one: &str,
        others: &[&str],
        both_ways: bool,
        call: impl Fn(&mut World, usize, usize),
    ) -> Outcome {
        let one = self.node(one)?;
        for other in self.nodes(others, &[one])? {
            call(&mut self.world, one, other);
            if both_ways {
                call(&mut self.world, other, one);
            }
        }
        Ok(())
    }
}

fn parse<T: std::str::FromStr>(word: &str) -> Result<T, String> {
    word.parse().map_err(|_| format!("not a number: {word}"))
}

fn time(number: &str, unit: &str) -> Result<Duration, String> {
    let number: u64 = parse(number)?;
    match unit {
        "ms" => Ok(Duration::from_millis(number)),
        "s" => Ok(Duration::from_secs(number)),
        "h" => Ok(Duration::from_secs(number * 3_600)),
        _ => Err(format!("unknown unit of time: {unit}")),
    }
}

/// Checks a reply against the expected alternatives.
fn check_reply(reply: &str, expected: &str) -> Outcome {
    let matches = |expected: &str| match expected.trim().strip_suffix('*') {
        Some(prefix) => reply.starts_with(prefix),
        None => reply == expected.trim(),
    };
    match expected.split(" or ").any(matches) {
        true => Ok(()),
        false => Err(format!("the reply was: {reply}")),
    }
}
