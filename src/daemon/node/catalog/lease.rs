//! The lease on the catalog: until when a node knows that it has every acknowledged change. No I/O.
//!
//! ```text
//!   holder                                           grantor
//!     │── round 7 ────────────────────────────────────▶│  records the grant: its epoch, for GRANT_NANOS
//!     │◀─ granted 7, epoch 12 ─────────────────────────│
//!     │   counts for LEASE_NANOS from the start of the round, once the holder has epoch 12
//! ```
//!
//! - A node has the **lease** while it holds grants from half of the replicas of any one shard, `meta` included. A
//!   replica counts itself.
//! - A node has **settled** an epoch when its map of that epoch is on disk, and each of its earlier grants has expired
//!   or its holder has reported that epoch.
//! - An epoch is **confirmed**, and its change may be acknowledged, when a majority of the replicas of every shard has
//!   settled it.
//!
//! Every half intersects every majority, so no node has a lease with an epoch before a confirmed one. No leader takes
//! part: a shard with a majority has its leases whatever happens to `meta`. The price is that a shard without a
//! reachable majority prevents confirmations, because it may be serving on the other side of a partition.
//!
//! While replicas move, both the current and the next ones must form the quorum, and the move waits until the current
//! ones have settled the map that plans it. A node with an earlier map therefore finds no quorum of former replicas.
//!
//! Grants are not persisted: after its start, a node assumes that every member holds one. Clocks are treated as for the
//! lease of a leader, see the module `shard::lease`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use crate::reactor::timer::Nanos;
use crate::shard::lease::elapsed;
use crate::shard::state::Clocks;
use crate::topology::map::{Map, NodeId, Placement, ReplicaId};

/// How long a grant counts for its holder, from the start of the round.
pub const LEASE_NANOS: Nanos = 2_000_000_000;
/// How long it binds its grantor, from the arrival of the request. It is longer because clocks drift.
const GRANT_NANOS: Nanos = LEASE_NANOS / 10 * 11;
/// The holder of grants to nodes that are not in the map.
const NO_MEMBER: NodeId = 0;

/// The state that a node sends to a member whenever it changes: the arguments of `REPL LEASE`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Message {
    /// The epoch of the sender's map.
    pub epoch: u64,
    /// The hash of its catalog.
    pub digest: u64,
    /// The epoch that it has settled.
    pub settled: u64,
    /// Its latest round, for which it requests a grant.
    pub round: u64,
    /// The latest round of the receiver that it has granted; 0: none.
    pub granted: u64,
    /// Whether it requests the map of the receiver.
    pub wants_map: bool,
}

impl Message {
    /// Parses the words that [`Display`](fmt::Display) writes.
    pub fn parse<'w>(mut words: impl Iterator<Item = &'w [u8]>) -> Option<Message> {
        let mut number = || str::from_utf8(words.next()?).ok()?.parse::<u64>().ok();
        Some(Message {
            epoch: number()?,
            digest: number()?,
            settled: number()?,
            round: number()?,
            granted: number()?,
            wants_map: number()? != 0,
        })
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} ", self.epoch, self.digest, self.settled)?;
        let wants_map = u8::from(self.wants_map);
        write!(f, "{} {} {wants_map}", self.round, self.granted)
    }
}

/// A grant of this node.
#[derive(Debug, Clone, Copy)]
struct GivenGrant {
    until: Nanos,
    /// The holder uses it with this epoch or a later one.
    epoch: u64,
}

/// A grant to this node.
#[derive(Debug, Clone, Copy)]
struct HeldGrant {
    round: u64,
    /// The start of that round.
    start: Clocks,
    /// It counts when this node has this epoch.
    epoch: u64,
}

/// What this node knows of another one.
#[derive(Debug, Default)]
struct Member {
    /// Its latest message.
    last: Message,
    given: Vec<GivenGrant>,
    held: Vec<HeldGrant>,
}

/// The nodes of a shard's replicas, and of those after a pending change.
type Group = Vec<Vec<NodeId>>;

