//! The operations of all clients on one key, and a linearizability checker for them.
//!
//! ```text
//!   client 1   |--SET 1000--| OK
//!   client 2         |-------GET--------| 1000
//!   client 3                 |--INCR-- ....................   no response: applied at any later time, or never
//! ```
//!
//! The checker searches for an order of all operations, each at a time between its call and its response, in which
//! every response is correct and the order of each client is kept (Wing and Gong 1993, with the memoization of Lowe
//! 2017). Rejected operations are left out: if one was applied nevertheless, a read returns a value without a write.
//! Therefore every value is written once, and values are a thousand apart, so that INCR never reaches the next one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An operation on a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Set(i64),
    Get,
    Incr,
    Del,
}

/// The response to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response {
    Ok,
    Number(i64),
    /// The key does not exist.
    Nil,
    /// No response, or an error after which the operation may have been applied.
    Unknown,
}

/// A call and its response. Times are simulated nanoseconds.
#[derive(Debug, Clone, Copy)]
pub struct Op {
    pub client: usize,
    pub call: Call,
    pub response: Response,
    pub called_at: u64,
    /// `u64::MAX` without a response.
    pub returned_at: u64,
}

/// States to visit before the checker gives up.
const STATES_MAX: usize = 200_000;

impl Call {
    /// The value of the key afterwards, or `None` if the response is wrong.
    fn apply(self, response: Response, value: Option<i64>) -> Option<Option<i64>> {
        let (correct, after) = match self {
            Call::Set(new) => (Response::Ok, Some(new)),
            Call::Get => (value.map_or(Response::Nil, Response::Number), value),
            Call::Incr => {
                let new = value.unwrap_or(0) + 1;
                (Response::Number(new), Some(new))
            }
            Call::Del => (Response::Number(value.is_some().into()), None),
        };
        (response == Response::Unknown || response == correct).then_some(after)
    }
}

/// Completed operations to look ahead for a response that has become impossible.
const WINDOW: usize = 256;

/// All operations on a key, ordered by the time of the call.
struct History {
    /// Operations with a response.
    completed: Vec<Op>,
    /// Operations without a response.
    pending: Vec<Op>,
    /// The operation that wrote a value, by value / 1,000.
    written: BTreeMap<i64, Writer>,
}

#[derive(Clone, Copy)]
enum Writer {
    Completed(usize),
    Pending(usize),
}

/// A set of indices that contains nearly all below some index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct IndexSet {
    /// All indices below this one are in the set.
    base: usize,
    /// One bit for each index from `base` on.
    words: VecDeque<u64>,
}

impl IndexSet {
    fn has(&self, at: usize) -> bool {
        let Some(ahead) = at.checked_sub(self.base) else {
            return true;
        };
        let word = self.words.get(ahead / 64).copied().unwrap_or(0);
        word >> (ahead % 64) & 1 == 1
    }

    fn add(&mut self, at: usize) {
        let ahead = at - self.base;
        if self.words.len() <= ahead / 64 {
            self.words.resize(ahead / 64 + 1, 0);
        }
        self.words[ahead / 64] |= 1 << (ahead % 64);
        while self.words.front() == Some(&u64::MAX) {
            self.words.pop_front();
            self.base += 64;
        }
    }
}

/// A state of the search: the operations applied so far, and the value of the key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    completed: IndexSet,
    pending: IndexSet,
    value: Option<i64>,
    /// Applied operations with a response.
    count: usize,
}

/// A step of the search: one completed operation, after some pending ones.
struct Step {
    pending: Vec<usize>,
    completed: usize,
}

impl State {
    /// Returns the completed operations that may be applied next, and the time of the first remaining response. An
    /// operation may be next if it was called before that time and is the first one left of its client.
    fn next(&self, history: &History) -> (Vec<usize>, u64) {
        let (mut first_response, mut next) = (u64::MAX, Vec::new());
        let left =
            (self.completed.base..history.completed.len()).filter(|&at| !self.completed.has(at));
        for at in left {
            let op = &history.completed[at];
            if op.called_at > first_response {
                break;
            }
            first_response = first_response.min(op.returned_at);
            let is_of_client = |&before: &usize| history.completed[before].client == op.client;
            if !next.iter().any(is_of_client) {
                next.push(at);
            }
        }
        next.retain(|&at| history.completed[at].called_at <= first_response);
        (next, first_response)
    }

    /// The possible next steps. A pending operation can be applied at any time, so it is applied only when a response
    /// needs it. A read that is correct now comes first, because its order does not matter.
    fn steps(&self, history: &History) -> Vec<Step> {
        let (next, first_response) = self.next(history);
        let is_correct = |at: usize| {
            let op = &history.completed[at];
            op.call.apply(op.response, self.value).is_some()
        };
        let at_once = |completed| Step {
            pending: Vec::new(),
            completed,
        };
        let is_read = |&&at: &&usize| history.completed[at].call == Call::Get && is_correct(at);
        if let Some(&read) = next.iter().find(is_read) {
            return vec![at_once(read)];
        }
        let may_be = |&at: &usize| history.pending[at].called_at <= first_response;
        let callable = (self.pending.base..history.pending.len()).take_while(may_be);
        let callable: Vec<usize> = callable.filter(|&at| !self.pending.has(at)).collect();
        let mut steps = Vec::new();
        for completed in next {
            match is_correct(completed) {
                true => steps.push(at_once(completed)),
                false => {
                    let op = &history.completed[completed];
                    let before = self.pending_before(op, history, &callable).into_iter();
                    steps.extend(before.map(|pending| Step { pending, completed }));
                }
            }
        }
        steps
    }

