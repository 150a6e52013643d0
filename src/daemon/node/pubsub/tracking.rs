//! Client-side caching as state: which clients may have which keys in a cache of their own (CLIENT TRACKING).
//! [`invalidation`](super::invalidation) sends the messages.
//!
//! A key is noted for each client that reads it, and forgotten when it changes: the client gets one message and has to
//! read the key again. Keys have no database here, as in Redis. Clients in the mode [`Broadcast`](Mode::Broadcast) get
//! the changes of all keys with certain prefixes instead.
//!
//! The keys of a closed connection are forgotten when they change, or when the table is full.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, Range};

use crate::reactor::id::ConnId;
use crate::slot;

/// Bytes of keys in the messages of a client beyond which a single one invalidates its whole cache.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The memory of a key in the table besides its name and its readers, in bytes.
pub const KEY_BYTES: usize = 128;

/// Which keys are noted for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mode {
    /// Those that it reads.
    #[default]
    Read,
    /// Those that it reads after CLIENT CACHING YES.
    OptIn,
    /// Those that it reads, except after CLIENT CACHING NO.
    OptOut,
    /// None: it gets the changes of all keys with its prefixes.
    Broadcast,
}

/// What a client has to remove from its cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invalidation {
    /// These keys.
    Keys(Vec<Box<[u8]>>),
    /// Everything.
    All,
}

impl Invalidation {
    /// The memory of its keys, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Invalidation::Keys(keys) => keys.iter().map(|key| size_of_val(key) + key.len()).sum(),
            Invalidation::All => 0,
        }
    }
}

/// Where a change of a key comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Writer {
    /// The connection of the client, or the link of its node; [`ConnId::NONE`] if it is unknown or there is none.
    pub conn: ConnId,
    /// Id of the request with which the node of the client has forwarded the command; 0: it has not.
    pub request: u64,
}

impl Writer {
    /// It is unknown, or there is none.
    pub const NONE: Writer = Writer {
        conn: ConnId::NONE,
        request: 0,
    };
}

/// CLIENT TRACKING of one client.
#[derive(Debug, Default)]
pub struct ClientTracking {
    /// Which keys are noted.
    pub mode: Mode,
    /// NOLOOP: it gets no messages about its own changes.
    pub skips_own: bool,
    /// Whether CLIENT CACHING makes an exception of the next command.
    pub is_exception: bool,
    /// Whether the reply to its current command may depend on keys.
    pub uses_data: bool,
    /// Whether it has requested a key for its cache since it last had no pending command.
    pub has_recent_read: bool,
    /// Id of the client that gets its messages; 0: itself.
    pub redirect: u64,
    /// Whether that client was gone when a message was due.
    pub is_redirect_broken: bool,
    /// Its prefixes in the mode [`Broadcast`](Mode::Broadcast).
    pub prefixes: BTreeSet<Box<[u8]>>,
    /// The replies before this number were pending when its cache was last emptied.
    pub emptied_before: u64,
    /// The [number of changes](Tracking::changes) before its oldest pending request.
    pub changes_before: u64,
    /// Messages that have no place yet, each with whether the client has made the change itself.
    new: Vec<(Invalidation, bool)>,
    /// The keys that pending requests read, each after the number of the reply.
    requested: VecDeque<(u64, Box<[u8]>)>,
    /// Earlier ones, by the number of the first reply that may follow them.
    waiting: BTreeMap<u64, Vec<Invalidation>>,
    /// Bytes of all these.
    bytes: usize,
}

impl ClientTracking {
    /// Whether the keys that the present command reads are noted.
    pub fn notes_reads(&self) -> bool {
        match self.mode {
            Mode::Read => true,
            Mode::OptIn => self.is_exception,
            Mode::OptOut => !self.is_exception,
            Mode::Broadcast => false,
        }
    }

    /// Whether the client may cache the reply to the present command.
    pub fn may_cache(&self) -> bool {
        self.notes_reads() || self.mode == Mode::Broadcast
    }

    /// A request whose reply gets this number reads a key.
    pub fn on_requested(&mut self, number: u64, key: &[u8]) {
        self.has_recent_read = true;
        let at = self
            .requested
            .partition_point(|(other, _)| *other <= number);
        self.requested.insert(at, (number, key.into()));
    }

