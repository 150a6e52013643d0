//! [Remote keys](crate::command::remote): in `main`, their outlines among the images; in a lender, trial executions.

use std::cell::RefMut;

use bytes::Bytes;

use super::Keyspace;
use crate::command::codec::Encoded;
use crate::command::data::Time;
use crate::command::encode::{self, Change};
use crate::command::layout::POSITIONS;
use crate::command::op::{Action, Encoding, Op, ValueType};
use crate::command::remote::{Answer, Answers, Call, GroupState, Queries, Task};
use crate::command::stream_id::GroupRead;
use crate::engine::borrowed::IMAGES;
use crate::engine::remote::{Certainty, Remote};
use crate::engine::transcript::Transcript;
use crate::store::Stamp;
use crate::store::stored_key::StoredKey;
use crate::store::types::excerpts::Excerpt;

/// Whether a write to a collection has the same effect at `at_ms` as at any earlier time at which its key exists.
fn is_timeless(action: &Action<'_>, at_ms: u64) -> bool {
    match *action {
        Action::Expire { at_ms: expiry, .. } => expiry > at_ms.cast_signed(),
        Action::Persist => true,
        Action::HExpire { .. } | Action::HGetEx { .. } | Action::HSetEx { .. } => false,
        _ => action
            .value_type()
            .is_some_and(|it| it != ValueType::String),
    }
}

