//! The cluster map: nodes, addresses, and the replicas of every shard. The meta shard replicates it.
//!
//! It is encoded as text with one fact a line, so that it can be read without a tool:
//!
//! ```text
//!   cluster 00c0ffee00c0ffee                             cluster id, 16 hex digits
//!   epoch 12                                             version of the map; each change increments it
//!   shards 16                                            number of shards
//!   replicas 3                                           replicas per shard, if there are enough nodes
//!   next-node 5                                          number of the next node that joins
//!   version 30                                           version that every node speaks; absent if it is 0
//!   leaders chosen                                       optional: FAILOVER has chosen the leaders
//!   growth 1 16 3                                        optional: keys have moved; see the module `growth`
//!   node 1 3f9c… 127.0.0.1:8001                          number, name, address
//!   node 2 77ab… node-2:8001 leaving                     is drained: its replicas move away, then it is forgotten
//!   node 3 e001… 127.0.0.1:8004 lost                     the same, unless it returns: a new node has its address
//!   meta 1.1 2.1 4.9                                     replicas of the meta shard, node.generation
//!   shard 0 1.1 2.1 4.10                                 replicas of a shard; the first is the preferred leader
//!   shard 1 2.1 3.1 1.1 > 2.1 4.12 1.1                   ... and the replicas after the pending change
//!   user app on #5e88… ~app:* resetchannels +@all        the lines of the catalog
//! ```
//!
//! - A *node* has a number, which the map assigns, and a name, which the node generates together with its data. A node
//!   that has lost its data gets a new name, so that it is not mistaken for the node that it was.
//! - A *replica* is identified by its node and by the epoch in which it was planned. An id is never reused: Raft relies
//!   on a replica to keep what it has acknowledged under its id.
//! - An *address* is an attribute of a node, which may change. Two nodes that exchange theirs have the same one for a
//!   moment.
//! - A node is *lost* if a new node has joined with its address while it was unreachable. Its replicas move away until
//!   it returns, with its name, at whatever address.
//!
//! Invariants: [`Map::check`]. The text is canonical: a text that differs from the encoding of the map it describes is
//! rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::str::{FromStr, Lines};

use super::growth::Growth;
use crate::catalog::Catalog;
use crate::config::NODES_MAX;
use crate::config::address::Address;
use crate::config::table::REPLICAS_MAX;
use crate::slot::SLOTS;

/// Longest encoded map, in bytes. The largest valid map takes a tenth of it.
pub const TEXT_BYTES_MAX: usize = 64 << 20;
/// Key of the cluster map in the meta shard.
pub const MAP_KEY: &[u8] = b"map";
/// Length of a node's name, in hex digits.
pub const NAME_CHARS: usize = 40;
/// The last epoch: generations are epochs in 32 bits.
pub const EPOCH_MAX: u64 = u32::MAX as u64 - 1;
/// Number of the meta shard, which no other shard can have.
pub const META: u16 = SLOTS;

/// The number of a shard for messages; `meta` for the meta shard.
pub fn shard_name(shard: u16) -> String {
    match shard {
        META => "meta".to_owned(),
        number => number.to_string(),
    }
}

/// Number of a node, assigned by the map: from 1, never reused.
pub type NodeId = u32;

/// Id of a replica in its Raft group: `node << 32 | generation`, never reused. Neither part is 0.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ReplicaId(pub u64);

impl ReplicaId {
    /// The replica on `node` that was planned in epoch `generation`.
    pub fn new(node: NodeId, generation: u32) -> ReplicaId {
        ReplicaId(u64::from(node) << 32 | u64::from(generation))
    }

    /// The node that holds it.
    pub fn node(self) -> NodeId {
        (self.0 >> 32) as NodeId
    }

    /// The epoch in which it was planned.
    pub fn generation(self) -> u32 {
        self.0 as u32
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node(), self.generation())
    }
}

