//! CLIENT: connections of this node.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::wait;
use crate::command::id::CommandId;
use crate::command::parse::{self, NOT_INTEGER, SYNTAX};
use crate::exec::blocking;
use crate::node::Pause;
use crate::node::clients::client::{Client, Labels, ReplyMode};
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, Observer};
use crate::reactor::id::ConnId;
use crate::wire::number;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// Whether a text can name a client: printable ASCII without blanks.
pub fn is_label(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}

/// CLIENT ID.
pub fn id(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    reply.int(client.id.cast_signed());
    Flow::Continue
}

/// CLIENT INFO.
pub fn info(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    reply.verbatim(&describe(it, |client| client.conn == it.conn));
}

/// CLIENT GETNAME.
pub fn get_name(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    reply.bulk_or_nil(Some(client.name()).filter(|name| !name.is_empty()));
    Flow::Continue
}

fn describe(it: &Observer<'_, '_>, is_wanted: impl Fn(&Client) -> bool) -> String {
    let now = it.net.now();
    let mut text = String::new();
    for client in it.node.clients.iter().filter(|client| is_wanted(client)) {
        text.push_str(&client.describe(now, it.net.out_memory_of(client.conn)));
        text.push('\n');
    }
    text
}

/// Whether a client has the type in `TYPE word`; `None` if there is no such type.
fn has_type(client: &Client, word: &[u8]) -> Option<bool> {
    let is = |name| parse::is(word, name);
    match () {
        () if is("normal") => Some(!client.is_subscribed()),
        () if is("pubsub") => Some(client.is_subscribed()),
        () if is("master") || is("replica") || is("slave") => Some(false),
        () => None,
    }
}

fn unknown_type(word: &[u8]) -> Vec<u8> {
    [b"ERR Unknown client type '", parse::as_c_string(word), b"'"].concat()
}

/// CLIENT LIST [TYPE type | ID id ...].
pub fn list(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let options = args.skip(2);
    let text = match options.get(0) {
        None => describe(it, |_| true),
        Some(word) if parse::is(word, "TYPE") && options.len() == 2 => {
            let wanted = options.at(1);
            let own = it.node.clients.get(it.conn);
            if own.is_some_and(|client| has_type(client, wanted).is_none()) {
                return reply.error_bytes(&unknown_type(wanted));
            }
            describe(it, |client| has_type(client, wanted) == Some(true))
        }
        Some(word) if parse::is(word, "ID") && options.len() > 1 => {
            let ids = options.skip(1).iter().map(number::parse_u64);
            match ids.collect::<Option<BTreeSet<u64>>>() {
                Some(ids) => describe(it, |client| ids.contains(&client.id)),
                None => return reply.error("ERR Invalid client ID"),
            }
        }
        Some(_) => return reply.error_bytes(&SYNTAX.text),
    };
    reply.verbatim(&text);
}

fn set_label(
    client: &mut Client,
    reply: &mut Reply<'_>,
    what: &str,
    text: &[u8],
    label: impl FnOnce(&mut Labels) -> &mut Vec<u8>,
) {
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
    set_mode(
        &mut client.modes.ack_on_leader,
        args,
        ["LEADER", "QUORUM"],
        reply,
    )
}

/// CLIENT UNBLOCK id [TIMEOUT | ERROR]: ends the WAIT of a client, which is the only command that waits for something
/// that may never happen.
pub fn unblock(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let with_error = match args.get(3) {
        None => Some(false),
        Some(word) if parse::is(word, "TIMEOUT") => Some(false),
        Some(word) if parse::is(word, "ERROR") => Some(true),
        Some(_) => None,
    };
    let Some(with_error) = with_error.filter(|_| args.len() <= 4) else {
        return ctx.error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
    };
    let Some(id) = number::parse_i64(args.at(2)) else {
        ctx.reply.error_bytes(&NOT_INTEGER.text);
        return Flow::Continue;
    };
    let conn = ctx.node.clients.by_id(id.cast_unsigned());
    let is_unblocked = conn.is_some_and(|conn| end_wait(ctx, conn, with_error));
    ctx.reply.int(i64::from(is_unblocked));
    Flow::Continue
}

