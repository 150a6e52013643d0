//! Collects the names of the keys that change in a node or cluster, from `REPL TAIL`.
//!
//! Each shard has a thread with a connection to its leader. While a node leads in one term, it applies every entry
//! itself, so none is missing from its lines; a follower may skip entries with a snapshot. `REPL STATUS` on the same
//! connection confirms the term, and with it the position. After a failure the thread continues from that position
//! at the next leader. If that is impossible, or too many keys have changed, all keys count as changed.
//!
//! The thread of the first shard also finds the shards that a move adds. They are followed from their first entry.
//!
//! A source that has restarted without its data fails the export: a pass would delete the keys of the target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use super::mark::{Call, Mark};
use super::position::{self, Position, Positions};
use crate::client::error::Cause;
use crate::command::modules::ModuleType;
use crate::command::ranges::MAIN;
use crate::compact::CollectMap;
use crate::tools::connection::{Connection, Reply, Target, WAKE_INTERVAL};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::lock;
use crate::tools::members::{self, Replica};
use crate::tools::transfer::data_id::DataId;
use crate::tools::transfer::link::{Gate, REPLY_TIMEOUT, RETRY_PAUSE};
use crate::tools::transfer::reader::Name;
use crate::topology::map::{META, Map};
use crate::wire::decode::Value;
use crate::wire::quote::split_line;

/// Memory for the names of changed keys, and for each of them in addition to its bytes.
const BYTES_MAX: usize = 128 << 20;
const KEY_BYTES: usize = 64;
/// How often a position is confirmed without a request.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(2);
/// How soon an added shard gets its thread.
const SPAWN_INTERVAL: Duration = Duration::from_millis(50);
/// How soon a request and its confirmation are noticed while a standby gets writes, and for how long after the last.
const BUSY_INTERVAL: Duration = Duration::from_millis(2);
const BUSY_TIME: Duration = Duration::from_millis(100);
/// The first words of a line of `REPL TAIL`.
const LINE_START: &[u8] = b"shard=";
const HEAD_WORDS: usize = 4;

/// Keys that have changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::tools) struct Changed {
    pub(super) keys: BTreeSet<Name>,
    /// Any other key may have changed as well.
    pub(super) is_all: bool,
    /// An index or an alias has changed.
    pub(super) has_definitions: bool,
    bytes: usize,
}

impl Changed {
    /// Adds the keys of a line of `REPL TAIL`.
    fn add_line(&mut self, line: &[u8]) {
        let (mut text, mut ranges) = (Vec::new(), Vec::new());
        self.is_all |= split_line(line, &mut text, &mut ranges).is_err();
        let words: Vec<&[u8]> = ranges
            .into_iter()
            .skip(HEAD_WORDS)
            .map(|range| &text[range])
            .collect();
        let number = |digits: &[u8]| str::from_utf8(digits).ok()?.parse::<u8>().ok();
        let db = words
            .first()
            .and_then(|word| number(word.strip_prefix(b"db=")?));
        let (db, words) = (db.unwrap_or(0), &words[usize::from(db.is_some())..]);
        match *words {
            // The key has the same value in its next shard.
            [b"moved=1", ..] => {}
            [name, ..]
                if name
                    .get(..3)
                    .is_some_and(|it| it.eq_ignore_ascii_case(b"FT."))
                    && ModuleType::of_command(name).is_none() =>
            {
                self.has_definitions = true;
            }
            [b"RENAME", from, to] => {
                self.add(db, from);
                self.add(db, to);
            }
            [b"MOVE", key, other] if let Some(other) = number(other) => {
                self.add(db, key);
                self.add(other, key);
            }
            [b"COPY", _, key, b"DB", other, ..] if let Some(other) = number(other) => {
                self.add(other, key);
            }
            [] | [_] | [b"FLUSHDB" | b"SWAPDB" | b"MOVE" | b"COPY", ..] => self.is_all = true,
            [b"XREADGROUP", b"GROUP", .., b"STREAMS", key, _]
            | [b"XGROUP", _, key, ..]
            | [_, key, ..] => {
                self.add(db, key);
            }
        }
    }

