//! What the clusters store about `marline standby`, as [settings](super::settings) that are not copied to other ones.
//!
//! The standby has a [`Record`], which is only replaced by compare-and-set. It names the one service that may write:
//! the nodes close each connection that has the [name of another one](is_fenced). Other clients may only read until the
//! promotion. The source lists its standbys.

use std::collections::BTreeMap;
use std::fmt;

use super::Entries;

/// The first version of the protocol between nodes that has `REPL STANDBY SET`.
pub const STANDBY_VERSION: u32 = 23;
/// The name of the entry with the [`Record`].
pub const RECORD: &str = "standby@record";
/// Precedes the id of a standby in the name of an entry of its source. The value is the permitted lag in seconds.
pub const LISTED_PREFIX: &str = "standby-site@";
/// Precedes the id of a service in the names of its connections.
pub const CLIENT_PREFIX: &str = "marline-standby@";
/// Begins the names of the connections of tools that copy keys. They decide themselves whether to write to a standby.
pub const COPY_PREFIX: &str = "marline-copy-";
/// The key that each transaction of a service watches. It exists only within the script that aborts these transactions.
pub const FENCE_KEY: &str = "marline:standby:fence";
/// The error of a compare-and-set that has found another record.
pub const CHANGED: &str = "ERR the state of the standby has changed meanwhile";
/// A service that has not reported for this time counts as down.
const SILENCE_MS_MAX: u64 = 15_000;

/// What the keys of a standby are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// The first copy is incomplete.
    #[default]
    Copying,
    /// They form a state that the source has had.
    Following,
    /// They are of different moments.
    Mixed,
    /// They belong to the application.
    Promoted,
}

impl Phase {
    const ALL: [Phase; 4] = [Self::Copying, Self::Following, Self::Mixed, Self::Promoted];

    /// The word in the record and in `INFO`.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Copying => "copying",
            Phase::Following => "following",
            Phase::Mixed => "mixed",
            Phase::Promoted => "promoted",
        }
    }
}

/// Why the service changes no key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// The source has another id.
    Source,
    /// The standby has another id.
    Target,
    /// The source lacks entries that were copied. This is final: its log may grow beyond the position again.
    Log,
}

impl Mismatch {
    const ALL: [Mismatch; 3] = [Self::Source, Self::Target, Self::Log];

    fn name(self) -> &'static str {
        match self {
            Mismatch::Source => "source",
            Mismatch::Target => "target",
            Mismatch::Log => "log",
        }
    }

    /// The reason, for operators.
    pub fn text(self) -> &'static str {
        match self {
            Mismatch::Source => "the source has another cluster id",
            Mismatch::Target => "the standby has another cluster id",
            Mismatch::Log => "the source has a shorter or rewritten log",
        }
    }
}

/// The state of a standby. Its times are Unix milliseconds by the clock of the standby.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// What its keys are.
    pub phase: Phase,
    /// The cluster id of the source.
    pub source: String,
    /// The cluster id of the standby.
    pub target: String,
    /// The id of the service that may write; empty if none may.
    pub service: String,
    /// The session of the connections of all services, by which the leaders reject their late writes.
    pub session: u64,
    /// How often a service has begun to write in that session.
    pub claims: u32,
    /// When the service has last reported.
    pub reported_ms: u64,
    /// The standby has all writes before this time. During the first copy: the start of that.
    pub complete_ms: u64,
    /// The lag above which the health has a warning, in seconds.
    pub lag_s_max: u64,
    /// The position in each shard of the source, as one word. Only the service reads it.
    pub positions: String,
    /// Why the service refuses to copy.
    pub mismatch: Option<Mismatch>,
    /// The last failure of the service, until it has caught up again. It has no control characters.
    pub problem: String,
}

impl Record {
    /// The record among the settings of a catalog.
    pub fn of(settings: &Entries) -> Option<Record> {
        Record::parse(settings.get(RECORD)?)
    }

    /// Parses the text of a record. Unknown words are ignored, so that later versions can add some.
    pub fn parse(text: &str) -> Option<Record> {
        if text.contains(char::is_control) {
            return None;
        }
        let (words, problem) = text.split_once(" problem=")?;
        let words = words.split(' ').filter_map(|it| it.split_once('='));
        let fields: BTreeMap<&str, &str> = words.collect();
        let field = |name: &str| fields.get(name).copied();
        let phase = field("phase")?;
        Some(Record {
            phase: Phase::ALL.into_iter().find(|it| it.name() == phase)?,
            source: field("source")?.to_owned(),
            target: field("target")?.to_owned(),
            service: field("service")?.to_owned(),
            session: field("session").map_or(Ok(0), str::parse).ok()?,
            claims: field("claims").map_or(Ok(0), str::parse).ok()?,
            reported_ms: field("reported")?.parse().ok()?,
            complete_ms: field("complete")?.parse().ok()?,
            lag_s_max: field("max-lag")?.parse().ok()?,
            positions: field("positions")?.to_owned(),
            mismatch: match field("mismatch")? {
                "" => None,
                name => Some(Mismatch::ALL.into_iter().find(|it| it.name() == name)?),
            },
            problem: problem.to_owned(),
        })
    }

    /// Whether a service may write, and has reported recently.
    pub fn is_served(&self, now_ms: u64) -> bool {
        !self.service.is_empty() && now_ms.abs_diff(self.reported_ms) <= SILENCE_MS_MAX
    }

    /// The lag in seconds.
    pub fn lag_s(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.complete_ms) / 1000
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "phase={} source={} target={} service={} session={} claims={} reported={} complete={} max-lag={} \
             positions={} mismatch={} problem={}",
            self.phase.name(),
            self.source,
            self.target,
            self.service,
            self.session,
            self.claims,
            self.reported_ms,
            self.complete_ms,
            self.lag_s_max,
            self.positions,
            self.mismatch.map_or("", Mismatch::name),
            self.problem
        )
    }
}

/// Replaces the record `expected` by `next`. An empty text stands for no record.
///
/// # Errors
/// The reply if the settings have another record, or `next` is invalid.
pub fn replace(settings: &mut Entries, expected: &str, next: &str) -> Result<(), &'static str> {
    if settings.get(RECORD).map_or("", String::as_str) != expected {
        return Err(CHANGED);
    }
    if next.is_empty() {
        settings.remove(RECORD);
        return Ok(());
    }
    let record = Record::parse(next).ok_or("ERR invalid state of a standby")?;
    // The two clusters may have changed their roles.
    settings.remove(&format!("{LISTED_PREFIX}{}", record.source));
    settings.insert(RECORD.to_owned(), next.to_owned());
    Ok(())
}

/// Whether a connection with this name belongs to a service that may not write.
pub fn is_fenced(settings: &Entries, client_name: &[u8]) -> bool {
    let service = client_name.strip_prefix(CLIENT_PREFIX.as_bytes());
    service.is_some_and(|id| Record::of(settings).is_none_or(|it| it.service.as_bytes() != id))
}
