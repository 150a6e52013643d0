//! The addresses of one cluster, and the choice of a node that can serve.

use std::time::Duration;

use crate::access::user::DEFAULT;
use crate::client::cluster_id::ClusterId;
use crate::client::error::Cause;
use crate::client::identity::Expected;
use crate::tools::connection::{Connection, Target};
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::options::Options;
use crate::tools::transfer::data_id::DataId;
use crate::tools::transfer::link::Link;

/// Default timeout of each reply. A change of the catalog may wait five seconds for a node that has failed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(7);

/// The source or the standby.
#[derive(Clone)]
pub(super) struct Site<'o> {
    options: &'o Options,
    all: Target<'o>,
}

impl<'o> Site<'o> {
    pub(super) fn new(options: &'o Options) -> Result<Site<'o>, Failure> {
        Ok(Site {
            options,
            all: Target::of_service(options)?,
        })
    }

    /// Reads the files with the credentials again, and forgets the cluster id: the record decides on that.
    pub(super) fn renew(&mut self) -> Result<(), Failure> {
        if !self.options.asks_password && self.options.password.is_none() {
            self.all = Target::of_service(self.options)?;
        } else if self.options.cluster == Expected::Undecided {
            self.all.cluster().forget();
        }
        Ok(())
    }

    /// The addresses, separated by commas.
    pub(super) fn addresses(&self) -> String {
        Vec::from_iter(self.all.nodes().map(|it| it.to_string())).join(",")
    }

    /// Whether the connections are encrypted.
    pub(super) fn has_tls(&self) -> bool {
        self.options.tls.is_some()
    }

    /// The name of the user that the connections have.
    pub(super) fn user(&self) -> &'o str {
        self.options.user.as_deref().unwrap_or(DEFAULT)
    }

    /// The same login at the addresses of other options, which must lead to the cluster that those name.
    pub(super) fn with_options<'n>(&self, options: &'n Options) -> Site<'n> {
        Site {
            options,
            all: self.all.with_options(options),
        }
    }

    /// The first node that reaches all shards, with a connection to it. A node that is cut off still accepts those.
    pub(super) fn connect(&self) -> Result<(Target<'o>, Connection), ConnectionError> {
        self.first_node(TIMEOUT, Connection::require_ready)
    }

    /// The first node on which `request` succeeds, with the connection. `timeout` is the default for each reply.
    pub(super) fn first_node(
        &self,
        timeout: Duration,
        request: impl Fn(&mut Connection) -> Result<(), ConnectionError>,
    ) -> Result<(Target<'o>, Connection), ConnectionError> {
        let mut failure = ConnectionError::from(Cause::NoNodes);
        for node in self.all.nodes() {
            let opened = Connection::open(&node.with_default_timeout(timeout), None);
            match opened.and_then(|mut it| request(&mut it).map(|()| it)) {
                Ok(connection) => return Ok((node, connection)),
                // A reply explains the failure better than a node that is down.
                Err(error) if matches!(failure, ConnectionError::Cause(_)) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    /// A link that continues with the other nodes.
    pub(super) fn link(&self) -> Result<Link<'o>, Failure> {
        let link = self.connect().and_then(|(node, _)| Link::open(&node));
        let mut link = link.map_err(|error| self.failure(&error))?;
        link.add_nodes(self.all.nodes());
        Ok(link)
    }

    /// A failure that names the addresses.
    pub(super) fn failure(&self, error: &ConnectionError) -> Failure {
        Failure::Exit(error.exit_code(), error.message(&self.all))
    }

    /// The cluster id that belongs to these data. Unlike `CLUSTER ID`, it distinguishes nodes with `--data none`.
    pub(super) fn id(&self, data: Option<&DataId>) -> Result<ClusterId, Failure> {
        let id = data.and_then(|data| match data {
            DataId::Cluster(number) => number.parse().ok().map(ClusterId::of_cluster),
            DataId::Node(name) => Some(ClusterId::of_standalone(Some(name))),
        });
        id.ok_or_else(|| {
            let reason = "it must be Marline, and the user needs +cluster|map +sentinel|myid";
            Failure::error(format!("cannot identify {}: {reason}", self.all))
        })
    }
}
