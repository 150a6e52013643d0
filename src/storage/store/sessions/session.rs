//! One client session: its finished numbers and its replies.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::command::binary::put_string;
use crate::command::session::{Replies, RequestId};

/// The first byte of a note, which is kept in place of a reply. No reply begins with it.
pub const NOTE: u8 = 0;
/// Estimated bytes of a session or a run besides its contents. No record of the log has more.
const OVERHEAD: usize = 100;
/// Bytes of a range of numbers, in memory or in the log, at most.
const RANGE_BYTES: usize = 20;
/// Bytes of a run beyond which no reply is added: they are freed together.
const RUN_BYTES_MAX: usize = 16 << 10;

/// What is known about a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found<'s> {
    /// It has had no effect.
    New,
    /// It was executed, with this reply.
    Reply(&'s [u8]),
    /// It has begun to wait, with these arguments.
    Note(&'s [u8]),
    /// It may have been executed, and its reply is not available.
    Unknown,
}

/// What has become of the replies of a batch that was undone.
pub(super) enum Undone {
    /// Their requests can run again.
    Removed,
    /// They stay, and take this many bytes in the next entry.
    Unlogged(usize),
    /// Their numbers have to be finished.
    TooLong(Range<u64>),
}

/// The replies to consecutive requests; see [`Replies`].
struct Run {
    owner: u64,
    count: u64,
    texts: Vec<u8>,
    /// Length of the last reply.
    last_len: usize,
    /// Whether the last reply stands for several requests.
    is_repeating: bool,
    is_logged: bool,
    /// Whether the replies depend on no write of the open batch, and so may have been sent.
    is_settled: bool,
    /// The note that this run has replaced. It holds again if this run is undone.
    replaced: Option<Box<Run>>,
}

impl Run {
    fn replies(&self, session: u64, number: u64) -> Replies<'_> {
        Replies {
            first: RequestId {
                session,
                number,
                owner: self.owner,
            },
            count: self.count,
            texts: &self.texts,
        }
    }

    fn bytes(&self) -> usize {
        OVERHEAD + self.texts.len() + self.replaced.as_ref().map_or(0, |it| it.bytes())
    }

    fn is_note(&self, number: u64) -> bool {
        self.replies(0, number).get(number).first() == Some(&NOTE)
    }

    /// Adds the reply to the next request, if the run can hold it.
    #[inline]
    fn extend(&mut self, reply: &[u8]) -> bool {
        let last = &self.texts[self.texts.len() - self.last_len..];
        if last == reply && reply.first() != Some(&NOTE) {
            self.is_repeating = true;
        } else if self.is_repeating
            || self.texts.len() + reply.len() > RUN_BYTES_MAX
            || [last, reply].iter().any(|it| it.first() == Some(&NOTE))
        {
            return false;
        } else {
            put_string(reply, &mut self.texts);
            self.last_len = reply.len();
        }
        self.count += 1;
        true
    }
}

/// The requests of one sender in one shard.
#[derive(Default)]
pub(super) struct Session {
    pub(super) used_ms: u64,
    /// Whether its replies have expired since its last use.
    pub(super) is_expired: bool,
    /// Ascending, with gaps between them.
    finished: Vec<Range<u64>>,
    /// By the first number.
    runs: BTreeMap<u64, Run>,
    run_bytes: usize,
}

/// Upper bound of the length of an acknowledgement with this number of ranges.
pub(super) fn record_bytes_max(ranges: usize) -> usize {
    OVERHEAD + ranges * RANGE_BYTES
}

/// Whether one of `ranges` contains all of `numbers`.
#[inline]
pub(super) fn covers(ranges: &[Range<u64>], numbers: Range<u64>) -> bool {
    let at = ranges.partition_point(|range| range.end < numbers.end);
    ranges.get(at).is_some_and(|it| it.start <= numbers.start)
}

