//! The [remote keys](crate::command::remote) and the partial listings of one run of a unit in `main`.
//!
//! A call gets the next answer of its key if the lender has answered the same call there. Otherwise it replaces the
//! remaining calls of that key, and the run is undone in the end. It continues with a guess, to collect further calls.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::transcript::Transcript;
use crate::command::codec::Key;
use crate::command::encode::Change;
use crate::command::layout::POSITIONS;
use crate::command::remote::{Answer, Answers, Call, Listing, Queries, Selection, Task};
use crate::config::DATABASES;

/// Guessed calls that a script may add for a key, besides as many as twice the answered ones.
const GUESSES_MIN: usize = 64;
/// Runs before a unit may take the image of a remote key, and after which it takes any image that a loan can have.
const RUNS_BEFORE_IMAGE: std::ops::RangeInclusive<u32> = 4..=100;
/// The bytes of an image that cost as much CPU time as a round, and as a call in a round.
const ROUND_BYTES: usize = 8 << 10;
const CALL_BYTES: usize = 64;
/// Calls with longer arguments are not sent if the image of their key is shorter.
const ARGUMENT_BYTES_MIN: usize = 1 << 20;

/// Whether a command of a script may follow from a guessed reply, and its cost if so.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Certainty {
    /// It depends on no guess.
    #[default]
    Certain,
    /// It may depend on one, and takes little time in any case.
    Cheap,
    /// It may depend on one, and may read a whole value.
    Costly,
}

/// A remote key.
struct State {
    lender: u16,
    /// The time of its lock.
    at_ms: u64,
    /// About the size of its image.
    bytes: usize,
    /// Whether its image would be sent in pieces.
    has_pieces: bool,
    /// Whether all pieces of its image have arrived. Its value is among the images then.
    is_assembled: bool,
    calls: Vec<Call>,
    /// The answers to the first calls.
    answers: Vec<Answer>,
    /// Number of the calls that this run has made, and of those among them that have followed no guess.
    made: usize,
    certain: usize,
    /// By position: the names and replies of the calls that this run has replaced.
    replaced: BTreeMap<usize, (Key, Bytes)>,
    /// Whether this run has overwritten or deleted it. It is an ordinary image from then on.
    is_replaced: bool,
    /// Whether this run makes no further calls.
    is_closed: bool,
    needs_image: bool,
}

impl State {
    /// The last answer to a command with the same name, among the latest answers.
    fn similar(&self, call: &Call) -> Option<&Answer> {
        let answered = self.calls.iter().zip(&self.answers);
        let found = answered
            .rev()
            .take(GUESSES_MIN)
            .find(|(it, _)| it.task.name() == call.task.name() && it.is_resp3 == call.is_resp3);
        found.map(|(_, answer)| answer)
    }

    /// A guess of the reply to the next call. If a loop has changed only an argument, its later replies stay the same.
    fn guess(&self, call: &Call) -> Option<Bytes> {
        match self.replaced.get(&self.made) {
            Some((name, reply)) if Some(&name[..]) == call.task.name() => Some(reply.clone()),
            _ => self.similar(call).map(|it| it.reply.clone()),
        }
    }

    /// Forgets the calls that this run has not made so far, and keeps their replies for guesses.
    fn drop_later_calls(&mut self) {
        let answered = self.calls.iter().zip(&self.answers).enumerate();
        for (at, (call, answer)) in answered.skip(self.made) {
            let guess = call.task.name().map(|it| (it.into(), answer.reply.clone()));
            self.replaced.extend(guess.map(|it| (at, it)));
        }
        self.calls.truncate(self.made);
        self.answers.truncate(self.made);
    }

    /// Whether so many rounds of its calls have cost more than its image would.
    fn is_image_cheaper(&self, runs: u32) -> bool {
        let answered: usize = self.answers.iter().map(Answer::bytes).sum();
        let round = ROUND_BYTES + CALL_BYTES * self.calls.len() + answered;
        runs >= *RUNS_BEFORE_IMAGE.end()
            || runs >= *RUNS_BEFORE_IMAGE.start() && runs as usize * round > self.bytes
    }
}

