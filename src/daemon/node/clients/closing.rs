//! The [last replies](crate::order::closing) to a client that is disconnected amid a pipeline with a write.
//!
//! ```text
//!   begin ─▶ errors for the pending commands ─▶ the session refuses its remaining requests ─▶ finish: sent, closed
//! ```
//!
//! The errors are withheld until the end. Otherwise the client could react to them, and its next command would be
//! refused as if it were part of the pipeline.

use crate::command::id::CommandId;
use crate::command::resolve;
use crate::node::clients::client::Clients;
use crate::node::{Config, Node, Waiting};
use crate::order::closing::{self, NOT_EXECUTED, Unanswered};
use crate::order::mark::Mark;
use crate::order::outcome::Failure;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::wire::reply;
use crate::wire::request::Args;

use super::client::{Client, ReplyMode};
use super::marks::Marks;
use super::message::Message;
use super::reply_queue::Place;

/// Bytes of errors that are withheld. A client that has sent a longer pipeline gets them as they arise.
const WITHHELD_BYTES_MAX: usize = 256 << 10;

/// Whether a client is disconnected, or only waits for its last replies.
pub fn has_begun(clients: &Clients, net: &Net<'_, Node>, conn: ConnId) -> bool {
    let client = clients.get(conn);
    net.is_disconnecting_of(conn) || client.is_some_and(|it| it.pending.last_replies.is_some())
}

/// Whether a client may get errors before a disconnect at all.
fn accepts_errors(config: &Config, client: &Client) -> bool {
    // A balancer repeats the requests or answers them itself, and a front end has its own protocol.
    let is_direct = client.connection.guard.is_none() && client.pending.unconverted.is_none();
    is_direct && config.options.answers_before_closing
}

/// What each pending number of a client stands for, and then the command in which its session waits.
fn unanswered(waiting: &Waiting, client: &Client) -> Vec<Unanswered> {
    let queue = &client.pending.queue;
    let blocked = waiting.blocked.commands.get(&client.conn);
    let kind = |(number, place): (u64, Place)| {
        let is_blocked = blocked.is_some_and(|it| it.ticket.number == number);
        let has_reply = queue.early_reply(number).is_some();
        match place.kind {
            _ if is_blocked => Unanswered::Blocking,
            Unanswered::Blocking if has_reply => Unanswered::Write,
            kind => kind,
        }
    };
    let mut kinds: Vec<Unanswered> = queue.places().map(kind).collect();
    if client.is_waiting {
        // No error can follow the beginning of a reply, and SYNC sends that at once.
        let has_begun_reply =
            client.has_begun_reply || client.connection.last_command == Some(CommandId::Sync);
        let accepts_error = !has_begun_reply && client.modes.replies == ReplyMode::On;
        kinds.push(match accepts_error {
            true => Unanswered::Task,
            false => Unanswered::Blocking,
        });
    }
    kinds
}

/// How many of the [`unanswered`] commands of a client get a reply before a disconnect; `None`: it is only closed.
fn answered_count(config: &Config, client: &Client, kinds: &[Unanswered]) -> Option<usize> {
    if !accepts_errors(config, client) {
        return None;
    }
    let lacks_reply = !kinds.is_empty() || client.pending.has_kept_input;
    let follows_write = lacks_reply && client.pending.pipeline.has_write();
    closing::answered_count(kinds, follows_write)
}

/// Whether a client would get errors if it were disconnected now.
pub fn needs_errors(node: &Node, conn: ConnId) -> bool {
    let client = node.clients.get(conn);
    client.is_some_and(|it| {
        answered_count(&node.config, it, &unanswered(&node.waiting, it)).is_some()
    })
}

/// Whether `UNKNOWN` would be among those errors.
pub fn has_unanswered_write(node: &Node, conn: ConnId) -> bool {
    let client = node
        .clients
        .get(conn)
        .filter(|it| accepts_errors(&node.config, it));
    client.is_some_and(|it| unanswered(&node.waiting, it).contains(&Unanswered::Write))
}

