//! `marline standby --promote` and `--reset`. Both need only the standby.

use std::thread;
use std::time::{Duration, Instant};

use super::ledger::Ledger;
use super::site::Site;
use crate::catalog::standby::{Phase, Record};
use crate::tools::failure::Failure;
use crate::tools::options::Options;
use crate::tools::output::print;
use crate::tools::transfer::late_writes::ConnectionNumbers;
use crate::tools::transfer::link::RETRY_PAUSE;

/// How long a running service may take to copy the last writes, and to write the keys that it has collected.
const LAST_WRITES_TIME: Duration = Duration::from_secs(10);
const MIXED_TIME: Duration = Duration::from_secs(60);

/// Fences all services for good.
pub(super) fn promote(options: &Options, is_forced: bool) -> Result<(), Failure> {
    let mut ledger = Ledger::new(&Site::new(options)?);
    let begun_ms = ledger.read()?.now_ms;
    let begun = Instant::now();
    let (outcome, promoted) = loop {
        let reading = ledger.read()?;
        let Some(record) = reading.record.clone() else {
            return Err(Failure::error(format!(
                "{options} is no standby: check the address. Nothing was changed."
            )));
        };
        let is_current = record.complete_ms >= begun_ms;
        let patience = match record.phase {
            Phase::Following if !is_current => LAST_WRITES_TIME,
            Phase::Mixed | Phase::Copying if is_forced => LAST_WRITES_TIME,
            Phase::Mixed | Phase::Copying => MIXED_TIME,
            _ => Duration::ZERO,
        };
        if record.is_served(reading.now_ms) && begun.elapsed() < patience {
            thread::sleep(RETRY_PAUSE);
            continue;
        }
        let lag_s = record.lag_s(reading.now_ms) + 1;
        let mut outcome = match record.phase {
            Phase::Copying => "lacks a part of its first copy".to_owned(),
            Phase::Mixed => format!("has keys of different moments of the last {lag_s} s"),
            Phase::Following if is_current => {
                "has all writes that preceded this command".to_owned()
            }
            Phase::Following => format!("may lack writes of the last {lag_s} s"),
            Phase::Promoted => "was promoted before".to_owned(),
        };
        if !record.problem.is_empty() {
            outcome = format!(
                "{outcome}\nThe last problem of its service: {}",
                record.problem
            );
        }
        if matches!(record.phase, Phase::Copying | Phase::Mixed) && !is_forced {
            return Err(Failure::error(format!(
                "{options} {outcome}\nNothing was changed. --force promotes it nevertheless."
            )));
        }
        // Also if it is stored already: an earlier attempt may not have reached all nodes.
        let promoted = Record {
            phase: Phase::Promoted,
            service: String::new(),
            ..record
        };
        if ledger.replace(&reading, Some(&promoted))? {
            break (outcome, promoted);
        }
    };
    let fenced = ledger.fence_writes(successor(&promoted));
    fenced.map_err(|it| it.followed_by("The promotion is incomplete: repeat this command."))?;
    print(format!("promoted {options}, which {outcome}\n").as_bytes())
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

/// The numbers that fence the connections of all services.
fn successor(record: &Record) -> ConnectionNumbers {
    ConnectionNumbers::of_writer(record.session, record.claims.saturating_add(1))
}
