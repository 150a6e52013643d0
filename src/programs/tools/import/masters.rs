//! The masters of a Redis Cluster and their slots, from `CLUSTER NODES`:
//!
//! ```text
//!   id ip:port@bus-port[,hostname] flags id-of-master ping pong epoch link slot first-last [slot->-id] …
//! ```

use std::ops::RangeInclusive;

use crate::compact::CompactSort;
use crate::config::address::Address;
use crate::slot::SLOTS;
use crate::tools::connection::{Connection, Target};
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::members;
use crate::tools::transfer::link::{Link, info_field};
use crate::tools::transfer::slots::Slots;

/// Why an import cannot be complete.
pub(super) const SLOTS_MOVE: &str = "slots of the source cluster are moving between its masters; import it while it is not resharded";

/// A line of `CLUSTER NODES`.
#[derive(Debug, PartialEq, Eq)]
struct Node {
    id: String,
    /// `None`: a node that has never met another one does not know its address.
    address: Option<Address>,
    is_myself: bool,
    master: String,
    slots: Vec<RangeInclusive<u16>>,
    is_migrating: bool,
}

impl Node {
    fn parse(line: &str) -> Option<Node> {
        let words: Vec<&str> = line.split(' ').collect();
        let (address, names) = words.get(1)?.split_once('@').unwrap_or((words[1], ""));
        let (ip, port) = address.rsplit_once(':')?;
        let host = names.split(',').nth(1).filter(|name| !name.is_empty());
        let (moving, ranges): (Vec<&str>, _) =
            words.get(8..)?.iter().partition(|it| it.starts_with('['));
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        let mut slots: Vec<RangeInclusive<u16>> =
            ranges.into_iter().map(range).collect::<Option<_>>()?;
        slots.compact_sort_by_key(|range| *range.start());
        Some(Node {
            id: words[0].to_owned(),
            address: Address::new(host.unwrap_or(ip), port.parse().ok()?)
                .filter(|_| !ip.is_empty()),
            is_myself: words[2].split(',').any(|flag| flag == "myself"),
            master: words[3].to_owned(),
            slots,
            is_migrating: !moving.is_empty(),
        })
    }
}

/// The nodes of the cluster of a server.
fn nodes(source: &mut Link<'_>) -> Result<Vec<Node>, Failure> {
    let reply = source.execute(0, "CLUSTER NODES", &[])?;
    let nodes = reply
        .text()
        .and_then(|text| text.lines().map(Node::parse).collect());
    nodes.ok_or_else(|| source.unexpected("CLUSTER NODES"))
}

/// The slots whose keys a node of a cluster has.
pub(super) fn slots(source: &mut Link<'_>) -> Result<Slots, Failure> {
    let nodes = nodes(source)?;
    let myself = nodes.iter().find(|node| node.is_myself);
    let master = myself.map(|myself| {
        nodes
            .iter()
            .find(|node| node.id == myself.master)
            .unwrap_or(myself)
    });
    match master {
        Some(master) if master.is_migrating => Err(Failure::error(SLOTS_MOVE)),
        Some(master) => Ok(Slots::Only(master.slots.clone())),
        None => Err(source.unexpected("CLUSTER NODES")),
    }
}

/// Whether a server is in a Redis Cluster. One that lacks `INFO` is older than those.
pub(super) fn is_in_cluster(source: &Target<'_>) -> Result<bool, ConnectionError> {
    match members::text(&mut Connection::open(source, None)?, "INFO cluster") {
        Ok(info) => Ok(info_field(&info, "cluster_enabled") == Some("1")),
        Err(ConnectionError::Rejected(_, text)) if text.starts_with(b"ERR unknown command") => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// The masters of the cluster of `source`, with their slots.
pub(super) fn all<'o>(
    source: &Target<'o>,
    link: &mut Link<'_>,
) -> Result<Vec<(Target<'o>, Slots)>, Failure> {
    let mut nodes = nodes(link)?;
    if nodes.iter().any(|node| node.is_migrating) {
        return Err(Failure::error(SLOTS_MOVE));
    }
    nodes.retain(|node| !node.slots.is_empty());
    let count: usize = nodes
        .iter()
        .flat_map(|node| &node.slots)
        .map(ExactSizeIterator::len)
        .sum();
    if count != usize::from(SLOTS) {
        return Err(Failure::error(format!(
            "{source}: only {count} of {SLOTS} slots have a master"
        )));
    }
    let target = |node: Node| match node.address.filter(|_| !node.is_myself) {
        Some(address) => (source.with_address(address), Slots::Only(node.slots)),
        None => (source.clone(), Slots::Only(node.slots)),
    };
    Ok(nodes.into_iter().map(target).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_cluster_nodes_is_parsed() {
        let node = Node::parse(
            "ab 10.0.0.1:7000@17000,db1 myself,master - 0 0 1 connected 9 0-5 [6->-cd]",
        );
        let expected = Node {
            id: "ab".to_owned(),
            address: Address::new("db1", 7000),
            is_myself: true,
            master: "-".to_owned(),
            slots: vec![0..=5, 9..=9],
            is_migrating: true,
        };
        assert_eq!(node, Some(expected));
        let alone = Node::parse("ab :7000@17000 myself,master - 0 0 0 connected");
        assert_eq!(alone.map(|node| node.address), Some(None));
        assert_eq!(Node::parse("ab 10.0.0.1:7000@17000 master"), None);
    }
}
