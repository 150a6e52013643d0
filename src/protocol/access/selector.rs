//! Selectors: which commands may be used on which keys and channels.

use crate::command::glob::Glob;
use crate::command::id::CommandId;
use crate::command::key_access;
use crate::command::modules::MODULE_TYPES;
use crate::command::rows::ROWS;
use crate::command::spec::{CommandSpec, Keys, flag};
use crate::command::{parse, resolve, sort, table};
use crate::wire::request::Args;

use super::patterns::{KeyPatterns, READ, WRITE};
use super::rule::RuleError;

/// Redis's categories of commands, without those of module types.
const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// The categories of Redis whose commands Marline does not have. Rules may name them, without effect.
const ABSENT_CATEGORIES: &str = "array vectorset timeseries";

/// All categories, in the order of `ACL CAT`.
pub fn categories() -> impl Iterator<Item = &'static str> {
    let of_modules = MODULE_TYPES
        .iter()
        .map(|it| it.category.trim_start_matches('@'));
    CATEGORIES.into_iter().chain(of_modules)
}

/// The commands and subcommands of a category; `None` if there is no such category.
pub fn commands_in(category: &str) -> Option<impl Iterator<Item = &'static CommandSpec>> {
    let category = categories().find(|known| known.eq_ignore_ascii_case(category))?;
    let is_in = |spec: &&CommandSpec| {
        let mut names = spec.categories().into_iter();
        names.any(|name| name.strip_prefix('@') == Some(category))
    };
    Some(ROWS.iter().filter(is_in))
}

/// Why a command is not allowed. The order is that in which Redis prefers the reasons of several selectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial {
    /// The command.
    Command,
    /// The key at this position in the arguments.
    Key(usize),
    /// The pattern of SORT at this position, which may name any key.
    Pattern(usize),
    /// The channel at this position in the arguments.
    Channel(usize),
}

impl Denial {
    /// The error without its code. As in Redis, it names no key or channel: a script may have computed these.
    pub fn text(self, user: &str, command: &str) -> String {
        match self {
            Denial::Command => {
                format!("User {user} has no permissions to run the '{command}' command")
            }
            Denial::Key(_) | Denial::Pattern(_) => "No permissions to access a key".to_owned(),
            Denial::Channel(_) => "No permissions to access a channel".to_owned(),
        }
    }
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selector {
    /// Whether commands without a rule are allowed: it begins with `+@all`.
    allows_others: bool,
    /// The rules for commands after that, in their order.
    command_rules: Vec<String>,
    /// What follows from them, by [`CommandId`].
    commands: Box<[bool]>,
    /// Commands that are allowed only with this first argument: `+select|0`.
    first_arguments: Vec<(CommandId, Box<str>)>,
    /// `None`: all keys.
    keys: Option<KeyPatterns>,
    /// `None`: all channels.
    channels: Option<Vec<Box<str>>>,
}

impl Default for Selector {
    fn default() -> Self {
        Selector {
            allows_others: false,
            command_rules: Vec::new(),
            commands: vec![false; ROWS.len()].into(),
            first_arguments: Vec::new(),
            keys: Some(KeyPatterns::default()),
            channels: Some(Vec::new()),
        }
    }
}

impl Selector {
    /// A selector that allows everything.
    pub fn unlimited() -> Selector {
        Selector {
            allows_others: true,
            commands: vec![true; ROWS.len()].into(),
            keys: None,
            channels: None,
            ..Selector::default()
        }
    }

    /// Whether everything is allowed.
    pub fn is_unlimited(&self) -> bool {
        self.keys.is_none() && self.channels.is_none() && self.commands.iter().all(|&is| is)
    }

