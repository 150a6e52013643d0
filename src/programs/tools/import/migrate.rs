//! `marline import redis://HOST:PORT`: imports the data of a running Redis or Valkey server, or of a Redis Cluster.
//!
//! The keys of a snapshot are written as they arrive: unlike a file, it cannot be verified before. With `--follow`,
//! the commands that the source executes meanwhile and afterwards are applied, too. Each master of a cluster has a
//! thread, and changes only the keys of its slots.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use indicatif::ProgressBar;

use super::apply::{Applier, Stop};
use super::checks;
use super::extra_keys::ExtraKeys;
use super::follow::{Control, End, Follower, interrupted};
use super::followers;
use super::marker::{self, Marker};
use super::masters::{self, SLOTS_MOVE};
use super::modules::Modules;
use super::replication::{self, BUFFER_HINT, Replication, Snapshot, Status};
use super::valkey_search;
use crate::command::modules::ModuleType;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::options::{Copying, Migration, Options};
use crate::tools::output::{Progress, counted, print_error, print_warning, progress_bar};
use crate::tools::transfer::conflicts::is_conflict;
use crate::tools::transfer::indexes;
use crate::tools::transfer::link::{Link, REPLY_TIMEOUT, RETRY_PAUSE};
use crate::tools::transfer::losses::{self, Losses};
use crate::tools::transfer::slots::Slots;
use crate::tools::transfer::verify::Verifier;
use crate::tools::transfer::writer::Writer;
use crate::tools::{Tool, exit_code, interrupt_flag, lock, set_on_termination};
use crate::wire::decode::Value;
use crate::wire::rdb::error::{RdbError, UNREADABLE};
use crate::wire::rdb::{Event, Rdb};

const START_AGAIN: &str = "The import is incomplete. If the source is intact, start again with --replace, which \
    deletes the keys of the target.";
const KEYS_STAY: &str = "The import is incomplete. With these options, the keys that it has written count as those \
    of the target, and stay if the source deletes them. --replace makes the target equal to the source.";

/// Imports from a running server. The exit code is 1 if anything was left out.
pub(in crate::tools) fn run(
    options: &Options,
    migration: &Migration,
    mut copying: Copying,
) -> Result<i32, Failure> {
    let source = Target::new(&migration.source)?.with_default_timeout(REPLY_TIMEOUT);
    let target = Target::new(options)?;
    let bar = progress_bar(None, "{spinner} {msg}");
    let sources = sources(&source, migration.requires_cluster, copying)?;
    let is_cluster = sources.iter().any(|(_, slots)| *slots != Slots::All);
    let mut link = Link::open(&target)?;
    checks::before_import(&mut link, &sources, copying)?;
    let begun = Marker::of_snapshot(&source, &mut link);
    if copying.refuses_conflicts && begun.exists(&mut link)? {
        let message =
            format!("an import from {source} was interrupted: this one replaces its keys");
        print_error(Tool::Import, &message);
        copying.refuses_conflicts = false;
    }
    // Keys that the target had before must stay protected in a repetition. The user may lack the permission for SCAN.
    let marks_snapshot = copying.refuses_conflicts
        && !copying.follow
        && !Slots::All.has_keys(&mut link).unwrap_or(true);
    drop(link);
    let terminated = Arc::new(AtomicBool::new(false));
    let flags: Vec<_> = sources.iter().map(|_| interrupt_flag()).collect();
    if copying.follow {
        [&terminated]
            .into_iter()
            .chain(&flags)
            .for_each(set_on_termination);
    }
    let behind = AtomicUsize::new(sources.len());
    let shared = Shared {
        running: AtomicUsize::new(sources.len()),
        has_old_libraries: Mutex::new(is_cluster),
        marked_source: marks_snapshot.then(|| source.to_string()),
    };
    let copy = |(source, slots): &(Target<'_>, Slots), interrupt| {
        let control = Control {
            interrupt,
            terminated: &terminated,
            behind: &behind,
        };
        let result = Migrator {
            source,
            status: Status::new(source),
            shared: &shared,
            is_running: true,
            copying,
            control,
            bar: &bar,
        }
        .run(&target, slots);
        if result.is_err() {
            flags
                .iter()
                .for_each(|flag| flag.store(true, Ordering::Relaxed));
        }
        result
    };
    let results: Vec<_> = thread::scope(|scope| {
        let pairs = sources.iter().zip(&flags);
        let threads: Vec<_> = pairs
            .map(|(source, flag)| scope.spawn(|| copy(source, flag)))
            .collect();
        let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
        joined
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    bar.finish_and_clear();
    let is_complete = results.iter().all(|result| matches!(result, Ok(true)));
    if is_complete && copying.replace && is_cluster {
        marker::remove_all(&mut Link::open(&target)?)?;
    } else if results.iter().any(|it| it.as_ref().is_err_and(is_conflict)) {
        // A marker would let a plain repetition overwrite the key, or refuse the option that the error names.
        let link = &mut Link::open(&target)?;
        begun.remove(link)?;
        for (source, _) in &sources {
            Marker::new(source, link, true).remove(link)?;
        }
    } else if results.iter().all(Result::is_ok) {
        begun.remove(&mut Link::open(&target)?)?;
    }
    let failures = results.into_iter().filter_map(Result::err);
    let codes = failures.map(|failure| failure.report(Tool::Import, options));
    Ok(codes.max().unwrap_or(exit_code(is_complete)))
}

fn open<'o>(source: &Target<'o>) -> Result<Link<'o>, Failure> {
    Link::open(source).map_err(|error| replication::failure(source, &error))
}

