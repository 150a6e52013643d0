//! Copies keys from the source again if the effect of a command on them is unknown: the target may or may not have
//! executed it, or it [may mean something else](super::modules) there.
//!
//! ```text
//!   unknown effect ──▶ its keys are stale ─▶ MULTI, DUMP …, INFO, EXEC on the source: their values at offset X
//!                          ▲      │                                                        │
//!   a command on a stale key is dropped, and all its keys are stale       the stream reaches X: they are written
//! ```
//!
//! Invariant: at each offset, every key that is not stale has the value that it had on the source. So no command is
//! executed on a copy that is ahead of the stream.
//!
//! While documents keep changing, some keys are always stale. The oldest are copied first, and determine the lag.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::fetch::Fetched;
use super::foreign;
use crate::command::resolve;
use crate::compact::CollectMap;
use crate::tools::transfer::reader::{BATCH_KEYS, Name, Stored};
use crate::wire::number::parse_u64;
use crate::wire::request::Args;

/// Why a key is stale. Of several reasons, the last one in this list counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// A command of a module was dropped. The target has an earlier value of the key.
    Module,
    /// A command such as `RENAME` was dropped. Until all its keys are copied, none of them may have the value.
    Transfer,
    MissingReply,
}

struct Stale {
    /// An offset up to which the key has all its writes.
    since: u64,
    reason: Reason,
}

/// The value that a stale key gets; `stored` is `None` if it is deleted.
pub(super) struct Repaired {
    pub(super) name: Name,
    pub(super) stored: Option<Stored>,
    pub(super) reason: Reason,
}

/// The stale keys.
#[derive(Default)]
pub(super) struct Repair {
    stale: BTreeMap<Name, Stale>,
    /// The same keys by [`Stale::since`].
    by_age: BTreeSet<(u64, Name)>,
    /// In the order of their offsets.
    fetched: VecDeque<Fetched>,
    /// The offset up to which each command is executed or dropped.
    handled: u64,
}

/// The keys that a command reads or writes; none if the command is unknown.
pub(super) fn keys_of(db: u8, args: Args<'_>) -> Vec<Name> {
    let Some(spec) = resolve::command(args) else {
        let keys = foreign::keys(args).into_iter().flat_map(Args::iter);
        return keys.map(|key| (db, key.to_vec())).collect();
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
    /// Notes that each command before `offset` is executed or dropped.
    pub(super) fn advance(&mut self, offset: u64) {
        self.handled = offset;
    }

    /// The offset up to which every key has all its writes.
    pub(super) fn applied(&self) -> u64 {
        self.by_age
            .first()
            .map_or(self.handled, |(since, _)| *since)
    }

    /// Whether the stale keys lack nothing but their own latest writes.
    pub(super) fn is_settled(&self) -> bool {
        self.stale.values().all(|it| it.reason == Reason::Module)
    }

    /// Marks keys as stale.
    pub(super) fn add(&mut self, names: Vec<Name>, reason: Reason) {
        let since = self.handled;
        for name in names {
            let stale = self.stale.entry(name).or_insert_with_key(|name| {
                self.by_age.insert((since, name.clone()));
                Stale { since, reason }
            });
            stale.reason = stale.reason.max(reason);
        }
    }

    /// If a command depends on a stale key: the reason that all its keys get.
    pub(super) fn inherited(&self, db: u8, args: Args<'_>) -> Option<Reason> {
        if self.stale.is_empty() {
            return None;
        }
        let spec = resolve::command(args)?;
        if spec.is_script() || spec.reads_other_keys(args) {
            return Some(Reason::Transfer);
        }
        let keys = keys_of(db, args);
        let stale = keys.iter().filter_map(|key| self.stale.get(key));
        let reason = stale.map(|it| it.reason).max()?;
        let is_transfer =
            keys.len() > 1 && !matches!(spec.name, "del" | "unlink" | "mset" | "json.mset");
        Some(if is_transfer {
            reason.max(Reason::Transfer)
        } else {
            reason
        })
    }

    /// Follows `SWAPDB`.
    pub(super) fn swap(&mut self, one: u8, other: u8) {
        let swapped = |db| match db {
            _ if db == one => other,
            _ if db == other => one,
            _ => db,
        };
        let stale = std::mem::take(&mut self.stale).into_iter();
        self.stale = stale
            .map(|((db, key), it)| ((swapped(db), key), it))
            .collect_map();
        self.by_age = self
            .stale
            .iter()
            .map(|(name, it)| (it.since, name.clone()))
            .collect();
    }

    /// The keys to read next, the oldest first. There are none while values wait for their offset.
    pub(super) fn wanted(&self) -> Vec<Name> {
        if !self.fetched.is_empty() {
            return Vec::new();
        }
        self.by_age
            .iter()
            .take(BATCH_KEYS)
            .map(|(_, name)| name.clone())
            .collect()
    }

    /// Keeps values until the stream has reached their offsets.
    pub(super) fn on_fetched(&mut self, fetched: Vec<Fetched>) {
        self.fetched.extend(fetched);
    }

    /// Whether values are to be written before the command at `offset`.
    pub(super) fn is_due(&self, offset: u64) -> bool {
        self.fetched
            .front()
            .is_some_and(|first| first.offset <= offset)
    }

    /// The values to write at `offset`. Their keys are no longer stale.
    pub(super) fn take(&mut self, offset: u64) -> Vec<Repaired> {
        let mut due = Vec::new();
        while let Some(fetched) = self.fetched.pop_front_if(|first| first.offset <= offset) {
            if fetched.offset == offset {
                due.extend(fetched.keys);
            }
        }
        let repaired = due.into_iter().filter_map(|(name, stored)| {
            let (key, Stale { since, reason }) = self.stale.remove_entry(&name)?;
            let was_listed = self.by_age.remove(&(since, key));
            assert!(was_listed, "each stale key is listed by its age");
            Some(Repaired {
                name,
                stored,
                reason,
            })
        });
        repaired.collect()
    }
}
