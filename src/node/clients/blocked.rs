//! Blocked clients: their commands on their own node, and their places in the queues of keys on the leader.
//!
//! [`exec::blocking`](crate::exec::blocking) describes how they are served.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::command::session::RequestId;
use crate::engine::keyspace::DbKey;
use crate::reactor::id::ConnId;
use crate::reactor::timer::{Nanos, TimerId};
use crate::topology::map::NodeId;
use crate::wire::request::OwnedArgs;

use super::held::{FORWARDED, SILENT, Ticket, WAITED};
use super::transaction::Watcher;
use crate::node::peers::request::PendingReply;

/// Where a blocked command is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// It is on its way to a leader, or its reply is.
    Running,
    /// It waits in the queues of this node.
    Here,
    /// It waits in the queues of this leader.
    On(NodeId),
    /// It has to run again.
    Nowhere,
}

/// A command of a client of this node that blocks. It outlives its client until no leader can serve it any more.
pub struct BlockedCommand {
    /// The place of its reply.
    pub reply: PendingReply,
    /// The id of its client.
    pub client: u64,
    /// Orders the commands of this node by the time at which they began to wait.
    pub arrival: u64,
    /// Its arguments.
    pub args: OwnedArgs,
    /// Its database.
    pub db: u8,
    /// The shard of its keys.
    pub shard: u16,
    /// Where it is.
    pub location: Location,
    /// The timer of its timeout.
    pub timer: Option<TimerId>,
    /// With this id it can be repeated.
    pub id: Option<RequestId>,
    /// Whether its client has sent it before.
    pub is_repeated: bool,
    /// Whether another node may have removed an element for it.
    pub may_be_served: bool,
    /// Whether it shall wait no longer: after its timeout, CLIENT UNBLOCK, or the end of its connection.
    pub is_ending: bool,
    /// Whether its client sends no more. A balancer may have left, and sent the command to another node.
    pub has_left: bool,
    /// Whether the attempt that is running withdraws it.
    pub is_withdrawing: bool,
    /// Its reply instead of nil, if it ends without an element.
    pub error: Option<&'static str>,
}

impl BlockedCommand {
    /// The ticket for its reply.
    pub fn ticket(&self) -> Ticket {
        Ticket {
            conn: self.reply.conn,
            number: self.reply.number,
            format: self.reply.format,
            command: self.reply.command,
            db: self.db,
            shard: self.shard,
            flags: WAITED | if self.reply.is_silent { SILENT } else { 0 },
            id: self.id,
        }
    }
}

/// All blocked clients that concern this node.
#[derive(Default)]
pub struct Blocked {
    /// Commands of the clients of this node.
    pub commands: BTreeMap<ConnId, BlockedCommand>,
    /// How many there have been.
    pub arrivals: u64,
    /// Those that run again at the end of the turn.
    pub due: Vec<ConnId>,
    /// Commands XREADGROUP that have begun to wait in this turn, and whose consumers have to be created or updated.
    pub unseen: Vec<(Ticket, OwnedArgs)>,
    /// Clients of all nodes that wait for keys that this node leads.
    pub queues: Queues,
}

/// What a client waits for in a key. Clients with the same interest are served in order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// An element of a list.
    List,
    /// A member of a sorted set.
    SortedSet,
    /// Entries of a stream: XREAD.
    Entries,
    /// Entries that this consumer group has not received, or that are idle for the time of CLAIM.
    Group(Box<[u8]>, Option<u64>),
}

/// A client in the queues of its keys.
pub struct Waiter {
    /// Where its reply goes.
    pub ticket: Ticket,
    /// Its command; in XREAD, ids replace `$`.
    pub args: OwnedArgs,
    /// Its keys.
    pub keys: Vec<DbKey>,
    /// What it waits for.
    pub interest: Interest,
    /// The term in which this node may send it a reply; `None`: its node must be notified, and sends the command again.
    pub term: Option<u64>,
}

