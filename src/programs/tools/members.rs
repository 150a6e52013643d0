//! Queries to a member of a cluster: its name, its cluster map, and the state of its replicas.
//!
//! `CLUSTER MAP` returns a [`crate::topology::map`]. `REPL STATUS` returns a line for each replica:
//!
//! ```text
//!   shard=3 role=leader leader=1 term=2 index=90 commit=90 applied=90 keys=41 last_term=2 lag-2=0 lag-3=12(away)
//! ```
//!
//! Unknown words are ignored, so that later versions can add some. A node that has left its cluster is not notified and
//! still returns its last map. Only the other nodes know whether it is a member.

use std::thread;
use std::time::Duration;

use super::connection::{Connection, Reply, Target};
use super::failure::ConnectionError;
use super::failure::Failure;
use crate::topology::map::{META, Map, Member, NodeId};
use crate::wire::decode::Value;

/// Default timeout for connecting to a member, and for each of its replies.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// A replica, as reported by its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Replica {
    /// Its shard, or [`META`].
    pub(super) shard: u16,
    pub(super) is_leader: bool,
    /// Whether it leads, or has contact with a leader.
    pub(super) has_leader: bool,
    pub(super) term: u64,
    /// Indices of its last entry, and of the last applied one.
    pub(super) index: u64,
    pub(super) applied: u64,
    /// Term of its last entry.
    pub(super) last_term: u64,
    /// Number of keys, also of the meta shard.
    pub(super) keys: u64,
    /// Of a leader: the number of log entries that each follower lags behind.
    pub(super) lags: Vec<(NodeId, u64)>,
}

impl Replica {
    /// Parses a line of `REPL STATUS`.
    pub(super) fn parse(line: &str) -> Option<Replica> {
        let (mut shard, mut keys) = (None, None);
        let (mut is_leader, mut has_leader, mut lags) = (false, false, Vec::new());
        let (mut term, mut index, mut applied, mut last_term) = (0, 0, 0, 0);
        for word in line.split(' ') {
            let (name, value) = word.split_once('=')?;
            match name {
                "shard" if value == "meta" => shard = Some(META),
                "shard" => shard = Some(value.parse().ok()?),
                "role" => is_leader = value == "leader",
                "leader" => has_leader = value != "-",
                "term" => term = value.parse().ok()?,
                "index" => index = value.parse().ok()?,
                "applied" => applied = value.parse().ok()?,
                "keys" => keys = Some(value.parse().ok()?),
                "last_term" => last_term = value.parse().ok()?,
                _ => {
                    if let Some(node) = name.strip_prefix("lag-") {
                        let entries = value.trim_end_matches("(away)");
                        lags.push((node.parse().ok()?, entries.parse().ok()?));
                    }
                }
            }
        }
        Some(Replica {
            shard: shard?,
            is_leader,
            has_leader,
            term,
            index,
            applied,
            last_term,
            keys: keys?,
            lags,
        })
    }
}

/// Returns the name of the node of `target`, and its cluster map.
///
/// # Errors
/// It is not in a cluster, or does not reply.
pub(super) fn name_and_map(
    target: &Target<'_>,
    connection: &mut Connection,
) -> Result<(String, Map), Failure> {
    let name = name(connection);
    let result = name.and_then(|name| Ok((name, map(connection)?)));
    result.map_err(|error| match error {
        ConnectionError::Rejected(_, text) => {
            let text = String::from_utf8_lossy(&text);
            Failure::error(
                match text.starts_with("NOPERM") || text.starts_with("NOAUTH") {
                    true => format!("{target}: {text}"),
                    false => format!("{target} is not in a cluster: {text}"),
                },
            )
        }
        error => error.into(),
    })
}

/// The version and the commit of a node, as far as it reports them.
pub(super) type Release = [Option<String>; 2];

/// The cluster map, the replicas and the release of a member; `None` if another node has its address.
type MemberState = Result<Option<(Map, Vec<Replica>, Release)>, ConnectionError>;

/// Queries all of these members in parallel.
pub(super) fn query_all(
    target: &Target<'_>,
    members: &[(NodeId, Member)],
) -> Vec<(NodeId, MemberState)> {
    thread::scope(|scope| {
        let queries: Vec<_> = members
            .iter()
            .map(|(node, member)| (*node, scope.spawn(move || query(target, member))))
            .collect();
        queries
            .into_iter()
            .map(|(node, query)| (node, query.join().unwrap_or(Ok(None))))
            .collect()
    })
}

