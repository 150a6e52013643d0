//! ACL: users and their rights.

use crate::access::revoked;
use crate::access::selector::{self, Denial, Selector};
use crate::access::user::{self, DEFAULT, User};
use crate::access::users;
use crate::command::id::CommandId;
use crate::command::parse::{self, NOT_INTEGER};
use crate::command::{resolve, table};
use crate::directory::opening::kernel_entropy;
use crate::node::auth::passwords;
use crate::node::clients::client::Client;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, LateReply, Observer};
use crate::node::peers::frames;
use crate::server::catalog;
use crate::server::user_files;
use crate::wire::number;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// Largest argument of ACL GENPASS.
const GENPASS_BITS_MAX: i64 = 4_096;
/// Entries that ACL LOG returns without an argument.
const LOG_COUNT: usize = 10;

/// ACL WHOAMI.
pub fn who_am_i(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    reply.bulk(client.connection.login.user.name.as_bytes());
    Flow::Continue
}

/// ACL USERS.
pub fn names(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let users = it.node.access.users.iter();
    reply.array(users.len());
    users.for_each(|user| reply.bulk(user.name.as_bytes()));
}

/// ACL LIST.
pub fn list(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let users = it.node.access.users.iter();
    reply.array(users.len());
    users.for_each(|user| reply.bulk(format!("user {} {}", user.name, user.text()).as_bytes()));
}

fn find<'n>(it: &Observer<'n, '_>, name: &[u8]) -> Option<&'n User> {
    let name = str::from_utf8(name).ok()?;
    it.node.access.users.get(name).map(|user| &**user)
}

/// ACL GETUSER name.
pub fn get_user(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let Some(user) = find(it, args.at(2)) else {
        return reply.nil();
    };
    reply.map(6);
    reply.bulk(b"flags");
    let flags = user.flags();
    reply.set(flags.len());
    flags
        .into_iter()
        .for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"passwords");
    reply.array(user.passwords.len());
    let passwords = user.passwords.iter();
    passwords.for_each(|hash| reply.bulk(hash.as_bytes()));
    let write = |selector: &Selector, reply: &mut Reply<'_>| {
        for (name, text) in [
            ("commands", selector.commands_text()),
            ("keys", selector.keys_text()),
            ("channels", selector.channels_text()),
        ] {
            reply.bulk(name.as_bytes());
            reply.bulk(text.as_bytes());
        }
    };
    write(&user.selectors[0], reply);
    reply.bulk(b"selectors");
    reply.array(user.selectors.len() - 1);
    for selector in &user.selectors[1..] {
        reply.map(3);
        write(selector, reply);
    }
}

/// ACL CAT [category].
pub fn categories(_: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let names: Vec<&str> = match args.get(2) {
        None => selector::categories().collect(),
        Some(category) => match selector::commands_in(&String::from_utf8_lossy(category)) {
            Some(commands) => commands.map(|spec| spec.name).collect(),
            None => {
                let category = parse::as_c_string(category);
                return reply.error_bytes(&[b"ERR Unknown category '", category, b"'"].concat());
            }
        },
    };
    reply.array(names.len());
    names
        .into_iter()
        .for_each(|name| reply.bulk(name.as_bytes()));
}

/// ACL DRYRUN name command [argument ...].
pub fn dry_run(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let Some(user) = find(it, args.at(2)) else {
        let name = parse::as_c_string(args.at(2));
        return reply.error_bytes(&[b"ERR User '", name, b"' not found"].concat());
    };
    let args = args.skip(3);
    let found = table::find(args.at(0));
    let spec = match found.map(|spec| resolve::subcommand(spec, args)) {
        Some(Ok(spec)) if spec.takes(args.len()) => spec,
        Some(Ok(spec)) => return reply.error(&resolve::wrong_arity(spec)),
        Some(Err(text)) if text.starts_with(b"ERR wrong number") => {
            return reply.error_bytes(&text);
        }
        _ => {
            let name = parse::as_c_string(args.at(0));
            return reply.error_bytes(&[b"ERR Command '", name, b"' not found"].concat());
        }
    };
    let (verb, object, kind) = match user.check(spec, args) {
        Ok(()) => return reply.ok(),
        Err(Denial::Command) => ("run", spec.name.as_bytes(), "command"),
        Err(Denial::Key(at) | Denial::Pattern(at)) => ("access", args.at(at), "key"),
        Err(Denial::Channel(at)) => ("access", args.at(at), "channel"),
    };
    let begin = format!("User {} has no permissions to {verb} the '", user.name);
    let end = format!("' {kind}");
    reply.bulk(&[begin.as_bytes(), object, end.as_bytes()].concat());
}

/// ACL GENPASS [bits].
pub fn generate_password(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let bits = match args.get(2).map(number::parse_i64) {
        None => 256,
        Some(Some(bits)) if (1..=GENPASS_BITS_MAX).contains(&bits) => bits as usize,
        Some(Some(_)) => {
            return ctx.error(
                "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up \
                 to 4096",
            );
        }
        Some(None) => {
            ctx.reply.error_bytes(&NOT_INTEGER.text);
            return Flow::Continue;
        }
    };
    let digits = bits.div_ceil(4);
    let mut bytes = vec![0; digits.div_ceil(2)];
    kernel_entropy()(&mut bytes);
    let text = base16ct::lower::encode_string(&bytes);
    ctx.reply.bulk(&text.as_bytes()[..digits]);
    Flow::Continue
}

