//! Reads a value that is too large for one reply, with the commands of its type, or compares it part by part.
//!
//! If the key changes meanwhile, the result is a valid value that mixes its states, or none.

use std::collections::{BTreeMap, VecDeque};

use super::link::Link;
use super::modules;
use super::verify::has_same_content;
use crate::command::modules::ModuleType;
use crate::tools::failure::Failure;
use crate::tools::resp::{array, cursor_and_strings, field, is_error, string, strings};
use crate::tools::unix_ms;
use crate::wire::decode::Value as Reply;
use crate::wire::rdb::long::LongValue;
use crate::wire::rdb::value::{Group, Id, Module, Pending, Producers, Stream, Times, Value};
use crate::wire::rdb::write::{read_payload, read_payload_with};
use crate::wire::request::OwnedArgs;

const PAGE_ELEMENTS: usize = 500;
/// Errors after a key was deleted or replaced.
const CHANGED: [&[u8]; 3] = [b"WRONGTYPE", b"NOGROUP", b"ERR no such key"];

/// Reads a key.
pub(super) fn read(link: &mut Link<'_>, db: u8, key: &[u8]) -> Result<Option<Value>, Failure> {
    match (Pages { link, db, key }).value() {
        Ok(value) => Ok(Some(value)),
        Err(Stop::Changed) => Ok(None),
        Err(Stop::Failed(failure)) => Err(failure),
    }
}

/// Whether a key has the same elements as a long value. Only one part of each is in memory.
pub(super) fn equals(
    link: &mut Link<'_>,
    db: u8,
    key: &[u8],
    long: &LongValue,
) -> Result<bool, Failure> {
    match (Pages { link, db, key }).equals(long) {
        Ok(is_equal) => Ok(is_equal),
        Err(Stop::Changed) => Ok(false),
        Err(Stop::Failed(failure)) => Err(failure),
    }
}

fn number(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Int(number) => u64::try_from(*number).ok(),
        _ => None,
    }
}

fn id(reply: &Reply) -> Option<Id> {
    let (ms, number) = reply.text()?.split_once('-')?;
    Some((ms.parse().ok()?, number.parse().ok()?))
}

/// The command that returns the number of elements of such a value, or of the bytes of a string.
pub(super) fn length_command(value: &Value) -> Option<&'static str> {
    Some(match value {
        Value::String(_) => "STRLEN",
        Value::List(_) => "LLEN",
        Value::Set(_) => "SCARD",
        Value::SortedSet(..) => "ZCARD",
        Value::Stream(_) => "XLEN",
        Value::Module(module) => module.suggestions().and(Some("FT.SUGLEN"))?,
        _ => "HLEN",
    })
}

/// The id of a stream's entry as an argument.
pub(super) fn id_text((ms, number): Id) -> String {
    format!("{ms}-{number}")
}

/// An element of a reply to `XRANGE`.
pub(super) fn stream_entry(reply: Reply) -> Option<(Id, OwnedArgs)> {
    let [first, fields] = array(reply)?.try_into().ok()?;
    Some((id(&first)?, joined(&strings(fields)?)))
}

pub(super) fn joined<'w>(words: impl IntoIterator<Item = &'w Vec<u8>>) -> OwnedArgs {
    words.into_iter().map(Vec::as_slice).collect()
}

/// The start of a range of a stream after this id.
fn after(id: Option<Id>) -> String {
    id.map_or("-".to_owned(), |id| format!("({}", id_text(id)))
}

enum Stop {
    Changed,
    Failed(Failure),
}

fn unreadable(reason: String) -> Stop {
    Stop::Failed(Failure::error(reason))
}

struct Pages<'p, 'o> {
    link: &'p mut Link<'o>,
    db: u8,
    key: &'p [u8],
}