fn query(target: &Target<'_>, member: &Member) -> MemberState {
    // The name identifies the member, and thereby its cluster.
    let target = target.with_address(member.address.clone()).unchecked();
    let mut connection = Connection::open(&target, None)?;
    if name(&mut connection)? != member.name {
        return Ok(None);
    }
    let (map, replicas) = (map(&mut connection)?, replicas(&mut connection)?);
    // The user may lack the permission.
    let info = text(&mut connection, "INFO SERVER").unwrap_or_default();
    let field = |name| {
        info.lines()
            .find_map(|line| line.strip_prefix(name))
            .map(str::to_owned)
    };
    Ok(Some((
        map,
        replicas,
        ["marline_version:", "marline_commit:"].map(field),
    )))
}

/// Returns the name of the node.
pub(super) fn name(connection: &mut Connection) -> Result<String, ConnectionError> {
    text(connection, "CLUSTER MYID")
}

/// Returns the cluster map of the node.
pub(super) fn map(connection: &mut Connection) -> Result<Map, ConnectionError> {
    let command = "CLUSTER MAP";
    let text = text(connection, command)?;
    Map::decode(text.as_bytes()).map_err(|reason| ConnectionError::Unexpected(command, reason))
}

/// Returns the replicas on the node.
pub(super) fn replicas(connection: &mut Connection) -> Result<Vec<Replica>, ConnectionError> {
    let command = "REPL STATUS";
    let unexpected = |reason: &str| ConnectionError::Unexpected(command, reason.to_owned());
    let Value::Array(lines) = value(connection, command)? else {
        return Err(unexpected("not an array"));
    };
    let parse = |line: &Value| match line {
        Value::Bulk(line) => Replica::parse(&String::from_utf8_lossy(line)),
        _ => None,
    };
    let replicas: Option<Vec<Replica>> = lines.iter().map(parse).collect();
    replicas.ok_or_else(|| unexpected("a line is invalid"))
}

/// Sends a command without quoted arguments, and returns the text of its reply.
pub(super) fn text(
    connection: &mut Connection,
    command: &'static str,
) -> Result<String, ConnectionError> {
    match value(connection, command)? {
        Value::Bulk(text) | Value::Verbatim { text, .. } => {
            Ok(String::from_utf8_lossy(&text).into_owned())
        }
        _ => {
            let reason = "not a string".to_owned();
            Err(ConnectionError::Unexpected(command, reason))
        }
    }
}

/// Sends a command without quoted arguments, and returns its reply.
pub(super) fn value(
    connection: &mut Connection,
    command: &'static str,
) -> Result<Value, ConnectionError> {
    match connection.execute(command, &[])? {
        Reply::Value(value) => Ok(value),
        Reply::Line(_) | Reply::Json(_) => {
            let reason = "not in RESP".to_owned();
            Err(ConnectionError::Unexpected(command, reason))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_repl_status_is_parsed_as_a_replica() {
        let line = "shard=3 role=leader leader=1 term=2 index=90 commit=90 applied=90 keys=41 lag-2=0 \
                    lag-3=12(away) last_term=1 later=words";
        let leader = Replica {
            shard: 3,
            is_leader: true,
            has_leader: true,
            term: 2,
            index: 90,
            applied: 90,
            last_term: 1,
            keys: 41,
            lags: vec![(2, 0), (3, 12)],
        };
        assert_eq!(Replica::parse(line), Some(leader));
        let meta = Replica {
            shard: META,
            is_leader: false,
            has_leader: false,
            term: 0,
            index: 0,
            applied: 0,
            last_term: 0,
            keys: 2,
            lags: Vec::new(),
        };
        let line = "shard=meta role=learner leader=- term=0 index=0 commit=0 applied=0 keys=2";
        assert_eq!(Replica::parse(line), Some(meta));
        for line in [
            "",
            "shard=3",
            "shard=x keys=1",
            "shard=3 keys=1 lag-2=x",
            "words",
        ] {
            assert_eq!(Replica::parse(line), None, "{line}");
        }
    }
}
