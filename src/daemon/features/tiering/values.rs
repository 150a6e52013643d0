//! Commands on [cold values](crate::store::cold) wait while another thread reads these, having done nothing.
//!
//! ```text
//!   a command, or the declared keys of a unit ─▶ values are missing ─▶ waits ─▶ runs, with its values pinned
//!   a later command of a transaction or script ─▶ values are missing ─▶ trial ─▶ undone ─▶ waits ─▶ runs again
//!   a unit that cannot wait ─▶ the reactor reads them
//! ```
//!
//! Each command is checked before it runs. So a value that cannot be read is an error of its unit, which changes
//! nothing. A unit without cold values sees no difference.

use super::needs::{self, Parsed};
use super::{spills, units};
use crate::command::data::Command;
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, Keys, flag};
use crate::command::{parse, resolve};
use crate::engine::keyspace::View;
use crate::exec::account;
use crate::features::tiering::Tiering;
use crate::machine::allocator;
use crate::node::clients::message::Message;
use crate::node::clients::ticket::Requester;
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::Attempt;
use crate::node::waits::{Reason, Waits};
use crate::node::{Engine, Node, Waiting};
use crate::order::outcome::Outcome;
use crate::reactor::net::Net;
use crate::store::cold::cache::Presence;
use crate::store::cold::needs::Need;
use crate::store::cold::prefetch::{ColdValue, READ_COPIES, unreadable_error};
use crate::store::cold::survey::Survey;
use crate::store::working;
use crate::wire::request::{Args, Limits, Parser, Progress};

/// How often a request waits for values. Other clients may replace them meanwhile, and a script that finds one key in
/// each run would otherwise run once for each of them.
const REQUESTS_MAX: u32 = 16;
/// Later requests of a pipeline whose values are read together with those of the first, and their bytes.
const AHEAD_REQUESTS_MAX: usize = 256;
const AHEAD_BYTES_MAX: usize = 256 << 10;

/// Precedes a command. Returns its flow if it waits for values or cannot read them: it is then not executed.
#[inline(never)]
pub(crate) fn require<'a>(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'a>,
    command: &Command<'a>,
) -> Option<Flow> {
    let parsed = Parsed {
        spec,
        args,
        command,
    };
    let db = ctx.db;
    let view = ctx.scope.view;
    let at_ms = ctx.node.engine.at_ms();
    let mut survey = Survey::new(ctx.node.engine.keyspace.streams);
    // A client of BLMOVE is served directly after the command that adds its element, and cannot wait then.
    let may_wake = !ctx.node.waiting.blocked.queues.is_empty()
        && spec.is(flag::DENYOOM)
        && ctx.node.engine.keyspace.borrowed().is_none();
    needs::for_each(ctx.node, parsed, &mut |node, key, need| {
        (node.engine.keyspace).survey((db, key), need, view, at_ms, &mut survey);
        if may_wake {
            for to in
                needs::destinations(&node.engine, &node.waiting, &(db, key.into()), args.len())
            {
                (node.engine.keyspace).survey((db, &to), Need::Value, view, at_ms, &mut survey);
            }
        }
    });
    if survey.is_empty() {
        return None;
    }
    obtain(ctx, parsed, survey)
}

/// Brings the values of a survey into their caches. Returns as [`require`].
fn obtain(ctx: &mut Context<'_, '_, '_>, parsed: Parsed<'_, '_>, survey: Survey) -> Option<Flow> {
    // A write loads its values, also one that only removes elements.
    if parsed.command.is_write() && may_wait(ctx) && spills::is_behind(ctx.node) {
        return Some(Flow::Waits(Reason::Memory(ctx.scope.only.unwrap_or(0))));
    }
    // No turn ends between the commands of a unit, and each may load a value.
    if ctx.in_transaction {
        spills::fit_caches(ctx.node);
    }
    // A write copies what it shares with the cache.
    let copied = survey
        .values
        .iter()
        .filter(|it| parsed.command.is_write() && it.presence() != Presence::Absent);
    let bytes = missing_bytes(&survey.values)
        + copied.map(ColdValue::bytes).sum::<usize>()
        + survey.further_bytes;
    // Even short values are refused in the end: a unit may load any number of them.
    if ctx.node.memory.account.is_critical(bytes) && bytes > 0 || !working::is_available(bytes) {
        return Some(lack_memory(ctx, parsed.spec, working::refuse(bytes)));
    }
    let has = |presence| survey.values.iter().any(|it| it.presence() == presence);
    let is_missing = has(Presence::Absent) || has(Presence::Requested);
    let flow = if has(Presence::Failed) {
        // The error names the key, which only a read on this thread finds.
        read_blocking(ctx, parsed)
    } else if is_missing && may_wait(ctx) {
        Some(wait(ctx, survey.values))
    } else if is_missing && may_undo(ctx) {
        Some(units::skip(ctx, parsed, survey.values))
    } else if is_missing || survey.is_partial {
        read_blocking(ctx, parsed)
    } else {
        None
    };
    request_ahead(&mut ctx.node.engine, &survey.ahead);
    flow
}

