//! The audit log: authentications, denials and administrative commands, as lines of the log with the target `audit`.
//!
//! | level | lines |
//! |---|---|
//! | `warn` | failed authentications; denied commands, equal ones once a minute |
//! | `info` | authentications, equal ones once a minute; commands that can change something |
//! | `debug` | commands that only report |
//!
//! Of the commands, those of the categories `admin` and `dangerous` are logged.
//!
//! A line has the names of keys, users and options, but no passwords, and no values except in the text of SQL. What
//! clients have sent is quoted and shortened, so that it cannot forge a line.

use log::Level;

use crate::command::effect::Effect;
use crate::command::id::CommandId;
use crate::command::parse;
use crate::command::redaction::redact;
use crate::command::spec::{CommandSpec, flag};
use crate::node::auth::users::Denied;
use crate::node::clients::client::Client;
use crate::node::context::Context;
use crate::node::stats::slowlog::shorten;
use crate::wire::quote;
use crate::wire::request::{Args, OwnedArgs};

const TARGET: &str = "audit";

/// Whether a command has the category `admin` or `dangerous`.
#[inline]
pub fn is_audited(spec: &CommandSpec) -> bool {
    // RESTORE and SORT are in @dangerous as in Redis, but applications send them like SET. A balancer sends REPL ACK,
    // FENCE and GUARD all the time, and their argument is a secret.
    use CommandId::{Restore, RestoreAsking, Sort};
    spec.is(flag::ADMIN | flag::ADMIN_ONLY_IN_ACL | flag::DANGEROUS)
        && !matches!(spec.id, Restore | RestoreAsking | Sort)
        && !spec.is_of_balancer()
}

/// Logs an [audited](is_audited) command of a client, which runs or is queued by MULTI.
pub fn command(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) {
    let is_repeated =
        is_frequent(spec, args) && std::mem::replace(&mut ctx.client().modes.is_polling, true);
    let level = match only_reports(spec, args) || is_repeated {
        true => Level::Debug,
        false => Level::Info,
    };
    if spec.is_between_nodes()
        || is_continued(spec, args)
        || !log::log_enabled!(target: TARGET, level)
    {
        return;
    }
    let connection = &ctx.client().connection;
    let (user, address) = (&connection.login.user.name, &connection.peer);
    log::log!(target: TARGET, level, "audit: command user={user} address={address} {}", text(spec, args));
}

fn only_reports(spec: &CommandSpec, args: Args<'_>) -> bool {
    match spec.effect {
        Effect::AdminUnless(only_reads) => only_reads(args),
        _ if spec.id == CommandId::ReplStandby => {
            let words = ["GET", "TABLES", "FENCED"];
            words.iter().any(|word| parse::is(args.at(2), word))
        }
        effect => effect.is_read(),
    }
}

/// Whether a tool repeats a command many times: a line for the first one of a connection is enough.
fn is_frequent(spec: &CommandSpec, args: Args<'_>) -> bool {
    let is = |at, words: &[&str]| {
        args.get(at)
            .is_some_and(|it| words.iter().any(|word| parse::is(it, word)))
    };
    match spec.id {
        CommandId::Backup => is(1, &["CUT"]) && is(2, &["BEGIN", "STATE", "END"]),
        CommandId::ReplStandby => is(2, &["SET", "LAG", "MARK"]),
        CommandId::ReplTail => is(2, &["MARK", "VALUES"]),
        _ => false,
    }
}

/// Whether a command reads the next piece of a backup: a line for the first one is enough.
fn is_continued(spec: &CommandSpec, args: Args<'_>) -> bool {
    let is_read = spec.id == CommandId::Backup && parse::is(args.at(1), "READ");
    is_read && args.get(3).is_some_and(|offset| offset != b"0")
}