impl FromStr for ReplicaId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split_once('.')
            .and_then(|(node, generation)| {
                let replica = ReplicaId::new(node.parse().ok()?, generation.parse().ok()?);
                Some(replica).filter(|replica| replica.node() > 0 && replica.generation() > 0)
            })
            .filter(|replica| replica.to_string() == text)
            .ok_or_else(|| {
                let text = text.escape_debug();
                format!("'{text}' is not a replica id: expected node.generation")
            })
    }
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its permanent name: [`NAME_CHARS`] lower-case hex digits.
    pub name: String,
    /// The address for clients and other nodes. It may change.
    pub address: Address,
    /// Its replicas are being moved to other nodes; then it is deleted from the map. This cannot be undone.
    pub is_draining: bool,
    /// A new node has joined with its address: see the module.
    pub is_lost: bool,
}

impl Member {
    /// Whether it should hold replicas.
    pub fn is_active(&self) -> bool {
        !self.is_draining && !self.is_lost
    }
}

/// The replicas of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The voters; the first is the preferred leader.
    pub replicas: Vec<ReplicaId>,
    /// The replicas after the pending change, which replaces, adds or removes one.
    pub next: Option<Vec<ReplicaId>>,
}

impl Placement {
    /// A placement without a pending change.
    pub fn new(replicas: Vec<ReplicaId>) -> Placement {
        Placement {
            replicas,
            next: None,
        }
    }

    /// The replicas before and after the pending change, each once.
    pub fn all(&self) -> impl Iterator<Item = ReplicaId> {
        let next = self.next.iter().flatten();
        let new = next.filter(|replica| !self.replicas.contains(replica));
        self.replicas.iter().chain(new).copied()
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for replica in &self.replicas {
            write!(f, "{separator}{replica}")?;
            separator = " ";
        }
        if let Some(next) = &self.next {
            f.write_str(" >")?;
            next.iter()
                .try_for_each(|replica| write!(f, " {replica}"))?;
        }
        Ok(())
    }
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Map {
    /// Cluster id, drawn at random when the cluster was bootstrapped.
    pub cluster: u64,
    /// Version of the map, `1..=EPOCH_MAX`; each change increments it.
    pub epoch: u64,
    /// Number of shards, `1..=SLOTS`.
    pub shards: u16,
    /// Replicas per shard if there are enough nodes, `1..=REPLICAS_MAX`.
    pub replicas: u8,
    /// Number of the next node that joins.
    pub next_node: NodeId,
    /// Version of the protocol between nodes that every member speaks; it never decreases. Commands with operations of
    /// a later version are rejected, because a node that does not know them could not apply its log.
    pub version: u32,
    /// Whether the preferred leaders stay as FAILOVER has chosen them, until the replicas of a shard change.
    pub has_chosen_leaders: bool,
    /// Set from the first move on.
    pub growth: Option<Growth>,
    /// The members by number.
    pub nodes: BTreeMap<NodeId, Member>,
    /// The replicas of the meta shard.
    pub meta: Placement,
    /// The replicas of each shard, by shard number.
    pub placements: Vec<Placement>,
    /// Users, function libraries, tables and settings.
    pub catalog: Catalog,
}

impl Map {
    /// Number of shards that are in use.
    pub fn used_shards(&self) -> u16 {
        self.growth
            .as_ref()
            .map_or(self.shards, |it| it.used_shards)
    }

    /// The size of a shard relative to the others.
    pub fn weight(&self, shard: u16) -> u16 {
        match &self.growth {
            Some(growth) if shard == 0 => growth.main_weight,
            _ => (shard < self.used_shards()).into(),
        }
    }

    /// The number of the member with this name.
    pub fn node_by_name(&self, name: &str) -> Option<NodeId> {
        let mut nodes = self.nodes.iter();
        nodes
            .find(|(_, member)| member.name == name)
            .map(|(&node, _)| node)
    }

    /// A member in messages. Its number alone is easily taken for that in a host name.
    pub fn describe(&self, node: NodeId) -> String {
        match self.nodes.get(&node) {
            Some(member) => format!("node {node} at {}", member.address),
            None => format!("node {node}"),
        }
    }

