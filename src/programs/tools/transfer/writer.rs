//! Writes keys into a server.
//!
//! ```text
//!   SET key value [PXAT ms] [NX]     strings
//!   RESTORE … ABSTTL [REPLACE]       other types; large collections and long values in parts
//!   FUNCTION LOAD [REPLACE]          function libraries
//! ```
//!
//! These commands can be repeated. So they are sent again if a leader has changed or the connection was lost, and a
//! copy that was interrupted can be started again. A batch must not have the same key with two values.
//!
//! If [conflicts] are refused, each key is first written only if it is absent. Those that exist are compared, so a
//! client that writes meanwhile loses no value either.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::link::{Batch, Link, info_field};
use super::parts::{self, Existing};
use super::reader::{self, Name, Stored};
use super::{conflicts, indexes, losses, modules};
use crate::config::DATABASES;
use crate::tools::failure::Failure;
use crate::tools::options::Copying;
use crate::tools::output::{ErrorReplies, print, print_error_line, print_report, print_warning};
use crate::tools::{EXIT_ERROR, resp, unix_ms};
use crate::wire::decode::Value as Reply;
use crate::wire::quote::double_quoted;
use crate::wire::rdb::index::{Index, one_by_one};
use crate::wire::rdb::long::LongValue;
use crate::wire::rdb::value::{Stream, Value};
use crate::wire::rdb::write::{Dialect, payload_in};
use crate::wire::rdb::{Event, Key};
use crate::wire::request::OwnedArgs;

/// Every server accepts a collection of this size in one argument.
const SMALL_BYTES: usize = 256 * 1024;
/// A larger collection is sent in parts, because other clients wait during a command.
const WHOLE_BYTES_MAX: usize = 32 << 20;
/// Age at which a batch is sent although it is not full, because the source is slow.
const BATCH_AGE_MAX: Duration = Duration::from_millis(200);
const LIBRARY_LABEL: &[u8] = b"library of functions";
/// Existing keys that are named.
const NAMED_KEYS_MAX: u64 = 20;
/// What is left out if the target is older than Redis 8.8, or is Valkey.
pub(in crate::tools) const REDUCED_STREAMS: &str = "the idempotent producers of streams and the release of their \
    entries, which need Redis 8.8; a consumer with an empty name gets those entries";

/// Runs a command with one key, also above `maxmemory`.
const UNLIMITED: &[u8] =
    b"#!lua flags=allow-oom\nreturn redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2))";

/// Whether the `maxmemory` of the target applies to a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::tools) enum Memory {
    Limited,
    Unlimited,
}

/// How far the write of a key has got.
enum Written {
    /// The target lacks its type.
    Skipped,
    /// Its command is the last one of the batch.
    Queued,
    /// It was written in parts, with this result.
    Answered(Reply),
}

/// Writes keys into the target.
pub(in crate::tools) struct Writer<'o> {
    pub(in crate::tools) link: Link<'o>,
    pub(in crate::tools) tally: Tally,
    pub(in crate::tools) bar: ProgressBar,
    pub(in crate::tools) copying: Copying,
    /// Commands that are not sent yet, and what their errors name.
    batch: Batch,
    labels: Vec<Vec<u8>>,
    /// The keys among them that may be in conflict with existing ones, by the position of their commands.
    tentative: BTreeMap<usize, (Name, Stored)>,
    /// When the first of them was added.
    begun: Option<Instant>,
    /// Properties of the target, once they were needed.
    dialect: Option<Dialect>,
    request_bytes_max: Option<usize>,
    /// The losses that [`Writer::lose_at_once`] has printed.
    printed_losses: BTreeSet<String>,
    /// Set while the batch becomes a transaction.
    together: Option<Memory>,
}

impl<'o> Writer<'o> {
    pub(in crate::tools) fn new(mut link: Link<'o>, copying: Copying, bar: &ProgressBar) -> Self {
        link.number_connections();
        Writer {
            link,
            tally: Tally::default(),
            bar: bar.clone(),
            copying,
            batch: Batch::default(),
            labels: Vec::new(),
            tentative: BTreeMap::new(),
            begun: None,
            dialect: None,
            request_bytes_max: None,
            printed_losses: BTreeSet::new(),
            together: None,
        }
    }

