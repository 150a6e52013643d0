//! Requests that take long: other clients continue meanwhile.
//!
//! | request | runs | reply |
//! |---|---|---|
//! | `KEYS` over many keys | in slices, one in each turn | [`finish`] |
//! | a query of an index | in [`Pool::Queries`] | [`finish`] |
//! | `LCS` of long values | in [`Pool::Values`] | [`finish`] |
//! | a long JSON command | in [`Pool::Values`] | it [waits](crate::node::waits), and its next run replies |
//!
//! ```text
//!   begin ─▶ a regular thread is free ─▶ work ─────────────────────────────▶ account ─▶ reply
//!        └─▶ otherwise a trial: little time and memory ─┬─ suffices ─────────▲
//!                                                       └─ long: begins again on a regular thread
//! ```
//!
//! Invariants:
//! - Short work never waits for the end of long work.
//! - No later request of its connection changes what a task reads. It holds references to its values, or else
//!   [runs alone](crate::command::spec::CommandSpec::reads_later).
//! - A task is accounted for once, with its waits, unless it is cancelled. A closed connection cancels its tasks.

use crate::command::spec::CommandSpec;
use crate::command::table;
use crate::node::clients::answer;
use crate::node::clients::ticket::{Requester, Ticket};
use crate::node::context::Context;
use crate::node::stats::recording;
use crate::node::stats::slowlog::LogType;
use crate::node::tasks::{Pool, Queued, StopFlag, Task};
use crate::node::{Node, Waiting};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::request::{Args, OwnedArgs};

/// Makes the present request a task. Returns the place of its reply, and the flag that cancels its work.
pub fn begin(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    shard: u16,
) -> (Ticket, StopFlag) {
    let ticket = ctx.reserve_reply(spec.id, shard);
    let task = Task::new(ctx.net.clock(), Some(OwnedArgs::copy(args)));
    let stop = task.stop.clone();
    let unanswered = &mut ctx.node.waiting.tasks.unanswered;
    unanswered.insert(Requester::of_ticket(&ticket), task);
    (ticket, stop)
}

/// Ends a task with its encoded reply, unless it was cancelled.
pub fn finish(cx: &mut Cx<'_, Node>, ticket: &Ticket, reply: Vec<u8>) {
    let unanswered = &mut cx.app.waiting.tasks.unanswered;
    let Some(task) = unanswered.remove(&Requester::of_ticket(ticket)) else {
        return cx.net.free(reply);
    };
    if let Some(args) = &task.args {
        let mut unused = Vec::new();
        let mut ctx = Context::resumed(cx.app, &mut cx.net, &mut unused, *ticket);
        account(
            &mut ctx,
            table::spec(ticket.command),
            args.args(),
            task.since,
        );
    }
    answer::deliver_long(cx, ticket, reply);
}

/// Adds the time of a task to the statistics and the slow log.
pub fn account(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>, since: Nanos) {
    let nanos = ctx.net.clock().saturating_sub(since);
    ctx.node.metrics.stats.add_run((spec.id, false), 0, nanos);
    let (took_us, threshold) = (nanos / 1_000, ctx.node.config.options.slowlog_threshold_us);
    if threshold.is_some_and(|it| took_us >= it) {
        recording::slow_command(ctx, LogType::Slow, spec, args, took_us);
        ctx.request.is_in_slow_log = true;
    }
}

/// Runs `work` on a thread of a pool, which must [have one](crate::node::tasks::Tasks::has_thread).
pub fn spawn<T: Send + 'static>(
    waiting: &mut Waiting,
    net: &mut Net<'_, Node>,
    pool: Pool,
    work: impl FnOnce() -> T + Send + 'static,
    then: impl FnOnce(&mut Cx<'_, Node>, T) + 'static,
) {
    let tasks = &mut waiting.tasks;
    assert!(tasks.has_thread(pool, false), "work waits for its thread");
    let trials = usize::from(tasks.is_next_trial(pool));
    let busy = &mut tasks.busy[pool as usize];
    busy.trials += trials;
    busy.regular += 1 - trials;
    net.defer_to_background(pool.background(), work, move |cx, result| {
        let busy = &mut cx.app.waiting.tasks.busy[pool as usize];
        busy.trials -= trials;
        busy.regular -= 1 - trials;
        then(cx, result);
        start_queued(cx.app, &mut cx.net);
    });
}

/// Work on long values. It reads nothing but what it owns, so it can begin again.
pub trait Work: Send + 'static {
    /// Its result.
    type Output: Send + 'static;

    /// Computes the result. A trial returns `None` if it would need more than about 20 ms.
    fn run(&mut self, is_trial: bool) -> Option<Self::Output>;
}

/// Runs work in [`Pool::Values`], and passes it with its result to `then`, unless `stop` is set before it begins.
pub fn compute<W: Work>(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    stop: StopFlag,
    work: W,
    then: impl FnOnce(&mut Cx<'_, Node>, W, W::Output) + 'static,
) {
    let queued = queued(stop, work, Box::new(then));
    node.waiting.tasks.queue.push_back(queued);
    start_queued(node, net);
}

type Then<W> = Box<dyn FnOnce(&mut Cx<'_, Node>, W, <W as Work>::Output)>;

fn queued<W: Work>(stop: StopFlag, mut work: W, then: Then<W>) -> Queued<Node> {
    let own = stop.clone();
    let start = move |node: &mut Node, net: &mut Net<'_, Node>| {
        if own.is_set() {
            return net.defer_to_thread(move || drop(work), |_, ()| {});
        }
        let is_trial = node.waiting.tasks.is_next_trial(Pool::Values);
        let run = move || (work.run(is_trial), work);
        spawn(
            &mut node.waiting,
            net,
            Pool::Values,
            run,
            move |cx, ran| match ran {
                (Some(output), work) => then(cx, work, output),
                (None, work) => {
                    assert!(is_trial, "only a trial is cut short");
                    let mut again = queued(own, work, then);
                    again.is_long = true;
                    cx.app.waiting.tasks.queue.push_back(again);
                }
            },
        );
    };
    Queued {
        stop,
        is_long: false,
        start: Box::new(start),
    }
}

/// Starts the queued work that has a thread, and drops that of cancelled tasks.
fn start_queued(node: &mut Node, net: &mut Net<'_, Node>) {
    loop {
        let tasks = &mut node.waiting.tasks;
        let mut queue = tasks.queue.iter();
        let next =
            queue.position(|it| it.stop.is_set() || tasks.has_thread(Pool::Values, it.is_long));
        match next.and_then(|at| tasks.queue.remove(at)) {
            Some(queued) => (queued.start)(node, net),
            None => return,
        }
    }
}
