//! REPL TAIL: the committed log as lines, as this node applies it.
//!
//! ```text
//!   shard=3 index=17 term=2 at=1764115200000 SET k v
//! ```
//!
//! One line for each change, in the order of the shard's log; several lines may have the same index. `db=3` precedes a
//! command in database 3. A client that reconnects names the entry to continue after, as long as that is still in
//! memory; on a standalone node none is. Changes of members, time stamps and kept replies have no line. `moved=1`
//! marks the changes by which a key only leaves its shard or arrives in another one.

use crate::command::encode;
use crate::command::encode::Change;
use crate::command::encode::describe;
use crate::engine::AppliedEntry;
use crate::node::clients::client::Clients;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::store::departure;
use crate::topology::map::{META, shard_name};
use crate::wire::reply::Reply;

use crate::node::{Engine, Listeners, Node};

/// Unread bytes at which a client is closed.
const UNREAD_BYTES_MAX: usize = 32 << 20;
/// Bytes of the log that are read at a time.
const READ_BYTES_MAX: usize = 16 << 20;

/// The lines of the applied entries after `index`; `None` if one of them is no longer in memory.
pub fn lines_after(engine: &Engine, shard: u16, index: u64) -> Option<Vec<String>> {
    let shard = engine.keyspace.shard(shard);
    let applied = shard.applied().index;
    let (mut lines, mut next) = (Vec::new(), index + 1);
    while next <= applied {
        let entries = shard.entries_after(next - 1, READ_BYTES_MAX);
        next = entries.last()?.index + 1;
        for entry in entries.iter().filter(|entry| entry.index <= applied) {
            if let Some((at_ms, changes)) = shard.changes_of(entry) {
                let (number, index, term) = (shard.number(), entry.index, entry.term);
                let head = format!(
                    "shard={} index={index} term={term} at={at_ms}",
                    shard_name(number)
                );
                append_lines(&mut lines, &head, changes);
            }
        }
    }
    Some(lines)
}

fn append_lines(lines: &mut Vec<String>, head: &str, mut changes: &[u8]) {
    let mut moved = "";
    while let Ok((change, used)) = encode::decode(changes) {
        if let Change::Loan(record) = change {
            let is_step = departure::begins_step(record);
            moved = if is_step { " moved=1" } else { "" };
        }
        let db = match change.db() {
            0 => String::new(),
            db => format!(" db={db}"),
        };
        if !change.is_bookkeeping() {
            lines.push(format!("{head}{moved}{db} {}", describe(&change)));
        }
        changes = &changes[used..];
        if changes.is_empty() {
            break;
        }
    }
}

/// Sends an applied entry to the clients that follow its shard.
pub fn report(
    clients: &Clients,
    listeners: &mut Listeners,
    net: &mut Net<'_, Node>,
    entry: &AppliedEntry,
) {
    if entry.shard == META || !listeners.tails.is_new(entry) {
        return;
    }
    let AppliedEntry {
        index, term, at_ms, ..
    } = entry;
    let head = format!(
        "shard={} index={index} term={term} at={at_ms}",
        shard_name(entry.shard)
    );
    let mut lines = Vec::new();
    append_lines(&mut lines, &head, &entry.changes);
    for &(conn, shard) in &listeners.tails.clients {
        if shard.is_none_or(|shard| shard == entry.shard) {
            send(clients, net, conn, &lines);
        }
    }
}

fn send(clients: &Clients, net: &mut Net<'_, Node>, conn: ConnId, lines: &[String]) {
    let Some(client) = clients.get(conn) else {
        return;
    };
    // A client that only waits for its last replies may have lost its permission.
    if client.pending.last_replies.is_some() {
        return;
    }
    if net.out_len_of(conn) > UNREAD_BYTES_MAX {
        let address = &client.connection.peer;
        log::warn!("closing client {address}: 32 MiB of unread REPL TAIL lines");
        return net.abort(conn);
    }
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, client.modes.format);
    lines.iter().for_each(|line| reply.simple(line));
    net.write_to(conn, &out);
}