/// The servers to import from, with their slots.
fn sources<'o>(
    source: &Target<'o>,
    requires_cluster: bool,
    copying: Copying,
) -> Result<Vec<(Target<'o>, Slots)>, Failure> {
    if copying.follow || copying.replace || copying.verify {
        // Fails now, and not after the snapshot, if the user lacks the permission.
        let report = Status::new(source).report();
        report.map_err(|error| replication::failure(source, &error))?;
    }
    let is_in_cluster =
        masters::is_in_cluster(source).map_err(|error| replication::failure(source, &error))?;
    match is_in_cluster {
        true => masters::all(source, &mut open(source)?),
        false if requires_cluster => Err(Failure::error(format!(
            "{source} is not in a cluster: leave out --source-cluster"
        ))),
        false => Ok(vec![(source.clone(), Slots::All)]),
    }
}

/// What the imports from the masters of a cluster share.
struct Shared {
    /// Number of sources that are still followed.
    running: AtomicUsize,
    /// Whether `--replace` has yet to delete the function libraries, before the first master loads its own.
    has_old_libraries: Mutex<bool>,
    /// The server that the user has named, if a repetition of this import may overwrite its keys.
    marked_source: Option<String>,
}

/// The import from one server.
struct Migrator<'m, 'o> {
    source: &'m Target<'o>,
    status: Status<'o>,
    shared: &'m Shared,
    /// Whether it counts in [`Shared::running`].
    is_running: bool,
    copying: Copying,
    control: Control<'m>,
    bar: &'m ProgressBar,
}

impl Drop for Migrator<'_, '_> {
    fn drop(&mut self) {
        self.leave();
    }
}