    /// Returns the sets of pending operations after which the response of `op` is correct.
    fn pending_before(&self, op: &Op, history: &History, callable: &[usize]) -> Vec<Vec<usize>> {
        let of = |call: Call| {
            let all = callable.iter().copied();
            all.filter(move |&at| history.pending[at].call == call)
        };
        let sets = || {
            callable
                .iter()
                .filter(|&&at| matches!(history.pending[at].call, Call::Set(_)))
        };
        let del: Option<Vec<usize>> = of(Call::Del).next().map(|at| vec![at]);
        let wanted = match (op.call, op.response) {
            (Call::Del, Response::Number(1)) => {
                let one = of(Call::Incr).next().map(|at| vec![at]);
                return sets().map(|&at| vec![at]).chain(one).collect();
            }
            (Call::Get, Response::Number(value)) => value,
            (Call::Incr, Response::Number(value)) => value - 1,
            _ => 0,
        };
        if wanted == 0 {
            return del.into_iter().collect();
        }
        let nothing = match self.value {
            Some(_) => del.map(|ops| (ops, 0)),
            None => Some((Vec::new(), 0)),
        };
        let current = self.value.map(|value| (Vec::new(), value));
        let writer = match history.written.get(&(wanted / 1_000)) {
            Some(&Writer::Pending(at)) if callable.binary_search(&at).is_ok() => {
                Some((vec![at], wanted / 1_000 * 1_000))
            }
            _ => None,
        };
        let starts = current.into_iter().chain(writer).chain(nothing);
        // INCR alone never reaches the next written value.
        let starts = starts.filter(|(_, value)| value / 1_000 == wanted / 1_000);
        starts
            .filter_map(|(mut ops, value)| {
                let more = usize::try_from(wanted - value).ok()?;
                let incrs: Vec<usize> = of(Call::Incr).take(more).collect();
                ops.extend(&incrs);
                (incrs.len() == more).then_some(ops)
            })
            .collect()
    }

    /// Whether a remaining response contains a value that the key can no longer have: each value is written once, and
    /// only increases after that.
    fn is_dead_end(&self, history: &History) -> bool {
        let window = self.completed.base..history.completed.len().min(self.completed.base + WINDOW);
        window.filter(|&at| !self.completed.has(at)).any(|at| {
            let seen = match (history.completed[at].call, history.completed[at].response) {
                (Call::Get, Response::Number(value)) => value,
                (Call::Incr, Response::Number(value)) => value - 1,
                _ => return false,
            };
            let begin = seen / 1_000;
            if begin == 0 {
                return false;
            }
            if let Some(value) = self.value.filter(|value| value / 1_000 == begin) {
                return value > seen;
            }
            match history.written.get(&begin) {
                None => true,
                Some(&Writer::Completed(at)) => self.completed.has(at),
                Some(&Writer::Pending(at)) => self.pending.has(at),
            }
        })
    }

    /// The state after a step; `None` if a response is impossible.
    fn apply(&self, step: &Step, history: &History) -> Option<State> {
        let mut next = self.clone();
        for &at in &step.pending {
            let op = &history.pending[at];
            next.value = op.call.apply(op.response, next.value)?;
            next.pending.add(at);
        }
        let op = &history.completed[step.completed];
        next.value = op.call.apply(op.response, next.value)?;
        next.completed.add(step.completed);
        next.count += 1;
        Some(next)
    }
}

impl History {
    fn new(ops: &[Op]) -> History {
        let is_relevant = |op: &&Op| op.call != Call::Get || op.response != Response::Unknown;
        let mut ops: Vec<Op> = ops.iter().filter(is_relevant).copied().collect();
        ops.sort_by_key(|op| op.called_at);
        let (pending, completed) = ops
            .into_iter()
            .partition(|op| op.response == Response::Unknown);
        let mut history = History {
            completed,
            pending,
            written: BTreeMap::new(),
        };
        let value = |op: &Op| match op.call {
            Call::Set(value) => Some(value / 1_000),
            _ => None,
        };
        for (at, op) in history.completed.iter().enumerate() {
            history
                .written
                .extend(value(op).map(|value| (value, Writer::Completed(at))));
        }
        for (at, op) in history.pending.iter().enumerate() {
            history
                .written
                .extend(value(op).map(|value| (value, Writer::Pending(at))));
        }
        history
    }

