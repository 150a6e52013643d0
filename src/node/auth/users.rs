//! The users of the node, and the log of denied commands.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::access::failures::Failures;
use crate::access::selector::Denial;
use crate::access::token::{Token, TokenKeys};
use crate::access::user::{DEFAULT, User};
use crate::access::users::Users;
use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::command::table;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::wire::request::Args;
use crate::wire::request::OwnedArgs;

use super::login::Login;
use super::passwords::Passwords;
use crate::node::Node;
use crate::node::clients::client::{Client, Subscriptions};
use crate::node::peers::handshake::Admission;

/// Entries that the log keeps.
const LOG_LEN_MAX: usize = 128;
/// Bytes that an entry keeps of each text: keys, channels and names can have hundreds of megabytes.
const TEXT_BYTES_MAX: usize = 1 << 10;
/// Time in which equal denials are one entry, in milliseconds.
const GROUPING_MS: u64 = 60_000;

/// A denied command or a failed authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denied {
    /// `command`, `key`, `channel` or `auth`.
    pub reason: &'static str,
    /// `toplevel`, `multi` or `lua`.
    pub context: &'static str,
    /// The command, key or channel.
    pub object: Vec<u8>,
    /// The user.
    pub user: String,
}

impl Denied {
    /// The denial of a command.
    pub fn of(
        denial: Denial,
        spec: &CommandSpec,
        args: Args<'_>,
        context: &'static str,
        user: String,
    ) -> Denied {
        let (reason, object) = match denial {
            Denial::Command => ("command", spec.name.as_bytes()),
            Denial::Key(at) | Denial::Pattern(at) => ("key", args.at(at)),
            Denial::Channel(at) => ("channel", args.at(at)),
        };
        Denied {
            reason,
            context,
            object: object.to_vec(),
            user,
        }
    }
}

/// An entry of `ACL LOG`.
#[derive(Debug)]
pub struct LogEntry {
    /// What was denied.
    pub denied: Denied,
    /// How often.
    pub count: u64,
    /// The last time, in Unix milliseconds.
    pub at_ms: u64,
    /// The client as in CLIENT LIST.
    pub client: String,
}

/// Users and what they were denied, and the admission of other nodes.
pub struct Access {
    /// Which nodes this one accepts.
    pub admission: Admission,
    /// The users.
    pub users: Users,
    /// Hashes of their passwords.
    pub passwords: Passwords,
    /// Failed authentications.
    pub failures: Failures,
    /// Keys of tokens.
    pub token_keys: TokenKeys,
    /// `ACL LOG`, latest first.
    pub log: VecDeque<LogEntry>,
    /// The latest authentications.
    logins: VecDeque<RecentLogin>,
}

#[derive(Debug)]
struct RecentLogin {
    user: String,
    host: String,
    /// In Unix milliseconds.
    at_ms: u64,
}

impl Access {
    /// An open default user. `key`: see [`Passwords::new`].
    pub fn new(key: [u8; 32]) -> Access {
        Access {
            admission: Admission::default(),
            users: Users::default(),
            passwords: Passwords::new(key),
            failures: Failures::default(),
            token_keys: TokenKeys::default(),
            log: VecDeque::new(),
            logins: VecDeque::new(),
        }
    }

    /// Notes that a user has authenticated. Returns false if it has already done so from this host within
    /// [`GROUPING_MS`]: some clients authenticate for every request.
    pub fn is_new_login(&mut self, user: &str, host: &str, at_ms: u64) -> bool {
        let is_equal = |it: &RecentLogin| it.user == user && it.host == host;
        let is_recent = |it: &RecentLogin| at_ms.abs_diff(it.at_ms) <= GROUPING_MS;
        if self.logins.iter().any(|it| is_equal(it) && is_recent(it)) {
            return false;
        }
        self.logins.push_front(RecentLogin {
            user: user.to_owned(),
            host: host.to_owned(),
            at_ms,
        });
        self.logins.truncate(LOG_LEN_MAX);
        true
    }

    /// Adds a denial to the log, or counts it if there is an equal one. Returns how often it has occurred.
    pub fn note(&mut self, mut denied: Denied, at_ms: u64, mut client: String) -> u64 {
        denied.object.truncate(TEXT_BYTES_MAX);
        for text in [&mut denied.user, &mut client] {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            text.shrink_to_fit();
        }
        denied.object.shrink_to_fit();
        // The clock may have been set back.
        let is_recent = |entry: &LogEntry| at_ms.saturating_sub(entry.at_ms) <= GROUPING_MS;
        let is_equal = |entry: &LogEntry| entry.denied == denied && is_recent(entry);
        let equal = self.log.iter().position(is_equal);
        let count = equal.and_then(|at| self.log.remove(at));
        let count = count.map_or(1, |entry| entry.count + 1);
        self.log.push_front(LogEntry {
            denied,
            count,
            at_ms,
            client,
        });
        self.log.truncate(LOG_LEN_MAX);
        count
    }
}

impl Node {
    /// Gives every connection the present rights of its user. Closes those of deleted users, and those that still
    /// receive what their user may no longer request.
    pub fn update_logins(&mut self, net: &mut Net<'_, Node>) {
        let conns: Vec<ConnId> = self.clients.iter().map(|client| client.conn).collect();
        for conn in conns {
            let Some(client) = self.clients.get_mut(conn) else {
                continue;
            };
            let login = &client.connection.login;
            let name = login.user.name.clone();
            let Some(user) = self.access.users.get(&name) else {
                end_login(client, net);
                continue;
            };
            if login.user == *user {
                continue;
            }
            let user = Arc::clone(user);
            client.connection.login = login.with(user);
            let is_tailing = self.listeners.tails.contains(conn);
            if client.connection.login.is_revoked() {
                end_login(client, net);
            } else if !may_receive(client, &client.connection.login, is_tailing) {
                let address = &client.connection.peer;
                log::info!(
                    "closing client {address}: its user may no longer run the SUBSCRIBE, MONITOR or REPL TAIL whose \
                     results it receives"
                );
                net.abort(conn);
            }
        }
    }