/// The queries to a lender other than calls, and its listing.
struct Lender {
    images: BTreeSet<Key>,
    selections: BTreeSet<Selection>,
    listing: Option<Listing>,
}

/// The remote keys and the partial listings of one run.
pub struct Remote {
    /// By the database that they have in their lenders.
    keys: BTreeMap<u8, BTreeMap<Key, State>>,
    lenders: BTreeMap<u16, Lender>,
    /// By database, as the run sees it: the one in the lenders. `None` after a flush.
    origins: [Option<u8>; DATABASES as usize],
    /// The lenders that have to answer further queries.
    missed: BTreeSet<u16>,
    /// Whether the run has not repeated a call of the last one that was no guess.
    pub has_diverged: bool,
    /// Whether the run is undone.
    pub(super) is_undone: bool,
    /// The certainty of the current command.
    pub(super) certainty: Certainty,
    /// The record of its script.
    pub(super) transcript: Transcript,
}

impl Default for Remote {
    fn default() -> Self {
        Remote {
            keys: BTreeMap::new(),
            lenders: BTreeMap::new(),
            origins: std::array::from_fn(|db| Some(db as u8)),
            missed: BTreeSet::new(),
            has_diverged: false,
            is_undone: false,
            certainty: Certainty::Certain,
            transcript: Transcript::Off,
        }
    }
}

impl Remote {
    /// Adds the answers of a lender.
    pub(super) fn add(&mut self, lender: u16, queries: &Queries, answers: &Answers) {
        for (place, key) in &answers.keys {
            let state = State {
                lender,
                at_ms: answers.at_ms,
                bytes: key.bytes as usize,
                has_pieces: key.has_pieces,
                is_assembled: false,
                calls: queries.calls.get(place).cloned().unwrap_or_default(),
                answers: key.answers.clone(),
                made: 0,
                certain: 0,
                replaced: BTreeMap::new(),
                is_replaced: false,
                is_closed: false,
                needs_image: false,
            };
            let of_database = self.keys.entry(place.0).or_default();
            of_database.insert(place.1.clone(), state);
        }
        let state = Lender {
            images: queries.images.clone(),
            selections: queries.selections.clone(),
            listing: answers.listing.clone(),
        };
        self.lenders.insert(lender, state);
    }

    /// Whether the run has lacked an answer, an image or a part of a listing.
    pub fn has_missed(&self) -> bool {
        !self.missed.is_empty()
    }

    /// The database in the lenders; `None` after a flush.
    pub(super) fn origin(&self, db: u8) -> Option<u8> {
        self.origins[usize::from(db)]
    }

    /// The remote keys that the calls of the run may have changed so far.
    pub(super) fn written(&self) -> impl Iterator<Item = &[u8]> {
        let all = self.keys.values().flatten();
        all.filter(|(_, it)| it.calls[..it.made].iter().any(|call| call.task.may_write()))
            .map(|(key, _)| &key[..])
    }

    fn state(&mut self, db: u8, key: &[u8]) -> Option<&mut State> {
        let origin = self.origins[usize::from(db)]?;
        let state = self.keys.get_mut(&origin)?.get_mut(key);
        state.filter(|it| !it.is_replaced && !it.is_assembled)
    }

    /// If a key is remote: the time of its lock, and about the size of its image.
    pub(super) fn find(&mut self, db: u8, key: &[u8]) -> Option<(u64, usize)> {
        self.state(db, key).map(|it| (it.at_ms, it.bytes))
    }

