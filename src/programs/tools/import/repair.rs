//! Copies keys from the source again if the target may or may not have executed a command on them.
//!
//! ```text
//!   unknown outcome ─▶ its keys are stale ─▶ MULTI, DUMP …, INFO, EXEC on the source: their values at offset X
//!                          ▲      │                                                        │
//!   a command on a stale key is dropped, and all its keys are stale       the stream reaches X: they are written
//! ```
//!
//! Invariant: at each offset, every key that is not stale has the value that it had on the source.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::replication::Report;
use crate::command::resolve;
use crate::slot;
use crate::tools::failure::Failure;
use crate::tools::transfer::link::{Batch, Link};
use crate::tools::transfer::reader::{self, BATCH_KEYS, Name, Stored};
use crate::tools::transfer::slots::Slots;
use crate::wire::decode::Value;
use crate::wire::number::parse_u64;
use crate::wire::request::Args;

/// The values of keys at an offset of the source.
struct Fetched {
    offset: u64,
    keys: Vec<(Name, Option<Stored>)>,
}

/// The stale keys.
#[derive(Default)]
pub(super) struct Repair {
    stale: BTreeSet<Name>,
    /// In the order of their offsets.
    fetched: VecDeque<Fetched>,
}

/// The keys that a command reads or writes; none if the command is unknown.
pub(super) fn keys_of(db: u8, args: Args<'_>) -> Vec<Name> {
    let Some(spec) = resolve::command(args) else {
        return Vec::new();
    };
    let positions = spec.keys.positions(args);
    let mut keys: Vec<Name> = positions.map(|at| (db, args.at(at).to_vec())).collect();
    let other_db = match spec.name {
        "move" => args.get(2),
        "copy" => args
            .iter()
            .skip(3)
            .skip_while(|it| !it.eq_ignore_ascii_case(b"DB"))
            .nth(1),
        _ => None,
    };
    let other_db = other_db
        .and_then(parse_u64)
        .and_then(|db| u8::try_from(db).ok());
    if let (Some(other_db), Some((_, key))) = (other_db, keys.last()) {
        keys.push((other_db, key.clone()));
    }
    keys
}

impl Repair {
    /// Whether no key is stale.
    pub(super) fn is_done(&self) -> bool {
        self.stale.is_empty()
    }

    /// Marks the keys of a command as stale.
    pub(super) fn add(&mut self, db: u8, args: Args<'_>) {
        self.stale.extend(keys_of(db, args));
    }

    /// Whether a command depends on a stale key.
    pub(super) fn concerns(&self, db: u8, args: Args<'_>) -> bool {
        let reads_others =
            || resolve::command(args).is_some_and(|it| it.is_script() || it.reads_other_keys(args));
        !self.is_done()
            && (reads_others() || keys_of(db, args).iter().any(|key| self.stale.contains(key)))
    }

    /// Follows `SWAPDB`.
    pub(super) fn swap(&mut self, one: u8, other: u8) {
        let swapped = |db| match db {
            _ if db == one => other,
            _ if db == other => one,
            _ => db,
        };
        let stale = std::mem::take(&mut self.stale).into_iter();
        self.stale = stale.map(|(db, key)| (swapped(db), key)).collect();
    }

    /// Whether stale keys wait for [`Repair::fetch`].
    pub(super) fn can_fetch(&self) -> bool {
        !self.is_done() && self.fetched.is_empty()
    }

    /// Reads stale keys from the source, if its stream of commands still has this id.
    pub(super) fn fetch(
        &mut self,
        source: &mut Link<'_>,
        slots: &Slots,
        id: &str,
    ) -> Result<(), Failure> {
        // A transaction of a cluster has one slot.
        let mut groups: BTreeMap<(u8, u16), Vec<&Name>> = BTreeMap::new();
        for name in self.stale.iter().take(BATCH_KEYS) {
            let slot = if *slots == Slots::All {
                0
            } else {
                slot::of_key(&name.1)
            };
            groups.entry((name.0, slot)).or_default().push(name);
        }
        for ((db, _), names) in groups {
            let mut batch = Batch::default();
            batch.push(db, &[b"MULTI"]);
            for (_, key) in &names {
                batch.push(db, &[b"DUMP", key]);
                batch.push(db, &[b"PEXPIRETIME", key]);
            }
            batch.push(db, &[b"INFO", b"replication"]);
            batch.push(db, &[b"EXEC"]);
            let mut last = Value::Nil;
            for reply in source.try_all(&batch)?.unwrap_or_default() {
                last = source.checked("reading keys again (MULTI, DUMP, PEXPIRETIME)", reply)?;
            }
            let Value::Array(mut replies) = last else {
                return Ok(());
            };
            let report = Report::parse(
                replies
                    .pop()
                    .as_ref()
                    .and_then(Value::text)
                    .unwrap_or_default(),
            );
            let Some(offset) = report.offset_of(id) else {
                return Ok(());
            };
            let (mut replies, mut keys) = (replies.into_iter(), Vec::new());
            for name in names {
                let mut next = || source.checked("DUMP", replies.next().unwrap_or(Value::Nil));
                keys.push((
                    name.clone(),
                    reader::stored(reader::dumped(next()?), &next()?),
                ));
            }
            self.fetched.push_back(Fetched { offset, keys });
        }
        Ok(())
    }

    /// Whether values are to be written before the command at `offset`.
    pub(super) fn is_due(&self, offset: u64) -> bool {
        self.fetched
            .front()
            .is_some_and(|first| first.offset <= offset)
    }

    /// The values to write at `offset`. Their keys are no longer stale.
    pub(super) fn take(&mut self, offset: u64) -> Vec<(Name, Option<Stored>)> {
        let mut due = Vec::new();
        while let Some(fetched) = self.fetched.pop_front_if(|first| first.offset <= offset) {
            if fetched.offset == offset {
                due.extend(fetched.keys);
            }
        }
        due.retain(|(name, _)| self.stale.remove(name));
        due
    }
}