    fn add(&mut self, db: u8, key: &[u8]) {
        if !self.is_all && self.keys.insert((db, key.to_vec())) {
            self.bytes += key.len() + KEY_BYTES;
        }
        if self.bytes > BYTES_MAX {
            *self = Changed::default();
            self.is_all = true;
        }
    }
}

/// What the threads share with the export.
#[derive(Default)]
struct State<'o> {
    /// By shard: the node that its thread has last followed.
    leaders: BTreeMap<u16, Target<'o>>,
    changed: Changed,
    /// The number of the latest request, and of the latest one that each shard has confirmed.
    requested: u64,
    confirmed: Vec<u64>,
    failure: Option<Failure>,
    is_stopped: bool,
    /// The latest position of each shard, and whether a leader has lacked one.
    positions: Positions,
    has_lost_entries: bool,
    /// When the last [`Changes::cover`] has begun.
    covered_at: Option<Instant>,
    /// Whether a shard has been followed on a new connection since keys were last covered.
    has_resumed: bool,
}

impl State<'_> {
    /// A revert between the reads and the marks would lose no marked write, but the values of these keys. Without keys,
    /// definitions are written, and the values that wait for the end of their round are still in doubt.
    fn on_covered(&mut self, names: &mut dyn Iterator<Item = &Name>) {
        let mut names = names.peekable();
        if names.peek().is_some() && std::mem::take(&mut self.has_resumed) {
            names.for_each(|(db, key)| self.changed.add(*db, key));
        }
    }

    fn is_confirmed(&self) -> bool {
        self.confirmed
            .iter()
            .all(|&number| number == self.requested)
    }
}

/// The changes of all shards.
pub(in crate::tools) struct Changes<'o> {
    /// The members of the cluster, or the standalone node.
    pub(in crate::tools) nodes: Vec<Target<'o>>,
    /// Number of shards at the start.
    first_shards: u16,
    is_cluster: bool,
    /// Whether the timeout also applies while most addresses lead to another cluster.
    outwaits_strangers: bool,
    /// `None`: the user may not read it.
    pub(in crate::tools) data_id: Option<DataId>,
    /// `None` unless the target is a standby.
    pub(in crate::tools) mark: Option<Mark>,
    state: Mutex<State<'o>>,
}

