//! The node's view of its cluster, whose changes are its [events](super::events).

use super::events::View;
use super::finding::Level;
use crate::catalog::settings::LAST_BACKUP;
use crate::node::Node;
use crate::topology::map::NodeId;

impl Node {
    /// Adds the events since the last call. The findings are those of the last [`log_health`](Self::log_health).
    pub fn record_events(&mut self) {
        if !self.is_loading() {
            let (view, unix_s) = (self.view(), self.engine.unix_ms() / 1000);
            self.metrics.events.record(view, unix_s);
        }
    }

    fn view(&self) -> View {
        let (leaders, layout) = (self.leaders(), self.owners().layout());
        let members = self.place().into_iter().flat_map(|(map, _)| &map.nodes);
        let leads = |id: NodeId| leaders.get(&id).copied().unwrap_or(0);
        let findings = self.metrics.logged_findings.iter();
        View {
            members: members
                .map(|(&id, it)| (id, (it.address.to_string(), leads(id))))
                .collect(),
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
