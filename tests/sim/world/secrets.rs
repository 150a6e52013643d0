//! Cluster secrets.

use marline::cluster::peers::handshake;
use marline::node::peers::secrets::ClusterSecrets;

use super::troubles::Trouble;
use super::{World, entropy};

/// Cluster secrets with these names.
pub(super) fn named(names: &[&str]) -> ClusterSecrets {
    let lines: Vec<String> = names.iter().map(|name| format!("{name:-<32}")).collect();
    ClusterSecrets::parse(&lines.join("\n"), entropy).unwrap()
}

impl World {
    /// Gives a node other cluster secrets. A running one uses them at once.
    pub fn set_secrets(&mut self, node: usize, names: &[&str]) {
        self.log_node(node, &format!("cluster secrets: {}", names.join(" ")));
        self.note(Trouble::Flaky(node), names != ["right"]);
        let secrets = named(names);
        let machine = self.machine(node);
        machine.secrets = Some(secrets.clone());
        if let Some(process) = &mut machine.process {
            process.with(|cx| handshake::replace_secrets(cx, secrets));
        }
    }

    /// From its next start on, a node has no cluster secret.
    pub fn remove_secrets(&mut self, node: usize) {
        self.machine(node).secrets = None;
    }
}
