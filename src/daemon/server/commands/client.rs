//! CLIENT: the connection itself, and pauses. [`survey`](crate::cluster::pubsub::survey) has LIST, KILL and UNBLOCK.

use crate::cluster::pause;
use crate::command::id::CommandId;
use crate::command::parse::{self, SYNTAX};
use crate::node::clients::client::{Client, Labels, ReplyMode};
use crate::node::context::{Context, Flow, Observer};
use crate::node::peers::NO_COMMAND;
use crate::wire::number;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// The longest name of a client or of its library. The slow log and `CLIENT LIST` copy it.
pub const LABEL_BYTES_MAX: usize = 1 << 10;
/// The error of a longer one.
pub const LABEL_TOO_LONG: &str =
    "ERR the name of a client or of its library has at most 1024 bytes";

/// Whether a text can name a client: printable ASCII without blanks.
pub fn is_label(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}

/// CLIENT CAPA capability ...: as in Valkey, unknown ones are ignored.
pub fn capabilities(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    if args.skip(2).iter().any(|word| parse::is(word, "REDIRECT")) {
        client.labels_mut().can_redirect = true;
    }
    reply.ok();
    Flow::Continue
}

/// CLIENT ID.
pub fn id(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    reply.int(client.id.cast_signed());
    Flow::Continue
}

/// CLIENT INFO.
pub fn info(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let client = it.node.clients.get(it.conn);
    let line = client.map(|client| client.describe(it.net, false) + "\n");
    reply.verbatim(&line.unwrap_or_default());
}

/// CLIENT GETNAME.
pub fn get_name(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    reply.bulk_or_nil(Some(client.name()).filter(|name| !name.is_empty()));
    Flow::Continue
}

fn set_label(
    client: &mut Client,
    reply: &mut Reply<'_>,
    what: &str,
    text: &[u8],
    label: impl FnOnce(&mut Labels) -> &mut Vec<u8>,
) {
    if text.len() > LABEL_BYTES_MAX {
        return reply.error(LABEL_TOO_LONG);
    }
    if !is_label(text) {
        let error = format!("ERR {what} cannot contain spaces, newlines or special characters.");
        return reply.error(&error);
    }
    *label(client.labels_mut()) = text.to_vec();
    reply.ok();
}

/// CLIENT SETNAME name.
pub fn set_name(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    set_label(client, reply, "Client names", args.at(2), |labels| {
        &mut labels.name
    });
    Flow::Continue
}

/// CLIENT SETINFO LIB-NAME name | LIB-VER version.
pub fn set_info(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    let (attribute, text) = (args.at(2), args.at(3));
    if parse::is(attribute, "LIB-NAME") {
        set_label(client, reply, "lib-name", text, |labels| {
            &mut labels.library
        });
    } else if parse::is(attribute, "LIB-VER") {
        set_label(client, reply, "lib-ver", text, |labels| &mut labels.version);
    } else {
        let attribute = parse::as_c_string(attribute);
        reply.error_bytes(&[b"ERR Unrecognized option '", attribute, b"'"].concat());
    }
    Flow::Continue
}

/// CLIENT REPLY ON | OFF | SKIP.
pub fn reply(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    let mode = &mut client.modes.replies;
    match args.at(2) {
        word if parse::is(word, "ON") => {
            *mode = ReplyMode::On;
            reply.ok();
        }
        word if parse::is(word, "OFF") => *mode = ReplyMode::Off,
        word if parse::is(word, "SKIP") => {
            if *mode == ReplyMode::On {
                *mode = ReplyMode::SkipNext;
            }
        }
        _ => reply.error_bytes(&SYNTAX.text),
    }
    Flow::Continue
}

/// Sets `mode` to whether the argument is the first of two words.
fn set_mode(mode: &mut bool, args: Args<'_>, [on, off]: [&str; 2], reply: &mut Reply<'_>) -> Flow {
    let is_on = parse::is(args.at(2), on);
    if is_on || parse::is(args.at(2), off) {
        *mode = is_on;
        reply.ok();
    } else {
        reply.error_bytes(&SYNTAX.text);
    }
    Flow::Continue
}

/// CLIENT NO-EVICT ON | OFF.
pub fn no_evict(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    set_mode(&mut client.modes.no_evict, args, ["ON", "OFF"], reply)
}

/// CLIENT NO-TOUCH ON | OFF.
pub fn no_touch(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    set_mode(&mut client.modes.no_touch, args, ["ON", "OFF"], reply)
}

/// CLIENT ACK LEADER | QUORUM.
pub fn ack(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    let flow = set_mode(
        &mut client.modes.ack_on_leader,
        args,
        ["LEADER", "QUORUM"],
        reply,
    );
    // A balancer may have moved the client here, and its last writes may not be committed yet.
    client.pending.has_writes |= client.modes.ack_on_leader && client.is_guarded();
    flow
}

/// CLIENT IMPORT-SOURCE ON | OFF, as Valkey answers it without `import-mode`.
pub fn import_source(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    match parse::is(args.at(2), "OFF") {
        true => reply.ok(),
        false => reply.error("ERR Server is not in import mode: use marline import"),
    }
}

/// CLIENT PAUSE timeout [WRITE | ALL].
pub fn pause(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let includes_reads = match args.get(3) {
        None => true,
        Some(word) if parse::is(word, "ALL") => true,
        Some(word) if parse::is(word, "WRITE") => false,
        Some(_) => return ctx.error("ERR CLIENT PAUSE mode must be WRITE or ALL"),
    };
    let Some(ms) = number::parse_i64(args.at(2)) else {
        return ctx.error("ERR timeout is not an integer or out of range");
    };
    let Ok(ms) = u64::try_from(ms) else {
        return ctx.error("ERR timeout is negative");
    };
    if !pause::reaches_all_shards(ctx.node) {
        return ctx.error(NO_COMMAND);
    }
    ctx.node.waiting.pause_stamps.paused = ctx.node.next_pause_stamp(ctx.net);
    (ctx.node)
        .waiting
        .pause_clients(ctx.net, ms.saturating_mul(1_000_000), includes_reads);
    pause::spread(ctx, CommandId::ClientPause)
}

/// CLIENT UNPAUSE.
pub fn unpause(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    ctx.node.waiting.pause_stamps.unpaused = ctx.node.next_pause_stamp(ctx.net);
    ctx.node.waiting.end_pause(ctx.net);
    pause::spread(ctx, CommandId::ClientUnpause)
}
