//! The attempts of the service. Each begins with the record, so a restart of the process is just another attempt.

use std::convert::Infallible;
use std::process::exit;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use signal_hook::consts::SIGINT;

use super::claim::{Claim, as_problem};
use super::fencer::Fencer;
use super::ledger::{self, Ledger, Reading};
use super::site::Site;
use crate::catalog::standby::{Mismatch, Phase, Record};
use crate::client::cluster_id::ClusterId;
use crate::machine::systemd;
use crate::tools::connection::Connection;
use crate::tools::export::changes::Changes;
use crate::tools::export::keeper::Keeper;
use crate::tools::export::mark::Mark;
use crate::tools::export::position;
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::options::Options;
use crate::tools::options::standby::Serving;
use crate::tools::output::print_error;
use crate::tools::transfer::data_id::DataId;
use crate::tools::transfer::late_writes::ConnectionNumbers;
use crate::tools::transfer::slots::Slots;
use crate::tools::{EXIT_OK, Tool, files, members};

const PROMOTED: &str = "the standby was promoted, so the service ends";
/// The pause after an attempt doubles from the first time to the second.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How often an unchanged message is printed.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Why an attempt has ended.
enum Ending {
    Promoted,
    /// Another service copies.
    Served,
    Refused(Mismatch),
    /// The target is no standby and cannot become one. Only other options would help.
    Unsuitable(&'static str),
    /// The target has this id, which `--replace` would have to name.
    Unconfirmed(ClusterId),
    Failed(Failure),
}

impl From<Failure> for Ending {
    fn from(failure: Failure) -> Ending {
        Ending::Failed(failure)
    }
}

/// Copies a source to its standby, attempt after attempt.
pub(super) struct Service<'o> {
    serving: &'o Serving,
    source: Site<'o>,
    target: Site<'o>,
    /// Whether a promotion runs it with its own login, which the record must not get.
    is_stand_in: bool,
    /// The id of the latest claim. Each has its own, which fences the connections of the earlier ones.
    id: Option<String>,
    /// Whether the standby has rejected writes in the last copy.
    was_full: bool,
    /// Whether a signal ends the process at once. Otherwise it sets `is_stopping`.
    is_idle: Arc<AtomicBool>,
    is_stopping: Arc<AtomicBool>,
}

/// Why the attempts have ended.
pub(super) enum End {
    Promoted,
    Stopped,
}

/// Runs the service until a signal, or until a promotion has fenced the source.
pub(super) fn run(options: &Options, target: &Options, serving: &Serving) -> Result<(), Failure> {
    let source = Site::new(options)?;
    let target = Site::new(target)?;
    let fencer = Fencer::default();
    let mut service = Service::new(serving, source.clone(), target.clone(), false);
    service.handle_signals();
    systemd::notify("READY=1");
    let is_idle = Arc::clone(&service.is_idle);
    thread::scope(|scope| {
        scope.spawn(|| {
            let on_promotion = || is_idle.store(true, Ordering::SeqCst);
            if fencer.run(source, target, &on_promotion) {
                // The copy may be blocked in a connection to a lost site.
                print_error(Tool::Standby, PROMOTED);
                exit(EXIT_OK);
            }
        });
        let end = service.repeat_attempts();
        match end {
            Ok(End::Promoted) => fencer.on_promotion(),
            Ok(End::Stopped) | Err(_) => fencer.stop(),
        }
        end.map(drop)
    })
}

