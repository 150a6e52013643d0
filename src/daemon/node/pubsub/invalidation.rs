//! Messages of client-side caching: which keys a client has to remove from its cache.
//!
//! ```text
//!   client ─ GET k ─▶ k is noted for the client ─▶ leader ─▶ reply ─▶ client
//!   a change to k ─▶ invalidate k ─▶ the pending replies; after one that reads k: invalidate k
//! ```
//!
//! A message precedes every reply that may depend on its change, so it is sent before all pending ones. One of those
//! may still contain the former value. Therefore a key is noted when its read is requested, and such a reply is
//! followed by the message once more. As in Redis, the message about a client's own write follows the reply to that.
//!
//! Changes are those of the shards that this node leads, and those that [other
//! nodes](crate::cluster::pubsub::broadcast) report. If such reports may be lost, every client has to empty its cache.
//!
//! Messages are sent while no session runs, so that none stands within a reply.

use std::sync::Arc;

use crate::command::id::CommandId;
use crate::command::resolve;
use crate::command::spec::{CommandSpec, flag};
use crate::machine::account::Account;
use crate::node::clients::ticket::Ticket;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::tracking::{Invalidation, Mode, Writer};
use crate::node::clients::client::{Client, Clients};
use crate::node::clients::output;
use crate::node::{Config, Listeners, Node, Waiting};

/// The channel of the messages to clients that use RESP2.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// Notes that a client requests these keys, if it caches them.
fn on_read<'k>(
    clients: &mut Clients,
    listeners: &mut Listeners,
    conn: ConnId,
    keys: impl Iterator<Item = &'k [u8]>,
) {
    let Some(client) = clients.get_mut(conn) else {
        return;
    };
    let Some(tracking) = client.tracking.as_mut().filter(|it| it.may_cache()) else {
        return;
    };
    for key in keys {
        tracking.on_requested(client.pending.queue.assigned(), key);
        if tracking.notes_reads() {
            listeners.tracking.on_read(conn, key);
        }
    }
}

/// Notes the keys that a script of a client has read; `None`: they are unknown, so that its reply must not stay in the
/// cache. `number`: the place of that reply, unless it is the next one.
pub fn on_script(
    clients: &mut Clients,
    listeners: &mut Listeners,
    conn: ConnId,
    number: Option<u64>,
    keys: Option<Args<'_>>,
) {
    let Some(client) = clients.get_mut(conn) else {
        return;
    };
    let (table, Some(tracking)) = (&mut listeners.tracking, &mut client.tracking) else {
        return;
    };
    let Some(keys) = keys else {
        tracking.add(Invalidation::All, true);
        table.with_messages.insert(conn);
        return;
    };
    for key in keys.iter() {
        tracking.on_requested(number.unwrap_or(client.pending.queue.assigned()), key);
        if tracking.mode != Mode::Broadcast {
            table.on_read(conn, key);
        }
    }
}

/// As [`on_script`], after the report of a leader. If that `may_be_late`, changes of its keys may have preceded it.
pub fn on_forwarded_script(
    clients: &mut Clients,
    listeners: &mut Listeners,
    ticket: &Ticket,
    keys: Option<Args<'_>>,
    may_be_late: bool,
) {
    let client = clients.get_mut(ticket.conn);
    let (table, Some(tracking)) = (
        &mut listeners.tracking,
        client.and_then(|it| it.tracking.as_mut()),
    ) else {
        return;
    };
    let keys = keys.filter(|_| ticket.number >= tracking.emptied_before);
    for key in keys.iter().filter(|_| may_be_late).flat_map(|it| it.iter()) {
        if table.may_have_changed(key, tracking.changes_before) {
            tracking.add(Invalidation::Keys(vec![key.into()]), true);
            table.with_messages.insert(ticket.conn);
        }
    }
    on_script(clients, listeners, ticket.conn, Some(ticket.number), keys);
}