    /// Forgets the keys of all requests except those whose replies have these numbers.
    pub fn keep_requested(&mut self, pending: &Range<u64>) {
        let is_over = |(number, _): &mut (u64, _)| !pending.contains(number);
        while self.requested.pop_front_if(is_over).is_some() {}
        while self.requested.pop_back_if(is_over).is_some() {}
    }

    /// Adds a message. `is_own`: the client has made the change itself.
    pub fn add(&mut self, invalidation: Invalidation, is_own: bool) {
        let message = (invalidation, is_own);
        if message.0 == Invalidation::All && self.new.last() == Some(&message) {
            return;
        }
        self.bytes += message.0.bytes();
        self.new.push(message);
        if self.bytes > MESSAGE_BYTES_MAX {
            self.waiting.clear();
            (self.new, self.bytes) = ([false, true].map(|it| (Invalidation::All, it)).into(), 0);
        }
    }

    /// Lets the new messages precede all pending replies, or follow those before the number `own_after` if they are
    /// about the client's own changes. Returns the keys that later replies may contain with their former values, each
    /// after the number of that reply: it must be followed by another message.
    pub fn place_new(&mut self, own_after: u64) -> Vec<(u64, Box<[u8]>)> {
        let (mut changed, mut all_from) = (BTreeMap::new(), u64::MAX);
        let place = |is_own: bool| if is_own { own_after } else { 0 };
        for (message, is_own) in self.new.iter().filter(|_| !self.requested.is_empty()) {
            match message {
                Invalidation::All => all_from = all_from.min(place(*is_own)),
                Invalidation::Keys(keys) => keys.iter().for_each(|key| {
                    let from = changed.entry(key).or_insert(u64::MAX);
                    *from = place(*is_own).min(*from);
                }),
            }
        }
        let is_outdated = |(number, key): &(u64, Box<[u8]>)| {
            *number
                >= changed
                    .get(key)
                    .map_or(all_from, |&from| from.min(all_from))
        };
        let (outdated, others): (Vec<_>, Vec<_>) = self.requested.drain(..).partition(is_outdated);
        self.requested = others.into();
        for (message, is_own) in std::mem::take(&mut self.new) {
            self.waiting.entry(place(is_own)).or_default().push(message);
        }
        outdated
    }

    /// Whether messages have no place yet.
    pub fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    /// Lets a message follow the replies before the number `after`.
    pub fn place(&mut self, after: u64, message: Invalidation) {
        self.bytes += message.bytes();
        self.waiting.entry(after).or_default().push(message);
    }

    /// Takes the messages that may be sent before the reply with this number.
    pub fn take_before(&mut self, number: u64) -> Vec<Invalidation> {
        let mut due = Vec::new();
        while let Some(first) = self.waiting.first_entry()
            && *first.key() <= number
        {
            due.append(&mut first.remove());
        }
        let bytes = due.iter().map(Invalidation::bytes).sum();
        self.bytes = self.bytes.saturating_sub(bytes);
        due
    }

    /// Whether a message waits for replies.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The memory that it takes, in bytes.
    pub fn memory(&self) -> usize {
        let prefixes = self.prefixes.iter().map(|prefix| prefix.len());
        size_of::<ClientTracking>() + self.bytes + prefixes.sum::<usize>()
    }
}

/// A prefix of keys.
#[derive(Debug, Default)]
pub struct Prefix {
    /// The clients that get the changes of its keys.
    pub clients: BTreeSet<ConnId>,
    /// Keys that were changed in this turn, each with the connection that changed it; [`ConnId::NONE`] if several did.
    pub changed: BTreeMap<Box<[u8]>, ConnId>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Tracking {
    /// All clients that use CLIENT TRACKING.
    pub clients: BTreeSet<ConnId>,
    /// Clients that have messages to be sent.
    pub with_messages: BTreeSet<ConnId>,
    /// Prefixes of the clients in the mode [`Broadcast`](Mode::Broadcast).
    pub prefixes: BTreeMap<Box<[u8]>, Prefix>,
    /// The clients that have read each key since it changed, in order.
    keys: BTreeMap<Box<[u8]>, Vec<ConnId>>,
    /// Number of pairs of a key and a client.
    items: usize,
    /// Bytes of the names of these keys.
    name_bytes: usize,
    /// The key that was removed last because there were too many.
    removed: Box<[u8]>,
    /// Number of changes so far.
    pub changes: u64,
    /// By slot: that number after the last change of one of its keys.
    changed: Vec<u64>,
}

impl Tracking {
    /// Whether no client uses it.
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Number of keys, and of pairs of a key and a client.
    pub fn sizes(&self) -> [usize; 2] {
        [self.keys.len(), self.items]
    }

