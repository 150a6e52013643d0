//! The one function that executes a command: of a client, of another node, of a transaction or of a script.

use std::borrow::Cow;

use crate::command::data::{ArgumentError, Command, Many, Parsed};
use crate::command::id::CommandId;
use crate::command::parse;
use crate::command::spec::{CommandSpec, Group, flag};
use crate::node::context::{Context, Flow};
use crate::script::library::ALLOW_OOM;
use crate::wire::request::Args;

use super::account::{self, Shown};
use super::admit::{self, Needs, Space};
use super::call::{self, Call};
use super::sizes::{FEW_ARGUMENTS, Limits, SHORT_BYTES};
use super::{blocking, documents, later, migrate, script};
use crate::features::loans::remote;
use crate::features::tiering::{units, values};

/// Runs a command that is neither on keys nor a script: the server layer passes its handlers.
pub type Handle = fn(&mut Context<'_, '_, '_>, &'static CommandSpec, Args<'_>) -> Flow;

/// The error of commands about the cluster on a standalone node.
pub const NO_CLUSTER: &str = "ERR This instance has cluster support disabled";

/// A parsed command.
pub enum Step<'a> {
    /// A command on keys.
    Data(Parsed<'a>),
    /// A script or function.
    Script(Result<Call<'a>, String>),
    /// Any other command.
    Server,
}

impl<'a> Step<'a> {
    /// Parses a command for the present database and time.
    #[inline]
    pub fn parse(
        ctx: &mut Context<'_, '_, '_>,
        spec: &'static CommandSpec,
        args: Args<'a>,
    ) -> Step<'a> {
        match parse::data(spec, args, ctx.node.engine.time(), ctx.db) {
            Some(_) if spec.group == Group::Cluster && !ctx.node.is_clustered() => {
                Step::Data(Err(ArgumentError::new(NO_CLUSTER)))
            }
            Some(parsed) => Step::Data(parsed),
            None if spec.is_script() => Step::Script(call::parse(ctx, spec, args)),
            None => Step::Server,
        }
    }

    /// As [`parse`](Self::parse). Each run of a script across shards gives its entries of streams the same ids.
    #[inline]
    fn parse_in_script(
        ctx: &mut Context<'_, '_, '_>,
        spec: &'static CommandSpec,
        args: Args<'a>,
    ) -> Step<'a> {
        if spec.id == CommandId::Xadd
            && let Some(time) = ctx.node.engine.pinned_time()
            && let Some(parsed) = parse::data(spec, args, time, ctx.db)
        {
            return Step::Data(parsed);
        }
        Step::parse(ctx, spec, args)
    }

    /// What it needs in order to begin.
    #[inline(always)]
    pub fn needs(&self, spec: &CommandSpec, args: Args<'_>) -> Needs {
        let latest = Needs::LATEST;
        match self {
            Step::Data(Ok(command)) if command.is_write() => Needs {
                may_write: true,
                space: Some(Space::of(spec)),
                ..latest
            },
            Step::Data(Ok(Command::One(_)) | Err(_)) => Needs::default(),
            Step::Data(Ok(command)) => Needs {
                sees_latest: command.runs_on_leader() || spec.is_search(),
                reads_other_keys: spec.reads_other_keys(args),
                ..Needs::default()
            },
            Step::Script(Ok(call)) if !call.is_readonly => Needs {
                may_write: true,
                has_script: true,
                denies_oom: call.flags.is_some_and(|flags| flags & ALLOW_OOM == 0),
                ..latest
            },
            // A script that the transaction loads before may write.
            Step::Script(Err(_)) if !call::only_reads(spec) => Needs {
                may_write: true,
                has_script: true,
                ..latest
            },
            Step::Script(_) | Step::Server => latest,
        }
    }
}

/// Executes a command of the present unit, and replies.
#[inline]
pub fn execute(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    step: &Step<'_>,
    handle: Handle,
) -> Flow {
    match step {
        Step::Script(Ok(call)) => {
            let inner = |ctx: &mut Context<'_, '_, '_>, spec, args: Args<'_>| {
                let step = Step::parse_in_script(ctx, spec, args);
                execute_part(ctx, spec, args, &step, handle)
            };
            let build = || call.shown();
            let shown = call.sent.map_or(Shown::Built(&build), Shown::Args);
            account::call(ctx, call.spec, shown, |ctx| script::run(ctx, call, &inner))
        }
        _ if (args.len() > FEW_ARGUMENTS || ctx.request.bytes > SHORT_BYTES)
            && let Some(text) = Limits::of(ctx.node).arguments_error(spec, step, args) =>
        {
            account::call(ctx, spec, Shown::Args(args), |ctx| ctx.error(text))
        }
        Step::Data(Ok(command))
            if ctx.node.engine.has_value_files()
                && let Some(flow) = values::require(ctx, spec, args, command) =>
        {
            flow
        }
        _ => account::call(ctx, spec, Shown::Args(args), |ctx| match step {
            Step::Data(Ok(command)) => execute_data(ctx, spec, args, command),
            Step::Data(Err(error)) => reject_arguments(ctx, spec, args, error),
            Step::Script(call) => ctx.error(call.as_ref().err().map_or("", String::as_str)),
            Step::Server if spec.id == CommandId::Select && ctx.in_transaction => select(ctx, args),
            Step::Server => handle(ctx, spec, args),
        }),
    }
}