/// Notes the keys that the next request of a client reads, and forgets those of the answered ones. A script counts when
/// it has run.
pub fn on_request(
    clients: &mut Clients,
    listeners: &mut Listeners,
    conn: ConnId,
    spec: &CommandSpec,
    args: Args<'_>,
) {
    let Some(client) = clients.get_mut(conn) else {
        return;
    };
    let Some(tracking) = &mut client.tracking else {
        return;
    };
    tracking.keep_requested(&client.pending.queue.pending());
    tracking.uses_data = spec.is(flag::READONLY)
        || spec.is(flag::WRITE)
        || spec.is_script()
        || spec.id == CommandId::Exec;
    if client.pending.count == 0 {
        tracking.changes_before = listeners.tracking.changes;
        tracking.has_recent_read = false;
    }
    let transaction = client
        .transaction
        .as_ref()
        .filter(|_| spec.id == CommandId::Exec);
    let queued = transaction.map(|transaction| Arc::clone(&transaction.queued));
    on_command(clients, listeners, conn, spec, args);
    for args in queued
        .iter()
        .flat_map(|queued| queued.iter())
        .map(OwnedArgs::args)
    {
        if let Some(spec) = resolve::command(args) {
            on_command(clients, listeners, conn, spec, args);
        }
    }
}

/// Notes the keys that one command of a client reads.
pub fn on_command(
    clients: &mut Clients,
    listeners: &mut Listeners,
    conn: ConnId,
    spec: &CommandSpec,
    args: Args<'_>,
) {
    if spec.is(flag::READONLY) && !spec.is_script() {
        on_read(
            clients,
            listeners,
            conn,
            spec.keys.positions(args).map(|at| args.at(at)),
        );
    }
}

/// Ends the exception that CLIENT CACHING has made. It concerns the next command, or transaction, of another kind.
pub fn end_exception(client: &mut Client, command: Option<&CommandSpec>) {
    let is_about_client = command.is_some_and(|spec| spec.name.starts_with("client"));
    let is_over = client.transaction.is_none() && !is_about_client;
    if let Some(tracking) = client.tracking.as_mut().filter(|_| is_over) {
        tracking.is_exception = false;
    }
}

/// Ends CLIENT TRACKING of a client.
pub fn disable(node: &mut Node, conn: ConnId) {
    let client = node.clients.get_mut(conn);
    if let Some(tracking) = client.and_then(|client| client.tracking.take()) {
        node.listeners.tracking.remove(conn, &tracking.prefixes);
        node.update_recording();
    }
}

/// A key of a shard that this node leads was changed.
pub fn on_change(node: &mut Node, key: &[u8], writer: Writer) {
    if let Some(peers) = node.cluster.peers_mut() {
        peers.broadcast.add_changed(key, writer);
    }
    invalidate(&mut node.clients, &mut node.listeners, key, writer);
}

/// All keys of a shard that this node leads may have changed.
pub fn on_all_changed(node: &mut Node, writer: Writer) {
    if let Some(peers) = node.cluster.peers_mut() {
        peers.broadcast.add_all_changed(writer);
    }
    invalidate_all_by(&mut node.clients, &mut node.listeners, writer);
}

/// Adds messages about a changed key.
pub fn invalidate(clients: &mut Clients, listeners: &mut Listeners, key: &[u8], writer: Writer) {
    let table = &mut listeners.tracking;
    if table.is_empty() {
        return;
    }
    for conn in table.on_change(key, writer.conn) {
        let client = clients.get_mut(conn);
        let Some(tracking) = client.and_then(|client| client.tracking.as_mut()) else {
            continue;
        };
        if tracking.skips_own && conn == writer.conn {
            // A read that follows the write, even in the same transaction or script, is noted before this change. The
            // report of another node may also follow the reply.
            if tracking.has_recent_read || writer.request != 0 {
                table.on_read(conn, key);
            }
        } else if tracking.mode != Mode::Broadcast {
            tracking.add(Invalidation::Keys(vec![key.into()]), conn == writer.conn);
            table.with_messages.insert(conn);
        }
    }
}

/// Lets every client empty its cache.
pub fn invalidate_all(clients: &mut Clients, listeners: &mut Listeners) {
    invalidate_all_by(clients, listeners, Writer::NONE);
}

