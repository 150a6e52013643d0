//! A [message](Message) for a shard that this node leads becomes a unit, and is submitted.

use super::validation::OF_READ;
use crate::cluster::members::membership::MembershipRequest;
use crate::cluster::pause;
use crate::cluster::replicas::catch_up;
use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::resolve;
use crate::command::spec::CommandSpec;
use crate::exec::account::{self, Shown};
use crate::exec::admit::Needs;
use crate::exec::command::{Handle, Step};
use crate::exec::unit::{self, Exec, Part, Unit};
use crate::exec::{call, key_search, once, stages};
use crate::features::loans::state::{Loans, Progress};
use crate::features::loans::{cut, inquiry};
use crate::features::moves;
use crate::features::search::{parts, purge};
use crate::node::clients::answer;
use crate::node::clients::ticket::{Origin, Ticket};
use crate::node::clients::transaction::Watcher;
use crate::node::context::{self, Context, Flow};
use crate::node::peers::forwarded::Turn;
use crate::node::peers::frames::{
    self, ACK_ON_LEADER, Head, NO_TOUCH, NO_WRITE_PENDING, REPEATED, Request,
};
use crate::node::peers::messages::{self, Attempt, Message};
use crate::node::stats::tally::Tally;
use crate::node::waits::Reason;
use crate::node::{Node, Scratch, catalog};
use crate::order::outcome::{Outcome, Refusal};
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::Reply;
use crate::wire::request::{Args, OwnedArgs};

use super::{fence, sessions, wait};
use crate::cluster::members::membership;
use crate::cluster::route::Destination;

/// The response to a command that must not be forwarded.
const NOT_FORWARDABLE: &str = "ERR this command cannot be forwarded";

/// Runs a request that has arrived on a link, in its turn. `is_own`: this node has sent it. Returns what it has to
/// wait for, if it has not ended.
pub fn run(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (link, turn, is_own): (ConnId, Turn, bool),
    request: &Request<'_>,
    progress: Option<&mut Progress>,
    handle: Handle,
) -> Option<Reason> {
    let Head {
        id,
        shard,
        format,
        flags,
        ..
    } = request.head;
    let (mut out, started) = (
        std::mem::take(&mut node.scratch.forwarded),
        node.metrics.clock(),
    );
    // The reply is copied into a frame, and that to the link.
    let reply = node.reply(&mut out, format, 3);
    let mut ctx = Context::new(node, net, reply, link);
    ctx.progress = progress;
    ctx.node.engine.keyspace.set_touching(flags & NO_TOUCH == 0);
    let flow = match Message::decode(request.args, flags) {
        Ok((spec, message)) => {
            state_facts(&mut ctx, request, spec, &message, is_own);
            Received {
                spec,
                shard,
                turn,
                is_own,
                handle,
            }
            .run(&mut ctx, request.args, message)
        }
        Err(text) => {
            ctx.reply.error_bytes(&text);
            Flow::Continue
        }
    };
    ctx.node.engine.keyspace.set_touching(true);
    ctx.reply.fail_if_over_limit(0);
    let outcome = ctx.outcome;
    if has_failed_alone(outcome) && !flow.is_unfinished() {
        once::note_unlogged(&mut ctx.node.cluster, ctx.request.id, ctx.request.ticket);
    }
    match flow {
        _ if ctx.is_held || flow.is_unfinished() => {}
        Flow::Continue => answer::respond_with(&mut node.cluster, link, id, (outcome, &out)),
        _ => {
            out.clear();
            Reply::new(&mut out, format).error(NOT_FORWARDABLE);
            answer::respond_with(&mut node.cluster, link, id, (Outcome::Failed, &out));
        }
    }
    node.scratch.forwarded = Scratch::reuse(out);
    if let Some(peers) = node.cluster.peers_mut() {
        peers.forwarded.turn_nanos += node.metrics.clock().saturating_sub(started);
    }
    match flow {
        Flow::Waits(reason) => Some(reason),
        Flow::Drain => Some(Reason::Order),
        _ => None,
    }
}

/// Whether a request has failed, and the later ones of its connection may still run. A fence rejects those too.
fn has_failed_alone(outcome: Outcome) -> bool {
    !matches!(
        outcome,
        Outcome::Executed | Outcome::Referred | Outcome::Refused(Refusal::Fenced)
    )
}

