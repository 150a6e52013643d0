//! The work of queries on other threads, its limits, and its replies.
//!
//! While [`THREADS`] queries run, a further one gets a *trial*: a thread for a little CPU time and memory. If that does
//! not suffice, it is *long*, and begins again when a regular thread is free. So no short query waits for long ones.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use marline_documents::json::answer::Answer;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, QUERY_TOO_LARGE, Result, TIMEOUT};
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::request::Request;
use marline_indexes::search::results::Outcome;

use super::cursors;
use crate::command::table;
use crate::machine::usage;
use crate::node::Node;
use crate::node::auth::permit::Permit;
use crate::node::clients::answer;
use crate::node::context::Context;
use crate::node::searches::{Pending, Running, Task};
use crate::node::stats::recording;
use crate::node::stats::slowlog::LogType;
use crate::pulse;
use crate::reactor::app::Cx;
use crate::reactor::backend::Background;
use crate::reactor::timer::Nanos;
use crate::store::modules::json::write_answer;
use crate::testing::buggify::{self, Size};
use crate::wire::reply::{ReplyFormat, encoded};
use crate::wire::request::Args;

/// The threads for trials, and the regular ones.
const TRIAL_THREADS: usize = 2;
pub(super) const THREADS: usize = Background::Requests.threads() - TRIAL_THREADS;
/// The CPU time of a trial, and its part of the memory of a regular query.
const TRIAL_TIME: Duration = Duration::from_millis(20);
const TRIAL_MEMORY_DIVISOR: usize = 4;
/// A trial reads its CPU time at one of so many checks.
const CHECKS_PER_CLOCK: u32 = 16;

/// The memory of one query. Its reply takes as much again, in a buffer that doubles.
pub(super) fn spare_bytes(node: &Node) -> usize {
    (node.memory.account.spare_bytes() / (3 * THREADS)).max(1 << 20)
}

/// The number of the running trials, or of the other jobs.
fn running(node: &Node, is_trial: bool) -> usize {
    let all = node.waiting.searches.running.iter();
    all.filter(|it| it.is_trial == is_trial).count()
}

/// Whether a job can start now. A long one needs a regular thread.
pub(super) fn has_thread(node: &Node, is_long: bool) -> bool {
    running(node, false) < THREADS || !is_long && running(node, true) < TRIAL_THREADS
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
    run: impl FnOnce(&Request<'_>) -> Result<T>,
) -> Result<T> {
    run(&Request::parse(
        definition,
        &Vec::from_iter(args.iter()),
        is_resp3,
    )?)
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
    work(&Allowance::new(spare_bytes(ctx.node), &is_over))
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
    let is_trial = is_next_trial(cx.app);
    assert!(has_thread(cx.app, false) && (is_trial || again.is_none()));
    let is_limited = again.is_some();
    let bytes = spare_bytes(cx.app) / if is_limited { TRIAL_MEMORY_DIVISOR } else { 1 };
    // The simulator has no CPU time.
    let time = TRIAL_TIME * u32::from(buggify::size(Size::Job, usize::MAX) == usize::MAX);
    let is_stopped = Arc::<AtomicBool>::default();
    let (flag, own) = (Arc::clone(&is_stopped), Arc::clone(&is_stopped));
    cx.app.waiting.searches.running.push(Running {
        pending,
        is_stopped,
        is_abandoned: false,
        is_trial,
    });
    let run = move || {
        let is_over = is_limited.then(|| has_used(time));
        let is_stopped = || flag.load(Ordering::Relaxed) || is_over.as_ref().is_some_and(|it| it());
        work(&Allowance::new(bytes, &is_stopped))
    };
    let end = move |cx: &mut Cx<'_, Node>, result: Result<T>| {
        let searches = &mut cx.app.waiting.searches;
        let at = (searches.running.iter()).position(|it| Arc::ptr_eq(&it.is_stopped, &own));
        let job = searches.running.remove(at.expect("a job ends once"));
        match (result, again) {
            _ if job.is_abandoned => {}
            (Ok(result), _) => then(cx, result),
            (Err(error), Some(task)) if error == TIMEOUT || error == QUERY_TOO_LARGE => {
                let is_long = true;
                (searches.waiting).push_back((Pending { is_long, ..pending }, task));
            }
            (Err(error), _) => fail(cx, &pending, &error),
        }
    };
    cx.net.defer_to_background(Background::Requests, run, end);
}

/// Whether the next job is a trial.
pub(super) fn is_next_trial(node: &Node) -> bool {
    running(node, false) >= THREADS
}

/// Adds the time of a client's query, with its waits, to the statistics and the slow log.
fn account(cx: &mut Cx<'_, Node>, &Pending { ticket, since, .. }: &Pending) {
    let Some(args) = cx
        .app
        .waiting
        .searches
        .unanswered
        .remove(&(ticket.conn, ticket.number))
    else {
        return;
    };
    let nanos = cx.net.clock().saturating_sub(since);
    cx.app
        .metrics
        .stats
        .add_run((ticket.command, false), 0, nanos);
    let (took_us, mut unused) = (nanos / 1_000, Vec::new());
    if cx
        .app
        .config
        .options
        .slowlog_threshold_us
        .is_some_and(|it| took_us >= it)
    {
        let mut ctx = Context::resumed(cx.app, &mut cx.net, &mut unused, ticket);
        recording::slow_command(
            &mut ctx,
            LogType::Slow,
            table::spec(ticket.command),
            args.args(),
            took_us,
        );
    }
}

/// Answers a request with an error.
pub(super) fn fail(cx: &mut Cx<'_, Node>, pending: &Pending, error: &Error) {
    account(cx, pending);
    let ticket = &pending.ticket;
    cx.app.waiting.searches.timeouts +=
        u64::from(*error == TIMEOUT && table::spec(ticket.command).is_search());
    answer::deliver_long(cx, ticket, encoded(ticket.format, |it| it.error(&error.0)));
}

/// The result of a query, as far as another thread can prepare its reply.
pub(super) enum Finished {
    Encoded(Vec<u8>),
    NeedsNode(Outcome),
}

fn encode(format: ReplyFormat, answer: &Answer) -> Vec<u8> {
    encoded(format, |reply| write_answer(answer, reply))
}

impl Finished {
    pub(super) fn new(format: ReplyFormat, outcome: Outcome) -> Finished {
        match outcome {
            Outcome::Complete(answer) => Finished::Encoded(encode(format, &answer)),
            outcome => Finished::NeedsNode(outcome),
        }
    }

    /// Sends the reply.
    pub(super) fn deliver(
        self,
        cx: &mut Cx<'_, Node>,
        pending: &Pending,
        source: (&Permit, &Arc<Definition>),
    ) {
        account(cx, pending);
        let Pending { ticket, since, .. } = *pending;
        let reply = match self {
            Finished::Encoded(reply) => reply,
            Finished::NeedsNode(outcome) => {
                let request = (ticket.db, ticket.format != ReplyFormat::Resp2, since);
                match cursors::conclude(cx.app, &mut cx.net, request, source, outcome) {
                    Ok(answer) => encode(ticket.format, &answer),
                    Err(error) => return fail(cx, pending, &error),
                }
            }
        };
        answer::deliver_long(cx, &ticket, reply);
    }
}
