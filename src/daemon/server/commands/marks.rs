//! REPL MARKS and REPL RAW: a connection begins and ceases to get [marks](crate::order::mark). REPL COMMANDS:
//! the commands that its balancer knows. REPL RELOGIN: its next login is a stored one.

use crate::node::auth::lockout::LoginKind;
use crate::node::clients::client::Client;
use crate::node::clients::marks::Marks;
use crate::node::context::{Context, Flow};
use crate::order::mark::Mark;
use crate::wire::number::parse_u64;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::Args;

/// REPL MARKS. A balancer sends it before its guard, so that its client cannot ask for marks.
pub fn begin(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    let is_resp = matches!(reply.format(), ReplyFormat::Resp2 | ReplyFormat::Resp3);
    let is_direct = client.connection.guard.is_none() && client.pending.unconverted.is_none();
    match client.connection.marks {
        Marks::On => reply.ok(),
        Marks::Off if is_resp && is_direct => {
            client.connection.marks = Marks::On;
            reply.ok();
        }
        Marks::Off | Marks::Ended => {
            reply.error("ERR this connection cannot get marks: it needs RESP, and no earlier REPL GUARD or REPL RAW");
        }
    }
    Flow::Continue
}

/// REPL COMMANDS version. A balancer sends it before its guard, so that its client cannot while
/// requests may be repeated.
pub fn note_commands(client: &mut Client, args: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    let version = parse_u64(args.at(2)).and_then(|it| u32::try_from(it).ok());
    match version.filter(|_| client.may_set_guard()) {
        Some(version) => {
            client.connection.known_commands = version;
            reply.ok();
        }
        None => reply.error("ERR REPL COMMANDS needs a version, and no earlier REPL GUARD"),
    }
    Flow::Continue
}

/// REPL RELOGIN. A balancer sends it before its guard, so its client cannot use the count of the relogins.
pub fn note_relogin(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    client.modes.next_login = match client.connection.guard {
        Some(_) => LoginKind::StoredBehindBalancer,
        None => LoginKind::Relogin,
    };
    reply.ok();
    Flow::Continue
}

/// Whether the present client gets marks.
pub fn are_on(client: &Client) -> bool {
    client.connection.marks == Marks::On
}

/// REPL RAW on a connection with marks. It is neither queued nor rejected, whatever the balancer's client has sent.
pub fn end(ctx: &mut Context<'_, '_, '_>) -> Flow {
    ctx.client().connection.marks = Marks::Ended;
    Mark::End.write(ctx.reply.out());
    Flow::Continue
}
