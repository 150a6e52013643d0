//! `marline standby --promote`, `--reset` and `--unfence`. Each needs only the cluster that it names.
//!
//! A promotion asks the [fencer](super::fencer) of a service for a handover, through the record. If the source runs,
//! the standby is promoted only with all its writes, users and settings. If it is lost, the standby is promoted as
//! it is.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use super::catalog_copy;
use super::ledger::Ledger;
use super::site::Site;
use super::stand_in::{self, Start};
use crate::catalog::standby::{Handover, Mismatch, Phase, Record};
use crate::tools::failure::Failure;
use crate::tools::options::Options;
use crate::tools::options::standby::Promoting;
use crate::tools::output::{print, print_error};
use crate::tools::transfer::late_writes::ConnectionNumbers;
use crate::tools::transfer::link::RETRY_PAUSE;
use crate::tools::{Tool, interrupt_flag};

/// How long a service may take to answer, before the promotion runs its own.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// How long a service may take to reach the source. A drill and a forced promotion wait no longer for the last writes.
const REACH_TIME: Duration = Duration::from_secs(10);
/// How long it may take to copy the last writes of a source that runs, or to write the keys that it has collected.
const COPY_TIME: Duration = Duration::from_secs(60);
/// How often the record gets a sign that this command still waits. Each may fail a compare-and-set of the service.
const AWAITED_INTERVAL_MS: u64 = 20_000;
const LACKS_CATALOG: &str =
    "lacks users, settings or tables of its source, so a withdrawn password may still work";

/// The next step of a promotion.
enum Step {
    Wait,
    Promote,
    /// It fails for this reason.
    Refuse(String),
}

/// One run of `--promote`.
struct Promotion<'o> {
    options: &'o Options,
    promoting: Promoting,
    site: Site<'o>,
    ledger: Ledger<'o>,
    /// The start by the clock of the standby, which also identifies the request for the handover.
    begun_ms: u64,
    begun: Instant,
    /// `None` until it was tried.
    stand_in: Option<Start>,
}

/// Fences the source unless it is a drill, and all services for good.
pub(super) fn promote(options: &Options, promoting: Promoting) -> Result<(), Failure> {
    let site = Site::new(options)?;
    let mut ledger = Ledger::new(&site);
    if !promoting.is_forced {
        require_catalog(options, &mut ledger)?;
    }
    let first = ledger.read()?;
    let has_fenced_before = first.record.is_some_and(|it| {
        it.phase == Phase::Promoted && matches!(it.handover, Handover::Fenced | Handover::Complete)
    });
    let mut promotion = Promotion {
        options,
        promoting,
        begun_ms: first.now_ms,
        begun: Instant::now(),
        site,
        ledger,
        stand_in: None,
    };
    let (outcome, promoted) = promotion.store()?;
    let fenced = promotion.ledger.fence_writes(successor(&promoted));
    fenced.map_err(|it| it.followed_by("The promotion is incomplete: repeat this command."))?;
    let source = &promoted.source;
    let of_source = match promotion.await_fence(promoted.clone())? {
        Handover::None => format!("This is a drill, which has not fenced its source {source}."),
        // The fence may have been lifted on purpose, so it is not renewed.
        _ if has_fenced_before => format!(
            "Its source {source} was fenced at that time. INFO on the source shows whether that still holds."
        ),
        Handover::Fenced | Handover::Complete => {
            format!("Its source {source} is fenced, and rejects writes.")
        }
        _ => format!(
            "Its source {source} is not fenced yet: keep the service running, which fences it as soon as it can."
        ),
    };
    print(format!("promoted {options}, which {outcome}\n{of_source}\n").as_bytes())
}

/// Fails if the source runs, and its service cannot copy the users, settings or tables. This precedes the request for
/// the handover, so that a promotion which is going to be refused does not end the writes of the source.
fn require_catalog(options: &Options, ledger: &mut Ledger<'_>) -> Result<(), Failure> {
    let begun = Instant::now();
    let begun_ms = ledger.read()?.now_ms;
    while begun.elapsed() < REACH_TIME {
        let reading = ledger.read()?;
        let record = reading.record.unwrap_or_default();
        if !lacks_catalog(&record) || !record.is_served(reading.now_ms) {
            break;
        }
        let has_source_answered = record.complete_ms >= begun_ms;
        if has_source_answered {
            return Err(Failure::error(refusal(options, &record, LACKS_CATALOG)));
        }
        thread::sleep(RETRY_PAUSE);
    }
    Ok(())
}

/// Whether the last copy of the users, settings and tables was incomplete.
fn lacks_catalog(record: &Record) -> bool {
    record.problem.starts_with(catalog_copy::INCOMPLETE)
}

