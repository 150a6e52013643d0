//! What this node has to report to clients in cluster mode; see [`notices`](crate::cluster::redirect::notices).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use crate::command::ranges::Slots;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;

/// Addresses that [`Hosts`] keeps.
const HOSTS_MAX: usize = 4096;

/// The slots and their masters, as client libraries get them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// The shard of each slot.
    pub slots: Slots,
    /// The master of each of those shards.
    pub masters: BTreeMap<u16, NodeId>,
    /// Whether this node leaves or stops, and is the master of no slot.
    pub is_departing: bool,
}

impl Table {
    /// Whether a member is the master of a shard.
    pub fn has_master(&self, member: NodeId) -> bool {
        self.masters.values().any(|&it| it == member)
    }
}

/// The addresses at which ioredis runs in cluster or Sentinel mode. If there are too many, the oldest is dropped.
#[derive(Debug, Default)]
pub struct Hosts {
    all: BTreeSet<IpAddr>,
    order: VecDeque<IpAddr>,
    /// Those that this node has found itself, and has not sent to the other members yet.
    pub unsent: Vec<IpAddr>,
}

impl Hosts {
    /// Adds an address. Returns false if it was known.
    pub fn insert(&mut self, address: IpAddr) -> bool {
        let is_new = self.all.insert(address);
        self.order.extend(is_new.then_some(address));
        if self.order.len() > HOSTS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.all.remove(&oldest);
        }
        is_new
    }

    /// Whether an address is among them.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.all.contains(&address)
    }

    /// All addresses, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = IpAddr> {
        self.order.iter().copied()
    }
}

/// When a program of node-redis may get `SMIGRATED`, if not always.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tolerance {
    /// The message may end it.
    Never,
    /// The message interrupts its subscriptions, which is better only than the loss of their node.
    Departure,
}

/// The programs of node-redis that `SMIGRATED` may harm.
#[derive(Debug, Default)]
pub struct FragilePrograms {
    /// Their addresses, with the time at which a member has last reported each.
    pub hosts: BTreeMap<(IpAddr, Tolerance), Nanos>,
    /// The listeners whose program may have ended its sharded subscriptions on this node.
    pub unsubscribed: BTreeSet<ConnId>,
}

/// A member's place in the order of the messages for node-redis. The lowest number is first.
#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    /// The number that the member announces.
    pub number: u64,
    /// When this node has taken the ticket, or has last received it.
    pub at: Nanos,
}

/// The members that have a message for node-redis, or stop.
#[derive(Debug, Default)]
pub struct Turns {
    /// The ticket with which this node waits.
    pub own: Option<Ticket>,
    /// The tickets of the other members, and that of this node after it has sent its message.
    pub tickets: BTreeMap<NodeId, Ticket>,
    /// The members that stop, with the time at which each has last announced that.
    pub stopping: BTreeMap<NodeId, Nanos>,
}

/// The changes of masters and members, and the clients that have to learn of them.
#[derive(Debug, Default)]
pub struct Notices {
    /// The table at the last comparison.
    pub table: Option<Table>,
    /// The members that libraries are shown, with the time at which each first was.
    pub members: BTreeMap<NodeId, Nanos>,
    /// Number of changes so far.
    pub version: u64,
    /// The version of the last change for which libraries have to reassign slots.
    pub moved_version: u64,
    /// Whether a master has changed so far, also one that did not concern the clients of this node.
    pub has_new_master: bool,
    /// When the last change was found.
    pub changed_at: Nanos,
    /// The sequence number of its `SMIGRATED`. Libraries ignore one that they have already got from any node.
    pub sequence: i64,
    /// The member that keeps its connections as a replica, so that ioredis can read the slots from it.
    pub anchor: Option<NodeId>,
    /// The clients that have sent `CLIENT MAINT_NOTIFICATIONS ON`, with the version that each has.
    pub listeners: BTreeMap<ConnId, u64>,
    /// Those that have named a `moving-endpoint-type`, as node-redis always does.
    pub with_endpoint_type: BTreeSet<ConnId>,
    /// Whether a listener may be due for a message that does not wait for its next request.
    pub has_unsent: bool,
    /// The listeners that may be node-redis and have got the message of this node's departure.
    pub dismissed: BTreeSet<ConnId>,
    /// Which member sends to node-redis next.
    pub turns: Turns,
    /// Where ioredis reads the slots or asks for the master.
    pub hosts: Hosts,
    /// Where node-redis gets fewer messages.
    pub fragile: FragilePrograms,
    /// When this node has last kept none of its shards. Clients may not have its new slots yet.
    pub exchanged_at: Option<Nanos>,
}

impl Notices {
    /// Whether this node leaves or stops, and is the master of no slot.
    #[inline]
    pub fn is_departing(&self) -> bool {
        self.table.as_ref().is_some_and(|it| it.is_departing)
    }
}

/// The shards that each member has announced as its own.
#[derive(Debug, Default)]
pub struct Leaders {
    /// By shard and member: the term in which it leads.
    pub terms: BTreeMap<(u16, NodeId), u64>,
    /// The shards that this node leads, each with its term.
    pub own: Vec<(u16, u64)>,
    /// Number of changes of that list.
    pub version: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_host_is_dropped_when_there_are_too_many() {
        let address = |number: usize| IpAddr::from((number as u32).to_be_bytes());
        let mut hosts = Hosts::default();
        assert!((0..=HOSTS_MAX).all(|it| hosts.insert(address(it))));
        assert!(!hosts.insert(address(1)));
        assert!(!hosts.contains(address(0)));
        assert_eq!(hosts.iter().count(), HOSTS_MAX);
    }
}
