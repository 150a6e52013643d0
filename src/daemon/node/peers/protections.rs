//! The protections of keys that each node gets from its own options, and that a new member must not lack.
//!
//! A node that waits for a cluster lists those that it lacks in the first word of each handshake, as in
//! `11,no-password`. Version 29 ignores that word. Members list none, so that their options can change node by node.

use crate::access::user::DEFAULT;
use crate::config::tls::ClientAuth;
use crate::node::Node;

use super::handshake::GREETING;

/// A protection that the catalog does not share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// A file gives the default user a password, or takes a permission away.
    Password,
    /// `--encryption-keys`.
    Encryption,
    /// `--tls-auth-clients yes`.
    ClientCertificates,
}

impl Protection {
    const ALL: [Protection; 3] = [
        Protection::Password,
        Protection::Encryption,
        Protection::ClientCertificates,
    ];

    /// The protections that the first word of a handshake lists as missing.
    pub fn missing_in(greeting: &str) -> Vec<Protection> {
        let is_listed = |it: &Protection| greeting.split(',').any(|word| word == it.missing_word());
        Protection::ALL.into_iter().filter(is_listed).collect()
    }

    fn missing_word(self) -> &'static str {
        match self {
            Protection::Password => "no-password",
            Protection::Encryption => "no-encryption",
            Protection::ClientCertificates => "no-client-certificates",
        }
    }

    fn refusal(self) -> &'static str {
        match self {
            Protection::Password => {
                "the cluster restricts its default user: start the new node with the same --password-file or --users"
            }
            Protection::Encryption => {
                "the cluster encrypts its files: start the new node with --encryption-keys and an empty data directory"
            }
            Protection::ClientCertificates => {
                "the cluster requires client certificates: start the new node with --tls-auth-clients yes"
            }
        }
    }
}

impl Node {
    /// The first word of this node's handshakes.
    pub fn greeting(&self) -> String {
        // A damaged member has no map either, but is not new.
        let peers = self.cluster.peers();
        let is_new = peers.is_some_and(|it| it.map.is_none() && it.membership.repair.is_none());
        let is_missing = |it: &Protection| is_new && self.lacks(*it);
        let missing = Protection::ALL.into_iter().filter(is_missing);
        let mut words = vec![GREETING];
        words.extend(missing.map(Protection::missing_word));
        words.join(",")
    }

    /// Why the node with this name, which lacks the `missing` protections, may not become a member. `None` if it may,
    /// or is one.
    pub fn refusal_of_weaker(&self, name: &str, missing: &[Protection]) -> Option<&'static str> {
        let map = self.cluster.peers().and_then(|peers| peers.map.as_ref());
        let is_member = map.is_some_and(|map| map.node_by_name(name).is_some());
        let required = missing.iter().find(|it| !is_member && self.has(**it))?;
        Some(required.refusal())
    }

    fn has(&self, protection: Protection) -> bool {
        let options = &self.config.options;
        match protection {
            // A stored default user reaches new members with the catalog.
            Protection::Password => {
                self.access.users.is_configured(DEFAULT) && self.access.restricts_clients()
            }
            Protection::Encryption => options.encryption_keys.is_some(),
            Protection::ClientCertificates => {
                options.tls_policy.client_auth == ClientAuth::Required
            }
        }
    }

    fn lacks(&self, protection: Protection) -> bool {
        let has_no_files = self.config.options.data.is_none();
        let is_needless = protection == Protection::Encryption && has_no_files;
        !is_needless && !self.has(protection)
    }
}