/// Before the connection of a balancer is closed: sends it a mark if every request that has started has its reply. The
/// balancer then reports no unknown outcome for the requests that are still on their way.
pub(super) fn mark_if_answered(
    clients: &Clients,
    waiting: &Waiting,
    net: &mut Net<'_, Node>,
    conn: ConnId,
) {
    let Some(client) = clients.get(conn) else {
        return;
    };
    let is_balancer =
        client.is_guarded() && client.connection.is_proxied && client.connection.marks == Marks::On;
    let has_unsent = client.pending.count > 0 || client.pending.queue.bytes() > 0;
    let may_be_running = client.is_waiting || waiting.script.is_some();
    if is_balancer && !has_unsent && !may_be_running {
        let mut mark = Vec::new();
        Mark::Answered.write(&mut mark);
        net.write_to(conn, &mark);
    }
}

/// A failure as this client receives it.
fn error(client: &Client, failure: Failure<'_>) -> Vec<u8> {
    let error = reply::encoded(client.modes.format, |it| it.error(failure.text));
    client
        .connection
        .marks
        .with_outcome(failure.outcome, &error)
}

/// Closes the connection of a client, after errors for its remaining requests if their pipeline writes.
pub(super) fn begin(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    if has_begun(&node.clients, net, conn) {
        return;
    }
    let Some(client) = node.clients.get(conn) else {
        return net.lose(conn);
    };
    let kinds = unanswered(&node.waiting, client);
    let Some(count) = answered_count(&node.config, client, &kinds) else {
        mark_if_answered(&node.clients, &node.waiting, net, conn);
        return net.lose(conn);
    };
    let queue = &client.pending.queue;
    let mut out = Vec::new();
    for ((number, place), kind) in queue.places().zip(&kinds[..count]) {
        match queue.early_reply(number) {
            Some(reply) => out.extend_from_slice(reply),
            None => out.extend(error(client, kind.failure()).repeat(place.replies as usize)),
        }
        out.extend_from_slice(queue.messages_after(number));
    }
    // The command in which the session waits has no place in the queue.
    if kinds[..count].last() == Some(&Unanswered::Task) {
        out.extend(error(client, Unanswered::Task.failure()));
    }
    // An element is put back only for a connection that is closed, so a blocking command must not wait for that.
    let may_refuse_more =
        !kinds.contains(&Unanswered::Blocking) && client.modes.replies == ReplyMode::On;
    if let Some(client) = node.clients.get_mut(conn) {
        client.pending.last_replies = Some(out);
    }
    match may_refuse_more {
        true => net.post(conn, Message::Refuse),
        false => finish(&mut node.clients, net, conn),
    }
}

/// Adds the error for a request that has not started. Returns false if the connection is closed in its place.
pub fn refuse(
    clients: &mut Clients,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    args: Args<'_>,
) -> bool {
    let gets_no_error = resolve::command(args).is_some_and(|spec| {
        resolve::may_wait(spec, args) || matches!(spec.id, CommandId::Quit | CommandId::ClientReply)
    });
    if gets_no_error {
        return false;
    }
    let Some(client) = clients.get_mut(conn) else {
        return false;
    };
    let error = error(client, NOT_EXECUTED);
    let out = client.pending.last_replies.get_or_insert_default();
    out.extend(error);
    if out.len() > WITHHELD_BYTES_MAX {
        net.write_buf_to(conn, out);
    }
    true
}

/// Sends the errors that were withheld, if there are any, and closes the connection.
pub fn finish(clients: &mut Clients, net: &mut Net<'_, Node>, conn: ConnId) {
    let client = clients.get_mut(conn);
    if let Some(out) = client.and_then(|it| it.pending.last_replies.as_mut()) {
        net.write_buf_to(conn, out);
    }
    net.lose(conn);
}
