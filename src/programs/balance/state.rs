//! The state of a client's connection, and the requests that give another connection the same state.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::id::CommandId;
use crate::command::{parse, resolve};
use crate::compact::CompactSort;
use crate::wire::encode::encode_request;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, Limits, Parser, Progress};

use super::conversation::ENTRY_BYTES;

/// Precedes each stored login. Its password may have been changed since, and must not lock out its address then.
pub const RELOGIN: &[u8] = b"REPL RELOGIN\r\n";

/// Calls `read` with the arguments of a complete request.
pub fn with_args<R>(text: &[u8], read: impl FnOnce(Args<'_>) -> R) -> Option<R> {
    let mut parser = Parser::default();
    let parsed = parser.next(text, &Limits::trusted(usize::MAX), false);
    matches!(parsed, Ok(Progress::Request { .. })).then(|| read(parser.args(text)))
}

/// The format that HELLO selects with this argument, if it succeeds.
pub fn format_of(version: &[u8]) -> ReplyFormat {
    match () {
        () if parse::is(version, "LINE") => ReplyFormat::Line,
        () if parse::is(version, "JSON") => ReplyFormat::Json,
        () if version == b"3" => ReplyFormat::Resp3,
        () => ReplyFormat::Resp2,
    }
}

fn encoded<'w>(words: impl IntoIterator<Item = &'w [u8]>) -> Vec<u8> {
    let mut text = Vec::new();
    encode_request(&words.into_iter().collect::<Vec<_>>(), &mut text);
    text
}

/// The memory of a setting or a subscription with this text, in bytes.
fn entry_bytes(text: &[u8]) -> usize {
    text.len() + ENTRY_BYTES
}

/// A part of the state, in the order in which they are restored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Login,
    /// HELLO may set it, with an earlier protocol.
    Name,
    Protocol,
    Database,
    Library(Vec<u8>),
    Replicas,
    NoEvict,
    NoTouch,
    Ack,
    /// CLIENT TRACKING ON adds prefixes each time.
    Tracking(Vec<u8>),
}

/// The settings on which a plain command depends. Clients with the same ones can share a connection.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Profile {
    /// The requests that make them.
    pub requests: Vec<u8>,
    /// Their number.
    pub count: usize,
    /// Whether one of them is a login.
    pub has_login: bool,
}

/// What a connection remembers.
#[derive(Debug, Default)]
pub struct Settings {
    /// The request that sets each part.
    parts: BTreeMap<Part, Vec<u8>>,
    /// The parts that were set before the first login, whose user may lack the permission.
    early: BTreeSet<Part>,
    format: ReplyFormat,
    reads_replicas: bool,
    acks_on_leader: bool,
    /// The memory of the parts.
    bytes: usize,
}

impl Settings {
    /// Applies a request that has succeeded.
    pub fn apply(&mut self, args: Args<'_>) {
        let (Some(spec), text) = (resolve::command(args), encoded(args.iter())) else {
            return;
        };
        let part = match spec.id {
            CommandId::Hello => return self.apply_hello(args),
            // A node sends no such notifications through the balancer.
            CommandId::ClientMaintNotifications => return,
            CommandId::Auth => Part::Login,
            CommandId::Select => Part::Database,
            CommandId::ClientSetname => Part::Name,
            CommandId::ClientSetinfo => Part::Library(args.at(2).to_ascii_lowercase()),
            CommandId::ClientNoEvict => Part::NoEvict,
            CommandId::ClientNoTouch => Part::NoTouch,
            CommandId::ClientAck => {
                self.acks_on_leader = parse::is(args.at(2), "LEADER");
                Part::Ack
            }
            CommandId::ClientTracking if parse::is(args.at(2), "OFF") => {
                let is_kept = |part: &Part| !matches!(part, Part::Tracking(_));
                self.parts.retain(|part, _| is_kept(part));
                self.early.retain(is_kept);
                self.bytes = self.parts.values().map(|it| entry_bytes(it)).sum();
                return;
            }
            CommandId::ClientTracking => Part::Tracking(text.clone()),
            id => {
                self.reads_replicas = id == CommandId::Readonly;
                Part::Replicas
            }
        };
        self.set(part, text);
    }

