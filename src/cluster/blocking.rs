//! Blocked clients whose keys another node leads. See [`exec::blocking`](crate::exec::blocking).

use crate::command::id::CommandId;
use crate::command::resolve;
use crate::command::session::RequestId;
use crate::exec::blocking::inverse;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::blocked::{BlockedCommand, Location};
use crate::node::clients::transaction::Watcher;
use crate::node::peers::SESSIONS_VERSION;
use crate::node::peers::frames::{REPEATABLE, WAITS};
use crate::node::peers::request::{ForwardedRequest, PendingReply, ReplyTo};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::topology::map::NodeId;
use crate::wire::reply::{self, ReplyFormat, encoded};

use super::{forward, route};

fn command_of<'n>(node: &'n mut Node, reply: &PendingReply) -> Option<&'n mut BlockedCommand> {
    let command = node.waiting.blocked.commands.get_mut(&reply.conn);
    command.filter(|command| command.reply.number == reply.number)
}

/// A command waits on the node `leader`.
pub fn on_waiting(cx: &mut Cx<'_, Node>, reply: &PendingReply, leader: NodeId) {
    let Some(command) = command_of(cx.app, reply) else {
        return;
    };
    command.location = Location::On(leader);
    command.may_be_served |= reply.command != CommandId::Xread;
    if command.is_withdrawing {
        // A leader of an earlier version, which removes no element for a client that waits.
        abandon(cx, reply.conn);
    } else if command.is_ending {
        cx.app.waiting.blocked.due.push(reply.conn);
    } else {
        cx.net.resume_reading_of(reply.conn);
    }
}

/// A command has found no leader in time. It goes on waiting for one, unless it shall end.
pub fn on_no_leader(cx: &mut Cx<'_, Node>, reply: &PendingReply) {
    let Some(command) = command_of(cx.app, reply) else {
        return;
    };
    command.location = Location::Nowhere;
    match (command.is_ending, command.may_be_served) {
        (true, true) => on_reply(
            cx,
            reply.conn,
            &encoded(reply.format, |it| it.error(answer::UNKNOWN)),
        ),
        (true, false) => abandon(cx, reply.conn),
        (false, _) => {}
    }
}

/// Answers a command with nil for which no leader has removed anything, and lets its leader forget it.
fn abandon(cx: &mut Cx<'_, Node>, conn: ConnId) {
    let Some(command) = cx.app.waiting.blocked.commands.get(&conn) else {
        return;
    };
    let (format, shard, client) = (
        command.reply.format,
        command.shard,
        command.client.to_le_bytes(),
    );
    if let Location::On(_) = command.location {
        forward::send_own(
            cx.app,
            cx.net.now(),
            shard,
            false,
            &[b"UNWATCH", &client, b"B"],
        );
    }
    on_reply(cx, conn, &reply::encoded_nil_array(format));
}

/// The command of a client that waits on another node, with its connection.
fn waiting(node: &Node, client: u64) -> Option<(ConnId, &BlockedCommand)> {
    let conn = node.clients.by_id(client)?;
    let command = node.waiting.blocked.commands.get(&conn)?;
    matches!(command.location, Location::On(_)).then_some((conn, command))
}

/// The leader has asked for the command of a client again.
pub fn on_ready(node: &mut Node, client: u64) {
    if let Some((conn, _)) = waiting(node, client) {
        node.waiting.blocked.due.push(conn);
    }
}

/// The leader has served the command with this id. If an attempt other than a withdrawal is running, that gets the
/// same reply.
pub fn on_served(cx: &mut Cx<'_, Node>, client: u64, id: u64, reply: &[u8]) {
    let is_served = |conn: &ConnId| {
        let command = cx.app.waiting.blocked.commands.get(conn);
        command.is_some_and(|it| {
            it.id.map(RequestId::token) == Some(id)
                && match it.location {
                    Location::On(_) | Location::Nowhere => true,
                    Location::Running => it.is_withdrawing,
                    Location::Here => false,
                }
        })
    };
    if let Some(conn) = cx.app.clients.by_id(client).filter(is_served) {
        on_reply(cx, conn, reply);
    }
}

/// The reply to an attempt. The command may have been served meanwhile.
pub fn on_attempt_reply(cx: &mut Cx<'_, Node>, pending: &PendingReply, reply: &[u8]) {
    if command_of(cx.app, pending).is_some() {
        on_reply(cx, pending.conn, reply);
    }
}

