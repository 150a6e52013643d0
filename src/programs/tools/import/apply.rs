//! Executes the commands of a source on the target, in order and each exactly once.
//!
//! The commands are pipelined, but not in transactions: those over several shards are slow, and one unknown
//! command would void a whole one. If the target was not ready for the last commands of a batch, they are sent again.
//! If an outcome is unknown, or a later command has overtaken one, their keys are [repaired](super::repair).
//! So are those of a command that [may have another effect](super::modules) in the target.

use std::collections::{BTreeMap, BTreeSet};

use super::expiries::Expiries;
use super::extra_keys::ExtraKeys;
use super::fetch::PERMISSIONS;
use super::foreign;
use super::marker::Marker;
use super::masters::SLOTS_MOVE;
use super::modules::Modules;
use super::repair::{Reason, Repair, Repaired, keys_of};
use super::rewrite::{definition, deletes_documents, is_script_with_expiry, rewrite};
use crate::client::error::{ErrorClass, classify};
use crate::command::modules::ModuleType;
use crate::command::resolve;
use crate::config::DATABASES;
use crate::tools::Tool;
use crate::tools::failure::Failure;
use crate::tools::output::{print, print_error, print_error_line, print_warning};
use crate::tools::transfer::link::{Batch, Outcome};
use crate::tools::transfer::losses::Losses;
use crate::tools::transfer::reader::Name;
use crate::tools::transfer::slots::Slots;
use crate::tools::transfer::writer::Writer;
use crate::tools::transfer::{conflicts, indexes};
use crate::wire::decode::Value;
use crate::wire::number::parse_u64;
use crate::wire::quote::double_quoted;
use crate::wire::rdb::value::Value as Content;
use crate::wire::rdb::{Event, Key};
use crate::wire::request::{Args, OwnedArgs};

const WHOLE_SCRIPT: &str = "the source has sent a script with an expiry instead of its effects, which would let keys \
    expire early: run CONFIG SET lua-replicate-commands yes there";
/// The header alone would create a filter that has lost its items.
const MISSING_CHUNKS: &str =
    "Redis replicates only the first chunk of a cuckoo filter: import again once it is loaded";
/// Redis reports a filter that cannot expand with the same reply, so the source may lack these items too.
const MISSING_ITEMS: &[u8] =
    b"the target's filter had no room for some items: compare it with --verify";

/// The error in the reply to a command of the source. Filters report one for each item.
fn error_of<'a>(name: &[u8], reply: &'a Value) -> Option<&'a [u8]> {
    let is_in = |group: &[u8]| {
        name.get(..3)
            .is_some_and(|it| it.eq_ignore_ascii_case(group))
    };
    match reply {
        // Redis replicates an addition that it has refused for this reason.
        Value::Error(text) if is_in(b"bf.") && text.ends_with(b"non scaling filter is full") => {
            None
        }
        Value::Error(text) => Some(text),
        Value::Array(items) if is_in(b"bf.") => items.iter().find_map(|it| error_of(name, it)),
        Value::Array(items) if is_in(b"cf.") && items.contains(&Value::Int(-1)) => {
            Some(MISSING_ITEMS)
        }
        _ => None,
    }
}

/// Whether the arguments of a command name all keys that it changes.
fn has_known_keys(args: Args<'_>) -> bool {
    resolve::command(args).is_some_and(|spec| !spec.is_script()) || foreign::keys(args).is_some()
}

/// Why an import has ended early.
pub(super) enum Stop {
    Failed(Failure),
    /// Only another snapshot can make the target complete: the reason.
    Diverged(String),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Stop::Failed(failure)
    }
}

/// What became of the commands.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) executed: u64,
    /// Number of error replies by the name of the command.
    failed: BTreeMap<String, u64>,
    /// Commands for databases that the target does not have.
    skipped: u64,
    /// Keys that were copied again after missing replies.
    repaired: u64,
    /// Copies of keys that have replaced commands of modules.
    pub(super) copied: u64,
    /// Commands that were executed although they may have another effect than on the source.
    unverified: u64,
    /// Keys whose copies have a type that the target lacks.
    unsupported: BTreeSet<Name>,
}

impl Tally {
    pub(super) fn print(&self) -> Result<(), Failure> {
        let mut text = String::new();
        if self.repaired > 0 {
            text.push_str(&format!(
                "keys copied again after missing replies: {}\n",
                self.repaired
            ));
        }
        for (label, count) in [
            ("keys copied after commands of modules", self.copied),
            (
                "changed keys of unsupported types",
                self.unsupported.len() as u64,
            ),
            ("commands that may have had another effect", self.unverified),
        ] {
            if count > 0 {
                text.push_str(&format!("{label}: {count}\n"));
            }
        }
        for (name, count) in &self.failed {
            text.push_str(&format!("failed {count}: {name}\n"));
        }
        let failed: u64 = self.failed.values().sum();
        text.push_str(&format!(
            "commands executed: {}, failed: {failed}, skipped: {}\n",
            self.executed, self.skipped
        ));
        print(text.as_bytes())
    }
}