    /// The members that an operator means by a number, a name, an address or a host.
    pub fn nodes_called(&self, text: &str) -> Vec<NodeId> {
        let (number, address) = (text.parse().ok(), text.parse::<Address>().ok());
        let host = Address::new(text.trim_matches(['[', ']']), 0);
        let is_called = |(node, it): &(&NodeId, &Member)| {
            number == Some(**node)
                || it.name == text
                || address.as_ref().map(Address::for_clients) == Some(it.address.for_clients())
                || host.as_ref().map(Address::host) == Some(it.address.host())
        };
        self.nodes
            .iter()
            .filter(is_called)
            .map(|it| *it.0)
            .collect()
    }

    /// The argument of `CLUSTER FORGET` for a member: its address, or its name if another member has that address too.
    pub fn argument_for(&self, node: NodeId) -> String {
        let Some(member) = self.nodes.get(&node) else {
            return node.to_string();
        };
        let address = member.address.for_clients();
        match self.nodes_called(&address) == [node] {
            true => address,
            false => member.name.clone(),
        }
    }

    /// Members that neither leave nor are lost, in order: those that should hold replicas.
    pub fn active_nodes(&self) -> Vec<NodeId> {
        let active = self.nodes.iter().filter(|(_, member)| member.is_active());
        active.map(|(&node, _)| node).collect()
    }

    /// The placement of a shard or of [`META`]; `None` if there is no such shard.
    pub fn placement(&self, shard: u16) -> Option<&Placement> {
        match shard {
            META => Some(&self.meta),
            _ => self.placements.get(usize::from(shard)),
        }
    }

    /// Like [`Map::placement`], for changing it.
    pub fn placement_mut(&mut self, shard: u16) -> Option<&mut Placement> {
        match shard {
            META => Some(&mut self.meta),
            _ => self.placements.get_mut(usize::from(shard)),
        }
    }

    /// All shards with their placements, the meta shard last.
    pub fn every_placement(&self) -> impl Iterator<Item = (u16, &Placement)> {
        (0..self.shards)
            .zip(&self.placements)
            .chain([(META, &self.meta)])
    }

    /// The current voters of a shard or of [`META`]; empty if there is no such shard.
    pub fn voters(&self, shard: u16) -> &[ReplicaId] {
        self.placement(shard)
            .map_or(&[], |placement| &placement.replicas)
    }

    /// The replicas on a node, by shard, including those that a pending change will add.
    pub fn replicas_on(&self, node: NodeId) -> Vec<(u16, ReplicaId)> {
        self.every_placement()
            .flat_map(|(shard, placement)| placement.all().map(move |replica| (shard, replica)))
            .filter(|(_, replica)| replica.node() == node)
            .collect()
    }

    /// The encoded map.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        self.write(&mut text).expect("writing to a string succeeds");
        text
    }

    fn write(&self, text: &mut String) -> fmt::Result {
        writeln!(text, "cluster {:016x}", self.cluster)?;
        writeln!(text, "epoch {}", self.epoch)?;
        writeln!(text, "shards {}", self.shards)?;
        writeln!(text, "replicas {}", self.replicas)?;
        writeln!(text, "next-node {}", self.next_node)?;
        if self.version > 0 {
            writeln!(text, "version {}", self.version)?;
        }
        if self.has_chosen_leaders {
            writeln!(text, "leaders chosen")?;
        }
        if let Some(growth) = &self.growth {
            writeln!(text, "growth {growth}")?;
        }
        for (node, member) in &self.nodes {
            write!(text, "node {node} {} {}", member.name, member.address)?;
            text.push_str(if member.is_draining { " leaving" } else { "" });
            text.push_str(if member.is_lost { " lost\n" } else { "\n" });
        }
        writeln!(text, "meta {}", self.meta)?;
        for (shard, placement) in self.placements.iter().enumerate() {
            writeln!(text, "shard {shard} {placement}")?;
        }
        write!(text, "{}", self.catalog)
    }