/// Ends the WAIT of a client. Returns false if there is none.
fn end_wait(ctx: &mut Context<'_, '_, '_>, conn: ConnId, with_error: bool) -> bool {
    if ctx.node.waiting.blocked.commands.contains_key(&conn) {
        let error = with_error.then_some(wait::UNBLOCKED);
        return blocking::end(ctx.node, ctx.net, conn, error);
    }
    let client = ctx.node.clients.get_mut(conn);
    let is_standalone_wait = |client: &&mut Client| {
        client.is_waiting && client.connection.last_command == Some(CommandId::Wait)
    };
    let Some(client) = client.filter(is_standalone_wait) else {
        return wait::unblock(ctx, conn, with_error);
    };
    // A second CLIENT UNBLOCK must not end the next command.
    client.is_waiting = false;
    let message = match with_error {
        true => Message::Done(TaskResult::Error(wait::UNBLOCKED.to_owned())),
        false => Message::TimeReached,
    };
    ctx.net.post(conn, message);
    true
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
    let now = ctx.net.now();
    let until = now.saturating_add(ms.saturating_mul(1_000_000));
    let before = ctx.node.waiting.pause.take();
    if let Some(pause) = before {
        ctx.net.cancel(pause.timer);
    }
    // As in Redis, the longer and the stricter of two pauses applies.
    let before = before.filter(|pause| pause.until > now);
    let until = before.map_or(until, |pause| pause.until.max(until));
    let includes_reads = includes_reads || before.is_some_and(|pause| pause.includes_reads);
    let delay = Duration::from_nanos(until.saturating_sub(now));
    let net = &mut ctx.net;
    let timer = net.call_later(delay, |cx| cx.app.end_pause(&mut cx.net));
    ctx.node.waiting.pause = Some(Pause {
        until,
        includes_reads,
        timer,
    });
    ctx.reply.ok();
    Flow::Continue
}

/// CLIENT UNPAUSE.
pub fn unpause(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    ctx.node.end_pause(ctx.net);
    ctx.reply.ok();
    Flow::Continue
}

/// The filters of CLIENT KILL; all of them must match.
#[derive(Default)]
struct Filter<'a> {
    id: Option<u64>,
    peer: Option<&'a [u8]>,
    local: Option<&'a [u8]>,
    client_type: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    skips_own: bool,
}

impl Filter<'_> {
    fn matches(&self, client: &Client, own: ConnId) -> bool {
        let is = |wanted: Option<&[u8]>, actual: String| {
            wanted.is_none_or(|wanted| wanted == actual.as_bytes())
        };
        let has_wanted_type = |word| has_type(client, word) == Some(true);
        self.id.is_none_or(|id| id == client.id)
            && is(self.peer, client.connection.peer.to_string())
            && is(self.local, client.connection.local.to_string())
            && self.client_type.is_none_or(has_wanted_type)
            && self
                .user
                .is_none_or(|user| user == client.connection.login.user.name.as_bytes())
            && !(self.skips_own && client.conn == own)
    }
}

/// CLIENT KILL address | [filter value ...]. May close the client's own connection.
pub fn kill(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let is_old_form = args.len() == 3;
    let filter = match is_old_form {
        true => Filter {
            peer: Some(args.at(2)),
            ..Filter::default()
        },
        false => match parse_filter(ctx.client(), args.skip(2)) {
            Ok(filter) => filter,
            Err(text) => {
                ctx.reply.error_bytes(&text);
                return Flow::Continue;
            }
        },
    };
    if let Some(name) = filter.user {
        let users = &ctx.node.access.users;
        if str::from_utf8(name).map_or(true, |name| users.get(name).is_none()) {
            let name = parse::as_c_string(name);
            ctx.reply
                .error_bytes(&[b"ERR No such user '", name, b"'"].concat());
            return Flow::Continue;
        }
    }
    let own = ctx.conn;
    let clients = ctx.node.clients.iter();
    let killed = clients.filter(|client| filter.matches(client, own));
    let killed: Vec<ConnId> = killed.map(|client| client.conn).collect();
    let others = killed.iter().filter(|&&conn| conn != own);
    others.for_each(|&conn| ctx.net.abort(conn));
    match (is_old_form, killed.is_empty()) {
        (true, true) => ctx.reply.error("ERR No such client"),
        (true, false) => ctx.reply.ok(),
        (false, _) => ctx.reply.count(killed.len()),
    }
    match killed.contains(&own) {
        true => Flow::Close,
        false => Flow::Continue,
    }
}

fn parse_filter<'a>(own: &Client, options: Args<'a>) -> Result<Filter<'a>, Vec<u8>> {
    let mut filter = Filter {
        skips_own: true,
        ..Filter::default()
    };
    let mut options = options;
    while let Some(word) = options.get(0) {
        let value = options.get(1).ok_or_else(|| SYNTAX.text.to_vec())?;
        let is = |name| parse::is(word, name);
        match () {
            () if is("ID") => {
                let id = number::parse_u64(value).filter(|&id| id > 0);
                let invalid = || b"ERR client-id should be greater than 0".to_vec();
                filter.id = Some(id.ok_or_else(invalid)?);
            }
            () if is("TYPE") => {
                has_type(own, value).ok_or_else(|| unknown_type(value))?;
                filter.client_type = Some(value);
            }
            () if is("ADDR") => filter.peer = Some(value),
            () if is("LADDR") => filter.local = Some(value),
            () if is("USER") => filter.user = Some(value),
            () if is("SKIPME") && parse::is(value, "YES") => filter.skips_own = true,
            () if is("SKIPME") && parse::is(value, "NO") => filter.skips_own = false,
            () => return Err(SYNTAX.text.to_vec()),
        }
        options = options.skip(2);
    }
    Ok(filter)
}
