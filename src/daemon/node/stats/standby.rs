//! The lag of [standbys](crate::catalog::standby), for the health of both clusters.
//!
//! The nodes count from the last report, so the lag grows while the service is down. Those of the source keep the
//! reports in memory, which spares the production a new cluster map every few seconds.

use super::finding::{Finding, Level};
use super::health::duration;
use crate::catalog::standby::{self, LISTED_PREFIX, Phase, Record};
use crate::node::Node;
use crate::node::catalog::state::{CatalogState, StandbyReport};
use crate::reactor::timer::Nanos;

const START: &str = "start the service marline-standby, or read why it fails in its output";

/// A standby of this cluster.
struct Site<'n> {
    id: &'n str,
    /// Without a report: the time for which this node has expected one.
    lag_s: u64,
    has_report: bool,
    lag_s_max: u64,
}

impl Node {
    /// The highest lag of this cluster as a standby and of its own standbys, in seconds.
    pub fn standby_lag_s(&self, now: Nanos) -> Option<u64> {
        let own = self
            .catalog
            .as_standby()
            .map(|it| it.lag_s(self.engine.unix_ms()));
        self.catalog.sites(now).map(|it| it.lag_s).chain(own).max()
    }

    /// A finding for this cluster as a standby or as a fenced source, and one for each of its own standbys.
    pub(super) fn standby_findings(&self, now: Nanos) -> Vec<Finding> {
        let own = self.catalog.as_standby().map(|it| self.examine_record(&it));
        let sites = self.catalog.sites(now).map(|it| self.examine_site(&it));
        let fence = self.catalog.fenced_by().map(|id| self.examine_fence(id));
        own.into_iter().chain(fence).chain(sites).collect()
    }

    fn examine_fence(&self, id: &str) -> Finding {
        let text =
            format!("this cluster rejects writes: the promotion of its standby {id} has fenced it");
        let command = self.command_line("standby");
        let fix = format!(
            "move the application to {id}, after repeating --promote if that has failed; to use this cluster instead, \
             without the writes that {id} has accepted: {command} --unfence"
        );
        finding(Level::Danger, text, &fix)
    }

    fn examine_record(&self, record: &Record) -> Finding {
        let now_ms = self.engine.unix_ms();
        let lag = duration(record.lag_s(now_ms));
        let source = &record.source;
        let state = match record.phase {
            Phase::Copying => {
                format!("this standby of {source} has lacked its first copy for {lag}")
            }
            Phase::Mixed => format!(
                "this standby of {source} has keys of different moments, and is up to {lag} behind"
            ),
            _ => format!("this standby of {source} is {lag} behind"),
        };
        let command = self.command_line("standby");
        if let Some(mismatch) = record.mismatch {
            let fix = format!(
                "it may have the best copy; to use it: {command} --promote; to give it up, run that with --reset \
                 instead, and start the service with --replace"
            );
            let text = format!("{state}, and stays unchanged: {}", mismatch.text());
            return finding(Level::Danger, text, &fix);
        }
        let is_late = record.lag_s(now_ms) > record.lag_s_max || record.phase == Phase::Mixed;
        let level = if is_late {
            Level::Warning
        } else {
            Level::Notice
        };
        if !record.problem.is_empty() {
            let fix = "remove the cause; the service marline-standby tries again by itself";
            finding(Level::Warning, format!("{state}: {}", record.problem), fix)
        } else if !record.is_served(now_ms) {
            finding(
                level,
                format!("{state}: its service does not report"),
                START,
            )
        } else if is_late || record.phase == Phase::Copying {
            finding(
                level,
                state,
                "the service is running; if the source is too, wait for the copy",
            )
        } else {
            finding(
                level,
                state,
                "none is needed; promote it before clients write to it",
            )
        }
    }

    fn examine_site(&self, site: &Site<'_>) -> Finding {
        let id = site.id;
        let text = match site.has_report {
            true => format!("the standby {id} is {} behind", duration(site.lag_s)),
            false => format!(
                "the standby {id} has not reported for {}",
                duration(site.lag_s)
            ),
        };
        if site.lag_s <= site.lag_s_max {
            return finding(Level::Notice, text, "none is needed");
        }
        let cli = self.command_line("cli");
        let fix = format!("{START}; if the standby was given up: {cli} repl standby forget {id}");
        finding(Level::Warning, text, &fix)
    }
}

impl CatalogState {
    /// The settings have changed: expects reports on exactly the standbys that they list.
    pub fn expect_standby_reports(&mut self, now: Nanos) {
        let settings = &self.current.settings;
        let reports = &mut self.standby_reports;
        reports.retain(|name, _| settings.contains_key(name));
        for name in settings.keys().filter(|it| it.starts_with(LISTED_PREFIX)) {
            reports.entry(name.clone()).or_insert(StandbyReport {
                received: now,
                lag_s: None,
            });
        }
    }

    /// The id of the standby whose promotion has ended the writes to this cluster.
    pub fn fenced_by(&self) -> Option<&str> {
        standby::fenced_by(&self.current.settings)
    }

    fn as_standby(&self) -> Option<Record> {
        Record::of(&self.current.settings).filter(|it| it.phase != Phase::Promoted)
    }

    fn sites(&self, now: Nanos) -> impl Iterator<Item = Site<'_>> {
        let reports = self.standby_reports.iter();
        reports.filter_map(move |(name, report)| {
            let age_s = now.saturating_sub(report.received) / 1_000_000_000;
            let id = name.strip_prefix(LISTED_PREFIX)?;
            // A standby that has taken over has no lag.
            if self.fenced_by() == Some(id) {
                return None;
            }
            Some(Site {
                id,
                lag_s: report.lag_s.unwrap_or(0).saturating_add(age_s),
                has_report: report.lag_s.is_some(),
                lag_s_max: self.current.settings.get(name)?.parse().ok()?,
            })
        })
    }
}

fn finding(level: Level, text: String, fix: &str) -> Finding {
    Finding {
        level,
        kind: "standby",
        node: 0,
        text,
        fix: fix.to_owned(),
    }
}