fn group(placement: &Placement) -> Group {
    let nodes = |replicas: &Vec<ReplicaId>| {
        let mut nodes: Vec<NodeId> = replicas.iter().map(|replica| replica.node()).collect();
        nodes.sort_unstable();
        nodes
    };
    let both = [Some(&placement.replicas), placement.next.as_ref()];
    both.into_iter().flatten().map(nodes).collect()
}

/// The highest value that a quorum of each part of a group reaches. `quorum`: its size for a number of replicas.
fn reached(group: &Group, quorum: fn(usize) -> usize, value: impl Fn(NodeId) -> u64) -> u64 {
    let of_part = |nodes: &Vec<NodeId>| {
        let mut values: Vec<u64> = nodes.iter().map(|&node| value(node)).collect();
        values.sort_unstable();
        values[nodes.len() - quorum(nodes.len())]
    };
    group.iter().map(of_part).min().unwrap_or(0)
}

fn half(replicas: usize) -> usize {
    replicas.div_ceil(2)
}

fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

/// The grants that a member of a cluster holds and has given.
#[derive(Debug)]
pub struct Lease {
    own: NodeId,
    epoch: u64,
    digest: u64,
    /// The epoch of the map on disk.
    persisted: u64,
    settled: u64,
    /// The distinct groups of all shards.
    groups: BTreeSet<Group>,
    members: BTreeMap<NodeId, Member>,
    /// The number of the latest round.
    round: u64,
    /// The starts of the rounds that have not expired, the latest first.
    starts: VecDeque<Clocks>,
    /// Until then, grants from before the start of this process may be in use.
    forgotten_until: Nanos,
}

impl Lease {
    /// The state of a process that has given no grants before `now`. `random` keeps it from taking the grants for an
    /// earlier process as its own.
    pub fn new(now: Nanos, random: u64) -> Lease {
        Lease {
            own: NO_MEMBER,
            epoch: 0,
            digest: 0,
            persisted: 0,
            settled: 0,
            groups: BTreeSet::new(),
            members: BTreeMap::new(),
            round: random >> 16,
            starts: VecDeque::new(),
            forgotten_until: now + GRANT_NANOS,
        }
    }

    /// The epoch of the node's map.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The node has applied a later map, in which it has the number `own`.
    pub fn on_map(&mut self, own: NodeId, map: &Map) {
        assert!(map.epoch >= self.epoch, "grants need rising epochs");
        let mut hasher = SipHasher13::new();
        hasher.write(map.catalog.to_string().as_bytes());
        (self.own, self.epoch, self.digest) = (own, map.epoch, hasher.finish());
        self.groups = map.every_placement().map(|(_, it)| group(it)).collect();
        self.members
            .retain(|node, member| map.nodes.contains_key(node) || !member.given.is_empty());
        let forgotten = GivenGrant {
            until: self.forgotten_until,
            epoch: 0,
        };
        for &node in map.nodes.keys().filter(|&&node| node != own) {
            self.members.entry(node).or_insert_with(|| Member {
                given: vec![forgotten],
                ..Member::default()
            });
        }
    }

    /// The map of this epoch is on disk.
    pub fn on_persisted(&mut self, epoch: u64) {
        if epoch <= self.epoch {
            self.persisted = self.persisted.max(epoch);
        }
    }

    /// Requests new grants.
    pub fn begin_round(&mut self, clocks: Clocks) {
        let is_expired = |start: &mut Clocks| elapsed(*start, clocks) >= LEASE_NANOS;
        while self.starts.pop_back_if(is_expired).is_some() {}
        self.round += 1;
        self.starts.push_front(clocks);
    }

    /// Processes the message of a member. `now` must have been read after its arrival.
    pub fn on_message(&mut self, now: Nanos, from: NodeId, message: Message) {
        let member = self.members.entry(from).or_default();
        if message.round != member.last.round {
            let (until, epoch) = (now + GRANT_NANOS, self.epoch);
            member.given.push(GivenGrant { until, epoch });
        }
        for grant in &mut member.given {
            grant.epoch = grant.epoch.max(message.epoch);
        }
        member.last = message;
        self.on_grant(from, message.granted, message.epoch);
    }

