//! MONITOR: every command as it runs, for the clients that asked for it.

use crate::command::id::CommandId;
use crate::command::redaction::redact;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::sizes::LONG_BYTES;
use crate::exec::traces;
use crate::reactor::id::ConnId;
use crate::store::working;
use crate::wire::quote;
use crate::wire::reply::{self, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use crate::node::clients::client::ClientAddress;
use crate::node::clients::output::Pushed;
use crate::node::context::Context;
use crate::node::stats::slowlog;

/// A byte of an argument may take four in a line. That line is copied, and encoded in a buffer that doubles.
const LINE_COPIES: usize = 24;

/// Sends a command to all monitors: `1339518083.107412 [0 127.0.0.1:60866] "keys" "*"`. As in Redis,
/// administrative commands are left out. So are the questions of a balancer, and a command that was reported at its
/// first run. Without the memory for a long line, the arguments are shortened as in the slow log.
pub fn report(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) {
    if ctx.node.listeners.monitors.is_empty() || spec.is(flag::ADMIN) || !ctx.request.tally.counts()
    {
        return;
    }
    if matches!(spec.id, CommandId::Info | CommandId::ClusterSlots) && ctx.client().modes.is_watch {
        return;
    }
    let unix_us = ctx.node.engine.unix_us(ctx.net.clock());
    let (seconds, micros) = (unix_us / 1_000_000, unix_us % 1_000_000);
    let in_script = ctx.in_script;
    let address = match &ctx.client().connection.peer {
        _ if in_script => "lua".to_owned(),
        ClientAddress::Tcp(address) => address.to_string(),
        ClientAddress::Unix(path) => format!("unix:{path}"),
    };
    let db = ctx.db;
    let mut line = format!("{seconds}.{micros:06} [{db} {address}]").into_bytes();
    let redacted = redact(spec, args);
    let args = redacted.as_ref().map_or(args, OwnedArgs::args);
    let bytes: usize = args.iter().map(<[u8]>::len).sum();
    let has_memory = bytes < LONG_BYTES || working::is_available(LINE_COPIES * bytes);
    let shortened = (!has_memory).then(|| slowlog::shorten(args));
    for argument in shortened.as_ref().map_or(args, OwnedArgs::args).iter() {
        line.push(b' ');
        quote::ascii_quoted(argument, &mut line);
    }
    traces::add_line(ctx, String::from_utf8_lossy(&line).into_owned());
}

/// Sends a line to the monitors that `receives` selects. It is encoded once for each of their formats.
pub fn send(ctx: &mut Context<'_, '_, '_>, line: &str, receives: impl Fn(ConnId) -> bool) {
    let mut encoded: Vec<(ReplyFormat, Pushed)> = Vec::new();
    for conn in ctx.node.listeners.monitors.clone() {
        if !receives(conn) {
            continue;
        }
        let Some(client) = ctx.node.clients.get(conn) else {
            continue;
        };
        let format = client.modes.format;
        let known = encoded.iter().position(|(other, _)| *other == format);
        let index = known.unwrap_or_else(|| {
            let bytes = reply::encoded(format, |it| it.simple(line));
            encoded.push((format, bytes.into()));
            encoded.len() - 1
        });
        ctx.push(conn, &encoded[index].1);
    }
}