/// Lets every client empty its cache, because of a command of this writer.
pub fn invalidate_all_by(clients: &mut Clients, listeners: &mut Listeners, writer: Writer) {
    let table = &mut listeners.tracking;
    table.forget_all();
    for &conn in &table.clients {
        if let Some(client) = clients.get_mut(conn)
            && let Some(tracking) = &mut client.tracking
        {
            tracking.emptied_before = client.pending.queue.assigned();
            tracking.add(Invalidation::All, conn == writer.conn);
            table.with_messages.insert(conn);
        }
    }
}

/// Sends the messages whose time has come: before replies that follow changes, and at the end of each turn.
#[inline(always)]
pub fn send(node: &mut Node, net: &mut Net<'_, Node>) {
    if !node.listeners.tracking.is_empty() {
        send_to_all(node, net);
    }
}

#[inline(never)]
fn send_to_all(node: &mut Node, net: &mut Net<'_, Node>) {
    limit_keys(node);
    add_broadcasts(&mut node.clients, &mut node.listeners, &node.memory.account);
    for conn in std::mem::take(&mut node.listeners.tracking.with_messages) {
        send_to(node, net, conn);
    }
}

/// Sends the messages to one client whose time has come.
pub fn send_to(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    place_new(&mut node.clients, &node.waiting, conn);
    let Some(client) = node.clients.get_mut(conn) else {
        return;
    };
    let next = client.pending.queue.next_number();
    let Some(tracking) = &mut client.tracking else {
        return;
    };
    let due = tracking.take_before(next).into_iter();
    let due = Vec::from_iter(due.map(|it| within_memory(it, &node.memory.account)));
    if tracking.is_waiting() {
        node.listeners.tracking.with_messages.insert(conn);
    }
    if !due.is_empty() {
        send_due(&mut node.clients, &node.config, net, conn, &due);
    }
}

/// Sends messages after the finished replies of their client and before its next ones, also on another connection.
pub fn send_due(
    clients: &mut Clients,
    config: &Config,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    due: &[Invalidation],
) {
    let Some(client) = clients.get_mut(conn) else {
        return;
    };
    let redirect = client.tracking.as_ref().map_or(0, |it| it.redirect);
    let mut corked = client.pending.queue.uncork();
    output::send(clients, net, conn, &mut corked, Vec::new());
    let other = clients.by_id(redirect).filter(|_| redirect != 0);
    if other.is_some() {
        net.send_now(conn);
    }
    due.iter()
        .for_each(|message| send_message(clients, config, net, conn, message));
    if let Some(other) = other {
        net.send_now(other);
    }
}

/// Forgets keys beyond `tracking-table-max-keys` or an eighth of the memory. Their readers get a message, because they
/// would not hear of changes.
fn limit_keys(node: &mut Node) {
    const MEMORY_DIVISOR: usize = 8;
    let bytes_max = node.memory.account.bytes_max() / MEMORY_DIVISOR;
    let keys_max = node.config.options.tracking_keys_max;
    let table = &mut node.listeners.tracking;
    while let Some((key, readers)) = table.remove_excess(keys_max, bytes_max) {
        for conn in readers {
            let client = node.clients.get_mut(conn);
            let tracking = client.and_then(|client| client.tracking.as_mut());
            if let Some(tracking) = tracking.filter(|it| it.mode != Mode::Broadcast) {
                tracking.add(Invalidation::Keys(vec![key.clone()]), true);
                table.with_messages.insert(conn);
            }
        }
    }
}

/// Adds the messages of this turn for clients with prefixes. None of them gets the name of a key that it may not read.
fn add_broadcasts(clients: &mut Clients, listeners: &mut Listeners, account: &Account) {
    let table = &mut listeners.tracking;
    for prefix in table.prefixes.values_mut() {
        let changed = std::mem::take(&mut prefix.changed);
        if changed.is_empty() {
            continue;
        }
        for &conn in &prefix.clients {
            let Some(client) = clients.get_mut(conn) else {
                continue;
            };
            let (login, Some(tracking)) = (&client.connection.login, &mut client.tracking) else {
                continue;
            };
            let is_own = |writer: &ConnId| tracking.skips_own && *writer == conn;
            let others = changed.iter().filter(|(_, writer)| !is_own(writer));
            let keys = others.map(|(key, _)| key);
            let keys = keys.filter(|key| login.may_track(key)).cloned();
            let keys: Vec<Box<[u8]>> = keys.collect();
            if !keys.is_empty() {
                let is_own = changed.values().all(|&writer| writer == conn);
                tracking.add(within_memory(Invalidation::Keys(keys), account), is_own);
                table.with_messages.insert(conn);
            }
        }
    }
}