/// The target of one source.
pub(super) struct Applier<'o> {
    pub(super) writer: Writer<'o>,
    pub(super) expiries: Expiries,
    pub(super) extra_keys: ExtraKeys,
    pub(super) slots: Slots,
    pub(super) marker: Marker,
    pub(super) losses: Losses,
    pub(super) repair: Repair,
    pub(super) modules: Modules,
    /// Whether the snapshot has keys whose changes can be neither repeated exactly nor copied.
    pub(super) has_unverifiable_keys: bool,
    pub(super) tally: Tally,
    /// Commands that are not sent yet, and their encoding.
    commands: Vec<(u8, OwnedArgs)>,
    batch: Batch,
}

impl<'o> Applier<'o> {
    pub(super) fn new(writer: Writer<'o>, slots: Slots, marker: Marker, losses: Losses) -> Self {
        Applier {
            writer,
            expiries: Expiries::default(),
            extra_keys: ExtraKeys::default(),
            slots,
            marker,
            losses,
            repair: Repair::default(),
            modules: Modules::default(),
            has_unverifiable_keys: false,
            tally: Tally::default(),
            commands: Vec::new(),
            batch: Batch::default(),
        }
    }

    /// Whether no key and no command was left out, and each command is known to have had the right effect.
    pub(super) fn is_complete(&self) -> bool {
        self.writer.tally.is_complete()
            && self.tally.failed.is_empty()
            && self.tally.skipped == 0
            && self.tally.unverified == 0
            && self.tally.unsupported.is_empty()
    }

    /// Prepares a key of the snapshot for the commands that follow it.
    pub(super) fn prepare(&mut self, key: &mut Key) {
        self.extra_keys.remove(key.db, &key.name);
        self.expiries
            .postpone_all(&mut key.value, &mut key.expires_ms);
        if let Content::Module(value) = &key.value {
            self.has_unverifiable_keys |=
                !self.modules.can_copy() && !self.modules.is_same(&value.name);
        }
    }

    /// Fails if the target has lost keys.
    pub(super) fn check_target(&mut self) -> Result<(), Failure> {
        self.losses.check(&mut self.writer.link)?;
        self.marker.check(&mut self.writer.link)
    }

    /// Deletes the keys of the source in the target, and forgets the commands since the last snapshot.
    pub(super) fn clear(&mut self) -> Result<(), Failure> {
        self.writer.flush()?;
        (self.commands, self.batch) = Default::default();
        (self.repair, self.tally, self.writer.tally) = Default::default();
        self.slots.flush(&mut self.writer.link, None)
    }

    /// Adds a command, which is executed by [`Applier::execute`] at the latest.
    pub(super) fn add(&mut self, db: u64, command: OwnedArgs) -> Result<(), Stop> {
        let name = command.args().at(0).to_ascii_lowercase();
        let has_db = !matches!(name.as_slice(), b"flushall" | b"swapdb" | b"function");
        let Some(db) = u8::try_from(if has_db { db } else { 0 })
            .ok()
            .filter(|&db| db < DATABASES)
        else {
            self.tally.skipped += 1;
            return Ok(());
        };
        if is_script_with_expiry(command.args()) {
            return Err(Failure::error(WHOLE_SCRIPT).into());
        }
        if name == b"bless" {
            return Ok(self.writer.handle(Event::Protection)?);
        }
        if name == b"cf.loadchunk" {
            return self.count(command.args(), &Value::Error(MISSING_CHUNKS.into()));
        }
        if let Some(command) = definition(command.args()) {
            self.execute()?;
            return self.define(db, command.args());
        }
        let args = command.args();
        let adds_library =
            name == b"function" && args.len() == 3 && args.at(1).eq_ignore_ascii_case(b"LOAD");
        if adds_library && self.writer.copying.refuses_conflicts {
            conflicts::check_library(&mut self.writer.link, args.at(2))?;
        }
        self.extra_keys
            .check(&mut self.writer, &name, db, command.args())?;
        let mut commands = rewrite(command, &mut self.expiries).into_iter();
        commands.try_for_each(|command| self.add_rewritten((&name, has_db), db, command))
    }

