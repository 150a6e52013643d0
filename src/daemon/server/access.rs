//! Whether a client may run a command: the one check of all commands, before they run, are queued or forwarded.
//!
//! Commands that other nodes forward are not checked again: the node of the client has done it.

use std::sync::Arc;

use crate::access::password;
use crate::access::selector::Denial;
use crate::access::token::EXPIRED;
use crate::access::user::{DEFAULT, User};
use crate::command::spec::{CommandSpec, flag};
use crate::command::{resolve, sort};
use crate::node::Node;
use crate::node::auth::lockout::{LoginKind, Rejection};
use crate::node::auth::login::Login;
use crate::node::auth::logins::end_login_with_token;
use crate::node::auth::passwords::{self, cache::Id};
use crate::node::auth::users::{Access, Denied, may_receive};
use crate::node::clients::transaction::Transaction;
use crate::node::context::{Context, Flow};
use crate::wire::request::{Args, OwnedArgs};

use super::audit;
use super::commands::sentinel;

const NO_AUTH: &str = "NOAUTH Authentication required.";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// The error of a client that changes its user while it receives what only the former one may request.
const FORBIDDEN_STREAM: &str = "NOPERM that user may not run the SUBSCRIBE, MONITOR or REPL TAIL of this connection: \
    send RESET before AUTH";

/// Why the client may not run a command; `None` if it may.
pub fn denial(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Option<String> {
    let is_queued = ctx.client().transaction.is_some();
    denial_in(ctx, spec, args, is_queued)
}

/// `is_queued`: whether the command belongs to a transaction.
fn denial_in(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    is_queued: bool,
) -> Option<String> {
    // Nodes authenticate in another way: see `cluster::peers::inbound`.
    if spec.is_between_nodes() {
        return None;
    }
    let login = &ctx.client().connection.login;
    if !login.is_authenticated {
        if spec.is(flag::NO_AUTH) {
            return None;
        }
        let is_open = sentinel::is_open(&ctx.node.config, spec.id, args);
        ctx.client().modes.is_sentinel_client |= is_open;
        return (!is_open).then(|| NO_AUTH.to_owned());
    }
    let denial = login.check(spec, args).err()?;
    // After pending replies, the command is checked again.
    if ctx.client().pending.count == 0 {
        note(ctx, spec, args, denial, is_queued);
    }
    let user = &ctx.client().connection.login.user;
    Some(match denial {
        Denial::Pattern(at) => sort::denial_text(args, at),
        denial => format!("NOPERM {}", denial.text(&user.name, spec.name)),
    })
}

/// Why a transaction may not run: the rights of the user have changed since its commands were queued.
pub fn denial_of_queued(
    ctx: &mut Context<'_, '_, '_>,
    transaction: &Transaction,
) -> Option<&'static str> {
    if ctx.client().connection.login.is_unlimited {
        return None;
    }
    let mut queued = transaction.queued.iter().map(OwnedArgs::args);
    let is_denied = queued.any(|args| {
        let spec = resolve::command(args);
        spec.is_some_and(|spec| denial_in(ctx, spec, args, true).is_some())
    });
    is_denied.then_some(
        "EXECABORT Transaction discarded because of: the permissions of the user have changed since its commands \
         were queued",
    )
}

/// Adds a denied command to the log.
fn note(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    denial: Denial,
    is_queued: bool,
) {
    let user = ctx.client().connection.login.user.name.clone();
    let context = if is_queued { "multi" } else { "toplevel" };
    let denied = Denied::of(denial, spec, args, context, user);
    if add_to_log(ctx, denied.clone()) == 1 {
        audit::denial(ctx.client(), &denied);
    }
}

/// Adds a denial to `ACL LOG`. Returns how often it has occurred.
fn add_to_log(ctx: &mut Context<'_, '_, '_>, denied: Denied) -> u64 {
    let client = ctx.node.clients.get(ctx.conn);
    let description = client.map_or_else(String::new, |it| it.describe(ctx.net, false));
    let at_ms = ctx.node.engine.unix_ms();
    ctx.node.access.note(denied, at_ms, description)
}

/// Authenticates the client with a password or a token. `name`: the user; if it is not given, that of the token, or the
/// default user.
///
/// # Errors
/// The command was answered with an error, or is retried when the hash of the password is known.
pub fn authenticate(
    ctx: &mut Context<'_, '_, '_>,
    command: &[u8],
    name: Option<&[u8]>,
    password: &[u8],
) -> Result<(), Flow> {
    let now = passwords::seconds(ctx.net.now());
    let kind = ctx.client().modes.next_login;
    let ip = ctx.client().connection.peer.ip();
    let (lockout, options) = (&ctx.node.access.lockout, &ctx.node.config.options);
    if let Some(seconds) = ip.and_then(|ip| lockout.wait(now, options.auth_failures_max, ip, kind))
    {
        return Err(ctx.error(&format!(
            "ERR too many failed authentications from this address: try again in {seconds} seconds"
        )));
    }
    let name = name.map(String::from_utf8_lossy);
    let user = name.as_deref().unwrap_or(DEFAULT);
    let (has_token, access) = (is_token(&ctx.node.access, password), &ctx.node.access);
    // A token names its user itself, so another name does not make it new.
    let relogin = (kind != LoginKind::New).then(|| {
        access
            .passwords
            .id(if has_token { "" } else { user }, password)
    });
    let login = match relogin.and_then(|it| access.lockout.recent_rejection(now, &it)) {
        Some(rejection) => Err(rejection),
        None if has_token => check_token(ctx.node, name.as_deref(), password),
        None => check_password(ctx, user, password)?
            .map(Login::new)
            .ok_or(Rejection::Password),
    };
    let login = login.map_err(|rejection| reject(ctx, command, user, relogin, rejection));
    ctx.client().modes.next_login = LoginKind::New;
    let login = login?;
    audit::authentication(ctx, &login.user.name, true);
    let is_tailing = ctx.node.listeners.tails.contains(ctx.conn);
    if !may_receive(ctx.client(), &login, is_tailing) {
        return Err(ctx.error(FORBIDDEN_STREAM));
    }
    if let Some(labels) = &mut ctx.client().connection.labels {
        labels.has_late_login = !labels.library.is_empty();
    }
    if let Some(token) = &login.token {
        end_login_with_token(ctx.conn, token, ctx.node.engine.unix_ms(), ctx.net);
    }
    ctx.client().connection.login = login;
    Ok(())
}