/// The same message, or one about all keys if it is long and the process cannot hold a copy for each client.
fn within_memory(message: Invalidation, account: &Account) -> Invalidation {
    const SHORT_BYTES: usize = 1 << 10;
    match account.spare() < 0 && message.bytes() > SHORT_BYTES {
        true => Invalidation::All,
        false => message,
    }
}

/// Gives the new messages to a client their places among its replies.
fn place_new(clients: &mut Clients, waiting: &Waiting, conn: ConnId) {
    let Some(client) = clients.get_mut(conn) else {
        return;
    };
    let Some(tracking) = client.tracking.as_mut().filter(|it| it.has_new()) else {
        return;
    };
    // A blocking command delays no message: it may wait without end.
    let blocked = waiting.blocked.commands.get(&conn).map(|it| it.ticket);
    let queue = &mut client.pending.queue;
    let own_after = blocked
        .or(client.pending.wait)
        .map_or(queue.assigned(), |it| it.number);
    tracking.keep_requested(&queue.pending());
    for (number, key) in tracking.place_new(own_after) {
        let message = Invalidation::Keys(vec![key]);
        match tracking.redirect {
            0 => encode(
                queue.following(number),
                client.modes.format,
                false,
                &message,
            ),
            _ => tracking.place(number + 1, message),
        }
    }
}

/// The client with this id, if it can get the messages of another one. Nodes and HTTP clients cannot.
pub fn receiver(clients: &Clients, id: u64) -> Option<&Client> {
    let client = clients.get(clients.by_id(id)?)?;
    let is_receiver = client.peer.is_none() && client.pending.unconverted.is_none();
    Some(client).filter(|_| is_receiver)
}

/// Sends a message for the client `conn`, to itself or to the client that it has chosen.
fn send_message(
    clients: &mut Clients,
    config: &Config,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    message: &Invalidation,
) {
    let Some(client) = clients.get(conn) else {
        return;
    };
    let redirect = client.tracking.as_ref().map_or(0, |it| it.redirect);
    let receiver = match redirect {
        0 => Some(client),
        id => receiver(clients, id).filter(|it| !net.is_disconnecting_of(it.conn)),
    };
    let mut out = Vec::new();
    let to = receiver.map_or(conn, |receiver| receiver.conn);
    match receiver {
        Some(receiver) => {
            let is_subscribed = redirect != 0 && receiver.is_subscribed();
            encode(&mut out, receiver.modes.format, is_subscribed, message);
        }
        None => {
            if client.modes.format != ReplyFormat::Resp2 {
                let mut push = Reply::new(&mut out, client.modes.format);
                push.push(2);
                push.bulk(b"tracking-redir-broken");
                push.int(redirect.cast_signed());
            }
            let client = clients.get_mut(conn);
            if let Some(tracking) = client.and_then(|client| client.tracking.as_mut()) {
                tracking.is_redirect_broken = true;
            }
        }
    }
    if !out.is_empty() && output::accepts_push(clients, config, net, to, 0) {
        net.write_to(to, &out);
    }
}

/// A client that uses RESP2 gets messages only if another one redirects them to it, and it is subscribed to a channel.
fn encode(out: &mut Vec<u8>, format: ReplyFormat, is_subscribed: bool, message: &Invalidation) {
    let mut push = Reply::new(out, format);
    match format {
        ReplyFormat::Resp2 if !is_subscribed => return,
        ReplyFormat::Resp2 => {
            push.push(3);
            push.bulk(b"message");
            push.bulk(CHANNEL);
        }
        _ => {
            push.push(2);
            push.bulk(b"invalidate");
        }
    }
    match message {
        Invalidation::All => push.nil(),
        Invalidation::Keys(keys) => {
            push.array(keys.len());
            keys.iter().for_each(|key| push.bulk(key));
        }
    }
}