    /// Replaces the keys of tokens. Closes connections whose token has a key that is no longer accepted.
    pub fn replace_token_keys(&mut self, keys: TokenKeys, net: &mut Net<'_, Node>) {
        let conns: Vec<ConnId> = self.clients.iter().map(|client| client.conn).collect();
        for conn in conns {
            let client = self.clients.get_mut(conn);
            let has_lost_key = |client: &&mut Client| {
                let token = client.connection.login.token.as_ref();
                token.is_some_and(|token| !keys.has(&token.key))
            };
            if let Some(client) = client.filter(has_lost_key) {
                end_login(client, net);
            }
        }
        self.access.token_keys = keys;
    }

    /// The node has entered a cluster, whose users it did not know before: connections that were accepted without a
    /// password need the one that the cluster demands. Those that would receive data without a request are closed.
    pub fn end_open_logins(&mut self, net: &mut Net<'_, Node>) {
        let default = self.access.users.default_user();
        let conns: Vec<ConnId> = self.clients.iter().map(|client| client.conn).collect();
        for conn in conns {
            let client = self.clients.get_mut(conn);
            if let Some(client) = client.filter(|client| !client.connection.login.has_password) {
                client.connection.login = Login::of_new_client(Arc::clone(&default));
                let is_listening = client.is_subscribed()
                    || client.modes.is_monitor
                    || client.tracking.is_some()
                    || self.listeners.tails.contains(conn);
                if is_listening && !default.is_open() {
                    let address = &client.connection.peer;
                    log::info!("closing client {address}: the cluster requires a password");
                    net.abort(conn);
                }
            }
        }
    }
}

/// Closes the connection of a client when its token expires, unless it has authenticated again. `at_ms`: Unix time.
pub fn end_login_with_token(conn: ConnId, token: &Arc<Token>, at_ms: u64, net: &mut Net<'_, Node>) {
    let delay = Duration::from_millis((token.expires * 1_000).saturating_sub(at_ms));
    let token = Arc::downgrade(token);
    net.call_later(delay, move |cx| {
        let client = cx.app.clients.get_mut(conn);
        let is_same = |client: &&mut Client| {
            let present = client.connection.login.token.as_ref();
            present.is_some_and(|present| Arc::as_ptr(present) == token.as_ptr())
        };
        if let Some(client) = client.filter(is_same) {
            let address = &client.connection.peer;
            log::info!("closing client {address}: its token has expired");
            end_login(client, &mut cx.net);
        }
    });
}

/// Takes all rights from a client and closes its connection.
fn end_login(client: &mut Client, net: &mut Net<'_, Node>) {
    let conn = client.conn;
    client.connection.login = Login::of_new_client(no_rights());
    // The reply to the command that deleted the user comes first.
    net.call_later(Duration::ZERO, move |cx| cx.net.lose(conn));
}

fn no_rights() -> Arc<User> {
    let user = User::new(DEFAULT);
    let rules = [b"reset"[..].into()];
    Arc::new(user.with(&rules).unwrap_or(user))
}

/// Whether a login may run the commands whose results a client keeps receiving. `is_tailing`: REPL TAIL is among them.
pub fn may_receive(client: &Client, login: &Login, is_tailing: bool) -> bool {
    let may_run = |command: CommandId, argument: Option<&[u8]>| {
        let spec = table::spec(command);
        let mut args = OwnedArgs::default();
        [Some(spec.name.as_bytes()), argument]
            .into_iter()
            .flatten()
            .for_each(|word| args.push(word));
        login.check(spec, args.args()).is_ok()
    };
    let may_subscribe = |all: &Subscriptions| {
        let mut channels = all.channels.iter();
        let mut patterns = all.patterns.iter();
        let mut shard_channels = all.shard_channels.iter();
        channels.all(|channel| may_run(CommandId::Subscribe, Some(channel)))
            && patterns.all(|pattern| may_run(CommandId::Psubscribe, Some(pattern)))
            && shard_channels.all(|channel| may_run(CommandId::Ssubscribe, Some(channel)))
    };
    let subscriptions = client.subscriptions.as_deref();
    subscriptions.is_none_or(may_subscribe)
        && (!client.modes.is_monitor || may_run(CommandId::Monitor, None))
        && (!is_tailing || may_run(CommandId::ReplTail, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denied(object: &[u8]) -> Denied {
        Denied {
            reason: "key",
            context: "toplevel",
            object: object.to_vec(),
            user: "é".repeat(TEXT_BYTES_MAX),
        }
    }

    #[test]
    fn equal_denials_are_one_entry_even_if_the_clock_was_set_back() {
        let mut access = Access::new([0; 32]);
        for at_ms in [GROUPING_MS, 1, 2 + GROUPING_MS] {
            access.note(denied(b"k"), at_ms, String::new());
        }
        let entries = access.log.iter().map(|entry| (entry.at_ms, entry.count));
        assert_eq!(entries.collect::<Vec<_>>(), [(2 + GROUPING_MS, 1), (1, 2)]);
    }

    #[test]
    fn the_log_keeps_the_beginning_of_long_texts() {
        let mut access = Access::new([0; 32]);
        access.note(denied(&[b'k'; 1 << 20]), 1, "c".repeat(1 << 20));
        let LogEntry { denied, client, .. } = &access.log[0];
        let lengths = [denied.object.len(), denied.user.len(), client.len()];
        assert_eq!(lengths, [TEXT_BYTES_MAX; 3]);
    }
}
