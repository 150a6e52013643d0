//! Reads keys of the source together with its replication offset, for their [repair](super::repair).
//!
//! ```text
//!   MEMORY USAGE key …                                    how many of the keys fit into one batch
//!   MULTI, DUMP key, PEXPIRETIME key, …, INFO, EXEC       for each database, and in a cluster for each slot
//! ```

use std::collections::BTreeMap;

use super::replication::Report;
use crate::config::DATABASES;
use crate::slot;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::transfer::link::{Batch, Link, info_field};
use crate::tools::transfer::reader::{self, BATCH_BYTES, Name, Stored};
use crate::tools::transfer::slots::Slots;
use crate::tools::unix_ms;
use crate::wire::decode::Value;

/// What the user of the source needs.
pub(super) const PERMISSIONS: &str = "~* +@read +@transaction +select +readonly";
/// A key that is read to test commands. In a cluster, `MOVED` shows that the command exists and is permitted.
const PROBE_KEY: &[u8] = b"marline:import-probe";
/// What errors name as the command.
const COMMANDS: &str = "reading keys again (MULTI, DUMP, PEXPIRETIME)";

/// The values of keys at an offset of the source.
pub(super) struct Fetched {
    pub(super) offset: u64,
    pub(super) keys: Vec<(Name, Option<Stored>)>,
}

/// A connection that reads keys.
pub(super) struct Fetcher<'o> {
    link: Link<'o>,
    is_cluster: bool,
    /// Whether the source lacks `PEXPIRETIME`, as Redis 6.2 does. Expiries are then late by the time of a reply.
    pub(super) has_relative_times: bool,
}

impl<'o> Fetcher<'o> {
    /// Connects to a source with these slots.
    pub(super) fn open(source: &Target<'o>, slots: &Slots) -> Result<Fetcher<'o>, Failure> {
        let mut link = Link::open(source)?;
        let time = link.call(0, &[b"PEXPIRETIME", PROBE_KEY])?;
        Ok(Fetcher {
            link,
            is_cluster: *slots != Slots::All,
            has_relative_times: reader::is_unknown(&time),
        })
    }

    /// The error with which the source refuses a command of [`Fetcher::fetch`], if it does. `info` is its `INFO`.
    pub(super) fn refusal(mut self, info: &str) -> Result<Option<String>, Failure> {
        let mut batch = Batch::default();
        if (1..DATABASES).any(|db| info_field(info, &format!("db{db}")).is_some()) {
            batch.push(0, &[b"SELECT", b"0"]);
        }
        if self.is_cluster && info_field(info, "role") != Some("master") {
            batch.push(0, &[b"READONLY"]);
        }
        self.add_transaction(&mut batch, 0, &[&(0, PROBE_KEY.to_vec())]);
        let replies = self.link.exchange(&batch)?;
        Ok(replies.iter().find_map(|reply| {
            let Value::Error(text) = reply else {
                return None;
            };
            let text = String::from_utf8_lossy(text);
            // The refusal of EXEC is within an EXECABORT.
            (text.contains("NOPERM") || reader::is_unknown(reply)).then(|| text.into_owned())
        }))
    }

    /// Reads the first of the keys, at least one. The results are in the order of their offsets. `None`: the source is
    /// not ready, or its stream of commands does not have this id.
    pub(super) fn fetch(
        &mut self,
        id: &str,
        names: &[Name],
    ) -> Result<Option<Vec<Fetched>>, Failure> {
        let Some(count) = self.count_fitting(names)? else {
            return Ok(None);
        };
        // A transaction of a cluster has one slot.
        let mut groups: BTreeMap<(u8, Option<u16>), Vec<&Name>> = BTreeMap::new();
        for name in &names[..count] {
            let slot = self.is_cluster.then(|| slot::of_key(&name.1));
            groups.entry((name.0, slot)).or_default().push(name);
        }
        let mut batch = self.new_batch();
        for ((db, _), names) in &groups {
            self.add_transaction(&mut batch, *db, names);
        }
        let Some(replies) = self.send(&batch)? else {
            return Ok(None);
        };
        let mut results = Vec::new();
        for reply in replies {
            if let Value::Array(replies) = self.link.checked(COMMANDS, reply)? {
                results.push(replies);
            }
        }
        if results.len() != groups.len() {
            return Err(self.link.unexpected(COMMANDS));
        }
        let pairs = groups.values().zip(results);
        pairs
            .map(|(names, replies)| self.parse(id, names, replies))
            .collect()
    }

    /// How many of the first keys have at most [`BATCH_BYTES`] together; at least one.
    fn count_fitting(&mut self, names: &[Name]) -> Result<Option<usize>, Failure> {
        let mut batch = self.new_batch();
        for (db, key) in names {
            batch.push(*db, &[b"MEMORY", b"USAGE", key]);
        }
        let mut total = 0;
        let fits = |size: &&Value| {
            if let Value::Int(bytes) = size {
                total = bytes.unsigned_abs().saturating_add(total);
            }
            total <= BATCH_BYTES as u64
        };
        let sizes = self.send(&batch)?;
        Ok(sizes.map(|sizes| sizes.iter().take_while(fits).count().max(1)))
    }

    /// A batch that also a replica in a cluster executes.
    fn new_batch(&self) -> Batch {
        let mut batch = Batch::default();
        if self.is_cluster {
            batch.push(0, &[b"READONLY"]);
        }
        batch
    }

    /// The replies to a batch of [`Fetcher::new_batch`], without that to `READONLY`: a master does not need it.
    fn send(&mut self, batch: &Batch) -> Result<Option<Vec<Value>>, Failure> {
        let replies = self.link.try_all(batch)?;
        Ok(replies.map(|mut replies| replies.split_off(self.is_cluster.into())))
    }

    fn add_transaction(&self, batch: &mut Batch, db: u8, names: &[&Name]) {
        let time = if self.has_relative_times {
            "PTTL"
        } else {
            "PEXPIRETIME"
        };
        batch.push(db, &[b"MULTI"]);
        for (_, key) in names {
            batch.push(db, &[b"DUMP", key]);
            batch.push(db, &[time.as_bytes(), key]);
        }
        batch.push(db, &[b"INFO", b"replication"]);
        batch.push(db, &[b"EXEC"]);
    }

    /// Parses the replies of a transaction; `None` if they have no offset in the stream with this id.
    fn parse(
        &self,
        id: &str,
        names: &[&Name],
        mut replies: Vec<Value>,
    ) -> Result<Option<Fetched>, Failure> {
        if replies.len() != 2 * names.len() + 1 {
            return Err(self.link.unexpected(COMMANDS));
        }
        let info = replies.pop();
        let report = Report::parse(info.as_ref().and_then(Value::text).unwrap_or_default());
        let mut replies = replies.into_iter();
        let mut next = || {
            self.link
                .checked(COMMANDS, replies.next().unwrap_or(Value::Nil))
        };
        let mut keys = Vec::new();
        for &name in names {
            let value = reader::dumped(next()?);
            let time = match next()? {
                Value::Int(left_ms @ 0..) if self.has_relative_times => {
                    Value::Int(unix_ms().saturating_add(left_ms))
                }
                time => time,
            };
            keys.push((name.clone(), reader::stored(value, &time)));
        }
        Ok(report.offset_of(id).map(|offset| Fetched { offset, keys }))
    }
}
