//! Commands on [remote keys](crate::command::remote): the calls of `main`, and their execution in a lender.

use bytes::Bytes;

use super::{Interpreter, MALFORMED, collections};
use crate::command::codec::Encoded;
use crate::command::combine::{Combine, SetOperator};
use crate::command::data::{Command, Many, Pop};
use crate::command::encode::{self, Change};
use crate::command::op::{Action, Effect, Op, SetAnswer};
use crate::command::operands::End;
use crate::command::remote::{self, Answer, GroupState, Task};
use crate::command::stream_id::StreamId;
use crate::store::Entry;
use crate::store::stored_key::StoredKey;
use crate::store::types::excerpts::{self, Excerpt};
use crate::store::types::{stream, stream_groups};
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

/// Whether an action has the same result on the outline of a key as on its value.
pub fn needs_only_outline(action: &Action<'_>, outline: Option<StoredKey<'_>>) -> bool {
    match action {
        Action::Set(set) => set.answer != SetAnswer::OldValue,
        Action::GetIfString => outline.and_then(StoredKey::string_len).is_none(),
        Action::Del | Action::Put { .. } | Action::Remove { .. } => true,
        Action::Exists | Action::Touch | Action::Type => true,
        _ => false,
    }
}

/// In `main`.
impl Interpreter<'_> {
    /// Lets a lender execute a command, if that reads the value of a remote key and of no other one. Returns whether
    /// it has replied.
    pub fn forward(
        &mut self,
        args: Args<'_>,
        command: &Command<'_>,
        reply: &mut Reply<'_>,
    ) -> bool {
        match (command, remote::sole_key(command)) {
            (Command::One(op), _) if !self.needs_lender(op) => return false,
            (_, Some(key)) if self.is_remote(key) => {
                self.call_command(key, OwnedArgs::copy(args), reply);
            }
            (
                Command::Many(
                    many @ (Many::StoreRange { from, to, .. } | Many::StorePlaces { from, to, .. }),
                ),
                _,
            ) if self.is_remote(from) => {
                self.count_sources(many);
                self.store_remote([from, to], args, reply);
            }
            _ => return false,
        }
        true
    }

    pub(super) fn is_remote(&self, key: &[u8]) -> bool {
        self.keyspace.is_remote(self.db, key)
    }

    /// Whether an operation needs the value of a remote key.
    #[inline(always)]
    pub(super) fn needs_lender(&self, op: &Op<'_>) -> bool {
        self.keyspace.is_remote(op.db, op.key)
            && !needs_only_outline(
                &op.action,
                self.keyspace.outline(op.db, op.key, self.time.at_ms),
            )
    }

    /// Makes a call that may change its key, and relays its reply. Returns its last effect.
    ///
    /// # Errors
    /// It has no answer yet, and no reply is written. The error has a guess, if there is one.
    fn call(
        &mut self,
        (db, key): (u8, &[u8]),
        task: Task,
        reply: &mut Reply<'_>,
    ) -> Result<Effect, Option<Bytes>> {
        let is_resp3 = reply.format() != ReplyFormat::Resp2;
        let answer = self.keyspace.call((db, key), task, (is_resp3, self.time))?;
        reply.relay(&answer.reply);
        self.changes.reads += u64::from(answer.reads);
        for &effect in &answer.effects {
            self.changes.add(db, key, effect);
        }
        if self.changes.recording && self.changes.records_fields {
            self.changes.fields.extend(answer.fields);
        }
        Ok(answer.effects.last().copied().unwrap_or_default())
    }

    fn call_command(&mut self, key: &[u8], args: OwnedArgs, reply: &mut Reply<'_>) {
        match self.call((self.db, key), Task::Command(args), reply) {
            Ok(_) => {}
            Err(Some(guess)) => reply.relay(&guess),
            Err(None) => reply.nil(),
        }
    }

    /// Executes an operation of a command with several keys that [needs a lender](Self::needs_lender).
    #[cold]
    pub(super) fn call_operation(&mut self, op: &Op<'_>, reply: &mut Reply<'_>) -> Effect {
        if !op.action.is_write() {
            // MGET, which reads the whole value.
            self.keyspace.lookup(op.db, op.key, self.time.at_ms);
            reply.nil();
            return Effect::default();
        }
        let (mut encoded, action) = (Vec::new(), op.action.clone());
        encode::encode_op(
            &Op {
                db: 0,
                key: b"",
                action,
            },
            &mut encoded,
        );
        let task = Task::Operation(encoded.into());
        self.call((op.db, op.key), task, reply).unwrap_or_else(|_| {
            // Only XREADGROUP uses the reply.
            stream::begin_stream(op.key, reply);
            reply.array(0);
            let mut effect = Effect::default();
            effect.set_modified();
            effect
        })
    }

    /// LMPOP, BLPOP and the like, whose first key that exists is remote.
    pub(super) fn pop_remote(
        &mut self,
        key: &[u8],
        (pop, count): (Pop, Option<usize>),
        reply: &mut Reply<'_>,
    ) {
        let [single, several, end]: [&[u8]; 3] = match pop {
            Pop::List(End::Left) => [b"BLPOP", b"LMPOP", b"LEFT"],
            Pop::List(End::Right) => [b"BRPOP", b"LMPOP", b"RIGHT"],
            Pop::Min => [b"BZPOPMIN", b"ZMPOP", b"MIN"],
            Pop::Max => [b"BZPOPMAX", b"ZMPOP", b"MAX"],
        };
        let args = match count.map(|it| it.to_string()) {
            None => [single, key, b"0"].into_iter().collect(),
            Some(count) => {
                let words = [several, b"1", key, end, b"COUNT", count.as_bytes()];
                words.into_iter().collect()
            }
        };
        self.call_command(key, args, reply);
    }

    /// ZRANGESTORE or GEOSEARCHSTORE from a remote key.
    fn store_remote(&mut self, [from, to]: [&[u8]; 2], args: Args<'_>, reply: &mut Reply<'_>) {
        let task = Task::Stored(OwnedArgs::copy(args));
        let Ok(answer) = self.keyspace.ask((self.db, from), task, (false, self.time)) else {
            return reply.count(0);
        };
        if let Some(Change::One(op)) = encode::changes(&answer.image).next() {
            self.change(to, op.action);
        }
        reply.relay(&answer.reply);
    }

    /// The excerpt for a task, if the key is remote and the lender has answered. Otherwise the outline stands for it.
    pub(super) fn excerpt(&self, key: &[u8], task: impl FnOnce() -> Task) -> Option<Excerpt> {
        let task = self.is_remote(key).then(task)?;
        let answer = self.keyspace.ask((self.db, key), task, (false, self.time));
        Excerpt::of(&answer.ok()?.image)
    }

    /// The entry of an excerpt, or else the outline of its key.
    pub(super) fn entry_of<'e>(
        &'e self,
        key: &[u8],
        excerpt: Option<&'e Excerpt>,
    ) -> Option<Entry<'e>> {
        let outline = || self.outline(key).map(StoredKey::read);
        excerpt.map(Excerpt::entry).or_else(outline)
    }

    /// As [`entry_of`](Self::entry_of), for several keys.
    pub(super) fn entries_of<'e>(
        &'e self,
        keys: Args<'_>,
        excerpts: &'e [Option<Excerpt>],
    ) -> Vec<Option<Entry<'e>>> {
        let all = keys.iter().zip(excerpts);
        all.map(|(key, it)| self.entry_of(key, it.as_ref()))
            .collect()
    }

    /// For each source of an intersection or a difference: the [excerpt](Self::excerpt) with the members of a smaller
    /// source. `None` if no source is remote, or the command needs all of one.
    pub(super) fn excerpts_to_combine(
        &self,
        combine: &Combine<'_>,
    ) -> Option<Vec<Option<Excerpt>>> {
        self.keyspace.borrowed()?;
        let (sources, db) = (combine.sources, self.db);
        let remote = sources
            .iter()
            .filter_map(|key| self.keyspace.find_remote(db, key));
        let bytes_max = remote.map(|(_, bytes)| bytes).min()?;
        let candidates = match combine.operator {
            SetOperator::Difference => sources.take(1),
            // A sum of three scores depends on the order of the sources by size, which excerpts would change.
            SetOperator::Intersection if !combine.is_sorted || sources.len() < 3 => sources,
            SetOperator::Intersection | SetOperator::Union => return None,
        };
        let bytes = |stored: &Option<StoredKey<'_>>| stored.map_or(0, StoredKey::image_bytes);
        let local = candidates.iter().filter(|key| !self.is_remote(key));
        let smallest = local.map(|key| self.outline(key)).min_by_key(bytes);
        let smallest = smallest.filter(|it| bytes(it) <= bytes_max)?;
        let smallest = smallest.map(StoredKey::read);
        let task = || Task::Members(smallest.map(excerpts::names).unwrap_or_default());
        Some(sources.iter().map(|key| self.excerpt(key, task)).collect())
    }
}

