//! Messages of client-side caching: which keys a client has to remove from its cache.
//!
//! ```text
//!   client ─ GET k ─▶ k is noted for the client ─▶ leader ─▶ reply ─────────────▶ client
//!                     a change to k ─▶ replies that are pending ─▶ invalidate k ─▶ client
//! ```
//!
//! A client must never keep a value that has changed. A read may be forwarded, and the news of a change may arrive
//! before the reply that contains the former value. Therefore a key is noted when its read is requested, and a message
//! follows all replies that are pending when it arises, also if another client gets it (REDIRECT). A blocking command
//! does not delay messages: it may wait without end.
//!
//! Changes are those of the shards that this node leads, and those that [other nodes](crate::cluster::broadcast)
//! report. If such reports may be lost, every client has to empty its cache.
//!
//! Messages are sent at the end of a turn, so that none stands within a reply.

use crate::command::id::CommandId;
use crate::command::resolve;
use crate::command::spec::{CommandSpec, flag};
use crate::command::table;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::tracking::{Invalidation, Mode, Writer};
use crate::node::Node;
use crate::node::clients::client::{Client, Clients};
use crate::node::clients::output;

/// The channel of the messages to clients that use RESP2.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// Notes that a client requests these keys, if it has enabled that.
pub fn on_read<'k>(node: &mut Node, conn: ConnId, keys: impl Iterator<Item = &'k [u8]>) {
    let client = node.clients.get(conn);
    let tracking = client.and_then(|client| client.tracking.as_ref());
    if tracking.is_some_and(|it| it.notes_reads()) {
        keys.for_each(|key| node.listeners.tracking.on_read(conn, key));
    }
}

/// Notes the keys that a command or transaction of a client reads. A script counts when it has run, or when it is
/// forwarded.
pub fn on_request(node: &mut Node, conn: ConnId, spec: &CommandSpec, args: Args<'_>) {
    let Some(client) = node.clients.get(conn) else {
        return;
    };
    if !client.tracking.as_ref().is_some_and(|it| it.notes_reads()) {
        return;
    }
    let table = &mut node.listeners.tracking;
    let mut note = |spec: &CommandSpec, args: Args<'_>| {
        if spec.is(flag::READONLY) {
            let positions = spec.keys.positions(args);
            positions.for_each(|at| table.on_read(conn, args.at(at)));
        }
    };
    note(spec, args);
    if spec.id == CommandId::Exec {
        let queued = client.transaction.iter().flat_map(|it| &it.queued);
        for args in queued.map(OwnedArgs::args) {
            if let Some(spec) = resolve::command(args) {
                note(spec, args);
            }
        }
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
    if let Some(peers) = &mut node.peers {
        peers.broadcast.add_changed(key, writer);
    }
    invalidate(node, key, writer);
}

/// All keys of a shard that this node leads may have changed.
pub fn on_all_changed(node: &mut Node) {
    if let Some(peers) = &mut node.peers {
        peers.broadcast.add_all_changed();
    }
    invalidate_all(node);
}

/// Adds messages about a changed key.
pub fn invalidate(node: &mut Node, key: &[u8], writer: Writer) {
    let table = &mut node.listeners.tracking;
    if table.is_empty() {
        return;
    }
    for conn in table.on_change(key, writer.conn) {
        let Some(client) = node.clients.get_mut(conn) else {
            continue;
        };
        // The client may have requested the key again, before or after the reply to its write.
        let is_awaited = client.pending.count > 1 || writer.request != 0;
        let Some(tracking) = &mut client.tracking else {
            continue;
        };
        if tracking.skips_own && conn == writer.conn {
            if is_awaited {
                table.on_read(conn, key);
            }
        } else if tracking.mode != Mode::Broadcast {
            tracking.add(Invalidation::Keys(vec![key.into()]));
            table.with_messages.insert(conn);
        }
    }
}

/// Lets every client empty its cache.
pub fn invalidate_all(node: &mut Node) {
    let table = &mut node.listeners.tracking;
    table.forget_all();
    for &conn in &table.clients {
        let client = node.clients.get_mut(conn);
        if let Some(tracking) = client.and_then(|client| client.tracking.as_mut()) {
            tracking.add(Invalidation::All);
            table.with_messages.insert(conn);
        }
    }
}