    /// Decodes a map.
    ///
    /// # Errors
    /// The text is malformed, not canonical, or describes an invalid map; where and why.
    pub fn decode(text: &[u8]) -> Result<Map, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("a cluster map has at most {TEXT_BYTES_MAX} bytes"));
        }
        let text = str::from_utf8(text).map_err(|_| "a cluster map is UTF-8 text".to_owned())?;
        let mut reader = Reader {
            lines: text.lines(),
            line: 0,
        };
        let map = reader
            .map()
            .map_err(|reason| format!("line {}: {reason}", reader.line))?;
        map.check()?;
        let canonical = map.encode();
        if canonical == text {
            return Ok(map);
        }
        let mut lines = canonical.split('\n').zip(text.split('\n'));
        let differs = lines.position(|(is, was)| is != was);
        Err(match differs {
            Some(at) => format!("line {}: not in canonical form", at + 1),
            None => "the last line is not terminated".to_owned(),
        })
    }

    /// Checks the invariants of the map.
    ///
    /// # Errors
    /// The first violation.
    pub fn check(&self) -> Result<(), String> {
        let within = |what: &str, is: u64, least: u64, most: u64| match (least..=most).contains(&is)
        {
            true => Ok(()),
            false => Err(format!("{what} must be between {least} and {most}")),
        };
        within("epoch", self.epoch, 1, EPOCH_MAX)?;
        within("shards", self.shards.into(), 1, SLOTS.into())?;
        within("replicas", self.replicas.into(), 1, REPLICAS_MAX.into())?;
        within("nodes", self.nodes.len() as u64, 1, NODES_MAX as u64)?;
        if self.placements.len() != usize::from(self.shards) {
            return Err("the number of placements differs from the number of shards".to_owned());
        }
        self.check_nodes()?;
        self.catalog.check()?;
        for (shard, placement) in self.every_placement() {
            self.check_placement(placement)
                .map_err(|reason| match shard {
                    META => format!("meta: {reason}"),
                    _ => format!("shard {shard}: {reason}"),
                })?;
        }
        Ok(())
    }

    fn check_nodes(&self) -> Result<(), String> {
        let mut names = BTreeSet::new();
        for (&node, member) in &self.nodes {
            let Member { name, address, .. } = member;
            let invalid = |reason: &str| Err(format!("node {node}: {reason}"));
            if node == 0 || node >= self.next_node {
                return invalid("its number was never assigned");
            }
            if !is_name(name) {
                return invalid("its name must be 40 lower-case hex digits");
            }
            if !address.is_valid() {
                return invalid("its address cannot be connected to");
            }
            if !names.insert(name) {
                return invalid("another node has its name");
            }
        }
        match self.active_nodes().is_empty() {
            true => Err("every node is leaving".to_owned()),
            false => Ok(()),
        }
    }

    fn check_placement(&self, placement: &Placement) -> Result<(), String> {
        let now = &placement.replicas;
        self.check_replicas(now)?;
        let Some(next) = &placement.next else {
            return Ok(());
        };
        self.check_replicas(next)?;
        let without = |list: &[ReplicaId], other: &[ReplicaId]| -> Vec<ReplicaId> {
            let mut list = list.to_vec();
            list.retain(|replica| !other.contains(replica));
            list
        };
        let (old, new) = (without(now, next), without(next, now));
        if old.len() > 1 || new.len() > 1 || old.len() + new.len() == 0 {
            return Err("a change replaces, adds or removes one replica".to_owned());
        }
        let is_on = |node| now.iter().any(|replica| replica.node() == node);
        match new.iter().any(|replica| is_on(replica.node())) {
            true => Err("a change adds a replica to a node that has one".to_owned()),
            false => Ok(()),
        }
    }

    fn check_replicas(&self, replicas: &[ReplicaId]) -> Result<(), String> {
        if replicas.is_empty() || replicas.len() > usize::from(REPLICAS_MAX) {
            return Err(format!("there must be 1 to {REPLICAS_MAX} replicas"));
        }
        let mut nodes = BTreeSet::new();
        for replica in replicas {
            if !self.nodes.contains_key(&replica.node()) {
                return Err(format!("the node of replica {replica} is not in the map"));
            }
            if replica.generation() == 0 || u64::from(replica.generation()) > self.epoch {
                return Err(format!(
                    "replica {replica} is from a later epoch than the map"
                ));
            }
            if !nodes.insert(replica.node()) {
                return Err(format!("node {} has two replicas", replica.node()));
            }
        }
        Ok(())
    }
}

/// Whether this is a valid node name.
pub fn is_name(name: &str) -> bool {
    let is_digit = |digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    name.len() == NAME_CHARS && name.bytes().all(is_digit)
}

