//! Blocked commands that run again, and those whose keys another node leads.
//! See [`exec::blocking`](crate::exec::blocking).

use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::session::RequestId;
use crate::command::{resolve, table};
use crate::compact::CompactSort;
use crate::exec::admit::Needs;
use crate::exec::command::{Handle, Step};
use crate::exec::unit::Unit;
use crate::exec::{blocking, once, run, stages, wake};
use crate::node::clients::answer;
use crate::node::clients::blocked::{BlockedCommand, State};
use crate::node::clients::client::Clients;
use crate::node::clients::ticket::Ticket;
use crate::node::peers::frames::WAITS;
use crate::node::peers::messages;
use crate::node::peers::messages::Message;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::{Node, Waiting};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::topology::map::NodeId;
use crate::wire::reply::{self, encoded};
use crate::wire::request::Args;

use super::forwarding::{forward, outbound};
use super::route::{self, Destination};

fn command_of<'n>(waiting: &'n mut Waiting, ticket: &Ticket) -> Option<&'n mut BlockedCommand> {
    let command = waiting.blocked.commands.get_mut(&ticket.conn);
    command.filter(|command| command.ticket.number == ticket.number)
}

/// A command waits on the node `leader`.
pub fn on_waiting(cx: &mut Cx<'_, Node>, ticket: &Ticket, leader: NodeId) {
    let Some(command) = command_of(&mut cx.app.waiting, ticket) else {
        return;
    };
    command.enter(State::On(leader));
    command.may_be_served |= ticket.command != CommandId::Xread;
    if command.ending.is_some() {
        cx.app.waiting.blocked.due.push(ticket.conn);
    } else {
        cx.net.resume_reading_of(ticket.conn);
        blocking::on_waiting(cx.app, &mut cx.net, ticket.conn);
    }
}

/// A command has found no leader in time. It goes on waiting for one, unless it shall end.
pub fn on_no_leader(cx: &mut Cx<'_, Node>, ticket: &Ticket) {
    let Some(command) = command_of(&mut cx.app.waiting, ticket) else {
        return;
    };
    command.on_attempt_lost();
    match (command.ending, command.may_be_served) {
        (Some(_), true) => {
            let id = command.ticket.id;
            cx.app
                .cluster
                .peers_mut()
                .into_iter()
                .for_each(|peers| peers.session.on_unknown(ticket.shard, id));
            let error = encoded(ticket.format, |it| it.error(answer::UNKNOWN.text));
            on_reply(cx, ticket.conn, (Outcome::Unknown, &error));
        }
        (Some(_), false) => abandon(cx, ticket.conn),
        (None, _) => blocking::on_waiting(cx.app, &mut cx.net, ticket.conn),
    }
}

/// Answers a command with nil for which no leader has removed anything, and lets its leader forget it.
fn abandon(cx: &mut Cx<'_, Node>, conn: ConnId) {
    let blocked = &mut cx.app.waiting.blocked;
    let Some(command) = blocked.commands.get(&conn) else {
        return;
    };
    let (ticket, client) = (command.ticket, command.client);
    match command.state {
        State::On(_) => forward::send_own(
            &mut cx.app.clients,
            &mut cx.app.cluster,
            cx.net.now(),
            ticket.shard,
            false,
            &Message::Unblock(client),
        ),
        _ => drop(blocked.queues.remove_attempts(command.watcher(), None)),
    }
    on_reply(
        cx,
        conn,
        (Outcome::Executed, &reply::encoded_nil_array(ticket.format)),
    );
}

/// This node has disconnected a client. Unless the element of its blocked command is put back, that command ends
/// without a further attempt, and its number is fenced.
pub fn give_up(cx: &mut Cx<'_, Node>, conn: ConnId) {
    let command = cx.app.waiting.blocked.commands.get(&conn);
    let command = command.filter(|it| !resolve::is_put_back(it.ticket.command));
    let (Some(command), Some(peers)) = (command, cx.app.cluster.peers_mut()) else {
        return;
    };
    let (shard, unblock) = (command.ticket.shard, Message::Unblock(command.client));
    peers.session.doubt(shard);
    match command.state.is_running() {
        true => forward::send_own(
            &mut cx.app.clients,
            &mut cx.app.cluster,
            cx.net.now(),
            shard,
            false,
            &unblock,
        ),
        false => abandon(cx, conn),
    }
}

