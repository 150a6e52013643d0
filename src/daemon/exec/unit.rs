//! Units as values: a command, a script, a transaction or a watch, whatever has sent it.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use super::missing::Missing;
use super::{blocking, call, once, stages};
use crate::command::data::{Command, Many};
use crate::command::id::CommandId;
use crate::command::layout::Layout;
use crate::command::loan::Claim;
use crate::command::op::{Action, SetAnswer};
use crate::command::route::{Owners, Reach};
use crate::command::session::RequestId;
use crate::command::spec::{CommandSpec, flag};
use crate::command::{resolve, table};
use crate::node::auth::permit::Permit;
use crate::node::clients::held::Again;
use crate::node::clients::popped;
use crate::node::clients::transaction::Watcher;
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::{Attempt, Message, ScriptCall};
use crate::node::pubsub::invalidation;
use crate::slot;
use crate::wire::request::{Args, OwnedArgs};

use super::admit::{Needs, Space};
use super::command::{self, Handle, Step};
use super::run::{self, Place, Plan};
use crate::features::search::long_documents::may_write_document;

/// What is executed whole or not at all.
pub struct Unit<'a> {
    /// Its command.
    pub spec: &'static CommandSpec,
    /// What it needs in order to begin.
    pub needs: Needs,
    /// What it does.
    pub work: Work<'a>,
}

/// What a unit does.
#[derive(Clone, Copy)]
pub enum Work<'a> {
    /// A command on keys or a script: its arguments, and what they mean.
    Command(Args<'a>, &'a Step<'a>),
    /// EXEC.
    Transaction(&'a Exec<'a>),
    /// A client begins to watch these keys.
    Watch(Watcher, Args<'a>),
}

/// The commands of a transaction.
pub struct Exec<'a> {
    /// The commands.
    pub parts: Vec<Part<'a>>,
    /// Its client if that watches keys, and how many.
    pub watched: Option<(Watcher, usize)>,
    /// The same commands, if this node sends them to the next leader after their batch is lost.
    pub queued: Option<&'a Arc<Vec<OwnedArgs>>>,
}

/// A command of a transaction. It is parsed in its turn: it may depend on SELECT and SCRIPT LOAD before it.
pub struct Part<'a> {
    /// Its row.
    pub spec: &'static CommandSpec,
    /// Its arguments.
    pub args: Args<'a>,
    /// The call that they encode, if another node has checked it.
    pub call: Option<Result<ScriptCall<'a>, Cow<'a, str>>>,
    /// Its permit, if it is an `FT.*` command from another node.
    pub permit: Option<Rc<Permit>>,
}

