//! Blocked clients: their commands on their own node, and their places in the queues of keys on the leader.
//!
//! [`exec::blocking`](crate::exec::blocking) describes how they are served.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use crate::command::ranges::MAIN;
use crate::command::route::Owners;
use crate::command::session::RequestId;
use crate::config::DATABASES;
use crate::engine::keyspace::DbKey;
use crate::loan::message::RemoteWaiter;
use crate::node::peers::frames;
use crate::reactor::id::ConnId;
use crate::reactor::timer::{Nanos, TimerId};
use crate::topology::map::NodeId;
use crate::wire::request::OwnedArgs;

use super::ticket::Ticket;
use super::transaction::Watcher;
use crate::command::data::{Command, Time};
use crate::command::{parse, table};
use crate::node::peers::messages::Attempt;

/// Where a blocked command is.
///
/// ```text
///   New ─▶ Here, On ─▶ Due ─┬─▶ Running ─────▶ Here, On, or its reply
///                           └─▶ Withdrawing ─▶ its reply
/// ```
///
/// An attempt that ends without a reply, for example because it has found no leader, leads back to `Due`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// Its first attempt is on its way to a leader: it has not waited yet.
    New,
    /// It waits in the queues of this node.
    Here,
    /// It waits in the queues of this leader.
    On(NodeId),
    /// It has to run again.
    Due,
    /// A further attempt is running, or its reply is held.
    Running,
    /// The attempt that ends its wait is on its way to a leader.
    Withdrawing,
}

impl State {
    /// Whether it is in the queues of a leader.
    pub fn is_waiting(self) -> bool {
        matches!(self, State::Here | State::On(_))
    }

    /// Whether a command gets from this state to `next` in one step.
    fn leads_to(self, next: State) -> bool {
        match next {
            State::New => false,
            State::Here | State::Withdrawing => matches!(self, State::New | State::Running),
            State::On(_) => self.is_running(),
            State::Running => !self.is_running(),
            State::Due => true,
        }
    }

    /// Whether the result of an attempt will arrive.
    pub fn is_running(self) -> bool {
        matches!(self, State::New | State::Running | State::Withdrawing)
    }
}

/// Why a command shall wait no longer. It gets its element all the same if it has been served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// Its time is over: the reply is nil.
    Timeout,
    /// CLIENT UNBLOCK: the reply is this error.
    Error(&'static str),
    /// Its client has closed the connection, or its side of it: there is no reply, and an element is put back.
    Left,
}

/// A command of a client of this node that blocks. It outlives its client until no leader can serve it any more.
pub struct BlockedCommand {
    /// The place of its reply.
    pub ticket: Ticket,
    /// The id of its client.
    pub client: u64,
    /// Orders the commands of this node by the time at which they began to wait.
    pub arrival: u64,
    /// When it was received.
    pub since: Nanos,
    /// Its arguments.
    pub args: OwnedArgs,
    /// Where it is. It changes by [`enter`](Self::enter).
    pub state: State,
    /// Why it shall wait no longer.
    pub ending: Option<Ending>,
    /// The timer of its timeout.
    pub timer: Option<TimerId>,
    /// Whether an earlier attempt may still run: its client has sent it before, or a leader has not answered.
    pub is_repeated: bool,
    /// Whether another node may have removed an element for it.
    pub may_be_served: bool,
    /// Whether its client has sent nothing but the end of its input after it. It runs, but does not wait.
    pub is_last: bool,
}

impl BlockedCommand {
    /// Takes the step to another state.
    pub fn enter(&mut self, next: State) {
        debug_assert!(
            self.state.leads_to(next),
            "a blocked command went from {:?} to {next:?}",
            self.state
        );
        self.state = next;
    }

    /// Its attempt has ended without a reply, so it has to run again.
    pub fn on_attempt_lost(&mut self) {
        debug_assert!(
            self.state.is_running(),
            "a blocked command lost an attempt while it was {:?}",
            self.state
        );
        self.enter(State::Due);
    }

    /// It has left the queues of a leader, so it has to run again.
    pub fn on_dequeued(&mut self) {
        debug_assert!(
            self.state.is_waiting(),
            "a blocked command left a queue while it was {:?}",
            self.state
        );
        self.enter(State::Due);
    }

    /// The kind of its next attempt.
    pub fn attempt(&self) -> Attempt {
        self.ending.map_or(Attempt::Wait, |_| Attempt::Withdraw)
    }

    /// An attempt with this id is sent to a leader. Returns its kind.
    pub fn on_sent(&mut self, id: RequestId) -> Attempt {
        debug_assert!(self.state.is_running() && self.ticket.id.is_none_or(|own| own == id));
        self.ticket.id = Some(id);
        if self.ending.is_some() {
            self.enter(State::Withdrawing);
        }
        self.attempt()
    }

