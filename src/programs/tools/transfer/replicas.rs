//! The replicas of a Redis or Valkey server, to detect a failover that the server has not noticed.
//!
//! A replaced master reports the role `master` until Sentinel reconfigures it. The promoted replica reports the
//! replication id of its former master as `master_replid2`.

use std::collections::BTreeMap;

use super::link::info_field;
use super::losses;
use crate::config::address::Address;
use crate::tools::connection::{Connection, Target};
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::members;

/// The replicas that a server has reported.
#[derive(Debug, Default)]
pub(in crate::tools) struct Replicas {
    /// The replication id of the server.
    id: Option<String>,
    /// By host and port: whether the replica was connected at the last report.
    all: BTreeMap<(String, u16), bool>,
}

impl Replicas {
    /// Adds the replicas in a reply to `INFO`. An import has port 0, and is none of them.
    pub(in crate::tools) fn observe(&mut self, info: &str) {
        self.id = info_field(info, "master_replid").map(str::to_owned);
        self.all.values_mut().for_each(|it| *it = false);
        for line in (0..).map_while(|number| info_field(info, &format!("slave{number}"))) {
            let field = |name| line.split(',').find_map(|pair| pair.strip_prefix(name));
            if let (Some(host), Some(Ok(port @ 1..))) =
                (field("ip="), field("port=").map(str::parse))
            {
                self.all.insert((host.to_owned(), port), true);
            }
        }
    }

    fn addresses(&self) -> impl Iterator<Item = (Address, bool)> {
        let all = self.all.iter();
        all.filter_map(|((host, port), is_connected)| {
            Some((Address::new(host, *port)?, *is_connected))
        })
    }

    /// A replica that was connected at the last report.
    pub(in crate::tools) fn connected(&self) -> Option<Address> {
        let mut addresses = self.addresses();
        addresses.find_map(|(address, is_connected)| is_connected.then_some(address))
    }

    /// A replica of `server` that has become a master.
    ///
    /// # Errors
    /// A replica has disconnected and does not reply, so it may be the master. `allows_loss` makes that a warning.
    pub(in crate::tools) fn promoted(
        &self,
        server: &Target<'_>,
        allows_loss: bool,
    ) -> Result<Option<Address>, Failure> {
        let Some(id) = self.id.as_deref() else {
            return Ok(None);
        };
        let mut unreachable = Vec::new();
        for (address, is_connected) in self.addresses() {
            let replica = server.with_address(address.clone());
            match info_of(&replica) {
                Ok(info) => {
                    let field = |name| info_field(&info, name);
                    if field("role") == Some("master") && field("master_replid2") == Some(id) {
                        return Ok(Some(address));
                    }
                }
                Err(_) if is_connected => {}
                Err(error) => unreachable.push(error.message(&replica)),
            }
        }
        for reason in unreachable {
            let message = format!(
                "a replica has disconnected from {server}, and may be the master now: {reason}"
            );
            losses::report(allows_loss, &message)?;
        }
        Ok(None)
    }
}

/// Queries `INFO` once, on a new connection with a short timeout.
pub(super) fn info_of(server: &Target<'_>) -> Result<String, ConnectionError> {
    let mut connection = Connection::open(&server.with_default_timeout(members::TIMEOUT), None)?;
    members::text(&mut connection, "INFO")
}