    fn set(&mut self, part: Part, text: Vec<u8>) {
        match part == Part::Login || self.has_login() {
            true => self.early.remove(&part),
            false => self.early.insert(part.clone()),
        };
        self.bytes += entry_bytes(&text);
        let former = self.parts.insert(part, text);
        self.bytes -= former.map_or(0, |it| entry_bytes(&it));
    }

    fn apply_hello(&mut self, args: Args<'_>) {
        let Some(version) = args.get(1) else { return };
        self.format = format_of(version);
        let mut parts = BTreeMap::from([(Part::Protocol, encoded(args.take(2).iter()))]);
        let mut options = args.skip(2);
        while let Some(word) = options.get(0) {
            // HELLO needs no permission, unlike CLIENT SETNAME.
            let (part, name, count): (_, &[&[u8]], _) = match parse::is(word, "AUTH") {
                true => (Part::Login, &[b"AUTH"], 3),
                false => (Part::Name, &[b"HELLO", version, b"SETNAME"], 2),
            };
            let count = options.len().min(count);
            let words = name
                .iter()
                .copied()
                .chain(options.take(count).skip(1).iter());
            parts.insert(part, encoded(words));
            options = options.skip(count);
        }
        parts
            .into_iter()
            .for_each(|(part, text)| self.set(part, text));
    }

    /// The requests that restore the settings, and how many there are.
    pub fn requests(&self) -> (Vec<u8>, usize) {
        self.requests_of(|_| true)
    }

    /// Those of its settings that a shared connection needs.
    pub fn profile(&self) -> Profile {
        let (mut requests, count) = self.requests_of(|it| {
            matches!(
                it,
                Part::Login | Part::Protocol | Part::Database | Part::NoTouch
            )
        });
        // Each shared request compares them, and `memcmp` is slow for the dangling pointer of an empty vector.
        requests.reserve(1);
        Profile {
            requests,
            count,
            has_login: self.has_login(),
        }
    }

    /// The name of the client; empty if it has none.
    pub fn name(&self) -> Vec<u8> {
        let last = |args: Args<'_>| args.at(args.len() - 1).to_vec();
        let request = self.parts.get(&Part::Name);
        request
            .and_then(|it| with_args(it, last))
            .unwrap_or_default()
    }

    fn requests_of(&self, is_wanted: fn(&Part) -> bool) -> (Vec<u8>, usize) {
        let wanted = self.parts.iter().filter(|(part, _)| is_wanted(part));
        let mut parts: Vec<(&Part, &Vec<u8>)> = wanted.collect();
        parts.compact_sort_by_key(|(part, _)| !self.early.contains(part));
        let texts = parts.iter().flat_map(|(_, text)| *text);
        (texts.copied().collect(), parts.len())
    }

    /// Whether reads may go to any replica.
    pub fn reads_replicas(&self) -> bool {
        self.reads_replicas
    }

    /// Whether its writes may be uncommitted after their replies, so that only their connection sees them.
    pub fn acks_on_leader(&self) -> bool {
        self.acks_on_leader
    }

    /// Their memory in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the client has logged in.
    pub fn has_login(&self) -> bool {
        self.parts.contains_key(&Part::Login)
    }

    /// The format of the replies.
    pub fn format(&self) -> ReplyFormat {
        self.format
    }

    /// Whether the client caches what it reads.
    pub fn is_tracking(&self) -> bool {
        matches!(self.parts.last_key_value(), Some((Part::Tracking(_), _)))
    }
}

/// What a client can subscribe to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    /// Channels.
    Channel,
    /// Patterns of channels.
    Pattern,
    /// Shard channels.
    ShardChannel,
}