impl<'o> Changes<'o> {
    /// Finds the nodes and the shards of a source.
    pub(in crate::tools) fn new(source: &Target<'o>) -> Result<Changes<'o>, Failure> {
        let mut connection = Connection::open(&source.with_default_timeout(REPLY_TIMEOUT), None)?;
        let (nodes, shards, is_cluster) = match members::map(&mut connection) {
            Ok(map) => (source.members(&map), map.shards, true),
            Err(ConnectionError::Rejected(_, text)) if text.starts_with(b"ERR") => (
                vec![source.clone()],
                members::replicas(&mut connection)?.len() as u16,
                false,
            ),
            Err(error) => return Err(error.into()),
        };
        let state = State {
            confirmed: vec![0; shards.into()],
            ..State::default()
        };
        Ok(Changes {
            nodes,
            first_shards: shards,
            is_cluster,
            outwaits_strangers: true,
            data_id: DataId::read(&mut connection)?,
            mark: None,
            state: Mutex::new(state),
        })
    }

    fn state(&self) -> MutexGuard<'_, State<'o>> {
        lock(&self.state)
    }

    /// For a standby: fails unless the source still has the mark and the positions, and at once if it is replaced.
    pub(in crate::tools) fn continue_after(&mut self, mark: Mark, positions: Positions) {
        self.mark = Some(mark);
        self.state().positions = positions;
        self.outwaits_strangers = false;
    }

    /// The latest position and mark of each shard, as a standby stores them.
    pub(in crate::tools) fn positions(&self) -> String {
        let state = self.state();
        let marks = self.mark.as_ref().map(Mark::acknowledged);
        position::encode(&state.positions, &marks.unwrap_or_default())
    }

    /// How often a mark was raised.
    pub(in crate::tools) fn raises(&self) -> u64 {
        self.mark.as_ref().map_or(0, Mark::raises)
    }

    /// Lets each shard commit a mark before it confirms the next request. The mark follows all writes that the leader
    /// has executed, also those that it has not proposed yet.
    pub(in crate::tools) fn expect_writes(&self) {
        if let Some(mark) = &self.mark {
            (0..self.shards()).for_each(|shard| mark.on_write(shard));
        }
    }

    /// Returns when the marks cover all values that were read so far. `names`: the keys among them that are not
    /// written yet.
    pub(in crate::tools) fn cover(
        &self,
        names: &mut dyn Iterator<Item = &Name>,
    ) -> Result<(), ConnectionError> {
        self.state().covered_at = Some(Instant::now());
        self.wait_for_confirmation()?;
        self.state().on_covered(names);
        Ok(())
    }

    fn wait_for_confirmation(&self) -> Result<(), ConnectionError> {
        self.request();
        while !self.is_closed() {
            if self.state().is_confirmed() {
                return Ok(());
            }
            thread::sleep(BUSY_INTERVAL);
        }
        Err(ConnectionError::Interrupted)
    }

    /// Whether the source has turned out to lack entries that it had before.
    pub(in crate::tools) fn has_lost_entries(&self) -> bool {
        self.state().has_lost_entries
    }

    /// Ends the threads, and lets [`Changes::take`] return the first failure.
    pub(in crate::tools) fn fail(&self, failure: Failure) {
        let mut state = self.state();
        state.failure.get_or_insert(failure);
        state.is_stopped = true;
    }

    /// The last known leaders, by address.
    pub(super) fn leaders(&self) -> BTreeMap<String, Target<'o>> {
        self.state()
            .leaders
            .values()
            .map(|it| (it.to_string(), it.clone()))
            .collect_map()
    }

    /// Number of the shards that are known so far.
    pub(super) fn shards(&self) -> u16 {
        self.state().confirmed.len() as u16
    }

    /// Whether the shards commit independently of each other.
    pub(super) fn needs_cuts(&self) -> bool {
        self.is_cluster && self.shards() > 1
    }

    /// Requests a confirmation that all writes up to now are collected.
    pub(super) fn request(&self) {
        self.state().requested += 1;
    }

    /// Removes the changed keys. Returns whether they include those up to the latest request.
    pub(in crate::tools) fn take(&self) -> Result<(Changed, bool), Failure> {
        let mut state = self.state();
        let is_confirmed = state.is_confirmed();
        let changed = std::mem::take(&mut state.changed);
        state
            .failure
            .take()
            .map_or(Ok((changed, is_confirmed)), Err)
    }

    /// Ends the threads.
    pub(in crate::tools) fn stop(&self) {
        self.state().is_stopped = true;
    }

    /// Collects the changes of all shards until [`Changes::stop`].
    pub(in crate::tools) fn collect_all(&self) {
        thread::scope(|scope| {
            let mut followed = 0;
            while !self.state().is_stopped {
                for shard in std::mem::replace(&mut followed, self.shards())..followed {
                    scope.spawn(move || self.collect(shard));
                }
                thread::sleep(SPAWN_INTERVAL);
            }
        });
    }

