//! Scripts: Lua on the thread of the leader, whose commands are executed at once.
//!
//! The log has the changes of a script in one entry, and not its text. Its own error keeps its earlier writes, as in
//! Redis. A limit that Redis does not have undoes them, also within `pcall`: the script cannot expect it. After its
//! first write, neither `maxmemory` nor a full disk rejects a command.

use std::borrow::Cow;

use super::missing::{Missing, RunState};
use crate::access::selector::Denial;
use crate::catalog::standby::SOURCE_FENCED;
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::command::{parse, resolve, sort, table};
use crate::engine::interpreter::Scope;
use crate::features::loans::access;
use crate::features::loans::state::Lack;
use crate::features::search::unready;
use crate::features::tiering::units;
use crate::node::Node;
use crate::node::auth::permit::Permit;
use crate::node::auth::users::Denied;
use crate::node::context::{Context, Flow};
use crate::node::long_script::{KILLED, ScriptTimer};
use crate::node::stats::tally::Tally;
use crate::order::outcome::Outcome;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::script::Program;
use crate::script::budget::MEMORY_BYTES_MAX;
use crate::script::commands::{Commands, Stop};
use crate::wire::reply::{self, NO_MEMORY_LEFT, Reply};
use crate::wire::request::Args;

use super::admit::{self, Space};
use super::call::Call;
use super::reads::Reads;
use super::{account, hold};

/// For so many checks of its time, a script that has lacked a key goes on to collect further names: a few milliseconds.
const TRIAL_CHECKS_MIN: u32 = 500;
/// It gets so many more for each check before that, so that the runs of a long loop take a linear time together.
const TRIAL_GROWTH: u32 = 3;
const EARLIER_CHECKS_MAX: u32 = 10_000;
/// The error of a command with another number of arguments.
const WRONG_ARITY: &str = "ERR Wrong number of args calling Redis command from script";
/// The error of a script that exceeds the memory of Lua.
const OUT_OF_MEMORY: &str = "OOM the script needs more than 256 MiB of memory: nothing was changed";
/// The error of a script that names a key of another shard.
const FOREIGN_KEY: &str =
    "ERR Script attempted to access a non local key in a cluster node: nothing was changed";
/// The error of a command that scripts may not run.
pub const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