/// The leader has asked for the command of a client again.
pub fn on_ready(clients: &Clients, waiting: &mut Waiting, client: u64) {
    let (blocked, conn) = (&mut waiting.blocked, clients.by_id(client));
    let waits = |conn: &ConnId| {
        blocked
            .commands
            .get(conn)
            .is_some_and(|it| matches!(it.state, State::On(_)))
    };
    let conn = conn.filter(waits);
    blocked.due.extend(conn);
}

/// The leader has served the command with this id. If an attempt other than a withdrawal is running, that gets the
/// same reply.
pub fn on_served(cx: &mut Cx<'_, Node>, client: u64, id: u64, reply: &[u8]) {
    let is_served = |conn: &ConnId| {
        let command = cx.app.waiting.blocked.commands.get(conn);
        command.is_some_and(|it| {
            it.ticket.id.map(RequestId::token) == Some(id)
                && matches!(it.state, State::On(_) | State::Due | State::Withdrawing)
        })
    };
    if let Some(conn) = cx.app.clients.by_id(client).filter(is_served) {
        on_reply(cx, conn, (Outcome::Executed, reply));
    }
}

/// The reply to an attempt. The command may have been served meanwhile.
pub fn on_attempt_reply(
    cx: &mut Cx<'_, Node>,
    ticket: &Ticket,
    (outcome, reply): (Outcome, &[u8]),
) {
    let Some(command) = command_of(&mut cx.app.waiting, ticket) else {
        return;
    };
    if outcome != Outcome::Referred {
        return on_reply(cx, ticket.conn, (outcome, reply));
    }
    let Some(args) = reply.get(1..).and_then(messages::arguments) else {
        let error = encoded(ticket.format, |it| {
            it.error("ERR malformed reply from another node");
        });
        return on_reply(cx, ticket.conn, (Outcome::Failed, &error));
    };
    (command.args, command.ticket.shard) = (args, MAIN);
    command.enter(State::Due);
    // The numbers of this node count for one shard.
    command.ticket.id.take_if(|id| !id.is_of_client());
    cx.app.waiting.blocked.due.push(ticket.conn);
}

/// The leader has not answered an attempt in time, but may still run it. Returns true if another attempt follows.
pub fn on_late(cx: &mut Cx<'_, Node>, request: &ForwardedRequest) -> bool {
    let ReplyTo::Client(ticket) = request.reply_to else {
        return false;
    };
    let is_blocking = request.flags & WAITS != 0;
    let Some(command) = command_of(&mut cx.app.waiting, &ticket)
        .filter(|it| is_blocking && it.state != State::Withdrawing)
    else {
        return false;
    };
    command.on_attempt_lost();
    (command.may_be_served, command.is_repeated) = (true, true);
    if command.ending.is_none() {
        blocking::on_waiting(cx.app, &mut cx.net, ticket.conn);
    }
    true
}

/// Sends a client the reply to its blocked command.
fn on_reply(cx: &mut Cx<'_, Node>, conn: ConnId, reply: (Outcome, &[u8])) {
    if let Some(ticket) = cx
        .app
        .waiting
        .blocked
        .commands
        .get(&conn)
        .map(|it| it.ticket)
    {
        forward::deliver(cx, &ticket, reply);
    }
}

/// At the end of a turn: puts back elements, runs the commands that are due again, and serves clients whose keys have
/// changed outside of a unit. Returns true if there was anything to do.
#[inline(always)]
pub fn advance(cx: &mut Cx<'_, Node>, handle: Handle) -> bool {
    let blocked = &cx.app.waiting.blocked;
    let is_idle = !blocked.queues.has_ready()
        && blocked.due.is_empty()
        && blocked.returned.is_empty()
        && blocked.unseen.is_empty();
    !is_idle && advance_due(cx, handle)
}

#[inline(never)]
fn advance_due(cx: &mut Cx<'_, Node>, handle: Handle) -> bool {
    let blocked = &mut cx.app.waiting.blocked;
    let (mut due, returned) = (
        std::mem::take(&mut blocked.due),
        std::mem::take(&mut blocked.returned),
    );
    // They keep their order on a new leader.
    due.compact_sort_by_key(|conn| blocked.commands.get(conn).map(|command| command.arrival));
    due.dedup();
    // Each goes to the end that it was taken from, so the last one goes first.
    for (ticket, args) in returned.into_iter().rev() {
        put_back(cx, ticket, args.args(), handle);
    }
    due.into_iter().for_each(|conn| retry(cx, conn, handle));
    wake::serve(cx.app, &mut cx.net, handle);
    true
}