impl Promotion<'_> {
    /// Waits for the handover, and stores the promotion. Returns what the standby has, and its new record.
    fn store(&mut self) -> Result<(String, Record), Failure> {
        let options = self.options;
        let interrupt = interrupt_flag();
        let mut has_requested = false;
        loop {
            let reading = self.ledger.read()?;
            let now_ms = reading.now_ms;
            let Some(mut record) = reading.record.clone() else {
                return Err(Failure::error(format!(
                    "{options} is no standby: check the address. Nothing was changed."
                )));
            };
            let is_promoted = record.phase == Phase::Promoted;
            // Two commands that run at once share the later request.
            let is_requested = has_requested && record.requested_ms >= self.begun_ms;
            if !is_promoted && !is_requested {
                // The stage of an earlier promotion proves nothing: its fence may have been lifted.
                record.requested_ms = self.begun_ms;
                record.awaited_ms = 0;
                record.handover = match self.promoting.is_drill {
                    true => Handover::None,
                    false => Handover::Requested,
                };
            }
            let step = match interrupt.load(Ordering::Relaxed) {
                true => {
                    Step::Refuse("is not promoted, because the command was interrupted".to_owned())
                }
                false => self.next_step(&record, now_ms),
            };
            match step {
                Step::Wait => {
                    if now_ms.abs_diff(record.awaited_ms) >= AWAITED_INTERVAL_MS {
                        record.awaited_ms = now_ms;
                        has_requested |= self.ledger.replace(&reading, Some(&record))?;
                    }
                    let has_no_answer = record.handover == Handover::Requested
                        && self.begun.elapsed() >= ANSWER_TIME;
                    // A service that has ended after its answer leaves the last writes to the stand-in, too.
                    let has_lost_service =
                        self.is_source_running(&record) && !record.is_served(now_ms);
                    if !self.promoting.is_drill && (has_no_answer || has_lost_service) {
                        self.start_stand_in(&record);
                    }
                    thread::sleep(RETRY_PAUSE);
                }
                Step::Refuse(reason) => {
                    let message = refusal(options, &record, &reason);
                    // Without this, a service might still fence the source.
                    record.awaited_ms = 0;
                    if !reading
                        .record
                        .as_ref()
                        .is_some_and(|it| it.is_awaited(now_ms))
                        || self.ledger.replace(&reading, Some(&record))?
                    {
                        return Err(Failure::error(message));
                    }
                }
                Step::Promote => {
                    let outcome = with_problem(&self.outcome(&record, now_ms), &record);
                    if record.handover == Handover::None && !self.promoting.is_drill {
                        record.handover = Handover::Requested;
                    }
                    // Also if it is stored already: an earlier attempt may not have reached all nodes.
                    record.phase = Phase::Promoted;
                    record.service.clear();
                    if self.ledger.replace(&reading, Some(&record))? {
                        return Ok((outcome, record));
                    }
                }
            }
        }
    }

    fn next_step(&self, record: &Record, now_ms: u64) -> Step {
        let Promoting {
            is_forced,
            is_drill,
        } = self.promoting;
        let waited = self.begun.elapsed();
        let is_served = record.is_served(now_ms);
        match record.phase {
            Phase::Promoted if record.handover == Handover::None && !is_drill && !is_forced => {
                let reason = "was promoted before without a fence, as in a drill, so it lacks the later writes of its source";
                return Step::Refuse(reason.to_owned());
            }
            Phase::Promoted => return Step::Promote,
            Phase::Mixed | Phase::Copying if !is_forced => {
                return match is_served && waited < COPY_TIME {
                    true => Step::Wait,
                    false => Step::Refuse(self.outcome(record, now_ms)),
                };
            }
            Phase::Mixed | Phase::Copying | Phase::Following => {}
        }
        // The problem may have begun after `require_catalog`, or be that of a stand-in.
        if self.has_all_writes(record) && lacks_catalog(record) && !is_forced {
            return Step::Refuse(LACKS_CATALOG.to_owned());
        }
        // A source that has lost its data has nothing that the standby could get.
        let has_lost_data = matches!(record.mismatch, Some(Mismatch::Source | Mismatch::Log));
        if self.has_all_writes(record) || has_lost_data {
            return Step::Promote;
        }
        if is_drill {
            return match is_served && waited < REACH_TIME {
                true => Step::Wait,
                false => Step::Promote,
            };
        }
        let refusal = match (record.handover, &self.stand_in) {
            (Handover::Refused, _) => Some(
                "its service cannot fence it. The output of the service has the cause, such as an earlier release or \
                 a missing permission"
                    .to_owned(),
            ),
            (_, Some(Start::Refused(error))) if !is_served && waited >= REACH_TIME => Some(format!(
                "no service copies its last writes, and this command cannot: {error}\nStart the service"
            )),
            _ if record.mismatch.is_some() && self.is_source_running(record) => {
                Some("was recovered, and has not followed it since".to_owned())
            }
            _ => None,
        };
        if let Some(refusal) = refusal {
            return match is_forced {
                true => Step::Promote,
                false => Step::Refuse(format!("has a source that still runs, but {refusal}")),
            };
        }
        if self.is_source_running(record) && !is_forced {
            // A stand-in first compares all keys, and another run of this command would begin with that again.
            let is_comparing = self.stand_in == Some(Start::Running) && is_served;
            return match waited < COPY_TIME || is_comparing && record.problem.is_empty() {
                true => Step::Wait,
                false => {
                    Step::Refuse("has not got the last writes of its source in time".to_owned())
                }
            };
        }
        let has_no_service = record.handover == Handover::Requested && !is_served;
        let is_lost = has_no_service && self.stand_in == Some(Start::Unreachable);
        // The stand-in must have been tried, even if the standby has taken long to answer.
        let is_untried = record.handover == Handover::Requested && self.stand_in.is_none();
        match is_lost || waited >= REACH_TIME && !is_untried {
            true => Step::Promote,
            false => Step::Wait,
        }
    }

    /// Whether the source has answered since the start of this command.
    fn is_source_running(&self, record: &Record) -> bool {
        let is_unreached = matches!(
            record.handover,
            Handover::None | Handover::Requested | Handover::Trying
        );
        let has_answered = matches!(self.stand_in, Some(Start::Running | Start::Refused(_)));
        !is_unreached || has_answered || record.complete_ms >= self.begun_ms
    }

    /// Whether a standby with whole keys has all writes of its source; in a drill, those before this command.
    fn has_all_writes(&self, record: &Record) -> bool {
        let is_current = match self.promoting.is_drill {
            true => record.complete_ms >= self.begun_ms,
            false => record.handover == Handover::Complete,
        };
        record.phase == Phase::Following && is_current
    }

    fn start_stand_in(&mut self, record: &Record) {
        if self.stand_in.is_none() {
            let start = stand_in::start(self.options, &self.site, record);
            if start == Start::Running {
                print_error(
                    Tool::Standby,
                    "no service answers, so this command connects to the source",
                );
            }
            self.stand_in = Some(start);
        }
    }

    /// Waits for the fence of a source that runs, although the standby was promoted without it. Returns the stage.
    fn await_fence(&mut self, mut record: Record) -> Result<Handover, Failure> {
        let begun = Instant::now();
        let has_just_failed =
            record.handover == Handover::Trying && record.requested_ms >= self.begun_ms;
        if record.handover.is_pending() && !has_just_failed {
            self.start_stand_in(&record);
        }
        let is_expected =
            self.stand_in == Some(Start::Running) || record.handover == Handover::Reached;
        let patience = if is_expected {
            REACH_TIME
        } else {
            Duration::ZERO
        };
        while record.handover.is_pending() && begun.elapsed() < patience {
            thread::sleep(RETRY_PAUSE);
            record = self.ledger.read()?.record.unwrap_or(record);
        }
        Ok(record.handover)
    }

    /// What the standby has, as the end of a sentence about it.
    fn outcome(&self, record: &Record, now_ms: u64) -> String {
        let lag_s = record.lag_s(now_ms) + 1;
        match record.phase {
            Phase::Copying => "lacks a part of its first copy".to_owned(),
            Phase::Mixed => format!("has keys of different moments of the last {lag_s} s"),
            Phase::Following if !self.has_all_writes(record) => {
                format!("may lack writes of the last {lag_s} s")
            }
            Phase::Following if self.promoting.is_drill => {
                "has all writes that preceded this command".to_owned()
            }
            Phase::Following => "has all writes of its source".to_owned(),
            Phase::Promoted => "was promoted before".to_owned(),
        }
    }
}