impl Pages<'_, '_> {
    /// Executes a command on the key, and parses its reply.
    fn call<T>(
        &mut self,
        command: &'static str,
        args: &[&[u8]],
        parse: impl FnOnce(Reply) -> Option<T>,
    ) -> Result<T, Stop> {
        let mut words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        words.push(self.key);
        words.extend(args);
        let reply = match self.link.call(self.db, &words).map_err(Stop::Failed)? {
            Reply::Nil => return Err(Stop::Changed),
            Reply::Error(text) if CHANGED.iter().any(|it| text.starts_with(it)) => {
                return Err(Stop::Changed);
            }
            reply => self.link.checked(command, reply).map_err(Stop::Failed)?,
        };
        parse(reply).ok_or_else(|| Stop::Failed(self.link.unexpected(command)))
    }

    fn value(&mut self) -> Result<Value, Stop> {
        let kind = self.call("TYPE", &[], |reply| reply.text().map(str::to_owned))?;
        Ok(match kind.as_str() {
            "none" => return Err(Stop::Changed),
            "string" => Value::String(self.call("GET", &[], string)?),
            "list" => self.list()?,
            "set" => Value::Set(joined(self.scan("SSCAN", false)?.keys())),
            "hash" => {
                let pairs = self.scan("HSCAN", true)?;
                self.hash(&pairs)?
            }
            "zset" => {
                let pairs = self.scan("ZSCAN", true)?;
                self.sorted_set("ZSCAN", &pairs)?
            }
            "stream" => match self.stream_with_messages()? {
                Some(value) => value,
                None => Value::Stream(Box::new(self.stream()?)),
            },
            // No command that all these types have reads a part of a value.
            name if ModuleType::exists(name) || name == "bitmap" => {
                self.call("DUMP", &[], |reply| {
                    read_payload_with(&string(reply)?, ModuleType::exists).ok()
                })?
            }
            _ => Value::Other(kind.into()),
        })
    }

    fn equals(&mut self, long: &LongValue) -> Result<bool, Stop> {
        if let Value::Module(outline) = &long.outline {
            return self.equals_module(long, outline);
        }
        let mut found_count = 0;
        for part in long.parts() {
            let part = part.map_err(unreadable)?;
            let found = self.counterpart(&part, found_count)?;
            if !has_same_content(&part, &found) {
                return Ok(false);
            }
            found_count += found.element_count();
        }
        let command = length_command(&long.outline).expect("this type has a length");
        let length = self.call(command, &[], |it| number(&it))?;
        // The length may be less than the count, because fields expire meanwhile.
        let has_further_elements = length > found_count as u64;
        if has_further_elements {
            return Ok(false);
        }
        if matches!(long.outline, Value::Stream(_)) {
            let outline = Value::Stream(Box::new(self.stream_with(Vec::new())?));
            return Ok(has_same_content(&long.outline, &outline));
        }
        Ok(true)
    }

    fn equals_module(&mut self, long: &LongValue, outline: &Module) -> Result<bool, Stop> {
        /// The memory for the contents of two documents, in lengths of their texts.
        const PARSED_COPIES: usize = 64;
        if !self.call("TYPE", &[], |it| Some(it.text()? == outline.name))? {
            return Ok(false);
        }
        if let Some(first_chunk) = &long.first_chunk {
            let command = modules::scan_command(outline);
            // An empty cuckoo filter has no chunks.
            if let Some(found) = self.chunk(command, 0)? {
                return Ok(found == *first_chunk && self.has_chunks(command, long)?);
            }
        }
        self.require_memory(long, modules::SENT_COPIES)?;
        let expected = Value::Module(Box::new(long.whole_module(outline).map_err(unreadable)?));
        let found = self.value()?;
        if found == expected {
            return Ok(true);
        }
        // Another server saves an equal value in its own way.
        if modules::is_document(outline) {
            self.require_memory(long, PARSED_COPIES)?;
        }
        Ok(has_same_content(&expected, &found))
    }

