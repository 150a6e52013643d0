//! The users of the node, and the log of denied commands.

use std::collections::{BTreeMap, VecDeque};

use crate::access::selector::Denial;
use crate::access::token::TokenKeys;
use crate::access::users::Users;
use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::command::table;
use crate::wire::request::Args;
use crate::wire::request::OwnedArgs;

use super::lockout::Lockout;
use super::login::Login;
use super::passwords::cache::Passwords;
use crate::node::clients::client::{Client, Subscriptions};
use crate::node::peers::handshake::Admission;

/// Authentications that are remembered.
const LOGINS_MAX: usize = 128;
/// The latest entries of the log among which an equal one is looked for.
const GROUPED_MAX: usize = 128;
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
    pub lockout: Lockout,
    /// Keys of tokens.
    pub token_keys: TokenKeys,
    /// `ACL LOG`, latest first.
    pub log: VecDeque<LogEntry>,
    /// `acllog-max-len`.
    log_len_max: usize,
    /// Denials since the start or CONFIG RESETSTAT, by their reason.
    pub denials: BTreeMap<&'static str, u64>,
    /// How often a user was changed so that the login of a connected client might fail now.
    pub outdated_logins: u64,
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
            lockout: Lockout::default(),
            token_keys: TokenKeys::default(),
            log: VecDeque::new(),
            log_len_max: GROUPED_MAX,
            denials: BTreeMap::new(),
            outdated_logins: 0,
            logins: VecDeque::new(),
        }
    }

    /// Sets how many entries the log keeps from its next one on.
    pub fn set_log_len(&mut self, len_max: usize) {
        self.log_len_max = len_max;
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
        self.logins.truncate(LOGINS_MAX);
        true
    }

    /// Adds a denial to the log, or counts it if there is an equal one. Returns how often it has occurred.
    pub fn note(&mut self, mut denied: Denied, at_ms: u64, mut client: String) -> u64 {
        *self.denials.entry(denied.reason).or_default() += 1;
        denied.object.truncate(TEXT_BYTES_MAX);
        for text in [&mut denied.user, &mut client] {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            text.shrink_to_fit();
        }
        denied.object.shrink_to_fit();
        // The clock may have been set back.
        let is_recent = |entry: &LogEntry| at_ms.saturating_sub(entry.at_ms) <= GROUPING_MS;
        let is_equal = |entry: &LogEntry| entry.denied == denied && is_recent(entry);
        let equal = self.log.iter().take(GROUPED_MAX).position(is_equal);
        let count = equal.and_then(|at| self.log.remove(at));
        let count = count.map_or(1, |entry| entry.count + 1);
        self.log.push_front(LogEntry {
            denied,
            count,
            at_ms,
            client,
        });
        self.log.truncate(self.log_len_max);
        count
    }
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
