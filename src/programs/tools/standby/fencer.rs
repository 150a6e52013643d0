//! Fences the source for a promotion. The service does that, because only it is sure to have a login there.
//!
//! ```text
//!   --promote      requested ───────────────────────────────────────────────────────────▶ promotes
//!   fencer             └─▶ trying ─▶ reached ─▶ the standby has caught up ─▶ fenced          ▲
//!   claim                     └─▶ refused                                      └─▶ complete ─┘
//! ```
//!
//! The source is fenced only after the standby has caught up, so that writes pause for about one round. If the standby
//! is promoted without a fence, the fencer continues until the source returns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::ledger::{self, Ledger};
use super::site::{Site, TIMEOUT};
use crate::catalog::standby::{Handover, Phase, Record};
use crate::client::cluster_id::ClusterId;
use crate::client::error::{Cause, ErrorClass, classify};
use crate::client::stream::is_tls_error;
use crate::tools::connection::Connection;
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::output::print_error;
use crate::tools::transfer::data_id::DataId;
use crate::tools::{Tool, members};

/// Time between two readings of the record, and the same after a failure.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const FAILURE_PAUSE: Duration = Duration::from_secs(2);

/// What the thread of the fencer shares with that of the copy.
#[derive(Default)]
pub(super) struct Fencer {
    is_stopped: AtomicBool,
    /// Whether the standby was promoted. The service must then end, even if the record is reset before it is read here.
    is_promoted: AtomicBool,
}

impl Fencer {
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }

    pub(super) fn on_promotion(&self) {
        self.is_promoted.store(true, Ordering::SeqCst);
    }

    /// Serves promotions. Returns true when one has ended and needs no further fence, and false after [`Fencer::stop`].
    pub(super) fn run(
        &self,
        mut source: Site<'_>,
        mut target: Site<'_>,
        on_promotion: &dyn Fn(),
    ) -> bool {
        let mut ledger = Ledger::new(&target);
        let mut printed = String::new();
        while !self.is_stopped.load(Ordering::SeqCst) {
            let was_promoted = self.is_promoted.load(Ordering::SeqCst);
            let Ok(reading) = ledger.read() else {
                // The copy reports this failure. Its cause may be a password that has changed.
                thread::sleep(FAILURE_PAUSE);
                if target.renew().is_ok() {
                    ledger = Ledger::new(&target);
                }
                continue;
            };
            let record = reading.record.unwrap_or_default();
            let is_promoted = record.phase == Phase::Promoted;
            if is_promoted {
                self.on_promotion();
                on_promotion();
            }
            let result = match (is_promoted, record.handover.is_pending()) {
                (true, false) => return true,
                (true, true) => fence_after_promotion(&mut source, &mut ledger, &record),
                (false, _) if was_promoted => return true,
                (false, true) if record.is_awaited(reading.now_ms) => {
                    advance(&mut source, &mut ledger, &record)
                }
                (false, _) => Ok(()),
            };
            if let Err(Failure::Exit(_, reason)) = result {
                let message = match is_promoted {
                    true => {
                        format!("the standby was promoted; waiting to fence its source: {reason}")
                    }
                    false => format!("cannot fence the source: {reason}"),
                };
                if message != printed {
                    print_error(Tool::Standby, &message);
                    printed = message;
                }
                if is_promoted {
                    thread::sleep(FAILURE_PAUSE);
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
        false
    }
}

/// Takes the next step for a promotion that waits.
fn advance(source: &mut Site<'_>, ledger: &mut Ledger<'_>, record: &Record) -> Result<(), Failure> {
    let has_caught_up = record.complete_ms >= record.requested_ms;
    let (result, next) = match record.handover {
        Handover::Requested => {
            source.renew()?;
            (Ok(()), Handover::Trying)
        }
        Handover::Trying => (reach(source, record), Handover::Reached),
        Handover::Reached if has_caught_up => {
            let request = |connection: &mut Connection| {
                require_source(source, connection, record)?;
                send_fence(connection, record)
            };
            (
                source.first_node(TIMEOUT, request).map(drop),
                Handover::Fenced,
            )
        }
        _ => return Ok(()),
    };
    match result {
        Ok(()) => store(ledger, record, next),
        Err(error) => {
            if is_refusal(&error) {
                store(ledger, record, Handover::Refused)?;
            }
            Err(source.failure(&error))
        }
    }
}

/// Fences a source that was lost or has refused at the time of the promotion.
fn fence_after_promotion(
    source: &mut Site<'_>,
    ledger: &mut Ledger<'_>,
    record: &Record,
) -> Result<(), Failure> {
    source.renew()?;
    // A node need not reach all shards for this: those that have a majority accept writes.
    let request = |connection: &mut Connection| {
        require_source(source, connection, record)?;
        // The application may have moved back while this service was down.
        let has_followed =
            |it: Record| it.source == record.target && it.reported_ms > record.reported_ms;
        if ledger::read(connection)?.record.is_some_and(has_followed) {
            return Ok(());
        }
        send_fence(connection, record)
    };
    let fenced = source.first_node(TIMEOUT, request);
    fenced.map_err(|error| source.failure(&error))?;
    store(ledger, record, Handover::Fenced)
}

/// Fails unless the source of the record runs with all its shards.
pub(super) fn reach(source: &Site<'_>, record: &Record) -> Result<(), ConnectionError> {
    let request = |connection: &mut Connection| {
        connection.require_ready()?;
        require_source(source, connection, record)
    };
    // A promotion waits only a few seconds for this, and the first nodes may be down.
    source.first_node(members::TIMEOUT, request).map(drop)
}

/// Whether the error shows that the source runs, and that a retry would fail in the same way.
pub(super) fn is_refusal(error: &ConnectionError) -> bool {
    match error {
        ConnectionError::Rejected(_, text) => {
            !error.is_temporary() && classify(text) != ErrorClass::UnknownOutcome
        }
        ConnectionError::Cause(Cause::Connect(error)) => is_tls_error(error),
        _ => false,
    }
}

/// Fails if another cluster has the address of the source. That one must never be fenced.
fn require_source(
    source: &Site<'_>,
    connection: &mut Connection,
    record: &Record,
) -> Result<(), ConnectionError> {
    let Ok(found) = source.id(DataId::read(connection)?.as_ref()) else {
        let text = b"NOPERM the user needs +cluster|map +sentinel|myid";
        return Err(ConnectionError::Rejected("CLUSTER MAP", text.to_vec()));
    };
    if record
        .source
        .parse()
        .is_ok_and(|it: ClusterId| it.matches(found))
    {
        return Ok(());
    }
    let reason = format!(
        "it has the id {found}, and the source had {}",
        record.source
    );
    Err(ConnectionError::Unexpected("CLUSTER MAP", reason))
}

/// Returns when no node of the source executes a write any more.
fn send_fence(connection: &mut Connection, record: &Record) -> Result<(), ConnectionError> {
    connection
        .execute("REPL STANDBY FENCE", &[&record.target])
        .map(drop)
}

/// Stores the stage after that of `before`, unless the promotion has ended or has moved on meanwhile.
fn store(ledger: &mut Ledger<'_>, before: &Record, next: Handover) -> Result<(), Failure> {
    loop {
        let reading = ledger.read()?;
        let Some(mut record) = reading.record.clone() else {
            return Ok(());
        };
        if record.requested_ms != before.requested_ms || record.handover != before.handover {
            return Ok(());
        }
        record.handover = next;
        if ledger.replace(&reading, Some(&record))? {
            return Ok(());
        }
    }
}
