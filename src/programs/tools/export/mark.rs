//! The [marks](crate::catalog::standby_mark) that prove that a source has everything which its standby has.
//!
//! ```text
//!   values are read ─▶ each shard with new writes commits a higher mark ─▶ the standby stores it ─▶ gets the values
//! ```
//!
//! A mark follows the writes in the log of their shard, and is raised only if it is not lower than the known one. So a
//! shard that has the stored mark has those writes, whatever was elected, restarted or compacted since.
//!
//! The catalog has a mark too, which counts as that of the shard [`META`]. It is raised for function libraries,
//! users, settings and tables.
//!
//! A shard that has never acknowledged a mark is still copied if it cannot store one, as with a full disk. The mark of
//! the catalog then follows its writes at intervals. A missing permission ends the attempt instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::catalog::standby::Record;
use crate::catalog::standby_mark::REVERTED;
use crate::tools::connection::Reply;
use crate::tools::failure::ConnectionError;
use crate::tools::{lock, unix_ms};
use crate::topology::map::META;

const COMMAND: &str = "REPL STANDBY MARK";
/// A request that changes nothing, because no node leads this shard. It returns `TRYAGAIN`.
const PROBE: &str = "REPL STANDBY MARK 0 65535 0 0";
/// How often a source that refuses marks is asked again.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How often the mark of the catalog follows the writes of unmarked shards. Each time, the source gets a new map.
const CATALOG_INTERVAL: Duration = Duration::from_secs(30);
/// The digits of an id that stay when a standalone node grows into a cluster.
const LASTING_DIGITS: usize = 8;
/// The first number of a service is a time in milliseconds, multiplied by this. No service raises that often.
const NUMBERS_PER_MS: u64 = 1024;

/// The highest mark that each shard has acknowledged; none is 0.
pub(in crate::tools) type Acknowledged = BTreeMap<u16, u64>;
/// Sends a command to the leader of a shard.
pub(super) type Call<'c> = &'c mut dyn FnMut(&str) -> Result<Reply, ConnectionError>;

/// The marks of one standby.
pub(in crate::tools) struct Mark {
    /// The id of the standby in the shards, and in the catalog.
    id: u32,
    catalog_id: String,
    state: Mutex<State>,
    /// The time and the refusal of the last probe. Locked during a probe, and before `state`.
    probe: Mutex<Option<(Instant, Option<String>)>>,
}

#[derive(Default)]
struct State {
    /// The last number that was sent. None is used twice: an attempt without a reply may have stored it.
    last: u64,
    acknowledged: Acknowledged,
    /// How many raises were acknowledged.
    raises: u64,
    /// The shards without a known write after their last raise.
    covered: BTreeSet<u16>,
    /// The shards that are copied without a mark, each with the cause.
    refusals: BTreeMap<u16, String>,
    /// Whether a change of the catalog waits for its mark.
    has_catalog_change: bool,
    /// Whether that mark may lack a write that has no other mark, and when it was last sent.
    has_unmarked_writes: bool,
    catalog_tried_at: Option<Instant>,
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn is_catalog_due(&self) -> bool {
        self.has_catalog_change
            || self.has_unmarked_writes
                && !self.refusals.is_empty()
                && (self.catalog_tried_at).is_none_or(|it| it.elapsed() >= CATALOG_INTERVAL)
    }
}