impl<'a> Part<'a> {
    /// A command of a forwarded transaction; `None` if it is malformed.
    pub fn decode(args: Args<'a>) -> Option<Part<'a>> {
        let (spec, message) = Message::decode_part(args)?;
        let (args, call, permit) = match message {
            Message::Script(call) => (args, Some(call), None),
            Message::Search(permit, args) => (args, None, Some(permit)),
            _ => (spec.takes(args.len()).then_some(args)?, None, None),
        };
        Some(Part {
            spec,
            args,
            call,
            permit,
        })
    }

    /// The commands that a client has queued.
    pub fn of_client(queued: &'a [OwnedArgs]) -> Vec<Part<'a>> {
        let part = |args| {
            let (spec, call) = (resolve::command(args)?, None);
            Some(Part {
                spec,
                args,
                call,
                permit: None,
            })
        };
        let mut parts = Vec::with_capacity(queued.len());
        parts.extend(queued.iter().map(OwnedArgs::args).filter_map(part));
        parts
    }

    /// Parses it for the present database and time.
    pub fn parse(&self, ctx: &mut Context<'_, '_, '_>) -> Step<'a> {
        match &self.call {
            Some(call) => Step::Script(call::of_node(&mut ctx.node.scripts, call)),
            None => Step::parse(ctx, self.spec, self.args),
        }
    }

    fn reach(&self, owners: &Owners) -> Reach {
        match &self.call {
            Some(Ok(call)) => owners.of_keys(call.keys.iter()),
            Some(Err(_)) => Reach::Any,
            None => owners.of_command(self.spec, self.args),
        }
    }
}

impl<'a> Unit<'a> {
    /// A command on keys, or a script.
    #[inline(always)]
    pub fn command(spec: &'static CommandSpec, args: Args<'a>, step: &'a Step<'a>) -> Unit<'a> {
        Unit {
            spec,
            needs: step.needs(spec, args),
            work: Work::Command(args, step),
        }
    }

    /// EXEC.
    pub fn transaction(ctx: &mut Context<'_, '_, '_>, exec: &'a Exec<'a>) -> Unit<'a> {
        ctx.node.scripts.keep_all(true);
        let add =
            |needs: Needs, part: &Part<'_>| needs.and(part.parse(ctx).needs(part.spec, part.args));
        let needs = exec.parts.iter().fold(Needs::default(), add);
        ctx.node.scripts.keep_all(false);
        Unit {
            spec: table::spec(CommandId::Exec),
            needs,
            work: Work::Transaction(exec),
        }
    }

    /// WATCH. Its reply waits for uncommitted writes to its keys, so that the next read sees them.
    pub fn watch(watcher: Watcher, keys: Args<'a>) -> Unit<'a> {
        Unit {
            spec: table::spec(CommandId::Watch),
            needs: Needs::LATEST,
            work: Work::Watch(watcher, keys),
        }
    }

    /// The shards that its keys are in.
    #[inline]
    pub fn reach(&self, owners: &Owners) -> Reach {
        match self.work {
            Work::Command(_, Step::Script(Ok(call))) => owners.of_keys(call.keys.iter()),
            Work::Command(args, _) => owners.of_command(self.spec, args),
            Work::Transaction(exec) => {
                let parts = exec.parts.iter().map(|part| part.reach(owners));
                parts.fold(Reach::None, Reach::and)
            }
            Work::Watch(_, keys) => owners.of_keys(keys.iter()),
        }
    }

    /// The keys that it declares. `of_command` finds those of a command.
    pub fn claim(&self, of_command: fn(&CommandSpec, Args<'_>) -> Claim) -> Claim {
        let add = |mut all: Claim, part: &Part<'_>| {
            match &part.call {
                Some(Ok(call)) => all.add(&Claim::of_keys(call.keys.iter())),
                Some(Err(_)) => {}
                None => all.add(&of_command(part.spec, part.args)),
            }
            all
        };
        match self.work {
            Work::Command(_, Step::Script(Ok(call))) => Claim::of_keys(call.keys.iter()),
            Work::Command(_, Step::Script(Err(_))) => Claim::default(),
            Work::Command(args, _) => of_command(self.spec, args),
            Work::Transaction(exec) => exec.parts.iter().fold(Claim::default(), add),
            Work::Watch(_, keys) => Claim::of_keys(keys.iter()),
        }
    }

    /// Whether it declares a key whose `{tag}` may have keys in several shards, because they are moving.
    #[inline]
    pub fn has_split_tag(&self, layout: &Layout) -> bool {
        layout.may_split_tags()
            && self
                .claim(Claim::of_command)
                .keys
                .iter()
                .any(|key| layout.splits_tag(key))
    }

    /// Whether it declares keys without a common `{tag}`. Such keys are in one shard only by chance.
    pub fn has_several_tags(&self) -> bool {
        if let Work::Command(args, _) = self.work
            && self.spec.keys.positions(args).nth(1).is_none()
        {
            return false;
        }
        let keys = self.claim(Claim::of_command).keys;
        let mut tags = keys.iter().map(|key| slot::hash_tag(key));
        let first = tags.next();
        tags.any(|it| Some(it) != first)
    }

    /// Whether it runs a script, and so may use keys that it does not declare.
    pub fn has_script(&self) -> bool {
        match self.work {
            Work::Transaction(exec) => exec.parts.iter().any(|part| part.spec.is_script()),
            Work::Command(..) | Work::Watch(..) => self.spec.is_script(),
        }
    }

    /// Its timeout, if it may wait for elements.
    pub fn timeout_ms(&self) -> Option<u64> {
        match self.work {
            Work::Command(_, Step::Data(Ok(command))) if self.spec.is(flag::BLOCKING) => {
                blocking::timeout_ms(command)
            }
            Work::Command(..) | Work::Transaction(_) | Work::Watch(..) => None,
        }
    }

    /// The client of a transaction if that watches keys, and how many.
    pub fn watched(&self) -> Option<(Watcher, usize)> {
        match self.work {
            Work::Transaction(exec) => exec.watched,
            Work::Command(..) | Work::Watch(..) => None,
        }
    }

    /// Whether it is a transaction or a script.
    #[inline]
    pub fn has_commands(&self) -> bool {
        matches!(
            self.work,
            Work::Transaction(_) | Work::Command(_, Step::Script(_))
        )
    }

    /// [Executes](stages::execute) it on this node. After a transaction, [`Context::db`] is the database that it has
    /// selected.
    ///
    /// # Errors
    /// What the run has lacked.
    #[inline]
    pub fn execute(
        &self,
        ctx: &mut Context<'_, '_, '_>,
        place: Place,
        handle: Handle,
    ) -> Result<Flow, Missing> {
        let spec = self.spec;
        let plan = Plan::new(spec, place, self.needs);
        let (args, step) = match self.work {
            Work::Command(args, step) => (args, step),
            Work::Transaction(exec) => return run_transaction(ctx, &plan, exec, handle),
            Work::Watch(watcher, keys) => return run_watch(ctx, &plan, watcher, keys),
        };
        if ctx.pipeline.is_some() {
            withdraw_if_overtaken(ctx, spec, step, place);
        }
        let (is_single, is_unconditional) = match step {
            Step::Data(Ok(command)) => (
                !self.needs.may_write
                    || matches!(command, Command::One(_))
                        && !(self.needs.space == Some(Space::Memory)
                            && may_write_document(&ctx.node.engine.keyspace, command)),
                always_answers_ok(command),
            ),
            Step::Data(Err(_)) => (true, false),
            Step::Script(_) | Step::Server => (false, false),
        };
        let again = || Again::Read(OwnedArgs::copy(args));
        let plan = Plan {
            is_single,
            is_unconditional,
            again: (!self.needs.may_write).then_some(&again),
            ..plan
        };
        stages::execute(ctx, &plan, |ctx, _| {
            command::execute(ctx, spec, args, step, handle)
        })
    }

    /// Puts back the element that an earlier attempt of this blocking command has removed, with an id of its own. If
    /// there was none, the command is withdrawn, so that no attempt removes one later.
    #[cold]
    pub(super) fn revoke(
        &self,
        ctx: &mut Context<'_, '_, '_>,
        args: Args<'_>,
        shard: u16,
        run: &dyn Fn(&mut Context<'_, '_, '_>, &Unit<'_>) -> Flow,
    ) -> Flow {
        let (request, format) = (ctx.request, ctx.reply.format());
        let kept = request
            .id
            .and_then(|id| once::kept_reply(ctx.node, shard, id));
        let inverse =
            kept.and_then(|reply| popped::inverse((self.spec.id, Some(args)), format, reply));
        // The permissions were checked for the keys of this request.
        let is_named = |it: &Args<'_>| {
            self.spec
                .keys
                .positions(args)
                .any(|at| args.at(at) == it.at(1))
        };
        let flow = if let Some(args) = inverse.as_ref().map(OwnedArgs::args).filter(is_named) {
            let spec = resolve::command(args).expect("the node has built the command");
            ctx.request.id = request.id.map(RequestId::of_revocation);
            (ctx.request.attempt, ctx.request.is_repeated) = (Attempt::Wait, false);
            let step = Step::parse(ctx, spec, args);
            let unit = Unit {
                needs: Needs::DUE,
                ..Unit::command(spec, args, &step)
            };
            run(ctx, &unit)
        } else {
            ctx.request.attempt = Attempt::Withdraw;
            run(ctx, self)
        };
        ctx.request = request;
        flow
    }
}

/// A blocking command that has timed out keeps no reply. If it is repeated behind later commands, it times out again.
#[cold]
fn withdraw_if_overtaken(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    step: &Step<'_>,
    place: Place,
) {
    if let (Step::Data(Ok(command)), Place::Leader(shard)) = (step, place)
        && blocking::timeout_ms(command).is_some()
        && spec.id != CommandId::Xread
        && once::is_followed(ctx, shard)
    {
        ctx.request.attempt = Attempt::Withdraw;
    }
}

/// After a slow unit, the expiries of the next one must not count from the beginning of the turn. Within a unit time
/// stands still, so this precedes its parsing.
#[inline]
pub fn advance_time(ctx: &mut Context<'_, '_, '_>) {
    if ctx.node.waiting.script.is_none() {
        match ctx.node.loans.keeps_entry() {
            true => ctx.node.engine.unpin_time(),
            false => ctx.node.engine.advance_time(ctx.node.metrics.clock()),
        }
    }
}

/// Runs the commands of a transaction unless it is withdrawn.
fn run_transaction(
    ctx: &mut Context<'_, '_, '_>,
    plan: &Plan<'_>,
    exec: &Exec<'_>,
    handle: Handle,
) -> Result<Flow, Missing> {
    let watched = exec.watched;
    let again = (exec.queued).map(|queued| move || Again::Transaction(Arc::clone(queued), watched));
    let plan = Plan {
        watched,
        again: again.as_ref().map(|again| again as &dyn Fn() -> Again),
        ..*plan
    };
    stages::execute(ctx, &plan, |ctx, is_withdrawn| match is_withdrawn {
        true => {
            ctx.reply.nil_array();
            Flow::Continue
        }
        false => execute_parts(ctx, &exec.parts, handle),
    })
}

fn execute_parts(ctx: &mut Context<'_, '_, '_>, parts: &[Part<'_>], handle: Handle) -> Flow {
    let (db, mut flow) = (ctx.db, Flow::Continue);
    if parts
        .iter()
        .any(|it| it.spec.is_on_all_keys() && it.spec.is(flag::WRITE))
    {
        ctx.interpreter().0.separate_unit();
    }
    ctx.reply.array(parts.len());
    ctx.in_transaction = true;
    // The reads were noted for the cache of the client before EXEC, by the mode that it had then.
    let mut has_new_mode = false;
    for part in parts {
        let (spec, args) = (part.spec, part.args);
        has_new_mode |= matches!(
            spec.id,
            CommandId::ClientTracking | CommandId::ClientCaching
        );
        if has_new_mode {
            invalidation::on_command(
                &mut ctx.node.clients,
                &mut ctx.node.listeners,
                ctx.conn,
                spec,
                args,
            );
        }
        ctx.permit.clone_from(&part.permit);
        let step = part.parse(ctx);
        flow = flow.or(command::execute_part(ctx, spec, args, &step, handle));
        if ctx.abort.is_some() {
            ctx.db = db;
            break;
        }
    }
    ctx.in_transaction = false;
    flow
}

fn run_watch(
    ctx: &mut Context<'_, '_, '_>,
    plan: &Plan<'_>,
    watcher: Watcher,
    keys: Args<'_>,
) -> Result<Flow, Missing> {
    let Place::Leader(shard) = plan.place else {
        unreachable!("watches are kept by a leader");
    };
    let again = || Again::Watch(watcher, OwnedArgs::copy(keys));
    let plan = Plan {
        is_single: true,
        again: Some(&again),
        ..*plan
    };
    stages::execute(ctx, &plan, |ctx, _| {
        let (node, db) = (&mut *ctx.node, ctx.db);
        let leader_term = run::leader_term(&node.engine, shard);
        for key in keys.iter() {
            // The key has just moved away. Its watch is missing, so EXEC returns nil.
            if node.cluster.is_some() && node.engine.owners().of_key(key) != shard {
                continue;
            }
            let watched = node
                .engine
                .keyspace
                .next_field_expiry(db, key, node.engine.at_ms());
            node.listeners
                .watches
                .add(watcher, leader_term, (db, key.into()), watched);
        }
        node.update_recording();
        ctx.reply.ok();
        Flow::Continue
    })
}

/// Whether a command answers `OK` whatever its keys hold.
#[inline]
fn always_answers_ok(command: &Command<'_>) -> bool {
    match command {
        Command::One(op) => {
            matches!(&op.action, Action::Set(set) if set.condition.is_none() && set.answer == SetAnswer::Ok)
        }
        Command::Many(many) => matches!(
            many,
            Many::Flush
                | Many::FlushDatabase
                | Many::SwapDatabases { .. }
                | Many::Set {
                    only_if_none_exists: false,
                    ..
                }
        ),
    }
}
