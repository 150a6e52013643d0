//! Stores rows, also through a failover.
//!
//! ```text
//!                 document                 hash
//!   new key       JSON.SET key $ … NX      HSETEX key NX FIELDS …
//!   --replace     JSON.SET key $ …         the same
//!     then, if the key is in the way:      MULTI, DEL key, the write, EXEC
//! ```
//!
//! A write without a reply is sent again. If it then finds a key, the first attempt may have created it: the row counts
//! as stored if the key has its value.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::thread;

use super::request::{KeyType, Request};
use super::rows::Row;
use crate::client::error::{ErrorClass, classify};
use crate::tools::failure::Failure;
use crate::tools::transfer::link::{Batch, Link, Outcome};
use crate::wire::decode::Value;

/// What the node has done with a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fate {
    Stored,
    /// Its key exists, and is unchanged.
    Exists,
    /// The error reply to this row alone.
    Rejected(Vec<u8>),
    /// An error reply that other rows would get too, such as `OOM`.
    Refused(Vec<u8>),
}

impl Fate {
    fn of(reply: Value) -> Fate {
        match reply {
            Value::Nil | Value::Int(0) => Fate::Exists,
            Value::Error(text) if text.starts_with(b"WRONGTYPE") => Fate::Exists,
            Value::Error(text)
                if classify(&text) == ErrorClass::NotApplied
                    || text.starts_with(b"ERR unknown command") =>
            {
                Fate::Refused(text)
            }
            Value::Error(text) => Fate::Rejected(text),
            // The reply to EXEC.
            Value::Array(mut replies) => replies.pop().map_or(Fate::Exists, Fate::of),
            _ => Fate::Stored,
        }
    }
}

/// The result of the commands for one row.
#[derive(Clone)]
struct Attempts {
    fate: Fate,
    /// Whether an earlier attempt may have been executed.
    is_repeated: bool,
}

/// The command that creates the key of a row.
pub(super) fn with_command<T>(
    request: &Request,
    row: &Row,
    use_it: impl FnOnce(&[&[u8]]) -> T,
) -> T {
    let key = row.key().as_bytes();
    match request.key_type {
        KeyType::Document => {
            let document = row.value().next().unwrap_or_default();
            let words: [&[u8]; 5] = [b"JSON.SET", key, b"$", document, b"NX"];
            use_it(&words[..words.len() - usize::from(request.replaces)])
        }
        KeyType::Hash => {
            let count = (row.value().len() / 2).to_string();
            let start: [&[u8]; 5] = [b"HSETEX", key, b"NX", b"FIELDS", count.as_bytes()];
            let mut words = Vec::with_capacity(start.len() + row.value().len());
            words.extend(start);
            words.extend(row.value());
            use_it(&words)
        }
    }
}

/// Stores rows, and returns the fate of each. A dry run only looks for their keys. The links work in parallel, and all
/// rows with one key use the same link, so they keep their order.
///
/// # Errors
/// The cluster stays unavailable. Any of the rows may be stored.
pub(super) fn store(
    links: &mut [Link<'_>],
    request: &Request,
    rows: &[&Row],
) -> Result<Vec<Fate>, Failure> {
    let count = links.len();
    let choose = |row: &&Row| crc32c::crc32c(row.key().as_bytes()) as usize % count;
    let choices: Vec<usize> = rows.iter().map(choose).collect();
    let mut shares: Vec<Vec<&Row>> = vec![Vec::new(); count];
    for (row, choice) in rows.iter().zip(&choices) {
        shares[*choice].push(*row);
    }
    let mut fates = Vec::new();
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (link, rows) in links.iter_mut().zip(&shares) {
            let mut writer = Writer { link, request };
            threads.push(scope.spawn(move || match request.is_dry_run {
                true => writer.look_up(rows),
                false => writer.store(rows),
            }));
        }
        for thread in threads {
            let share = thread.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            fates.push(share.into_iter());
        }
        Ok::<(), Failure>(())
    })?;
    let next = |choice: usize| fates[choice].next().expect("each row has a fate");
    Ok(choices.into_iter().map(next).collect())
}

/// Writes rows on one link.
struct Writer<'w, 'o> {
    link: &'w mut Link<'o>,
    request: &'w Request,
}

impl Writer<'_, '_> {
    /// Stores rows, and returns the fate of each. With `--replace`, the last row with a key wins.
    fn store(&mut self, rows: &[&Row]) -> Result<Vec<Fate>, Failure> {
        let mut batch = Batch::default();
        rows.iter().for_each(|row| self.push_write(row, &mut batch));
        let attempts = self.send(&batch, 1)?;
        let is_open = |at: &usize| {
            attempts[*at].fate == Fate::Exists
                && (self.request.replaces || attempts[*at].is_repeated)
        };
        let open: Vec<usize> = (0..rows.len()).filter(is_open).collect();
        let mut fates: Vec<Fate> = attempts.into_iter().map(|it| it.fate).collect();
        if !open.is_empty() {
            let rows: Vec<&Row> = open.iter().map(|at| rows[*at]).collect();
            let later = match self.request.replaces {
                true => self.replace(&rows)?,
                false => self.compare(&rows)?,
            };
            for (at, fate) in open.into_iter().zip(later) {
                fates[at] = fate;
            }
        }
        Ok(fates)
    }

    /// Returns whether the key of each row exists, as its fate without `--replace`.
    fn look_up(&mut self, rows: &[&Row]) -> Result<Vec<Fate>, Failure> {
        let fate = |reply| match reply {
            Value::Int(0) => Fate::Stored,
            Value::Error(text) => Fate::Refused(text),
            _ => Fate::Exists,
        };
        Ok(self.read("EXISTS", rows)?.into_iter().map(fate).collect())
    }

