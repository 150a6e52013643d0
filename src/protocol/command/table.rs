//! Lookups in the command table: by name, by container, by similarity.
//!
//! Dispatch, `COMMAND`, `HELP`, the completion of `marline cli` and the pages in docs/commands all use the rows of
//! [`rows::ROWS`](super::rows::ROWS).

use std::sync::LazyLock;

use super::id::CommandId;
use super::modules::ModuleType;
use super::rows::ROWS;
use super::spec::{CommandSpec, Group, flag};
use crate::config::spelling;

/// Slots of the name index: a power of two, sparse enough that a lookup rarely probes twice.
const INDEX_SLOTS: usize = 4096;
const _: () = assert!(ROWS.len() * 4 <= INDEX_SLOTS);

/// A hash table with open addressing: positions in the table, counted from 1; 0 is an empty slot. The names are
/// fixed, so that clients cannot make them collide.
static INDEX: LazyLock<[u16; INDEX_SLOTS]> = LazyLock::new(|| {
    let mut index = [0; INDEX_SLOTS];
    for (number, spec) in ROWS.iter().enumerate() {
        let mut at = hash(spec.name.len(), |at| spec.name.as_bytes()[at]);
        while index[at] != 0 {
            at = (at + 1) % INDEX_SLOTS;
        }
        index[at] = number as u16 + 1;
    }
    index
});

/// A hash of three letters, ignoring case, and of the length: they distinguish nearly all names.
fn hash(len: usize, letter: impl Fn(usize) -> u8) -> usize {
    let letter = |at: usize| usize::from(letter(at).to_ascii_lowercase());
    match len {
        0 => 0,
        _ => {
            (letter(0) * 37 + letter(len / 2) * 131 + letter(len - 1) * 7 + len * 61) % INDEX_SLOTS
        }
    }
}

#[inline]
fn is_lower_case_of(known: &[u8], name: &[u8]) -> bool {
    let is_equal = |(known, letter): (&u8, &u8)| *known == letter.to_ascii_lowercase();
    known.len() == name.len() && known.iter().zip(name).all(is_equal)
}

fn look_up(hash: usize, matches: impl Fn(&str) -> bool) -> Option<&'static CommandSpec> {
    let index = &*INDEX;
    let mut at = hash;
    while index[at] != 0 {
        let spec = &ROWS[usize::from(index[at]) - 1];
        if matches(spec.name) {
            return Some(spec);
        }
        at = (at + 1) % INDEX_SLOTS;
    }
    None
}

/// The spec of a command by its name in upper or lower case; `container|name` for a subcommand. `?` is HELP, `exit` is
/// QUIT.
pub fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    let found = look_up(hash(name.len(), |at| name[at]), |known| {
        is_lower_case_of(known.as_bytes(), name)
    });
    found.or_else(|| match name {
        b"?" => Some(spec(CommandId::Help)),
        _ if name.eq_ignore_ascii_case(b"exit") => Some(spec(CommandId::Quit)),
        _ => None,
    })
}

/// The spec of subcommand `name` of `container`.
pub fn find_sub(container: &CommandSpec, name: &[u8]) -> Option<&'static CommandSpec> {
    let prefix = container.name.as_bytes();
    let letter = |at: usize| match at.checked_sub(prefix.len()) {
        None => prefix[at],
        Some(0) => b'|',
        Some(after) => name[after - 1],
    };
    look_up(hash(prefix.len() + 1 + name.len(), letter), |known| {
        let rest = known.as_bytes().strip_prefix(prefix);
        let rest = rest.and_then(|rest| rest.strip_prefix(b"|"));
        rest.is_some_and(|rest| is_lower_case_of(rest, name))
    })
}

/// The spec of a command.
#[inline]
pub fn spec(id: CommandId) -> &'static CommandSpec {
    &ROWS[id as usize]
}

/// Commands that are not subcommands.
pub fn commands() -> impl Iterator<Item = &'static CommandSpec> {
    ROWS.iter().filter(|spec| !spec.is_subcommand())
}

/// The subcommands of `container`, none for a plain command.
pub fn subcommands(container: &CommandSpec) -> impl Iterator<Item = &'static CommandSpec> {
    let prefix = container.name;
    ROWS.iter().filter(move |spec| {
        spec.name
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.starts_with('|'))
    })
}