/// Whether a command may change what the undo of its unit leaves, such as the settings or the cache of scripts.
#[inline]
fn has_lasting_effect(spec: &CommandSpec, step: &Step<'_>) -> bool {
    use CommandId::{Echo, Info, Ping, Publish, Select, Spublish, Time, Unwatch};
    matches!(step, Step::Server)
        && ![Echo, Info, Ping, Publish, Select, Spublish, Time, Unwatch].contains(&spec.id)
}

/// Executes a command of a transaction or a script. If the unit has exceeded a hard limit, it sets [`Context::abort`].
pub fn execute_part(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    step: &Step<'_>,
    handle: Handle,
) -> Flow {
    ctx.reply.take_lack_of_memory();
    if has_lasting_effect(spec, step) {
        if units::end_trial(ctx) {
            return Flow::Continue;
        }
        ctx.run.has_lasting_effect = true;
    }
    let flow = execute(ctx, spec, args, step, handle);
    if matches!(step, Step::Data(_)) && ctx.abort.is_none() {
        ctx.abort = admit::part_error(ctx).map(Cow::Borrowed);
    }
    if ctx.abort.is_some() {
        return flow;
    }
    if spec.is(flag::WRITE) {
        ctx.abort = admit::limit_error(ctx, Space::of(spec)).map(Cow::Borrowed);
    } else if matches!(spec.id, CommandId::Publish | CommandId::Spublish) {
        ctx.abort = admit::message_error(&ctx.node.listeners, &ctx.node.memory).map(Cow::Borrowed);
    }
    flow
}

#[inline]
fn execute_data(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    command: &Command<'_>,
) -> Flow {
    let is_borrowing = ctx.node.engine.keyspace.borrowed().is_some();
    if spec.group == Group::Module {
        if let Command::Many(Many::Search(kind, _)) = *command {
            return crate::features::search::execute(ctx, spec, kind, args);
        }
        if documents::is_json(command) && !ctx.in_transaction && !is_borrowing {
            return documents::execute(ctx, spec, args, command);
        }
    }
    if let Command::Many(many) = command
        && !ctx.in_transaction
        && let Some(flow) =
            blocking::wait(ctx, spec, args, many).or_else(|| later::start(ctx, spec, args, many))
    {
        return flow;
    }
    if let Command::Many(Many::Migrate(keys)) = command
        && !ctx.in_transaction
    {
        return migrate::start(ctx, spec, keys);
    }
    if let Command::Many(Many::Restore { key, payload, .. }) = command
        && ctx.node.waiting.migrating.contains(ctx.db, key, payload)
    {
        return ctx.error(migrate::OWN_TARGET);
    }
    if is_borrowing && remote::forward(ctx, spec, args, command) {
        return Flow::Continue;
    }
    if let Some(text) = Limits::of(ctx.node).error(ctx.db, command) {
        return ctx.error(text);
    }
    ctx.interpret(command);
    Flow::Continue
}

/// Replies with the error of a command's arguments.
fn reject_arguments(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    error: &ArgumentError,
) -> Flow {
    let key = args.at(spec.keys.first.unsigned_abs().into());
    let (mut interpreter, reply) = ctx.interpreter();
    match error.without_key {
        Some(answer) if !interpreter.exists(key) => {
            use CommandId::{Delex, Getex, Xack};
            if spec.is(flag::READONLY) || matches!(spec.id, Delex | Getex | Xack) {
                interpreter.count_miss(key);
            }
            answer.reply(reply);
        }
        _ => reply.error_bytes(&error.text),
    }
    Flow::Continue
}

/// SELECT for the rest of a transaction or script.
fn select(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match parse::selected(args) {
        Ok(db) => {
            ctx.db = db;
            ctx.reply.ok();
        }
        Err(error) => ctx.reply.error_bytes(&error.text),
    }
    Flow::Continue
}
