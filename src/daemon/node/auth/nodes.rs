//! Which secret another node has to prove.
//!
//! A node needs no password, and may read and write everything. So if clients without a password may not, no process
//! may connect as a node without a proof either.

use crate::node::Node;
use crate::node::auth::users::Access;
use crate::node::peers::secrets::ClusterSecrets;
use crate::reactor::timer::Nanos;

use super::login::Login;

impl Node {
    /// Whether this node links only with nodes that prove [its secrets](Self::link_secrets).
    pub fn demands_proofs(&self) -> bool {
        let can_members_prove = self.cluster.is_cluster_upgraded();
        self.access.admission.secrets.is_some()
            || self.access.restricts_clients() && can_members_prove
    }

    /// The secrets for a handshake at this time: those of the file, or else the members' secret.
    pub fn link_secrets(&self, now: Nanos) -> ClusterSecrets {
        match &self.access.admission.secrets {
            Some(secrets) => secrets.clone(),
            None => {
                let occasion = format!("{} {now}", self.lifecycle.run_id);
                ClusterSecrets::of_members(self.engine.hash_seed(), occasion)
            }
        }
    }
}

impl Access {
    /// Whether a client without a password lacks any permission.
    pub fn restricts_clients(&self) -> bool {
        !Login::of_new_client(self.users.default_user()).is_unlimited
    }
}
