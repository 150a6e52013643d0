//! The latest changes in the cluster, for `INFO EVENTS` and the page.
//!
//! Once a second, the node compares its view of the cluster with the previous one. So every node has the events of the
//! whole cluster since its own start, without further messages, but misses a change that is undone within a second.
//! Unlike the log, the events name no client, user or key, so the permission for `INFO` is enough to read them.

use std::collections::{BTreeMap, VecDeque};

use super::finding::{Finding, Level};
use super::takeovers::{MemberView, Takeovers};
use crate::command::ranges::Ranges;
use crate::topology::map::NodeId;

/// Events that are kept.
const EVENTS_MAX: usize = 200;

/// A change in the cluster.
#[derive(Debug)]
pub struct Event {
    /// When the node has noticed it, in Unix seconds.
    pub unix_s: u64,
    /// That of the finding that has appeared; a warning for a failover; otherwise a notice.
    pub level: Level,
    /// What has changed.
    pub text: String,
}

/// The latest events.
#[derive(Debug, Default)]
pub struct Events {
    /// Oldest first.
    pub latest: VecDeque<Event>,
    /// The view of the previous second; `None` before the first.
    view: Option<View>,
    takeovers: Takeovers,
}

/// The facts whose changes are events.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) members: BTreeMap<NodeId, MemberView>,
    /// The number of shards with keys.
    pub(super) shards: u64,
    /// The owners of the keys, without the running move.
    pub(super) ranges: Option<Ranges>,
    pub(super) is_moving: bool,
    /// The setting with the time of the latest backup.
    pub(super) backup: Option<String>,
    /// The warnings and dangers.
    pub(super) findings: Vec<Finding>,
}

impl Events {
    /// Adds the changes between the previous view and this one.
    pub(super) fn record(&mut self, view: View, unix_s: u64) {
        let changes = match self.view.take() {
            Some(before) => {
                let mut changes = view.changes(&before);
                changes.extend(
                    self.takeovers
                        .event(&before.members, &view.members, view.shards),
                );
                changes
            }
            None => {
                let start = (Level::Notice, "this node has started".to_owned());
                [start]
                    .into_iter()
                    .chain(view.new_findings(&View::default()))
                    .collect()
            }
        };
        self.view = Some(view);
        for (level, text) in changes {
            if self.latest.len() == EVENTS_MAX {
                self.latest.pop_front();
            }
            self.latest.push_back(Event {
                unix_s,
                level,
                text,
            });
        }
    }
}

impl View {
    /// The levels and texts of the events between `before` and this view.
    fn changes(&self, before: &View) -> Vec<(Level, String)> {
        let mut notices = self.member_changes(before);
        if self.is_moving && !before.is_moving {
            notices.push("a move of keys has begun".to_owned());
        }
        // A short move begins and ends between two views.
        let has_moved = before.ranges.is_some() && self.ranges != before.ranges;
        // A node that has just joined receives the results of earlier moves and backups.
        let is_new = before.members.is_empty() && !self.members.is_empty();
        if !is_new && (has_moved || before.is_moving && !self.is_moving) {
            notices.push("a move of keys has ended".to_owned());
        }
        if !is_new && self.backup.is_some() && self.backup != before.backup {
            notices.push("a backup was stored".to_owned());
        }
        let ended = before.findings.iter().filter(|it| !self.has(it));
        notices.extend(ended.map(|it| self.describe_end(it)));
        let notices = notices.into_iter().map(|text| (Level::Notice, text));
        notices.chain(self.new_findings(before)).collect()
    }

    /// The event for a finding that this view no longer has.
    fn describe_end(&self, finding: &Finding) -> String {
        match self.members.get(&finding.node) {
            Some(member) if finding.kind == "unreachable" && !member.is_down => {
                format!("{} is back", member.address)
            }
            _ => format!("no longer the case: {}", finding.text),
        }
    }

    fn has(&self, finding: &Finding) -> bool {
        self.findings.iter().any(|it| it.is_like(finding))
    }

    fn new_findings(&self, before: &View) -> Vec<(Level, String)> {
        let new = self.findings.iter().filter(|it| !before.has(it));
        new.map(|it| (it.level, it.text.clone())).collect()
    }

    fn member_changes(&self, before: &View) -> Vec<String> {
        if before.members.is_empty() && !self.members.is_empty() {
            return vec!["this node has entered its cluster".to_owned()];
        }
        let left = (before.members.iter()).filter(|(id, _)| !self.members.contains_key(id));
        let mut texts: Vec<String> = left
            .map(|(_, member)| format!("{} has left the cluster", member.address))
            .collect();
        for (id, MemberView { address, .. }) in &self.members {
            match before.members.get(id).map(|it| &it.address) {
                None => texts.push(format!("{address} has joined the cluster")),
                Some(old) if old != address => {
                    texts.push(format!("{old} has moved to {address}"));
                }
                Some(_) => {}
            }
        }
        texts
    }
}
