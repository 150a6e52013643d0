//! The client sessions of a shard: which numbered requests were executed, and their replies.
//!
//! A number is in one of three states:
//!
//! | state | a request with this number |
//! |---|---|
//! | has a reply | gets it |
//! | finished: its sender has acknowledged it, or its reply has expired | is not executed |
//! | neither | has had no effect, and is executed |
//!
//! The leader adds a reply at once, and logs it when the open entry ends: one record covers consecutive requests. The
//! reply to a request without an effect thus causes no write, but is logged no later than the writes that follow it.
//!
//! Invariant: every request whose effect a replica has applied has a reply there or is finished, unless its session is
//! forgotten. Finishing a number is always safe, so it is never undone, and replicas need not do it at the same time.

pub mod session;
pub(super) mod transaction;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use crate::catalog::standby_mark;
use crate::command::binary::{Malformed, Reader, put_fixed, put_string};
use crate::command::encode::{self, Change};
use crate::command::session::OF_BALANCER;
use crate::command::session::{Replies, RequestId, decode_numbers, encode_numbers};

use super::undo::undo_log::{COMMITTED, Mark};
use session::{Found, Session, Undone};

/// First byte of a block of a snapshot that holds sessions. No entry begins with it.
pub(super) const BLOCK_MARK: u8 = 0x81;
/// Bytes after which the next block of a snapshot begins.
const BLOCK_BYTES: usize = 1 << 20;
/// How long the replies of a session that is not used are kept, in milliseconds.
const KEPT_MS: u64 = 300_000;
/// Bytes of replies beyond which those of the largest sessions expire earlier.
const BYTES_MAX: usize = 256 << 20;
/// Number of sessions beyond which the least recently used ones are forgotten.
const SESSIONS_MAX: usize = 100_000;
/// Ranges of finished numbers beyond which a session may add only one that begins with its first number.
const RANGES_MAX: usize = 100_000;
/// Bytes of replies that outlast a batch without space. More could keep deletions out of the log.
const UNDONE_BYTES_MAX: usize = 4 << 10;
/// How long after its first attempt a request is repeated at most, in milliseconds.
const REPEATED_MS_MAX: u64 = 60_000;
/// The time of the last use of a session is updated in these steps, in milliseconds.
const USE_STEP_MS: u64 = 1_000;

/// The sessions of one shard.
#[derive(Default)]
pub struct Sessions {
    by_id: BTreeMap<u64, Session>,
    /// Time of the last use and id of each session whose replies have not expired.
    active: BTreeSet<(u64, u64)>,
    /// The same for the others, if they may be forgotten.
    expired: BTreeSet<(u64, u64)>,
    bytes: usize,
    /// The latest use of a session that was forgotten.
    forgotten_ms: Option<u64>,
    /// Session and first number of the replies that are not logged yet.
    unlogged: Vec<(u64, u64)>,
    unlogged_bytes: usize,
    /// Sessions with acknowledgements that are not logged yet.
    acknowledged: BTreeSet<u64>,
    /// Bytes that these have freed.
    freed_bytes: usize,
    /// Logged replies that are not committed, with the mark of their batch.
    uncommitted: VecDeque<(Mark, u64, u64)>,
    /// The same for the sessions with logged acknowledgements.
    uncommitted_acknowledged: VecDeque<(Mark, u64)>,
}

