//! The work of queries on other threads, and its limits.
//!
//! A [trial](crate::exec::tasks) of a query is stopped after a little CPU time, and has a part of the memory.

use std::cell::Cell;
use std::time::Duration;

use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, QUERY_TOO_LARGE, Result, TIMEOUT};
use marline_indexes::search::limits::{self, Allowance};
use marline_indexes::search::manner::Manner;
use marline_indexes::search::request::Request;

use super::searches::{Pending, Task};
use crate::command::table;
use crate::exec::tasks;
use crate::features::search::searches::Searches;
use crate::machine::usage;
use crate::node::clients::ticket::Requester;
use crate::node::context::Context;
use crate::node::tasks::Pool;
use crate::node::{Memory, Node, Waiting};
use crate::pulse;
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::store::cold::detached::blocking;
use crate::testing::buggify::{self, Size};
use crate::wire::reply::encoded;
use crate::wire::request::Args;

/// The regular threads.
pub(super) const THREADS: usize = Pool::Queries.regular_threads();
/// The CPU time of a trial, and its part of the memory of a regular query.
const TRIAL_TIME: Duration = Duration::from_millis(20);
const TRIAL_MEMORY_DIVISOR: usize = 4;
/// A trial reads its CPU time at one of so many checks.
const CHECKS_PER_CLOCK: u32 = 16;

/// The memory of one query. Its reply takes as much again, in a buffer that doubles.
pub(super) fn spare_bytes(memory: &Memory) -> usize {
    (memory.account.spare_bytes() / (3 * THREADS)).max(1 << 20)
}

/// Whether a job of a request can start now. A long one needs a regular thread.
pub(super) fn has_thread(
    waiting: &Waiting,
    searches: &Searches,
    pending: &Pending,
    is_long: bool,
) -> bool {
    waiting.tasks.has_thread(Pool::Queries, is_long)
        && !(pending.is_wide && searches.running.iter().any(|it| it.is_wide))
}

/// See [`Pending::is_wide`].
pub(super) fn is_wide(args: Args<'_>) -> bool {
    limits::wide_syntax_bytes(args.iter()).is_some()
}

/// Returns a function that tests whether this thread has used so much CPU time since.
fn has_used(time: Duration) -> impl Fn() -> bool {
    let (end, checks) = (usage::thread_cpu_time() + time, Cell::new(0_u32));
    move || {
        let is_due = checks
            .replace(checks.get() + 1)
            .is_multiple_of(CHECKS_PER_CLOCK);
        is_due && usage::thread_cpu_time() >= end
    }
}

/// Calls `run` with a parsed command.
pub(super) fn with_request<T>(
    definition: &Definition,
    (args, is_resp3): (Args<'_>, bool),
    manner: &Manner,
    run: impl FnOnce(Request<'_>) -> Result<T>,
) -> Result<T> {
    run(Request::parse(definition, &Vec::from_iter(args.iter()), is_resp3)?.in_manner(manner))
}

/// Runs `work` on this thread, for which all other clients wait.
pub(super) fn at_once<T>(
    ctx: &mut Context<'_, '_, '_>,
    deadline: Nanos,
    work: impl FnOnce(&Allowance<'_>) -> T,
) -> T {
    let net = std::cell::RefCell::new(&mut *ctx.net);
    let is_over = || {
        let mut net = net.borrow_mut();
        net.keep_alive_during(|| pulse::tick(pulse::INTERVAL));
        net.clock() >= deadline
    };
    blocking(|| work(&Allowance::new(spare_bytes(&ctx.node.memory), &is_over)))
}

/// Runs `work` on another thread. Its error is the reply; otherwise `then` continues the request.
/// `again`: if it [is a trial](is_next_trial), the task with which it begins again; `None` if it is known to be short.
pub(super) fn start<T: Send + 'static>(
    cx: &mut Cx<'_, Node>,
    pending: Pending,
    again: Option<Task>,
    work: impl FnOnce(&Allowance<'_>) -> Result<T> + Send + 'static,
    then: impl FnOnce(&mut Cx<'_, Node>, T) + 'static,
) {
    assert!(
        is_next_trial(&cx.app.waiting) || again.is_none(),
        "only a trial begins again"
    );
    let is_limited = again.is_some();
    let bytes = spare_bytes(&cx.app.memory) / if is_limited { TRIAL_MEMORY_DIVISOR } else { 1 };
    // The simulator has no CPU time.
    let time = TRIAL_TIME * u32::from(buggify::size(Size::Job, usize::MAX) == usize::MAX);
    let requester = Requester::of_ticket(&pending.ticket);
    let task = cx.app.waiting.tasks.unanswered.get(&requester);
    let stop = task.expect("an abandoned request has no job").stop.clone();
    cx.app.searches.running.push(pending);
    let run = move || {
        let is_over = is_limited.then(|| has_used(time));
        let is_stopped = || stop.is_set() || is_over.as_ref().is_some_and(|it| it());
        work(&Allowance::new(bytes, &is_stopped))
    };
    let end = move |cx: &mut Cx<'_, Node>, result| end(cx, pending, again, result, then);
    tasks::spawn(&mut cx.app.waiting, &mut cx.net, Pool::Queries, run, end);
}

/// As [`start`], for work that takes less time than waking a thread. It runs now, and its result follows in a turn.
pub(super) fn run_short<T: 'static>(
    cx: &mut Cx<'_, Node>,
    pending: Pending,
    work: impl FnOnce(&Allowance<'_>) -> Result<T>,
    then: impl FnOnce(&mut Cx<'_, Node>, T) + 'static,
) {
    let result = work(&Allowance::new(spare_bytes(&cx.app.memory), &|| false));
    cx.app.searches.running.push(pending);
    let end = move |cx: &mut Cx<'_, Node>| end(cx, pending, None, result, then);
    cx.net.call_later(Duration::ZERO, end);
}

/// Continues a request with the result of its job.
fn end<T>(
    cx: &mut Cx<'_, Node>,
    pending: Pending,
    again: Option<Task>,
    result: Result<T>,
    then: impl FnOnce(&mut Cx<'_, Node>, T),
) {
    let requester = Requester::of_ticket(&pending.ticket);
    let searches = &mut cx.app.searches;
    (searches.running).retain(|it| Requester::of_ticket(&it.ticket) != requester);
    let is_abandoned = !cx.app.waiting.tasks.unanswered.contains_key(&requester);
    match (result, again) {
        _ if is_abandoned => {}
        (Ok(result), _) => then(cx, result),
        (Err(error), Some(task)) if error == TIMEOUT || error == QUERY_TOO_LARGE => {
            let is_long = true;
            (searches.waiting).push_back((Pending { is_long, ..pending }, task));
        }
        (Err(error), _) => fail(cx, &pending, &error),
    }
}

/// Whether the next job is a trial.
pub(super) fn is_next_trial(waiting: &Waiting) -> bool {
    waiting.tasks.is_next_trial(Pool::Queries)
}

/// Answers a request with an error.
pub(super) fn fail(cx: &mut Cx<'_, Node>, pending: &Pending, error: &Error) {
    let ticket = &pending.ticket;
    cx.app.searches.counts.timeouts +=
        u64::from(*error == TIMEOUT && table::spec(ticket.command).is_search());
    tasks::finish(cx, ticket, encoded(ticket.format, |it| it.error(&error.0)));
}