/// Makes a request the present one.
fn state_facts(
    ctx: &mut Context<'_, '_, '_>,
    request: &Request<'_>,
    spec: &CommandSpec,
    message: &Message<'_>,
    is_own: bool,
) {
    let head = request.head;
    let (client, attempt) = match *message {
        Message::Blocking {
            client, attempt, ..
        } => (client, attempt),
        Message::Revoke(_) => (0, Attempt::Revoke),
        _ => (0, Attempt::Wait),
    };
    let id = head.request.filter(|_| {
        resolve::is_unit(spec) || catalog::is_change(spec.id) || moves::commands::is_move(spec.id)
    });
    let has_waited = || {
        ctx.node.waiting.blocked.queues.has(Watcher {
            conn: ctx.conn,
            id: client,
        })
    };
    let is_validation = matches!(
        message,
        Message::Watch(OF_READ.., _)
            | Message::Transaction {
                client: Some(OF_READ..),
                ..
            }
    );
    let is_again = attempt == Attempt::Withdraw
        || is_validation
        || client != 0 && has_waited()
        || matches!(
            message,
            Message::Return(_)
                | Message::Revoke(_)
                | Message::Part(_)
                | Message::Find(..)
                | Message::Found(..)
        );
    ctx.db = head.db;
    ctx.pipeline = (!request.pipeline.is_empty()).then(|| request.pipeline.into());
    ctx.request = context::Request {
        ticket: Some(Ticket {
            origin: Origin::Peer,
            conn: ctx.conn,
            number: head.id,
            format: head.format,
            command: spec.id,
            db: head.db,
            shard: head.shard,
            flags: 0,
            id,
        }),
        bytes: request.args.iter().map(<[u8]>::len).sum(),
        client,
        serial: head.id,
        guard: head.guard,
        is_repeated: head.flags & REPEATED != 0,
        follows_write: head.flags & NO_WRITE_PENDING == 0,
        acks_on_leader: head.flags & ACK_ON_LEADER != 0,
        attempt,
        tally: match () {
            () if is_own => own_tally(&ctx.node.loans, head.client),
            () if is_again => Tally::Again,
            () => Tally::First { is_own: false },
        },
        ..context::Request::with_id(id)
    };
}

/// The tally of a request that this node has sent to itself. A referral has that of the original request.
fn own_tally(loans: &Loans, client: u64) -> Tally {
    let referral = loans.referral(client);
    referral.map_or(Tally::Looped, |it| it.tally)
}

/// A request that this node executes as the leader of its shard.
struct Received {
    spec: &'static CommandSpec,
    shard: u16,
    turn: Turn,
    /// Whether this node has sent it to itself.
    is_own: bool,
    handle: Handle,
}

impl Received {
    fn run(&self, ctx: &mut Context<'_, '_, '_>, args: Args<'_>, message: Message<'_>) -> Flow {
        let (spec, shard) = (self.spec, self.shard);
        unit::advance_time(ctx);
        match message {
            Message::Command(args) if spec.parser.is_none() => self.run_other(ctx, args),
            Message::Command(args) | Message::Blocking { args, .. } | Message::Revoke(args) => {
                self.run_command(ctx, args, None)
            }
            Message::Search(permit, args) => {
                ctx.permit = Some(permit);
                self.run_command(ctx, args, None)
            }
            Message::Purge(token, index) => purge::serve(ctx, shard, token, index),
            Message::Return(args) => self.run_command(ctx, args, Some(Needs::DUE)),
            Message::Script(Ok(call))
                if call::lacks_library(&ctx.node.scripts, &ctx.node.cluster, &call) =>
            {
                Flow::Waits(Reason::Catalog)
            }
            Message::Script(call) => {
                let step = Step::Script(call::of_node(&mut ctx.node.scripts, &call));
                self.submit(ctx, &Unit::command(spec, args, &step))
            }
            Message::Transaction {
                client,
                watched,
                parts,
                ..
            } => {
                let watched = client.and_then(|client| self.watches(ctx, client, watched));
                self.run_transaction(ctx, args.take(1), parts, watched)
            }
            Message::Watch(client, keys) => {
                failpoint::reach(Point::WatchServed);
                let unit = Unit::watch(self.watcher(ctx, client), keys);
                let shown =
                    || frames::command(&args.take(1).iter().chain(keys.iter()).collect::<Vec<_>>());
                account::call(ctx, spec, Shown::Built(&shown), |ctx| {
                    self.submit(ctx, &unit)
                })
            }
            Message::Unwatch(client) => {
                ctx.node.end_watches(self.watcher(ctx, client), Some(shard));
                ctx.reply.ok();
                Flow::Continue
            }
            Message::Unblock(client) => {
                ctx.request.client = client;
                ctx.remove_attempts();
                ctx.reply.ok();
                Flow::Continue
            }
            // The layout is on its way, and gives a cursor its meaning.
            Message::Part(_) if ctx.node.engine.owners().layout().is_none() => {
                Flow::Waits(Reason::Layout)
            }
            Message::Part(args) => {
                ctx.progress.iter_mut().for_each(|it| it.is_part = true);
                self.run_command(ctx, args, None)
            }
            Message::Ask(id, guard, numbers) => inquiry::answer(ctx, shard, (id, guard), numbers),
            Message::Recall(client, ids) => {
                ctx.node.recall_units(((ctx.conn, shard), client), ids);
                ctx.reply.ok();
                Flow::Continue
            }
            Message::Query(part) => parts::serve(ctx, shard, part),
            Message::Find(id, pattern) => key_search::find(ctx, shard, id, pattern),
            Message::Found(id, version) => key_search::found(ctx, shard, id, version),
            Message::ReadIndex => catch_up::serve(ctx, shard),
            Message::Pause(state) => pause::serve(ctx, shard, state),
            Message::Census(count) => moves::sizes::serve(ctx, shard, count),
            Message::Grow(shards, weight) => {
                membership::decide(ctx, &MembershipRequest::Grow(shards, weight))
            }
            Message::Fence(session, numbers) => fence::serve(ctx, shard, session, numbers),
            Message::Acknowledge(session, numbers) => sessions::serve(ctx, shard, session, numbers),
        }
    }