    /// The answer to the next call on a remote key.
    ///
    /// # Errors
    /// The lender has not answered it. The error has a guess of the reply, if there is one.
    pub(super) fn call(&mut self, db: u8, key: &[u8], call: Call) -> Result<Answer, Option<Bytes>> {
        let certainty = self.certainty;
        let state = self.state(db, key).expect("the key is remote");
        if state.is_closed {
            return Err(None);
        }
        let is_at = |at: usize| {
            let known = state.calls.get(at);
            known.is_some_and(|it| it.task == call.task && it.is_resp3 == call.is_resp3)
        };
        if !call.task.may_write() && state.made.checked_sub(1).is_some_and(is_at) {
            return state.answers.get(state.made - 1).cloned().ok_or(None);
        }
        if let Some(answer) = state.answers.get(state.made).filter(|_| is_at(state.made)) {
            state.calls[state.made].is_guess &= call.is_guess;
            state.made += 1;
            state.certain += usize::from(!call.is_guess);
            return Ok(answer.clone());
        }
        let answered = state.answers.len() + state.replaced.len();
        let has_room = state.made < GUESSES_MIN + 3 * answered;
        let replaced = state.calls.get(state.made);
        let has_diverged = !call.is_guess && replaced.is_some_and(|it| !it.is_guess);
        let guess = state.guess(&call);
        if certainty != Certainty::Certain
            && !(has_room && (certainty == Certainty::Cheap || guess.is_some()))
        {
            state.is_closed = true;
            return Err(None);
        }
        let is_first = !call.is_guess && matches!(call.task, Task::Command(_));
        state.drop_later_calls();
        state.certain += usize::from(!call.is_guess);
        state.calls.push(call);
        state.made += 1;
        let lender = state.lender;
        if is_first && let Some(origin) = self.origin(db) {
            self.transcript.on_unanswered(origin, key);
        }
        self.missed.insert(lender);
        self.has_diverged |= has_diverged;
        Err(guess)
    }

    /// Notes that the run reads the whole value of a key, if that is remote.
    pub(super) fn need_image(&mut self, db: u8, key: &[u8]) {
        let is_certain = self.certainty == Certainty::Certain;
        if let Some(state) = self.state(db, key) {
            state.is_closed = true;
            state.needs_image |= is_certain;
            let lender = state.lender;
            self.missed.extend(is_certain.then_some(lender));
        }
    }

    /// Notes that the run has overwritten or deleted a key.
    pub(super) fn replace(&mut self, db: u8, key: &[u8]) {
        if let Some(state) = self.state(db, key) {
            state.is_replaced = true;
        }
    }

    /// Notes that the images have the whole value of a key, before the run.
    pub(super) fn on_assembled(&mut self, db: u8, key: &[u8]) {
        if let Some(state) = self.state(db, key) {
            state.is_assembled = true;
        }
    }

    /// Whether a key of a lender's database has an image that was sent in pieces.
    pub(super) fn is_assembled(&self, db: u8, key: &[u8]) -> bool {
        let state = self.keys.get(&db).and_then(|it| it.get(key));
        state.is_some_and(|it| it.is_assembled)
    }

    /// Follows a flush or an exchange of databases.
    pub(super) fn change_all(&mut self, change: &Change<'_>) {
        match *change {
            Change::FlushDatabase(db) => self.origins[usize::from(db)] = None,
            Change::SwapDatabases(one, other) => self.origins.swap(one.into(), other.into()),
            _ => self.origins.fill(None),
        }
    }

    /// By lender: the operations of the run on remote keys. They precede its other changes.
    pub(super) fn changes(&self) -> BTreeMap<u16, Vec<u8>> {
        let mut all = BTreeMap::<u16, Vec<u8>>::new();
        let states = self.keys.values().flat_map(BTreeMap::values);
        for state in states.filter(|it| !it.is_replaced && !self.is_undone) {
            for answer in state.answers[..state.made]
                .iter()
                .filter(|it| !it.changes.is_empty())
            {
                all.entry(state.lender).or_default().extend(&answer.changes);
            }
        }
        all
    }

    /// Number of the keys of a database that have no image.
    pub(super) fn unlisted(&self, db: u8) -> usize {
        let listings = self.lenders.values().filter_map(|it| it.listing.as_ref());
        let count = |it: &Listing| {
            let origin = self.origins[usize::from(db)]?;
            it.unlisted.get(usize::from(origin)).copied()
        };
        listings.filter_map(count).sum::<u64>() as usize
    }

