//! `marline import redis://HOST:PORT`: imports the data of a running Redis or Valkey server, or of a Redis Cluster.
//!
//! The keys of a snapshot are written as they arrive: unlike a file, it cannot be verified before. With `--follow`,
//! the commands that the source executes meanwhile and afterwards are applied, too. Each master of a cluster has a
//! thread, and changes only the keys of its slots.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use indicatif::ProgressBar;

use super::apply::{Applier, Stop};
use super::expiries::Expiries;
use super::follow::{Control, End, Follower, interrupted};
use super::marker::Marker;
use super::masters::{self, SLOTS_MOVE};
use super::replication::{self, BUFFER_HINT, Replication, Status};
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::options::{Copying, Migration, Options};
use crate::tools::output::{Progress, counted, print_error, progress_bar};
use crate::tools::transfer::link::{Link, REPLY_TIMEOUT, RETRY_PAUSE, RETRY_TIME};
use crate::tools::transfer::slots::Slots;
use crate::tools::transfer::verify::Verifier;
use crate::tools::transfer::writer::Writer;
use crate::tools::{Tool, exit_code, interrupt_flag};
use crate::wire::rdb::error::{RdbError, UNREADABLE};
use crate::wire::rdb::{Event, Rdb};

const START_AGAIN: &str = "The import is incomplete. Start it again with --replace, which deletes the keys of the target.";
const ONE_MASTER: &str =
    "the source is in a cluster: only its own slots are imported; --source-cluster imports all";

/// Imports from a running server. The exit code is 1 if anything was left out.
pub(in crate::tools) fn run(
    options: &Options,
    migration: &Migration,
    copying: Copying,
) -> Result<i32, Failure> {
    let source = Target::new(&migration.source)?.with_default_timeout(REPLY_TIMEOUT);
    let target = Target::new(options)?;
    let bar = progress_bar(None, "{spinner} {msg}");
    let sources = sources(source, migration.is_cluster, copying)?;
    let flags: Vec<_> = sources.iter().map(|_| interrupt_flag()).collect();
    let behind = AtomicUsize::new(sources.len());
    let copy = |(source, slots): &(Target<'_>, Slots), interrupt| {
        let control = Control {
            interrupt,
            behind: &behind,
        };
        let result = Migrator {
            source,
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
    let failures = results.into_iter().filter_map(Result::err);
    let codes = failures.map(|failure| failure.report(Tool::Import, options));
    Ok(codes.max().unwrap_or(exit_code(is_complete)))
}

fn open<'o>(source: &Target<'o>) -> Result<Link<'o>, Failure> {
    Link::open(source).map_err(|error| replication::failure(source, &error))
}

/// The servers to import from, with their slots.
fn sources(
    source: Target<'_>,
    is_cluster: bool,
    copying: Copying,
) -> Result<Vec<(Target<'_>, Slots)>, Failure> {
    if !(is_cluster || copying.follow || copying.replace || copying.verify) {
        return Ok(vec![(source, Slots::All)]);
    }
    // Fails now, and not after the snapshot, if the user lacks the permission.
    let report = Status::new(&source).report();
    report.map_err(|error| replication::failure(&source, &error))?;
    let mut link = open(&source)?;
    if is_cluster {
        return masters::all(&source, &mut link);
    }
    let slots = masters::slots(&mut link)?;
    if slots != Slots::All {
        print_error(Tool::Import, ONE_MASTER);
    }
    Ok(vec![(source, slots)])
}

/// The import from one server.
struct Migrator<'m, 'o> {
    source: &'m Target<'o>,
    copying: Copying,
    control: Control<'m>,
    bar: &'m ProgressBar,
}

