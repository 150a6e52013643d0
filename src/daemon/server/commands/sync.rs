//! REPLCONF and SYNC, as far as `redis-cli --rdb` needs them. No commands follow the file, so replicas are rejected.

use std::time::Duration;

use crate::cluster::replicas::catch_up;
use crate::command::parse;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, LateReply};
use crate::node::{Node, dump};
use crate::reactor::app::Cx;
use crate::wire::number::parse_u64;
use crate::wire::request::Args;

const NO_REPLICAS: &str = "ERR only redis-cli --rdb is supported; marline export --follow keeps another server up to date";

/// REPLCONF [option value ...].
pub fn replconf(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let mut modes = ctx.client().modes;
    for at in (1..args.len()).step_by(2) {
        match (args.at(at), args.get(at + 1)) {
            (name, Some(value @ (b"0" | b"1"))) if parse::is(name, "RDB-ONLY") => {
                modes.rdb_only = value == b"1";
            }
            // Capabilities permit features; the file always ends with a mark.
            (name, Some(_)) if parse::is(name, "CAPA") => {}
            // Only clients of Valkey send their version.
            (name, Some(version)) if parse::is(name, "VERSION") => {
                let major = version.split(|&byte| byte == b'.').next();
                modes.reads_valkey_dumps =
                    major.and_then(parse_u64).is_some_and(|major| major >= 9);
            }
            _ => return ctx.error(NO_REPLICAS),
        }
    }
    ctx.client().modes = modes;
    ctx.reply.ok();
    Flow::Continue
}

/// SYNC.
pub fn sync(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let (conn, modes) = (ctx.conn, ctx.client().modes);
    if !modes.rdb_only {
        return ctx.error(NO_REPLICAS);
    }
    let send = move |cx: &mut Cx<'_, Node>, begun: Result<(), String>| match begun {
        Ok(()) => dump::send(cx),
        Err(text) => cx.net.post(conn, Message::Done(TaskResult::Error(text))),
    };
    (ctx.net).call_later(Duration::ZERO, move |cx| {
        catch_up::begin(cx, conn, Box::new(send));
    });
    Flow::Later(LateReply::WHEN_DONE)
}
