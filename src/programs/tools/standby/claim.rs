//! The time during which the record names this service: one thread copies, and another one reports.

use std::convert::Infallible;
use std::process::exit;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use super::catalog_copy::CatalogCopy;
use super::lag::LagReports;
use super::ledger::Ledger;
use super::site::Site;
use crate::catalog::standby::{CLIENT_PREFIX, FENCE_KEY, Handover, Phase, Record};
use crate::tools::connection::Connection;
use crate::tools::export::changes::Changes;
use crate::tools::export::keeper::{Keeper, Round};
use crate::tools::export::mark::Mark;
use crate::tools::export::mirror;
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::options::standby::Serving;
use crate::tools::transfer::late_writes::ConnectionNumbers;
use crate::tools::transfer::link::{Gate, Link, RETRY_PAUSE};
use crate::tools::transfer::reader::Name;
use crate::tools::{EXIT_OK, lock};

const LOST_INDEX: &str =
    "it lacks a search index or the producers of a stream, which the output of the service names";
const PROBLEM_CHARS_MAX: usize = 400;
/// Time between two reports, and the same while the position changes. Each report is a new map of the standby.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const POSITION_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the end of the service waits while the keys are mixed. Kubernetes kills it after 30 seconds.
const STOP_TIME: Duration = Duration::from_secs(20);

/// What the next report stores.
#[derive(Clone, Copy)]
struct Progress {
    phase: Phase,
    round: Option<Round>,
    is_full: bool,
}

/// The fence of the source, as this service has noticed it.
#[derive(Clone, Copy)]
struct NoticedFence {
    /// The promotion that it belongs to.
    requested_ms: u64,
    /// A round that begins after this time copies the last writes.
    at: Instant,
}

pub(super) struct Claim<'c, 'o> {
    serving: &'c Serving,
    changes: &'c Changes<'o>,
    id: String,
    numbers: ConnectionNumbers,
    /// Locked before `progress` is read, so that no report overtakes a later one.
    ledger: Mutex<Ledger<'o>>,
    progress: Mutex<Progress>,
    /// How many raises of marks the record has.
    stored_raises: AtomicU64,
    catalog: Mutex<CatalogCopy>,
    /// Why the catalog was not copied completely. It has its own lock, because a copy waits for a report.
    catalog_problem: Mutex<Option<String>>,
    fence: Mutex<Option<NoticedFence>>,
    is_promoted: AtomicBool,
}

impl<'c, 'o> Claim<'c, 'o> {
    /// `record` must be stored. `is_full`: whether the standby has rejected writes in the last copy. `login`: the
    /// user of the connections to the standby.
    pub(super) fn new(
        serving: &'c Serving,
        ledger: Ledger<'o>,
        changes: &'c Changes<'o>,
        record: &Record,
        is_full: bool,
        login: &str,
    ) -> Self {
        Claim {
            serving,
            changes,
            id: record.service.clone(),
            numbers: ConnectionNumbers::of_writer(record.session, record.claims),
            ledger: Mutex::new(ledger),
            progress: Mutex::new(Progress {
                phase: record.phase,
                round: None,
                is_full,
            }),
            stored_raises: AtomicU64::new(0),
            catalog: Mutex::new(CatalogCopy::new([login.to_owned(), record.login.clone()])),
            catalog_problem: Mutex::default(),
            fence: Mutex::default(),
            is_promoted: AtomicBool::new(false),
        }
    }

    /// Whether a report has found the standby promoted.
    pub(super) fn is_promoted(&self) -> bool {
        self.is_promoted.load(Ordering::SeqCst)
    }

    /// Copies until a failure. `is_stopping` ends the process, because the copy may be blocked in a connection to a
    /// lost site.
    pub(super) fn copy(
        &self,
        source: &Site<'_>,
        target: &Site<'_>,
        is_stopping: &AtomicBool,
    ) -> Result<Infallible, Failure> {
        let mut source = source.link()?;
        source.add_nodes(self.changes.nodes.iter().cloned());
        source.require_data(self.changes.data_id.clone());
        source.set_gate(self.changes);
        let mut target = target.link()?;
        target.set_gate(self);
        target.fence_as(
            format!("{CLIENT_PREFIX}{}", self.id),
            self.numbers,
            FENCE_KEY,
        );
        thread::scope(|scope| {
            scope.spawn(|| self.changes.collect_all());
            scope.spawn(|| self.report_regularly(is_stopping));
            let Err(failure) =
                mirror::keep(self, self.changes, source, target, self.serving.allows_loss);
            // A gate that has closed only results from the failure of another thread.
            let failure = self.changes.take().err().unwrap_or(failure);
            self.changes.stop();
            let _ = self.report(&self.id);
            Err(failure)
        })
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }

    fn report_regularly(&self, is_stopping: &AtomicBool) {
        let mut lag_reports = LagReports::new(self.changes.nodes.clone());
        let mut positions = self.changes.positions();
        let mut reported_at = Instant::now();
        let mut stop_begun = None;
        while !self.changes.is_closed() {
            thread::sleep(POLL_INTERVAL);
            if is_stopping.load(Ordering::SeqCst) {
                let waited = stop_begun.get_or_insert_with(Instant::now).elapsed();
                if self.progress().phase != Phase::Mixed || waited >= STOP_TIME {
                    let _ = self.report("");
                    exit(EXIT_OK);
                }
            }
            let age = reported_at.elapsed();
            if age >= REPORT_INTERVAL
                || age >= POSITION_INTERVAL && positions != self.changes.positions()
            {
                positions = self.changes.positions();
                reported_at = Instant::now();
                // The copy has its own timeout for a standby that is down.
                if let Ok(record) = self.report(&self.id) {
                    lag_reports.send(&record);
                }
            }
        }
    }

