//! From a request to its handler: find the command, check whether it may run now, run it, account for it.
//!
//! The checks have Redis's order, because only the first error is returned: unknown command, wrong number of arguments,
//! rights of the user, long script, subscribed client, pause, transaction. A command that is rejected while a
//! transaction is being typed makes it fail.

use crate::cluster::forwarding::sessions;
use crate::cluster::members::repair;
use crate::cluster::pubsub::takeover;
use crate::cluster::route::Destination;
use crate::cluster::transaction as cluster_transaction;
use crate::command::effect::Effect;
use crate::command::id::CommandId;
use crate::command::modules::COMMANDS_VERSION;
use crate::command::session::RequestId;
use crate::command::spec::{CommandSpec, Group, flag};
use crate::command::{parse, resolve, table};
use crate::exec::admit::{self, OUT_OF_MEMORY};
use crate::exec::command::Step;
use crate::exec::once::note_unlogged;
use crate::exec::sizes::LONG_BYTES;
use crate::exec::{account, demands, stages};
use crate::node::catalog::admission;
use crate::node::clients::answer;
use crate::node::clients::client::{Client, ClientAddress, ReplyMode};
use crate::node::clients::marks::Marks;
use crate::node::context::{Context, DelayedReply, Flow, LateReply, Request};
use crate::node::peers::messages::Attempt;
use crate::node::pubsub::{invalidation, tracking};
use crate::node::waits::Reason;
use crate::order::outcome::{Failure, Outcome, Refusal};
use crate::wire::number;
use crate::wire::reply::{self, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::commands::standby::{self, Restriction};
use super::commands::{marks, pubsub, script, transaction};
use super::handlers::handle;
use super::{access, audit, catalog, multiplexed};

/// The error of commands before all data are in memory.
const LOADING: &str = "LOADING Marline is loading the dataset in memory";
/// The error of DEBUG where it is disabled.
const NO_DEBUG: &str = "ERR DEBUG command not allowed: see the option enable-debug-command";
/// The error of a command that the client's balancer does not know.
const EARLIER_BALANCER: &str =
    "ERR the balancer has a version without this command: upgrade the balancer first";
/// The error of a numbered request before the node has loaded its data and found its cluster.
const NO_SESSIONS: Failure<'_> = Failure::unavailable(
    "TRYAGAIN this node accepts no numbered requests yet: the command was not executed",
);

/// Runs one request of `request_bytes` bytes.
pub fn request(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, request_bytes: usize) -> Flow {
    let has_lease = ctx.node.has_current_catalog();
    let flow = check_and_run(ctx, args, request_bytes, has_lease);
    if !has_lease && !flow.is_retried() {
        admission::on_finished(ctx);
    }
    flow
}

