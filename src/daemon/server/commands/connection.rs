//! Commands about the connection itself: PING, HELLO, RESET, SELECT, AUTH, QUIT, READONLY, MONITOR.

use crate::cluster::replicas::commit_notices;
use crate::command::parse::{self, SYNTAX};
use crate::config::REDIS_VERSION;
use crate::node::clients::client::{Client, Modes};
use crate::node::context::{Context, Flow};
use crate::node::pubsub::invalidation;
use crate::server::access;
use crate::wire::number;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::Args;

use super::client::{LABEL_BYTES_MAX, LABEL_TOO_LONG, is_label};
use super::{sentinel, transaction};
use crate::command::id::CommandId;
use crate::exec::command::NO_CLUSTER;

const HELLO_WITHOUT_AUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
    HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the \
    same time";

/// PING [message].
pub fn ping(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    if args.len() > 2 {
        reply.error("ERR wrong number of arguments for 'ping' command");
    } else if client.modes.format == ReplyFormat::Resp2 && client.is_subscribed() {
        reply.array(2);
        reply.bulk(b"pong");
        reply.bulk(args.get(1).unwrap_or_default());
    } else {
        match args.get(1) {
            Some(message) => reply.bulk(message),
            None => reply.simple("PONG"),
        }
    }
    Flow::Continue
}

/// QUIT.
pub fn quit(_: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    reply.ok();
    Flow::Close
}

/// HELLO [version | LINE | JSON [AUTH user password] [SETNAME name]].
pub fn hello(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let format = match args.get(1) {
        None => ctx.client().modes.format,
        Some(word) if parse::is(word, "LINE") => ReplyFormat::Line,
        Some(word) if parse::is(word, "JSON") => ReplyFormat::Json,
        Some(word) => match number::parse_i64(word) {
            Some(2) => ReplyFormat::Resp2,
            Some(3) => ReplyFormat::Resp3,
            Some(_) => return ctx.error("NOPROTO unsupported protocol version"),
            None => {
                return ctx.error("ERR Protocol version is not an integer or out of range");
            }
        },
    };
    let (mut options, mut name, mut credentials) = (args.skip(2), None, None);
    while let Some(word) = options.get(0) {
        if parse::is(word, "AUTH") && options.len() >= 3 {
            credentials = Some((options.at(1), options.at(2)));
            options = options.skip(3);
        } else if parse::is(word, "SETNAME") && options.len() >= 2 {
            if options.at(1).len() > LABEL_BYTES_MAX {
                return ctx.error(LABEL_TOO_LONG);
            }
            if !is_label(options.at(1)) {
                return ctx.error(
                    "ERR Client names cannot contain spaces, newlines or special characters.",
                );
            }
            name = Some(options.at(1));
            options = options.skip(2);
        } else {
            let word = parse::as_c_string(word);
            let text = [b"ERR Syntax error in HELLO option '", word, b"'"].concat();
            ctx.reply.error_bytes(&text);
            return Flow::Continue;
        }
    }
    if let Some((user, password)) = credentials
        && let Err(flow) = access::authenticate(ctx, args.at(0), Some(user), password)
    {
        return flow;
    }
    let is_open = sentinel::is_open(&ctx.node.config, CommandId::Hello, args);
    if !ctx.client().connection.login.is_authenticated && !is_open {
        return ctx.error(HELLO_WITHOUT_AUTH);
    }
    if let Some(name) = name {
        ctx.client().labels_mut().name = name.to_vec();
    }
    ctx.client().modes.format = format;
    ctx.reply.set_format(format);
    write_server_facts(ctx);
    Flow::Continue
}