    /// Applies a rule.
    ///
    /// # Errors
    /// It is invalid; nothing has changed.
    pub fn apply(&mut self, rule: &str) -> Result<(), RuleError> {
        match rule.to_ascii_lowercase().as_str() {
            "allkeys" | "~*" => self.keys = None,
            "resetkeys" => self.keys = Some(KeyPatterns::default()),
            "allchannels" | "&*" => self.channels = None,
            "resetchannels" => self.channels = Some(Vec::new()),
            // Valkey 9.1 writes it into every user.
            "alldbs" => {}
            lower if lower == "resetdbs" || lower.starts_with("db=") => {
                return Err(RuleError::Databases);
            }
            "allcommands" | "+@all" => self.allow_all(true),
            "nocommands" | "-@all" => self.allow_all(false),
            lower => match rule.as_bytes().first() {
                Some(b'~' | b'%') => return self.add_keys(rule),
                Some(b'&') => return self.add_channel(&rule[1..]),
                Some(b'+') => return self.change_commands(&lower[1..], true),
                Some(b'-') => return self.change_commands(&lower[1..], false),
                _ => return Err(RuleError::Syntax),
            },
        }
        Ok(())
    }

    fn allow_all(&mut self, is_allowed: bool) {
        self.allows_others = is_allowed;
        self.command_rules.clear();
        self.commands.fill(is_allowed);
        self.first_arguments.clear();
    }

    /// `~pattern`, `%R~pattern`, `%W~pattern`, `%RW~pattern`.
    fn add_keys(&mut self, rule: &str) -> Result<(), RuleError> {
        let keys = self.keys.as_mut().ok_or(RuleError::AllKeys)?;
        let (letters, pattern) = rule.split_once('~').ok_or(RuleError::Syntax)?;
        let access = match letters.to_ascii_uppercase().as_str() {
            "" | "%RW" | "%WR" => READ | WRITE,
            "%R" => READ,
            "%W" => WRITE,
            _ => return Err(RuleError::Syntax),
        };
        keys.add(pattern, access)
    }

    fn add_channel(&mut self, pattern: &str) -> Result<(), RuleError> {
        let channels = self.channels.as_mut().ok_or(RuleError::AllChannels)?;
        check_word(pattern)?;
        if !channels.iter().any(|known| **known == *pattern) {
            channels.push(pattern.into());
        }
        Ok(())
    }

    /// `+name`, `-name`: `name` is a command, a subcommand, a category or a command with its first argument.
    fn change_commands(&mut self, name: &str, is_allowed: bool) -> Result<(), RuleError> {
        if let Some(category) = name.strip_prefix('@') {
            match commands_in(category) {
                Some(commands) => commands.for_each(|spec| self.allow(spec, is_allowed)),
                None if ABSENT_CATEGORIES.split(' ').any(|it| it == category) => {}
                None => return Err(RuleError::UnknownCommand),
            }
            self.note_rule(name, is_allowed);
            return Ok(());
        }
        if let Some(spec) = table::find(name.as_bytes()) {
            self.allow(spec, is_allowed);
            table::subcommands(spec).for_each(|sub| self.allow(sub, is_allowed));
            self.note_rule(spec.name, is_allowed);
            return Ok(());
        }
        check_word(name).map_err(|_| RuleError::UnknownCommand)?;
        let command = name.split('|').next().unwrap_or_default();
        if resolve::is_only_in_redis(command) {
            // Without effect, so that rules for Redis can be used.
            self.note_rule(name, is_allowed);
            return Ok(());
        }
        let (command, argument) = name.rsplit_once('|').ok_or(RuleError::UnknownCommand)?;
        let spec = table::find(command.as_bytes()).ok_or(RuleError::UnknownCommand)?;
        match () {
            () if !is_allowed => return Err(RuleError::UnknownCommand),
            () if spec.is_subcommand() => return Err(RuleError::ArgumentOfSubcommand),
            () if argument.is_empty() => return Err(RuleError::Syntax),
            () if spec.is_container() => return Err(RuleError::UnknownCommand),
            () => {}
        }
        let allowed = (spec.id, argument.into());
        self.first_arguments.retain(|known| *known != allowed);
        self.first_arguments.push(allowed);
        self.note_rule(name, true);
        Ok(())
    }