/// Executes a command of a script.
pub type Execute<'e> = &'e dyn Fn(&mut Context<'_, '_, '_>, &'static CommandSpec, Args<'_>) -> Flow;

/// Runs a script, and replies with its result. If it was stopped, this sets [`Context::abort`].
pub fn run(ctx: &mut Context<'_, '_, '_>, call: &Call<'_>, execute: Execute<'_>) -> Flow {
    // A transaction that has begun to write is completed.
    let has_written = hold::has_written(ctx);
    // A library keeps its variables, which no undo restores.
    if matches!(call.program, Program::Function(_)) {
        if units::end_trial(ctx) {
            return Flow::Continue;
        }
        ctx.run.awaitable_bytes = 0;
    }
    // Its commands need the whole node.
    let (scripts, errors) = (std::mem::take(&mut ctx.node.scripts), ctx.reply.errors());
    let before = ctx.reply.len();
    if let Some(mut transcript) = ctx.node.engine.keyspace.transcript() {
        transcript.on_script(|seed| call.rehearsal(&scripts, seed));
    }
    let mut running = Running {
        node: ctx.node,
        net: ctx.net,
        conn: ctx.conn,
        tally: Tally::First {
            is_own: ctx.request.tally == Tally::default(),
        },
        follows_write: ctx.request.follows_write,
        scope: ctx.scope,
        logged: ctx.logged,
        lack: ctx.request.lack,
        pushed: &mut ctx.pushed,
        run: &mut ctx.run,
        call,
        execute,
        db: ctx.db,
        has_written,
        reads: call.is_cached.then(Reads::default),
        has_failed: false,
        earlier_checks: 0,
        trial_checks: 0,
        timer: ScriptTimer::new(&scripts, &call.program),
        abort: None,
    };
    let result = scripts.run(
        &call.program,
        [call.keys, call.arguments],
        &mut running,
        &mut ctx.reply,
    );
    let reads = running.reads.take();
    let abort = running.abort.take();
    let may_have_written = running.has_written;
    let stopped = running.timer.finish(running.node);
    ctx.is_error_counted = running.has_failed && ctx.reply.errors() != errors;
    ctx.node.scripts = scripts;
    if let Some(mut transcript) = ctx.node.engine.keyspace.transcript() {
        transcript.on_script_end();
    }
    let has_effect = may_have_written || !ctx.node.listeners.notices.is_empty();
    if !has_effect
        && ctx.reply.errors() != errors
        && reply::is_error(ctx.reply.written_from(before))
    {
        ctx.set_outcome(Outcome::Failed);
    }
    if result == Err(Stop::OutOfMemory) {
        ctx.abort = Some(OUT_OF_MEMORY.into());
    } else if result == Err(Stop::NoMemoryLeft) {
        ctx.abort = Some(NO_MEMORY_LEFT.into());
    } else if result.is_err() {
        ctx.abort = Some(abort.unwrap_or(stopped.into()));
    } else if let Some(reads) = reads
        && !ctx.run.is_in_vain(&ctx.node.engine.keyspace)
    {
        reads.report(ctx);
    }
    // A trial would run again, so the kill has to replace what it has lacked.
    if stopped == KILLED && units::is_trial(ctx) {
        ctx.run.missing = None;
        ctx.abort = Some(KILLED.into());
    }
    Flow::Continue
}

/// A script that is running.
struct Running<'r, 'n> {
    node: &'r mut Node,
    net: &'r mut Net<'n, Node>,
    conn: ConnId,
    tally: Tally,
    follows_write: bool,
    scope: Scope,
    logged: u64,
    lack: Lack,
    pushed: &'r mut Vec<u8>,
    run: &'r mut RunState,
    call: &'r Call<'r>,
    execute: Execute<'r>,
    db: u8,
    /// Whether it has run a command that may write.
    has_written: bool,
    /// What it has read, if its client may cache the reply.
    reads: Option<Reads>,
    /// Whether its last command has failed.
    has_failed: bool,
    timer: ScriptTimer<'r>,
    /// Checks of its time before it has first lacked a key, and since then.
    earlier_checks: u32,
    trial_checks: u32,
    /// The limit that it has exceeded.
    abort: Option<Cow<'static, str>>,
}

impl Commands for Running<'_, '_> {
    fn is_overdue(&mut self) -> bool {
        match self.is_in_vain() {
            true => self.trial_checks += 1,
            false => self.earlier_checks = self.earlier_checks.saturating_add(1),
        }
        let allowed = TRIAL_CHECKS_MIN + TRIAL_GROWTH * self.earlier_checks.min(EARLIER_CHECKS_MAX);
        self.trial_checks > allowed || self.timer.check(self.node, self.net)
    }

    fn spare_bytes(&self) -> usize {
        self.node.memory.account.spare_bytes()
    }

    fn is_allowed(&self, args: Args<'_>) -> Option<bool> {
        let spec = resolve::command(args).filter(|spec| spec.takes(args.len()))?;
        Some(self.denial(spec, args).is_none())
    }

    fn execute(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> bool {
        let spec = resolve::command(args);
        let admitted = self.admit(spec, args);
        let mut ctx = Context::new(self.node, self.net, reply.reborrow(), self.conn);
        (ctx.in_transaction, ctx.in_script) = (true, true);
        (ctx.db, ctx.scope, ctx.logged) = (self.db, self.scope, self.logged);
        (ctx.request.tally, ctx.request.follows_write) = (self.tally, self.follows_write);
        std::mem::swap(&mut ctx.run, self.run);
        if let Some(spec) = admitted.as_ref().ok().filter(|it| it.is_search()) {
            ctx.permit = Some(Permit::of_script(&self.call.users, spec, args).into());
        }
        match admitted {
            Ok(spec) => drop((self.execute)(&mut ctx, spec, args)),
            Err(text) => account::reject(&mut ctx, spec, (Outcome::Failed, text.as_bytes())),
        }
        if ctx.reply.is_over_limit() && ctx.reply.bytes_max() < MEMORY_BYTES_MAX {
            ctx.abort = Some(NO_MEMORY_LEFT.into());
        }
        ctx.reply.fail_if_over_limit(0);
        self.has_failed = reply::is_error(ctx.reply.written_from(0));
        if let Some(mut transcript) = ctx.node.engine.keyspace.transcript() {
            transcript.on_reply(args, ctx.reply.written_from(0));
        }
        self.pushed.append(&mut ctx.pushed);
        std::mem::swap(&mut ctx.run, self.run);
        self.db = ctx.db;
        if self.abort.is_none() {
            self.abort = ctx.abort.take();
        }
        // A library keeps its variables, so a function must not take a missing key for an absent one.
        self.abort.is_none()
            && !(matches!(self.call.program, Program::Function(_)) && self.is_in_vain())
    }
}

impl Running<'_, '_> {
    fn is_in_vain(&self) -> bool {
        self.run.is_in_vain(&self.node.engine.keyspace)
    }

    /// The specification of a command, if this script may run it now.
    fn admit(
        &mut self,
        spec: Option<&'static CommandSpec>,
        args: Args<'_>,
    ) -> Result<&'static CommandSpec, String> {
        let spec = match spec {
            Some(spec) if spec.takes(args.len()) => spec,
            None if !is_known(args) => {
                return Err("ERR Unknown Redis command called from script".into());
            }
            _ => return Err(WRONG_ARITY.into()),
        };
        if spec.is(flag::NOSCRIPT) {
            return Err(NOT_ALLOWED.into());
        }
        let publishes = matches!(spec.id, CommandId::Publish | CommandId::Spublish);
        if (spec.is(flag::WRITE) || publishes) && self.call.is_readonly {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if let Some(denial) = self.denial(spec, args) {
            return Err(self.deny(denial, spec, args));
        }
        if parse::exceeds_databases(spec, args, self.node.config.options.databases) {
            return Err(parse::NO_SUCH_DATABASE.into());
        }
        if let Some(shard) = self.scope.only
            && let Err(obstacle) = access::check(self.node, shard, spec, args)
        {
            // The wait for an index goes first: the other shards would be locked during it.
            unready::check_command(self.node, self.run, self.db, spec, args);
            if let Some(obstacle) = obstacle {
                self.run.miss(Missing::Keys(obstacle));
            }
            return Err(self.stop(FOREIGN_KEY));
        }
        if spec.is(flag::WRITE) && !self.has_written {
            // The flags of a script have decided on `maxmemory` before it began.
            let most = if self.call.flags.is_some() {
                Space::Log
            } else {
                Space::Memory
            };
            let (shard, space) = (self.scope.only.unwrap_or(0), Space::of(spec).min(most));
            admit::write_error(self.node, shard, space, self.lack)
                .map_or(Ok(()), |it| Err(it.text))?;
            if self.node.catalog.is_fenced {
                return Err(SOURCE_FENCED.into());
            }
            self.has_written = true;
        }
        self.reads.iter_mut().for_each(|it| it.add(spec, args));
        Ok(spec)
    }

    /// Lets the script be undone with this error, and returns it.
    fn stop(&mut self, text: &'static str) -> String {
        self.abort = Some(text.into());
        text.to_owned()
    }

    fn denial(&self, spec: &CommandSpec, args: Args<'_>) -> Option<Denial> {
        self.call
            .users
            .iter()
            .find_map(|user| user.check(spec, args).err())
    }

    /// Adds a denial to `ACL LOG`, and returns its error.
    fn deny(&mut self, denial: Denial, spec: &CommandSpec, args: Args<'_>) -> String {
        let client = self.node.clients.get(self.conn);
        let description =
            client.map_or_else(String::new, |client| client.describe(self.net, false));
        let denied = Denied::of(denial, spec, args, "lua", self.call.users[0].name.clone());
        if !self.is_in_vain() {
            self.node
                .access
                .note(denied, self.node.engine.unix_ms(), description);
        }
        let user = &self.call.users[0].name;
        match denial {
            Denial::Pattern(at) => sort::denial_text(args, at),
            denial => format!(
                "ERR ACL failure in script: {}",
                denial.text(user, spec.name)
            ),
        }
    }
}

/// Whether there is such a command, or subcommand, perhaps with other arguments.
fn is_known(args: Args<'_>) -> bool {
    table::find(args.at(0)).is_some_and(|spec| {
        let name = args.get(1);
        name.is_none_or(|name| table::find_sub(spec, name).is_some())
    })
}