    /// Its client in the queues of this node.
    pub fn watcher(&self) -> Watcher {
        Watcher {
            conn: self.ticket.conn,
            id: self.client,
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
    /// Commands that put back the elements of clients that have left. They run at the end of the turn.
    pub returned: Vec<(Ticket, OwnedArgs)>,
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
    /// The client.
    pub client: Watcher,
    /// Where its reply goes.
    pub ticket: Ticket,
    /// The guard of its connection.
    pub guard: Option<RequestId>,
    /// Its command; in XREAD, ids replace `$`.
    pub args: OwnedArgs,
    /// Its keys.
    pub keys: Vec<DbKey>,
    /// What it waits for.
    pub interest: Interest,
    /// When its command may be executed.
    pub serving: Serving,
}

impl Waiter {
    /// Its command, parsed at this time.
    pub fn command(&self, time: Time) -> Option<Command<'_>> {
        let spec = table::spec(self.ticket.command);
        parse::data(spec, self.args.args(), time, self.ticket.db)?.ok()
    }

    /// Its command for each shard other than `main` that has one of its keys.
    pub fn by_lender(&self, owners: &Owners) -> impl Iterator<Item = (u16, RemoteWaiter)> + use<> {
        let shards = owners.shards_of(&self.keys);
        let waiter: RemoteWaiter = (self.ticket.db, frames::encode_args(self.args.args()).into());
        shards
            .into_iter()
            .filter(|&it| it != MAIN)
            .map(move |it| (it, waiter.clone()))
    }
}

/// When the command of a waiting client may be executed. Otherwise its node is notified, and sends it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Serving {
    /// Whenever this node leads: the client is its own.
    Always,
    /// In this term, while the node of the client is not silent.
    InTerm(u64),
    /// Never: it has to borrow keys first. It has begun to wait in this term.
    Borrowing(u64),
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
    /// If all keys may have elements: where those begin that are not examined yet. They precede `ready`.
    unexamined: Option<Bound<DbKey>>,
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
        self.remove_attempts(waiter.client, waiter.ticket.id);
        self.last += 1;
        for key in &waiter.keys {
            let queues = self.by_key.entry(key.clone()).or_default();
            queues
                .entry(waiter.interest.clone())
                .or_default()
                .insert(self.last);
        }
        self.by_client.insert(waiter.client, self.last);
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

    /// Whether a client waits, or its node was notified.
    pub fn has(&self, client: Watcher) -> bool {
        self.by_client.contains_key(&client) || self.notified.contains_key(&client)
    }

    /// Removes the client with this number.
    pub fn take(&mut self, number: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&number)?;
        self.by_client.remove(&waiter.client);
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
        self.notified.insert(waiter.client, (now, waiter));
    }

    /// Forgets the commands that were notified before this time.
    pub fn forget_notified(&mut self, before: Nanos) {
        self.notified.retain(|_, (since, _)| *since >= before);
    }

    /// The clients that wait for keys of several shards, with their numbers.
    pub fn borrowing(&self) -> impl Iterator<Item = (u64, &Waiter)> {
        let all = self
            .waiters
            .iter()
            .map(|(&number, waiter)| (number, waiter));
        all.filter(|(_, waiter)| matches!(waiter.serving, Serving::Borrowing(_)))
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

    /// Whether a client waits for a key with this name, in any database.
    pub fn is_awaited(&self, name: &[u8]) -> bool {
        !self.is_empty() && (0..DATABASES).any(|db| self.by_key.contains_key(&(db, name.into())))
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
        self.ready.clear();
        self.unexamined = (!self.by_key.is_empty()).then_some(Bound::Unbounded);
    }

    /// Whether a key may have elements, or a client its reply.
    #[inline]
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty() || self.unexamined.is_some() || !self.decided.is_empty()
    }

    /// The next key that may have elements, and the interests in it.
    pub fn take_ready(&mut self) -> Option<(DbKey, Vec<Interest>)> {
        let from = self.unexamined.take();
        let next = from.and_then(|it| self.by_key.range((it, Bound::Unbounded)).next());
        let next = next.map(|(key, _)| key.clone());
        self.unexamined = next.clone().map(Bound::Excluded);
        let key = next.or_else(|| self.ready.pop_front())?;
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

    fn key(name: &str) -> DbKey {
        (0, name.as_bytes().into())
    }

    fn waiter(client: u64, id: u64, keys: &[&str], interest: Interest) -> Waiter {
        let ticket = Ticket {
            number: client,
            id: Some(RequestId::single(id)),
            ..Ticket::of_node(CommandId::Blpop, 0, 0)
        };
        let keys = keys.iter().map(|name| key(name)).collect();
        Waiter {
            client: Watcher {
                conn: ConnId::NONE,
                id: client,
            },
            ticket,
            args: OwnedArgs::default(),
            keys,
            interest,
            guard: None,
            serving: Serving::Always,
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