    /// Adds a client, or prefixes of one.
    pub fn add(&mut self, conn: ConnId, prefixes: &BTreeSet<Box<[u8]>>) {
        self.clients.insert(conn);
        for prefix in prefixes {
            let known = self.prefixes.entry(prefix.clone()).or_default();
            known.clients.insert(conn);
        }
    }

    /// Removes a client. With the last one, all keys are forgotten.
    pub fn remove(&mut self, conn: ConnId, prefixes: &BTreeSet<Box<[u8]>>) {
        self.clients.remove(&conn);
        self.with_messages.remove(&conn);
        for prefix in prefixes {
            if let Some(known) = self.prefixes.get_mut(prefix) {
                known.clients.remove(&conn);
                if known.clients.is_empty() {
                    self.prefixes.remove(prefix);
                }
            }
        }
        if self.clients.is_empty() {
            *self = Tracking::default();
        }
    }

    /// A client reads a key.
    pub fn on_read(&mut self, conn: ConnId, key: &[u8]) {
        let Some(readers) = self.keys.get_mut(key) else {
            self.keys.insert(key.into(), vec![conn]);
            self.items += 1;
            self.name_bytes += key.len();
            return;
        };
        if let Err(at) = readers.binary_search(&conn) {
            readers.insert(at, conn);
            self.items += 1;
        }
    }

    /// A key was changed, by the client or link `writer` if it is known. Returns the clients that have read it; they
    /// have to read it again.
    pub fn on_change(&mut self, key: &[u8], writer: ConnId) -> Vec<ConnId> {
        self.changes += 1;
        self.changed.resize(slot::SLOTS.into(), 0);
        self.changed[usize::from(slot::of_key(key))] = self.changes;
        let prefixes = self.prefixes.iter_mut();
        for (_, prefix) in prefixes.filter(|(prefix, _)| key.starts_with(prefix)) {
            let known = prefix.changed.entry(key.into()).or_insert(writer);
            if *known != writer {
                *known = ConnId::NONE;
            }
        }
        self.forget(key)
    }

    /// Whether a key may have changed after so many changes.
    pub fn may_have_changed(&self, key: &[u8], changes: u64) -> bool {
        self.changed
            .get(usize::from(slot::of_key(key)))
            .is_some_and(|&it| it > changes)
    }

    fn forget(&mut self, key: &[u8]) -> Vec<ConnId> {
        let Some(readers) = self.keys.remove(key) else {
            return Vec::new();
        };
        self.items -= readers.len();
        self.name_bytes -= key.len();
        readers
    }

    /// Forgets all keys.
    pub fn forget_all(&mut self) {
        self.keys.clear();
        self.items = 0;
        self.name_bytes = 0;
    }

    /// The memory of the keys and their readers, in bytes.
    fn bytes(&self) -> usize {
        self.name_bytes + KEY_BYTES * self.keys.len() + 2 * size_of::<ConnId>() * self.items
    }

