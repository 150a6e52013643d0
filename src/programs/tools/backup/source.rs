//! The cluster or standalone node that a backup is taken from.
//!
//! An address does not identify it: a machine may lose its disk, and another cluster may get its address. The target of
//! a [`Source`] and all its clones connect only to nodes with [one id](crate::client::identity).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::client::cluster_id::{ClusterId, WrongCluster};
use crate::client::connection::given_nodes;
use crate::client::error::Cause;
use crate::client::identity::{Answer, Expected};
use crate::tools::connection::{Connection, Reply, Target};
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::members;
use crate::tools::output::print_warning;
use crate::tools::transfer::link::info_field;

/// Default timeout for each host of a list, and for the query about earlier backups.
const HOST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two checks that a node still replies while it creates a backup.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Default timeout of such a check.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

/// A node of the cluster that is saved, or the standalone node.
pub(in crate::tools) struct Source<'o> {
    pub(super) target: Target<'o>,
    pub(super) is_cluster: bool,
    /// Set by Ctrl-C.
    interrupt: Arc<AtomicBool>,
}

impl<'o> Source<'o> {
    /// The first host of `target` that is ready and belongs to the cluster of `--cluster-id`, or else to the `former`
    /// one, or else to the one that the hosts select. Prints a warning for each host before it.
    pub(in crate::tools) fn find(
        target: &Target<'o>,
        former: Option<ClusterId>,
        interrupt: &Arc<AtomicBool>,
    ) -> Result<Source<'o>, Failure> {
        let cluster = target.cluster();
        match (cluster.expected(), former) {
            (Expected::Undecided, Some(id)) => {
                cluster.forget();
                // The first id is always accepted.
                let _ = cluster.check(given_nodes(&target.client()), "", &Answer::Id(id));
            }
            // All parts of one backup must still come from one cluster.
            (Expected::Any, _) => cluster.forget(),
            _ => {}
        }
        let hosts = target.alternatives();
        let mut errors = Vec::new();
        let mut texts = Vec::new();
        for host in &hosts {
            let probe = match hosts.len() {
                1 => host.clone(),
                _ => host.with_default_timeout(HOST_TIMEOUT),
            };
            match is_member(&probe, interrupt) {
                Ok(is_cluster) => {
                    for text in texts {
                        print_warning(&format!("{text}; using {host} instead"));
                    }
                    return Ok(Source {
                        target: host.clone(),
                        is_cluster,
                        interrupt: Arc::clone(interrupt),
                    });
                }
                Err(
                    error @ (ConnectionError::Interrupted
                    | ConnectionError::WrongCluster(WrongCluster::Ambiguous(_))),
                ) => return Err(error.into()),
                Err(error) => {
                    texts.push(error.message(host));
                    errors.push(error);
                }
            }
        }
        if errors.iter().any(ConnectionError::is_foreign) {
            return Err(refusal(&texts.join("\n")));
        }
        texts.pop();
        texts.iter().for_each(|text| print_warning(text));
        Err(errors.pop().unwrap_or_else(|| Cause::NoNodes.into()).into())
    }

    /// The id; `None` if the check of ids is off.
    pub(super) fn id(&self) -> Option<ClusterId> {
        self.target.cluster().expected().id()
    }

    /// Connects to a node. `node` is derived from the target of this source.
    pub(super) fn open(&self, node: &Target<'_>) -> Result<Connection, ConnectionError> {
        Connection::open(node, Some(&self.interrupt))
    }

    /// The reply to `BACKUP`. Its time depends on the amount of data, so the wait lasts as long as the node replies on
    /// other connections.
    pub(super) fn await_reply(
        &self,
        target: &Target<'_>,
        connection: &mut Connection,
    ) -> Result<Reply, ConnectionError> {
        let timeout = target.given_timeout().unwrap_or(PROBE_TIMEOUT);
        let mut is_unresponsive = false;
        loop {
            match connection.receive_within(Some(PROBE_INTERVAL)) {
                Err(ConnectionError::Cause(Cause::Timeout(_))) if is_unresponsive => {
                    return Err(Cause::Timeout(timeout).into());
                }
                Err(ConnectionError::Cause(Cause::Timeout(_))) => {
                    is_unresponsive = self.is_lost(target, timeout);
                }
                result => return result,
            }
        }
    }

    /// Whether a node is down or frozen, or a server of another cluster has its address.
    fn is_lost(&self, node: &Target<'_>, timeout: Duration) -> bool {
        node.is_unresponsive(timeout, Some(&self.interrupt))
            || self
                .open(&node.with_default_timeout(timeout))
                .is_err_and(|error| error.is_foreign())
    }

    /// The age in seconds of the latest backup that the source has noted, or `u64::MAX` if it has none. `None`: its
    /// release notes no backups, or the user lacks the permission for `INFO`.
    pub(super) fn backup_age_s(&self) -> Result<Option<u64>, ConnectionError> {
        let mut connection = self.open(&self.target.with_default_timeout(HOST_TIMEOUT))?;
        let info = match members::text(&mut connection, "INFO PERSISTENCE") {
            Err(error @ ConnectionError::Rejected(..)) if !error.is_temporary() => return Ok(None),
            info => info?,
        };
        let number = |name| info_field(&info, name)?.parse::<u64>().ok();
        // Both fields were added in the same release.
        let never = number("marline_history_bytes").map(|_| u64::MAX);
        Ok(number("marline_backup_age_seconds").or(never))
    }
}

/// Whether a host is a member of a cluster, or else a standalone node.
///
/// # Errors
/// It has another id, loads its data, or waits for its cluster.
fn is_member(host: &Target<'_>, interrupt: &Arc<AtomicBool>) -> Result<bool, ConnectionError> {
    let mut connection = Connection::open(host, Some(interrupt))?;
    let is_member = match members::map(&mut connection) {
        Ok(_) => true,
        // A node that waits for its cluster has a name, but no map.
        Err(error @ ConnectionError::Rejected(..))
            if !error.is_temporary() && members::name(&mut connection).is_err() =>
        {
            false
        }
        Err(error) => return Err(error),
    };
    // The node may have got its id since the connection was opened.
    connection.check(host).map(|()| is_member)
}

/// The failure if no host belongs to the cluster of the earlier backups.
pub(super) fn refusal(reason: &str) -> Failure {
    Failure::error(format!(
        "{reason}\nNothing was saved or removed. Repair the node, or correct the addresses. If the cluster was replaced \
         on purpose, run marline backup once with --cluster-id and the new id"
    ))
}