    /// Stores the progress, and the id of the `service` that may write from now on. Returns the new record.
    fn report(&self, service: &str) -> Result<Record, Failure> {
        let mut ledger = lock(&self.ledger);
        let progress = *self.progress();
        loop {
            let reading = ledger.read()?;
            let mut record = reading.record.clone().unwrap_or_default();
            if record.phase == Phase::Promoted {
                self.is_promoted.store(true, Ordering::SeqCst);
            }
            if record.service != self.id {
                let fenced = || Failure::error("the standby was reset, or has another service");
                self.changes.fail(fenced());
                return Err(fenced());
            }
            record.service = service.to_owned();
            record.phase = progress.phase;
            record.reported_ms = reading.now_ms;
            let raises = self.changes.raises();
            record.positions = self.changes.positions();
            let of_marks = self.changes.mark.as_ref().and_then(Mark::warning);
            let of_catalog = lock(&self.catalog_problem).clone();
            // A promotion looks for that of the catalog at the beginning.
            let mut problems = Vec::from_iter(of_catalog);
            if let Some(round) = progress.round {
                record.complete_ms = reading.time_ms(round.begun);
                if !round.has_indexes {
                    problems.push(LOST_INDEX.to_owned());
                }
            }
            problems.extend(of_marks);
            // The failure of the last attempt stays until a round has ended.
            if progress.round.is_some() || record.problem.is_empty() {
                record.problem = as_problem(&problems.join("; "));
            }
            if record.handover == Handover::Fenced && self.has_last_writes(&record, progress) {
                record.handover = Handover::Complete;
            }
            if ledger.replace(&reading, Some(&record))? {
                self.stored_raises.store(raises, Ordering::SeqCst);
                return Ok(record);
            }
        }
    }

    /// Whether a whole round has begun after the fence that the record has. No clock of another process is involved.
    fn has_last_writes(&self, record: &Record, progress: Progress) -> bool {
        let mut fence = lock(&self.fence);
        let Some(noticed) = fence.filter(|it| it.requested_ms == record.requested_ms) else {
            self.changes.expect_writes();
            *fence = Some(NoticedFence {
                requested_ms: record.requested_ms,
                at: Instant::now(),
            });
            return false;
        };
        let is_later = |round: Round| round.begun > noticed.at;
        progress.phase == Phase::Following && progress.round.is_some_and(is_later)
    }

    /// Whether a promotion waits for the next report.
    fn is_awaited(&self) -> bool {
        let Ok(reading) = lock(&self.ledger).read() else {
            return false;
        };
        let now_ms = reading.now_ms;
        reading.record.is_some_and(|it| it.is_awaited(now_ms))
    }
}

/// A message as a record can store it.
pub(super) fn as_problem(message: &str) -> String {
    let line = message.replace(char::is_control, " ");
    line.chars().take(PROBLEM_CHARS_MAX).collect()
}

impl Keeper for Claim<'_, '_> {
    fn buffer_bytes(&self) -> usize {
        self.serving.buffer_bytes
    }

    fn is_whole(&self) -> bool {
        self.progress().phase == Phase::Following
    }

    fn is_full(&self) -> bool {
        self.progress().is_full
    }

    fn on_rejected(&self) {
        self.progress().is_full = true;
    }

    fn before_writing(&self, names: &mut dyn Iterator<Item = &Name>) -> Result<(), Failure> {
        self.changes.cover(names)?;
        let raises = self.changes.raises();
        let timeout = self.changes.nodes[0].retry_time();
        let begun = Instant::now();
        while self.stored_raises.load(Ordering::SeqCst) < raises {
            if let Err(failure) = self.report(&self.id) {
                // An election in the standby is no reason to compare all keys again.
                if self.changes.is_closed() || begun.elapsed() >= timeout {
                    return Err(failure);
                }
                thread::sleep(RETRY_PAUSE);
            }
        }
        Ok(())
    }

    fn before_mixing(&self) -> Result<(), Failure> {
        if self.is_whole() {
            self.progress().phase = Phase::Mixed;
            let reported = self.report(&self.id);
            // After a failure, no key is written.
            reported.inspect_err(|_| self.progress().phase = Phase::Following)?;
        }
        Ok(())
    }

    fn copy_catalog(
        &self,
        source: &mut Link<'_>,
        target: &mut Link<'_>,
        ends_round: bool,
    ) -> Result<(), Failure> {
        // Without the mark, a source whose disks were reverted would bring withdrawn passwords back.
        let before_writing = || {
            self.changes.mark.iter().for_each(Mark::on_catalog_change);
            self.before_writing(&mut std::iter::empty())
        };
        let mut catalog = lock(&self.catalog);
        catalog.update(source, target, ends_round, &before_writing)?;
        *lock(&self.catalog_problem) = catalog.problem();
        Ok(())
    }

    fn on_round(&self, round: Round) -> Result<(), Failure> {
        let phase = if round.is_whole {
            Phase::Following
        } else {
            Phase::Mixed
        };
        let next = Progress {
            phase,
            round: Some(round),
            is_full: false,
        };
        let before = std::mem::replace(&mut *self.progress(), next);
        if before.phase != phase || before.round.is_none() || self.is_awaited() {
            self.report(&self.id)?;
        }
        Ok(())
    }
}

/// The gate of the link to the standby.
impl Gate for Claim<'_, '_> {
    fn admit(&self, connection: &mut Connection) -> Result<(), ConnectionError> {
        connection.require_ready()
    }

    /// A lost source is no reason to stop: the keys that were collected from it can still be written.
    fn is_closed(&self) -> bool {
        false
    }
}
