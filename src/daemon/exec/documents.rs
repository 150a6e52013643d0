//! JSON commands that take long. Another thread parses, searches and prints, while other clients continue.
//!
//! ```text
//!   a run with a small budget ─ exceeded ─▶ job on the versions of the keys ─▶ the request runs again
//! ```
//!
//! The request waits as if it were not admitted yet. So later ones of its client wait too, and its second run passes
//! every check again. A read of committed keys takes effect at its first run. Any other result counts only if the keys
//! are unchanged; otherwise the command runs on this thread, as it does in a transaction or a script.

use std::sync::Arc;

use crate::command::data::{Command, Many};
use crate::command::modules::{ModuleCall, json};
use crate::command::op::{Action, Op};
use crate::engine::keyspace::View;
use crate::node::Node;
use crate::node::clients::message::Message;
use crate::node::context::{self, Context, Flow};
use crate::node::documents::{Job, Requester};
use crate::node::loans::Awaited;
use crate::reactor::backend::Background;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::modules::json::briefly;
use crate::store::modules::json::detached::{Detached, Part};
use crate::store::working;

/// The time after which a result is dropped if its request has not run again.
const UNCLAIMED_NANOS: Nanos = 10_000_000_000;

/// Whether a command is one on JSON documents.
pub(super) fn is_json(command: &Command<'_>) -> bool {
    json::TYPE.number
        == match command {
            Command::One(Op {
                action: Action::ModuleRead { call },
                ..
            })
            | Command::Many(Many::ModuleReads { call, .. }) => call.number,
            Command::Many(Many::Planned(planned)) => planned.of.number,
            _ => return false,
        }
}

/// The keys of such a command, each with its call.
fn calls<'a>(command: &Command<'a>) -> Vec<(&'a [u8], ModuleCall<'a>)> {
    match *command {
        Command::One(Op {
            key,
            action: Action::ModuleRead { call },
            ..
        }) => vec![(key, call)],
        Command::Many(Many::ModuleReads { keys, call }) => {
            keys.iter().map(|key| (key, call)).collect()
        }
        Command::Many(Many::Planned(planned)) => planned.calls().collect(),
        _ => unreachable!("the command is one on JSON documents"),
    }
}

/// The most bytes that the job of such a command takes before it runs.
#[cold]
fn job_bytes(command: &Command<'_>) -> usize {
    let of_word = |word: &[u8]| 2 * (word.len() + size_of::<&[u8]>());
    let of_call = |(key, call): (&[u8], ModuleCall<'_>)| {
        Part::BYTES_MAX + key.len() + call.args.iter().map(of_word).sum::<usize>()
    };
    match *command {
        Command::Many(Many::ModuleReads { keys, call }) => {
            keys.iter().map(|key| of_call((key, call))).sum()
        }
        Command::Many(Many::Planned(planned)) => planned.calls().map(of_call).sum(),
        _ => calls(command).into_iter().map(of_call).sum(),
    }
}

fn requester(ctx: &Context<'_, '_, '_>) -> Requester {
    (ctx.conn, ctx.request.ticket.map(|it| it.number))
}

/// Whether the present request has run before, and has started a job.
pub(super) fn has_job(ctx: &Context<'_, '_, '_>) -> bool {
    ctx.node.waiting.documents.all.contains_key(&requester(ctx))
}

/// Executes a JSON command that is a unit of its own, or lets it wait.
#[inline(never)]
pub(super) fn execute(ctx: &mut Context<'_, '_, '_>, command: &Command<'_>) -> Flow {
    let (requester, before) = (requester(ctx), ctx.reply.len());
    let job = ctx.node.waiting.documents.all.get(&requester);
    match job.map(|it| it.result.is_some()) {
        _ if !ctx.can_stall() => ctx.interpret(command),
        None if briefly(|| ctx.interpret(command)) => {}
        None => {
            ctx.reply.discard_from(before);
            if working::ask(job_bytes(command)).is_ok() {
                start(ctx, command);
                return wait(ctx);
            }
            ctx.interpret(command);
        }
        Some(false) => return wait(ctx),
        Some(true) => finish(ctx, command),
    }
    Flow::Continue
}

fn wait(ctx: &mut Context<'_, '_, '_>) -> Flow {
    if let Some(progress) = &mut ctx.progress {
        progress.awaited = Some(Awaited::Tick);
    }
    Flow::Locked
}