/// ACL LOG [count | RESET].
pub fn log(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let count = match args.get(2) {
        None => LOG_COUNT,
        Some(word) if parse::is(word, "RESET") => {
            ctx.node.access.log.clear();
            ctx.reply.ok();
            return Flow::Continue;
        }
        Some(word) => match number::parse_i64(word) {
            Some(count) => usize::try_from(count).unwrap_or(0),
            None => {
                ctx.reply.error_bytes(&NOT_INTEGER.text);
                return Flow::Continue;
            }
        },
    };
    let now_ms = ctx.node.engine.unix_ms();
    let (entries, reply) = (&ctx.node.access.log, &mut ctx.reply);
    reply.array(entries.len().min(count));
    for entry in entries.iter().take(count) {
        let denied = &entry.denied;
        reply.map(7);
        reply.bulk(b"count");
        reply.int(entry.count.cast_signed());
        for (name, value) in [
            ("reason", denied.reason.as_bytes()),
            ("context", denied.context.as_bytes()),
            ("object", &denied.object),
            ("username", denied.user.as_bytes()),
        ] {
            reply.bulk(name.as_bytes());
            reply.bulk(value);
        }
        reply.bulk(b"age-seconds");
        reply.double(now_ms.saturating_sub(entry.at_ms) as f64 / 1e3);
        reply.bulk(b"client-info");
        reply.bulk(entry.client.as_bytes());
    }
    Flow::Continue
}

fn configured_error(name: &str) -> String {
    format!(
        "ERR user '{name}' is defined in a file (--users, --password-file): change the file on each node, then run ACL \
         LOAD"
    )
}

/// ACL SETUSER name [rule ...].
pub fn set_user(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let name = match str::from_utf8(args.at(2)) {
        Ok(name) if user::is_name(name.as_bytes()) => name,
        _ => return ctx.error("ERR Usernames can't contain spaces or null characters"),
    };
    let mut words: Vec<&[u8]> = args.skip(3).iter().collect();
    if ctx.node.config.options.config_users.has_all_channels {
        let is_known = name == DEFAULT || ctx.node.catalog.latest().users.contains_key(name);
        words = user::with_all_channels(&words, !is_known);
    }
    let rules = match user::join_selectors(&words) {
        Ok(rules) => rules,
        Err(begin) => {
            let text = b"ERR Unmatched parenthesis in acl selector starting at '";
            ctx.reply.error_bytes(&[text, begin, b"'."].concat());
            return Flow::Continue;
        }
    };
    if let Some(flow) = catalog::reject_change(ctx, "users") {
        return flow;
    }
    if ctx.node.access.users.is_configured(name) {
        return ctx.error(&configured_error(name));
    }
    let now = ctx.node.engine.unix_ms() / 1_000;
    let rules: Vec<_> = rules
        .iter()
        .map(|rule| revoked::with_time(rule, now))
        .collect();
    let user = users::stored_user(&ctx.node.catalog.latest().users, name);
    let new = ctx.node.access.passwords.new_settings(name);
    if let Err(flow) = passwords::hashes(ctx, &user.passwords_to_hash(&rules, &new)) {
        return flow;
    }
    let access = &ctx.node.access;
    let hash = |settings: &str, password: &[u8]| {
        let hash = access.passwords.find(settings, password);
        hash.unwrap_or_default().to_owned()
    };
    // Checked here, because the leader of the meta shard does not see passwords.
    let rules = user.hash_rules(&rules, &new, &hash);
    let stored = &ctx.node.catalog.latest().users;
    let rules = match rules.and_then(|rules| users::with_rules(stored, name, &rules).map(|_| rules))
    {
        Ok(rules) => rules,
        Err(invalid) => return ctx.error(&users::error_text(&invalid)),
    };
    let mut request = frames::command(&[b"REPL", b"SETUSER", name.as_bytes()]);
    rules.iter().for_each(|rule| request.push(rule));
    catalog::change(ctx, CommandId::AclSetuser, request.args())
}

/// ACL DELUSER name ...
pub fn delete_users(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let names = args.skip(2);
    if names.iter().any(|name| name == DEFAULT.as_bytes()) {
        return ctx.error("ERR The 'default' user cannot be removed");
    }
    if let Some(flow) = catalog::reject_change(ctx, "users") {
        return flow;
    }
    let access = &ctx.node.access;
    let names: Vec<&str> = names
        .iter()
        .filter_map(|name| str::from_utf8(name).ok())
        .collect();
    if let Some(name) = names.iter().find(|name| access.users.is_configured(name)) {
        return ctx.error(&configured_error(name));
    }
    let mut users = ctx.node.catalog.latest().users.clone();
    let deleted: Vec<&str> = names
        .into_iter()
        .filter(|name| users.remove(*name).is_some())
        .collect();
    if deleted.is_empty() {
        return catalog::delete_no_user(ctx);
    }
    let mut request = frames::command(&[b"REPL", b"DELUSER"]);
    deleted
        .iter()
        .for_each(|name| request.push(name.as_bytes()));
    catalog::change(ctx, CommandId::AclDeluser, request.args())
}

/// ACL LOAD.
pub fn load(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    let options = ctx.node.config.options.clone();
    if !options.has_users() {
        return ctx.error("ERR no file defines users: see the options --users and --password-file");
    }
    if ctx.in_transaction {
        return ctx.error("ERR users cannot be changed inside MULTI");
    }
    let conn = ctx.conn;
    let read = move || user_files::read(&options);
    ctx.net.defer_to_thread(read, move |cx, users| {
        let result = match users {
            Ok(users) => {
                cx.app.access.users.configure(users);
                cx.app.update_logins(&mut cx.net);
                TaskResult::Ok
            }
            Err(reason) => TaskResult::Error(format!("ERR {reason}")),
        };
        cx.net.post(conn, Message::Done(result));
    });
    Flow::Later(LateReply::WHEN_DONE)
}