impl Mark {
    /// The marks of the service that has just claimed `record`.
    ///
    /// Its numbers exceed those of the services before it: by the time if the standby's own disks were reverted, and
    /// by the count of the claims if its clock was set back.
    pub(in crate::tools) fn new(record: &Record, acknowledged: Acknowledged) -> Mark {
        let highest = acknowledged.values().copied().max().unwrap_or(0);
        let after_earlier = highest / NUMBERS_PER_MS + u64::from(record.claims);
        Mark {
            id: record.session as u32,
            catalog_id: record.target.chars().take(LASTING_DIGITS).collect(),
            state: Mutex::new(State {
                last: after_earlier.max(record.reported_ms) * NUMBERS_PER_MS,
                acknowledged,
                ..State::default()
            }),
            probe: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn acknowledged(&self) -> Acknowledged {
        self.state().acknowledged.clone()
    }

    /// How many raises were acknowledged.
    pub(in crate::tools) fn raises(&self) -> u64 {
        self.state().raises
    }

    /// The warning for operators while something is copied without a mark.
    pub(in crate::tools) fn warning(&self) -> Option<String> {
        let state = self.state();
        let refusal = state.refusals.values().next()?;
        Some(format!(
            "it is copied, but a reverted source may go unnoticed, because {refusal}"
        ))
    }

    /// Notes that a shard may have a write after its last raise.
    pub(super) fn on_write(&self, shard: u16) {
        let mut state = self.state();
        state.covered.remove(&shard);
        state.has_unmarked_writes |= !state.acknowledged.contains_key(&shard);
    }

    /// Lets the next mark of the catalog cover the entries that were read from it.
    pub(in crate::tools) fn on_catalog_change(&self) {
        self.state().has_catalog_change = true;
    }

    /// Fails unless the shard has the mark that it has acknowledged, if there is one.
    pub(super) fn check(&self, shard: u16, call: Call<'_>) -> Result<(), ConnectionError> {
        let least = self.state().acknowledged.get(&shard).copied();
        least.map_or(Ok(()), |least| self.send(shard, least, call))
    }

    /// Raises the mark of a shard that has new writes.
    pub(super) fn raise(&self, shard: u16, call: Call<'_>) -> Result<(), ConnectionError> {
        if !self.state().covered.insert(shard) {
            return Ok(());
        }
        let is_first = !self.state().acknowledged.contains_key(&shard);
        let mut refusal = None;
        if is_first {
            refusal = self.probe(call)?;
        }
        if refusal.is_none() {
            let next = self.state().next_number();
            match self.send(shard, next, call) {
                Err(error) if is_first => refusal = Some(refusal_text(&error).ok_or(error)?),
                result => result?,
            }
        }
        let mut state = self.state();
        if let Some(refusal) = refusal {
            state.covered.remove(&shard);
            state.refusals.insert(shard, refusal);
        } else if is_first {
            // The catalog may have refused for the same cause.
            state.catalog_tried_at = None;
        }
        Ok(())
    }

    /// Raises the mark of the catalog if that is due. A source that refuses must still have the earlier one.
    pub(super) fn raise_in_catalog(&self, call: Call<'_>) -> Result<(), ConnectionError> {
        let (is_awaited, next) = {
            let mut state = self.state();
            if !state.is_catalog_due() {
                return Ok(());
            }
            state.has_unmarked_writes = false;
            state.catalog_tried_at = Some(Instant::now());
            let is_awaited = std::mem::take(&mut state.has_catalog_change);
            // Earlier services use the time itself.
            let least = state.acknowledged.get(&META).copied().unwrap_or(0);
            (is_awaited, (unix_ms().cast_unsigned()).max(least + 1))
        };
        let Err(error) = self.send(META, next, call) else {
            return Ok(());
        };
        self.state().has_unmarked_writes = true;
        let result = match (refusal_text(&error), &error) {
            (Some(refusal), _) if is_awaited => {
                self.state().refusals.insert(META, refusal);
                self.check(META, call)
            }
            (_, ConnectionError::Rejected(..)) if !is_awaited => Ok(()),
            _ => Err(error),
        };
        result.inspect_err(|_| self.state().has_catalog_change |= is_awaited)
    }

    /// Checks a mark, and raises it to `next`. Returns [`ConnectionError::DataLost`] if it is lower than the known one.
    fn send(&self, shard: u16, next: u64, call: Call<'_>) -> Result<(), ConnectionError> {
        let least = self.state().acknowledged.get(&shard).copied().unwrap_or(0);
        let reply = call(&match shard {
            META => format!("{COMMAND} {} {least} {next}", self.catalog_id),
            _ => format!("{COMMAND} {} {shard} {least} {next}", self.id),
        })?;
        if reply.error() == Some(REVERTED.as_bytes()) {
            return Err(ConnectionError::DataLost);
        }
        reply.checked(COMMAND)?;
        if next > least {
            let mut state = self.state();
            state.acknowledged.insert(shard, next);
            state.refusals.remove(&shard);
            state.raises += 1;
        }
        Ok(())
    }

    /// Returns why the leader refuses marks. It is asked only at intervals.
    fn probe(&self, call: Call<'_>) -> Result<Option<String>, ConnectionError> {
        let mut last = lock(&self.probe);
        if let Some((at, refusal)) = &*last
            && at.elapsed() < PROBE_INTERVAL
        {
            return Ok(refusal.clone());
        }
        let error = call(PROBE)?.checked(COMMAND).err();
        let refusal = error.and_then(|it| refusal_text(&it));
        *last = Some((Instant::now(), refusal.clone()));
        Ok(refusal)
    }
}

/// The cause, if the error is a lasting refusal of a mark despite which the source is copied. A source with a full
/// disk needs its standby most, whereas a permission can be granted at once.
fn refusal_text(error: &ConnectionError) -> Option<String> {
    let ConnectionError::Rejected(_, text) = error else {
        return None;
    };
    let lacks_permission = text.starts_with(b"NOPERM");
    if lacks_permission || error.is_temporary() {
        return None;
    }
    let text = String::from_utf8_lossy(text);
    Some(format!("the source cannot store a mark: {text}"))
}