    fn submit(&self, ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>) -> Flow {
        match self.turn == Turn::Overtakes && unit.needs.may_write {
            true => Flow::Waits(Reason::Order),
            false => stages::submit(ctx, unit, Destination::Here(self.shard), self.handle),
        }
    }

    /// The client with this id. One of this node has the same watches whether or not its requests are forwarded.
    fn watcher(&self, ctx: &Context<'_, '_, '_>, id: u64) -> Watcher {
        let own = ctx.node.clients.by_id(id).filter(|_| self.is_own);
        Watcher {
            conn: own.unwrap_or(ctx.conn),
            id,
        }
    }

    /// The client of a transaction if it watches keys of this shard, and how many. Lenders check their own.
    fn watches(
        &self,
        ctx: &Context<'_, '_, '_>,
        client: u64,
        count: u32,
    ) -> Option<(Watcher, usize)> {
        let crossing = ctx.progress.as_ref().and_then(|it| it.crossing.as_ref());
        let Some(crossing) = crossing.filter(|_| count < u32::MAX) else {
            return Some((self.watcher(ctx, client), count as usize));
        };
        let own = crossing
            .watched
            .keys
            .iter()
            .filter(|(_, key)| ctx.node.engine.owners().of_key(key) == self.shard);
        Some((self.watcher(ctx, client), own.count())).filter(|&(_, count)| count > 0)
    }

    /// Runs a command on keys, with its own needs or these.
    fn run_command(
        &self,
        ctx: &mut Context<'_, '_, '_>,
        args: Args<'_>,
        needs: Option<Needs>,
    ) -> Flow {
        if self.spec.parser.is_none() || !self.spec.takes(args.len()) {
            return ctx.error(NOT_FORWARDABLE);
        }
        let step = Step::parse(ctx, self.spec, args);
        let mut unit = Unit::command(self.spec, args, &step);
        unit.needs = needs.unwrap_or(unit.needs);
        self.submit(ctx, &unit)
    }

    /// Runs a request that is no unit.
    fn run_other(&self, ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
        let command = self.spec.id;
        if let Some(request) = membership::parse(command, args) {
            membership::decide(ctx, &request)
        } else if catalog::is_change(command) {
            membership::decide_on_contents(ctx, command, args)
        } else if matches!(command, CommandId::Wait | CommandId::Waitaof) {
            wait::leader::serve(ctx, command, args, self.shard)
        } else if command == CommandId::Backup && self.shard == MAIN && ctx.progress.is_some() {
            cut::serve(ctx, args)
        } else if self.shard == MAIN
            && let Some(flow) = moves::commands::serve(ctx, command, args)
        {
            flow
        } else {
            ctx.error(NOT_FORWARDABLE)
        }
    }

    fn run_transaction(
        &self,
        ctx: &mut Context<'_, '_, '_>,
        shown: Args<'_>,
        parts: Args<'_>,
        watched: Option<(Watcher, usize)>,
    ) -> Flow {
        let commands: Option<Vec<OwnedArgs>> = parts.iter().map(messages::arguments).collect();
        let parts = commands
            .as_ref()
            .and_then(|all| all.iter().map(|it| Part::decode(it.args())).collect());
        let Some(parts) = parts else {
            return ctx.error("ERR malformed EXEC from another node");
        };
        let exec = Exec {
            parts,
            watched,
            queued: None,
        };
        let mut calls = exec
            .parts
            .iter()
            .filter_map(|part| part.call.as_ref()?.as_ref().ok());
        if calls.any(|call| call::lacks_library(&ctx.node.scripts, &ctx.node.cluster, call)) {
            return Flow::Waits(Reason::Catalog);
        }
        failpoint::reach(Point::TransactionServed);
        let unit = Unit::transaction(ctx, &exec);
        account::call(ctx, self.spec, Shown::Args(shown), |ctx| {
            self.submit(ctx, &unit)
        })
    }
}
