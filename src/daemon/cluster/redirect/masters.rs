//! The slots and masters that clients are shown.
//!
//! A node has no Raft state of a shard without a local replica. So each member sends `LEADS shard term …` to the others
//! when its shards change. That serves the replies to clients and the plans of SQL: requests find their leader by
//! themselves.

use std::time::Duration;

use crate::cluster::forwarding::forward;
use crate::command::ranges::{Ranges, Slots};
use crate::command::route::Owners;
use crate::node::clients::client::Clients;
use crate::node::peers::frames::{self, Head};
use crate::node::peers::{Cluster, Peers};
use crate::node::{Config, Engine, Node};
use crate::topology::map::{META, Member, NodeId};
use crate::wire::number;
use crate::wire::request::{Args, OwnedArgs};

/// The shortest `timeout` with which a client of a balancer may have several connections.
const IDLE_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// Ticks after which `LEADS` is repeated.
const REPEAT_TICKS: u64 = 20;

/// The owners of the keys after the running move, as soon as its shards exist.
fn ranges(owners: &Owners) -> Ranges {
    match owners.layout() {
        None => Ranges::first(owners.shards()),
        Some(it) if it.boundary.preparing > 0 && it.boundary.left > 0 => it.from.clone(),
        Some(it) => it.to.clone(),
    }
}

/// Whether each key is in the shard that the [`routes`] name.
pub fn are_routes_exact(engine: &Engine) -> bool {
    engine
        .owners()
        .layout()
        .is_none_or(|it| it.moves.is_empty() && it.to.pinned.is_empty() && it.to.stayed.is_empty())
}

/// The shard that cluster clients are shown for each slot.
pub fn slots(node: &Node) -> Slots {
    let shards = node.cluster.place().map_or(0, |(map, _)| map.shards);
    let spread = (node.config.values.get("cluster-masters") == "all")
        .then(|| ranges(node.engine.owners()))
        .filter(|it| it.prefixes.values().any(|&is_spread| is_spread) && it.slots.shards <= shards);
    spread.map_or_else(|| node.engine.owners().shown_slots(), |it| it.slots)
}

/// The leader of a shard, as far as this node knows or the members have announced.
pub fn leader(node: &Node, shard: u16) -> Option<NodeId> {
    let peers = node.cluster.peers()?;
    let claims = peers.leaders.terms.range((shard, 0)..=(shard, NodeId::MAX));
    let claims = claims.filter(|&(&(_, member), _)| peers.is_reachable(member));
    let announced = claims.max_by_key(|(_, term)| **term).map(|(it, _)| it.1);
    announced
        .filter(|_| node.engine.keyspace.is_absent(shard))
        .or_else(|| forward::leader_of(node, shard))
}

/// Whether a member is reachable and does not leave.
pub fn stays(peers: &Peers, member: NodeId) -> bool {
    let known = peers.map.as_ref().and_then(|map| map.nodes.get(&member));
    known.is_some_and(Member::is_active) && (member == peers.own.node || peers.is_reachable(member))
}

/// The first replica of a shard whose node [`stays`].
pub fn substitute(peers: &Peers, shard: u16) -> Option<NodeId> {
    let voters = peers.map.as_ref()?.voters(shard).iter();
    voters.map(|it| it.node()).find(|&it| stays(peers, it))
}

/// The master of a shard for client libraries: its leader, or another replica as soon as that leaves the cluster.
/// So clients have the whole time of the removal to turn to other nodes.
pub fn master(node: &Node, shard: u16) -> Option<NodeId> {
    let (peers, leader) = (node.cluster.peers()?, leader(node, shard)?);
    let member = peers.map.as_ref()?.nodes.get(&leader);
    match member.is_some_and(Member::is_active) {
        true => Some(leader),
        false => substitute(peers, shard).or(Some(leader)),
    }
}

/// The fields of `INFO ROUTES`, each a list: whether the percent-encoded prefixes are spread, the shard from each slot
/// on, and the member that is the [`master`] of each shard.
pub fn routes(node: &Node) -> [(&'static str, Vec<String>); 3] {
    let ranges = ranges(node.engine.owners());
    let encoded = |&byte: &u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    let prefixes = ranges.prefixes.iter().map(|(prefix, &is_spread)| {
        let prefix: String = prefix.iter().map(encoded).collect();
        format!("{prefix}={}", u8::from(is_spread))
    });
    let runs = ranges.slots.runs();
    let slots = runs.map(|(slots, shard)| format!("{}={shard}", slots.start()));
    let shards = 0..ranges.slots.shards.min(node.engine.keyspace.count());
    let leaders = shards.filter_map(|shard| Some(format!("{shard}={}", master(node, shard)?)));
    [
        ("marline_prefixes", prefixes.collect()),
        ("marline_slots", slots.collect()),
        ("marline_leaders", leaders.collect()),
    ]
}

/// How many further connections balancers may open for clients of other nodes; if negative, they close so many.
///
/// They must not take the places of other clients. And a client's first connection must not time out while it uses
/// another one.
pub fn spare_clients(clients: &Clients, config: &Config) -> i64 {
    let options = &config.options;
    let is_limited = options.clients_per_address_max > 0
        || options.idle_timeout.is_some_and(|it| it < IDLE_TIMEOUT_MIN);
    let places = if is_limited {
        0
    } else {
        options.clients_max / 2
    };
    places as i64 - clients.admitted_count() as i64
}

/// At every tick: sends the shards that this node leads on the links that lack them, unless every member has all
/// shards.
pub fn announce(engine: &Engine, cluster: &mut Cluster) {
    let (keyspace, Some(peers)) = (&engine.keyspace, cluster.peers_mut()) else {
        return;
    };
    let led = keyspace
        .replicas()
        .filter(|it| it.is_leader() && it.number() != META);
    let own: Vec<(u16, u64)> = led.map(|it| (it.number(), it.hard_state().term)).collect();
    if (peers.map.as_ref()).is_none_or(|it| it.nodes.len() <= it.replicas.into()) {
        return;
    }
    // A member ignores the request until its map has the sender.
    let is_due = peers.ticks.is_multiple_of(REPEAT_TICKS);
    if own != peers.leaders.own || is_due {
        peers.leaders.own.clone_from(&own);
        peers.leaders.version += 1;
    }
    let version = peers.leaders.version;
    for (_, link) in peers.other_links() {
        if link.announced.leaders < version {
            link.announced.leaders = version;
            let mut request = OwnedArgs::default();
            request.push(b"LEADS");
            for number in own.iter().flat_map(|&(shard, term)| [shard.into(), term]) {
                request.push(number.to_string().as_bytes());
            }
            frames::put_request(&mut link.requests, Head::of_node(0), request.args());
        }
    }
}

/// LEADS: replaces the shards that a member has announced.
pub fn on_announced(cluster: &mut Cluster, sender: Option<NodeId>, args: Args<'_>) {
    let (Some(sender), Some(peers)) = (sender, cluster.peers_mut()) else {
        return;
    };
    let numbers: Vec<Option<u64>> = args.skip(1).iter().map(number::parse_u64).collect();
    let claim = |pair: &[Option<u64>]| Some(((u16::try_from(pair[0]?).ok()?, sender), pair[1]?));
    let terms = &mut peers.leaders.terms;
    terms.retain(|&(_, member), _| member != sender);
    terms.extend(numbers.chunks_exact(2).filter_map(claim));
}