impl Waiter {
    /// Its client.
    pub fn client(&self) -> Watcher {
        let id = if self.ticket.has(FORWARDED) {
            self.ticket.number
        } else {
            0
        };
        Watcher {
            conn: self.ticket.conn,
            id,
        }
    }
}

/// For each key and interest, the clients in the order in which they began to wait.
#[derive(Default)]
pub struct Queues {
    last: u64,
    waiters: BTreeMap<u64, Waiter>,
    by_client: BTreeMap<Watcher, u64>,
    /// The token of its id and the number of each client whose command has one.
    by_id: BTreeSet<(u64, u64)>,
    /// Clients whose command has got its reply in another attempt.
    decided: Vec<u64>,
    by_key: BTreeMap<DbKey, BTreeMap<Interest, BTreeSet<u64>>>,
    /// Keys that may have elements, in the order of their changes.
    ready: VecDeque<DbKey>,
    /// Commands of clients whose node was notified, with the time of that.
    notified: BTreeMap<Watcher, (Nanos, Waiter)>,
}

impl Queues {
    /// Whether no client waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Number of keys that clients wait for.
    pub fn key_count(&self) -> usize {
        self.by_key.len()
    }

    /// Adds a client at the end of its queues, in place of its earlier attempt.
    pub fn add(&mut self, waiter: Waiter) {
        self.remove_attempts(waiter.client(), waiter.ticket.id);
        self.last += 1;
        for key in &waiter.keys {
            let queues = self.by_key.entry(key.clone()).or_default();
            queues
                .entry(waiter.interest.clone())
                .or_default()
                .insert(self.last);
        }
        self.by_client.insert(waiter.client(), self.last);
        self.by_id
            .extend(waiter.ticket.id.map(|id| (id.token(), self.last)));
        self.waiters.insert(self.last, waiter);
    }

    /// Removes a client. Returns its earlier attempt of the command with this id.
    pub fn remove_attempts(&mut self, client: Watcher, id: Option<RequestId>) -> Option<Waiter> {
        let notified = self.notified.remove(&client).map(|(_, waiter)| waiter);
        let own = self
            .by_client
            .get(&client)
            .copied()
            .and_then(|number| self.take(number));
        own.or(notified).filter(|waiter| waiter.ticket.id == id)
    }