/// `has_lease`: whether the node's catalog is current.
#[inline]
fn check_and_run(
    ctx: &mut Context<'_, '_, '_>,
    args: Args<'_>,
    request_bytes: usize,
    has_lease: bool,
) -> Flow {
    let found = find(ctx, args);
    let (maxmemory, client) = (ctx.node.config.options.memory.bytes_max, ctx.client());
    let is_unlimited = client.connection.login.is_unlimited;
    let may_run =
        |spec: &&CommandSpec| may_follow(client, spec) && !client.pending.is_full(maxmemory);
    if client.pending.count > 0 && !found.as_ref().is_ok_and(may_run) {
        return Flow::Drain;
    }
    let spec = match found {
        Ok(spec) if let Some(flow) = run_for_balancer(ctx, spec, args, request_bytes) => {
            return flow;
        }
        Ok(spec) => spec,
        Err(_) if is_http(args) => return reject_http(ctx),
        Err((spec, text)) => return reject_with_syntax(ctx, spec, args, &text),
    };
    if !has_lease && let Some(flow) = catalog::without_lease(ctx, spec, args, refuse) {
        return flow;
    }
    if !is_unlimited && let Some(text) = access::denial(ctx, spec, args) {
        return reject_in_turn(ctx, spec, Failure::refused(Refusal::Denied, &text));
    }
    if let Some(flow) = check_node(ctx, spec, args, request_bytes) {
        return flow;
    }
    if request_bytes > LONG_BYTES
        && let bytes = request_bytes + tracked_weight(ctx.client(), args)
        && let Some(flow) = reject_long(ctx, spec, bytes)
    {
        return flow;
    }
    let (now, client) = (ctx.net.now(), ctx.client());
    client.connection.active = now;
    client.connection.last_command = Some(spec.id);
    let (modes, is_plain, guard) = (client.modes, client.is_plain(), client.connection.guard);
    let is_write = writes_when_run(client, spec);
    (ctx.request.client, ctx.request.follows_write) = (client.id, client.pending.has_writes);
    (ctx.db, ctx.request.acks_on_leader) = (modes.db, modes.ack_on_leader);
    if ctx.node.waiting.pause.is_some() && is_paused(ctx, spec, args) {
        return Flow::Waits(Reason::Pause);
    }
    (ctx.request.bytes, ctx.request.guard) = (request_bytes, guard);
    // A request with an id is executed once, however often it is sent.
    let may_write_twice = is_write && ctx.request.id.is_none();
    let (before, errors) = (ctx.reply.len(), ctx.reply.errors());
    let flow = match is_plain {
        true => run(ctx, spec, args),
        false => run_with_modes(ctx, spec, args),
    };
    if !flow.is_retried() {
        ctx.client().pending.pipeline.on_request(may_write_twice);
    }
    if audit::is_audited(spec) && !flow.is_retried() {
        audit::command(ctx, spec, args);
    }
    if ctx.reply.errors() != errors {
        add_syntax(ctx, args, before);
    }
    flow
}

/// Whether a request of a client may change keys or publish now. Queued commands do that with their EXEC.
#[inline]
fn writes_when_run(client: &Client, spec: &CommandSpec) -> bool {
    let writes = |spec: &CommandSpec| matches!(spec.effect, Effect::Write | Effect::Message);
    let Some(transaction) = &client.transaction else {
        return writes(spec);
    };
    let is_write = |queued: &OwnedArgs| resolve::command(queued.args()).is_some_and(writes);
    spec.id == CommandId::Exec && transaction.queued.iter().any(is_write)
}

/// Runs a request of a balancer that needs no permission of its own: the commands that it contains are checked.
#[inline(always)]
fn run_for_balancer(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    request_bytes: usize,
) -> Option<Flow> {
    match spec.id {
        CommandId::ReplOnce => {
            let once = parse_once(ctx, args)?;
            Some(run_once(ctx, once, args.skip(4), request_bytes))
        }
        CommandId::ReplScript => {
            let call = script::supply(ctx, args)?;
            Some(request(ctx, call, request_bytes))
        }
        CommandId::ReplLost => run_lost(ctx, args, request_bytes),
        CommandId::ReplShare => multiplexed::serve(ctx, spec, args),
        CommandId::ReplRaw if marks::are_on(ctx.client()) => Some(marks::end(ctx)),
        CommandId::ReplTakeover => takeover::begin(ctx, args),
        _ => None,
    }
}

/// Ends a request that the state of the node does not permit: it loads its data, has lost those of a member, is a
/// standby, or runs a long script.
#[inline]
fn check_node(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    request_bytes: usize,
) -> Option<Flow> {
    if ctx.node.engine.is_loading()
        && let Some(flow) = reject_while_loading(ctx, spec)
    {
        return Some(flow);
    }
    if ctx.node.missed_by().is_some()
        && let Some(flow) = reject_in_place_of_member(ctx, spec)
    {
        return Some(flow);
    }
    if ctx.node.catalog.is_standby
        && let Some(flow) = restrict_on_standby(ctx, spec, args, request_bytes)
    {
        return Some(flow);
    }
    let text = ctx.node.waiting.script.as_ref()?.refusal(spec, args)?;
    Some(refuse(ctx, spec, Failure::refused(Refusal::Busy, text)))
}