impl<'o> Migrator<'_, 'o> {
    /// Returns whether nothing was left out.
    fn run(&self, target: &Target<'o>, slots: &Slots) -> Result<bool, Failure> {
        let mut link = Link::open(target)?;
        link.fence()?;
        let marker = Marker::new(self.source, &mut link);
        if !self.copying.replace && marker.exists(&mut link)? {
            return Err(Failure::error(format!(
                "an earlier import from {} has not ended, and the target may have keys that were deleted since.\n\
                 {START_AGAIN}",
                self.source
            )));
        }
        let writer = Writer::new(link, self.copying.keep_existing, self.bar);
        let mut applier = Applier::new(writer, slots.clone(), marker);
        let replication = Replication::open(self.source)?;
        let copied = self.copy_until_complete(replication, &mut applier);
        // Also after a failure: the source does not delete expired keys from now on.
        self.bar.set_message("setting the expiry of keys");
        let mut is_complete = applier.is_complete();
        let link = &mut applier.writer.link;
        let restored = applier.expiries.restore(link, slots);
        let end = copied.map_err(|failure| failure.followed_by(START_AGAIN))?;
        restored?;
        let checked = applier.marker.check(link);
        checked.map_err(|failure| failure.followed_by(START_AGAIN))?;
        if *slots != Slots::All
            && end == End::Interrupt
            && masters::slots(&mut open(self.source)?)? != *slots
        {
            return Err(Failure::error(format!("{SLOTS_MOVE}\n{START_AGAIN}")));
        }
        if is_complete {
            applier.marker.remove(link)?;
        }
        if self.copying.verify {
            let mut verifier = Verifier::new(link, self.bar);
            verifier.compare_server(&mut open(self.source)?, slots)?;
            is_complete &= verifier.finish()?;
        }
        Ok(is_complete)
    }

    /// With `--replace`, begins with another snapshot whenever that is necessary, unless the source has other data.
    fn copy_until_complete(
        &self,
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
            let is_over = begun.elapsed() >= self.source.given_timeout().unwrap_or(RETRY_TIME);
            if result.is_ok() || is_over || self.control.interrupt.load(Ordering::Relaxed) {
                return result;
            }
        }
    }

    /// Imports a snapshot, and with `--follow` the commands after it.
    fn copy(
        &self,
        mut replication: Replication<'o>,
        applier: &mut Applier<'o>,
    ) -> Result<End, Stop> {
        if self.copying.replace {
            applier.clear()?;
        }
        if self.copying.follow {
            applier.marker.set(&mut applier.writer.link)?;
        }
        let postponed = self.copying.follow.then_some(&mut applier.expiries);
        let read = self.read_snapshot(&mut replication, &mut applier.writer, postponed);
        let read = read.and_then(|db| Ok(applier.writer.flush().map(|()| db)?));
        self.bar
            .suspend(|| applier.writer.tally.print("imported"))?;
        let db = read?;
        if !self.copying.follow {
            return Ok(End::Interrupt);
        }
        let result = Follower::new(self.source, replication, applier, self.control, db).run();
        self.bar.suspend(|| applier.tally.print())?;
        result
    }

    /// Passes the keys of the snapshot to the writer. Returns the database of the first commands after it.
    fn read_snapshot(
        &self,
        replication: &mut Replication<'_>,
        writer: &mut Writer<'_>,
        mut expiries: Option<&mut Expiries>,
    ) -> Result<u64, Stop> {
        let (source, interrupt) = (self.source, self.control.interrupt);
        let mut progress = Progress::new(Tool::Import, self.bar);
        progress.show(format!("waiting for the snapshot of {source}"));
        let failed = |error: RdbError| match error.reason.starts_with(UNREADABLE) {
            _ if interrupt.load(Ordering::Relaxed) => interrupted().into(),
            true => Stop::Diverged(format!("{source}: the snapshot {error}\n{BUFFER_HINT}")),
            false => Failure::error(format!("{source}: the snapshot {error}")).into(),
        };
        let mut rdb = Rdb::new(replication.snapshot(interrupt)?).map_err(failed)?;
        let mut shown = 0;
        while let Some(mut event) = rdb.next_event().map_err(failed)? {
            if let (Event::Key(key), Some(expiries)) = (&mut event, &mut expiries) {
                expiries.postpone_all(&mut key.value, &mut key.expires_ms);
            }
            writer.handle(event)?;
            if rdb.offset() >> 20 != shown {
                shown = rdb.offset() >> 20;
                let keys = counted(writer.tally.written, "key");
                progress.show(format!(
                    "{source}: importing the snapshot: {keys}, {shown} MiB"
                ));
            }
        }
        Ok(rdb.stream_db())
    }
}