    fn allow(&mut self, spec: &CommandSpec, is_allowed: bool) {
        self.commands[spec.id as usize] = is_allowed;
        self.first_arguments.retain(|(id, _)| *id != spec.id);
    }

    /// Adds a rule to those that are shown, in place of former ones for the same commands.
    fn note_rule(&mut self, name: &str, is_allowed: bool) {
        let is_replaced = |rule: &String| {
            let rest = rule[1..].strip_prefix(name);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        self.command_rules.retain(|rule| !is_replaced(rule));
        let sign = if is_allowed { '+' } else { '-' };
        self.command_rules.push(format!("{sign}{name}"));
    }

    /// The rules for commands.
    pub fn commands_text(&self) -> String {
        let first = if self.allows_others { "+@all" } else { "-@all" };
        let rules = self.command_rules.iter().map(String::as_str);
        [first]
            .into_iter()
            .chain(rules)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// The rules for keys.
    pub fn keys_text(&self) -> String {
        let keys = self.keys.as_ref();
        keys.map_or_else(|| "~*".to_owned(), KeyPatterns::text)
    }

    /// The rules for channels.
    pub fn channels_text(&self) -> String {
        let patterns = |channels: &Vec<Box<str>>| {
            let texts = channels.iter().map(|pattern| format!("&{pattern}"));
            texts.collect::<Vec<_>>().join(" ")
        };
        let channels = self.channels.as_ref();
        channels.map_or_else(|| "&*".to_owned(), patterns)
    }

    /// All rules, which give the same selector if they are applied to a new one.
    pub fn text(&self) -> String {
        let mut rules = vec![self.keys_text()];
        if self.channels.is_some() {
            rules.push("resetchannels".to_owned());
        }
        rules.extend([self.channels_text(), self.commands_text()]);
        rules.retain(|rule| !rule.is_empty());
        rules.join(" ")
    }

    /// Whether a pattern gives read access to a key. That alone allows nothing: the command must be allowed as well.
    pub fn has_read_pattern(&self, key: &[u8]) -> bool {
        let patterns = self.keys.as_ref();
        patterns.is_none_or(|patterns| patterns.allow(key, READ))
    }

    /// The prefixes of its patterns `PREFIX*` that give some access.
    pub fn prefixes(&self, access: u8) -> Vec<Box<[u8]>> {
        let own = |it: &KeyPatterns| it.prefixes(access).map(Box::from).collect();
        self.keys.as_ref().map_or_else(|| vec![Box::default()], own)
    }

    /// Whether it allows listing the keys of its read patterns, and reading their whole values and expiries.
    pub fn may_export(&self) -> bool {
        let needed = [CommandId::Scan, CommandId::Dump, CommandId::Pttl];
        needed.iter().all(|&id| self.commands[id as usize])
    }

    /// Whether it allows an invalidation message about a key: it has a read pattern for the key, and allows
    /// CLIENT TRACKING or a command that reads a key.
    pub fn may_track(&self, key: &[u8]) -> bool {
        let allows = |id: CommandId| {
            self.commands[id as usize] || self.first_arguments.iter().any(|it| it.0 == id)
        };
        let mut reads = ROWS
            .iter()
            .filter(|spec| spec.is(flag::READONLY) && spec.keys != Keys::NONE);
        self.has_read_pattern(key)
            && (allows(CommandId::ClientTracking) || reads.any(|spec| allows(spec.id)))
    }

    /// Whether it allows some command that writes.
    pub fn may_write(&self) -> bool {
        let mut writes = ROWS.iter().filter(|spec| spec.is(flag::WRITE));
        writes.any(|spec| self.commands[spec.id as usize])
    }

    /// Checks whether a command may run with these arguments.
    ///
    /// # Errors
    /// The first reason why it may not.
    pub fn check(&self, spec: &CommandSpec, args: Args<'_>) -> Result<(), Denial> {
        let allows_argument = || {
            let argument = args.get(1).unwrap_or_default();
            let mut allowed = self.first_arguments.iter();
            allowed
                .any(|(id, word)| *id == spec.id && word.as_bytes().eq_ignore_ascii_case(argument))
        };
        // INFO LOG contains the audit log, so it also needs the permission for ACL LOG, or `+info|log`.
        let reads_log =
            spec.id == CommandId::Info && args.iter().any(|word| parse::is(word, "LOG"));
        if reads_log
            && !self.commands[CommandId::AclLog as usize]
            && !(parse::is(args.at(1), "LOG") && allows_argument())
        {
            return Err(Denial::Command);
        }
        if !self.commands[spec.id as usize] && !spec.is(flag::NO_AUTH) && !allows_argument() {
            return Err(Denial::Command);
        }
        if equivalent(spec.id, args).is_some_and(|command| !self.commands[command as usize]) {
            return Err(Denial::Command);
        }
        if let Some(patterns) = &self.keys {
            for (nth, at) in spec.keys.positions(args).enumerate() {
                let needed = needed_access(spec, nth, args);
                if !patterns.allow(args.at(at), needed) {
                    return Err(Denial::Key(at));
                }
            }
            let mut named = spec
                .has_key_patterns()
                .then(|| sort::patterns(args))
                .into_iter()
                .flatten();
            if let Some(at) = named.next().filter(|_| !patterns.allow_reading_all()) {
                return Err(Denial::Pattern(at));
            }
        }
        self.check_channels(spec.id, args)
    }

    fn check_channels(&self, command: CommandId, args: Args<'_>) -> Result<(), Denial> {
        let (count, is_pattern) = match command {
            CommandId::Publish | CommandId::Spublish => (1, false),
            CommandId::Subscribe | CommandId::Ssubscribe => (args.len() - 1, false),
            CommandId::Psubscribe => (args.len() - 1, true),
            _ => return Ok(()),
        };
        match (1..=count).find(|&at| !self.allows_channel(args.at(at), is_pattern)) {
            Some(at) => Err(Denial::Channel(at)),
            None => Ok(()),
        }
    }

    /// Whether a channel may be used. A pattern of channels must be allowed literally.
    fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        let matches = |allowed: &str| match is_pattern {
            true => allowed.as_bytes() == channel,
            false => Glob::new(allowed.as_bytes()).matches(channel),
        };
        let channels = self.channels.as_ref();
        channels.is_none_or(|channels| channels.iter().any(|allowed| matches(allowed)))
    }
}

/// The command whose permission a request needs as well, because it has the same effect. Otherwise rules that were
/// written for an earlier release would give access to all keys.
fn equivalent(command: CommandId, args: Args<'_>) -> Option<CommandId> {
    let sets_password = || {
        let mut names = args.iter().skip(2).step_by(2);
        names.any(|name| parse::is(name, "REQUIREPASS"))
    };
    match command == CommandId::ConfigSet && sets_password() {
        true => Some(CommandId::AclSetuser),
        false if command == CommandId::Clusterscan => Some(CommandId::Scan),
        false => (command == CommandId::Sync).then_some(CommandId::Backup),
    }
}

/// Rules are stored as words, separated by blanks.
fn check_word(rule: &str) -> Result<(), RuleError> {
    match rule.contains(char::is_whitespace) {
        true => Err(RuleError::Syntax),
        false => Ok(()),
    }
}

/// The access that a command needs to its `nth` key.
fn needed_access(spec: &CommandSpec, nth: usize, args: Args<'_>) -> u8 {
    let flags = spec.key_access.of(nth, args);
    let needed = |of_key: u16, access: u8| if flags & of_key != 0 { access } else { 0 };
    needed(key_access::ACCESS, READ) | needed(key_access::CHANGES, WRITE)
}