/// The group of a command. A container, and a subcommand without a group, has that of the first subcommand.
pub fn group_of(spec: &CommandSpec) -> Group {
    let container = spec.name.split('|').next().map(str::as_bytes);
    let family = container.and_then(find).into_iter().flat_map(subcommands);
    let mut groups = [spec.group].into_iter().chain(family.map(|it| it.group));
    let group = groups.find(|group| *group != Group::None);
    group.unwrap_or(Group::Server)
}

/// The one of [`Group::topics`] that lists a command.
pub fn topic_of(spec: &CommandSpec) -> &'static str {
    spec.module_category()
        .map_or_else(|| group_of(spec).name(), |it| &it[1..])
}

/// The command whose name is [most similar](spelling::nearest) to `typed`.
pub fn nearest(typed: &[u8]) -> Option<&'static CommandSpec> {
    find(spelling::nearest(typed, commands().map(|spec| spec.name))?.as_bytes())
}

impl CommandSpec {
    /// Whether the command has any of these bits of [`flag`].
    #[inline]
    pub fn is(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }

    /// Whether the command is a subcommand, `container|name`.
    #[inline]
    pub fn is_subcommand(&self) -> bool {
        self.is(flag::SUBCOMMAND)
    }

    /// Whether only nodes use the command: a subcommand of REPL that the slow log skips.
    pub fn is_between_nodes(&self) -> bool {
        self.is(flag::SKIP_SLOWLOG) && self.name.starts_with("repl|")
    }

    /// Whether a balancer sends the command of its own accord: CLUSTER ID, or a subcommand of REPL that needs no login,
    /// and that no node sends. The first argument of the latter is the balancer's secret session.
    pub fn is_of_balancer(&self) -> bool {
        self.is(flag::NO_AUTH) && self.is_subcommand() && !self.is_between_nodes()
    }

    /// Whether the command consists of subcommands only.
    pub fn is_container(&self) -> bool {
        self.group == Group::None && !self.is_subcommand()
    }

    /// Whether the command accepts `count` arguments, the name included.
    #[inline]
    pub fn takes(&self, count: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 {
            count >= arity
        } else {
            count == arity
        }
    }

    /// The name in a request: `CLIENT LIST`.
    pub fn typed_name(&self) -> String {
        self.name.to_ascii_uppercase().replace('|', " ")
    }