/// Parses the lines of a map. The values are validated by [`Map::check`].
struct Reader<'t> {
    lines: Lines<'t>,
    /// Number of the line that was read last, from 1; past the end, the number of lines + 1.
    line: usize,
}

impl<'t> Reader<'t> {
    fn map(&mut self) -> Result<Map, String> {
        let cluster = self.field("cluster")?;
        let cluster =
            u64::from_str_radix(cluster, 16).map_err(|_| "the cluster id must be 16 hex digits")?;
        let epoch = number(self.field("epoch")?)?;
        let shards = number(self.field("shards")?)?;
        let replicas = number(self.field("replicas")?)?;
        let next_node = number(self.field("next-node")?)?;
        let mut nodes = BTreeMap::<NodeId, Member>::new();
        let (mut version, mut has_chosen_leaders, mut growth) = (0, false, None);
        let meta = loop {
            let line = self.next();
            match line.and_then(|line| line.split_once(' ')) {
                Some(("version", text)) if nodes.is_empty() => version = number(text)?,
                Some(("growth", text)) => {
                    growth = Some(Growth::parse(text, shards).ok_or("invalid numbers of shards")?);
                }
                Some(("leaders", "chosen")) => has_chosen_leaders = true,
                Some(("node", _)) if nodes.len() == NODES_MAX => {
                    return Err(format!("there are at most {NODES_MAX} nodes"));
                }
                Some(("node", text)) => {
                    let (node, member) = member(text)?;
                    if nodes.range(node..).next().is_some() {
                        return Err("nodes must be ordered by number".to_owned());
                    }
                    nodes.insert(node, member);
                }
                Some(("meta", text)) => break placement(text)?,
                _ => return Err("expected 'node …' or 'meta …'".to_owned()),
            }
        };
        let mut placements = Vec::new();
        for shard in 0..shards {
            let text = self.field(&format!("shard {shard}"))?;
            placements.push(placement(text)?);
        }
        let mut catalog = Catalog::default();
        while let Some(line) = self.next() {
            catalog.read_line(line)?;
        }
        Ok(Map {
            cluster,
            epoch,
            shards,
            replicas,
            next_node,
            version,
            has_chosen_leaders,
            growth,
            nodes,
            meta,
            placements,
            catalog,
        })
    }

    fn next(&mut self) -> Option<&'t str> {
        self.line += 1;
        self.lines.next()
    }

    /// The value of field `name` on the next line.
    fn field(&mut self, name: &str) -> Result<&'t str, String> {
        self.next()
            .and_then(|line| line.strip_prefix(name)?.strip_prefix(' '))
            .ok_or_else(|| format!("expected '{name} …'"))
    }
}

fn number<N: FromStr>(text: &str) -> Result<N, String> {
    text.parse()
        .map_err(|_| format!("'{}' is not a valid number", text.escape_debug()))
}

fn member(text: &str) -> Result<(NodeId, Member), String> {
    let mut words = text.split(' ');
    let mut word = |what: &str| words.next().ok_or_else(|| format!("a node needs {what}"));
    let node = number(word("a number")?)?;
    let name = word("a name")?.to_owned();
    let address = word("an address")?.parse()?;
    let flags: Vec<&str> = words.collect();
    if let Some(flag) = flags
        .iter()
        .find(|flag| !["leaving", "lost"].contains(flag))
    {
        let flag = flag.escape_debug();
        return Err(format!("a node is 'leaving' or 'lost', not '{flag}'"));
    }
    let member = Member {
        name,
        address,
        is_draining: flags.contains(&"leaving"),
        is_lost: flags.contains(&"lost"),
    };
    Ok((node, member))
}

fn placement(text: &str) -> Result<Placement, String> {
    let replicas = |text: &str| -> Result<Vec<_>, String> {
        text.split(' ').map(str::parse::<ReplicaId>).collect()
    };
    Ok(match text.split_once(" > ") {
        Some((now, next)) => Placement {
            replicas: replicas(now)?,
            next: Some(replicas(next)?),
        },
        None => Placement::new(replicas(text)?),
    })
}