/// Rejects an unknown command, or one with a wrong number of arguments.
#[cold]
fn reject_with_syntax(
    ctx: &mut Context<'_, '_, '_>,
    spec: Option<&'static CommandSpec>,
    args: Args<'_>,
    text: &[u8],
) -> Flow {
    let before = ctx.reply.len();
    let flow = reject(ctx, spec, (Outcome::Failed, text));
    add_syntax(ctx, args, before);
    flow
}

/// Keeps a client of a standby from writing. Returns `None` if the request runs as usual.
#[cold]
fn restrict_on_standby(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
    request_bytes: usize,
) -> Option<Flow> {
    Some(match standby::restriction(ctx.client(), spec, args)? {
        Restriction::Refuse => reject_in_turn(ctx, spec, Failure::failed(standby::READ_ONLY)),
        Restriction::RunAs(call) => request(ctx, call.args(), request_bytes),
    })
}

/// Rejects a long request for which a node lacks the memory, unless it can wait for that.
/// One that is repeated may have been executed.
#[cold]
fn reject_long(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    bytes: usize,
) -> Option<Flow> {
    let is_final = ctx.request.is_repeated || ctx.client().peer.is_some();
    let error = admit::length_error(ctx.node, bytes).filter(|_| !is_final);
    if demands::awaits_copies(ctx, spec, bytes, error.is_some()) {
        return Some(Flow::Waits(Reason::Room));
    }
    Some(reject_in_turn(ctx, spec, Failure::failed(error?)))
}

/// The length of a request whose copies take as much memory as the tracking of these arguments, if they are keys.
fn tracked_weight(client: &Client, args: Args<'_>) -> usize {
    usize::from(client.tracking.is_some()) * args.len() * tracking::KEY_BYTES / 2
}

/// Rejects a request once all earlier ones of its client are answered.
fn reject_in_turn(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    failure: Failure<'_>,
) -> Flow {
    match ctx.client().pending.count {
        0 => refuse(ctx, spec, failure),
        _ => Flow::Drain,
    }
}

/// Rejects a command that may not run before the data are loaded. If the stored users are lost, no command may.
#[cold]
fn reject_while_loading(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec) -> Option<Flow> {
    let is_setting = spec.is(flag::LOADING);
    let text = match (repair::pending(&ctx.node.cluster), is_setting) {
        (None, may_run) => (!may_run).then(|| LOADING.to_owned()),
        (Some(repair), true) if repair.knows_users => None,
        (Some(_), _) => Some(repair::waiting_text(&ctx.node.lifecycle)),
    }?;
    let flow = refuse(ctx, spec, Failure::unavailable(&text));
    // After a refused AUTH or SELECT, later commands would run as another user or in another database.
    Some(if is_setting { Flow::Close } else { flow })
}

/// Rejects a command whose client may take this node for the [member](crate::node::peers::missed) that had its address.
#[cold]
fn reject_in_place_of_member(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
) -> Option<Flow> {
    let may_write = spec.is(flag::WRITE)
        || spec.id == CommandId::Exec
        || matches!(spec.effect, Effect::Write | Effect::Message);
    let reads = spec.is(flag::READONLY)
        || spec.is_script()
        || spec.id == CommandId::Sql
        || matches!(spec.effect, Effect::Subscription);
    // Its file would pass for a copy of the cluster, and could replace a real one.
    let copies_all = matches!(
        spec.id,
        CommandId::Backup | CommandId::Sync | CommandId::FunctionDump
    );
    // Keys that clients have written before the first call of a member exist nowhere else, so they stay readable.
    let is_refused = may_write || copies_all || reads && ctx.node.engine.keyspace.is_empty();
    if !is_refused || ctx.client().peer.is_some() {
        return None;
    }
    let text = ctx.node.missed_by()?.error();
    Some(reject_in_turn(ctx, spec, Failure::unavailable(&text)))
}