    /// The names of the flags, in Redis's order.
    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        const NAMES: [(u32, &str); 13] = [
            (flag::WRITE, "write"),
            (flag::READONLY, "readonly"),
            (flag::DENYOOM, "denyoom"),
            (flag::ADMIN, "admin"),
            (flag::PUBSUB, "pubsub"),
            (flag::NOSCRIPT, "noscript"),
            (flag::BLOCKING | flag::WAITS, "blocking"),
            (flag::LOADING, "loading"),
            (flag::LOADING, "stale"),
            (flag::SKIP_SLOWLOG, "skip_slowlog"),
            (flag::FAST, "fast"),
            (flag::NO_AUTH, "no_auth"),
            (flag::NO_MULTI, "no_multi"),
        ];
        let only_reads = matches!(
            self.id,
            CommandId::EvalRo | CommandId::EvalshaRo | CommandId::FcallRo
        );
        let flags = self.flags | if only_reads { flag::READONLY } else { 0 };
        let is_movable = self.keys.count > 0 || self.has_key_patterns();
        let movable_keys = is_movable.then_some("movablekeys");
        let allow_busy = (flags & flag::ALLOW_BUSY != 0).then_some("allow_busy");
        NAMES
            .into_iter()
            .filter(move |(bit, _)| flags & bit != 0)
            .map(|(_, name)| name)
            .chain(self.is_script().then_some("no_mandatory_keys"))
            .chain(movable_keys)
            .chain(allow_busy)
    }

    fn module_category(&self) -> Option<&'static str> {
        let of_type = ModuleType::of_command(self.name.as_bytes()).map(|it| it.category);
        // FT.CONFIG SET changes the queries of all users, so a rule for one tenant's indexes must not allow it.
        let is_search =
            self.is_search() || matches!(self.id, CommandId::FtConfigGet | CommandId::FtConfigHelp);
        of_type.or(is_search.then_some("@search"))
    }

    /// The ACL categories, as in Redis.
    pub fn categories(&self) -> Vec<&'static str> {
        let sorts = self.has_key_patterns();
        let keyspace = self.group == Group::Keyspace && !sorts;
        let late = matches!(
            self.group,
            Group::Connection | Group::Transaction | Group::Scripting
        );
        let group = self.group.category().or_else(|| self.module_category());
        let admin = self.is(flag::ADMIN | flag::ADMIN_ONLY_IN_ACL);
        let own = [
            group.filter(|_| keyspace),
            // LOLWUT has no keys, and so it lacks the flag that routes a command to a shard.
            (self.is(flag::READONLY) || self.id == CommandId::Lolwut).then_some("@read"),
            self.is(flag::WRITE).then_some("@write"),
            group.filter(|_| !keyspace && !late && !sorts),
            sorts.then_some("@set"),
            sorts.then_some("@sortedset"),
            sorts.then_some("@list"),
            admin.then_some("@admin"),
            Some(if self.is(flag::FAST) {
                "@fast"
            } else {
                "@slow"
            }),
            self.is(flag::BLOCKING).then_some("@blocking"),
            (admin || self.is(flag::DANGEROUS)).then_some("@dangerous"),
            group.filter(|_| late),
        ];
        own.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::request::OwnedArgs;

    #[test]
    fn every_command_is_found_by_its_id_and_its_name() {
        for (number, expected) in ROWS.iter().enumerate() {
            assert_eq!(expected.id as usize, number, "{}", expected.name);
            assert_eq!(spec(expected.id).name, expected.name);
            assert_eq!(
                find(expected.name.to_ascii_uppercase().as_bytes())
                    .unwrap()
                    .id,
                expected.id
            );
            assert!(expected.summary.ends_with('.'), "{}", expected.name);
            if let Some((container, name)) = expected.name.split_once('|') {
                let container = find(container.as_bytes()).unwrap();
                assert_eq!(
                    find_sub(container, name.as_bytes()).unwrap().id,
                    expected.id
                );
            }
        }
        assert!(find(b"nonesuch").is_none() && find(b"").is_none());
        assert!(find_sub(spec(CommandId::Client), b"nonesuch").is_none());
    }

    #[test]
    fn the_nearest_command_is_at_most_two_edits_apart() {
        for (typed, meant) in [
            ("gte", "get"),
            ("SETT", "set"),
            ("exprie", "expire"),
            ("flushal", "flushall"),
        ] {
            assert_eq!(
                nearest(typed.as_bytes()).map(|spec| spec.name),
                Some(meant),
                "{typed}"
            );
        }
        assert!(nearest(b"graphquery").is_none());
        assert!(nearest(b"x").is_none());
        assert!(nearest(&[b'a'; 1000]).is_none());
    }

    #[test]
    fn keys_categories_and_flags_follow_from_the_rows() {
        let positions = |id, request: &str| {
            let mut args = OwnedArgs::default();
            request
                .split(' ')
                .for_each(|word| args.push(word.as_bytes()));
            spec(id).keys.positions(args.args()).collect::<Vec<_>>()
        };
        assert_eq!(positions(CommandId::Mset, "MSET a 1 b 2"), [1, 3]);
        assert_eq!(positions(CommandId::Bitop, "BITOP NOT a b c"), [2, 3, 4]);
        assert_eq!(positions(CommandId::Ping, "PING a"), [0usize; 0]);
        assert_eq!(positions(CommandId::Get, "GET a"), [1]);
        assert_eq!(
            positions(CommandId::Zunion, "ZUNION 2 a b WITHSCORES"),
            [2, 3]
        );
        assert_eq!(
            positions(CommandId::Zunionstore, "ZUNIONSTORE a 9 b"),
            [1, 3]
        );
        assert_eq!(positions(CommandId::Zunion, "ZUNION x a"), [0usize; 0]);
        assert_eq!(
            positions(CommandId::Georadius, "GEORADIUS a 1 2 3 m ASC storedist b"),
            [1, 8]
        );
        assert_eq!(
            positions(
                CommandId::Georadiusbymember,
                "GEORADIUSBYMEMBER a store 3 m STORE b"
            ),
            [1, 6]
        );
        assert_eq!(
            spec(CommandId::Keys).categories(),
            ["@keyspace", "@read", "@slow", "@dangerous"]
        );
        assert_eq!(
            spec(CommandId::Lastsave).categories(),
            ["@admin", "@fast", "@dangerous"]
        );
        assert_eq!(
            spec(CommandId::ClientId).categories(),
            ["@slow", "@connection"]
        );
        assert_eq!(
            spec(CommandId::Set).flag_names().collect::<Vec<_>>(),
            ["write", "denyoom"]
        );
    }
}