    /// Removes the client with this number.
    pub fn take(&mut self, number: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&number)?;
        self.by_client.remove(&waiter.client());
        if let Some(id) = waiter.ticket.id {
            self.by_id.remove(&(id.token(), number));
        }
        for key in &waiter.keys {
            let Some(queues) = self.by_key.get_mut(key) else {
                continue;
            };
            if queues
                .get_mut(&waiter.interest)
                .is_some_and(|queue| queue.remove(&number) && queue.is_empty())
            {
                queues.remove(&waiter.interest);
            }
            if queues.is_empty() {
                self.by_key.remove(key);
            }
        }
        Some(waiter)
    }

    /// Keeps the command of a client whose node is notified, until that sends it again.
    pub fn keep_notified(&mut self, waiter: Waiter, now: Nanos) {
        self.notified.insert(waiter.client(), (now, waiter));
    }

    /// Forgets the commands that were notified before this time.
    pub fn forget_notified(&mut self, before: Nanos) {
        self.notified.retain(|_, (since, _)| *since >= before);
    }

    /// The numbers of the clients for which `condition` holds.
    pub fn select(&self, condition: impl Fn(&Waiter) -> bool) -> Vec<u64> {
        let selected = self.waiters.iter().filter(|(_, waiter)| condition(waiter));
        selected.map(|(&number, _)| number).collect()
    }

    /// Removes the clients of another node.
    pub fn remove_link(&mut self, link: ConnId) {
        let all = self.by_client.range(
            Watcher { conn: link, id: 0 }..=Watcher {
                conn: link,
                id: u64::MAX,
            },
        );
        for number in all.map(|(_, &number)| number).collect::<Vec<_>>() {
            self.take(number);
        }
    }

    /// A key was changed.
    pub fn on_change(&mut self, key: &DbKey) {
        if self.by_key.contains_key(key) && self.ready.back() != Some(key) {
            self.ready.push_back(key.clone());
        }
    }

    /// A request has its reply: the attempts of it that still wait get that one.
    #[inline]
    pub fn on_decided(&mut self, id: RequestId) {
        if !self.by_id.is_empty() {
            let attempts = self.by_id.range((id.token(), 0)..=(id.token(), u64::MAX));
            self.decided.extend(attempts.map(|&(_, number)| number));
        }
    }

    /// The next of these clients, with its number.
    pub fn take_decided(&mut self) -> Option<(u64, &Waiter)> {
        let mut numbers = std::iter::from_fn(|| self.decided.pop());
        numbers.find_map(|number| Some((number, self.waiters.get(&number)?)))
    }

    /// All keys may have changed.
    pub fn on_all_changed(&mut self) {
        self.ready = self.by_key.keys().cloned().collect();
    }

    /// Whether a key may have elements, or a client its reply.
    #[inline]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty() || !self.decided.is_empty()
    }

    /// The next key that may have elements, and the interests in it.
    pub fn take_ready(&mut self) -> Option<(DbKey, Vec<Interest>)> {
        let key = self.ready.pop_front()?;
        let interests = self
            .by_key
            .get(&key)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect();
        Some((key, interests))
    }

    /// The first client of a queue after the one with this number, with its own number.
    pub fn next(&self, key: &DbKey, interest: &Interest, after: u64) -> Option<(u64, &Waiter)> {
        let number = *self
            .by_key
            .get(key)?
            .get(interest)?
            .range(after + 1..)
            .next()?;
        Some((number, &self.waiters[&number]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::id::CommandId;
    use crate::wire::reply::ReplyFormat;

    fn key(name: &str) -> DbKey {
        (0, name.as_bytes().into())
    }

    fn waiter(client: u64, id: u64, keys: &[&str], interest: Interest) -> Waiter {
        let ticket = Ticket {
            conn: ConnId::NONE,
            number: client,
            format: ReplyFormat::Resp2,
            command: CommandId::Blpop,
            db: 0,
            shard: 0,
            flags: FORWARDED,
            id: Some(RequestId::single(id)),
        };
        let keys = keys.iter().map(|name| key(name)).collect();
        Waiter {
            ticket,
            args: OwnedArgs::default(),
            keys,
            interest,
            term: None,
        }
    }

    fn first(queues: &Queues, name: &str) -> Option<u64> {
        let next = queues.next(&key(name), &Interest::List, 0);
        next.map(|(_, waiter)| waiter.ticket.number)
    }

    #[test]
    fn each_key_and_interest_has_its_own_order() {
        let mut queues = Queues::default();
        queues.add(waiter(1, 1, &["a"], Interest::SortedSet));
        queues.add(waiter(2, 2, &["a", "b", "a"], Interest::List));
        queues.add(waiter(3, 3, &["b"], Interest::List));
        queues.on_change(&key("c"));
        queues.on_change(&key("a"));
        assert_eq!(
            queues.take_ready(),
            Some((key("a"), vec![Interest::List, Interest::SortedSet]))
        );
        assert!(!queues.has_ready());
        assert_eq!(
            [first(&queues, "a"), first(&queues, "b")],
            [Some(2), Some(2)]
        );
        queues.take(2);
        assert_eq!([first(&queues, "a"), first(&queues, "b")], [None, Some(3)]);
        queues.remove_link(ConnId::NONE);
        assert!(queues.is_empty() && queues.by_key.is_empty() && queues.by_id.is_empty());
    }

    #[test]
    fn all_attempts_of_a_command_wait_until_one_is_decided() {
        let mut queues = Queues::default();
        for (client, id) in [(1, 7), (2, 8), (3, 7)] {
            queues.add(waiter(client, id, &["a"], Interest::List));
        }
        queues.take(1);
        queues.on_decided(RequestId::single(7));
        assert_eq!(queues.take_decided().map(|(number, _)| number), Some(3));
        assert!(!queues.has_ready());
    }
}
