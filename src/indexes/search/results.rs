//! The replies of queries in RESP2 and RESP3, and the rows that a cursor has left.

use std::collections::VecDeque;

use super::error::Result;
use super::manner::Listed;
use super::words::Words;
use crate::json::answer::Answer;

/// The names and the values of a row's parts, such as `id` and `score`. RESP2 has only the values.
pub type Entry = Vec<(&'static str, Answer)>;

/// The part of a row with its columns.
pub(super) const COLUMNS: &str = "extra_attributes";

const CURSOR_ROWS: usize = 1_000;
const IDLE_MS_MAX: u64 = 300_000;

/// `COUNT` and `MAXIDLE`, if a request has `WITHCURSOR`.
#[derive(Default, Clone, Copy)]
pub(super) struct Paging(pub(super) Option<(usize, u64)>);

impl Paging {
    /// Takes the argument of an option. Returns false if that is none of a cursor.
    pub(super) fn parse(&mut self, option: &str, words: &mut Words<'_>) -> Result<bool> {
        match (option, &mut self.0) {
            ("WITHCURSOR", cursor) => *cursor = Some((CURSOR_ROWS, IDLE_MS_MAX)),
            ("COUNT", Some(cursor)) => cursor.0 = words.within(option, 1..)?,
            ("MAXIDLE", Some(cursor)) => cursor.1 = IDLE_MS_MAX.min(words.within(option, 1..)?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The cursor with some rows. Without `WITHCURSOR`, one read returns all.
    pub(super) fn cursor(self, (total, rows): (usize, Vec<Answer>), is_expanded: bool) -> Cursor {
        let (count, idle_ms) = self.0.unwrap_or((usize::MAX, 0));
        let bytes = self.0.map_or(0, |_| rows.iter().map(bytes_of).sum());
        Cursor {
            total,
            rows: rows.into(),
            listed: VecDeque::new(),
            is_expanded,
            count,
            idle_ms,
            bytes,
        }
    }

    /// The cursor with the keys of some rows.
    pub(super) fn listing(self, (total, keys): (usize, Vec<Listed>), is_expanded: bool) -> Cursor {
        Cursor {
            bytes: keys.iter().map(listed_bytes).sum(),
            listed: keys.into(),
            ..self.cursor((total, Vec::new()), is_expanded)
        }
    }
}

pub(super) fn map(entries: impl IntoIterator<Item = (&'static str, Answer)>) -> Answer {
    Answer::Map(
        entries
            .into_iter()
            .flat_map(|(name, value)| [Answer::Simple(name), value])
            .collect(),
    )
}

pub(super) fn bulk(text: impl AsRef<[u8]>) -> Answer {
    Answer::Bulk(text.as_ref().to_vec())
}

/// The reply of FT.SEARCH and FT.AGGREGATE.
pub(super) fn table(
    total: usize,
    rows: impl Iterator<Item = Entry>,
    is_resp3: bool,
    is_expanded: bool,
) -> Answer {
    let (total, empty) = (Answer::Integer(total as i64), || Answer::Array(Vec::new()));
    if !is_resp3 {
        return Answer::Array(
            [total]
                .into_iter()
                .chain(rows.flatten().map(|it| it.1))
                .collect(),
        );
    }
    let rows = rows.map(|it| map(it.into_iter().chain([("values", empty())])));
    map([
        ("attributes", empty()),
        (
            "format",
            Answer::Simple(if is_expanded { "EXPAND" } else { "STRING" }),
        ),
        ("results", Answer::Array(rows.collect())),
        ("total_results", total),
        ("warning", empty()),
    ])
}

/// The rows of an aggregation that were not read yet.
pub struct Cursor {
    pub(super) total: usize,
    pub(super) rows: VecDeque<Answer>,
    /// The keys of further ones, which are not computed yet.
    listed: VecDeque<Listed>,
    pub(super) is_expanded: bool,
    /// The rows of one read.
    pub count: usize,
    /// The time without a read after which it ends.
    pub idle_ms: u64,
    /// The bytes of its rows, if it is kept.
    pub bytes: usize,
}

fn listed_bytes(listed: &Listed) -> usize {
    size_of_val(listed) + listed.0.len()
}

fn bytes_of(answer: &Answer) -> usize {
    size_of::<Answer>()
        + match answer {
            Answer::Bulk(text) => text.capacity(),
            Answer::Array(all) | Answer::Map(all) => all.iter().map(bytes_of).sum(),
            _ => 0,
        }
}

impl Cursor {
    /// Whether all rows were read.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.listed.is_empty()
    }

    /// The keys of the next read, if their rows have to be computed first. It ends after about so many bytes.
    pub fn next_keys(&self, bytes_max: usize) -> Vec<Listed> {
        let (next, mut bytes) = (self.listed.iter().take(self.count), 0);
        let fits = |it: &&Listed| {
            let before = bytes;
            bytes += listed_bytes(it);
            before <= bytes_max
        };
        next.take_while(fits).cloned().collect()
    }

    /// Replaces some of the next keys with their rows. Returns false if another read has taken them.
    pub fn fill(&mut self, keys: &[Listed], rows: Vec<Answer>) -> bool {
        assert_eq!(keys.len(), rows.len(), "each key has passed the filters");
        let is_next = self.listed.front().map(|it| &it.0) == keys.first().map(|it| &it.0);
        if is_next {
            self.listed.drain(..keys.len());
            self.bytes += rows.iter().map(bytes_of).sum::<usize>();
            self.bytes -= keys.iter().map(listed_bytes).sum::<usize>();
            self.count = self.count.max(rows.len());
            self.rows.extend(rows);
        }
        is_next
    }

    /// Removes the next rows, and returns their reply.
    pub fn read(&mut self, is_resp3: bool) -> Answer {
        if self.bytes > 0 {
            self.bytes -= self
                .rows
                .iter()
                .take(self.count)
                .map(bytes_of)
                .sum::<usize>();
        }
        let rows = self.rows.drain(..self.count.min(self.rows.len()));
        table(
            self.total,
            rows.map(|it| vec![(COLUMNS, it)]),
            is_resp3,
            self.is_expanded,
        )
    }
}

/// The result of a request.
pub enum Outcome {
    /// Its reply.
    Complete(Answer),
    /// FT.HYBRID: the entries of a map, to which the caller adds the last value: the time in milliseconds.
    Timed(Vec<Answer>),
    /// `WITHCURSOR`: the reply has the first rows, and the id under which the caller keeps the others.
    Cursor(Cursor),
    /// FT.PROFILE: the result of its query, and the entries for its [reply](super::profile::reply).
    Profiled(Box<Outcome>, Entry),
    /// The rows of the keys of [`Manner::Page`](super::manner::Manner::Page).
    Page(Vec<Answer>),
    /// FT.HYBRID with `WITHCURSOR`: the reply has only the ids of the cursors for `SEARCH` and `VSIM`.
    Cursors(Box<[Cursor; 2]>),
}