impl Sessions {
    /// What is known about a request. `is_repeated`: an earlier attempt may have been executed.
    #[inline]
    pub fn find(&self, id: RequestId, is_repeated: bool, at_ms: u64) -> Found<'_> {
        let is_recent = |used_ms: u64| used_ms.saturating_add(REPEATED_MS_MAX) >= at_ms;
        match self.by_id.get(&id.session).map(|it| it.find(id)) {
            None | Some(Found::New) if is_repeated && self.forgotten_ms.is_some_and(is_recent) => {
                Found::Unknown
            }
            found => found.unwrap_or(Found::New),
        }
    }

    /// Whether a request has a reply that only the leader knows.
    pub fn is_unlogged(&self, id: RequestId) -> bool {
        let session = self.by_id.get(&id.session);
        session.is_some_and(|session| session.is_unlogged(id.number))
    }

    /// Whether one of the `pipeline` of numbers that follows a request must not be executed any more.
    pub fn is_overtaken(&self, id: RequestId, pipeline: &[Range<u64>]) -> bool {
        let session = self.by_id.get(&id.session);
        let later = pipeline
            .iter()
            .map(|it| it.start.max(id.number + 1)..it.end);
        let mut later = later.filter(|it| !it.is_empty());
        session.is_some_and(|session| later.any(|it| session.has_decided(it)))
    }

    /// Whether an attempt of a request may have [ended without a logged reply](Self::mark_ended).
    pub fn has_ended(&self, id: RequestId, at_ms: u64) -> bool {
        self.find(id.of_unlogged_reply(), true, at_ms) != Found::New
    }

    /// On the leader: these requests of a session have ended, and no log may have their replies. The next entry has
    /// that mark, also if an earlier one had it: that entry may be lost.
    pub fn mark_ended(&mut self, session: u64, numbers: &[Range<u64>], at_ms: u64) {
        let id = RequestId::single(session).of_unlogged_reply().session;
        let finished = |id| self.by_id.get(&id).map_or(&[][..], Session::finished);
        let mut reserved = 0;
        if self.acknowledged.contains(&id) {
            let marked = finished(id);
            if numbers.iter().all(|it| session::covers(marked, it.clone())) {
                return;
            }
            reserved = session::record_bytes_max(marked.len());
        }
        // The acknowledged numbers close the gaps, so that few ranges remain.
        let numbers = [numbers, finished(session)].concat();
        let ranges = self.update(id, at_ms, |marks| {
            marks.finish(&numbers);
            marks.finished().len()
        });
        self.unlogged_bytes += session::record_bytes_max(ranges).saturating_sub(reserved);
        self.acknowledged.insert(id);
    }

    /// Calls `change` with a session, which is created if necessary and counts as used.
    #[inline]
    fn update<R>(&mut self, id: u64, at_ms: u64, change: impl FnOnce(&mut Session) -> R) -> R {
        let mut before = 0;
        let session = self.by_id.entry(id).and_modify(|it| before = it.bytes());
        let session = session.or_default();
        if before == 0 || at_ms >= session.used_ms.saturating_add(USE_STEP_MS) || session.is_expired
        {
            self.active.remove(&(session.used_ms, id));
            self.expired.remove(&(session.used_ms, id));
            (session.used_ms, session.is_expired) = (at_ms.max(session.used_ms), false);
            self.active.insert((session.used_ms, id));
        }
        let result = change(session);
        self.bytes = self.bytes + session.bytes() - before;
        result
    }

    /// Calls `change` with a session, if it exists.
    fn edit<R>(&mut self, id: u64, change: impl FnOnce(&mut Session) -> R) -> Option<R> {
        let session = self.by_id.get_mut(&id)?;
        self.bytes -= session.bytes();
        let result = change(session);
        self.bytes += session.bytes();
        Some(result)
    }

    /// On the leader: keeps the reply to a request that it has just executed. One that `is_settled` depends on no write
    /// of the open batch.
    #[inline]
    pub fn keep(&mut self, id: RequestId, reply: &[u8], is_settled: bool, at_ms: u64) {
        let before = self.bytes;
        if self.update(id.session, at_ms, |session| {
            session.keep(id, reply, is_settled)
        }) {
            self.unlogged.push((id.session, id.number));
        }
        self.unlogged_bytes += self.bytes.saturating_sub(before);
    }

    /// On the leader: the sender of a session needs the replies with these numbers no more.
    pub fn acknowledge(&mut self, id: u64, numbers: &[Range<u64>], at_ms: u64) {
        if let Some(session) = self.by_id.get(&id) {
            let from_first = usize::from(numbers.first().is_some_and(|it| it.start <= 1));
            let room = RANGES_MAX.saturating_sub(session.finished().len());
            let numbers = &numbers[..numbers.len().min(room.max(from_first))];
            let before = self.bytes;
            let ranges = self.update(id, at_ms, |session| {
                session.finish(numbers);
                session.finished().len()
            });
            self.freed_bytes += before.saturating_sub(self.bytes);
            self.unlogged_bytes += session::record_bytes_max(ranges);
            self.acknowledged.insert(id);
        }
    }

    /// On the leader: as [`acknowledge`](Self::acknowledge), also for a session of which no request has arrived yet.
    pub fn fence(&mut self, id: u64, numbers: &[Range<u64>], at_ms: u64) {
        self.update(id, at_ms, |_| {});
        self.acknowledge(id, numbers, at_ms);
    }

    /// Whether the leader has replies or acknowledgements that are not logged.
    #[inline]
    pub fn has_unlogged(&self) -> bool {
        !self.unlogged.is_empty() || !self.acknowledged.is_empty()
    }

    /// Upper bound of the bytes that [`log`](Self::log) appends.
    pub fn unlogged_bytes(&self) -> usize {
        self.unlogged_bytes
    }

    /// Bytes that the followers can free when the acknowledgements are logged.
    pub fn freed_bytes(&self) -> usize {
        self.freed_bytes
    }

    /// Appends what is not logged to an entry of the batch with this mark.
    pub fn log(&mut self, mark: Mark, entry: &mut Vec<u8>) {
        for (id, first) in self.unlogged.drain(..) {
            let session = self.by_id.get_mut(&id);
            if let Some(replies) = session.and_then(|session| session.log(id, first)) {
                encode::encode(&Change::Replies(replies), entry);
                self.uncommitted.push_back((mark, id, first));
            }
        }
        for id in std::mem::take(&mut self.acknowledged) {
            if let Some(session) = self.by_id.get(&id) {
                let numbers = encode_numbers(session.finished());
                encode::encode(&Change::Finished(id, &numbers), entry);
                self.uncommitted_acknowledged.push_back((mark, id));
            }
        }
        (self.unlogged_bytes, self.freed_bytes) = (0, 0);
    }

    /// Removes the replies that are not logged: the writes before them are undone.
    pub fn discard_unlogged(&mut self) {
        for (id, first) in std::mem::take(&mut self.unlogged) {
            self.edit(id, |session| session.undo(first));
        }
        self.acknowledged.clear();
        (self.unlogged_bytes, self.freed_bytes) = (0, 0);
    }

    /// Removes the replies that depend on the open batch, which begins at `mark` and is undone. The others, or their
    /// finished numbers, wait for the next entry: their requests must not run again behind later ones.
    pub fn undo_open(&mut self, mark: Mark) {
        let kept = self.uncommitted.partition_point(|(of, ..)| *of < mark);
        let logged = self.uncommitted.drain(kept..);
        let logged = logged.map(|(_, id, first)| (id, first));
        let open: Vec<(u64, u64)> = logged.chain(self.unlogged.drain(..)).collect();
        while let Some((_, id)) = (self.uncommitted_acknowledged).pop_back_if(|it| it.0 >= mark) {
            self.acknowledged.insert(id);
        }
        (self.unlogged_bytes, self.freed_bytes) = (0, 0);
        let mut too_long: BTreeMap<u64, Vec<Range<u64>>> = BTreeMap::new();
        for (id, first) in open {
            let bytes_max = UNDONE_BYTES_MAX - self.unlogged_bytes;
            match self.edit(id, |session| session.undo_open(first, bytes_max)) {
                None | Some(Undone::Removed) => {}
                Some(Undone::Unlogged(bytes)) => {
                    self.unlogged.push((id, first));
                    self.unlogged_bytes += bytes;
                }
                Some(Undone::TooLong(numbers)) => too_long.entry(id).or_default().push(numbers),
            }
        }
        for (id, numbers) in too_long {
            self.edit(id, |session| session.finish(&numbers));
            self.acknowledged.insert(id);
        }
        for session in self.acknowledged.iter().filter_map(|id| self.by_id.get(id)) {
            self.unlogged_bytes += session::record_bytes_max(session.finished().len());
        }
    }

    /// Applies logged replies.
    pub(super) fn add(&mut self, replies: &Replies<'_>, mark: Mark, at_ms: u64) {
        let id = replies.first;
        self.update(id.session, at_ms, |session| session.add(replies));
        if mark != COMMITTED {
            self.uncommitted.push_back((mark, id.session, id.number));
        }
    }

    /// Applies the reply to a request without a session. An empty one means that the request was undone.
    pub(super) fn add_single(&mut self, id: u64, reply: &[u8], mark: Mark, at_ms: u64) {
        if reply.is_empty() {
            self.edit(id, |session| session.remove(0));
            return;
        }
        let mut texts = Vec::new();
        put_string(reply, &mut texts);
        let replies = Replies {
            first: RequestId::single(id),
            count: 1,
            texts: &texts,
        };
        self.add(&replies, mark, at_ms);
    }

    /// Applies a logged acknowledgement.
    pub(super) fn finish(&mut self, id: u64, numbers: &[u8], at_ms: u64) {
        let numbers = decode_numbers(numbers).expect("a decoded change is valid");
        self.update(id, at_ms, |session| session.finish(&numbers));
    }

    /// The batches up to `mark` are committed.
    pub(super) fn commit(&mut self, mark: Mark) {
        let count = self.uncommitted.partition_point(|(of, ..)| *of <= mark);
        self.uncommitted.drain(..count);
        let acknowledged = &mut self.uncommitted_acknowledged;
        while acknowledged.pop_front_if(|it| it.0 <= mark).is_some() {}
    }

    /// Removes the logged replies with this mark and later ones.
    pub(super) fn undo(&mut self, mark: Mark) {
        self.uncommitted_acknowledged.retain(|it| it.0 < mark);
        while let Some((_, id, first)) = self.uncommitted.pop_back_if(|(of, ..)| *of >= mark) {
            self.edit(id, |session| session.undo(first));
        }
    }

    /// Lets the replies of sessions expire that are not used, or take too much memory. Forgets sessions beyond the
    /// limits.
    pub fn expire(&mut self, at_ms: u64) {
        while let Some(&(used_ms, id)) = self.active.first()
            && (used_ms.saturating_add(KEPT_MS) < at_ms || self.active.len() > SESSIONS_MAX)
        {
            self.expire_session(used_ms, id);
        }
        if self.bytes > BYTES_MAX {
            // Largest first, so that one sender cannot take the replies of the others.
            let mut all: Vec<(u64, u64)> = self.active.iter().copied().collect();
            all.sort_by_cached_key(|(_, id)| self.by_id[id].bytes());
            while let Some((used_ms, id)) = all.pop().filter(|_| self.bytes > BYTES_MAX / 8 * 7) {
                self.expire_session(used_ms, id);
            }
        }
        while let Some(&(used_ms, id)) = self.expired.first()
            && (self.by_id.len() > SESSIONS_MAX || self.bytes > BYTES_MAX)
            && !self.by_id[&id].has_unlogged()
            && !self.acknowledged.contains(&id)
        {
            self.expired.pop_first();
            self.bytes -= self.by_id.remove(&id).map_or(0, |it| it.bytes());
            self.forgotten_ms = self.forgotten_ms.max(Some(used_ms + USE_STEP_MS));
        }
    }

    fn expire_session(&mut self, used_ms: u64, id: u64) {
        self.active.remove(&(used_ms, id));
        if !standby_mark::is_session(id) {
            self.expired.insert((used_ms, id));
        }
        self.edit(id, Session::expire);
    }

    /// The sessions of balancers, whose numbers are the same in all shards: the id of each, its finished numbers, and
    /// the end of those that have a reply.
    pub fn of_balancers(&self) -> impl Iterator<Item = (u64, &[Range<u64>], u64)> {
        let all = self
            .by_id
            .range(OF_BALANCER..)
            .map(|(&id, it)| (id, it.finished(), it.replied_end()));
        // A request without a session has the number 0.
        all.filter(|(_, finished, end)| *end > 1 || finished.last().is_some_and(|it| it.end > 1))
    }

    /// Number of sessions.
    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Estimated bytes of memory.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The committed state as blocks of a snapshot: the mark, the last use of a forgotten session or 0, then the last
    /// use of a session before each change.
    pub(super) fn blocks(&self) -> Vec<Vec<u8>> {
        let uncommitted = self.uncommitted.iter().map(|&(_, id, first)| (id, first));
        let mut open: BTreeMap<(u64, u64), usize> = BTreeMap::new();
        for run in uncommitted.chain(self.unlogged.iter().copied()) {
            *open.entry(run).or_default() += 1;
        }
        let mut blocks: Vec<Vec<u8>> = Vec::new();
        let mut add = |used_ms: u64, change: &Change<'_>| {
            if blocks.last().is_none_or(|block| block.len() > BLOCK_BYTES) {
                let forgotten = self.forgotten_ms.unwrap_or(0).to_le_bytes();
                blocks.push([&[BLOCK_MARK][..], &forgotten].concat());
            }
            let block = blocks.last_mut().expect("one was added");
            put_fixed(used_ms, block);
            encode::encode(change, block);
        };
        for (&id, session) in &self.by_id {
            let numbers = encode_numbers(session.finished());
            add(session.used_ms, &Change::Finished(id, &numbers));
            let open = |first: u64| open.get(&(id, first)).copied().unwrap_or(0);
            for replies in session.committed(id, open) {
                add(session.used_ms, &Change::Replies(replies));
            }
        }
        blocks
    }

    /// Adds the sessions of a block, without its mark.
    pub(super) fn load(&mut self, block: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(block);
        self.forgotten_ms = Some(reader.fixed()?).filter(|&used_ms| used_ms > 0);
        while reader.left() > 0 {
            let used_ms = reader.fixed()?.min(u64::MAX - USE_STEP_MS);
            let (change, len) = encode::decode(reader.rest())?;
            match change {
                Change::Replies(replies) => self.add(&replies, COMMITTED, used_ms),
                Change::Finished(id, numbers) => self.finish(id, numbers, used_ms),
                _ => return Err(Malformed::Tag(reader.byte()?)),
            }
            reader.bytes(len as u64)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::session::NOTE;
    use super::*;

    fn id(number: u64) -> RequestId {
        RequestId {
            session: 7,
            number,
            owner: 1,
        }
    }

    fn find(sessions: &Sessions, number: u64) -> Found<'_> {
        sessions.find(id(number), true, 0)
    }

    /// Logs what the leader has, and applies it to a follower. Returns the length of the entry.
    fn replicate(leader: &mut Sessions, follower: &mut Sessions, mark: Mark) -> usize {
        let (mut entry, bytes_max) = (Vec::new(), leader.unlogged_bytes());
        leader.log(mark, &mut entry);
        assert!(entry.len() <= bytes_max);
        let mut rest = &entry[..];
        while let Ok((change, len)) = encode::decode(rest) {
            match change {
                Change::Replies(replies) => follower.add(&replies, COMMITTED, 0),
                Change::Finished(id, numbers) => follower.finish(id, numbers, 0),
                other => panic!("{other:?}"),
            }
            rest = &rest[len..];
        }
        entry.len()
    }

    fn restored(sessions: &Sessions) -> Sessions {
        let mut copy = Sessions::default();
        for block in sessions.blocks() {
            copy.load(&block[1..]).unwrap();
        }
        copy
    }

    #[test]
    fn equal_replies_of_a_batch_share_one_record() {
        let (mut leader, mut follower) = (Sessions::default(), Sessions::default());
        for (number, reply) in (1..).zip([":1", ":2"].into_iter().chain(["+OK"; 500])) {
            leader.keep(id(number), reply.as_bytes(), false, 0);
        }
        leader.keep(id(503), b":3", false, 0);
        assert!(replicate(&mut leader, &mut follower, 1) < 64);
        for (number, reply) in [(1, ":1"), (2, ":2"), (3, "+OK"), (502, "+OK"), (503, ":3")] {
            assert_eq!(find(&follower, number), Found::Reply(reply.as_bytes()));
        }
        assert_eq!(find(&follower, 504), Found::New);
        let of_other_user = RequestId { owner: 2, ..id(1) };
        assert_eq!(follower.find(of_other_user, true, 0), Found::Unknown);
    }

    #[test]
    fn a_reply_replaces_the_note_of_its_request_and_no_other() {
        let (mut leader, mut follower) = (Sessions::default(), Sessions::default());
        for number in 2..=3 {
            leader.keep(id(number), &[NOTE, 1], false, 0);
        }
        replicate(&mut leader, &mut follower, 1);
        for number in 1..=2 {
            leader.keep(id(number), b"+OK", false, 0);
        }
        replicate(&mut leader, &mut follower, 2);
        for replica in [&leader, &follower] {
            let found = [2, 3].map(|number| find(replica, number));
            assert_eq!(found, [Found::Reply(b"+OK"), Found::Note(&[1])]);
        }
    }

    #[test]
    fn a_note_holds_until_the_reply_that_replaces_it_is_committed() {
        type Undo = fn(&mut Sessions);
        let ways: [(bool, Undo); 4] = [
            (false, Sessions::discard_unlogged),
            (false, |it| it.undo_open(2)),
            (true, |it| it.undo_open(2)),
            (true, |it| it.undo(2)),
        ];
        for (is_logged, undo) in ways {
            let mut leader = Sessions::default();
            leader.keep(id(1), &[NOTE, 1], false, 0);
            leader.log(1, &mut Vec::new());
            leader.commit(1);
            let bytes = leader.memory_bytes();
            leader.keep(id(1), b"+OK", false, 0);
            if is_logged {
                leader.log(2, &mut Vec::new());
            }
            assert_eq!(find(&restored(&leader), 1), Found::Note(&[1]));
            undo(&mut leader);
            assert_eq!(find(&leader, 1), Found::Note(&[1]));
            assert_eq!(leader.memory_bytes(), bytes);
        }
    }

    #[test]
    fn an_undone_reply_does_not_restore_the_note_of_a_finished_request() {
        let mut leader = Sessions::default();
        leader.keep(id(1), &[NOTE, 1], false, 0);
        leader.log(1, &mut Vec::new());
        leader.commit(1);
        leader.keep(id(1), b"+OK", false, 0);
        leader.keep(id(2), b"+OK", false, 0);
        leader.fence(7, &[1..2, 4..5], 0);
        leader.discard_unlogged();
        assert_eq!(find(&leader, 1), Found::Unknown);
    }

    #[test]
    fn a_note_and_its_reply_in_one_entry_are_logged_once_and_undone_together() {
        let (mut leader, mut follower) = (Sessions::default(), Sessions::default());
        leader.keep(id(1), &[NOTE, 1], false, 0);
        leader.keep(id(1), &[b'a'; 1_000], false, 0);
        replicate(&mut leader, &mut follower, 1);
        assert_eq!(find(&restored(&follower), 1), Found::Reply(&[b'a'; 1_000]));
        assert_eq!(find(&restored(&leader), 1), Found::New);
        leader.undo(1);
        assert_eq!(find(&leader, 1), Found::New);
    }

    #[test]
    fn an_acknowledged_request_frees_its_reply_and_is_never_executed_again() {
        let (mut leader, mut follower) = (Sessions::default(), Sessions::default());
        leader.keep(id(1), &[b'a'; 100_000], false, 0);
        leader.keep(id(3), b":3", false, 0);
        replicate(&mut leader, &mut follower, 1);
        leader.acknowledge(7, &[1..2, 4..5], 0);
        replicate(&mut leader, &mut follower, 2);
        leader.commit(2);
        for replica in [&leader, &follower, &restored(&leader)] {
            let found = [1, 2, 3, 4].map(|number| find(replica, number));
            let kept = Found::Reply(b":3");
            assert_eq!(found, [Found::Unknown, Found::New, kept, Found::Unknown]);
            assert!(replica.memory_bytes() < 1_000);
        }
    }

    #[test]
    fn uncommitted_replies_are_in_no_snapshot_and_can_be_undone() {
        let mut leader = Sessions::default();
        for number in 1..=2 {
            leader.keep(id(number), b"+OK", false, 0);
            leader.log(number, &mut Vec::new());
        }
        leader.commit(1);
        leader.keep(id(3), b"+OK", false, 0);
        let snapshot = restored(&leader);
        leader.discard_unlogged();
        leader.undo(2);
        for replica in [&leader, &snapshot] {
            let found = [1, 2, 3].map(|number| find(replica, number));
            assert_eq!(found, [Found::Reply(b"+OK"), Found::New, Found::New]);
        }
    }

    #[test]
    fn a_long_reply_leaves_room_for_deletions_after_a_batch_has_found_no_space() {
        let (mut leader, mut follower) = (Sessions::default(), Sessions::default());
        leader.keep(id(1), &[b'a'; 100_000], true, 0);
        leader.keep(id(2), b"-NOSPACE", true, 0);
        leader.keep(id(3), b":1", false, 0);
        for mark in 1..=2 {
            leader.log(mark, &mut Vec::new());
            leader.undo_open(mark);
            assert!(leader.unlogged_bytes() < 1_000);
        }
        replicate(&mut leader, &mut follower, 3);
        for sessions in [&leader, &follower] {
            let found = [1, 2, 3].map(|number| find(sessions, number));
            let refused = Found::Reply(b"-NOSPACE");
            assert_eq!(found, [Found::Unknown, refused, Found::New]);
        }
    }

    #[test]
    fn an_expired_reply_is_unknown_and_other_numbers_stay_usable() {
        let mut sessions = Sessions::default();
        sessions.keep(id(2), b"+OK", false, 0);
        sessions.keep(id(4), &[NOTE, 1], false, 0);
        sessions.log(1, &mut Vec::new());
        sessions.expire(KEPT_MS + 1);
        let found = [1, 2, 4].map(|number| find(&sessions, number));
        assert_eq!(found, [Found::New, Found::Unknown, Found::Note(&[1])]);
    }

    #[test]
    fn a_sender_with_too_many_bytes_loses_its_own_replies() {
        let mut sessions = Sessions::default();
        sessions.keep(id(1), b":1", false, 0);
        let greedy = |number| RequestId {
            session: 8,
            ..id(number)
        };
        for number in 1..=5 {
            sessions.keep(
                greedy(number),
                &vec![number as u8; BYTES_MAX / 4],
                false,
                USE_STEP_MS,
            );
            sessions.log(number, &mut Vec::new());
        }
        sessions.expire(USE_STEP_MS);
        assert_eq!(find(&sessions, 1), Found::Reply(b":1"));
        assert_eq!(sessions.find(greedy(5), true, 0), Found::Unknown);
    }

    #[test]
    fn acknowledgements_with_many_gaps_take_bounded_memory() {
        let mut sessions = Sessions::default();
        sessions.keep(id(1), b":1", false, 0);
        for part in 1..10 {
            let starts = (part << 20..).step_by(2).take(RANGES_MAX / 2);
            sessions.acknowledge(7, &starts.map(|it| it..it + 1).collect::<Vec<_>>(), 0);
        }
        assert_eq!(sessions.by_id[&7].finished().len(), RANGES_MAX);
        sessions.acknowledge(7, std::slice::from_ref(&(1..10 << 20)), 0);
        assert!(sessions.memory_bytes() < 1_000);
    }

    #[test]
    fn a_repeated_request_is_unknown_after_a_recent_session_was_forgotten() {
        let mut sessions = Sessions::default();
        for id in 0..=SESSIONS_MAX as u64 {
            sessions.add_single(id, b":1", COMMITTED, 5);
        }
        sessions.expire(5);
        assert_eq!(sessions.count(), SESSIONS_MAX);
        let forgotten = RequestId::single(0);
        assert_eq!(sessions.find(forgotten, true, 5), Found::Unknown);
        assert_eq!(sessions.find(id(1), false, 5), Found::New);
    }

    #[test]
    fn the_mark_of_a_standby_outlasts_later_sessions() {
        let mark = RequestId {
            session: standby_mark::session(7),
            ..id(1)
        };
        let mut sessions = Sessions::default();
        let numbers = encode_numbers(std::slice::from_ref(&(1..3)));
        sessions.finish(mark.session, &numbers, 0);
        for id in 0..=SESSIONS_MAX as u64 {
            sessions.add_single(id, b":1", COMMITTED, 5);
        }
        sessions.expire(2 * KEPT_MS);
        assert_eq!(restored(&sessions).find(mark, false, 0), Found::Unknown);
    }
}
