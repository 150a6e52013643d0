//! MONITOR: every command as it runs, for the clients that asked for it.

use crate::command::id::CommandId;
use crate::command::redaction::redact;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::traces;
use crate::wire::quote;
use crate::wire::reply::Reply;
use crate::wire::request::{Args, OwnedArgs};

use crate::node::clients::client::ClientAddress;
use crate::node::context::Context;

/// Sends a command to all monitors: `1339518083.107412 [0 127.0.0.1:60866] "keys" "*"`. As in Redis,
/// administrative commands are left out. So are the questions of a balancer, and a command that was reported at its
/// first run.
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
    for argument in args.iter() {
        line.push(b' ');
        quote::ascii_quoted(argument, &mut line);
    }
    let line = String::from_utf8_lossy(&line).into_owned();
    for conn in ctx.node.listeners.monitors.clone() {
        let Some(client) = ctx.node.clients.get(conn) else {
            continue;
        };
        let mut bytes = Vec::new();
        Reply::new(&mut bytes, client.modes.format).simple(&line);
        traces::add_line(ctx, conn, bytes);
    }
}