    /// A member has granted a round, for use with this epoch or a later one.
    pub fn on_grant(&mut self, from: NodeId, round: u64, epoch: u64) {
        let age = self.round.checked_sub(round);
        let start = age.and_then(|age| self.starts.get(usize::try_from(age).ok()?));
        let held = &mut self.members.entry(from).or_default().held;
        if let Some(&start) = start.filter(|_| held.iter().all(|it| it.round != round)) {
            held.push(HeldGrant {
                round,
                start,
                epoch,
            });
        }
    }

    /// Processes the message of a node that is not in the map, such as a member that was just removed and receives no
    /// maps any more. Returns true if its round is granted, which needs the same catalog.
    pub fn on_message_of_other(&mut self, now: Nanos, message: Message) -> bool {
        let is_granted = message.digest == self.digest;
        if is_granted {
            let (until, epoch) = (now + GRANT_NANOS, self.epoch);
            let given = &mut self.members.entry(NO_MEMBER).or_default().given;
            given.push(GivenGrant { until, epoch });
        }
        is_granted
    }

    /// Drops the grants that have expired, and settles what they have held back.
    pub fn advance(&mut self, clocks: Clocks) {
        let mut settled = self.persisted;
        for Member { given, held, .. } in self.members.values_mut() {
            held.retain(|grant| elapsed(grant.start, clocks) < LEASE_NANOS);
            given.retain(|grant| clocks.now < grant.until);
            settled = given.iter().fold(settled, |least, it| least.min(it.epoch));
        }
        self.settled = self.settled.max(settled);
    }

    /// How long the lease lasts from now on: 0 without one, and `Nanos::MAX` if it needs no other node.
    pub fn remaining(&self, clocks: Clocks) -> Nanos {
        let of_grant = |grant: &HeldGrant| LEASE_NANOS.saturating_sub(elapsed(grant.start, clocks));
        let of_node = |node: NodeId| {
            if node == self.own {
                return Nanos::MAX;
            }
            let held = self.members.get(&node).into_iter().flat_map(|it| &it.held);
            let usable = held.filter(|grant| grant.epoch <= self.epoch);
            usable.map(of_grant).max().unwrap_or(0)
        };
        let of_group = |group| reached(group, half, of_node);
        self.groups.iter().map(of_group).max().unwrap_or(0)
    }

    fn settled_by(&self, node: NodeId) -> u64 {
        match node == self.own {
            true => self.settled,
            false => self.members.get(&node).map_or(0, |it| it.last.settled),
        }
    }

    /// Whether this node has settled its own map.
    pub fn is_settled(&self) -> bool {
        self.settled == self.epoch
    }

    /// Whether a majority of the current replicas of a shard has settled the map of this node.
    pub fn is_settled_by(&self, placement: &Placement) -> bool {
        let mut current = group(placement);
        current.truncate(1);
        reached(&current, majority, |node| self.settled_by(node)) >= self.epoch
    }

    /// The latest epoch whose changes may be acknowledged.
    pub fn confirmed(&self) -> u64 {
        let of_group = |group| reached(group, majority, |node| self.settled_by(node));
        self.groups.iter().map(of_group).min().unwrap_or(0)
    }

    /// A reachable member that has a later map. If there are several, each round tries another one.
    pub fn source(&self, is_reachable: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let later = self.members.iter();
        let later = later.filter(|(node, it)| it.last.epoch > self.epoch && is_reachable(**node));
        let later: Vec<NodeId> = later.map(|(&node, _)| node).collect();
        let at = self.round.checked_rem(later.len() as u64)?;
        Some(later[at as usize])
    }

    /// Whether the sender of a message has a later catalog than this node.
    pub fn lacks_catalog_of(&self, message: Message) -> bool {
        message.epoch > self.epoch && message.digest != self.digest
    }

    /// The current message for a member.
    pub fn message_for(&self, node: NodeId, wants_map: bool) -> Message {
        Message {
            epoch: self.epoch,
            digest: self.digest,
            settled: self.settled,
            round: self.round,
            granted: self.members.get(&node).map_or(0, |it| it.last.round),
            wants_map,
        }
    }
}

#[cfg(test)]
mod tests;