/// Reads the values of a command while the reactor waits. Returns its flow if it fails.
fn read_blocking(ctx: &mut Context<'_, '_, '_>, parsed: Parsed<'_, '_>) -> Option<Flow> {
    if units::end_trial(ctx) {
        return Some(Flow::Continue);
    }
    let db = ctx.db;
    let view = ctx.scope.view;
    let node = &mut *ctx.node;
    let at_ms = node.engine.at_ms();
    let mut survey = Survey::blocking(node.engine.keyspace.streams);
    let mut unreadable = None;
    ctx.net.without_keepalives(&mut || {
        needs::for_each(node, parsed, &mut |node, key, need| {
            (node.engine.keyspace).survey((db, key), need, view, at_ms, &mut survey);
            unreadable = unreadable.or(survey.unreadable.as_ref().and(Some(key)));
        });
    });
    let room = working::ask(survey.further_bytes);
    node.tiering.pinned = survey.into_pinned();
    match unreadable {
        Some(key) => Some(fail(ctx, parsed.spec, unreadable_error(key))),
        None => room.err().map(|text| lack_memory(ctx, parsed.spec, text)),
    }
}

/// Begins to read values that later commands may need. Returns false if enough are being read.
pub(crate) fn request_ahead(engine: &mut Engine, values: &[ColdValue]) -> bool {
    values.iter().all(|value| {
        // They stay in the cache only until it has been filled once.
        let has_room = engine.may_prefetch(2 * value.bytes());
        if has_room {
            engine.cold_reads.request(value);
        }
        has_room
    })
}

fn lack_memory(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, text: &str) -> Flow {
    ctx.reply.set_lack_of_memory();
    fail(ctx, spec, text.to_owned())
}

/// Rejects a command. Its transaction or script is undone.
fn fail(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, text: String) -> Flow {
    account::reject(ctx, Some(spec), (Outcome::Failed, text.as_bytes()));
    if ctx.in_transaction {
        ctx.abort = Some(text.into());
    }
    Flow::Continue
}

/// The memory that it takes to read those of the values that are absent from their caches.
pub(super) fn missing_bytes(values: &[ColdValue]) -> usize {
    let missing = values.iter().filter(|it| it.presence() == Presence::Absent);
    let sizes = missing.map(|it| allocator::rounded(it.bytes()));
    sizes.clone().sum::<usize>() + READ_COPIES * sizes.max().unwrap_or(0)
}

/// Whether the present request may wait before its first command. One on a shared connection is declined instead, and
/// finds its values when the balancer sends it again. One with a loan keeps that: other keys wait for no disk then.
pub(super) fn may_wait(ctx: &Context<'_, '_, '_>) -> bool {
    let carried = ctx.node.waiting.requests.carried.get(&ctx.requester());
    let earlier = carried.and_then(|it| it.cold.as_ref());
    let has_loan = ctx.request.attempt == Attempt::Wait
        && (ctx.progress.as_ref()).is_some_and(|it| it.referral.is_none());
    !ctx.in_transaction
        && (ctx.can_stall() || has_loan || ctx.shared_client.is_some())
        && ctx.node.engine.keyspace.borrowed().is_none()
        && earlier.is_none_or(|it| it.requests < REQUESTS_MAX)
}

