//! The node's view of its cluster, whose changes are its [events](super::events).

use super::events::View;
use super::finding::Level;
use super::takeovers::MemberView;
use crate::catalog::settings::LAST_BACKUP;
use crate::node::Node;
use crate::node::peers::Cluster;
use crate::topology::map::NodeId;

/// Ticks for which a member that works may be silent: more than the time between two pings, and less than the default
/// election timeout. The link to a frozen leader is closed only after its successor has been elected.
const SILENT_TICKS_MAX: u64 = 7;

impl Node {
    /// Adds the events since the last call. The findings are those of the last [`log_health`](Self::log_health).
    pub fn record_events(&mut self) {
        if !self.engine.is_loading() {
            let (view, unix_s) = (self.view(), self.engine.unix_ms() / 1000);
            self.metrics.events.record(view, unix_s);
        }
    }

    /// Whether a member has announced that it cannot lead, as it does before a stop, and has not failed since.
    fn is_member_withdrawing(&self, id: NodeId) -> bool {
        self.cluster.peers().is_some_and(|peers| {
            let conditions = &peers.conditions;
            let condition = match id == peers.own.node {
                true => conditions.own,
                false => conditions.of(id),
            };
            let is_announced =
                condition.is_failing && self.cluster.is_member_silent(id) != Some(true);
            // A failing disk has the same announcement, but is not planned.
            (is_announced || conditions.withdrawn.contains(&id))
                && !self.state_of(id).contains("disk_slow=")
        })
    }

    fn view(&self) -> View {
        let (leaders, layout) = (self.leaders(), self.engine.owners().layout());
        let members = self
            .cluster
            .place()
            .into_iter()
            .flat_map(|(map, _)| &map.nodes);
        let leads = |id: NodeId| leaders.get(&id).copied().unwrap_or(0);
        let member = |id: NodeId, address: String| MemberView {
            address,
            leads: leads(id),
            is_down: self.cluster.is_member_silent(id).unwrap_or(true),
            is_withdrawing: self.is_member_withdrawing(id),
        };
        let findings = self.metrics.logged_findings.iter();
        View {
            members: members
                .map(|(&id, it)| (id, member(id, it.address.to_string())))
                .collect(),
            shards: self.cluster.place().map_or(0, |(map, _)| map.shards.into()),
            ranges: layout.map(|it| it.from.clone()),
            is_moving: layout.is_some_and(|it| !it.moves.is_empty()),
            backup: self.catalog.current.settings.get(LAST_BACKUP).cloned(),
            findings: findings
                .filter(|it| it.level > Level::Notice)
                .cloned()
                .collect(),
        }
    }
}

impl Cluster {
    /// Whether a member is silent; `None` without a link to it.
    fn is_member_silent(&self, id: NodeId) -> Option<bool> {
        let Some(peers) = self.peers().filter(|it| it.own.node != id) else {
            return Some(false);
        };
        let link = peers.links.to(id).filter(|it| it.is_ready())?;
        Some(peers.ticks.saturating_sub(link.ticks.received) > SILENT_TICKS_MAX)
    }
}
