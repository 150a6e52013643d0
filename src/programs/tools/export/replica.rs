//! The target of an export. Once it has a state of the source, one transaction takes it to the next one.
//!
//! If that is impossible, it gets each key at once, until its keys show one moment again. A standby first collects
//! more than a transaction can take, so that the loss of the source cannot leave it between two states.

use std::collections::BTreeMap;

use super::equality::is_same;
use super::keeper::Keeper;
use super::moment::Values;
use super::witnesses::Witnesses;
use crate::tools::failure::Failure;
use crate::tools::output::print_warning;
use crate::tools::transfer::link::Link;
use crate::tools::transfer::reader::{self, Name, Stored};
use crate::tools::transfer::writer::{Memory, Writer};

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

impl Held {
    /// Whether the keys are smaller than those that they replace or delete in the target.
    fn frees_memory(&self, target: &mut Link<'_>) -> Result<bool, Failure> {
        let bytes = |(name, stored): (&Name, &Option<Stored>)| {
            stored
                .as_ref()
                .map_or(0, |it| KEY_BYTES + name.1.len() + it.value.bytes())
        };
        let names: Vec<Name> = self.keys.keys().cloned().collect();
        let mut freed = 0;
        reader::read(target, &names, &mut |names, found| {
            freed += names.iter().zip(&found).map(bytes).sum::<usize>();
            Ok(())
        })?;
        Ok(freed > self.keys.iter().map(bytes).sum::<usize>())
    }
}

/// Writes the keys of the source to the target.
pub(super) struct Replica<'t> {
    pub(super) writer: Writer<'t>,
    pub(super) witnesses: Witnesses,
    /// `None` unless the target is a standby.
    pub(super) keeper: Option<&'t dyn Keeper>,
    /// `None`: the target has keys of different moments.
    held: Option<Held>,
    /// Rounds that have failed one after the other, and whether a transaction was among the causes.
    failures: u32,
    has_refused: bool,
    has_warned: bool,
}