/// In a lender, within [`try_out`](crate::engine::keyspace::Keyspace::try_out).
impl Interpreter<'_> {
    /// Executes a task. `command`: its arguments, parsed. The answer lacks the reply.
    /// [`Self::changes`] must record effects and fields, and be empty.
    pub fn answer(
        &mut self,
        key: &[u8],
        (task, command): (&Task, Option<&Command<'_>>),
        reply: &mut Reply<'_>,
    ) -> Answer {
        let (db, before) = (self.db, self.keyspace.shards()[0].open_changes().len());
        let mut image = Vec::new();
        match (task, command) {
            (Task::Command(_), Some(command)) if remote::sole_key(command) == Some(key) => {
                self.execute(command, reply);
            }
            (Task::Operation(op), _) => {
                if let Ok((Change::One(Op { action, .. }), _)) = encode::decode(op) {
                    self.apply(&Op { db, key, action }, reply);
                }
            }
            (Task::Stored(_), Some(Command::Many(many))) => match self.selected(many) {
                Ok((value, event)) => {
                    let action = collections::storing(&value, event);
                    encode::encode_op(&Op { db, key, action }, &mut image);
                    reply.count(value.0);
                }
                Err(text) => reply.error(text),
            },
            (Task::Command(_) | Task::Stored(_), _) => reply.error(MALFORMED),
            _ => image = self.read_part(key, task, reply).unwrap_or_default(),
        }
        let changes = Bytes::copy_from_slice(&self.keyspace.shards()[0].open_changes()[before..]);
        if !changes.is_empty() {
            image = excerpts::outline(self.lookup(key));
        }
        Answer {
            reply: Bytes::new(),
            effects: self.changes.keys.drain(..).map(|(_, it)| it).collect(),
            fields: self.changes.fields.drain(..).collect(),
            reads: std::mem::take(&mut self.changes.reads) as u32,
            changes,
            image: image.into(),
        }
    }

    /// The image of an excerpt or a piece. The state of a group is a reply instead.
    fn read_part(&self, key: &[u8], task: &Task, reply: &mut Reply<'_>) -> Option<Vec<u8>> {
        let (entry, now_ms) = (self.entry(key)?, self.time.at_ms);
        match *task {
            Task::End(true) => Some(excerpts::end(entry, End::Left)),
            Task::End(false) => Some(excerpts::end(entry, End::Right)),
            Task::Members(ref names) => Some(excerpts::members(entry, names.args())),
            Task::Entries(ms, number, count) => {
                let after = StreamId { ms, number };
                Some(excerpts::entries(entry, after, count as usize))
            }
            Task::Group(ref group, ref consumer, claim_ms) => {
                let state = GroupState {
                    exists: stream_groups::has_group(entry, group) == Ok(true),
                    has_result: stream_groups::has_result(entry, group, claim_ms, now_ms),
                    is_unseen: stream_groups::is_unseen(entry, group, consumer, now_ms),
                    undelivered: stream_groups::count_undelivered(entry, group) as u64,
                };
                reply.raw(&state.encode());
                None
            }
            Task::Piece(start) => {
                let (image, next) = excerpts::piece(entry, start as usize);
                reply.raw(&next.encode());
                Some(image)
            }
            Task::Command(_) | Task::Operation(_) | Task::Stored(_) | Task::Rehearse(_) => None,
        }
    }
}