    /// Collects the changes of a shard until [`Changes::stop`], or until it has had no leader for too long.
    fn collect(&self, shard: u16) {
        let mut tail = Tail {
            changes: self,
            shard,
            // A group begins after the entry 1.
            position: (shard >= self.first_shards).then_some(1),
            confirmed_at: Instant::now(),
        };
        let (mut nodes, mut at) = (self.nodes.clone(), 0);
        nodes.extend(self.leaders().into_values());
        let mut strangers = 0;
        while !self.state().is_stopped {
            let node = nodes[at % nodes.len()].clone();
            let Err(error) = tail.follow(&node, &mut nodes) else {
                return;
            };
            let is_over = tail.confirmed_at.elapsed() >= node.retry_time();
            strangers += usize::from(error.is_foreign());
            let is_replaced = !self.outwaits_strangers && strangers > nodes.len() / 2;
            if is_over || is_replaced || !error.is_temporary() {
                let message = format!("cannot follow shard {shard}: {}", error.message(&node));
                return self.fail(Failure::Exit(error.exit_code(), message));
            }
            at += 1;
            if at % nodes.len() == 0 {
                strangers = 0;
                thread::sleep(RETRY_PAUSE);
            }
        }
    }
}

/// The gate of a link to the source. A new connection may lead to a node that has returned with a shorter log, so it
/// is used only after all shards have confirmed their positions.
impl Gate for Changes<'_> {
    fn admit(&self, _: &mut Connection) -> Result<(), ConnectionError> {
        self.wait_for_confirmation()
    }

    fn is_closed(&self) -> bool {
        self.state().is_stopped
    }
}

/// The changes of one shard.
struct Tail<'c, 'o> {
    changes: &'c Changes<'o>,
    shard: u16,
    /// The changes of all entries up to this index are collected.
    position: Option<u64>,
    confirmed_at: Instant,
}

