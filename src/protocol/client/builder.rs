//! Configuration of a client: nodes, timeouts, retries and limits.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;

use super::cluster_id::ClusterId;
use super::identity::Expected;
use super::membership::Membership;

/// Configuration of a client. See the methods for the defaults.
#[derive(Debug, Clone)]
pub struct Builder {
    pub(super) nodes: Vec<String>,
    pub(super) connect_timeout: Duration,
    pub(super) reply_timeout: Duration,
    pub(super) retries: u32,
    pub(super) reply_bytes_max: usize,
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The AUTH command.
    pub(super) login: Option<Vec<Vec<u8>>>,
    /// Whether `REPL RELOGIN` precedes it.
    pub(super) is_login_stored: bool,
    /// The cluster that each new client begins with.
    pub(super) expected: Expected,
    /// In place of that: the cluster of all clients of a program.
    pub(super) shared: Option<Membership>,
    /// Whether other members than `nodes` may be used.
    pub(super) finds_members: bool,
}

impl Default for Builder {
    fn default() -> Builder {
        Builder {
            nodes: Vec::new(),
            connect_timeout: Duration::from_secs(2),
            reply_timeout: Duration::from_secs(10),
            retries: 3,
            reply_bytes_max: 1 << 30,
            tls: None,
            login: None,
            is_login_stored: false,
            expected: Expected::Undecided,
            shared: None,
            finds_members: true,
        }
    }
}

impl Builder {
    /// The nodes, each `host:port`. The client tries the first one first.
    pub fn nodes<N: Into<String>>(mut self, nodes: impl IntoIterator<Item = N>) -> Builder {
        self.nodes = nodes.into_iter().map(Into::into).collect();
        self
    }

    /// Uses only nodes of this cluster; default: the [cluster of the nodes](super#the-cluster-of-a-client) when the
    /// client connects.
    pub fn cluster_id(mut self, id: ClusterId) -> Builder {
        self.expected = Expected::Id(id);
        self
    }

    /// Uses whatever answers at the addresses, without asking for its cluster id. Writes may then go to different
    /// clusters.
    pub fn any_cluster(mut self) -> Builder {
        self.expected = Expected::Any;
        self
    }

    /// Uses only the given nodes; default: also the [other members](super#the-members-of-the-cluster) of their cluster.
    pub fn only_given_nodes(mut self) -> Builder {
        self.finds_members = false;
        self
    }

    /// For a service: its failed logins with a former password do not lock out the other clients of its machine.
    #[doc(hidden)]
    pub fn stored_login(mut self) -> Builder {
        self.is_login_stored = true;
        self
    }

    /// Lets all clients of this builder and its clones use the same cluster.
    #[doc(hidden)]
    pub fn membership(mut self, membership: Membership) -> Builder {
        self.shared = Some(membership);
        self
    }

    /// Connect timeout of each node; default 2 s. All addresses of a name share it.
    pub fn connect_timeout(mut self, timeout: Duration) -> Builder {
        self.connect_timeout = timeout;
        self
    }

    /// Timeout of each reply, from the end of sending or the previous reply; default 10 s. It also applies to sending
    /// 64 KiB of a pipeline or one larger command, and to all attempts at nodes that are not ready.
    pub fn reply_timeout(mut self, timeout: Duration) -> Builder {
        self.reply_timeout = timeout;
        self
    }

    /// Maximum number of retries of a call after no node accepted a connection or a connection was lost; default 3.
    /// Only calls that are safe to repeat are retried. The pause between attempts grows from 10 ms to 1 s. An attempt
    /// takes at most the connect timeout of every node, and the reply timeout for each reply and each window sent.
    /// When the client chooses its cluster, it also asks other nodes for their ids, each within the connect timeout.
    pub fn retries(mut self, retries: u32) -> Builder {
        self.retries = retries;
        self
    }

    /// Maximum length of a reply, which is kept in memory; default 1 GiB.
    pub fn reply_bytes_max(mut self, bytes: usize) -> Builder {
        self.reply_bytes_max = bytes;
        self
    }

    /// Encrypts the connections; default: not encrypted. [`tls::read_client`](marline_net::tls::read_client) reads the
    /// certificate authorities from a file.
    pub fn tls(mut self, config: Arc<ClientConfig>) -> Builder {
        self.tls = Some(config);
        self
    }

    /// Authenticates each connection with this password; default: not authenticated. `user`: `None` for the default
    /// user.
    pub fn login(mut self, user: Option<&str>, password: &[u8]) -> Builder {
        let user = user.map(|user| user.as_bytes().to_vec());
        let words = [Some(b"AUTH".to_vec()), user, Some(password.to_vec())];
        self.login = Some(words.into_iter().flatten().collect());
        self
    }
}