/// Whether a command may run before the pending replies of its client are sent: it is on keys, part of a
/// transaction, or independent of all others.
fn may_follow(client: &Client, spec: &CommandSpec) -> bool {
    let is_on_keys =
        spec.is(flag::WRITE | flag::READONLY) && spec.group != Group::Scripting || spec.is_script();
    let is_allowed = match spec.id {
        CommandId::Multi | CommandId::Ping | CommandId::Echo => true,
        CommandId::ReplOnce | CommandId::ReplScript => true,
        // Pending commands carry their database.
        CommandId::Select => true,
        CommandId::Quit | CommandId::Reset | CommandId::ReplRaw => false,
        // The last command was a message only if all pending ones are. Messages keep their order.
        CommandId::Publish | CommandId::Spublish if client.transaction.is_none() => matches!(
            client.connection.last_command,
            Some(CommandId::Publish | CommandId::Spublish)
        ),
        _ => client.transaction.is_some(),
    };
    // MIGRATE sends the committed state of its keys.
    (is_on_keys || is_allowed) && spec.id != CommandId::Migrate
}

/// The error of an invalid request, and its command if that is known.
type Invalid = (Option<&'static CommandSpec>, Vec<u8>);

/// The command of a request.
#[inline]
fn find(ctx: &Context<'_, '_, '_>, args: Args<'_>) -> Result<&'static CommandSpec, Invalid> {
    match table::find(args.at(0)).filter(|spec| !spec.is_subcommand()) {
        Some(spec) if resolve::has_subcommand(spec, args) => match spec.id {
            CommandId::Debug if !may_debug(ctx) => Err((Some(spec), NO_DEBUG.into())),
            _ => resolve::subcommand(spec, args).map_err(|text| (Some(spec), text)),
        },
        Some(spec) if !spec.takes(args.len()) => {
            Err((Some(spec), resolve::wrong_arity(spec).into_bytes()))
        }
        Some(spec) if parse::exceeds_databases(spec, args, ctx.node.config.options.databases) => {
            Err((Some(spec), parse::NO_SUCH_DATABASE.into()))
        }
        Some(spec) if spec.group == Group::Module && has_earlier_balancer(ctx) => {
            Err((Some(spec), EARLIER_BALANCER.into()))
        }
        Some(spec) => Ok(spec),
        None => Err((None, resolve::unknown(args))),
    }
}

/// Whether the client's balancer lacks commands of module types. It would repeat them without a number.
fn has_earlier_balancer(ctx: &Context<'_, '_, '_>) -> bool {
    let client = ctx.node.clients.get(ctx.conn).filter(|it| it.is_guarded());
    client.is_some_and(|it| it.connection.known_commands < COMMANDS_VERSION)
}

/// Whether `enable-debug-command` allows DEBUG to the present client.
fn may_debug(ctx: &Context<'_, '_, '_>) -> bool {
    let is_local = |client: &Client| match client.connection.peer {
        ClientAddress::Tcp(address) => address.ip().to_canonical().is_loopback(),
        ClientAddress::Unix(_) => true,
    };
    match ctx.node.config.values.get("enable-debug-command") {
        "local" => ctx.node.clients.get(ctx.conn).is_some_and(is_local),
        mode => mode == "yes",
    }
}