    fn push_write(&self, row: &Row, batch: &mut Batch) {
        with_command(self.request, row, |words| {
            batch.push(self.request.db, words);
        });
    }

    fn read(&mut self, command: &str, rows: &[&Row]) -> Result<Vec<Value>, Failure> {
        let mut batch = Batch::default();
        for row in rows {
            batch.push(self.request.db, &[command.as_bytes(), row.key().as_bytes()]);
        }
        self.link.exchange(&batch)
    }

    /// Replaces each key in a transaction of its own, which stays within one shard.
    fn replace(&mut self, rows: &[&Row]) -> Result<Vec<Fate>, Failure> {
        let db = self.request.db;
        // Without the permission for a transaction, the commands in it would run one by one.
        let mut probe = Batch::default();
        probe.push(db, &[b"MULTI"]);
        probe.push(db, &[b"EXEC"]);
        if let [
            Attempts {
                fate: fate @ Fate::Refused(_),
                ..
            },
        ] = &self.send(&probe, 2)?[..]
        {
            return Ok(vec![fate.clone(); rows.len()]);
        }
        let mut batch = Batch::default();
        let mut fates = Vec::new();
        for row in rows {
            // A write that fails in the transaction would leave the key deleted.
            let error = match self.request.key_type {
                KeyType::Document => document(row).err(),
                KeyType::Hash => None,
            };
            if error.is_none() {
                batch.push(db, &[b"MULTI"]);
                batch.push(db, &[b"DEL", row.key().as_bytes()]);
                self.push_write(row, &mut batch);
                batch.push(db, &[b"EXEC"]);
            }
            fates.push(error.map(|it| Fate::Rejected(it.to_string().into_bytes())));
        }
        let mut sent = self.send(&batch, 4)?.into_iter().map(|it| it.fate);
        let fates = fates
            .into_iter()
            .filter_map(|it| it.or_else(|| sent.next()));
        Ok(fates.collect())
    }

    /// Counts a row as stored if its key has its value.
    fn compare(&mut self, rows: &[&Row]) -> Result<Vec<Fate>, Failure> {
        let command = match self.request.key_type {
            KeyType::Document => "JSON.GET",
            KeyType::Hash => "HGETALL",
        };
        let fate = |(reply, row): (Value, &&Row)| match reply {
            Value::Error(text) if !text.starts_with(b"WRONGTYPE") => {
                let reason = b"the key exists, possibly from this row, and cannot be compared: ";
                Fate::Rejected([&reason[..], &text].concat())
            }
            reply if has_value(&reply, row) => Fate::Stored,
            _ => Fate::Exists,
        };
        let replies = self.read(command, rows)?;
        Ok(replies.into_iter().zip(rows).map(fate).collect())
    }

    /// Sends a batch, in which each row has `width` commands, until each row has all its replies from one attempt.
    fn send(&mut self, batch: &Batch, width: usize) -> Result<Vec<Attempts>, Failure> {
        let count = batch.positions().len() / width;
        let unsent = Attempts {
            fate: Fate::Stored,
            is_repeated: false,
        };
        let mut all = vec![unsent; count];
        let mut missing: Vec<usize> = (0..count).collect();
        while !missing.is_empty() {
            let positions = missing.iter().flat_map(|at| at * width..(at + 1) * width);
            let outcomes = self.link.attempt(batch, &positions.collect::<Vec<_>>())?;
            let rows = std::mem::take(&mut missing);
            for (at, outcomes) in rows.into_iter().zip(outcomes.chunks(width)) {
                // A row that is repeated must not overwrite a later one with its key, so those are repeated too.
                let follows_gap = self.request.replaces && !missing.is_empty();
                match reply(outcomes) {
                    Some(reply) if !follows_gap => all[at].fate = Fate::of(reply.clone()),
                    _ => {
                        all[at].is_repeated |= outcomes.contains(&Outcome::Unknown);
                        missing.push(at);
                    }
                }
            }
            self.link.wait_to_retry()?;
        }
        Ok(all)
    }
}

/// The first error among the replies to the commands of a row, or else the last reply; `None` if one is missing.
fn reply(outcomes: &[Outcome]) -> Option<&Value> {
    let mut result = None;
    for outcome in outcomes {
        let Outcome::Reply(reply) = outcome else {
            return None;
        };
        if !matches!(result, Some(&Value::Error(_))) {
            result = Some(reply);
        }
    }
    result
}

fn document(row: &Row) -> serde_json::Result<serde_json::Value> {
    serde_json::from_slice(row.value().next().unwrap_or_default())
}

/// Whether the reply to `JSON.GET` or `HGETALL` is the value of a row.
fn has_value(reply: &Value, row: &Row) -> bool {
    match reply {
        Value::Bulk(text) => {
            let stored = serde_json::from_slice::<serde_json::Value>(text);
            matches!((stored, document(row)), (Ok(stored), Ok(own)) if stored == own)
        }
        Value::Array(words) => {
            let stored = words
                .iter()
                .map(|it| it.text().unwrap_or_default().as_bytes());
            pairs(stored) == pairs(row.value())
        }
        _ => false,
    }
}

fn pairs<'w>(mut words: impl Iterator<Item = &'w [u8]>) -> BTreeMap<&'w [u8], &'w [u8]> {
    let mut pairs = BTreeMap::new();
    while let (Some(name), Some(value)) = (words.next(), words.next()) {
        pairs.insert(name, value);
    }
    pairs
}