impl Session {
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        record_bytes_max(self.finished.len()) + self.run_bytes
    }

    pub(super) fn finished(&self) -> &[Range<u64>] {
        &self.finished
    }

    #[inline]
    pub(super) fn find(&self, id: RequestId) -> Found<'_> {
        let run = self.runs.range(..=id.number).next_back();
        match run.filter(|(first, run)| id.number - **first < run.count) {
            // The id of a request without a session depends on its owner.
            Some((_, run)) if run.owner != id.owner && id.number > 0 => Found::Unknown,
            Some((&first, run)) => match run.replies(id.session, first).get(id.number) {
                [NOTE, note @ ..] => Found::Note(note),
                reply => Found::Reply(reply),
            },
            None if covers(&self.finished, id.number..id.number + 1) => Found::Unknown,
            None => Found::New,
        }
    }

    pub(super) fn is_unlogged(&self, number: u64) -> bool {
        let run = self.runs.range(..=number).next_back();
        run.is_some_and(|(first, run)| number - first < run.count && !run.is_logged)
    }

    /// Whether a request with one of these numbers has a reply, or is finished.
    pub(super) fn has_decided(&self, numbers: Range<u64>) -> bool {
        let at = self.finished.partition_point(|it| it.end <= numbers.start);
        let runs = self.runs.range(..numbers.end).rev();
        let mut runs = runs.take_while(|(first, run)| *first + run.count > numbers.start);
        runs.any(|(&first, run)| !run.is_note(first))
            || (self.finished.get(at)).is_some_and(|it| it.start < numbers.end)
    }

    /// Adds a reply that is not logged. Returns true if it begins a run.
    #[inline]
    pub(super) fn keep(&mut self, id: RequestId, reply: &[u8], is_settled: bool) -> bool {
        // A note with this number is no predecessor, and so is replaced.
        if let Some((first, run)) = self.runs.range_mut(..=id.number).next_back()
            && !run.is_logged
            && (first + run.count, run.owner, run.is_settled) == (id.number, id.owner, is_settled)
        {
            let before = run.bytes();
            if run.extend(reply) {
                self.run_bytes += run.bytes() - before;
                return false;
            }
        }
        let mut texts = Vec::with_capacity(reply.len() + 8);
        put_string(reply, &mut texts);
        let run = Run {
            owner: id.owner,
            count: 1,
            texts,
            last_len: reply.len(),
            is_repeating: false,
            is_logged: false,
            is_settled,
            replaced: None,
        };
        self.insert(id.number, run);
        true
    }

    /// Adds logged replies.
    pub(super) fn add(&mut self, replies: &Replies<'_>) {
        let run = Run {
            owner: replies.first.owner,
            count: replies.count,
            texts: replies.texts.to_vec(),
            last_len: 0,
            is_repeating: false,
            is_logged: true,
            is_settled: false,
            replaced: None,
        };
        self.insert(replies.first.number, run);
    }

    fn insert(&mut self, first: u64, mut run: Run) {
        self.run_bytes += run.bytes();
        run.replaced = self.runs.remove(&first).map(Box::new);
        self.runs.insert(first, run);
    }

    /// Removes a run together with what it has replaced.
    pub(super) fn remove(&mut self, first: u64) {
        self.run_bytes -= self.runs.remove(&first).map_or(0, |run| run.bytes());
    }

    /// Undoes the latest addition of a run with this first number.
    pub(super) fn undo(&mut self, first: u64) {
        let Some(run) = self.runs.remove(&first) else {
            return;
        };
        self.run_bytes -= run.bytes();
        // A request that was finished meanwhile must not run again.
        let is_open = !covers(&self.finished, first..first + 1);
        if let Some(replaced) = run.replaced.filter(|_| is_open) {
            self.run_bytes += replaced.bytes();
            self.runs.insert(first, *replaced);
        }
    }

    /// The open batch is undone. Removes a run, unless it is settled: up to `bytes_max`, it is then logged again.
    pub(super) fn undo_open(&mut self, first: u64, bytes_max: usize) -> Undone {
        match self.runs.get_mut(&first).filter(|run| run.is_settled) {
            None => {
                self.undo(first);
                Undone::Removed
            }
            Some(run) if run.bytes() <= bytes_max => {
                run.is_logged = false;
                Undone::Unlogged(run.bytes())
            }
            Some(run) => Undone::TooLong(first..first + run.count),
        }
    }

    /// Marks a run as logged and returns it, unless it is gone. A note is logged before the run that replaces it.
    pub(super) fn log(&mut self, session: u64, first: u64) -> Option<Replies<'_>> {
        let mut run = self.runs.get_mut(&first)?;
        while run.replaced.as_ref().is_some_and(|it| !it.is_logged) {
            run = run.replaced.as_mut()?;
        }
        run.is_logged = true;
        Some(run.replies(session, first))
    }

    /// The committed runs. `open` returns the number of uncommitted additions for a first number.
    pub(super) fn committed(
        &self,
        session: u64,
        open: impl Fn(u64) -> usize,
    ) -> impl Iterator<Item = Replies<'_>> {
        self.runs.iter().filter_map(move |(&first, run)| {
            let mut all = std::iter::successors(Some(run), |it| it.replaced.as_deref());
            Some(all.nth(open(first))?.replies(session, first))
        })
    }

    pub(super) fn replied_end(&self) -> u64 {
        self.runs
            .last_key_value()
            .map_or(0, |(first, run)| first + run.count)
    }

    pub(super) fn has_unlogged(&self) -> bool {
        self.runs.values().any(|run| !run.is_logged)
    }

    /// Adds finished numbers, and removes the runs that consist of them.
    pub(super) fn finish(&mut self, numbers: &[Range<u64>]) {
        let finished = &mut self.finished;
        finished.extend_from_slice(numbers);
        finished.sort_by_key(|range| range.start);
        finished.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        self.runs.retain(|&first, run| {
            let is_finished = covers(finished, first..first + run.count);
            self.run_bytes -= if is_finished { run.bytes() } else { 0 };
            !is_finished
        });
    }

    /// Finishes the numbers that have a logged reply. Notes stay: their commands may wait for ever.
    pub(super) fn expire(&mut self) {
        let runs = self.runs.iter();
        let old = runs.filter(|(first, run)| run.is_logged && !run.is_note(**first));
        let numbers: Vec<Range<u64>> = old.map(|(&first, run)| first..first + run.count).collect();
        self.finish(&numbers);
        self.is_expired = true;
    }
}
