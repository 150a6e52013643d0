//! `marline import --follow`: receives the commands that the source executes, until it is certain to have the last one.
//!
//! ```text
//!   source -> received -> complete transactions -> target, pipelined -> all replies -> acknowledged to the source
//! ```
//!
//! Each round sends everything that has arrived, so that batches grow with the load. An incomplete transaction at the
//! end is dropped, as a replica does.
//!
//! The import succeeds only if the source has reported its offset after Ctrl-C or during its shutdown, and the target
//! has reached it. A closed connection proves nothing: a tunnel may have stopped. So the acknowledged offset is one
//! byte short. Then a server that shuts down pauses its writes and waits, and `INFO` shows that.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::apply::{Applier, Stop};
use super::fetch::Fetcher;
use super::modules::Modules;
use super::replication::{BUFFER_HINT, Replication, Resumed, Status};
use crate::client::error::Cause;
use crate::tools::Tool;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::output::{Progress, counted};
use crate::tools::transfer::link::RETRY_PAUSE;
use crate::wire::number::parse_u64;
use crate::wire::request::OwnedArgs;

/// How often the source is asked for its offset.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const CAUGHT_UP: &str = "the target has all data. To move the application: stop it, press Ctrl-C here, wait for the end of \
    the import, and start the application with the address of the target";
const INCOMPLETE: &str = "the import has caught up with the source, but keys, indexes or commands were left \
    out, or may differ: see above";
const UNVERIFIABLE: &str = "the import has caught up with the source, but cannot copy documents, filters or sketches that \
    change: they may differ from then on";

/// How an import that follows one source is controlled.
#[derive(Clone, Copy)]
pub(super) struct Control<'c> {
    /// Set by Ctrl-C, by the failure of another source, and with `terminated`.
    pub(super) interrupt: &'c AtomicBool,
    /// Set by SIGTERM and SIGHUP.
    pub(super) terminated: &'c AtomicBool,
    /// Number of sources whose data the target does not have yet.
    pub(super) behind: &'c AtomicUsize,
}

impl Control<'_> {
    /// Whether Ctrl-C was pressed since the last call. Fails after SIGTERM: the application may still be writing.
    fn take_interrupt(&self) -> Result<bool, Failure> {
        let is_interrupted = self.interrupt.swap(false, Ordering::SeqCst);
        match self.terminated.load(Ordering::SeqCst) {
            true => Err(Failure::error(
                "terminated by a signal before the last writes",
            )),
            false => Ok(is_interrupted),
        }
    }
}

/// How a complete import has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Interrupt,
    Shutdown,
}

/// Applies the commands of a source after its snapshot.
pub(super) struct Follower<'f, 'o> {
    source: &'f Target<'o>,
    replication: Replication<'o>,
    status: &'f mut Status<'o>,
    applier: &'f mut Applier<'o>,
    control: Control<'f>,
    progress: Progress,
    /// The database of the next command.
    db: u64,
    /// The commands of a transaction that has not arrived completely.
    transaction: Option<Vec<(u64, OwnedArgs)>>,
    /// The offset after the last command that was added to the applier.
    ready: u64,
    /// The offset up to which the target has all writes.
    applied: u64,
    /// The offset that the source has reported last, and when it was asked.
    reported: Option<u64>,
    asked: Instant,
    /// The last offset of a source that is shutting down.
    last_offset: Option<u64>,
    has_caught_up: bool,
    /// Whether the source has left [`Control::behind`].
    has_all_data: bool,
    /// Whether [`INCOMPLETE`] was printed.
    has_reported_loss: bool,
    /// The connection that reads stale keys, once there were any.
    fetcher: Option<Fetcher<'o>>,
    /// Since when it has read none, although the source sends its commands.
    fetch_failed_at: Option<Instant>,
}

pub(super) fn interrupted() -> Failure {
    Failure::error("interrupted before the last writes")
}