impl<'o> Tail<'_, 'o> {
    /// Collects changes from a node as long as it leads the shard. Updates the members in `nodes`.
    fn follow(
        &mut self,
        node: &Target<'o>,
        nodes: &mut Vec<Target<'o>>,
    ) -> Result<(), ConnectionError> {
        let connection = &mut Connection::open(&node.with_default_timeout(REPLY_TIMEOUT), None)?;
        connection.prepare_for_copying()?;
        if let Some(id) = &self.changes.data_id {
            id.confirm(connection)?;
        }
        if self.changes.is_cluster {
            *nodes = node.members(&members::map(connection)?);
        } else {
            // Fails until the node has loaded its log.
            self.call(connection, "DBSIZE")?.checked("DBSIZE")?;
        }
        let (leader, _) = self.status(connection, None)?;
        self.changes
            .state()
            .leaders
            .insert(self.shard, node.clone());
        // Before any key counts as changed.
        self.with_mark(connection, |mark, call| {
            mark.check(META, call)?;
            mark.check(self.shard, call)
        })?;
        self.check_position(connection, leader.term)?;
        if let Some(mark) = &self.changes.mark {
            mark.on_write(self.shard);
        }
        // A standalone node may have restarted with less data, and have written other entries since.
        let position = self
            .position
            .filter(|&index| self.changes.is_cluster && index <= leader.index);
        let command = format!("REPL TAIL {}", self.shard);
        let resumed =
            position.map(|index| self.call(connection, &format!("{command} {}", index + 1)));
        if resumed
            .transpose()?
            .is_none_or(|reply| reply.error().is_some())
        {
            self.call(connection, &command)?.checked("REPL TAIL")?;
            self.position = None;
            self.changes.state().changed.is_all = true;
        } else {
            self.changes.state().has_resumed = true;
        }
        while !self.changes.state().is_stopped {
            let requested = self.changes.state().requested;
            let is_requested = requested > self.changes.state().confirmed[usize::from(self.shard)];
            if is_requested || self.confirmed_at.elapsed() >= CONFIRM_INTERVAL {
                self.confirm(connection, leader.term)?;
                self.changes.state().confirmed[usize::from(self.shard)] = requested;
            }
            let covered_at = self.changes.state().covered_at;
            let is_busy = covered_at.is_some_and(|it| it.elapsed() < BUSY_TIME);
            connection.wake_after(if is_busy {
                BUSY_INTERVAL
            } else {
                WAKE_INTERVAL
            })?;
            self.read_lines(connection)?;
        }
        Ok(())
    }

    /// Returns when the changes of all writes that were acknowledged before are collected.
    fn confirm(&mut self, connection: &mut Connection, term: u64) -> Result<(), ConnectionError> {
        let applied = self.check_position(connection, term)?;
        // The lines of an entry precede the reply to every later request.
        self.status(connection, Some(term))?;
        self.with_mark(connection, |mark, call| {
            mark.raise(self.shard, call)?;
            match self.shard {
                MAIN => mark.raise_in_catalog(call),
                _ => Ok(()),
            }
        })?;
        (self.position, self.confirmed_at) = (Some(applied), Instant::now());
        Ok(())
    }

    /// For a standby: lets `step` check or raise marks on this connection.
    fn with_mark(
        &self,
        connection: &mut Connection,
        step: impl FnOnce(&Mark, Call<'_>) -> Result<(), ConnectionError>,
    ) -> Result<(), ConnectionError> {
        let Some(mark) = &self.changes.mark else {
            return Ok(());
        };
        let result = step(mark, &mut |command: &str| self.call(connection, command));
        self.changes.state().has_lost_entries |= matches!(result, Err(ConnectionError::DataLost));
        result
    }

    /// Waits until the leader has applied its entries, and returns the last index. Fails if it lacks earlier ones.
    fn check_position(
        &self,
        connection: &mut Connection,
        term: u64,
    ) -> Result<u64, ConnectionError> {
        // A leader that was replaced without noticing it cannot answer this.
        self.call(connection, "DBSIZE")?.checked("DBSIZE")?;
        if self.changes.is_cluster && self.shard == MAIN {
            self.find_added_shards(connection)?;
        }
        let (mut replica, mut line) = self.status(connection, Some(term))?;
        let last = replica.index;
        while replica.applied < last {
            self.read_lines(connection)?;
            (replica, line) = self.status(connection, Some(term))?;
        }
        let mut state = self.changes.state();
        if state
            .positions
            .get(&self.shard)
            .is_some_and(|it| !it.is_kept_by(&line))
        {
            state.has_lost_entries = true;
            return Err(ConnectionError::DataLost);
        }
        state.positions.insert(self.shard, Position::of(&line));
        Ok(replica.applied)
    }

    /// Adds the shards of the current map, which have confirmed no request yet.
    fn find_added_shards(&self, connection: &mut Connection) -> Result<(), ConnectionError> {
        let command = "CLUSTER MAP";
        let map = match self.call(connection, command)?.checked(command)? {
            Reply::Value(Value::Bulk(text)) => Map::decode(&text),
            _ => Err("not a string".to_owned()),
        };
        let shards = map
            .map_err(|reason| ConnectionError::Unexpected(command, reason))?
            .shards
            .max(self.changes.shards());
        self.changes.state().confirmed.resize(shards.into(), 0);
        Ok(())
    }

    /// The replica of the shard with its line, if it leads, and in this term.
    fn status(
        &self,
        connection: &mut Connection,
        term: Option<u64>,
    ) -> Result<(Replica, String), ConnectionError> {
        let reply = self
            .call(connection, "REPL STATUS")?
            .checked("REPL STATUS")?;
        let lines = match &reply {
            Reply::Value(Value::Array(lines)) => lines.as_slice(),
            _ => &[],
        };
        let mut replicas = lines
            .iter()
            .filter_map(Value::text)
            .filter_map(|line| Some((Replica::parse(line)?, line.to_owned())));
        let leads = |(it, _): &(Replica, String)| {
            it.shard == self.shard && it.is_leader && term.is_none_or(|term| term == it.term)
        };
        let other = || {
            ConnectionError::Rejected("REPL TAIL", b"TRYAGAIN it does not lead the shard".to_vec())
        };
        replicas.find(leads).ok_or_else(other)
    }

    /// Sends a command, and collects the lines before its reply.
    fn call(&self, connection: &mut Connection, command: &str) -> Result<Reply, ConnectionError> {
        connection.send(&command.split(' ').collect::<Vec<_>>())?;
        loop {
            if let Some(reply) = self.collect_line(connection.receive()?) {
                return Ok(reply);
            }
        }
    }

    /// Collects the lines that have arrived, or do so within a tenth of a second.
    fn read_lines(&self, connection: &mut Connection) -> Result<(), ConnectionError> {
        connection.read()?;
        while let Some(reply) = connection.next_reply()? {
            if let Some(reply) = self.collect_line(reply) {
                let text = reply.error().unwrap_or(b"an unexpected reply").to_vec();
                return Err(Cause::ErrorReply(text).into());
            }
        }
        Ok(())
    }

    /// Returns a reply that is not a line of the log.
    fn collect_line(&self, reply: Reply) -> Option<Reply> {
        match &reply {
            Reply::Value(Value::Simple(line)) if line.starts_with(LINE_START) => {
                if let Some(mark) = &self.changes.mark {
                    mark.on_write(self.shard);
                }
                self.changes.state().changed.add_line(line);
                None
            }
            _ => Some(reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::encode::{Change, Transfer, TransferKind, decode, describe};

    fn changed(command: &str) -> (Vec<Name>, bool) {
        let mut changed = Changed::default();
        changed.add_line(format!("shard=3 index=17 term=2 at=5 {command}").as_bytes());
        (changed.keys.into_iter().collect(), changed.is_all)
    }

    #[test]
    fn keys_are_read_again_after_a_new_connection_although_definitions_are_written_first() {
        let mut state = State {
            has_resumed: true,
            ..State::default()
        };
        let (held, later): (Name, Name) = ((0, b"held".to_vec()), (0, b"later".to_vec()));
        state.on_covered(&mut std::iter::empty());
        state.on_covered(&mut std::iter::once(&held));
        state.on_covered(&mut std::iter::once(&later));
        assert_eq!(Vec::from_iter(state.changed.keys), [held]);
    }

    #[test]
    fn a_line_names_the_keys_that_it_changes() {
        let transfer = |kind, to| {
            describe(&Change::Transfer(Transfer {
                kind,
                from: (0, b"a"),
                to,
            }))
        };
        for (command, keys) in [
            (
                "SET \"a \\xff\" v".to_owned(),
                vec![(0, b"a \xff".as_slice())],
            ),
            ("db=5 DEL db=6".to_owned(), vec![(5, b"db=6")]),
            ("XGROUP CREATE s g 0".to_owned(), vec![(0, b"s")]),
            (
                transfer(TransferKind::Rename, (0, b"b")),
                vec![(0, b"a"), (0, b"b")],
            ),
            (
                transfer(TransferKind::Move, (2, b"a")),
                vec![(0, b"a"), (2, b"a")],
            ),
            (transfer(TransferKind::Copy, (2, b"b")), vec![(2, b"b")]),
        ] {
            let keys = keys
                .into_iter()
                .map(|(db, key)| (db, key.to_vec()))
                .collect();
            assert_eq!(changed(&command), (keys, false), "{command}");
        }
        for change in [
            Change::Flush,
            Change::FlushDatabase(1),
            Change::SwapDatabases(1, 2),
        ] {
            assert_eq!(
                changed(&describe(&change)),
                (Vec::new(), true),
                "{change:?}"
            );
        }
    }

    #[test]
    fn the_key_of_every_logged_operation_is_found() {
        let lines = include_str!("../../../../tests/golden/operations.txt").lines();
        for (hex, command) in lines
            .filter(|it| !it.starts_with('#'))
            .filter_map(|it| it.split_once("  "))
        {
            let bytes = base16ct::lower::decode_vec(hex.replace(' ', "")).expect("hexadecimal");
            if let Ok((Change::One(op), _)) = decode(&bytes) {
                assert_eq!(
                    changed(command),
                    (vec![(0, op.key.to_vec())], false),
                    "{command}"
                );
            }
        }
    }
}
