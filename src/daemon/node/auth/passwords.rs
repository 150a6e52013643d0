//! Hashes of passwords: computed on another thread, and kept for clients that connect again.
//!
//! ```text
//!   AUTH app secret ──▶ hash unknown ──▶ queue ──▶ thread ──▶ hash known
//!   (again)         ◀─────────────── its wait ends ◀──────────────┘
//! ```
//!
//! A command that needs a hash is retried when it is known; until then nothing was done, and the later commands of the
//! client wait. The retried command sees the users as they are then. Clients that send the same password wait for one
//! computation.
//!
//! Kept hashes are found by an HMAC of the password with a random key of this process. So a client is authenticated at
//! once if its password was right before.

pub mod cache;

use crate::access::password;
use crate::node::clients::ticket::Requester;
use crate::node::waits::Reason;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;

use crate::node::context::{Context, Flow};
use crate::node::{Node, Waiting};
use crate::wire::reply::NO_MEMORY_LEFT;

/// Hashes that one command can need.
const NEEDED_MAX: usize = 100;

const TOO_MANY_WAITING: &str =
    "ERR too many clients are authenticating at the same time: try again in a few seconds";
const TOO_MANY_NEEDED: &str = "ERR one command can change at most 100 passwords";

/// The argon2id hashes of passwords with these settings.
///
/// # Errors
/// They are not known yet, and the command is retried later, or it was answered with an error.
pub fn hashes(
    ctx: &mut Context<'_, '_, '_>,
    needed: &[(String, &[u8])],
) -> Result<Vec<String>, Flow> {
    if needed.len() > NEEDED_MAX {
        return Err(ctx.error(TOO_MANY_NEEDED));
    }
    let (conn, passwords) = (ctx.conn, &mut ctx.node.access.passwords);
    let (mut hashes, mut has_places) = (Vec::new(), true);
    for (settings, password) in needed {
        match passwords.find(settings, password) {
            Some(hash) => hashes.push(hash.to_owned()),
            // No job returns during a long script, and a client that wants to kill it must authenticate first.
            None if ctx.node.waiting.script.is_some() => {
                hashes.push(password::hash(settings, password));
            }
            None => has_places &= passwords.wait(conn, settings, password),
        }
    }
    match hashes.len() == needed.len() {
        true if hashes.iter().any(String::is_empty) => {
            passwords.forget_failures();
            Err(ctx.error(NO_MEMORY_LEFT))
        }
        true => Ok(hashes),
        false if !has_places => Err(ctx.error(TOO_MANY_WAITING)),
        false => {
            run_next(ctx.node, ctx.net);
            Err(Flow::Waits(Reason::Password))
        }
    }
}

fn run_next(node: &mut Node, net: &mut Net<'_, Node>) {
    let now = seconds(net.now());
    while let Some(conns) = node.access.passwords.next() {
        let (lockout, free) = (&node.access.lockout, node.config.options.auth_failures_max);
        let is_needed = |conn: &ConnId| {
            let client = node.clients.get(*conn);
            client.is_some_and(|client| {
                let wait = |ip| lockout.wait(now, free, ip, client.modes.next_login);
                let connection = &client.connection;
                connection.login.is_authenticated || connection.peer.ip().and_then(wait).is_none()
            })
        };
        if conns.iter().any(is_needed) {
            break;
        }
        // These clients have left, or get an error.
        let dropped = node.access.passwords.waiting.pop_front();
        for conn in dropped.into_iter().flat_map(|dropped| dropped.conns) {
            wake(&mut node.waiting, net, conn);
        }
    }
    let Some((settings, password)) = node.access.passwords.begin() else {
        return;
    };
    let compute = move || password::hash(&settings, &password);
    net.defer_computation(compute, |cx, hash| {
        for conn in cx.app.access.passwords.end(hash) {
            wake(&mut cx.app.waiting, &mut cx.net, conn);
        }
        run_next(cx.app, &mut cx.net);
    });
}

fn wake(waiting: &mut Waiting, net: &mut Net<'_, Node>, conn: ConnId) {
    let requester = Requester::of_session(conn);
    (waiting.requests).wake(net, requester, Reason::Password);
}

/// The time in the unit of [`Failures`](crate::access::failures::Failures).
pub fn seconds(now: Nanos) -> u64 {
    now / 1_000_000_000
}