    fn add_rewritten(
        &mut self,
        (name, has_db): (&[u8], bool),
        db: u8,
        command: OwnedArgs,
    ) -> Result<(), Stop> {
        let args = command.args();
        let is_foreign = || {
            keys_of(db, args)
                .iter()
                .any(|(_, key)| !self.slots.contains(key))
        };
        if self.slots != Slots::All && (name == b"restore-asking" || is_foreign()) {
            return Err(Failure::error(SLOTS_MOVE).into());
        }
        if !has_db || name == b"flushdb" {
            self.execute()?;
            return self.execute_alone(name, db, args);
        }
        if let Some(reason) = self.repair.inherited(db, args) {
            return self.drop_command(db, args, reason);
        }
        if foreign::is_foreign(args) && self.can_replace(args) {
            // Until both keys of a move are copied, its elements may be in none of them.
            let reason = match keys_of(db, args).len() {
                1 => Reason::Module,
                _ => Reason::Transfer,
            };
            return self.drop_command(db, args, reason);
        }
        if self.modules.may_differ(name, args) {
            if self.can_replace(args) {
                return self.drop_command(db, args, Reason::Module);
            }
            self.count_unverified(args);
        }
        self.batch.push(db, &args.iter().collect::<Vec<_>>());
        self.commands.push((db, command));
        match self.batch.is_full() {
            true => self.execute(),
            false => Ok(()),
        }
    }

    /// Whether copies of its keys can take the place of a command.
    fn can_replace(&self, args: Args<'_>) -> bool {
        self.modules.can_copy() && has_known_keys(args)
    }

    /// Counts a command that may have another effect in the target, and warns of the first one.
    fn count_unverified(&mut self, args: Args<'_>) {
        self.tally.unverified += 1;
        if self.tally.unverified > 1 {
            return;
        }
        let cause = match has_known_keys(args) {
            true => {
                format!("the source does not permit copying its keys, which needs {PERMISSIONS}")
            }
            false => "its keys are unknown".to_owned(),
        };
        let name = args.at(0).to_ascii_uppercase();
        let text = format!(
            "{} may have another effect in the target, and {cause}",
            name.escape_ascii()
        );
        self.writer.bar.suspend(|| print_warning(&text));
    }

    /// Whether the reply of the target shows another effect than on the source, and a copy can correct that.
    fn needs_copy(&self, args: Args<'_>, reply: &Value) -> bool {
        let name = args.at(0);
        let differs = match error_of(name, reply) {
            Some(text) => {
                ModuleType::of_command(name).is_some() && classify(text) == ErrorClass::Rejected
            }
            // A replica hides a key that has expired by its clock, although its master has extended it.
            None => {
                *reply == Value::Int(0)
                    && (name == b"PEXPIREAT" || name.eq_ignore_ascii_case(b"PERSIST"))
            }
        };
        differs && self.can_replace(args)
    }

    /// Executes a command that concerns no single keys.
    fn execute_alone(&mut self, name: &[u8], db: u8, args: Args<'_>) -> Result<(), Stop> {
        let link = &mut self.writer.link;
        self.marker.check(link)?;
        let reply = match name {
            b"function" => match link.call(db, &args.iter().collect::<Vec<_>>())? {
                // Another master of the cluster, or an earlier attempt, has deleted it.
                Value::Error(text) if text == b"ERR Library not found" => Value::Nil,
                reply => reply,
            },
            b"swapdb" => self.swap(args)?,
            _ => {
                let command = String::from_utf8_lossy(name).to_ascii_uppercase();
                let message =
                    format!("the source has executed {command}; the target does the same");
                self.writer
                    .bar
                    .suspend(|| print_error(Tool::Import, &message));
                self.slots.flush(link, (name == b"flushdb").then_some(db))?;
                Value::Nil
            }
        };
        self.marker.set(&mut self.writer.link)?;
        self.count(args, &reply)
    }

    /// Changes an index or an alias. Each master of a cluster sends the same commands, and the last one prevails.
    fn define(&mut self, db: u8, args: Args<'_>) -> Result<(), Stop> {
        // The target would delete by its own definition, and also keys that are not from this source.
        if deletes_documents(args) {
            return Err(Stop::Diverged(format!(
                "the source has dropped the index \"{}\" without naming the deleted documents",
                args.at(1).escape_ascii()
            )));
        }
        let link = &mut self.writer.link;
        let (reply, needs_index) = match args.at(0) {
            b"FT.CREATE" => (indexes::replace(link, db, args)?, false),
            _ => (indexes::add(link, db, args)?, true),
        };
        // An index that the target has refused is reported already.
        match indexes::exists(&reply) || needs_index && indexes::is_missing(&reply) {
            true => self.count(args, &Value::Nil),
            false => self.count(args, &reply),
        }
    }