    fn require_memory(&self, long: &LongValue, copies: usize) -> Result<(), Stop> {
        if modules::has_memory_for(long, copies) {
            return Ok(());
        }
        let key = self.key.escape_ascii();
        let needed_mib = (copies * long.totals.bytes) >> 20;
        Err(Stop::Failed(Failure::error(format!(
            "cannot compare the key \"{key}\": that needs {needed_mib} MiB of free memory"
        ))))
    }

    /// The chunk of a filter that follows an iterator, if there is one.
    fn chunk(&mut self, command: &'static str, iterator: usize) -> Result<Option<Vec<u8>>, Stop> {
        self.call(command, &[iterator.to_string().as_bytes()], |reply| {
            let [_, chunk] = array(reply)?.try_into().ok()?;
            Some(string(chunk).filter(|it| !it.is_empty()))
        })
    }

    /// Whether the chunks of a filter, after the first one, have the bytes of the parts of `long`.
    fn has_chunks(&mut self, command: &'static str, long: &LongValue) -> Result<bool, Stop> {
        let mut iterator = 1;
        let mut found = VecDeque::new();
        for part in long.parts() {
            let Value::String(expected) = part.map_err(unreadable)? else {
                unreachable!("the parts of a filter are strings");
            };
            while found.len() < expected.len() {
                let Some(chunk) = self.chunk(command, iterator)? else {
                    return Ok(false);
                };
                iterator += chunk.len();
                found.extend(chunk);
            }
            if !found.drain(..expected.len()).eq(expected) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads the elements with the positions, names or ids of a part that follows `position` elements.
    fn counterpart(&mut self, part: &Value, position: usize) -> Result<Value, Stop> {
        let count = part.element_count();
        let [first, last] = [position, position + count - 1].map(|at| at.to_string());
        let range = [first.as_bytes(), last.as_bytes()];
        Ok(match part {
            Value::String(_) => Value::String(self.call("GETRANGE", &range, string)?),
            Value::List(_) => Value::List(joined(&self.call("LRANGE", &range, strings)?)),
            Value::Set(members) => {
                let found = self.look_up("SMISMEMBER", members.args().iter())?;
                Value::Set(joined(found.keys()))
            }
            Value::SortedSet(members, _) => {
                let found = self.look_up("ZMSCORE", members.args().iter())?;
                self.sorted_set("ZMSCORE", &found)?
            }
            Value::Hash(words) | Value::ExpiringHash(words, _) => {
                let found = self.look_up("HMGET", words.args().iter().step_by(2))?;
                self.hash(&found)?
            }
            Value::Stream(stream) => Value::Stream(Box::new(Stream {
                entries: self.entries(&id_text(stream.entries[0].0), count)?,
                ..Stream::default()
            })),
            Value::Module(_) | Value::Long(_) | Value::Other(_) => {
                unreachable!("such a value is no part")
            }
        })
    }

    /// Those of the elements that exist, with their values if they have any.
    fn look_up<'n>(
        &mut self,
        command: &'static str,
        names: impl Iterator<Item = &'n [u8]>,
    ) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Stop> {
        let names = Vec::from_iter(names);
        let replies = self.call(command, &names, array)?;
        let mut found = BTreeMap::new();
        for (name, reply) in names.into_iter().zip(replies) {
            if !matches!(reply, Reply::Nil | Reply::Int(0)) {
                found.insert(name.to_vec(), string(reply).unwrap_or_default());
            }
        }
        Ok(found)
    }

    /// The members with the scores that `command` has returned.
    fn sorted_set(
        &self,
        command: &'static str,
        pairs: &BTreeMap<Vec<u8>, Vec<u8>>,
    ) -> Result<Value, Stop> {
        let score = |text: &Vec<u8>| str::from_utf8(text).ok()?.parse().ok();
        let scores: Option<Vec<f64>> = pairs.values().map(score).collect();
        let scores = scores.ok_or_else(|| Stop::Failed(self.link.unexpected(command)))?;
        Ok(Value::SortedSet(joined(pairs.keys()), scores))
    }

    fn list(&mut self) -> Result<Value, Stop> {
        let mut all = OwnedArgs::default();
        loop {
            let begin = all.args().len();
            let [first, last] = [begin, begin + PAGE_ELEMENTS - 1].map(|at| at.to_string());
            let page = self.call("LRANGE", &[first.as_bytes(), last.as_bytes()], strings)?;
            page.iter().for_each(|element| all.push(element));
            if page.len() < PAGE_ELEMENTS {
                return Ok(Value::List(all));
            }
        }
    }

    /// The elements, each once, with their values if they have any.
    fn scan(
        &mut self,
        command: &'static str,
        has_values: bool,
    ) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Stop> {
        let (mut all, mut cursor, count) =
            (BTreeMap::new(), b"0".to_vec(), PAGE_ELEMENTS.to_string());
        loop {
            let (next, page) = self.call(
                command,
                &[&cursor, b"COUNT", count.as_bytes()],
                cursor_and_strings,
            )?;
            let mut words = page.into_iter();
            while let Some(name) = words.next() {
                let value = if has_values { words.next() } else { None };
                all.insert(name, value.unwrap_or_default());
            }
            if next == b"0" {
                return Ok(all);
            }
            cursor = next;
        }
    }

    /// Reads the expiry of these fields.
    fn hash(&mut self, pairs: &BTreeMap<Vec<u8>, Vec<u8>>) -> Result<Value, Stop> {
        let probe = self
            .link
            .call(self.db, &[b"HPEXPIRETIME", self.key, b"FIELDS", b"1", b""]);
        let probe = probe.map_err(Stop::Failed)?;
        if is_error(&probe, b"ERR unknown command") {
            return Ok(Value::Hash(joined(
                pairs.iter().flat_map(|(name, value)| [name, value]),
            )));
        }
        let (mut all, mut times) = (OwnedArgs::default(), Vec::new());
        for page in pairs.iter().collect::<Vec<_>>().chunks(PAGE_ELEMENTS) {
            let count = page.len().to_string();
            let mut args = vec![b"FIELDS".as_slice(), count.as_bytes()];
            args.extend(page.iter().map(|(name, _)| name.as_slice()));
            let found = self.call("HPEXPIRETIME", &args, array)?;
            for ((name, value), time) in page.iter().zip(&found) {
                // -2: the field has expired meanwhile.
                if *time != Reply::Int(-2) {
                    all.push(name);
                    all.push(value);
                    times.push(number(time));
                }
            }
        }
        Ok(Value::hash(all, times))
    }

    /// Reads a stream in one reply if it has messages of idempotent producers, which only `DUMP` returns.
    fn stream_with_messages(&mut self) -> Result<Option<Value>, Stop> {
        let tracked = |info: Reply| Some(field(&info, "iids-tracked").and_then(number));
        if self.call("XINFO STREAM", &[], tracked)?.unwrap_or(0) == 0 {
            return Ok(None);
        }
        let reply = self.link.call(self.db, &[b"DUMP", self.key]);
        match reply.map_err(Stop::Failed)? {
            Reply::Bulk(payload) => read_payload(&payload)
                .map(Some)
                .map_err(|_| Stop::Failed(self.link.unexpected("DUMP"))),
            Reply::Error(text) => {
                let [key, text] = [self.key, &text].map(String::from_utf8_lossy);
                self.link.unread_state.insert(format!(
                    "the messages of the idempotent producers of the stream {key:?}: DUMP: {text}"
                ));
                Ok(None)
            }
            _ => Err(Stop::Changed),
        }
    }

    /// Up to `count` entries of a stream, from the start of a range on.
    fn entries(&mut self, start: &str, count: usize) -> Result<Vec<(Id, OwnedArgs)>, Stop> {
        let count = count.to_string();
        let args = [start.as_bytes(), b"+", b"COUNT", count.as_bytes()];
        self.call("XRANGE", &args, |page| {
            array(page)?.into_iter().map(stream_entry).collect()
        })
    }

    fn stream(&mut self) -> Result<Stream, Stop> {
        let mut entries = Vec::<(Id, OwnedArgs)>::new();
        loop {
            let start = after(entries.last().map(|(id, _)| *id));
            let page = self.entries(&start, PAGE_ELEMENTS)?;
            let is_last = page.len() < PAGE_ELEMENTS;
            entries.extend(page);
            if is_last {
                return self.stream_with(entries);
            }
        }
    }

    /// Reads all of a stream but its entries.
    fn stream_with(&mut self, entries: Vec<(Id, OwnedArgs)>) -> Result<Stream, Stop> {
        let mut groups: Vec<Group> = self.call("XINFO GROUPS", &[], |reply| {
            let group = |info: &Reply| {
                Some(Group {
                    name: string(field(info, "name")?.clone())?,
                    last: id(field(info, "last-delivered-id")?)?,
                    read: field(info, "entries-read").and_then(number),
                    ..Group::default()
                })
            };
            array(reply)?.iter().map(group).collect()
        })?;
        groups.iter_mut().try_for_each(|group| self.fill(group))?;
        let stream = self.call("XINFO STREAM", &[], |info| {
            let (setting, default) = (
                |name| field(&info, name).and_then(number),
                Producers::default(),
            );
            Some(Stream {
                producers: Producers {
                    duration_seconds: setting("idmp-duration").unwrap_or(default.duration_seconds),
                    messages_max: setting("idmp-maxsize").unwrap_or(default.messages_max),
                    ..default
                },
                last: id(field(&info, "last-generated-id")?)?,
                max_deleted: id(field(&info, "max-deleted-entry-id")?)?,
                added: number(field(&info, "entries-added")?)?,
                entries,
                groups,
            })
        })?;
        let is_valid = stream
            .entries
            .last()
            .is_none_or(|(id, _)| *id <= stream.last);
        match is_valid && stream.added >= stream.entries.len() as u64 {
            true => Ok(stream),
            false => Err(Stop::Changed),
        }
    }

    /// Reads the consumers and the pending entries of a group.
    fn fill(&mut self, group: &mut Group) -> Result<(), Stop> {
        let time = |idle: &Reply| Some(unix_ms().unsigned_abs().saturating_sub(number(idle)?));
        let consumer = |info: &Reply| {
            let mut times = Times::single(time(field(info, "idle")?)?);
            // Before Redis 7.2 there is no such field; -1 stands for none.
            times.active_ms = field(info, "inactive").map_or(times.active_ms, time);
            Some((string(field(info, "name")?.clone())?, times))
        };
        group.consumers = self.call("XINFO CONSUMERS", &[&group.name], |reply| {
            array(reply)?.iter().map(consumer).collect()
        })?;
        let count = PAGE_ELEMENTS.to_string();
        loop {
            let start = after(group.pending.last().map(|entry| entry.id));
            let consumers = &mut group.consumers;
            let entry = |reply| {
                let [first, owner, idle, deliveries] = array(reply)?.try_into().ok()?;
                let owner = string(owner)?;
                let known = consumers.iter().position(|(name, _)| *name == owner);
                let is_new = known.is_none() && !owner.is_empty();
                let consumer = known.or(is_new.then_some(consumers.len()));
                consumers.extend(is_new.then_some((owner, Times::single(0))));
                Some(Pending {
                    id: id(&first)?,
                    delivered_ms: time(&idle).unwrap_or(0),
                    deliveries: number(&deliveries)?,
                    consumer,
                })
            };
            let args = [&group.name, start.as_bytes(), b"+", count.as_bytes()];
            let page: Vec<_> = self.call("XPENDING", &args, |page| {
                array(page)?.into_iter().map(entry).collect()
            })?;
            let is_last = page.len() < PAGE_ELEMENTS;
            group.pending.extend(page);
            if is_last {
                return Ok(());
            }
        }
    }
}