fn write_server_facts(ctx: &mut Context<'_, '_, '_>) {
    let id = ctx.client().id;
    let mode = redis_mode(ctx.node.shows_cluster(ctx.conn));
    let reply = &mut ctx.reply;
    if reply.format() == ReplyFormat::Line {
        return reply.simple(concat!(
            "Marline ",
            env!("CARGO_PKG_VERSION"),
            ": one line per reply. HELP lists the commands, QUIT ends"
        ));
    }
    let zone = ctx.node.config.values.get("availability-zone");
    reply.map(7 + usize::from(!zone.is_empty()));
    reply.bulk(b"server");
    reply.bulk(b"redis");
    reply.bulk(b"version");
    reply.bulk(REDIS_VERSION.as_bytes());
    reply.bulk(b"proto");
    match reply.format() {
        ReplyFormat::Resp2 => reply.int(2),
        ReplyFormat::Resp3 => reply.int(3),
        ReplyFormat::Line | ReplyFormat::Json => reply.bulk(b"json"),
    }
    reply.bulk(b"id");
    reply.int(id.cast_signed());
    reply.bulk(b"mode");
    reply.bulk(mode.as_bytes());
    reply.bulk(b"role");
    reply.bulk(b"master");
    reply.bulk(b"modules");
    super::modules::list(reply);
    if !zone.is_empty() {
        reply.bulk(b"availability_zone");
        reply.bulk(zone.as_bytes());
    }
}

/// Redis's name for a server that does or does not belong to a cluster.
pub fn redis_mode(is_clustered: bool) -> &'static str {
    if is_clustered {
        "cluster"
    } else {
        "standalone"
    }
}

/// RESET: restores the state of a new connection.
pub fn reset(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let conn = ctx.conn;
    ctx.client().transaction = None;
    transaction::end_watches(ctx);
    if let Some(subscriptions) = ctx.client().subscriptions.take() {
        ctx.node.listeners.pubsub.remove_all(&subscriptions, conn);
    }
    ctx.node
        .listeners
        .monitors
        .retain(|&monitor| monitor != conn);
    ctx.node.listeners.tails.remove(conn);
    invalidation::disable(ctx.node, conn);
    let client = ctx.client();
    client.modes = Modes::default();
    client.connection.labels = None;
    access::log_out(ctx);
    ctx.reply.set_format(ReplyFormat::Resp2);
    ctx.reply.simple("RESET");
    Flow::Continue
}

/// SELECT index.
pub fn select(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    match parse::selected(args) {
        Ok(db) => {
            client.modes.db = db;
            reply.ok();
        }
        Err(error) => reply.error_bytes(&error.text),
    }
    Flow::Continue
}

/// AUTH [user] password.
pub fn auth(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if ctx.in_transaction {
        return ctx.error("ERR AUTH cannot run inside MULTI");
    }
    let (user, password) = match args.len() {
        2 if access::is_default_user_open(&ctx.node.access)
            && !access::is_token(&ctx.node.access, args.at(1)) =>
        {
            return ctx.error(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            );
        }
        2 => (None, args.at(1)),
        3 => (Some(args.at(1)), args.at(2)),
        _ => {
            ctx.reply.error_bytes(&SYNTAX.text);
            return Flow::Continue;
        }
    };
    match access::authenticate(ctx, args.at(0), user, password) {
        Ok(()) => {
            ctx.reply.ok();
            Flow::Continue
        }
        Err(flow) => flow,
    }
}

fn set_read_mode(ctx: &mut Context<'_, '_, '_>, allow_stale_reads: Option<bool>) -> Flow {
    if !ctx.node.is_clustered() {
        return ctx.error(NO_CLUSTER);
    }
    if let Some(allow) = allow_stale_reads {
        ctx.client().modes.allow_stale_reads = allow;
    }
    ctx.reply.ok();
    Flow::Continue
}

/// READONLY.
pub fn readonly(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    commit_notices::want(&mut ctx.node.cluster);
    set_read_mode(ctx, Some(true))
}

/// READWRITE.
pub fn readwrite(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    set_read_mode(ctx, Some(false))
}

/// ASKING: accepted without effect, because a node never redirects clients.
pub fn asking(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    set_read_mode(ctx, None)
}

/// MONITOR.
pub fn monitor(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    if ctx.in_transaction {
        return ctx.error("ERR MONITOR isn't allowed for DENY BLOCKING client");
    }
    if !std::mem::replace(&mut ctx.client().modes.is_monitor, true) {
        ctx.node.listeners.monitors.push(ctx.conn);
    }
    ctx.reply.ok();
    Flow::Continue
}