    fn swap(&mut self, args: Args<'_>) -> Result<Value, Stop> {
        let (link, mut batch) = (&mut self.writer.link, Batch::default());
        self.marker.remove(link)?;
        batch.push(0, &args.iter().collect::<Vec<_>>());
        let database = |at| u8::try_from(parse_u64(args.get(at)?)?).ok();
        if let (Some(one), Some(other)) = (database(1), database(2)) {
            self.repair.swap(one, other);
        }
        loop {
            match link.attempt(&batch, &[0])?.swap_remove(0) {
                Outcome::Reply(reply) => return Ok(reply),
                Outcome::NotExecuted => link.wait_to_retry()?,
                Outcome::Unknown => {
                    self.marker.set(link)?;
                    return Err(Stop::Diverged(
                        "the target may or may not have executed SWAPDB".to_owned(),
                    ));
                }
            }
        }
    }

    /// Leaves the effect of a command to the repair of its keys.
    fn drop_command(&mut self, db: u8, args: Args<'_>, reason: Reason) -> Result<(), Stop> {
        if !has_known_keys(args) {
            let name = String::from_utf8_lossy(args.at(0));
            return Err(Stop::Diverged(format!(
                "the keys that {name} has changed are unknown"
            )));
        }
        self.repair.add(keys_of(db, args), reason);
        Ok(())
    }

    /// Executes the commands that were added.
    pub(super) fn execute(&mut self) -> Result<(), Stop> {
        let (commands, batch) = (
            std::mem::take(&mut self.commands),
            std::mem::take(&mut self.batch),
        );
        let mut missing = batch.positions();
        while !missing.is_empty() {
            let outcomes = self.writer.link.attempt(&batch, &missing)?;
            let last = outcomes
                .iter()
                .rposition(|outcome| *outcome != Outcome::NotExecuted);
            let rest = missing.split_off(last.map_or(0, |at| at + 1));
            for (at, outcome) in missing.into_iter().zip(outcomes) {
                let (db, args) = (commands[at].0, commands[at].1.args());
                let Outcome::Reply(reply) = outcome else {
                    self.drop_command(db, args, Reason::MissingReply)?;
                    continue;
                };
                match self.repair.inherited(db, args) {
                    Some(reason) => self.drop_command(db, args, reason)?,
                    None if self.needs_copy(args, &reply) => {
                        self.drop_command(db, args, Reason::Module)?;
                    }
                    None => self.count(args, &reply)?,
                }
            }
            missing = rest;
            self.writer.link.wait_to_retry()?;
        }
        Ok(())
    }

    /// Writes the values of stale keys that the source had at `offset`, which is the end of the added commands.
    pub(super) fn repair_at(&mut self, offset: u64) -> Result<(), Stop> {
        if !self.repair.is_due(offset) {
            return Ok(());
        }
        self.execute()?;
        for Repaired {
            name,
            mut stored,
            reason,
        } in self.repair.take(offset)
        {
            if let Some(Content::Other(kind)) = stored.as_ref().map(|it| &it.value) {
                if !self.tally.unsupported.contains(&name) {
                    let text = format!("left out: the key \"{}\", {kind}", name.1.escape_ascii());
                    self.writer.bar.suspend(|| print_warning(&text));
                }
                // The target may still have an earlier value of another type.
                self.writer.mirror(&name, None)?;
                self.tally.unsupported.insert(name);
                continue;
            }
            if let Some(stored) = &mut stored {
                self.expiries
                    .postpone_all(&mut stored.value, &mut stored.expires_ms);
            }
            self.writer.mirror(&name, stored.as_ref())?;
            match reason {
                Reason::MissingReply => self.tally.repaired += 1,
                Reason::Module | Reason::Transfer => self.tally.copied += 1,
            }
        }
        Ok(self.writer.flush()?)
    }

    /// Counts a reply, and prints the first error of each command.
    fn count(&mut self, args: Args<'_>, reply: &Value) -> Result<(), Stop> {
        let Some(text) = error_of(args.at(0), reply) else {
            self.tally.executed += 1;
            return Ok(());
        };
        let name = String::from_utf8_lossy(args.at(0)).to_ascii_uppercase();
        let mut line = name.clone().into_bytes();
        if let Some(key) = args.get(1) {
            line.push(b' ');
            double_quoted(key, &mut line);
        }
        line.extend_from_slice(b": ");
        line.extend_from_slice(text);
        if classify(text) != ErrorClass::Rejected {
            return Err(Failure::error(String::from_utf8_lossy(&line)).into());
        }
        // The entry was trimmed at once, or the source has forgotten an earlier message sooner than the target.
        if name == "XIDMPRECORD" {
            return Ok(());
        }
        let count = self.tally.failed.entry(name).or_default();
        *count += 1;
        if *count == 1 {
            self.writer.bar.suspend(|| print_error_line(&line));
        }
        Ok(())
    }
}
