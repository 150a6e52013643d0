//! What the clusters store about `marline standby`, as [settings](super::settings) that are not copied to other ones.
//!
//! The standby has a [`Record`], which is only replaced by compare-and-set. It names the one service that may write:
//! the nodes close each connection that has the [name of another one](is_fenced). Other clients may only read until the
//! promotion. The source lists its standbys, and stores the [fence](fenced_by) with which a promotion ends its writes.

use std::collections::BTreeMap;
use std::fmt;

use super::Entries;

/// The name of the entry with which a source is fenced. The value is the id of the standby that takes over.
pub const FENCED_BY: &str = "standby@fenced-by";
/// The error of a write to a source that is fenced.
pub const SOURCE_FENCED: &str =
    "READONLY this cluster was fenced by the promotion of its standby: the write was not executed";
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
/// The shared settings that describe the machines, the network or the operation of one site. The service
/// copies all others.
pub const SITE_SETTINGS: [&str; 19] = [
    "activedefrag",
    "backup-max-age",
    "client-output-limit",
    "client-push-limit",
    "client-query-buffer-limit",
    "election-timeout",
    "keep-history",
    "keepalive-limit",
    "maxclients",
    "maxclients-per-address",
    "maxmemory",
    "maxmemory-clients",
    "move-rate",
    "proto-max-bulk-len",
    "replace-after",
    "replicas",
    "tiering-size",
    "tls-cluster",
    "tracking-table-max-keys",
];
/// A service that has not reported for this time counts as down.
const SILENCE_MS_MAX: u64 = 15_000;
/// The same for the command of a promotion that was killed. Otherwise it withdraws its request itself.
const AWAITED_MS_MAX: u64 = 40_000;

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

/// How far a promotion has come with the source. A promoted standby keeps the stage, so that a service can fence a
/// source that returns later.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Handover {
    /// No promotion has begun, or it is a drill.
    #[default]
    None,
    /// A promotion waits for a service.
    Requested,
    /// A service tries to reach the source.
    Trying,
    /// The source runs. It is fenced when the standby has caught up.
    Reached,
    /// The source runs, but rejects the login or the fence.
    Refused,
    /// The source accepts no more writes.
    Fenced,
    /// The standby also has all of its writes.
    Complete,
}

impl Handover {
    const ALL: [Handover; 7] = [
        Self::None,
        Self::Requested,
        Self::Trying,
        Self::Reached,
        Self::Refused,
        Self::Fenced,
        Self::Complete,
    ];

    fn name(self) -> &'static str {
        match self {
            Handover::None => "none",
            Handover::Requested => "requested",
            Handover::Trying => "trying",
            Handover::Reached => "reached",
            Handover::Refused => "refused",
            Handover::Fenced => "fenced",
            Handover::Complete => "complete",
        }
    }

    /// Whether the source has yet to be fenced.
    pub fn is_pending(self) -> bool {
        !matches!(self, Self::None | Self::Fenced | Self::Complete)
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
    /// The addresses of the source, separated by commas. A promotion uses them if no service runs.
    pub source_nodes: String,
    /// Whether the service encrypts its connections to them.
    pub source_has_tls: bool,
    /// The user of the service on the standby, which is not copied.
    pub login: String,
    /// Whether the service accepts evictions and missing indexes.
    pub allows_loss: bool,
    /// The stage of the latest promotion.
    pub handover: Handover,
    /// When that promotion has begun.
    pub requested_ms: u64,
    /// When its command was last known to wait. The source is not fenced for one that has ended without a promotion.
    pub awaited_ms: u64,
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
            source_nodes: field("source-nodes").unwrap_or_default().to_owned(),
            source_has_tls: field("source-tls") == Some("true"),
            login: field("login").unwrap_or_default().to_owned(),
            allows_loss: field("allow-loss") == Some("true"),
            handover: match field("handover") {
                None => Handover::None,
                Some(name) => Handover::ALL.into_iter().find(|it| it.name() == name)?,
            },
            requested_ms: field("requested").map_or(Ok(0), str::parse).ok()?,
            awaited_ms: field("awaited").map_or(Ok(0), str::parse).ok()?,
            problem: problem.to_owned(),
        })
    }

    /// Whether a service may write, and has reported recently.
    pub fn is_served(&self, now_ms: u64) -> bool {
        !self.service.is_empty() && now_ms.abs_diff(self.reported_ms) <= SILENCE_MS_MAX
    }

    /// Whether a promotion waits for the handover.
    pub fn is_awaited(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.awaited_ms) <= AWAITED_MS_MAX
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
             positions={} mismatch={} source-nodes={} source-tls={} login={} allow-loss={} handover={} requested={} \
             awaited={} problem={}",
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
            self.source_nodes,
            self.source_has_tls,
            self.login,
            self.allows_loss,
            self.handover.name(),
            self.requested_ms,
            self.awaited_ms,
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
    if expected.is_empty() {
        // The new service must write, and clients of a standby cannot.
        settings.remove(FENCED_BY);
    }
    settings.insert(RECORD.to_owned(), next.to_owned());
    Ok(())
}

/// Fences this cluster for its standby with this id.
///
/// # Errors
/// This cluster is the standby of a third one, whose service would continue to write.
pub fn fence_source(settings: &mut Entries, id: &str) -> Result<(), &'static str> {
    match Record::of(settings).filter(|it| it.phase != Phase::Promoted) {
        // A late request must not outlast the promotion with which the application moves back.
        Some(record) if record.source == id => {}
        Some(_) => return Err("ERR this cluster is a standby itself: promote it first"),
        None => _ = settings.insert(FENCED_BY.to_owned(), id.to_owned()),
    }
    Ok(())
}

/// The id of the standby that has fenced this cluster. While the cluster is a standby itself, the fence has no effect:
/// only its service writes.
pub fn fenced_by(settings: &Entries) -> Option<&str> {
    let id = settings.get(FENCED_BY)?;
    let is_standby = Record::of(settings).is_some_and(|it| it.phase != Phase::Promoted);
    (!is_standby).then_some(id.as_str())
}

/// Whether a connection with this name belongs to a service that may not write.
pub fn is_fenced(settings: &Entries, client_name: &[u8]) -> bool {
    let service = client_name.strip_prefix(CLIENT_PREFIX.as_bytes());
    service.is_some_and(|id| Record::of(settings).is_none_or(|it| it.service.as_bytes() != id))
}