    /// Notes that the run needs the keys that `select` selects in a database of the lenders.
    pub(super) fn select(&mut self, db: u8, select: &dyn Fn(u8) -> Selection) {
        let Some(selection) = self.origins[usize::from(db)].map(select) else {
            return;
        };
        for (&number, lender) in &mut self.lenders {
            if (lender.listing.as_ref()).is_some_and(|it| !it.ends.contains_key(&selection)) {
                lender.selections.insert(selection.clone());
                self.missed.insert(number);
            }
        }
    }

    /// The position up to which the images have all keys from `position` on, of one lender or of all. If no window with
    /// `count` keys has that position, the run needs one. With `grows`, that is twice as large as any earlier one.
    pub(super) fn window(
        &mut self,
        (db, only): (u8, Option<u16>),
        (position, count): (u64, u64),
        grows: bool,
    ) -> u64 {
        let Some(db) = self.origins[usize::from(db)] else {
            return POSITIONS;
        };
        let mut least = POSITIONS;
        for (&number, lender) in &mut self.lenders {
            let listing = lender.listing.as_ref();
            let Some(listing) = listing.filter(|_| only.is_none_or(|it| it == number)) else {
                continue;
            };
            let windows = listing.ends.iter().filter_map(|(it, &end)| match *it {
                Selection::Window(of, start, count) if of == db => Some((start..end, count)),
                _ => None,
            });
            let fitting = windows.clone().filter(|(range, its_count)| {
                range.contains(&position) && (*its_count >= count || range.end == POSITIONS)
            });
            if let Some(end) = fitting.map(|(range, _)| range.end).max() {
                least = least.min(end);
                continue;
            }
            let largest = windows.map(|(_, count)| count).max().filter(|_| grows);
            let count = count.max(largest.unwrap_or(0).saturating_mul(2));
            lender
                .selections
                .insert(Selection::Window(db, position, count));
            self.missed.insert(number);
        }
        least
    }

    /// By lender: the queries for the next run, after so many runs. A loan has images of at most `bytes_max` bytes.
    pub fn into_queries(mut self, runs: u32, bytes_max: usize) -> BTreeMap<u16, Queries> {
        self.lenders.retain(|it, _| self.missed.contains(it));
        let begin = |(number, it): (u16, Lender)| {
            let queries = Queries {
                calls: BTreeMap::new(),
                images: it.images,
                selections: it.selections,
            };
            (number, queries)
        };
        let mut all: BTreeMap<u16, Queries> = self.lenders.into_iter().map(begin).collect();
        let mut rehearsed = None;
        if let Transcript::Complete(rehearsal, place) = self.transcript {
            let lender = self.keys[&place.0][&place.1].lender;
            rehearsed = Some((lender, place, rehearsal));
        }
        for (db, keys) in self.keys {
            for (key, mut state) in keys {
                let Some(queries) = all.get_mut(&state.lender) else {
                    continue;
                };
                let is_asked = state.calls.len() > state.answers.len();
                // The rehearsal continues from the first call without an answer.
                let is_rehearsed = rehearsed.as_ref().is_some_and(|it| it.0 == state.lender);
                if is_rehearsed && !state.is_assembled {
                    state.calls.truncate(state.certain);
                }
                let fits = state.bytes <= bytes_max;
                let asked: usize = state.calls.iter().map(|it| it.task.bytes()).sum();
                // If the image does not fit either, the lender refuses the loan.
                let is_long = asked > state.bytes.max(ARGUMENT_BYTES_MIN).min(bytes_max);
                let takes_image = state.needs_image
                    || is_long
                    || is_asked && fits && state.is_image_cheaper(runs);
                if takes_image && fits && state.has_pieces {
                    queries
                        .calls
                        .insert((db, key), vec![Call::of(Task::Piece(0))]);
                } else if takes_image {
                    queries.images.insert(key);
                } else if !state.calls.is_empty() {
                    queries.calls.insert((db, key), state.calls);
                }
            }
        }
        if let Some((lender, place, rehearsal)) = rehearsed
            && let Some(calls) = all.get_mut(&lender).and_then(|it| it.calls.get_mut(&place))
            && calls.last().is_some_and(|it| it.task.may_write())
        {
            calls.push(Call::of(Task::Rehearse(rehearsal.into())));
        }
        all
    }
}