impl<'f, 'o> Follower<'f, 'o> {
    /// Prepares to follow the source from the end of its snapshot. `db` is the database of the first command.
    pub(super) fn new(
        source: &'f Target<'o>,
        (replication, status): (Replication<'o>, &'f mut Status<'o>),
        applier: &'f mut Applier<'o>,
        control: Control<'f>,
        db: u64,
    ) -> Follower<'f, 'o> {
        let offset = replication.offset();
        applier.repair.advance(offset);
        Follower {
            source,
            replication,
            status,
            progress: Progress::new(Tool::Import, &applier.writer.bar),
            applier,
            control,
            db,
            transaction: None,
            ready: offset,
            applied: offset,
            reported: None,
            asked: Instant::now(),
            last_offset: None,
            has_caught_up: false,
            has_all_data: false,
            has_reported_loss: false,
            fetcher: None,
            fetch_failed_at: None,
        }
    }

    /// Applies commands until Ctrl-C, or until the source has shut down.
    pub(super) fn run(mut self) -> Result<End, Stop> {
        // A source without a disk sends no commands before this.
        self.acknowledge(true);
        let result = self.follow();
        if result.is_err() && self.has_all_data {
            self.control.behind.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    fn follow(&mut self) -> Result<End, Stop> {
        // After Ctrl-C, `until` is the last offset to apply as soon as the source has reported it.
        let (mut interrupted_at, mut until) = (None, None);
        loop {
            let received = self.replication.receive();
            self.apply_received()?;
            if let Err(cause) = received {
                if self.last_offset.is_some_and(|last| self.applied >= last) {
                    self.progress
                        .print(&format!("{}: the source has stopped", self.source));
                    return Ok(End::Shutdown);
                }
                interrupted_at = self
                    .resume(&cause, interrupted_at.is_some())?
                    .then(Instant::now);
            }
            if self.control.take_interrupt()? && interrupted_at.replace(Instant::now()).is_some() {
                return Err(interrupted().into());
            }
            if let Some(since) = interrupted_at.filter(|_| until.is_none()) {
                until = self.measure();
                if until.is_none() && since.elapsed() >= self.source.retry_time() {
                    let reason = "does not report its offset, or has lost its master: later writes may be missing";
                    return Err(Failure::error(format!("{} {reason}", self.source)).into());
                }
            } else if self.asked.elapsed() >= STATUS_INTERVAL {
                self.applier.check_target()?;
                self.measure();
            }
            if until.is_some_and(|until| self.applied >= until) && self.applier.repair.is_settled()
            {
                return Ok(End::Interrupt);
            }
        }
    }

    /// Executes all complete commands that have arrived.
    fn apply_received(&mut self) -> Result<(), Stop> {
        let mut is_asked = false;
        while let Some(command) = self.replication.next_command()? {
            is_asked |= command.args().at(0).eq_ignore_ascii_case(b"REPLCONF");
            self.add(command)?;
            if self.transaction.is_none() {
                self.ready = self.replication.offset();
                self.applier.repair_at(self.ready)?;
            }
        }
        self.applier.execute()?;
        self.applier.repair.advance(self.ready);
        // While the source has no writes, each batch of copies is due at once.
        let begun = Instant::now();
        while begun.elapsed() < STATUS_INTERVAL && self.fetch()? {
            self.applier.repair_at(self.ready)?;
        }
        self.applied = self.applier.repair.applied();
        self.acknowledge(is_asked);
        Ok(())
    }

    /// Reads a batch of stale keys from the source. Returns whether there was one.
    fn fetch(&mut self) -> Result<bool, Stop> {
        let names = self.applier.repair.wanted();
        if names.is_empty() {
            return Ok(false);
        }
        let Some(id) = self.replication.id() else {
            return Err(Stop::Diverged(
                "replies of the target are missing".to_owned(),
            ));
        };
        // The main connection reports a source that is unreachable.
        let open = || Fetcher::open(self.source, &self.applier.slots).ok();
        if let Some(mut fetcher) = self.fetcher.take().or_else(open)
            && let Some(fetched) = fetcher.fetch(id, &names)?
        {
            self.applier.expiries.has_estimates |= fetcher.has_relative_times;
            self.applier.repair.on_fetched(fetched);
            self.fetcher = Some(fetcher);
            self.fetch_failed_at = None;
            return Ok(true);
        }
        if self
            .fetch_failed_at
            .get_or_insert_with(Instant::now)
            .elapsed()
            >= self.source.retry_time()
        {
            let reason = "does not return changed keys: it accepts no connection, is not ready, or has lost its master";
            return Err(Failure::error(format!("{} {reason}", self.source)).into());
        }
        Ok(false)
    }

    fn acknowledge(&self, now: bool) {
        let missing = u64::from(self.last_offset.is_none());
        self.replication
            .acknowledge(self.applied.saturating_sub(missing), now);
    }

    fn add(&mut self, command: OwnedArgs) -> Result<(), Stop> {
        let args = command.args();
        match args.at(0).to_ascii_lowercase().as_slice() {
            b"ping" | b"replconf" => {}
            b"multi" => self.transaction = Some(Vec::new()),
            b"exec" => {
                for (db, command) in self.transaction.take().unwrap_or_default() {
                    self.applier.add(db, command)?;
                }
            }
            b"select" => self.db = args.get(1).and_then(parse_u64).unwrap_or(u64::MAX),
            _ => match &mut self.transaction {
                Some(commands) => commands.push((self.db, command)),
                None => self.applier.add(self.db, command)?,
            },
        }
        Ok(())
    }

    /// Asks the source for the offset of its last write, and shows how far the target is behind. Returns the offset.
    fn measure(&mut self) -> Option<u64> {
        self.asked = Instant::now();
        // If the source is unreachable, the main connection has the error.
        let report = self.status.report().ok()?;
        let Some(id) = self.replication.id() else {
            return Some(self.ready);
        };
        let offset = report.offset_of(id)?;
        self.last_offset = report.is_stopping.then_some(offset);
        let before = self.reported.replace(offset);
        if before.is_some_and(|before| self.applied >= before) {
            self.on_caught_up();
        }
        let copied = match self.applier.tally.copied {
            0 => String::new(),
            count => format!("{} copied, ", counted(count, "key")),
        };
        let executed = counted(self.applier.tally.executed, "command");
        let behind = counted(offset.saturating_sub(self.applied), "byte");
        self.progress.show(format!(
            "{}: {executed} executed, {copied}{behind} behind",
            self.source
        ));
        Some(offset)
    }

    /// Reports once that the target has all data, and once that it does not, or no longer.
    fn on_caught_up(&mut self) {
        let is_first = !std::mem::replace(&mut self.has_caught_up, true);
        if !self.applier.is_complete() {
            if !std::mem::replace(&mut self.has_reported_loss, true) {
                self.progress.print(INCOMPLETE);
            }
            if std::mem::take(&mut self.has_all_data) {
                self.control.behind.fetch_add(1, Ordering::Relaxed);
            }
        } else if is_first && self.applier.has_unverifiable_keys {
            self.progress.print(UNVERIFIABLE);
        } else if is_first {
            self.has_all_data = true;
            if self.control.behind.fetch_sub(1, Ordering::Relaxed) == 1 {
                self.progress.print(CAUGHT_UP);
            }
        }
    }

    /// Continues after the connection was lost. `is_ending`: Ctrl-C was pressed; returns whether it was by now.
    fn resume(&mut self, cause: &Cause, mut is_ending: bool) -> Result<bool, Stop> {
        let (begun, source) = (Instant::now(), self.source);
        self.progress
            .print(&format!("{source}: {cause}; connecting again"));
        self.last_offset = None;
        loop {
            let error = match self.replication.resume() {
                Ok(Resumed::Continued) => {
                    self.progress
                        .print("continuing after a lost connection to the source");
                    self.fetch_failed_at = None;
                    // The address may lead to another server now. If that is unreachable again, this is repeated.
                    if let Ok(modules) = Modules::of(source, &self.applier.slots) {
                        self.applier.modules = modules;
                    }
                    return Ok(is_ending);
                }
                Ok(Resumed::Impossible) => {
                    return Err(Stop::Diverged(format!(
                        "the source has closed the connection and does not have the missing commands any more \
                         ({cause}).\n{BUFFER_HINT}"
                    )));
                }
                Err(error) => error,
            };
            if begun.elapsed() >= self.source.retry_time() {
                let message = format!("{}\nIts last writes may be missing.", error.message(source));
                return Err(Failure::Exit(error.exit_code(), message).into());
            }
            if self.control.take_interrupt()? && std::mem::replace(&mut is_ending, true) {
                return Err(interrupted().into());
            }
            thread::sleep(RETRY_PAUSE);
        }
    }
}
