//! Replicas on a node that is busy with a long command: they send no Raft messages, but have not failed.

use super::Group;
use crate::topology::map::{NodeId, ReplicaId};

impl Group {
    /// See [`Shard::on_busy`](crate::shard::Shard::on_busy). A follower only keeps its promise not to vote for longer,
    /// and the activity of followers confirms no lease.
    pub(in crate::shard) fn on_busy(&mut self, node: NodeId) {
        let is_on_node = |replica: u64| ReplicaId(replica).node() == node;
        if self.is_leader() {
            let replicas = self.raft.raft.mut_prs().iter_mut();
            for (_, progress) in replicas.filter(|(id, _)| is_on_node(**id)) {
                progress.recent_active = true;
            }
        } else if self.leader().is_some_and(is_on_node) {
            let elapsed = &mut self.raft.raft.election_elapsed;
            *elapsed = elapsed.saturating_sub(1);
        }
    }
}
