//! The work of queries on other threads, its limits, and its replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use marline_documents::json::answer::Answer;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, Result, TIMEOUT};
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::request::Request;
use marline_indexes::search::results::Outcome;

use super::cursors;
use crate::command::table;
use crate::node::Node;
use crate::node::auth::permit::Permit;
use crate::node::clients::answer;
use crate::node::context::Context;
use crate::node::searches::{Pending, Running};
use crate::node::stats::recording;
use crate::node::stats::slowlog::LogType;
use crate::pulse;
use crate::reactor::app::Cx;
use crate::reactor::backend::Background;
use crate::reactor::timer::Nanos;
use crate::store::modules::json::write_answer;
use crate::wire::reply::{ReplyFormat, encoded};
use crate::wire::request::Args;

pub(super) const THREADS: usize = Background::Requests.threads();

/// The memory of one query. Its reply takes as much again, in a buffer that doubles.
pub(super) fn spare_bytes(node: &Node) -> usize {
    (node.memory.account.spare_bytes() / (3 * THREADS)).max(1 << 20)
}

/// Whether a job can start now.
pub(super) fn has_thread(node: &Node) -> bool {
    node.waiting.searches.running.len() < THREADS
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
pub(super) fn start<T: Send + 'static>(
    cx: &mut Cx<'_, Node>,
    pending: Pending,
    work: impl FnOnce(&Allowance<'_>) -> Result<T> + Send + 'static,
    then: impl FnOnce(&mut Cx<'_, Node>, T) + 'static,
) {
    debug_assert!(has_thread(cx.app));
    let (is_stopped, bytes) = (Arc::<AtomicBool>::default(), spare_bytes(cx.app));
    let (flag, own) = (Arc::clone(&is_stopped), Arc::clone(&is_stopped));
    cx.app.waiting.searches.running.push(Running {
        pending,
        is_stopped,
        is_abandoned: false,
    });
    let run = move || work(&Allowance::new(bytes, &|| flag.load(Ordering::Relaxed)));
    cx.net
        .defer_to_background(Background::Requests, run, move |cx, result| {
            let running = &mut cx.app.waiting.searches.running;
            let at = running
                .iter()
                .position(|it| Arc::ptr_eq(&it.is_stopped, &own));
            match (
                running.remove(at.expect("a job ends once")).is_abandoned,
                result,
            ) {
                (true, _) => {}
                (false, Ok(result)) => then(cx, result),
                (false, Err(error)) => fail(cx, &pending, &error),
            }
        });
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
