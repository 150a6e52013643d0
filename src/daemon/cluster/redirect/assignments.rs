//! The message `SMIGRATED sequence [[source, target, slots] …]`, which assigns the slots of the other masters.
//!
//! node-redis applies the entries in their order. It removes a source that has no slot left, and reports an error if a
//! target is a known node without slots. Messages of several nodes may overlap and differ. So among several masters,
//! **a node that node-redis knows keeps a slot until it departs.** Every node accepts every key, so that costs only the
//! forwarding of a few commands. A member that is down or departs too gets no slot, and is removed as a further source.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use crate::config::address::Address;
use crate::node::peers::Peers;
use crate::node::peers::notices::Table;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;
use crate::wire::reply::{self, ReplyFormat};

use super::turns;

/// The distance between the *reserved* slots of a member. Those that it has stay with it while it is no master.
const RESERVED_STEP: u16 = 256;
/// The time within which the messages of other nodes have given this one its new slots.
const EXCHANGE: Nanos = 10_000_000_000;

/// The slots of each target, in ascending order.
type Targets = BTreeMap<NodeId, Vec<u16>>;

/// The message for libraries that read the slots again.
pub(super) fn usual(peers: &Peers) -> Option<Vec<u8>> {
    let targets = other_masters(peers, peers.notices.table.as_ref()?);
    Some(encode(
        peers,
        &entries(peers, &text(own_address(peers)), &targets),
    ))
}

/// The current table, in which members that stay replace the other masters. `None` if no member stays.
fn lasting_table(peers: &Peers) -> Option<Table> {
    let (mut table, map) = (peers.notices.table.clone()?, peers.map.as_ref()?);
    let own = peers.own.node;
    for (&shard, master) in &mut table.masters {
        if *master != own && !turns::stays(peers, *master) {
            let voters = map.voters(shard).iter().map(|it| it.node());
            let mut members = voters.chain(map.nodes.keys().copied());
            *master = members.find(|&it| it != own && turns::stays(peers, it))?;
        }
    }
    Some(table)
}

/// The message for node-redis. `is_certain`: the client has named that library.
pub(super) fn for_node_redis(now: Nanos, peers: &Peers, is_certain: bool) -> Option<Vec<u8>> {
    let table = &lasting_table(peers)?;
    let own = peers.own.node;
    let members = peers.map.as_ref()?.nodes.keys().copied();
    let without_slots = members.filter(|&it| !table.has_master(it));
    let others = (without_slots.clone()).filter(|&it| it != own && table.is_departing);
    let mut targets = other_masters(peers, table);
    if table.masters.len() == 1 {
        // The client may still have several masters.
        let sources = once(own).chain(others.filter(|_| is_certain));
        return Some(encode(peers, &removals(peers, sources, &targets)));
    }
    let (staying, gone): (Vec<NodeId>, Vec<NodeId>) =
        others.partition(|&it| turns::stays(peers, it));
    if table.is_departing {
        // This node may have any slot in the client's table, so none can be left out.
        for member in staying {
            let slot = first_reserved(member);
            targets
                .values_mut()
                .for_each(|slots| slots.retain(|&it| it != slot));
            targets.insert(member, vec![slot]);
        }
    } else {
        let mut reserved: BTreeSet<u16> = without_slots.map(first_reserved).collect();
        if peers
            .notices
            .exchanged_at
            .is_some_and(|at| now - at < EXCHANGE)
        {
            reserved.insert(first_reserved(own));
        }
        for slots in targets.values_mut() {
            slots.retain(|it| !reserved.contains(&(it % RESERVED_STEP)));
        }
    }
    targets.retain(|_, slots| !slots.is_empty());
    // An earlier target may take all former slots of a later one, so each first gets one of its new slots. The port has
    // a leading zero there, because the library merges the entries of equal sources.
    let firsts = targets
        .iter()
        .map(|(&member, slots)| (member, slots[slots.len() - 1..].to_vec()));
    let address = own_address(peers);
    let mut all = entries(
        peers,
        &format!("{}:0{}", address.host(), address.port()),
        &firsts.collect(),
    );
    all.extend(removals(peers, once(own).chain(gone), &targets));
    Some(encode(peers, &all))
}

/// The entries for each source. node-redis removes those that have no slot afterwards.
fn removals(
    peers: &Peers,
    sources: impl Iterator<Item = NodeId>,
    targets: &Targets,
) -> Vec<[String; 3]> {
    let address = |member| match member == peers.own.node {
        true => Some(own_address(peers)),
        false => address_of(peers, member),
    };
    let addresses = sources.filter_map(address);
    addresses
        .flat_map(|it| entries(peers, &text(it), targets))
        .collect()
}

fn first_reserved(member: NodeId) -> u16 {
    (member % NodeId::from(RESERVED_STEP)) as u16
}

fn other_masters(peers: &Peers, table: &Table) -> Targets {
    let mut targets = Targets::new();
    for (slots, shard) in table.slots.runs() {
        if let Some(&master) = table
            .masters
            .get(&shard)
            .filter(|&&it| it != peers.own.node)
        {
            targets.entry(master).or_default().extend(slots);
        }
    }
    targets
}

fn address_of(peers: &Peers, member: NodeId) -> Option<&Address> {
    Some(&peers.map.as_ref()?.nodes.get(&member)?.address)
}

fn own_address(peers: &Peers) -> &Address {
    address_of(peers, peers.own.node).unwrap_or(&peers.own.address)
}

fn text(address: &Address) -> String {
    format!("{}:{}", address.host(), address.port())
}

fn entries(peers: &Peers, source: &str, targets: &Targets) -> Vec<[String; 3]> {
    let entry = |(&member, slots): (&NodeId, &Vec<u16>)| {
        let ranges = slots.chunk_by(|one, next| one + 1 == *next);
        let ranges: Vec<String> = ranges
            .map(|it| format!("{}-{}", it[0], it[it.len() - 1]))
            .collect();
        Some([
            source.to_owned(),
            text(address_of(peers, member)?),
            ranges.join(","),
        ])
    };
    targets.iter().filter_map(entry).collect()
}

fn encode(peers: &Peers, entries: &[[String; 3]]) -> Vec<u8> {
    reply::encoded(ReplyFormat::Resp3, |push| {
        push.push(3);
        push.bulk(b"SMIGRATED");
        push.int(peers.notices.sequence);
        push.array(entries.len());
        for entry in entries {
            push.array(entry.len());
            for word in entry {
                push.bulk(word.as_bytes());
            }
        }
    })
}