/// Counts, logs and answers a failed login. `relogin`: its credentials, if it repeats a stored login.
fn reject(
    ctx: &mut Context<'_, '_, '_>,
    command: &[u8],
    user: &str,
    relogin: Option<Id>,
    rejection: Rejection,
) -> Flow {
    let now = passwords::seconds(ctx.net.now());
    let kind = ctx.client().modes.next_login;
    let mut is_new = true;
    if let Some(ip) = ctx.client().connection.peer.ip() {
        let lockout = &mut ctx.node.access.lockout;
        match relogin {
            Some(credentials) => {
                is_new = lockout.note_relogin(now, ip, kind, credentials, rejection);
            }
            None => lockout.note_login(now, ip),
        }
    }
    let denied = Denied {
        reason: "auth",
        context: "toplevel",
        object: command.to_vec(),
        user: user.to_owned(),
    };
    if is_new {
        audit::authentication(ctx, user, false);
        add_to_log(ctx, denied);
    } else {
        *ctx.node.access.denials.entry(denied.reason).or_default() += 1;
    }
    match rejection {
        Rejection::Password => ctx.error(WRONG_PASSWORD),
        Rejection::OutdatedToken(reason) | Rejection::InvalidToken(reason) => {
            ctx.error(&format!("WRONGPASS invalid token: {reason}"))
        }
    }
}

/// Whether a password is a token for the keys of this node.
pub fn is_token(access: &Access, password: &[u8]) -> bool {
    access.token_keys.is_token(password)
}

/// The login with a token. `name`: the user that the client has named.
fn check_token(node: &Node, name: Option<&str>, token: &[u8]) -> Result<Login, Rejection> {
    let (access, audience) = (&node.access, &node.config.options.token_audience);
    let now = node.engine.unix_ms() / 1_000;
    let token = access
        .token_keys
        .verify(token, audience, now)
        .map_err(|reason| match reason {
            EXPIRED => Rejection::OutdatedToken(reason),
            _ => Rejection::InvalidToken(reason),
        })?;
    if name.is_some_and(|name| name != token.user) {
        return Err(Rejection::InvalidToken("it belongs to another user"));
    }
    let user = access.users.get(&token.user).filter(|user| user.is_on);
    let user = user.ok_or(Rejection::OutdatedToken(
        "its user does not exist or is off",
    ))?;
    match user.revoked.contains(&token.id) {
        true => Err(Rejection::OutdatedToken("it is revoked")),
        false => Ok(Login::with_token(Arc::clone(user), Arc::new(token))),
    }
}

/// The user with this name and password; `None` if there is none.
///
/// # Errors
/// As [`authenticate`].
fn check_password(
    ctx: &mut Context<'_, '_, '_>,
    name: &str,
    password: &[u8],
) -> Result<Option<Arc<User>>, Flow> {
    let access = &ctx.node.access;
    let user = access.users.get(name).filter(|user| user.is_on).cloned();
    let sha256 = password::sha256(password);
    if user
        .as_ref()
        .is_some_and(|it| it.is_passwordless || it.has_password(&sha256))
    {
        return Ok(user);
    }
    let settings = user.iter().flat_map(|user| user.settings());
    let mut needed: Vec<_> = settings.map(|it| (it.to_owned(), password)).collect();
    if needed.is_empty() {
        // So that the time does not tell whether the user exists.
        needed.push((access.passwords.new_settings(name), password));
    }
    let hashes = passwords::hashes(ctx, &needed)?;
    for ((settings, _), hash) in needed.iter().zip(hashes) {
        if user.as_ref().is_some_and(|user| user.has_password(&hash)) {
            ctx.node.access.passwords.keep(settings, password, hash);
            return Ok(user);
        }
    }
    Ok(None)
}

/// Gives the client the rights of a new connection.
pub fn log_out(ctx: &mut Context<'_, '_, '_>) {
    let default = ctx.node.access.users.default_user();
    ctx.client().connection.login = Login::of_new_client(default);
}

/// Whether the default user accepts every password.
pub fn is_default_user_open(access: &Access) -> bool {
    let users = &access.users;
    users
        .get(DEFAULT)
        .map(Arc::clone)
        .is_some_and(|user| user.is_passwordless)
}