/// The command with its keys, if it is on keys, or with all arguments that are not secret.
fn text(spec: &CommandSpec, args: Args<'_>) -> String {
    let mut shown = OwnedArgs::default();
    match spec.parser {
        Some(_) => {
            let keys = spec.keys.positions(args).map(|at| args.at(at));
            keys.for_each(|key| shown.push(key));
        }
        None => {
            let redacted = redact(spec, args);
            let args = redacted.as_ref().map_or(args, OwnedArgs::args);
            let name_len = 1 + usize::from(spec.is_subcommand());
            args.skip(name_len).iter().for_each(|word| shown.push(word));
        }
    }
    let mut line = spec.typed_name().into_bytes();
    for word in shorten(shown.args()).args().iter() {
        line.push(b' ');
        quote::quoted(word, &mut line);
    }
    String::from_utf8_lossy(&line).into_owned()
}

/// Logs that a client has authenticated, or has failed to.
pub fn authentication(ctx: &mut Context<'_, '_, '_>, user: &str, is_accepted: bool) {
    let address = ctx.client().connection.peer.clone();
    let user = quoted(user.as_bytes());
    if !is_accepted {
        log::warn!(target: TARGET, "audit: failed authentication user={user} address={address}");
        return;
    }
    let at_ms = ctx.node.engine.unix_ms();
    if ctx.node.access.is_new_login(&user, &address.host(), at_ms) {
        log::info!(target: TARGET, "audit: authentication user={user} address={address}");
    }
}

/// Logs a denied command.
pub fn denial(client: &Client, denied: &Denied) {
    let address = &client.connection.peer;
    let (user, reason, object) = (&denied.user, denied.reason, quoted(&denied.object));
    log::warn!(target: TARGET, "audit: denied user={user} address={address} {reason}={object}");
}

fn quoted(word: &[u8]) -> String {
    let mut short = OwnedArgs::default();
    short.push(word);
    let mut text = Vec::new();
    quote::quoted(shorten(short.args()).args().at(0), &mut text);
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::resolve;

    #[track_caller]
    fn shown(words: &[&[u8]]) -> String {
        let mut args = OwnedArgs::default();
        words.iter().for_each(|word| args.push(word));
        let spec = resolve::command(args.args()).expect("a known command");
        assert!(is_audited(spec), "{}", spec.name);
        text(spec, args.args())
    }

    #[test]
    fn a_query_only_reports_unless_it_stores_something() {
        for (line, expected) in [
            ("SQL select 'private'", true),
            ("TABLE LIST", true),
            ("SQL INTO key:a select 1", false),
            ("TABLE DROP t", false),
        ] {
            let mut args = OwnedArgs::default();
            line.split(' ').for_each(|word| args.push(word.as_bytes()));
            let spec = resolve::command(args.args()).unwrap();
            assert_eq!(only_reports(spec, args.args()), expected, "{line}");
        }
    }

    #[test]
    fn commands_that_applications_send_all_the_time_are_not_audited() {
        for name in ["sort", "restore", "restore-asking"] {
            assert!(
                !is_audited(crate::command::table::find(name.as_bytes()).unwrap()),
                "{name}"
            );
        }
    }

    #[test]
    fn commands_are_shown_without_values_and_secrets() {
        for (line, text) in [
            ("flushall async", "FLUSHALL"),
            ("keys *", "KEYS"),
            ("config get *", "CONFIG GET \"*\""),
            (
                "config set maxclients 5 requirepass pw",
                "CONFIG SET maxclients 5 requirepass \"(redacted)\"",
            ),
            (
                "acl setuser app on >pw ~app:* pw +get",
                "ACL SETUSER app on \"(redacted)\" ~app:* \"(redacted)\" +get",
            ),
            (
                "acl dryrun app set k v",
                "ACL DRYRUN app set \"(redacted)\" \"(redacted)\"",
            ),
            ("shutdown nosave", "SHUTDOWN nosave"),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(shown(&words), text, "{line}");
        }
    }

    #[test]
    fn sent_text_cannot_forge_a_line() {
        let text = shown(&[b"client", b"kill", b"x\n[INFO] audit: \x1b[2J"]);
        assert_eq!(text, r#"CLIENT KILL "x\n[INFO] audit: \x1b[2J""#);
        assert!(shown(&[b"client", b"kill", &[b'x'; 1 << 20]]).len() < 200);
    }
}