/// The leader has not answered an attempt in time, but may still run it. Returns true if another attempt follows.
pub fn on_late(node: &mut Node, request: &ForwardedRequest) -> bool {
    let ReplyTo::Client(reply) = request.reply_to else {
        return false;
    };
    let is_repeatable = request.flags & (WAITS | REPEATABLE) == WAITS | REPEATABLE;
    let Some(command) = command_of(node, &reply).filter(|it| is_repeatable && !it.is_withdrawing)
    else {
        return false;
    };
    (command.location, command.may_be_served) = (Location::Nowhere, true);
    true
}

/// Sends a client the reply to its blocked command. If it has left and will not repeat the command, its element is put
/// back where it was.
pub fn on_reply(cx: &mut Cx<'_, Node>, conn: ConnId, reply: &[u8]) {
    let Some(&BlockedCommand {
        reply: pending,
        db,
        shard,
        id,
        ..
    }) = cx.app.waiting.blocked.commands.get(&conn)
    else {
        return;
    };
    let reply = answer::end_blocked(cx.app, &mut cx.net, conn, reply);
    if !cx.net.is_disconnecting_of(conn) {
        return forward::deliver(cx, &pending, &reply);
    }
    let is_own = !id.is_some_and(RequestId::is_of_client);
    if let Some(args) = inverse(pending.command, pending.format, &reply).filter(|_| is_own) {
        let request = ForwardedRequest::new(ReplyTo::None, db, ReplyFormat::Resp2, 0, args.args());
        forward::send(cx.app, cx.net.now(), shard, true, request);
    }
}

/// Sends the blocked command of a client to the leader again. Returns false if it has to run on this node.
pub fn retry(cx: &mut Cx<'_, Node>, conn: ConnId) -> bool {
    let command = cx.app.waiting.blocked.commands.get(&conn);
    let Some(command) = command.filter(|command| command.location != Location::Running) else {
        return true;
    };
    // The attempt of a client that has gone must not decide for its next one.
    let is_gone =
        command.ticket().is_of_client() && (command.has_left || cx.net.is_disconnecting_of(conn));
    let is_given_up = command.is_ending && is_gone;
    if !is_given_up && (cx.app.peers.is_none() || route::runs_here(cx.app, command.shard)) {
        return false;
    }
    if is_given_up || command.is_ending && !command.may_be_served {
        abandon(cx, conn);
    } else {
        let (now, random) = (cx.net.now(), cx.net.random());
        forward::send_blocked(cx.app, now, conn, random);
    }
    true
}

/// The link to a node is closed: that node no longer knows the commands that wait there.
pub fn on_link_lost(cx: &mut Cx<'_, Node>, lost: NodeId) {
    move_away(cx, |_, command| command.location == Location::On(lost));
}

/// At every tick: commands whose leader was replaced run again.
pub fn tick(cx: &mut Cx<'_, Node>) {
    move_away(cx, |node, command| {
        let is_replaced =
            |by: NodeId| forward::leader_of(node, command.shard).is_some_and(|leader| leader != by);
        match command.location {
            Location::Running => false,
            Location::Nowhere => true,
            Location::Here => node
                .peers
                .as_ref()
                .is_some_and(|peers| is_replaced(peers.own.node)),
            Location::On(leader) => is_replaced(leader),
        }
    });
}

fn move_away(cx: &mut Cx<'_, Node>, has_moved: impl Fn(&Node, &BlockedCommand) -> bool) {
    let commands = cx.app.waiting.blocked.commands.iter();
    let moved = commands.filter(|(_, command)| has_moved(cx.app, command));
    let has_sessions = cx.app.common_version() >= SESSIONS_VERSION;
    for conn in moved.map(|(&conn, _)| conn).collect::<Vec<_>>() {
        let blocked = &mut cx.app.waiting.blocked;
        blocked
            .queues
            .remove_attempts(Watcher { conn, id: 0 }, None);
        let Some(command) = blocked.commands.get_mut(&conn) else {
            continue;
        };
        let has_waited =
            std::mem::replace(&mut command.location, Location::Nowhere) != Location::Nowhere;
        // With an id, the next leader knows which entries `$` stands for.
        let has_note = has_sessions && command.id.is_some();
        match has_waited && !has_note && resolve::reads_from_last(command.args.args()) {
            true => cx.net.lose(conn),
            false => blocked.due.push(conn),
        }
    }
}