impl Keyspace {
    /// The remote keys of the current unit, if it is one across shards.
    #[inline]
    pub(in crate::engine) fn remote(&self) -> Option<RefMut<'_, Remote>> {
        let missed = self.borrowed.as_ref()?.missed.borrow_mut();
        Some(RefMut::map(missed, |it| &mut it.remote))
    }

    /// The record of the script of the current unit, if that is one across shards.
    #[inline]
    pub fn transcript(&self) -> Option<RefMut<'_, Transcript>> {
        Some(RefMut::map(self.remote()?, |it| &mut it.transcript))
    }

    /// Adds the answers of a lender to the images of the next unit.
    pub fn add_answers(&mut self, lender: u16, queries: &Queries, answers: &Answers, at_ms: u64) {
        let mut remote = self.remote().expect("the unit borrows");
        remote.add(lender, queries, answers);
        drop(remote);
        for ((db, key), it) in &answers.keys {
            self.put_outline((*db, key), &it.outline, at_ms);
        }
    }

    /// Gives a remote key of the next unit the value that its pieces have formed.
    pub fn add_image(&mut self, db: u8, key: &[u8], value: &Excerpt) {
        value.replace_outline(self.shards[IMAGES].store_mut(), db, key);
        self.remote()
            .expect("the unit borrows")
            .on_assembled(db, key);
    }

    /// The encoded operations of the current unit on a key whose image was sent in pieces. `None` if it is another
    /// key, or if they might have other effects in its lender, which executes them at the time of the lock.
    pub(super) fn operations_on(&self, place: (u8, &[u8]), at_ms: u64) -> Option<Vec<u8>> {
        self.remote()
            .filter(|it| it.is_assembled(place.0, place.1))?;
        let mut out = Vec::new();
        for change in encode::changes(self.shards[IMAGES].open_changes()) {
            match change {
                Change::One(op) if (op.db, op.key) != place => {}
                Change::One(op) if is_timeless(&op.action, at_ms) => {
                    encode::encode_op(&op, &mut out);
                }
                Change::Transfer(it) if it.from != place && it.to != place => {}
                _ => return None,
            }
        }
        Some(out)
    }

    /// Replaces the outline of a remote key. It does not expire before `at_ms`: the key has the time of its lock.
    fn put_outline(&mut self, (db, key): (u8, &[u8]), image: &[u8], at_ms: u64) {
        for change in encode::changes(image) {
            let Change::One(Op { mut action, .. }) = change else {
                continue;
            };
            if let Action::Put { expire_at_ms, .. } = &mut action {
                *expire_at_ms = expire_at_ms.map(|it| it.max(at_ms));
            }
            let (store, change) = (
                self.shards[IMAGES].store_mut(),
                Change::One(Op { db, key, action }),
            );
            store.change(&change, Stamp::committed(at_ms), &mut |_, _, _| {});
        }
    }

    /// If a key is remote: the time of its lock, and about the size of its image.
    #[inline]
    pub(in crate::engine) fn find_remote(&self, db: u8, key: &[u8]) -> Option<(u64, usize)> {
        self.remote()?.find(db, key)
    }

    /// Whether the images have only the outline of a key.
    #[inline]
    pub fn is_remote(&self, db: u8, key: &[u8]) -> bool {
        self.find_remote(db, key).is_some()
    }

    /// The latest state of `key`, unless it is missing or expired. Does not count as an access. If the key is remote,
    /// the current unit runs again with its image.
    #[inline]
    pub fn lookup(&self, db: u8, key: &[u8], at_ms: u64) -> Option<StoredKey<'_>> {
        if let Some(mut remote) = self.remote() {
            remote.need_image(db, key);
        }
        self.outline(db, key, at_ms)
    }

    /// Begins a command of a unit across shards. `is_cheap`: it takes little time whatever its keys hold.
    pub fn begin_borrowing_command(&self, in_script: bool, is_cheap: bool) {
        if let Some(borrowed) = &self.borrowed {
            let certainty = match (in_script && borrowed.has_missed(), is_cheap) {
                (false, _) => Certainty::Certain,
                (true, true) => Certainty::Cheap,
                (true, false) => Certainty::Costly,
            };
            borrowed.missed.borrow_mut().remote.certainty = certainty;
        }
    }

    /// As [`Remote::call`], for a task that leaves its key as it is.
    pub(in crate::engine) fn ask(
        &self,
        (db, key): (u8, &[u8]),
        task: Task,
        (is_resp3, time): (bool, Time),
    ) -> Result<Answer, Option<Bytes>> {
        let borrowed = self.borrowed.as_ref().expect("the key is remote");
        borrowed.access(key);
        let call = Call {
            task,
            is_resp3,
            is_guess: borrowed.has_missed(),
            at_ms: time.at_ms,
            random: time.random,
        };
        borrowed.missed.borrow_mut().remote.call(db, key, call)
    }

    /// As [`ask`](Self::ask), for a task that may change its key.
    pub(in crate::engine) fn call(
        &mut self,
        place: (u8, &[u8]),
        task: Task,
        (is_resp3, time): (bool, Time),
    ) -> Result<Answer, Option<Bytes>> {
        let answer = self.ask(place, task, (is_resp3, time))?;
        self.put_outline(place, &answer.image, time.at_ms);
        self.writes.logged += answer.changes.len() as u64;
        Ok(answer)
    }

    /// The state of a group if the key is remote and has a stream. Without an answer, the group seems to have a result.
    pub fn remote_group(&self, db: u8, key: &[u8], read: &GroupRead<'_>) -> Option<GroupState> {
        let outline = self
            .is_remote(db, key)
            .then(|| self.outline(db, key, read.now_ms));
        outline
            .flatten()
            .filter(|it| it.encoding == Encoding::Stream)?;
        let task = Task::Group(read.group.into(), read.consumer.into(), read.claim_ms);
        let answer = self.ask((db, key), task, (false, Time::exact(read.now_ms)));
        let state = answer
            .ok()
            .and_then(|it| GroupState::decode(&it.reply).ok());
        Some(state.unwrap_or(GroupState {
            exists: true,
            has_result: true,
            is_unseen: false,
            undelivered: u64::MAX,
        }))
    }

    /// As [`Remote::window`]. Unless the current unit borrows, there is no end.
    pub(in crate::engine) fn listed_until(
        &self,
        place: (u8, Option<u16>),
        (position, count): (u64, usize),
        grows: bool,
    ) -> u64 {
        let window = (position % POSITIONS, count as u64);
        self.remote()
            .map_or(POSITIONS, |mut it| it.window(place, window, grows))
    }

    /// In a lender: calls `run` with a keyspace whose only shard has the store of this one, and undoes its writes. They
    /// must have one time.
    pub fn try_out<R>(&mut self, shard: u16, run: impl FnOnce(&mut Keyspace) -> R) -> R {
        let (index, seed) = (self.index_of(shard), self.shard(shard).store().seed());
        let mut trial = (self.trial.take()).unwrap_or_else(|| Box::new(Keyspace::new(1, seed)));
        self.begin_unit();
        (trial.writes.mark, trial.streams) = (self.writes.mark, self.streams);
        std::mem::swap(self.shards[index].store_mut(), trial.shards[0].store_mut());
        let result = run(&mut trial);
        std::mem::swap(self.shards[index].store_mut(), trial.shards[0].store_mut());
        self.shards[index].store_mut().undo(self.writes.mark);
        trial.shards[0].undo_all();
        trial.count_uncommitted();
        self.trial = Some(trial);
        result
    }
}