impl<'o> Service<'o> {
    pub(super) fn new(
        serving: &'o Serving,
        source: Site<'o>,
        target: Site<'o>,
        is_stand_in: bool,
    ) -> Service<'o> {
        Service {
            serving,
            source,
            target,
            is_stand_in,
            id: None,
            was_full: false,
            is_idle: Arc::new(AtomicBool::new(true)),
            is_stopping: Arc::default(),
        }
    }

    /// Copies until a promotion or a signal. Fails if the target cannot become a standby.
    pub(super) fn repeat_attempts(&mut self) -> Result<End, Failure> {
        let target = self.target.addresses();
        let mut pause = PAUSE_MIN;
        let mut printed = String::new();
        let mut printed_at = Instant::now();
        loop {
            let begun = Instant::now();
            let Err(ending) = self.attempt();
            let message = match ending {
                Ending::Promoted => return Ok(End::Promoted),
                Ending::Unsuitable(reason) => {
                    return Err(Failure::error(format!("{target} {reason}")));
                }
                Ending::Unconfirmed(id) => return Err(unconfirmed(&target, id, self.serving)),
                Ending::Served => {
                    "another service keeps this standby; waiting until it ends".to_owned()
                }
                Ending::Refused(mismatch) => {
                    self.note(|record| record.mismatch = Some(mismatch));
                    format!(
                        "{}, so the standby stays unchanged. Promote it, or give it up with --reset and then --replace",
                        mismatch.text()
                    )
                }
                Ending::Failed(failure) => {
                    let problem = one_line(failure, &self.source.addresses());
                    self.note(|record| record.problem.clone_from(&problem));
                    format!("{problem}. Starting again")
                }
            };
            if message != printed || printed_at.elapsed() >= REPEAT_INTERVAL {
                print_error(Tool::Standby, &message);
                printed = message;
                printed_at = Instant::now();
            }
            self.is_idle.store(true, Ordering::SeqCst);
            if self.is_stopping.load(Ordering::SeqCst) {
                return Ok(End::Stopped);
            }
            if begun.elapsed() >= REPEAT_INTERVAL {
                pause = PAUSE_MIN;
            }
            thread::sleep(pause);
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    fn handle_signals(&self) {
        for signal in [SIGINT].into_iter().chain(files::termination_signals()) {
            // Without these handlers, the next service only has to wait longer.
            let _ = signal_hook::flag::register_conditional_shutdown(
                signal,
                EXIT_OK,
                Arc::clone(&self.is_idle),
            );
            let _ = signal_hook::flag::register(signal, Arc::clone(&self.is_stopping));
        }
    }

    fn attempt(&mut self) -> Result<Infallible, Ending> {
        self.target.renew()?;
        let mut ledger = Ledger::new(&self.target);
        let reading = ledger.query(|connection| match ledger::read(connection) {
            Err(ConnectionError::Rejected(_, text)) if text.starts_with(b"ERR unknown") => Ok(None),
            result => result.map(Some),
        })?;
        let reading = reading.ok_or(Ending::Unsuitable(
            "is not Marline: use marline export --follow",
        ))?;
        match &reading.record {
            Some(it) if it.phase == Phase::Promoted => return Err(Ending::Promoted),
            Some(it) if it.mismatch == Some(Mismatch::Log) => {
                return Err(Ending::Refused(Mismatch::Log));
            }
            Some(it) if self.is_of_another(it, reading.now_ms) => return Err(Ending::Served),
            _ => {}
        }
        let target = self.target.id(ledger.query(DataId::read)?.as_ref())?;
        self.source.renew()?;
        let (node, _) = self
            .source
            .connect()
            .map_err(|error| match error.is_foreign() {
                true => Ending::Refused(Mismatch::Source),
                false => self.source.failure(&error).into(),
            })?;
        let mut changes = Changes::new(&node)?;
        let source = self.source.id(changes.data_id.as_ref())?;
        let mut record = self.claimed_record(&reading, source, target)?;
        let login = self.login(&mut ledger);
        if !self.is_stand_in {
            record.source_nodes = self.source.addresses();
            record.source_has_tls = self.source.has_tls();
            record.allows_loss = self.serving.allows_loss;
            record.login.clone_from(&login);
        }
        let (positions, marks) = position::decode(&record.positions)
            .ok_or_else(|| Failure::error("the stored position has another format"))?;
        changes.continue_after(Mark::new(&record, marks), positions);
        self.is_idle.store(false, Ordering::SeqCst);
        if !ledger.replace(&reading, Some(&record))? {
            return Err(Ending::Served);
        }
        self.id = Some(record.service.clone());
        ledger.fence_writes(ConnectionNumbers::of_writer(record.session, record.claims))?;
        print_error(
            Tool::Standby,
            &format!(
                "copying {source} to its standby {target}, but not the user {login}, which is this login"
            ),
        );
        let claim = Claim::new(
            self.serving,
            ledger,
            &changes,
            &record,
            self.was_full,
            &login,
        );
        let Err(failure) = claim.copy(&self.source, &self.target, &self.is_stopping);
        self.was_full = claim.is_full();
        Err(if claim.is_promoted() {
            Ending::Promoted
        } else if changes.has_lost_entries() {
            Ending::Refused(Mismatch::Log)
        } else {
            Ending::Failed(failure)
        })
    }

    /// The user of the connections to the standby. A token names another one than the options.
    fn login(&self, ledger: &mut Ledger<'_>) -> String {
        let name = ledger.query(|connection| members::text(connection, "ACL WHOAMI"));
        name.unwrap_or_else(|_| self.target.user().to_owned())
    }

    fn is_of_another(&self, record: &Record, now_ms: u64) -> bool {
        record.is_served(now_ms) && self.id.as_ref() != Some(&record.service)
    }

    /// The record with which this service copies between these clusters, if it may.
    fn claimed_record(
        &self,
        reading: &Reading,
        source: ClusterId,
        target: ClusterId,
    ) -> Result<Record, Ending> {
        let is = |stored: &str, found| stored.parse().is_ok_and(|it: ClusterId| it.matches(found));
        let record = match &reading.record {
            Some(it) if !is(&it.source, source) => return Err(Ending::Refused(Mismatch::Source)),
            Some(it) if !is(&it.target, target) => return Err(Ending::Refused(Mismatch::Target)),
            Some(it) => it.clone(),
            None if self.is_stand_in => return Err(Ending::Unsuitable("is no standby any more")),
            None => {
                self.check_new_target(source, target)?;
                Record {
                    complete_ms: reading.now_ms,
                    ..Record::default()
                }
            }
        };
        Ok(Record {
            source: source.to_string(),
            target: target.to_string(),
            service: format!("{:016x}", fastrand::u64(..)),
            session: match record.claims {
                0 => fastrand::u64(..),
                _ => record.session,
            },
            claims: record.claims.saturating_add(1),
            reported_ms: reading.now_ms,
            lag_s_max: self.serving.lag_s_max,
            mismatch: None,
            ..record
        })
    }

    fn check_new_target(&self, source: ClusterId, target: ClusterId) -> Result<(), Ending> {
        if source == target {
            return Err(Ending::Unsuitable(
                "is the source itself, or a member of its cluster",
            ));
        }
        let of_source = Ledger::new(&self.source)
            .read()
            .ok()
            .and_then(|it| it.record);
        if of_source
            .is_some_and(|it| it.phase != Phase::Promoted && it.source == target.to_string())
        {
            return Err(Ending::Unsuitable(
                "has the source as its standby: swap the addresses, or promote that first",
            ));
        }
        if self.serving.replaced.is_some_and(|id| id != target) {
            Err(Ending::Unconfirmed(target))
        } else if self.is_source_fenced() {
            // A forgotten service would fill the empty replacement of the promoted site with outdated keys.
            Err(Ending::Unsuitable(
                "would get the keys of a source that a promotion has fenced; to use that again, run marline standby --unfence",
            ))
        } else if !Slots::All.has_keys(&mut self.target.link()?)? {
            Ok(())
        } else if self.id.is_some() {
            // `--replace` was meant for the keys at the start. An exit would only restart the service with it.
            Err(Failure::error("the target has keys, and is no standby any more: restart with --replace to overwrite them").into())
        } else if self.serving.replaced.is_none() {
            Err(Ending::Unconfirmed(target))
        } else if !self.serving.is_forced && !Slots::All.has_keys(&mut self.source.link()?)? {
            Err(Ending::Unsuitable(
                "has keys, and the source has none; --force deletes them",
            ))
        } else {
            Ok(())
        }
    }

    /// A source of 0.14.0 rejects the question, and has no fence.
    fn is_source_fenced(&self) -> bool {
        let ask = |connection: &mut Connection| members::text(connection, "REPL STANDBY FENCED");
        Ledger::new(&self.source).query(ask).is_ok()
    }

    /// Releases the record with the reason, unless it belongs to another service. If the standby cannot be reached,
    /// its lag shows the failure.
    fn note(&self, change: impl Fn(&mut Record)) {
        let mut ledger = Ledger::new(&self.target);
        while let Ok(reading) = ledger.read()
            && let Some(record) = &reading.record
            && record.phase != Phase::Promoted
            && record.mismatch != Some(Mismatch::Log)
            && !self.is_of_another(record, reading.now_ms)
        {
            let mut next = record.clone();
            next.service.clear();
            change(&mut next);
            if next == *record || !matches!(ledger.replace(&reading, Some(&next)), Ok(false)) {
                return;
            }
        }
    }
}

fn unconfirmed(target: &str, id: ClusterId, serving: &Serving) -> Failure {
    Failure::error(match serving.replaced {
        Some(named) => format!(
            "{target} has the id {id}, but --replace names {named}: it may be in use, so nothing was changed"
        ),
        None => format!(
            "{target} has keys; --replace {id} overwrites them, and deletes those that the source does not have"
        ),
    })
}

/// The message of a failure, as a record can store it.
fn one_line(failure: Failure, source: &str) -> String {
    let message = match failure {
        Failure::Exit(_, message) => message,
        Failure::Connection(error) => error.message(&source),
        Failure::Stdin(error) | Failure::Stdout(error) => error.to_string(),
    };
    as_problem(&message)
}