/// The term of the shard that this node leads for the present unit; 0 without one.
fn term(ctx: &Context<'_, '_, '_>) -> u64 {
    ctx.scope
        .only
        .map_or(0, |shard| ctx.node.engine.keyspace.term(shard))
}

#[cold]
fn start(ctx: &mut Context<'_, '_, '_>, command: &Command<'_>) {
    let (calls, requester, is_write) = (calls(command), requester(ctx), command.is_write());
    let baseline = ctx.node.waiting.documents.baseline.upgrade();
    let baseline = baseline.unwrap_or_else(|| Arc::new(ctx.node.other_bytes()));
    ctx.node.waiting.documents.baseline = Arc::downgrade(&baseline);
    let distinct = calls.iter().take(if is_write { calls.len() } else { 1 });
    let mut detached = Detached {
        operation: calls[0].1.operation,
        args: distinct.map(|it| it.1.args.iter().collect()).collect(),
        parts: calls
            .iter()
            .map(|it| ctx.interpreter().0.detach(it.0))
            .collect(),
    };
    let is_committed = ctx.scope.view == View::Committed
        || !calls
            .iter()
            .any(|it| ctx.node.engine.keyspace.is_pending(ctx.db, it.0));
    // An invalidation would precede the reply. After a forwarded read, the client's node sends it again.
    let may_be_cached = requester.1.is_none() && ctx.client().tracking.is_some();
    let job = Job {
        token: Arc::default(),
        read_in_term: (is_committed && !is_write && !may_be_cached).then(|| term(ctx)),
        result: None,
        expires_at: Nanos::MAX,
    };
    let (token, format, bytes_max) = (
        Arc::downgrade(&job.token),
        ctx.reply.format(),
        ctx.reply.bytes_max(),
    );
    ctx.node.waiting.documents.all.insert(requester, job);
    let work = move || {
        let output = (token.strong_count() > 0).then(|| detached.run(format, bytes_max));
        (token, output.map(|it| (detached, it, baseline)))
    };
    ctx.net
        .defer_to_background(Background::Documents, work, move |cx, (token, result)| {
            let jobs = &mut cx.app.waiting.documents.all;
            let Some(job) = jobs
                .get_mut(&requester)
                .filter(|_| token.strong_count() > 0)
            else {
                return cx.net.defer_to_thread(move || drop(result), |_, ()| {});
            };
            (job.result, job.expires_at) = (result, cx.net.now() + UNCLAIMED_NANOS);
            match requester {
                (conn, None) => cx.net.post(conn, Message::Resume),
                (_, Some(_)) => cx.app.loans.is_due = true,
            }
        });
}

#[cold]
fn finish(ctx: &mut Context<'_, '_, '_>, command: &Command<'_>) {
    let requester = requester(ctx);
    let job = ctx.node.waiting.documents.all.remove(&requester);
    let job = job.expect("the request has a job");
    let (detached, output, baseline) = job.result.expect("the job has ended");
    let holds = job.read_in_term == Some(term(ctx)) || ctx.interpreter().0.is_unchanged(&detached);
    match &output {
        _ if !holds => ctx.interpret(command),
        Err(text) => ctx.reply.error(text),
        Ok(output) => {
            output.write(&mut ctx.reply);
            let mut interpreter = context::interpreter(ctx.node, ctx.db, ctx.scope);
            ctx.net
                .keep_alive_during(|| interpreter.apply_detached(&detached));
        }
    }
    ctx.net
        .defer_to_thread(move || drop((detached, output, baseline)), |_, ()| {});
}

/// Removes the job of a request that has ended without it, if there is one.
#[cold]
pub fn remove(node: &mut Node, net: &mut Net<'_, Node>, requester: Requester) {
    if let Some(result) = node
        .waiting
        .documents
        .all
        .remove(&requester)
        .and_then(|it| it.result)
    {
        net.defer_to_thread(move || drop(result), |_, ()| {});
    }
}

/// Drops the results of requests that have not run again, for example during `CLIENT PAUSE`.
pub(super) fn expire(node: &mut Node, net: &mut Net<'_, Node>) {
    let (jobs, now) = (&mut node.waiting.documents.all, net.now());
    for job in jobs.extract_if(.., |_, it| it.expires_at <= now) {
        net.defer_to_thread(move || drop(job), |_, ()| {});
    }
}