/// The request that a valid REPL ONCE describes. Its id is `session:number`, or a number that the client uses once.
fn parse_once(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Request> {
    let (attempt, text) = (number::parse_u64(args.at(2))?, args.at(3));
    let command = resolve::command(args.skip(4))?;
    if !resolve::is_unit(command) || ctx.request.id.is_some() {
        return None;
    }
    let login = &ctx.client().connection.login;
    let RequestId {
        session, number, ..
    } = match number::parse_u64(text) {
        None => RequestId::parse(text)?,
        Some(id) => RequestId::single(login.request_id(id)),
    };
    let is_withdrawn = attempt == 0 && number > 0 && command.id == CommandId::Exec;
    let can_revoke = resolve::is_put_back(command.id);
    // The reply of another command must not pass for the element that a pop has removed.
    let salt = command.name.bytes().filter(|_| can_revoke && number > 0);
    let owner = salt.fold(login.owner(), |it, byte| {
        it.wrapping_mul(31).wrapping_add(byte.into()).max(1)
    });
    Some(Request {
        is_repeated: attempt > 1 || is_withdrawn,
        attempt: match attempt {
            _ if is_withdrawn => Attempt::Withdraw,
            3 if number > 0 => can_revoke.then_some(Attempt::Revoke)?,
            _ => Attempt::Wait,
        },
        ..Request::with_id(Some(RequestId {
            session,
            number,
            owner,
        }))
    })
}

/// REPL ONCE: runs a command with an id. The permissions of the client are checked for that command.
fn run_once(
    ctx: &mut Context<'_, '_, '_>,
    once: Request,
    command: Args<'_>,
    request_bytes: usize,
) -> Flow {
    if once.must_commit
        && !(sessions::has_sessions(&ctx.node.engine, &ctx.node.cluster)
            && ctx.client().pending.order.may_start())
    {
        // The commands that follow must not overtake this one, which the balancer sends to another node.
        return match ctx.client().pending.count {
            0 => ctx.fail(NO_SESSIONS).or(Flow::Close),
            _ => Flow::Drain,
        };
    }
    let outer = std::mem::replace(&mut ctx.request, once);
    if once.is_repeated {
        ctx.pipeline = ctx.client().connection.pipeline.clone();
    }
    let flow = request(ctx, command, request_bytes);
    if once.is_repeated && ctx.outcome == Outcome::Refused(Refusal::Busy) {
        ctx.client().pending.order.on_refused();
    }
    if ctx.outcome != Outcome::Executed {
        let command = resolve::command(command).map(|it| it.id);
        answer::note_failure(
            &ctx.node.clients,
            &mut ctx.node.waiting,
            ctx.conn,
            once.id,
            command,
        );
        // Otherwise no later request of this connection starts.
        if !ctx.outcome.moves_client() && ctx.client().pending.order.may_start() {
            note_unlogged(&mut ctx.node.cluster, once.id, None);
        }
    }
    if let Some(id) = once.id.filter(|_| !flow.is_retried()) {
        ctx.client().connection.last_number = id.number;
    }
    (ctx.request, ctx.pipeline) = (outer, None);
    flow
}

/// REPL LOST: runs as the PUBLISH or SPUBLISH that it names, so that it needs exactly the permissions for that. Returns
/// `None` if it is invalid.
#[cold]
fn run_lost(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, request_bytes: usize) -> Option<Flow> {
    let mut command = OwnedArgs::copy(args.skip(2));
    command.push(b"");
    let is_message = matches!(resolve::command(command.args())?.effect, Effect::Message);
    // EXEC would publish the queued command.
    if !is_message || ctx.client().transaction.is_some() {
        return None;
    }
    ctx.request.is_lost_message = true;
    let flow = request(ctx, command.args(), request_bytes);
    ctx.request.is_lost_message = false;
    Some(flow)
}

/// A request was not executed, and has its error after the first `before` bytes: adds its mark. If a balancer repeats
/// that request, those that follow must not overtake it.
#[cold]
pub fn on_failure(ctx: &mut Context<'_, '_, '_>, before: usize) {
    let (outcome, client) = (std::mem::take(&mut ctx.outcome), ctx.client());
    if outcome.moves_client() {
        client.pending.order.on_refused();
    }
    let marks = client.connection.marks;
    if marks == Marks::On && ctx.reply.len() > before {
        let error = marks.with_outcome(outcome, ctx.reply.written_from(before));
        ctx.reply.truncate(before);
        ctx.reply.raw(&error);
    }
}

/// Whether a request is HTTP: another site's page may be using the client's browser to send commands. Browsers end
/// every request line with the version, and encode blanks before it.
fn is_http(args: Args<'_>) -> bool {
    let version = args.get(2);
    version.is_some_and(|version| version.starts_with(b"HTTP/")) || parse::is(args.at(0), "HOST:")
}

/// Adds the syntax of the command to an error about its arguments, if a person may have typed it. Programs compare
/// the text of such errors with Redis's.
fn add_syntax(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, before: usize) {
    const ERRORS: [&[u8]; 4] = [
        b"-ERR syntax error",
        b"-ERR wrong number of arguments",
        b"{\"error\":\"ERR syntax error",
        b"{\"error\":\"ERR wrong number of arguments",
    ];
    let reply = ctx.reply.written_from(before);
    if ctx.is_typed && ERRORS.iter().any(|error| reply.starts_with(error)) {
        ctx.reply.extend_error(&resolve::syntax_hint(args));
    }
}

fn reject_http(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let address = &ctx.client().connection.peer;
    log::warn!("closing client {address}: HTTP request on the command port");
    ctx.reply
        .error("ERR Protocol error: this port does not speak HTTP");
    Flow::Close
}

fn refuse(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, failure: Failure<'_>) -> Flow {
    reject(ctx, Some(spec), (failure.outcome, failure.text.as_bytes()))
}

fn reject(
    ctx: &mut Context<'_, '_, '_>,
    spec: Option<&CommandSpec>,
    (outcome, text): (Outcome, &[u8]),
) -> Flow {
    let client = ctx.client();
    if let Some(transaction) = &mut client.transaction {
        transaction.is_broken = true;
    }
    invalidation::end_exception(client, spec);
    let before = ctx.reply.len();
    account::reject(ctx, spec, (outcome, text));
    if spec.is_some_and(|spec| spec.id == CommandId::Exec) {
        ctx.reply.truncate(before);
        transaction::abort(ctx, text);
    }
    apply_reply_mode(ctx, before);
    Flow::Continue
}

/// Removes the reply after the first `before` bytes if CLIENT REPLY asks for it.
fn apply_reply_mode(ctx: &mut Context<'_, '_, '_>, before: usize) {
    let mode = ctx.client().modes.replies;
    // Confirmations of subscriptions are push messages, not replies.
    let is_push = ctx
        .client()
        .connection
        .last_command
        .is_some_and(pubsub::confirms)
        && !reply::is_error(ctx.reply.written_from(before));
    if mode != ReplyMode::On && !is_push {
        ctx.reply.discard_from(before);
    }
    if mode == ReplyMode::SkipNext {
        ctx.client().modes.replies = ReplyMode::On;
    }
}

/// Whether CLIENT PAUSE holds this command back.
fn is_paused(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> bool {
    let now = ctx.net.now();
    let Some(pause) = ctx.node.waiting.pause else {
        return false;
    };
    if pause.until <= now {
        ctx.node.waiting.end_pause(ctx.net);
        return false;
    }
    let is_exempt = matches!(
        spec.id,
        CommandId::ClientUnpause | CommandId::ClientPause | CommandId::Quit | CommandId::Reset
    );
    // A balancer would give up a node that leaves these unanswered.
    let is_probe = spec.is_of_balancer()
        || spec.id == CommandId::ClusterSlots
        || spec.id == CommandId::Info && args.iter().any(|word| parse::is(word, "NODES"));
    // Replication continues. The commands that other nodes forward wait at their admission.
    let is_handshake = matches!(spec.id, CommandId::ReplHello | CommandId::ReplProve);
    let is_of_node = ctx.client().peer.is_some() || is_handshake;
    if is_exempt || is_probe || is_of_node {
        return false;
    }
    let Some(transaction) = ctx.client().transaction.take() else {
        return pause.includes_reads || may_write(ctx, spec, args);
    };
    let mut queued = transaction.queued.iter().map(OwnedArgs::args);
    let writes = |args| resolve::command(args).is_some_and(|spec| may_write(ctx, spec, args));
    let is_held_back = spec.id == CommandId::Exec && (pause.includes_reads || queued.any(writes));
    ctx.client().transaction = Some(transaction);
    is_held_back
}

/// Whether CLIENT PAUSE WRITE concerns a command.
fn may_write(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> bool {
    spec.is(flag::WRITE)
        || spec.is_script() && Step::parse(ctx, spec, args).needs(spec, args).may_write
        || matches!(spec.id, CommandId::Publish | CommandId::Spublish)
}

/// Runs a command of a client that is subscribed, has begun a transaction, or has set CLIENT REPLY or NO-TOUCH.
fn run_with_modes(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
) -> Flow {
    let client = ctx.client();
    if client.modes.format == ReplyFormat::Resp2
        && client.is_subscribed()
        && !pubsub::is_allowed_while_subscribed(spec.id)
    {
        let text = pubsub::not_allowed_text(spec);
        return refuse(ctx, spec, Failure::failed(&text));
    }
    if client.transaction.is_some() {
        // A command that changes replies or their format has no place within a reply.
        if spec.is(flag::NO_MULTI) {
            let text = "ERR Command not allowed inside a transaction";
            return refuse(ctx, spec, Failure::failed(text));
        }
        let runs_now = matches!(
            spec.id,
            CommandId::Exec
                | CommandId::Discard
                | CommandId::Multi
                | CommandId::Watch
                | CommandId::Quit
                | CommandId::Reset
        );
        if !runs_now {
            return queue(ctx, spec, args);
        }
    }
    let modes = ctx.client().modes;
    let before = ctx.reply.len();
    invalidation::on_request(
        &mut ctx.node.clients,
        &mut ctx.node.listeners,
        ctx.conn,
        spec,
        args,
    );
    ctx.node.engine.keyspace.set_touching(!modes.no_touch);
    let flow = run(ctx, spec, args);
    ctx.node.engine.keyspace.set_touching(true);
    let is_retried = flow.is_retried();
    if !is_retried {
        invalidation::end_exception(ctx.client(), Some(spec));
    }
    if spec.id != CommandId::ClientReply && !is_retried {
        apply_reply_mode(ctx, before);
    }
    match flow {
        Flow::Later(reply) if modes.replies != ReplyMode::On => Flow::Later(LateReply {
            answer: DelayedReply::Nothing,
            ..reply
        }),
        flow => flow,
    }
}

/// Adds a command to the client's transaction.
fn queue(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Flow {
    if let Err((outcome, text)) = cluster_transaction::check_queued(ctx, spec, args) {
        return refuse(ctx, spec, Failure::new(outcome, &text));
    }
    // EXEC decides in a cluster, by the memory of the leader; and for a balancer, which may repeat what was executed.
    let can_evict = ctx.node.config.options.memory.eviction.is_some();
    if spec.is(flag::DENYOOM)
        && !can_evict
        && ctx.node.cluster.is_none()
        && ctx.node.excess_bytes() > 0
        && !ctx.client().connection.is_proxied
    {
        return refuse(ctx, spec, Failure::failed(OUT_OF_MEMORY));
    }
    let queued = ctx
        .client()
        .transaction
        .as_ref()
        .map_or(0, |it| it.weight());
    if queued > LONG_BYTES
        && let Some(flow) = reject_long(ctx, spec, queued + ctx.request.bytes)
    {
        return flow;
    }
    let Some(transaction) = &mut ctx.client().transaction else {
        return Flow::Continue;
    };
    transaction.queue(args);
    let bytes = transaction.bytes();
    if bytes > ctx.node.config.options.request_bytes_max {
        let address = &ctx.client().connection.peer;
        log::warn!(
            "closing client {address}: its transaction of {bytes} bytes exceeds client-query-buffer-limit"
        );
        ctx.reply
            .error("ERR the transaction is larger than client-query-buffer-limit");
        if ctx.client().is_guarded() {
            let notice = ctx.client().connection.marks.of_kill();
            ctx.reply.raw(&notice);
        }
        return Flow::Close;
    }
    let before = ctx.reply.len();
    ctx.reply.simple("QUEUED");
    apply_reply_mode(ctx, before);
    Flow::Continue
}

/// Runs a command that may run, on this node or on another one.
#[inline]
fn run(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Flow {
    stages::command(ctx, spec, args, Destination::Open, handle)
}