    /// Writes a key, or counts what cannot be written.
    pub(in crate::tools) fn handle(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Skipped(what) => self.tally.skip(what.into_owned()),
            Event::Module(name) => {
                self.lose(format!("the state of the module {name} outside of keys"));
            }
            Event::Index(index) => return self.define(&index).map(drop),
            Event::UnknownIndexes(what) => self.lose(what),
            Event::Protection => self.lose("the protection of keys from eviction".to_owned()),
            Event::Library(code) if self.copying.refuses_conflicts => {
                let reply = self.link.call(0, &[b"FUNCTION", b"LOAD", &code])?;
                if is_existing(&reply) {
                    conflicts::check_library(&mut self.link, &code)?;
                    self.tally.written += 1;
                } else {
                    self.count(LIBRARY_LABEL, &reply);
                }
            }
            Event::Library(code) => {
                let mut words = vec![b"FUNCTION".as_slice(), b"LOAD"];
                words.extend((!self.copying.keep_existing).then_some(b"REPLACE".as_slice()));
                words.push(&code);
                return self.add(0, &words, LIBRARY_LABEL);
            }
            Event::Key(Key { db, name, .. }) if db >= DATABASES.into() => {
                let kind = format!("key of database {db}");
                self.tally.skip_key(&self.bar, &name, &kind);
            }
            // Old versions of Redis have left such keys, and later ones do not load them.
            Event::Key(key) if key.value.is_empty_collection() => {}
            Event::Key(key) if key.expires_ms.is_some_and(|at| at <= unix_ms()) => {
                self.tally.expired += 1;
            }
            Event::Key(key) => {
                let name = (key.db as u8, key.name);
                let (value, expires_ms) = (key.value, key.expires_ms);
                let stored = Stored { value, expires_ms };
                return match self.copying.refuses_conflicts {
                    true => self.write_tentatively(name, stored),
                    false => self.write(&name, &stored),
                };
            }
        }
        Ok(())
    }

    /// Writes a key unless it exists. If it does, it is compared when its reply has arrived.
    fn write_tentatively(&mut self, name: Name, stored: Stored) -> Result<(), Failure> {
        let position = self.labels.len();
        match self.begin_write(&name, &stored, Existing::Keep)? {
            Written::Skipped => {}
            Written::Queued => _ = self.tentative.insert(position, (name, stored)),
            Written::Answered(reply) if is_existing(&reply) => self.compare(&[(name, stored)])?,
            Written::Answered(reply) => self.count(&name.1, &reply),
        }
        self.flush_if_due()
    }

    /// Fails unless the target has these existing keys with the same values.
    fn compare(&mut self, keys: &[(Name, Stored)]) -> Result<(), Failure> {
        let found = conflicts::check_keys(&mut self.link, keys, self.copying.follow)?;
        for ((name, stored), exists) in keys.iter().zip(found) {
            // An import that follows its source must postpone their expiry.
            match exists && !self.copying.follow {
                true => self.tally.written += 1,
                false => self.write(name, stored)?,
            }
        }
        Ok(())
    }

    /// Reports that an index, a part of one or the state of a module is left out. With `--allow-loss`, the copy still
    /// counts as complete.
    pub(in crate::tools) fn lose(&mut self, what: String) {
        self.tally.lose(&self.bar, self.copying.allows_loss, what);
    }

    /// As [`Writer::lose`], for a loss that recurs with each copy of a key. It is printed the first time, because a
    /// copy that follows its source has no summary until the application has stopped.
    pub(in crate::tools) fn lose_at_once(&mut self, what: String) {
        if !self.printed_losses.insert(what.clone()) {
            return;
        }
        warn_of_loss(&self.bar, &what);
        if !self.copying.allows_loss {
            self.tally.lost.insert(what);
        }
    }

    /// Creates an index and its aliases. Without `--replace`, those of the target stay. Returns whether it was created.
    pub(in crate::tools) fn define(&mut self, index: &Index) -> Result<bool, Failure> {
        let (label, replaces, mut is_created) = (index.label(), self.copying.replace, false);
        if index.is_dictionary() {
            if replaces {
                indexes::remove_words(&mut self.link, index, None, &index.commands)?;
            }
            return self
                .add_words(index.db, &index.commands, &label)
                .map(|()| true);
        }
        for command in &index.commands {
            let send = |link: &mut Link<'_>, command: &OwnedArgs| match replaces && !is_created {
                true => indexes::replace(link, index.db, command.args()),
                false => indexes::add(link, index.db, command.args()),
            };
            let mut reply = send(&mut self.link, command)?;
            let mut sent = command.clone();
            let mut lacking = Vec::new();
            while let Some((option, plain)) = indexes::OwnOption::refused(&sent, &reply) {
                lacking.push(option);
                reply = send(&mut self.link, &plain)?;
                sent = plain;
            }
            if !is_created && indexes::exists(&reply) {
                self.bar
                    .suspend(|| print_report(&format!("kept the target's {label}\n")));
                break;
            } else if let Reply::Error(text) = reply {
                let script = indexes::script(index);
                let lines = [
                    label.as_bytes(),
                    b": ",
                    &text,
                    b". Its definition:\n",
                    script.trim_ascii_end(),
                ];
                self.bar.suspend(|| print_error_line(&lines.concat()));
                self.lose(label);
                return Ok(is_created);
            }
            for option in lacking {
                self.lose(format!(
                    "{} of {label}, which {}",
                    option.name, option.consequence
                ));
            }
            is_created = true;
        }
        self.tally.indexes += u64::from(is_created);
        if is_created {
            self.add_synonyms(index)?;
        }
        let verb = if replaces {
            "FT.ALIASUPDATE"
        } else {
            "FT.ALIASADD"
        };
        self.add_aliases(index, verb).map(|()| is_created)
    }

    /// Adds the synonyms of an index to those that it has.
    pub(in crate::tools) fn add_synonyms(&mut self, index: &Index) -> Result<(), Failure> {
        self.add_words(
            index.db,
            &index.synonyms,
            &format!("synonyms of {}", index.label()),
        )
    }

    /// Executes commands that may be repeated. One that exceeds a limit is repeated for each of its words.
    fn add_words(&mut self, db: u8, commands: &[OwnedArgs], label: &str) -> Result<(), Failure> {
        for command in commands {
            let Reply::Error(text) = indexes::add(&mut self.link, db, command.args())? else {
                continue;
            };
            let (text, single) = (String::from_utf8_lossy(&text), one_by_one(command.args()));
            match text.starts_with("SEARCH_LIMIT_OVER") && single.len() > 1 {
                true => self.add_words(db, &single, label)?,
                false => self.lose(format!("{label}: {text}")),
            }
        }
        Ok(())
    }

    /// Gives an index its aliases with `verb`: `FT.ALIASADD` or `FT.ALIASUPDATE`.
    pub(in crate::tools) fn add_aliases(
        &mut self,
        index: &Index,
        verb: &str,
    ) -> Result<(), Failure> {
        for command in indexes::alias_commands(index, verb) {
            let label = format!("alias \"{}\"", command.args().at(1).escape_ascii());
            match indexes::add(&mut self.link, index.db, command.args())? {
                reply if indexes::exists(&reply) => {
                    self.bar
                        .suspend(|| print_report(&format!("kept the target's {label}\n")));
                }
                // The import from another master is replacing the index, and then adds the aliases.
                reply if self.copying.replace && indexes::is_missing(&reply) => {}
                Reply::Error(text) => {
                    self.lose(format!("{label}: {}", String::from_utf8_lossy(&text)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Gives a key this value, or deletes it.
    pub(in crate::tools) fn mirror(
        &mut self,
        name: &Name,
        stored: Option<&Stored>,
    ) -> Result<(), Failure> {
        match stored.filter(|stored| !stored.value.is_empty_collection()) {
            Some(stored) => self.write(name, stored),
            None => self.add(name.0, &[b"UNLINK", &name.1], &name.1),
        }
    }

    /// Writes or deletes keys in one transaction. After the inner error, that may not have been executed.
    pub(in crate::tools) fn mirror_together(
        &mut self,
        keys: &BTreeMap<Name, Option<Stored>>,
        memory: Memory,
    ) -> Result<Result<(), String>, Failure> {
        let largest = keys
            .values()
            .flatten()
            .map(|it| it.value.bytes())
            .max()
            .unwrap_or(0);
        if largest > SMALL_BYTES && largest > self.whole_bytes_max()? {
            return Ok(Err("a value is too large for a transaction".to_owned()));
        }
        for stored in keys.values().flatten() {
            if self.needs_entries(&stored.value)? {
                return Ok(Err("a stream has to be written entry by entry".to_owned()));
            }
        }
        self.flush()?;
        self.together = Some(memory);
        keys.iter()
            .try_for_each(|(name, stored)| self.mirror(name, stored.as_ref()))?;
        (self.together, self.begun) = (None, None);
        let labels = std::mem::take(&mut self.labels);
        let replies = self.link.transact(&std::mem::take(&mut self.batch));
        Ok(replies
            .map(|it| self.count_all(&labels, &it))
            .map_err(|error| error.message(self.link.target())))
    }

    fn write(&mut self, name: &Name, stored: &Stored) -> Result<(), Failure> {
        let existing = match stored.value.outline() {
            Value::Stream(_)
                if self.copying.undoes_flush && self.is_unused_stream(name.0, &name.1)? =>
            {
                Existing::KeepUsed
            }
            _ if self.copying.keep_existing => Existing::Keep,
            _ => Existing::Replace,
        };
        if let Written::Answered(reply) = self.begin_write(name, stored, existing)? {
            self.count(&name.1, &reply);
        }
        self.flush_if_due()
    }

    /// Adds the command for a key to the batch, or writes that key in parts.
    fn begin_write(
        &mut self,
        (db, key): &Name,
        Stored { value, expires_ms }: &Stored,
        existing: Existing,
    ) -> Result<Written, Failure> {
        let time = expires_ms.map(|at| at.to_string());
        let time = time.as_ref().map(String::as_bytes);
        let replaces = existing == Existing::Replace;
        let dialect = match value.outline() {
            Value::Other(kind) => {
                self.tally.skip_key(&self.bar, key, kind);
                return Ok(Written::Skipped);
            }
            Value::String(text) if !matches!(value, Value::Long(_)) => {
                let mut words = vec![b"SET".as_slice(), key, text];
                words.extend(time.into_iter().flat_map(|at| [b"PXAT", at]));
                words.extend((!replaces).then_some(b"NX".as_slice()));
                self.queue(*db, &words, key);
                return Ok(Written::Queued);
            }
            Value::ExpiringHash(..) => self.dialect()?,
            Value::Stream(stream) if stream.needs_redis_8_8() => self.dialect_of_stream(stream)?,
            Value::Stream(stream) if stream.has_two_times() => self.dialect()?,
            _ if value.has_disputed_length() => self.dialect()?,
            _ => Dialect::Redis,
        };
        if value.has_foreign_suggestions() && self.dialect()? != Dialect::Marline {
            self.lose(foreign_suggestions(key));
        }
        let whole;
        let value = match (value, value.outline()) {
            (Value::Long(long), Value::Module(outline)) => {
                if self.dialect()? == Dialect::Marline && modules::has_commands(long, outline) {
                    let link = &mut self.link;
                    let reply = parts::write(link, (*db, key), (value, dialect), time, existing)?;
                    // Some limits of commands do not apply to RESTORE, such as that of a document that grows.
                    if !resp::is_error(&reply, b"ERR") {
                        return Ok(Written::Answered(reply));
                    }
                }
                if !replaces && self.link.call(*db, &[b"EXISTS", key])? == Reply::Int(1) {
                    return Ok(Written::Answered(Reply::Nil));
                }
                if let Some(reason) = self.reason_against_whole(long)? {
                    return Ok(Written::Answered(Reply::Error(reason.into_bytes())));
                }
                let module = long.whole_module(outline).map_err(Failure::error)?;
                whole = Value::Module(Box::new(module));
                &whole
            }
            _ => value,
        };
        let is_long = matches!(value, Value::Long(_));
        let bytes = value.bytes();
        let has_parts = !matches!(value, Value::Module(_));
        let is_large = has_parts && bytes > SMALL_BYTES && bytes > self.whole_bytes_max()?;
        if existing == Existing::KeepUsed || is_long || is_large || self.needs_entries(value)? {
            let reply = parts::write(&mut self.link, (*db, key), (value, dialect), time, existing)?;
            return Ok(Written::Answered(reply));
        }
        let payload = payload_in(value, dialect);
        let mut words = vec![
            b"RESTORE".as_slice(),
            key,
            time.unwrap_or(b"0"),
            &payload,
            b"ABSTTL",
        ];
        words.extend(replaces.then_some(b"REPLACE".as_slice()));
        self.queue(*db, &words, key);
        Ok(Written::Queued)
    }

    /// Why a long value cannot be sent in one request, if it cannot.
    fn reason_against_whole(&mut self, long: &LongValue) -> Result<Option<String>, Failure> {
        let bytes = long.totals.bytes;
        let lack = if bytes > self.request_bytes_max()? {
            "exceeds the target's proto-max-bulk-len or client-query-buffer-limit"
        } else if !modules::has_memory_for(long, modules::SENT_COPIES) {
            "needs five times as much free memory in this process"
        } else {
            return Ok(None);
        };
        let mebibytes = bytes >> 20;
        Ok(Some(format!(
            "it has to be sent whole, and a request of {mebibytes} MiB {lack}; a data directory from \
             `marline restore` has no such limit"
        )))
    }

    /// Whether the target might misread the payload of a stream, so that only `XADD` is safe.
    fn needs_entries(&mut self, value: &Value) -> Result<bool, Failure> {
        Ok(value.has_disputed_length() && self.dialect()? != Dialect::Marline)
    }

    /// Whether the target has this stream, and has never added an entry to it.
    fn is_unused_stream(&mut self, db: u8, key: &[u8]) -> Result<bool, Failure> {
        let info = self.link.call(db, &[b"XINFO", b"STREAM", key])?;
        Ok(resp::field(&info, "entries-added") == Some(&Reply::Int(0)))
    }

    /// The dialect for a stream with state of Redis 8.8. It is a loss if the target cannot store that.
    fn dialect_of_stream(&mut self, stream: &Stream) -> Result<Dialect, Failure> {
        let dialect = self.dialect()?;
        if is_reduced(stream, dialect) {
            self.lose_at_once(REDUCED_STREAMS.to_owned());
        }
        Ok(dialect)
    }

    /// Deletes the function libraries of the target: before its keys, so that a refusal leaves those.
    pub(in crate::tools) fn delete_libraries(&mut self) -> Result<(), Failure> {
        match reader::libraries(&mut self.link) {
            Ok(libraries) if libraries.is_empty() => return Ok(()),
            Ok(_) => return self.link.execute(0, "FUNCTION FLUSH", &[]).map(drop),
            // A user that may not read them may still be permitted to delete them.
            Err(Failure::Exit(EXIT_ERROR, _)) => {}
            Err(failure) => return Err(failure),
        }
        match self.link.execute(0, "FUNCTION FLUSH", &[]) {
            Err(Failure::Exit(EXIT_ERROR, reason)) => {
                let message = format!("the target keeps its function libraries: {reason}");
                losses::report(self.copying.allows_loss, &message)
            }
            result => result.map(drop),
        }
    }

    fn dialect(&mut self) -> Result<Dialect, Failure> {
        if let Some(dialect) = self.dialect {
            return Ok(dialect);
        }
        let info = self.link.call(0, &[b"INFO", b"server"])?;
        let field = |name| info_field(info.text().unwrap_or_default(), name);
        let version = field("redis_version").unwrap_or_default().split('.');
        let version = version.map(|part| part.parse::<u32>().unwrap_or(0));
        let dialect = match field("valkey_version") {
            Some(_) => Dialect::Valkey,
            // The user may lack the permission for INFO.
            None if self.link.target().cluster().expected().id().is_some() => Dialect::Marline,
            None if version.lt([8, 8]) => Dialect::Redis7,
            None if field("marline_version").is_some() => Dialect::Marline,
            None => Dialect::Redis,
        };
        Ok(*self.dialect.insert(dialect))
    }

    /// The size of the largest collection that is sent in one command.
    fn whole_bytes_max(&mut self) -> Result<usize, Failure> {
        Ok(WHOLE_BYTES_MAX.min(self.request_bytes_max()? / 2))
    }

    /// The length of the longest argument that the target accepts, as far as it is known.
    fn request_bytes_max(&mut self) -> Result<usize, Failure> {
        if let Some(bytes) = self.request_bytes_max {
            return Ok(bytes);
        }
        let mut bytes = usize::MAX;
        for name in ["proto-max-bulk-len", "client-query-buffer-limit"] {
            if let Some(Ok(limit)) = self.link.setting(name)?.map(|it| it.parse::<usize>()) {
                bytes = bytes.min(limit);
            }
        }
        Ok(*self.request_bytes_max.insert(bytes))
    }

    /// Adds a command to the batch, which may then be sent. `label`: what errors name.
    fn add(&mut self, db: u8, words: &[&[u8]], label: &[u8]) -> Result<(), Failure> {
        self.queue(db, words, label);
        self.flush_if_due()
    }

    fn queue(&mut self, db: u8, words: &[&[u8]], label: &[u8]) {
        match *words {
            [name @ (b"SET" | b"RESTORE"), key, ref rest @ ..]
                if self.together == Some(Memory::Unlimited) =>
            {
                let script: &[&[u8]] = &[b"EVAL", UNLIMITED, b"1", key, name];
                self.batch.push(db, &[script, rest].concat());
            }
            _ => self.batch.push(db, words),
        }
        self.labels.push(label.to_vec());
        self.begun.get_or_insert_with(Instant::now);
    }

    fn flush_if_due(&mut self) -> Result<(), Failure> {
        let is_old = self.begun.is_some_and(|it| it.elapsed() >= BATCH_AGE_MAX);
        match self.together.is_none() && (self.batch.is_full() || is_old) {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Sends the batch, and receives its replies.
    pub(in crate::tools) fn flush(&mut self) -> Result<(), Failure> {
        // A comparison may add commands.
        while self.begun.take().is_some() {
            let labels = std::mem::take(&mut self.labels);
            let mut tentative = std::mem::take(&mut self.tentative);
            let replies = self.link.write(&std::mem::take(&mut self.batch))?;
            let mut existing = Vec::new();
            for (position, (label, reply)) in labels.iter().zip(&replies).enumerate() {
                match tentative.remove(&position) {
                    Some(key) if is_existing(reply) => existing.push(key),
                    _ => self.count_of_batch(label, reply),
                }
            }
            self.compare(&existing)?;
        }
        Ok(())
    }

    fn count_all(&mut self, labels: &[Vec<u8>], replies: &[Reply]) {
        for (label, reply) in labels.iter().zip(replies) {
            self.count_of_batch(label, reply);
        }
    }

    fn count_of_batch(&mut self, label: &[u8], reply: &Reply) {
        match reply {
            // Only UNLINK has such a reply.
            Reply::Int(count) => self.tally.deleted += count.unsigned_abs(),
            reply => self.count(label, reply),
        }
    }

    fn count(&mut self, key: &[u8], reply: &Reply) {
        match reply {
            _ if is_existing(reply) => self.count_existing(key),
            Reply::Error(text) => {
                let mut label = Vec::new();
                double_quoted(key, &mut label);
                self.tally.errors.add(&self.bar, &label, text);
            }
            _ => self.tally.written += 1,
        }
    }

    fn count_existing(&mut self, key: &[u8]) {
        self.tally.existing += 1;
        if self.copying.undoes_flush && self.tally.existing <= NAMED_KEYS_MAX {
            let mut label = Vec::new();
            double_quoted(key, &mut label);
            let label = String::from_utf8_lossy(&label);
            (self.bar).suspend(|| print_report(&format!("kept the later value of {label}\n")));
        }
    }
}

/// Whether a stream loses [state](REDUCED_STREAMS) in a dialect. Its settings for producers alone are no loss.
pub(in crate::tools) fn is_reduced(stream: &Stream, dialect: Dialect) -> bool {
    let mut pending = stream.groups.iter().flat_map(|group| &group.pending);
    let has_released = pending.any(|entry| entry.consumer.is_none());
    let has_producers = !stream.producers.messages.is_empty();
    matches!(dialect, Dialect::Redis7 | Dialect::Valkey) && (has_producers || has_released)
}

/// What is left out of a key with suggestions that Redis cannot store.
pub(in crate::tools) fn foreign_suggestions(key: &[u8]) -> String {
    format!("some suggestions of \"{}\"", key.escape_ascii())
}

fn warn_of_loss(bar: &ProgressBar, what: &str) {
    bar.suspend(|| print_warning(&format!("left out: {what}")));
}

/// Whether a key or library was not written because it exists.
fn is_existing(reply: &Reply) -> bool {
    let Reply::Error(text) = reply else {
        return *reply == Reply::Nil;
    };
    let is_library = text.starts_with(b"ERR Library ") && text.ends_with(b" already exists");
    is_library || text.starts_with(b"BUSYKEY ")
}

/// The number of keys by result.
#[derive(Debug, Default)]
pub(in crate::tools) struct Tally {
    pub(in crate::tools) written: u64,
    pub(in crate::tools) expired: u64,
    /// Copies of keys that have changed; they are not part of `written`.
    pub(in crate::tools) updated: u64,
    /// Search indexes that were created.
    indexes: u64,
    /// Search indexes, parts of them, and state of modules and streams that were left out.
    lost: BTreeSet<String>,
    /// Keys that the source does not have.
    deleted: u64,
    /// Keys that existed and were not overwritten.
    existing: u64,
    errors: ErrorReplies,
    /// By type, or by the reason.
    skipped: BTreeMap<String, u64>,
}

impl Tally {
    pub(in crate::tools) fn skip(&mut self, what: String) {
        *self.skipped.entry(what).or_default() += 1;
    }

    /// Records state that is left out. With `allows_loss`, it only prints a warning.
    pub(in crate::tools) fn lose(&mut self, bar: &ProgressBar, allows_loss: bool, what: String) {
        match allows_loss {
            true => warn_of_loss(bar, &what),
            false => _ = self.lost.insert(what),
        }
    }

    /// Names and counts a key whose kind of value the target lacks.
    pub(in crate::tools) fn skip_key(&mut self, bar: &ProgressBar, key: &[u8], kind: &str) {
        let mut line = Vec::new();
        double_quoted(key, &mut line);
        line.extend(format!(": left out: {kind}").bytes());
        bar.suspend(|| print_error_line(&line));
        self.skip(kind.to_owned());
    }

    /// Whether nothing was left out.
    pub(in crate::tools) fn is_complete(&self) -> bool {
        self.has_all_keys() && self.lost.is_empty()
    }

    /// Whether each key was copied, although indexes or other state may be left out.
    pub(in crate::tools) fn has_all_keys(&self) -> bool {
        self.errors.count == 0 && self.skipped.is_empty()
    }

    /// Prints the summary. `verb`: `imported` or `exported`.
    pub(in crate::tools) fn print(&self, verb: &str) -> Result<(), Failure> {
        print(self.summary(verb).as_bytes())
    }

    /// Ends the list of errors, and returns the text that [`print`](Self::print) prints.
    pub(in crate::tools) fn summary(&self, verb: &str) -> String {
        self.errors.finish();
        let mut text = String::new();
        let lost = self.lost.iter().map(|what| (what, &1));
        for (what, count) in self.skipped.iter().chain(lost) {
            text.push_str(&format!("skipped {count}: {what}\n"));
        }
        if !self.lost.is_empty() {
            text.push_str(
                "--allow-loss accepts the loss of indexes, suggestions and the state of modules and streams\n",
            );
        }
        if self.indexes > 0 {
            text.push_str(&format!("indexes created: {}\n", self.indexes));
        }
        let (updated, deleted) = (self.updated, self.deleted);
        if updated + deleted > 0 {
            text.push_str(&format!(
                "copied after changes: {updated}, deleted: {deleted}\n"
            ));
        }
        let skipped = self.skipped.values().sum::<u64>() + self.lost.len() as u64;
        text.push_str(&format!(
            "{verb}: {}, expired: {}, existing: {}, failed: {}, skipped: {skipped}\n",
            self.written, self.expired, self.existing, self.errors.count
        ));
        text
    }
}