fn refusal(options: &Options, record: &Record, reason: &str) -> String {
    let state = match record.handover {
        Handover::Reached | Handover::Fenced | Handover::Complete => {
            "Its source may be fenced: repeat this command, or run marline standby --unfence on the source."
        }
        _ => "Nothing was changed.",
    };
    let reason = with_problem(reason, record);
    format!("{options} {reason}\n{state} --force promotes it nevertheless.")
}

fn with_problem(text: &str, record: &Record) -> String {
    match record.problem.as_str() {
        "" => text.to_owned(),
        problem => format!("{text}\nThe last problem of its service: {problem}"),
    }
}

/// Deletes the record.
pub(super) fn reset(options: &Options) -> Result<(), Failure> {
    let mut ledger = Ledger::new(&Site::new(options)?);
    let record = loop {
        let reading = ledger.read()?;
        if ledger.replace(&reading, None)? {
            break reading.record.unwrap_or_default();
        }
    };
    ledger.fence_writes(successor(&record))?;
    print(
        format!("{options} is no standby now; a service with --replace overwrites its keys\n")
            .as_bytes(),
    )
}

/// Lets a fenced source accept writes again.
pub(super) fn unfence(options: &Options) -> Result<(), Failure> {
    Ledger::new(&Site::new(options)?)
        .query(|connection| connection.execute("REPL STANDBY UNFENCE", &[]))?;
    print(format!("{options} is not fenced now\n").as_bytes())
}

/// The numbers that fence the connections of all services.
fn successor(record: &Record) -> ConnectionNumbers {
    ConnectionNumbers::of_writer(record.session, record.claims.saturating_add(1))
}
