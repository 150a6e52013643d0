//! Users in a cluster: lines of the cluster map.
//!
//! ```text
//!   ACL SETUSER app >secret ~app:* ─▶ REPL SETUSER app #hash ~app:* ─▶ leader of the meta shard ─▶ the next map
//!                                 OK ◀─ this node applies the map   ◀─ the map, committed
//! ```
//!
//! The leader applies the rules to the user of the present map, so that concurrent changes do not overwrite each other.
//! Passwords leave the node of the client as hashes. The response is the new map, which the node of the client sends to
//! all others: when the client is answered, all reachable nodes have the change.

use std::borrow::Cow;

use crate::access::users::{self, UserRules};
use crate::command::id::CommandId;

use crate::node::context::{Context, Flow};

use crate::node::peers::frames;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::topology::map::{META, Map};
use crate::topology::plan;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

use super::forward;

/// Sends a change to the leader of the meta shard. `subcommand`: `SETUSER` with a name and rules, `DELUSER` with names.
pub fn request(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    subcommand: &[u8],
    args: &[Cow<'_, [u8]>],
) -> Flow {
    let mut request = frames::command(&[b"REPL", subcommand]);
    args.iter().for_each(|argument| request.push(argument));
    request_map(ctx, command, request.args())
}

/// Sends a command of the present client that changes the map to the leader of the meta shard.
pub fn request_map(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> Flow {
    ctx.count(command);
    let reply_to = ReplyTo::Client(ctx.reserve_reply(command));
    let request = ForwardedRequest::new(reply_to, 0, ReplyFormat::Resp2, 0, args);
    let now = ctx.net.now();
    forward::send(ctx.node, now, META, true, request);
    Flow::Pending
}

/// The map after a change, as the leader of the meta shard.
///
/// # Errors
/// Why it cannot be made.
pub fn change(map: &Map, command: CommandId, args: Args<'_>) -> Result<Map, String> {
    let words = args.skip(2);
    let name = String::from_utf8_lossy(words.get(0).unwrap_or_default());
    let users = match command {
        CommandId::ReplSetuser => {
            let rules: Vec<Cow<'_, [u8]>> = words.skip(1).iter().map(Cow::Borrowed).collect();
            users::with_rules(&map.users, &name, &rules)
                .map_err(|invalid| users::error_text(&invalid))?
        }
        _ => without(&map.users, words),
    };
    plan::with_users(map, users)
}

fn without(users: &UserRules, names: Args<'_>) -> UserRules {
    let mut users = users.clone();
    let is_named = |name: &String| names.iter().any(|it| it == name.as_bytes());
    users.retain(|name, _| !is_named(name));
    users
}
