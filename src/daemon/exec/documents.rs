//! JSON commands that take long. Another thread parses, searches and prints, while other clients continue.
//!
//! ```text
//!   a run with a small budget ─ exceeded ─▶ job on the versions of the keys ─▶ the request runs again
//! ```
//!
//! The request [waits](crate::node::waits) for its [task](super::tasks). So later ones of its client wait too, and its
//! second run passes every check again. A read of committed keys takes effect at its first run. Any other result counts
//! only if the keys are unchanged; otherwise the command runs on this thread, as it does in a transaction or a script.

use std::sync::Arc;

use super::tasks::{self, Work};
use crate::command::data::{Command, Many};
use crate::command::modules::{ModuleCall, json};
use crate::command::op::{Action, Op};
use crate::command::spec::CommandSpec;
use crate::engine::keyspace::View;
use crate::node::context::{self, Context, Flow};
use crate::node::documents::{Finished, Job};
use crate::node::tasks::Task;
use crate::node::waits::Reason;
use crate::node::{Node, Waiting};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::modules::Rejection;
use crate::store::modules::json::detached::{Detached, Output, Part};
use crate::store::modules::json::{as_trial, briefly};
use crate::store::working::{self, Refused};
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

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

/// The job that an earlier run of the present request has started.
fn job<'c>(ctx: &'c Context<'_, '_, '_>) -> Option<&'c Job> {
    let carried = ctx.node.waiting.requests.carried.get(&ctx.requester());
    carried?.document.as_ref()
}

/// Whether the present request has run before, and has started a job.
pub(super) fn has_job(ctx: &Context<'_, '_, '_>) -> bool {
    job(ctx).is_some()
}

/// Executes a JSON command that is a unit of its own, or lets it wait.
#[inline(never)]
pub(super) fn execute(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    command: &Command<'_>,
) -> Flow {
    let before = ctx.reply.len();
    match job(ctx).map(|it| it.result.is_some()) {
        _ if !ctx.can_stall() => ctx.interpret(command),
        None if briefly(|| ctx.interpret(command)) => {}
        None => {
            ctx.reply.discard_from(before);
            if working::is_available(job_bytes(command)) {
                start(ctx, command);
                return Flow::Waits(Reason::Task);
            }
            ctx.interpret(command);
        }
        Some(false) => return Flow::Waits(Reason::Task),
        Some(true) => finish(ctx, spec, args, command),
    }
    Flow::Continue
}

/// A command with the format and the limit of its reply.
struct DocumentWork {
    command: Detached,
    format: ReplyFormat,
    bytes_max: usize,
    baseline: Arc<usize>,
    refused: Option<Refused>,
}

impl Work for DocumentWork {
    type Output = Result<Output, Rejection>;

    fn run(&mut self, is_trial: bool) -> Option<Self::Output> {
        let mut run = || self.command.run(self.format, self.bytes_max);
        let output = if is_trial { as_trial(run) } else { Some(run()) };
        self.refused = Refused::take();
        output
    }
}

/// The term of the shard that this node leads for the present unit; 0 without one.
fn term(ctx: &Context<'_, '_, '_>) -> u64 {
    ctx.scope
        .only
        .map_or(0, |shard| ctx.node.engine.keyspace.term(shard))
}

#[cold]
fn start(ctx: &mut Context<'_, '_, '_>, command: &Command<'_>) {
    let (calls, requester, is_write) = (calls(command), ctx.requester(), command.is_write());
    let baseline = ctx.node.waiting.baseline.upgrade();
    let baseline = baseline.unwrap_or_else(|| Arc::new(ctx.node.other_bytes()));
    ctx.node.waiting.baseline = Arc::downgrade(&baseline);
    let distinct = calls.iter().take(if is_write { calls.len() } else { 1 });
    let detached = Detached {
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
    let may_be_cached = requester.number.is_none() && ctx.client().tracking.is_some();
    let job = Job {
        task: Task::new(ctx.net.clock(), None),
        read_in_term: (is_committed && !is_write && !may_be_cached).then(|| term(ctx)),
        result: None,
        expires_at: Nanos::MAX,
    };
    let (stop, own) = (job.task.stop.clone(), job.task.stop.clone());
    let work = DocumentWork {
        command: detached,
        format: ctx.reply.format(),
        bytes_max: ctx.reply.bytes_max(),
        baseline,
        refused: None,
    };
    let carried = ctx.node.waiting.requests.carried.entry(requester);
    carried.or_default().document = Some(job);
    tasks::compute(ctx.node, ctx.net, stop, work, move |cx, work, output| {
        let result = Finished {
            command: work.command,
            output,
            refused: work.refused,
            baseline: work.baseline,
        };
        // A later request of the same session may have a job by now.
        if own.is_set() {
            return cx.net.defer_to_thread(move || drop(result), |_, ()| {});
        }
        let waits = &mut cx.app.waiting.requests;
        let carried = waits.carried.get_mut(&requester);
        let job = carried.and_then(|it| it.document.as_mut());
        let job = job.expect("dropping a job stops its task");
        job.result = Some(result);
        job.expires_at = cx.net.now() + UNCLAIMED_NANOS;
        waits.wake(&mut cx.net, requester, Reason::Task);
    });
}

#[cold]
fn finish(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    command: &Command<'_>,
) {
    let requester = ctx.requester();
    let carried = ctx.node.waiting.requests.carried.get_mut(&requester);
    let job = carried.and_then(|it| it.document.take());
    let job = job.expect("the request has a job");
    tasks::account(ctx, spec, args, job.task.since);
    let result = job.result.expect("the job has ended");
    let detached = &result.command;
    let holds = job.read_in_term == Some(term(ctx)) || ctx.interpreter().0.is_unchanged(detached);
    match &result.output {
        _ if !holds => ctx.interpret(command),
        Err(text) => {
            result.refused.into_iter().for_each(Refused::record);
            ctx.reply.error(text);
        }
        Ok(output) => {
            output.write(&mut ctx.reply);
            let mut interpreter = context::interpreter(ctx.node, ctx.db, ctx.scope);
            ctx.net
                .keep_alive_during(|| interpreter.apply_detached(detached));
        }
    }
    ctx.net.defer_to_thread(move || drop(result), |_, ()| {});
}

/// Drops the results of requests that have not run again, for example during `CLIENT PAUSE`.
pub(crate) fn expire(waiting: &mut Waiting, net: &mut Net<'_, Node>) {
    for carried in waiting.requests.carried.values_mut() {
        if let Some(job) = carried.document.take_if(|it| it.expires_at <= net.now()) {
            net.defer_to_thread(move || drop(job), |_, ()| {});
        }
    }
}