impl<'o> Migrator<'_, 'o> {
    /// Returns whether nothing was left out.
    fn run(&mut self, target: &Target<'o>, slots: &Slots) -> Result<bool, Failure> {
        let mut link = Link::open(target)?;
        link.fence()?;
        let marker = Marker::new(self.source, &mut link, self.copying.allows_loss);
        if !self.copying.replace && marker.exists(&mut link)? {
            return Err(marker::unfinished(self.source));
        }
        let losses = Losses::begin(&mut link, self.copying.allows_loss)?;
        let writer = Writer::new(link, self.copying, self.bar);
        let mut applier = Applier::new(writer, slots.clone(), marker, losses);
        if self.copying.follow && !self.copying.replace && !self.copying.force {
            applier.extra_keys = ExtraKeys::scan(&mut applier.writer.link, slots)?;
        }
        if self.copying.follow {
            // Notes the replicas, because one may be promoted during the snapshot.
            let report = self.status.report();
            report.map_err(|error| replication::failure(self.source, &error))?;
            applier.modules = Modules::of(self.source, slots)?;
            if let Some(text) = applier.modules.warning(self.source) {
                self.bar.suspend(|| print_warning(&text));
            }
        }
        let replication = Replication::open(self.source)?;
        // Only now: a server draws a new id for its first replica.
        if let Some(id) = replication.id().filter(|_| self.copying.follow) {
            self.announce(id, &mut applier.writer.link)?;
        }
        let copied = self.copy_until_complete(replication, &mut applier);
        self.leave();
        let copied = copied.and_then(|end| self.confirm_master(end, slots));
        // Also after a failure: the source does not delete expired keys from now on.
        self.bar.set_message("setting the expiry of keys");
        let restored = applier
            .expiries
            .restore(Some(self.source), &mut applier.writer.link, slots);
        copied.map_err(|failure| match is_conflict(&failure) {
            true => failure.followed_by(KEYS_STAY),
            false => failure.followed_by(START_AGAIN),
        })?;
        restored?;
        let checked = applier.check_target();
        let checked = checked.and_then(|()| applier.losses.finish(&mut applier.writer.link));
        checked.map_err(|failure| failure.followed_by(START_AGAIN))?;
        let mut is_complete = applier.is_complete();
        let link = &mut applier.writer.link;
        if is_complete {
            applier.marker.remove(link)?;
        }
        if self.copying.verify {
            let mut verifier = Verifier::new(link, self.bar);
            verifier.has_followed = self.copying.follow;
            verifier.compare_server(&mut open(self.source)?, slots, self.control.interrupt)?;
            is_complete &= verifier.finish()?;
        }
        Ok(is_complete)
    }

    /// Names the connection to the target after the stream that it follows. Fails if another import follows that too.
    fn announce(&self, id: &str, target: &mut Link<'o>) -> Result<(), Failure> {
        target.fence_with_suffix(&followers::name_suffix(id))?;
        followers::require_no_other(target, self.source, id, 1)
    }

    fn leave(&mut self) {
        if std::mem::take(&mut self.is_running) {
            self.shared.running.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Fails if another server has accepted writes for the keys of the source, or may do so.
    fn confirm_master(&mut self, end: End, slots: &Slots) -> Result<(), Failure> {
        let (source, allows_loss) = (self.source, self.copying.allows_loss);
        if end == End::Interrupt
            && *slots != Slots::All
            && masters::slots(&mut open(source)?)? != *slots
        {
            return Err(Failure::error(SLOTS_MOVE));
        }
        if let Some(master) = self.status.replicas.promoted(source, allows_loss)? {
            let message =
                format!("{master} has replaced {source} as the master; its writes are missing");
            return losses::report(allows_loss, &message);
        }
        if end == End::Interrupt {
            return Ok(());
        }
        if let Some(replica) = self.status.replicas.connected() {
            let message =
                format!("{source} has stopped, but its replica {replica} may become the master");
            return losses::report(allows_loss, &message);
        }
        // While other masters run, so may the application.
        while self.shared.running.load(Ordering::Relaxed) > 0 {
            thread::sleep(RETRY_PAUSE);
            if self.status.report().is_ok() {
                let message = format!("{source} has started again; its later writes are missing");
                return losses::report(allows_loss, &message);
            }
        }
        Ok(())
    }

    /// Deletes what the target has of the source's data.
    fn clear(&self, applier: &mut Applier<'o>) -> Result<(), Failure> {
        applier.writer.flush()?;
        self.delete_old_libraries(applier)?;
        applier.clear()
    }

    /// The copies of a cluster's masters share the libraries, so only the first one deletes them.
    fn delete_old_libraries(&self, applier: &mut Applier<'o>) -> Result<(), Failure> {
        let mut has_old = lock(&self.shared.has_old_libraries);
        if *has_old || applier.slots == Slots::All {
            applier.writer.delete_libraries()?;
            *has_old = false;
        }
        Ok(())
    }

    /// With `--replace`, begins with another snapshot whenever that is necessary, unless the source has other data.
    fn copy_until_complete(
        &mut self,
        mut replication: Replication<'o>,
        applier: &mut Applier<'o>,
    ) -> Result<End, Failure> {
        let id = replication.id().map(str::to_owned);
        loop {
            let reason = match self.copy(replication, applier) {
                Ok(end) => return Ok(end),
                Err(Stop::Failed(failure)) => return Err(failure),
                Err(Stop::Diverged(reason)) => reason,
            };
            if !(self.copying.replace && self.copying.follow) {
                return Err(Failure::error(reason));
            }
            let message = format!(
                "{reason}\nStarting again: the target is incomplete until the next snapshot is imported."
            );
            self.bar.suspend(|| print_error(Tool::Import, &message));
            replication = self.reopen()?;
            if replication.id() != id.as_deref() {
                let reason = "has restarted or has another master, so it may have lost data";
                return Err(Failure::error(format!("{} {reason}", self.source)));
            }
        }
    }

    fn reopen(&self) -> Result<Replication<'o>, Failure> {
        let begun = Instant::now();
        loop {
            thread::sleep(RETRY_PAUSE);
            let result = Replication::open(self.source);
            let is_over = begun.elapsed() >= self.source.retry_time();
            if result.is_ok() || is_over || self.control.interrupt.load(Ordering::Relaxed) {
                return result;
            }
        }
    }

    /// Imports a snapshot, and with `--follow` the commands after it.
    fn copy(
        &mut self,
        mut replication: Replication<'o>,
        applier: &mut Applier<'o>,
    ) -> Result<End, Stop> {
        let mut progress = Progress::new(Tool::Import, self.bar);
        progress.show(format!("waiting for the snapshot of {}", self.source));
        // The target is changed only when the source has begun to send its data.
        let snapshot = replication.snapshot(self.control.interrupt)?;
        let rdb = Rdb::new(snapshot).map_err(|error| self.unreadable(&error))?;
        let rdb = rdb.with_modules(ModuleType::exists);
        if self.copying.replace {
            self.clear(applier)?;
        }
        if self.copying.follow {
            applier.marker.set(&mut applier.writer.link)?;
        }
        if let Some(source) = &self.shared.marked_source {
            let link = &mut applier.writer.link;
            Marker::of_snapshot(source, link).set_for_a_day(link)?;
        }
        let read = self.read_snapshot(rdb, applier);
        let read = read.and_then(|db| Ok(applier.writer.flush().map(|()| db)?));
        self.bar
            .suspend(|| applier.writer.tally.print("imported"))?;
        let db = read?;
        if !self.copying.follow {
            return Ok(End::Interrupt);
        }
        let connections = (replication, &mut self.status);
        let result = Follower::new(self.source, connections, applier, self.control, db).run();
        self.bar.suspend(|| applier.tally.print())?;
        result
    }

    fn unreadable(&self, error: &RdbError) -> Stop {
        let message = format!("{}: the snapshot {error}", self.source);
        match error.reason.starts_with(UNREADABLE) {
            _ if self.control.interrupt.load(Ordering::Relaxed) => interrupted().into(),
            true => Stop::Diverged(format!("{message}\n{BUFFER_HINT}")),
            false => Failure::error(message).into(),
        }
    }

    /// If an event shows that the snapshot has indexes in an unknown format: converts those of valkey-search by their
    /// `FT.INFO`, and reports any other as lost. Returns whether the source lists an index.
    fn ask_for_indexes(&self, event: &Event, writer: &mut Writer<'o>) -> Result<bool, Failure> {
        let is_of_valkey = matches!(event, Event::Module(name) if name == valkey_search::STATE);
        if !is_of_valkey && !matches!(event, Event::UnknownIndexes(_)) {
            return Ok(false);
        }
        let mut source = open(self.source)?;
        let names = indexes::names(&mut source)?;
        for (db, name) in &names {
            let info = is_of_valkey
                .then(|| source.call(*db, &[b"FT.INFO", name]))
                .transpose()?;
            let label = format!("index \"{}\"", name.escape_ascii());
            match info {
                Some(info) if let Some((index, lost)) = valkey_search::convert(*db, &info) => {
                    if writer.define(&index)? && !lost.is_empty() {
                        writer.lose(format!("{} of {label}", lost.join(" and ")));
                    }
                }
                Some(Value::Error(text)) => writer.lose(format!(
                    "{label}: FT.INFO: {}",
                    String::from_utf8_lossy(&text)
                )),
                _ => writer.lose(format!("{label}, in an unknown format")),
            }
        }
        Ok(!names.is_empty())
    }

    /// Passes the keys of the snapshot to the writer. Returns the database of the first commands after it.
    fn read_snapshot(
        &self,
        mut rdb: Rdb<Snapshot<'_, '_>>,
        applier: &mut Applier<'o>,
    ) -> Result<u64, Stop> {
        let (source, mut progress) = (self.source, Progress::new(Tool::Import, self.bar));
        let mut shown = 0;
        while let Some(mut event) = rdb.next_event().map_err(|error| self.unreadable(&error))? {
            if self.copying.follow
                && let Event::Key(key) = &mut event
            {
                applier.prepare(key);
            }
            if !self.ask_for_indexes(&event, &mut applier.writer)? {
                applier.writer.handle(event)?;
            }
            if rdb.offset() >> 20 != shown {
                shown = rdb.offset() >> 20;
                let keys = counted(applier.writer.tally.written, "key");
                progress.show(format!(
                    "{source}: importing the snapshot: {keys}, {shown} MiB"
                ));
            }
        }
        Ok(rdb.stream_db())
    }
}