    /// Forgets a key if there are more than `keys_max`, or if they take more than `bytes_max`. Returns it with its
    /// readers: one key after the other, in their order.
    pub fn remove_excess(
        &mut self,
        keys_max: usize,
        bytes_max: usize,
    ) -> Option<(Box<[u8]>, Vec<ConnId>)> {
        if self.keys.len() <= keys_max && self.bytes() <= bytes_max {
            return None;
        }
        let after = (Bound::Excluded(&*self.removed), Bound::Unbounded);
        let next = self.keys.range::<[u8], _>(after).next();
        let (key, _) = next.or_else(|| self.keys.first_key_value())?;
        let key = key.clone();
        self.removed = key.clone();
        let readers = self.forget(&key);
        Some((key, readers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &[&str]) -> Invalidation {
        Invalidation::Keys(names.iter().map(|name| name.as_bytes().into()).collect())
    }

    #[test]
    fn a_changed_key_is_forgotten_until_it_is_read_again() {
        let mut tracking = Tracking::default();
        let conn = ConnId::NONE;
        tracking.add(conn, &BTreeSet::new());
        tracking.on_read(conn, b"a");
        tracking.on_read(conn, b"a");
        assert_eq!(tracking.sizes(), [1, 1]);
        assert_eq!(tracking.on_change(b"b", conn), []);
        assert_eq!(tracking.on_change(b"a", conn), [conn]);
        assert_eq!(tracking.on_change(b"a", conn), []);
        tracking.on_read(conn, b"a");
        assert_eq!(tracking.sizes(), [1, 1]);
        tracking.remove(conn, &BTreeSet::new());
        assert!(tracking.is_empty() && tracking.sizes() == [0, 0]);
    }

    #[test]
    fn beyond_the_limit_keys_are_removed_in_turn() {
        let mut tracking = Tracking::default();
        let mut removed = Vec::new();
        for round in 0..2 {
            for key in [b"a", b"b", b"c", b"d"] {
                tracking.on_read(ConnId::NONE, key);
            }
            while let Some((key, readers)) = tracking.remove_excess(2, usize::MAX) {
                assert_eq!(readers, [ConnId::NONE], "{round}");
                removed.extend(key);
            }
        }
        assert_eq!(removed, b"abcd");
        assert_eq!(tracking.sizes(), [2, 2]);
    }

    #[test]
    fn changes_are_noted_for_each_prefix_with_clients() {
        let mut tracking = Tracking::default();
        let prefixes = [&b"a"[..], b"", b"ab"].map(Box::from).into();
        tracking.add(ConnId::NONE, &prefixes);
        tracking.on_change(b"ac", ConnId::NONE);
        let changed = tracking
            .prefixes
            .values()
            .map(|prefix| prefix.changed.len());
        assert_eq!(changed.collect::<Vec<_>>(), [1, 1, 0]);
        tracking.remove(ConnId::NONE, &prefixes);
        assert!(tracking.prefixes.is_empty());
    }

    #[test]
    fn messages_about_own_changes_follow_the_replies_that_were_pending() {
        let mut client = ClientTracking::default();
        client.add(keys(&["a"]), true);
        client.place_new(3);
        client.add(keys(&["b"]), true);
        client.place_new(5);
        assert_eq!(client.take_before(2), []);
        assert_eq!(client.take_before(3), [keys(&["a"])]);
        client.place_new(7);
        assert_eq!(client.take_before(4), []);
        assert!(client.is_waiting());
        assert_eq!(client.take_before(5), [keys(&["b"])]);
        assert!(!client.is_waiting() && client.bytes == 0);
    }

    #[test]
    fn other_messages_come_first_and_are_repeated_after_each_pending_read_of_their_keys() {
        let mut client = ClientTracking::default();
        for (number, key) in [(0, b"s"), (1, b"s"), (2, b"t"), (3, b"s"), (4, b"a")] {
            client.on_requested(number, key);
        }
        client.keep_requested(&(1..4));
        client.add(keys(&["a", "s"]), false);
        assert_eq!(
            client.place_new(4),
            [(1, b"s"[..].into()), (3, b"s"[..].into())]
        );
        assert_eq!(client.take_before(1), [keys(&["a", "s"])]);
        client.add(Invalidation::All, false);
        assert_eq!(client.place_new(4), [(2, b"t"[..].into())]);
    }

    #[test]
    fn too_many_keys_are_replaced_by_all_before_and_after_the_pending_replies() {
        let mut client = ClientTracking::default();
        let key = "k".repeat(MESSAGE_BYTES_MAX / 2);
        client.add(keys(&[&key]), true);
        client.place_new(1);
        client.add(keys(&[&key]), true);
        client.add(Invalidation::All, true);
        client.place_new(2);
        assert_eq!(client.take_before(1), [Invalidation::All]);
        assert_eq!(client.take_before(2), [Invalidation::All]);
        assert!(!client.is_waiting());
    }

    #[test]
    fn client_caching_makes_an_exception() {
        let notes = |mode, is_exception| {
            let client = ClientTracking {
                mode,
                is_exception,
                ..ClientTracking::default()
            };
            client.notes_reads()
        };
        assert!(notes(Mode::Read, false) && notes(Mode::Read, true));
        assert!(notes(Mode::OptIn, true) && !notes(Mode::OptIn, false));
        assert!(notes(Mode::OptOut, false) && !notes(Mode::OptOut, true));
        assert!(!notes(Mode::Broadcast, false));
    }
}