/// Whether the present transaction or script can be undone, and wait.
fn may_undo(ctx: &Context<'_, '_, '_>) -> bool {
    ctx.in_transaction
        && ctx.run.awaitable_bytes > 0
        && !ctx.run.has_lasting_effect
        && ctx.node.engine.keyspace.borrowed().is_none()
}

/// Lets the present request wait for values. If many bytes are being read already, it waits for those first.
pub(super) fn wait(ctx: &mut Context<'_, '_, '_>, values: Vec<ColdValue>) -> Flow {
    let requester = ctx.requester();
    let bytes = missing_bytes(&values);
    let engine = &mut ctx.node.engine;
    let carried = ctx
        .node
        .waiting
        .requests
        .carried
        .entry(requester)
        .or_default();
    let state = carried.cold.get_or_insert_default();
    let may_request = bytes == 0 || engine.may_request();
    if may_request {
        state.requests += 1;
        for value in values {
            engine.cold_reads.pin(value, &mut state.pinned);
        }
    }
    ctx.node.tiering.has_requested = may_request && bytes > 0;
    Flow::Waits(Reason::Disk)
}

/// Whether a request that waits for values may get further now.
pub fn is_due(waits: &mut Waits, requester: Requester) -> bool {
    let carried = waits.carried.get_mut(&requester);
    let state = carried.and_then(|it| it.cold.as_mut());
    state.is_none_or(|it| it.pinned.is_complete())
}

/// After reads have ended: wakes the requests that have their values, or can request them now.
pub(crate) fn wake(waiting: &mut Waiting, tiering: &mut Tiering, net: &mut Net<'_, Node>) {
    tiering.are_forwarded_due = true;
    let queues = &mut waiting.requests.queues;
    let mut queue = queues.remove(&Reason::Disk).unwrap_or_default();
    queue.sessions.retain(|&conn| {
        let is_due = is_due(&mut waiting.requests, Requester::of_session(conn));
        if is_due {
            net.post(conn, Message::Resume);
        }
        !is_due
    });
    if !queue.sessions.is_empty() {
        waiting.requests.queues.insert(Reason::Disk, queue);
    }
}

/// Begins to read the values of a command that waits behind another one. Returns false if enough are being read.
/// Whether the command is valid or allowed is decided when it runs.
pub fn prefetch(node: &mut Node, db: u8, mut args: Args<'_>) -> bool {
    let is_numbered = |it: &CommandSpec| it.id == CommandId::ReplOnce && it.takes(args.len());
    if resolve::command(args).is_some_and(is_numbered) {
        // A balancer sends each write after `REPL ONCE attempt number`.
        args = args.skip(4);
    }
    let spec = resolve::command(args).filter(|it| it.keys != Keys::NONE && it.takes(args.len()));
    let parsed = spec.and_then(|it| Some((it, parse::data(it, args, node.engine.time(), db)?)));
    let Some((spec, Ok(command))) = parsed else {
        return true;
    };
    let at_ms = node.engine.at_ms();
    let mut survey = Survey::new(node.engine.keyspace.streams);
    let command = &command;
    needs::for_each(
        node,
        Parsed {
            spec,
            args,
            command,
        },
        &mut |node, key, need| {
            let keyspace = &mut node.engine.keyspace;
            if keyspace.is_leader(keyspace.shard_of(key)) {
                keyspace.survey((db, key), need, View::Latest, at_ms, &mut survey);
            }
        },
    );
    request_ahead(&mut node.engine, &survey.values)
}

/// Follows a request of a session that waits: prefetches for the requests in the `input` after it.
#[cold]
pub fn prefetch_pipeline(ctx: &mut Context<'_, '_, '_>, input: &[u8], is_lenient: bool) {
    let (db, node) = (ctx.client().modes.db, &mut *ctx.node);
    if !std::mem::take(&mut node.tiering.has_requested) {
        return;
    }
    let limits = Limits::trusted(node.config.options.argument_bytes_max);
    let (mut parser, mut rest) = (
        Parser::default(),
        &input[..input.len().min(AHEAD_BYTES_MAX)],
    );
    for _ in 0..AHEAD_REQUESTS_MAX {
        match parser.next(rest, &limits, is_lenient) {
            Ok(Progress::Request { consumed }) if prefetch(node, db, parser.args(rest)) => {
                rest = &rest[consumed..];
            }
            _ => break,
        }
    }
}