/// Submits the command that puts back an element.
fn put_back(cx: &mut Cx<'_, Node>, mut ticket: Ticket, args: Args<'_>, handle: Handle) {
    if cx.app.has_loans() {
        ticket.shard = cx.app.engine.owners().of_key(args.at(1));
    }
    let spec = resolve::command(args).expect("the node has built the command");
    run::resume(cx.app, &mut cx.net, ticket, |ctx| {
        let step = Step::parse(ctx, spec, args);
        let unit = Unit {
            needs: Needs::DUE,
            ..Unit::command(spec, args, &step)
        };
        match stages::submit(ctx, &unit, Destination::Shard(ticket.shard), handle) {
            flow if flow.is_retried() => outbound::send(ctx, &unit, ticket.shard),
            flow => flow,
        }
    });
}

/// Submits the blocked command of a client again: it waits on the present leader, ends, or gets its element.
fn retry(cx: &mut Cx<'_, Node>, conn: ConnId, handle: Handle) {
    let command = cx.app.waiting.blocked.commands.get(&conn);
    let Some(command) = command.filter(|command| !command.state.is_running()) else {
        return;
    };
    let (ticket, args) = (command.ticket, command.args.clone());
    let is_here = cx.app.cluster.is_none() || route::runs_here(cx.app, ticket.shard);
    // The response of an earlier leader was lost.
    let kept = ticket
        .id
        .and_then(|id| once::kept_reply(cx.app, ticket.shard, id));
    if let Some(response) = kept.filter(|it| once::is_referral(it)).map(<[u8]>::to_vec) {
        return on_attempt_reply(cx, &ticket, (Outcome::Referred, &response));
    }
    if blocking::is_given_up(command, &cx.net)
        || command.ending.is_some() && !command.may_be_served && !is_here
    {
        return abandon(cx, conn);
    }
    let (attempt, client, is_repeated) = (command.attempt(), command.client, command.is_repeated);
    set_state(&mut cx.app.waiting, &ticket, State::Running);
    let flow = run::resume(cx.app, &mut cx.net, ticket, |ctx| {
        (
            ctx.request.attempt,
            ctx.request.client,
            ctx.request.is_repeated,
        ) = (attempt, client, is_repeated);
        let (spec, to) = (
            table::spec(ticket.command),
            Destination::Shard(ticket.shard),
        );
        stages::command(ctx, spec, args.args(), to, handle)
    });
    if flow.is_retried() {
        set_state(&mut cx.app.waiting, &ticket, State::Due);
    }
}

fn set_state(waiting: &mut Waiting, ticket: &Ticket, state: State) {
    command_of(waiting, ticket)
        .into_iter()
        .for_each(|command| command.enter(state));
}

/// The link to a node is closed: that node no longer knows the commands that wait there.
pub fn on_link_lost(cx: &mut Cx<'_, Node>, lost: NodeId) {
    move_away(cx, |_, command| command.state == State::On(lost));
}

/// At every tick: commands whose leader was replaced run again.
pub fn tick(cx: &mut Cx<'_, Node>) {
    move_away(cx, |node, command| {
        let is_replaced = |by: NodeId| {
            forward::leader_of(node, command.ticket.shard).is_some_and(|leader| leader != by)
        };
        match command.state {
            State::New | State::Due | State::Running | State::Withdrawing => false,
            State::Here => node
                .cluster
                .peers()
                .is_some_and(|peers| is_replaced(peers.own.node)),
            State::On(leader) => is_replaced(leader),
        }
    });
}

fn move_away(cx: &mut Cx<'_, Node>, has_moved: impl Fn(&Node, &BlockedCommand) -> bool) {
    let commands = cx.app.waiting.blocked.commands.iter();
    let moved = commands.filter(|(_, command)| has_moved(cx.app, command));
    for conn in moved.map(|(&conn, _)| conn).collect::<Vec<_>>() {
        let blocked = &mut cx.app.waiting.blocked;
        let Some(command) = blocked.commands.get_mut(&conn) else {
            continue;
        };
        blocked.queues.remove_attempts(command.watcher(), None);
        command.on_dequeued();
        // With an id, the next leader knows which entries `$` stands for.
        let has_note = command.ticket.id.is_some();
        match !has_note && resolve::reads_from_last(command.args.args()) {
            true => answer::disconnect(cx.app, &mut cx.net, conn),
            false => blocked.due.push(conn),
        }
    }
}