impl<'t> Replica<'t> {
    pub(super) fn new(writer: Writer<'t>, keeper: Option<&'t dyn Keeper>) -> Self {
        Replica {
            writer,
            witnesses: Witnesses::default(),
            keeper,
            held: keeper.is_some_and(Keeper::is_whole).then(Held::default),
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

    /// Whether it has a state of the source.
    pub(super) fn is_whole(&self) -> bool {
        self.held.is_some()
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

    /// As [`Replica::put`], for a copy of all keys. Of those, a standby usually has most, which then take no memory.
    pub(super) fn put_differing(
        &mut self,
        keys: &[Name],
        values: Vec<Option<Stored>>,
    ) -> Result<(), Failure> {
        let mut values = keys.iter().cloned().zip(values);
        let (Some(held), Some(_)) = (&self.held, self.keeper) else {
            return self.put(values);
        };
        let mut differing = Vec::new();
        reader::read(&mut self.writer.link, keys, &mut |_, found| {
            for (found, (name, stored)) in found.into_iter().zip(&mut values) {
                match is_same(found.as_ref(), stored.as_ref()) && !held.keys.contains_key(&name) {
                    true => self.witnesses.on_write(&name, stored.as_ref()),
                    false => differing.push((name, stored)),
                }
            }
            Ok(())
        })?;
        self.put(differing)
    }

    /// Whether deletions precede the other writes. A standby that is left half-way should have a renamed key twice
    /// rather than not at all, unless it needs the memory.
    pub(super) fn deletes_first(&self) -> bool {
        self.keeper.is_none_or(Keeper::is_full)
    }

    /// Gives distinct keys these values, now or at the end of the round.
    pub(super) fn put(
        &mut self,
        values: impl IntoIterator<Item = (Name, Option<Stored>)>,
    ) -> Result<(), Failure> {
        let Some(held) = &mut self.held else {
            let values: Values = values.into_iter().collect();
            self.before_writing(&mut values.iter().map(|(name, _)| name))?;
            return self.write(values);
        };
        for (name, stored) in values {
            let of_name = KEY_BYTES + name.1.len();
            let bytes = |stored: &Option<Stored>| {
                of_name + stored.as_ref().map_or(0, |it| it.value.bytes())
            };
            held.bytes += bytes(&stored);
            held.bytes -= held.keys.insert(name, stored).as_ref().map_or(0, bytes);
        }
        let bytes_max = self.keeper.map_or(BYTES_MAX, Keeper::buffer_bytes);
        match held.bytes > bytes_max {
            true => self.give_up(&format!(
                "the keys to copy take more than {} MiB",
                bytes_max >> 20
            )),
            false => Ok(()),
        }
    }

    /// Ends a round whose values form a state of the source. Returns whether the target has them all.
    pub(super) fn commit(&mut self) -> Result<bool, Failure> {
        if let Some(held) = &self.held {
            if held.bytes > BYTES_MAX {
                return self.commit_in_pieces();
            }
            self.before_writing(&mut held.keys.keys())?;
            let mut result = self.writer.mirror_together(&held.keys, Memory::Limited)?;
            if self.keeper.is_some()
                && result.as_ref().is_err_and(|it| is_out_of_memory(it))
                && held.frees_memory(&mut self.writer.link)?
            {
                result = self.writer.mirror_together(&held.keys, Memory::Unlimited)?;
            }
            if let Err(reason) = result {
                // Perhaps they are deleted, and perhaps they do not exist yet.
                held.keys
                    .keys()
                    .for_each(|name| self.witnesses.on_write(name, None));
                self.has_refused = true;
                return match self.keeper {
                    // Single writes would fail too, and leave it between two states.
                    Some(_) if is_out_of_memory(&reason) => Err(Failure::error(reason)),
                    Some(_) if self.failures >= FAILURES_MAX => self.commit_in_pieces(),
                    _ => self.fail(&reason),
                };
            }
            held.keys
                .iter()
                .for_each(|(name, stored)| self.witnesses.on_write(name, stored.as_ref()));
            self.has_refused = false;
            self.check_rejections()?;
        }
        if !self.has_refused {
            self.failures = 0;
        }
        self.held = Some(Held::default());
        Ok(true)
    }

    /// Takes a standby to the next state of the source without a transaction.
    fn commit_in_pieces(&mut self) -> Result<bool, Failure> {
        self.write_held()?;
        self.has_refused = false;
        self.commit()
    }

    /// Fails if a standby lacks a key, which only another copy of all keys can repair.
    fn check_rejections(&self) -> Result<(), Failure> {
        match self.keeper {
            Some(keeper) if !self.writer.tally.has_all_keys() => {
                keeper.on_rejected();
                keeper.before_mixing()?;
                Err(Failure::error(
                    "the standby rejects keys, for example for lack of memory or disk space",
                ))
            }
            _ => Ok(()),
        }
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
        self.write_held()
    }

    fn write_held(&mut self) -> Result<(), Failure> {
        let held = self.held.take().unwrap_or_default().keys;
        self.before_writing(&mut held.keys())?;
        let deletes_first = self.deletes_first();
        let (first, last) =
            (held.into_iter()).partition(|(_, stored)| stored.is_none() == deletes_first);
        self.write(first)?;
        self.write(last)
    }

    /// Lets a standby [prepare](Keeper::before_writing) for these keys, if there are any.
    fn before_writing(
        &self,
        names: &mut dyn ExactSizeIterator<Item = &Name>,
    ) -> Result<(), Failure> {
        match self.keeper {
            Some(keeper) if names.len() > 0 => keeper.before_writing(names),
            _ => Ok(()),
        }
    }

    /// Gives distinct keys these values without a transaction.
    fn write(&mut self, values: Values) -> Result<(), Failure> {
        self.keeper.map_or(Ok(()), Keeper::before_mixing)?;
        for (name, stored) in values {
            self.witnesses.on_write(&name, stored.as_ref());
            self.writer.mirror(&name, stored.as_ref())?;
        }
        self.writer.flush()?;
        self.check_rejections()
    }
}

/// Whether a message has the error of a full server, which `EXECABORT` may quote.
fn is_out_of_memory(message: &str) -> bool {
    message.split(' ').any(|word| word == "OOM")
}