    /// Describes the longest valid prefix and the operations that may come next.
    fn describe(&self, state: &State) -> String {
        let (count, total) = (state.count, self.completed.len());
        let mut text = format!(
            "{count} of {total} responses are valid, then the key has {:?} and no order works:\n",
            state.value
        );
        let done: Vec<usize> = (0..total).filter(|&at| state.completed.has(at)).collect();
        for at in done.iter().rev().take(12).rev() {
            text.push_str(&format!("  done  {:?}\n", self.completed[*at]));
        }
        let (next, first_response) = state.next(self);
        for at in next {
            text.push_str(&format!("  next? {:?}\n", self.completed[at]));
        }
        let soon = |op: &&Op| op.called_at < first_response && op.returned_at >= first_response;
        for op in self.completed.iter().filter(soon) {
            text.push_str(&format!("  concurrent {op:?}\n"));
        }
        let pending = (0..self.pending.len()).filter(|&at| !state.pending.has(at));
        for at in pending.take_while(|&at| self.pending[at].called_at <= first_response) {
            text.push_str(&format!("  next? {:?}\n", self.pending[at]));
        }
        text
    }
}

/// Checks the operations on one key, which did not exist before. Returns false if the search was given up, which
/// happens when many operations have no response.
///
/// # Errors
/// The operations are not linearizable. Describes the longest valid prefix.
pub fn check(ops: &[Op]) -> Result<bool, String> {
    let history = History::new(ops);
    let first = State {
        completed: IndexSet::default(),
        pending: IndexSet::default(),
        value: None,
        count: 0,
    };
    let (mut best, mut seen, mut stack) = (first.clone(), BTreeSet::new(), vec![first]);
    while let Some(state) = stack.pop() {
        if state.count == history.completed.len() {
            return Ok(true);
        }
        if state.count > best.count {
            best = state.clone();
        }
        for step in state.steps(&history) {
            let Some(next) = state.apply(&step, &history) else {
                continue;
            };
            if !next.is_dead_end(&history) && seen.insert(next.clone()) {
                stack.push(next);
            }
        }
        if seen.len() > STATES_MAX {
            return Ok(false);
        }
    }
    Err(history.describe(&best))
}

/// Whether a reply is an error after which the command was not applied and may be sent again.
pub fn is_rejection(reply: &str) -> bool {
    let code = reply.split(' ').next().unwrap_or_default();
    matches!(
        code,
        "-CLUSTERDOWN" | "-TRYAGAIN" | "-LOADING" | "-NOSPACE" | "-OOM" | "-EXECABORT" | "-IOERR"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(call: Call, response: Response, called_at: u64, returned_at: u64) -> Op {
        thread_local! {
            static NEXT: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
        }
        Op {
            client: NEXT.replace(NEXT.get() + 1),
            call,
            response,
            called_at,
            returned_at,
        }
    }

    #[test]
    fn linearizable_histories_are_accepted() {
        let pending = op(Call::Set(1_000), Response::Unknown, 0, u64::MAX);
        let set = op(Call::Set(2_000), Response::Ok, 1, 2);
        for read in [Response::Number(1_000), Response::Number(2_000)] {
            let ops = [pending, set, op(Call::Get, read, 3, 4)];
            assert_eq!(check(&ops), Ok(true));
        }
        let incr = op(Call::Incr, Response::Number(2_001), 3, 9);
        let during = op(Call::Get, Response::Number(2_001), 4, 5);
        assert_eq!(check(&[set, incr, during]), Ok(true));
        let del = op(Call::Del, Response::Number(1), 6, 7);
        let after = op(Call::Get, Response::Nil, 8, 9);
        assert_eq!(check(&[set, incr, during, del, after]), Ok(true));
    }

    #[test]
    fn operations_of_one_client_keep_their_order() {
        let set = op(Call::Set(1_000), Response::Ok, 0, 9);
        let incr = op(Call::Incr, Response::Number(1), 1, 9);
        assert_eq!(check(&[set, incr]), Ok(true));
        let client = set.client;
        assert!(check(&[set, Op { client, ..incr }]).is_err());
    }

    #[test]
    fn histories_that_are_not_linearizable_are_rejected() {
        let first = op(Call::Set(1_000), Response::Ok, 0, 1);
        let second = op(Call::Set(2_000), Response::Ok, 2, 3);
        let stale = op(Call::Get, Response::Number(1_000), 4, 5);
        assert!(check(&[first, second, stale]).is_err());
        let lost = op(Call::Get, Response::Nil, 4, 5);
        assert!(check(&[first, lost]).is_err());
        let twice = [
            op(Call::Incr, Response::Number(1), 0, 9),
            op(Call::Incr, Response::Number(1), 0, 9),
        ];
        assert!(check(&twice).is_err());
        let invented = op(Call::Get, Response::Number(7), 0, 9);
        assert!(check(&[invented]).is_err());
        let back = op(Call::Get, Response::Number(1_000), 6, 7);
        let new = op(Call::Get, Response::Number(2_000), 4, 5);
        let wide = op(Call::Set(2_000), Response::Ok, 2, 9);
        assert!(check(&[first, wide, new, back]).is_err());
    }
}
