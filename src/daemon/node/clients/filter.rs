//! The filters of CLIENT LIST and CLIENT KILL: those of Redis, and the further ones of Valkey.
//!
//! A client is selected if all filters match. A repeated filter replaces the earlier one, except that ids add up. The
//! links of other nodes are selected only by their id, their address, or the type `replica`.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::parse::{self, SYNTAX};
use crate::node::auth::users::Access;
use crate::node::clients::client::Clients;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::number;
use crate::wire::request::Args;

use super::client::Client;
use crate::node::{Config, Waiting};

/// The flags that a filter may name: those of Marline's clients, and those that only clients of Redis or Valkey have.
const FLAGS: &[u8] = b"ABEIMNOPRSTUabcdeirtux";
/// The capabilities that a filter may name.
const CAPABILITIES: &[u8] = b"r";
const INVALID_ID: &[u8] = b"ERR Invalid client ID";

/// What a filter compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Attribute {
    Id,
    Type,
    Addr,
    Laddr,
    Ip,
    User,
    Name,
    LibName,
    LibVer,
    Db,
    Flags,
    Capa,
    MaxAge,
    Idle,
}

const ATTRIBUTES: [(&str, Attribute); 14] = [
    ("ID", Attribute::Id),
    ("TYPE", Attribute::Type),
    ("ADDR", Attribute::Addr),
    ("LADDR", Attribute::Laddr),
    ("IP", Attribute::Ip),
    ("USER", Attribute::User),
    ("NAME", Attribute::Name),
    ("LIB-NAME", Attribute::LibName),
    ("LIB-VER", Attribute::LibVer),
    ("DB", Attribute::Db),
    ("FLAGS", Attribute::Flags),
    ("CAPA", Attribute::Capa),
    ("MAXAGE", Attribute::MaxAge),
    ("IDLE", Attribute::Idle),
];

/// The filters of one command.
#[derive(Debug, Default)]
pub struct Filter<'a> {
    /// Valid values, by their attribute and by whether it must differ: `NOT-`.
    values: BTreeMap<(Attribute, bool), &'a [u8]>,
    /// The values of ID, and those of NOT-ID.
    ids: [BTreeSet<i64>; 2],
    skips_own: bool,
}

impl<'a> Filter<'a> {
    /// The filters of CLIENT LIST.
    ///
    /// # Errors
    /// The reply to invalid ones.
    pub fn of_list(
        access: &Access,
        config: &Config,
        options: Args<'a>,
    ) -> Result<Filter<'a>, Vec<u8>> {
        Filter::parse(access, config, options, false)
    }

    /// The filters of CLIENT KILL, or its single address.
    ///
    /// # Errors
    /// The reply to invalid ones.
    pub fn of_kill(
        access: &Access,
        config: &Config,
        options: Args<'a>,
    ) -> Result<Filter<'a>, Vec<u8>> {
        match options.len() {
            1 => Ok(Filter {
                values: [((Attribute::Addr, false), options.at(0))].into(),
                ..Filter::default()
            }),
            _ => Filter::parse(access, config, options, true),
        }
    }

    fn parse(
        access: &Access,
        config: &Config,
        mut options: Args<'a>,
        kills: bool,
    ) -> Result<Filter<'a>, Vec<u8>> {
        let mut filter = Filter {
            skips_own: kills,
            ..Filter::default()
        };
        let syntax = SYNTAX;
        // As in Redis, what follows the ids of CLIENT LIST counts as an invalid one.
        let mut syntax_error = &*syntax.text;
        while let Some(word) = options.get(0) {
            let value = options.get(1).ok_or(syntax_error)?;
            options = options.skip(2);
            if parse::is(word, "SKIPME") && (parse::is(value, "YES") || parse::is(value, "NO")) {
                filter.skips_own = parse::is(value, "YES");
                continue;
            }
            let (attribute, is_negated) = attribute(word).ok_or(syntax_error)?;
            filter.values.insert((attribute, is_negated), value);
            syntax_error = &syntax.text;
            if attribute != Attribute::Id {
                check(access, config, attribute, word, value)?;
                continue;
            }
            let more: Vec<i64> = options.iter().map_while(number::parse_i64).collect();
            options = options.skip(more.len());
            let ids = &mut filter.ids[usize::from(is_negated)];
            let first = number::parse_i64(value);
            ids.extend(first.into_iter().chain(more));
            if kills && (first.is_none() || ids.first().is_some_and(|&id| id <= 0)) {
                return Err(b"ERR client-id should be greater than 0".to_vec());
            }
            first.ok_or(INVALID_ID)?;
            if !kills {
                syntax_error = INVALID_ID;
            }
        }
        Ok(filter)
    }

    /// The clients that match. `own`: the connection of the command.
    pub fn select<'n>(
        &self,
        clients: &'n Clients,
        waiting: &'n Waiting,
        now: Nanos,
        own: ConnId,
    ) -> impl Iterator<Item = &'n Client> {
        let is_given = |attribute| self.values.contains_key(&(attribute, false));
        let includes_links = [Attribute::Id, Attribute::Addr, Attribute::Type]
            .into_iter()
            .any(is_given);
        clients.iter().filter(move |client| {
            (includes_links || client.peer.is_none())
                && !(self.skips_own && client.conn == own)
                && (self.values.iter())
                    .all(|(&key, value)| self.has(waiting, client, now, key, value) != key.1)
        })
    }

    /// Whether an attribute of a client has this value.
    fn has(
        &self,
        waiting: &Waiting,
        client: &Client,
        now: Nanos,
        key: (Attribute, bool),
        value: &[u8],
    ) -> bool {
        let connection = &client.connection;
        let labels = connection.labels.as_deref();
        let is_past = |time: Nanos| {
            let seconds = now.saturating_sub(time) / 1_000_000_000;
            number::parse_u64(value).is_some_and(|least| seconds >= least)
        };
        match key.0 {
            Attribute::Id => self.ids[usize::from(key.1)].contains(&client.id.cast_signed()),
            Attribute::Type => has_type(client, value),
            Attribute::Addr => connection.peer.to_string().as_bytes() == value,
            Attribute::Laddr => connection.local.to_string().as_bytes() == value,
            Attribute::Ip => connection.peer.host().as_bytes() == value,
            Attribute::User => connection.login.user.name.as_bytes() == value,
            Attribute::Name => !value.is_empty() && client.name() == value,
            Attribute::LibName => !value.is_empty() && labels.is_some_and(|it| it.library == value),
            Attribute::LibVer => !value.is_empty() && labels.is_some_and(|it| it.version == value),
            Attribute::Db => number::parse_u64(value) == Some(client.modes.db.into()),
            Attribute::Flags => {
                let flags = client.flags(waiting.blocked.commands.contains_key(&client.conn));
                value.iter().all(|flag| flags.as_bytes().contains(flag))
            }
            Attribute::Capa => value.is_empty() || labels.is_some_and(|it| it.can_redirect),
            Attribute::MaxAge => is_past(connection.since),
            Attribute::Idle => is_past(connection.active),
        }
    }
}

