//! The target of an export. Once it has a state of the source, one transaction takes it to the next one.
//!
//! If that is impossible, it gets each key at once, until its keys show one moment again.

use std::collections::BTreeMap;

use super::witnesses::Witnesses;
use crate::tools::failure::Failure;
use crate::tools::output::print_warning;
use crate::tools::transfer::reader::{Name, Stored};
use crate::tools::transfer::writer::Writer;

/// The size of the largest transaction, and what a key counts besides its name and value.
const BYTES_MAX: usize = 32 << 20;
const KEY_BYTES: usize = 128;
/// Rounds that may fail one after the other, as during an election, before the keys are written anyway.
const FAILURES_MAX: u32 = 4;

/// The keys of the next transaction.
#[derive(Default)]
struct Held {
    keys: BTreeMap<Name, Option<Stored>>,
    bytes: usize,
    is_all: bool,
}

/// Writes the keys of the source to the target.
pub(super) struct Replica<'t> {
    pub(super) writer: Writer<'t>,
    pub(super) witnesses: Witnesses,
    /// `None`: the target has keys of different moments.
    held: Option<Held>,
    /// Rounds that have failed one after the other, and whether a transaction was among the causes.
    failures: u32,
    has_refused: bool,
    has_warned: bool,
}

impl<'t> Replica<'t> {
    pub(super) fn new(writer: Writer<'t>) -> Self {
        Replica {
            writer,
            witnesses: Witnesses::default(),
            held: None,
            failures: 0,
            has_refused: false,
            has_warned: false,
        }
    }

    /// Whether it has a state of the source, and no key waits.
    pub(super) fn is_settled(&self) -> bool {
        self.held
            .as_ref()
            .is_some_and(|it| it.keys.is_empty() && !it.is_all)
    }

    /// Whether keys wait for the end of a round.
    pub(super) fn is_holding(&self) -> bool {
        self.held.is_some() && !self.is_settled()
    }

    /// Before a copy of all keys. It becomes one transaction too, if the target `is_intact`.
    pub(super) fn reset(&mut self, is_intact: bool) {
        let all = Held {
            is_all: true,
            ..Held::default()
        };
        self.held = (is_intact && self.held.is_some()).then_some(all);
        (self.witnesses, self.writer.tally.written) = (Witnesses::default(), 0);
    }

    /// Whether the keys that wait are those of a copy of all keys.
    pub(super) fn holds_all(&self) -> bool {
        self.held.as_ref().is_some_and(|it| it.is_all)
    }

    /// Gives distinct keys these values, now or at the end of the round.
    pub(super) fn put(
        &mut self,
        values: impl IntoIterator<Item = (Name, Option<Stored>)>,
    ) -> Result<(), Failure> {
        let Some(held) = &mut self.held else {
            for (name, stored) in values {
                self.witnesses.on_write(&name, stored.as_ref());
                self.writer.mirror(&name, stored.as_ref())?;
            }
            return self.writer.flush();
        };
        for (name, stored) in values {
            let of_name = KEY_BYTES + name.1.len();
            let bytes = |stored: &Option<Stored>| {
                of_name + stored.as_ref().map_or(0, |it| it.value.bytes())
            };
            held.bytes += bytes(&stored);
            held.bytes -= held.keys.insert(name, stored).as_ref().map_or(0, bytes);
        }
        match held.bytes > BYTES_MAX {
            true => self.give_up("the keys to copy take more than 32 MiB"),
            false => Ok(()),
        }
    }

    /// Ends a round whose values form a state of the source. Returns whether the target has them all.
    pub(super) fn commit(&mut self) -> Result<bool, Failure> {
        if let Some(held) = &self.held {
            if let Err(reason) = self.writer.mirror_together(&held.keys)? {
                // Perhaps they are deleted, and perhaps they do not exist yet.
                held.keys
                    .keys()
                    .for_each(|name| self.witnesses.on_write(name, None));
                self.has_refused = true;
                return self.fail(&reason);
            }
            held.keys
                .iter()
                .for_each(|(name, stored)| self.witnesses.on_write(name, stored.as_ref()));
            self.has_refused = false;
        }
        if !self.has_refused {
            self.failures = 0;
        }
        self.held = Some(Held::default());
        Ok(true)
    }

    /// Ends a round that cannot become a transaction. Returns whether the target has them all.
    pub(super) fn fail(&mut self, reason: &str) -> Result<bool, Failure> {
        self.failures = self.failures.saturating_add(1);
        if self.failures > FAILURES_MAX {
            self.give_up(reason)?;
        }
        Ok(self.failures > FAILURES_MAX)
    }

    fn give_up(&mut self, reason: &str) -> Result<(), Failure> {
        if !std::mem::replace(&mut self.has_warned, true) {
            let text = format!(
                "while the source has writes, the target may show a part of a transaction: {reason}"
            );
            self.writer.bar.suspend(|| print_warning(&text));
        }
        let held = self.held.take().unwrap_or_default();
        self.put(held.keys)
    }
}