/// At the end of each turn: sends the messages whose time has come.
pub fn send(node: &mut Node, net: &mut Net<'_, Node>) {
    if node.listeners.tracking.is_empty() {
        return;
    }
    limit_keys(node);
    add_broadcasts(node);
    for conn in std::mem::take(&mut node.listeners.tracking.with_messages) {
        place_new(node, conn);
        let Some(client) = node.clients.get_mut(conn) else {
            continue;
        };
        let next = client.pending.queue.next_number();
        let Some(tracking) = &mut client.tracking else {
            continue;
        };
        let due = tracking.take_before(next);
        if tracking.is_waiting() {
            node.listeners.tracking.with_messages.insert(conn);
        }
        if !due.is_empty() {
            // Replies that are finished, and precede the messages.
            let mut corked = client.pending.queue.uncork();
            output::send(&mut node.clients, net, conn, &mut corked, Vec::new());
        }
        due.iter()
            .for_each(|message| send_message(node, net, conn, message));
    }
}

/// Forgets keys beyond `tracking-table-max-keys`: their readers would not hear of changes.
fn limit_keys(node: &mut Node) {
    let keys_max = node.config.options.tracking_keys_max;
    let table = &mut node.listeners.tracking;
    while let Some((key, readers)) = table.remove_excess(keys_max) {
        for conn in readers {
            let client = node.clients.get_mut(conn);
            let tracking = client.and_then(|client| client.tracking.as_mut());
            if let Some(tracking) = tracking.filter(|it| it.mode != Mode::Broadcast) {
                tracking.add(Invalidation::Keys(vec![key.clone()]));
                table.with_messages.insert(conn);
            }
        }
    }
}

/// Adds the messages of this turn for clients with prefixes. None of them gets the name of a key that it may not read.
fn add_broadcasts(node: &mut Node) {
    let table = &mut node.listeners.tracking;
    for prefix in table.prefixes.values_mut() {
        let changed = std::mem::take(&mut prefix.changed);
        if changed.is_empty() {
            continue;
        }
        for &conn in &prefix.clients {
            let Some(client) = node.clients.get_mut(conn) else {
                continue;
            };
            let (login, Some(tracking)) = (&client.connection.login, &mut client.tracking) else {
                continue;
            };
            let is_own = |writer: &ConnId| tracking.skips_own && *writer == conn;
            let others = changed.iter().filter(|(_, writer)| !is_own(writer));
            let keys = others.map(|(key, _)| key);
            let keys = keys.filter(|key| login.may_read(key)).cloned();
            let keys: Vec<Box<[u8]>> = keys.collect();
            if !keys.is_empty() {
                tracking.add(Invalidation::Keys(keys));
                table.with_messages.insert(conn);
            }
        }
    }
}

/// Gives the messages of this turn to a client their place among its replies.
fn place_new(node: &mut Node, conn: ConnId) {
    let Some(client) = node.clients.get_mut(conn) else {
        return;
    };
    let blocked = node.waiting.blocked.commands.get(&conn);
    let waiting = blocked.map(|it| it.reply).or(client.pending.wait);
    // XREAD returns what has changed.
    let reads = blocked.filter(|it| table::spec(it.reply.command).is(flag::READONLY));
    let awaited = reads.map_or_else(Vec::new, |it| it.args.args().iter().collect());
    let after = match waiting {
        Some(reply) => reply.number,
        None => client.pending.queue.assigned(),
    };
    if let Some(tracking) = &mut client.tracking {
        tracking.place_new(after, &awaited);
    }
}

/// The client with this id, if it can get the messages of another one. Nodes and HTTP clients cannot.
pub fn receiver(clients: &Clients, id: u64) -> Option<&Client> {
    let client = clients.get(clients.by_id(id)?)?;
    let is_receiver = client.peer.is_none() && client.pending.unconverted.is_none();
    Some(client).filter(|_| is_receiver)
}

/// Sends a message for the client `conn`, to itself or to the client that it has chosen.
fn send_message(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId, message: &Invalidation) {
    let Some(client) = node.clients.get(conn) else {
        return;
    };
    let redirect = client.tracking.as_ref().map_or(0, |it| it.redirect);
    let receiver = match redirect {
        0 => Some(client),
        id => receiver(&node.clients, id),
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
            let client = node.clients.get_mut(conn);
            if let Some(tracking) = client.and_then(|client| client.tracking.as_mut()) {
                tracking.is_redirect_broken = true;
            }
        }
    }
    if !out.is_empty() && output::accepts_push(&node.clients, net, to, 0) {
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