/// The attribute of a filter, and whether it is negated.
fn attribute(word: &[u8]) -> Option<(Attribute, bool)> {
    let (name, is_negated) = match word.split_at_checked(4) {
        Some((prefix, name)) if parse::is(prefix, "NOT-") => (name, true),
        _ => (word, false),
    };
    let &(_, attribute) = ATTRIBUTES
        .iter()
        .find(|(known, _)| parse::is(name, known))?;
    let is_time = matches!(attribute, Attribute::MaxAge | Attribute::Idle);
    (!(is_negated && is_time)).then_some((attribute, is_negated))
}

fn has_type(client: &Client, word: &[u8]) -> bool {
    match client.peer {
        Some(_) => parse::is(word, "replica") || parse::is(word, "slave"),
        None if client.is_subscribed() => parse::is(word, "pubsub"),
        None => parse::is(word, "normal"),
    }
}

/// Checks the value of the filter `word`.
fn check(
    access: &Access,
    config: &Config,
    attribute: Attribute,
    word: &[u8],
    value: &[u8],
) -> Result<(), Vec<u8>> {
    const TYPES: [&str; 6] = ["normal", "pubsub", "replica", "slave", "master", "primary"];
    let word = String::from_utf8_lossy(word).to_ascii_uppercase();
    let shown = parse::as_c_string(value);
    let integer = |name: &str| {
        let text = || format!("ERR {name} is not an integer or out of range").into_bytes();
        number::parse_i64(value).ok_or_else(text)
    };
    let letters = |what: &str, known: &[u8]| {
        let filter = if word.starts_with("NOT-") {
            &word
        } else {
            "provided"
        };
        let text = format!("ERR Unknown {what} found in the {filter} filter: ");
        match value.iter().all(|letter| known.contains(letter)) {
            true => Ok(()),
            false => Err([text.as_bytes(), shown].concat()),
        }
    };
    let is_user = || str::from_utf8(value).is_ok_and(|name| access.users.get(name).is_some());
    let last_db = i64::from(config.options.databases) - 1;
    match attribute {
        Attribute::Type if !TYPES.iter().any(|name| parse::is(value, name)) => {
            Err([b"ERR Unknown client type '", shown, b"'"].concat())
        }
        Attribute::User if !is_user() => Err([b"ERR No such user '", shown, b"'"].concat()),
        Attribute::Db if !(0..=last_db).contains(&integer(&word)?) => {
            Err(format!("ERR {word} number should be between 0 and {last_db}").into_bytes())
        }
        Attribute::MaxAge | Attribute::Idle => {
            let name = word.to_ascii_lowercase();
            match integer(&name)? {
                1.. => Ok(()),
                _ => Err(format!("ERR {name} should be greater than 0").into_bytes()),
            }
        }
        Attribute::Flags => letters("flags", FLAGS),
        Attribute::Capa => letters("capa", CAPABILITIES),
        _ => Ok(()),
    }
}
