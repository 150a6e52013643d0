//! Identifies the data of a Marline cluster or standalone node, to detect one that has started again without them.

use crate::client::cluster_id::ClusterId;
use crate::tools::connection::Connection;
use crate::tools::failure::ConnectionError;
use crate::tools::members;

/// An id that lasts as long as the data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::tools) enum DataId {
    Cluster(String),
    Node(String),
}

impl DataId {
    /// Queries the id. `None`: the server is not Marline, or the user lacks the permission.
    pub(in crate::tools) fn read(
        connection: &mut Connection,
    ) -> Result<Option<DataId>, ConnectionError> {
        if let Some(map) = optional(members::map(connection))? {
            return Ok(Some(DataId::Cluster(map.cluster.to_string())));
        }
        // A node reports another id until it has loaded its data.
        optional(connection.call(&["DBSIZE"])?.checked("DBSIZE"))?;
        Ok(optional(members::text(connection, "SENTINEL MYID"))?.map(DataId::Node))
    }

    /// Whether this is a standalone node, and `other` the cluster that it has founded.
    pub(in crate::tools) fn has_grown_into(&self, other: &DataId) -> bool {
        let (DataId::Node(name), DataId::Cluster(number)) = (self, other) else {
            return false;
        };
        let founder = ClusterId::of_standalone(Some(name));
        (number.parse()).is_ok_and(|number| founder.matches(ClusterId::of_cluster(number)))
    }

    /// Fails if the server has another id.
    pub(in crate::tools) fn confirm(
        &self,
        connection: &mut Connection,
    ) -> Result<(), ConnectionError> {
        match (self, DataId::read(connection)?) {
            (own, Some(found)) if *own == found => Ok(()),
            // Its keys may move to shards that the tool does not follow.
            (own, Some(found)) if own.has_grown_into(&found) => Err(ConnectionError::Unexpected(
                "CLUSTER MAP",
                "the standalone node has grown into a cluster".to_owned(),
            )),
            // A member that has lost its directory joins again.
            (DataId::Cluster(_), None | Some(DataId::Node(_))) => Err(ConnectionError::Rejected(
                "CLUSTER MAP",
                b"TRYAGAIN it is not a member of the cluster".to_vec(),
            )),
            _ => Err(ConnectionError::DataLost),
        }
    }
}

/// `None` if the server does not support or permit the command.
fn optional<T>(result: Result<T, ConnectionError>) -> Result<Option<T>, ConnectionError> {
    match result {
        Err(error @ (ConnectionError::Rejected(..) | ConnectionError::Unexpected(..)))
            if !error.is_temporary() =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}