impl Topic {
    /// The topic of a command, and whether it adds subscriptions.
    pub fn of(command: CommandId) -> Option<(Topic, bool)> {
        let all = [
            (Topic::Channel, CommandId::Subscribe, CommandId::Unsubscribe),
            (
                Topic::Pattern,
                CommandId::Psubscribe,
                CommandId::Punsubscribe,
            ),
            (
                Topic::ShardChannel,
                CommandId::Ssubscribe,
                CommandId::Sunsubscribe,
            ),
        ];
        let found = all
            .into_iter()
            .find(|it| command == it.1 || command == it.2);
        found.map(|(topic, adds, _)| (topic, command == adds))
    }
}

/// The subscriptions of a client.
#[derive(Debug, Default)]
pub struct Subscriptions {
    /// By topic.
    names: [BTreeSet<Vec<u8>>; 3],
    /// The memory of the names.
    bytes: usize,
}

impl Subscriptions {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Their memory in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many confirmations a node sends for a request.
    pub fn confirmations(&self, topic: Topic, args: Args<'_>) -> usize {
        match args.len() {
            1 => self.names[topic as usize].len().max(1),
            len => len - 1,
        }
    }

    /// Applies a request that has succeeded.
    pub fn apply(&mut self, topic: Topic, adds: bool, args: Args<'_>) {
        let names = &mut self.names[topic as usize];
        if !adds && args.len() == 1 {
            self.bytes -= names.iter().map(|it| entry_bytes(it)).sum::<usize>();
            names.clear();
        }
        for name in args.skip(1).iter() {
            if adds && names.insert(name.to_vec()) {
                self.bytes += entry_bytes(name);
            } else if !adds && names.remove(name) {
                self.bytes -= entry_bytes(name);
            }
        }
    }

    /// The requests that restore them.
    pub fn requests(&self) -> impl Iterator<Item = (Topic, Vec<u8>)> {
        let all = [
            (Topic::Channel, "SUBSCRIBE"),
            (Topic::Pattern, "PSUBSCRIBE"),
            (Topic::ShardChannel, "SSUBSCRIBE"),
        ];
        all.into_iter().flat_map(|(topic, command)| {
            let names = self.names[topic as usize].iter();
            names.map(move |name| (topic, encoded([command.as_bytes(), name])))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(lines: &[&str]) -> Vec<String> {
        let mut settings = Settings::default();
        for line in lines {
            with_args(format!("{line}\r\n").as_bytes(), |args| {
                settings.apply(args);
            })
            .unwrap();
        }
        let text = String::from_utf8(settings.requests().0).unwrap();
        let words = |request: &str| {
            let words = request.split("\r\n").skip(2).step_by(2);
            words.collect::<Vec<_>>().join(" ")
        };
        text.split('*').skip(1).map(words).collect()
    }

    #[test]
    fn the_latest_login_comes_first_and_keeps_the_other_settings() {
        let lines = ["AUTH u p", "SELECT 1", "AUTH v q"];
        assert_eq!(restored(&lines), ["AUTH v q", "SELECT 1"]);
        assert_eq!(restored(&lines[1..]), ["SELECT 1", "AUTH v q"]);
        let lines = ["HELLO 2 AUTH u p SETNAME n", "HELLO 3", "HELLO"];
        assert_eq!(
            restored(&lines),
            ["AUTH u p", "HELLO 2 SETNAME n", "HELLO 3"]
        );
    }

    #[test]
    fn each_library_field_and_each_prefix_is_kept() {
        let lines = [
            "CLIENT SETINFO LIB-NAME a",
            "CLIENT SETINFO LIB-VER 1",
            "CLIENT TRACKING ON BCAST PREFIX a",
            "CLIENT TRACKING ON BCAST PREFIX b",
        ];
        assert_eq!(restored(&lines), lines);
        assert_eq!(
            restored(&[lines[0], lines[2], "CLIENT TRACKING OFF"]),
            lines[..1]
        );
    }
}
