//! The cluster in the terms of Redis Cluster.
//!
//! In Redis Cluster a node is the master of its slots or the replica of one master. Here each shard has a leader and
//! followers, and a node may lead some shards and follow in others. The replies map this as follows:
//!
//! | reply | a node that leads shards | a node that leads none |
//! |---|---|---|
//! | `CLUSTER NODES` | `master`, with all its ranges of slots | `slave` of the node that leads most of its shards |
//! | `CLUSTER SHARDS` | one entry, with the role `master` | a `replica` in that node's entry, `fail` if unreachable |
//! | `CLUSTER SLOTS` | master of its slots | a replica of that node's slots, if reachable |
//!
//! - Client libraries reject a node in two roles. People and HTTP get each shard with all of its replicas instead.
//! - Every node accepts commands for every key. While the leader of a shard is unknown or unreachable, its first
//!   reachable replica is reported as the master: it keeps commands until there is a leader.
//! - For client libraries, a node that leaves the cluster has no slots and is not listed as a replica of any.
//! - A node that is unreachable *from here* is `fail` and leads no shard.
//! - A node without replicas is a `slave` too: clients send commands on all keys to every `master`.
//! - Adjacent shards with the same leader and replicas form one range of slots.
//! - The epoch of all nodes is that of the map. There is no cluster bus, so its port is the node's own.
//!
//! [`View`] is independent of the network, so that its tests can compare it with Redis's replies.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::command::ranges::Slots;
use crate::command::route::Owners;
use crate::compact::{CollectMap, CompactSort};
use crate::config::address::Address;
use crate::slot::SLOTS;
use crate::topology::map::{Map, NodeId};
use crate::wire::reply::{Reply, ReplyFormat};

/// A node as clients see it.
struct NodeView {
    name: String,
    /// `None`: the node is lost, and another one has its address.
    address: Option<Address>,
    is_reachable: bool,
}

/// A run of slots of one shard, as clients see it.
struct ShardView {
    number: u16,
    slots: RangeInclusive<u16>,
    /// The node that clients should use; `None`: no node of the shard is a member.
    master: Option<NodeId>,
    /// The nodes of the other replicas.
    followers: Vec<NodeId>,
    /// Whether the leader is known and reachable.
    is_led: bool,
}

/// The cluster as one node sees it.
pub struct View {
    /// That node; 0 if it is not a member.
    own: NodeId,
    epoch: u64,
    nodes: BTreeMap<NodeId, NodeView>,
    shards: Vec<ShardView>,
    /// Number of the shards in use, also those that clients do not see, and whether all have a leader.
    used: (u16, bool),
    /// By shard and node: the log index up to which the node has replicated the shard, if known.
    offsets: BTreeMap<(usize, NodeId), u64>,
}

impl View {
    /// The view of a node without a map: only itself.
    pub fn of_single_node(name: &str, address: Address) -> View {
        let mut view = View {
            own: 0,
            epoch: 0,
            used: (0, false),
            nodes: BTreeMap::new(),
            shards: Vec::new(),
            offsets: BTreeMap::new(),
        };
        view.add_node(0, name, Some(address), true);
        view
    }

    /// The view of node `own`.
    pub fn new(
        (map, owners, shown): (&Map, &Owners, &Slots),
        own: NodeId,
        leader: impl Fn(u16) -> Option<NodeId>,
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> View {
        let mut view = View {
            own,
            epoch: map.epoch,
            used: (map.used_shards(), true),
            nodes: BTreeMap::new(),
            shards: Vec::new(),
            offsets: BTreeMap::new(),
        };
        for (&node, member) in &map.nodes {
            let address = Some(&member.address).filter(|_| !member.is_lost).cloned();
            let is_reachable = node == own || address.is_some() && is_reachable(node);
            view.add_node(node, &member.name, address, is_reachable);
        }
        view.used.1 = (0..owners.shards().min(view.used.0))
            .all(|it| leader(it).is_some_and(|it| view.is_reachable(it)));
        for (slots, shard) in shown.runs() {
            let voters: Vec<NodeId> = map.voters(shard).iter().map(|id| id.node()).collect();
            let shard_view = view.shard_view((shard, slots), &voters, leader(shard));
            view.shards.push(shard_view);
        }
        view
    }

    /// Adds a node.
    pub fn add_node(
        &mut self,
        node: NodeId,
        name: &str,
        address: Option<Address>,
        is_reachable: bool,
    ) {
        let name = name.to_owned();
        let known = NodeView {
            name,
            address,
            is_reachable,
        };
        self.nodes.insert(node, known);
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|known| known.is_reachable)
    }

    fn shard_view(
        &self,
        (number, slots): (u16, RangeInclusive<u16>),
        voters: &[NodeId],
        leader: Option<NodeId>,
    ) -> ShardView {
        let leader_here = leader.filter(|&node| self.is_reachable(node));
        let substitute = || voters.iter().copied().find(|&node| self.is_reachable(node));
        let is_member = |node: &NodeId| {
            let known = self.nodes.get(node);
            known.is_some_and(|known| known.address.is_some())
        };
        let unreachable = || leader.iter().chain(voters).copied().find(is_member);
        let master = leader_here.or_else(substitute).or_else(unreachable);
        let followers = voters.iter().copied();
        let mut followers: Vec<NodeId> = followers.filter(|&node| Some(node) != master).collect();
        followers.sort_unstable();
        ShardView {
            number,
            slots,
            master,
            followers,
            is_led: leader_here.is_some(),
        }
    }

    /// Removes the followers for which `is_omitted` holds.
    pub fn omit_followers(&mut self, is_omitted: impl Fn(NodeId) -> bool) {
        for shard_view in &mut self.shards {
            shard_view.followers.retain(|&node| !is_omitted(node));
        }
    }

    /// Sets the log index up to which a node has replicated a shard.
    pub fn set_offset(&mut self, shard: u16, node: NodeId, index: u64) {
        self.offsets.insert((usize::from(shard), node), index);
    }

    /// CLUSTER NODES, as of `at_ms`.
    pub fn nodes(&self, at_ms: u64) -> String {
        let ranges = self.runs_by_master();
        let mut text = String::new();
        for (&id, known) in &self.nodes {
            let led = ranges.get(&id);
            let followed = self.followed(id).filter(|_| led.is_none());
            let (ip, port) = known.endpoint();
            let peer_port = known.address.as_ref().map_or(0, Address::peer_port);
            let mut flags = String::new();
            flags.push_str(if id == self.own { "myself," } else { "" });
            flags.push_str(if followed.is_some() {
                "slave"
            } else {
                "master"
            });
            flags.push_str(if known.is_reachable { "" } else { ",fail" });
            flags.push_str(if known.address.is_some() {
                ""
            } else {
                ",noaddr"
            });
            let master = followed.and_then(|node| self.nodes.get(&node));
            let master = master.map_or("-", |known| &known.name);
            let (seen, state) = match known.is_reachable {
                true => (at_ms, "connected"),
                false => (0, "disconnected"),
            };
            let (name, epoch) = (&known.name, self.epoch);
            let line =
                format!("{name} {ip}:{port}@{peer_port} {flags} {master} 0 {seen} {epoch} {state}");
            text.push_str(&line);
            for range in led.into_iter().flatten() {
                text.push(' ');
                text.push_str(&range_text(range));
            }
            text.push('\n');
        }
        text
    }

    /// The ranges of slots of each node that leads some.
    fn runs_by_master(&self) -> BTreeMap<NodeId, Vec<RangeInclusive<u16>>> {
        let mut ranges: BTreeMap<NodeId, Vec<RangeInclusive<u16>>> = BTreeMap::new();
        for shard_view in &self.shards {
            let Some(master) = shard_view.master else {
                continue;
            };
            let ranges = ranges.entry(master).or_default();
            match ranges.last_mut() {
                Some(last) if last.end() + 1 == *shard_view.slots.start() => {
                    *last = *last.start()..=*shard_view.slots.end();
                }
                _ => ranges.push(shard_view.slots.clone()),
            }
        }
        ranges
    }

    /// The node that leads most of the shards in which this one follows, or most of all if it follows in none.
    fn followed(&self, node: NodeId) -> Option<NodeId> {
        let follows = |shard_view: &ShardView| shard_view.followers.contains(&node);
        let has_replicas = self.shards.iter().any(follows);
        let followed = self.shards.iter();
        let followed = followed.filter(|shard_view| follows(shard_view) || !has_replicas);
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for master in followed.filter_map(|shard_view| shard_view.master) {
            *counts.entry(master).or_default() += 1;
        }
        let most = counts.into_iter().rev().max_by_key(|&(_, count)| count);
        most.map(|(master, _)| master)
    }

    /// The nodes that have replicas, lead no shard, and count as the replicas of each master.
    fn replicas_by_master(&self) -> BTreeMap<NodeId, Vec<NodeId>> {
        let masters = self.runs_by_master().into_keys();
        let mut replicas: BTreeMap<NodeId, Vec<NodeId>> =
            masters.map(|it| (it, Vec::new())).collect_map();
        for &node in self.nodes.keys() {
            let follows = self.shards.iter().any(|it| it.followers.contains(&node));
            if follows
                && !replicas.contains_key(&node)
                && let Some(master) = self.followed(node)
            {
                replicas.entry(master).or_default().push(node);
            }
        }
        replicas
    }

    /// CLUSTER SLOTS.
    pub fn slots(&self, reply: &mut Reply<'_>) {
        let by_master = is_for_libraries(reply).then(|| self.replicas_by_master());
        let mut ranges: Vec<(RangeInclusive<u16>, Vec<NodeId>)> = Vec::new();
        for shard_view in &self.shards {
            let Some(master) = shard_view.master else {
                continue;
            };
            let followers = by_master
                .as_ref()
                .map_or(&shard_view.followers, |it| &it[&master]);
            let followers = followers
                .iter()
                .copied()
                .filter(|&node| self.is_reachable(node));
            let nodes: Vec<NodeId> = [master].into_iter().chain(followers).collect();
            match ranges.last_mut() {
                Some((last, same))
                    if *same == nodes && last.end() + 1 == *shard_view.slots.start() =>
                {
                    *last = *last.start()..=*shard_view.slots.end();
                }
                _ => ranges.push((shard_view.slots.clone(), nodes)),
            }
        }
        reply.array(ranges.len());
        for (range, nodes) in ranges {
            reply.array(2 + nodes.len());
            reply.int((*range.start()).into());
            reply.int((*range.end()).into());
            for node in nodes.iter().filter_map(|node| self.nodes.get(node)) {
                let (ip, port) = node.endpoint();
                reply.array(4);
                reply.bulk(ip.as_bytes());
                reply.int(port.into());
                reply.bulk(node.name.as_bytes());
                reply.map(0);
            }
        }
    }

    /// CLUSTER SHARDS.
    pub fn shards(&self, reply: &mut Reply<'_>) {
        if !is_for_libraries(reply) {
            reply.array(self.shards.len());
            for it in &self.shards {
                let slots = std::slice::from_ref(&it.slots);
                self.entry(
                    slots,
                    &[it.number.into()].into(),
                    (it.master, &it.followers),
                    reply,
                );
            }
            return;
        }
        let (ranges, replicas) = (self.runs_by_master(), self.replicas_by_master());
        let mut ranges: Vec<_> = ranges.into_iter().collect();
        ranges.compact_sort_by_key(|(_, slots)| *slots[0].start());
        reply.array(ranges.len());
        for (master, slots) in ranges {
            let shards = self
                .shards
                .iter()
                .filter(|it| it.master == Some(master))
                .map(|it| it.number.into())
                .collect();
            self.entry(&slots, &shards, (Some(master), &replicas[&master]), reply);
        }
    }

    /// An entry of CLUSTER SHARDS. The offset of a node is the sum of those in `shards`.
    fn entry(
        &self,
        slots: &[RangeInclusive<u16>],
        shards: &BTreeSet<usize>,
        (master, replicas): (Option<NodeId>, &[NodeId]),
        reply: &mut Reply<'_>,
    ) {
        reply.map(2);
        reply.bulk(b"slots");
        reply.array(2 * slots.len());
        for range in slots {
            reply.int((*range.start()).into());
            reply.int((*range.end()).into());
        }
        reply.bulk(b"nodes");
        reply.array(usize::from(master.is_some()) + replicas.len());
        for &node in master.iter().chain(replicas) {
            let offsets = shards
                .iter()
                .filter_map(|&it| self.offsets.get(&(it, node)));
            let role = if Some(node) == master {
                "master"
            } else {
                "replica"
            };
            self.replica(node, role, offsets.sum(), reply);
        }
    }

    fn replica(&self, node: NodeId, role: &str, offset: u64, reply: &mut Reply<'_>) {
        let known = self.nodes.get(&node);
        let (ip, port) = known.map_or_else(|| (String::new(), 0), NodeView::endpoint);
        let health = match self.is_reachable(node) {
            true => "online",
            false => "fail",
        };
        reply.map(7);
        reply.bulk(b"id");
        reply.bulk(known.map_or(&[], |known| known.name.as_bytes()));
        reply.bulk(b"port");
        reply.int(port.into());
        for (field, value) in [("ip", ip.as_str()), ("endpoint", &ip), ("role", role)] {
            reply.bulk(field.as_bytes());
            reply.bulk(value.as_bytes());
        }
        reply.bulk(b"replication-offset");
        reply.int(offset.cast_signed());
        reply.bulk(b"health");
        reply.bulk(health.as_bytes());
    }

    /// CLUSTER INFO. `requests`: number of forwarded commands whose response is pending.
    pub fn info(&self, requests: usize) -> String {
        let slots = |shard_view: &ShardView| shard_view.slots.len();
        let assigned: usize = self.shards.iter().map(slots).sum();
        let led = self.shards.iter().filter(|shard_view| shard_view.is_led);
        let led: usize = led.map(slots).sum();
        let is_ok = led == usize::from(SLOTS) && self.used.1;
        let unreachable = self.nodes.values().filter(|known| !known.is_reachable);
        let facts = [
            ("cluster_slots_assigned", assigned as u64),
            ("cluster_slots_ok", led as u64),
            ("cluster_slots_pfail", 0),
            ("cluster_slots_fail", (assigned - led) as u64),
            ("cluster_known_nodes", self.nodes.len() as u64),
            ("cluster_size", self.runs_by_master().len() as u64),
            ("cluster_current_epoch", self.epoch),
            ("cluster_my_epoch", self.epoch),
            ("cluster_stats_messages_sent", 0),
            ("cluster_stats_messages_received", 0),
            ("total_cluster_links_buffer_limit_exceeded", 0),
            ("marline_shards", self.used.0.into()),
            ("marline_nodes_unreachable", unreachable.count() as u64),
            ("marline_commands_forwarded", requests as u64),
        ];
        let state = if is_ok { "ok" } else { "fail" };
        let mut text = format!("cluster_state:{state}\r\n");
        for (name, value) in facts {
            text.push_str(&format!("{name}:{value}\r\n"));
        }
        text
    }
}

impl NodeView {
    /// Address and port, as Redis writes them.
    fn endpoint(&self) -> (String, u16) {
        match &self.address {
            Some(address) => (address.host().to_owned(), address.port()),
            None => (String::new(), 0),
        }
    }
}

/// Whether a reply is for a client library, and not for people or HTTP.
pub fn is_for_libraries(reply: &Reply<'_>) -> bool {
    matches!(reply.format(), ReplyFormat::Resp2 | ReplyFormat::Resp3)
}

/// A range of slots in Redis's format.
fn range_text(range: &RangeInclusive<u16>) -> String {
    match range.start() == range.end() {
        true => range.start().to_string(),
        false => format!("{}-{}", range.start(), range.end()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "cluster 00c0ffee00c0ffee\nepoch 12\nshards 4\nreplicas 3\nnext-node 5\n\
        node 1 1111111111111111111111111111111111111111 127.0.0.1:8001\n\
        node 2 2222222222222222222222222222222222222222 127.0.0.1:8002\n\
        node 3 3333333333333333333333333333333333333333 [fd00::3]:8003\n\
        node 4 4444444444444444444444444444444444444444 127.0.0.1:8002 lost\n\
        meta 1.1 2.1 3.1\n\
        shard 0 1.1 2.1 3.1\nshard 1 2.1 3.1 1.1\nshard 2 3.1 1.1 2.1\nshard 3 1.1 3.1 2.1\n";

    /// The view of node 2.
    fn view(leaders: [Option<NodeId>; 4], reachable: &[NodeId]) -> View {
        let map = Map::decode(MAP.as_bytes()).unwrap();
        let leader = |shard: u16| leaders[usize::from(shard)];
        let (owners, slots) = (Owners::new(map.shards), Slots::even(map.shards));
        View::new((&map, &owners, &slots), 2, leader, |node| {
            reachable.contains(&node)
        })
    }

    fn written(write: impl Fn(&mut Reply<'_>)) -> String {
        let mut out = Vec::new();
        write(&mut Reply::new(&mut out, ReplyFormat::Resp2));
        String::from_utf8(out).unwrap().replace("\r\n", " ")
    }

    /// The ranges of [`View::slots`], each with the ports of its nodes.
    fn ranges(view: &View) -> Vec<String> {
        let mut out = Vec::new();
        view.slots(&mut Reply::new(&mut out, ReplyFormat::Json));
        let json: serde_json::Value = serde_json::from_slice(&out).unwrap();
        let words = |range: &serde_json::Value| {
            let range = range.as_array().unwrap();
            let nodes = range[2..].iter().map(|node| node[1].to_string());
            let range = format!("{}-{}", range[0], range[1]);
            [range]
                .into_iter()
                .chain(nodes)
                .collect::<Vec<_>>()
                .join(" ")
        };
        json.as_array().unwrap().iter().map(words).collect()
    }

    #[test]
    fn leaders_are_masters_with_all_their_ranges() {
        let view = view([Some(1), Some(2), Some(3), Some(1)], &[1, 2, 3]);
        assert_eq!(
            view.nodes(1_795_654_075_354),
            "1111111111111111111111111111111111111111 127.0.0.1:8001@8001 master - 0 1795654075354 12 \
             connected 0-4095 12288-16383\n\
             2222222222222222222222222222222222222222 127.0.0.1:8002@8002 myself,master - 0 1795654075354 12 \
             connected 4096-8191\n\
             3333333333333333333333333333333333333333 fd00::3:8003@8003 master - 0 1795654075354 12 \
             connected 8192-12287\n\
             4444444444444444444444444444444444444444 :0@0 slave,fail,noaddr 1111111111111111111111111111111111111111 \
             0 0 12 disconnected\n"
        );
        assert_eq!(
            ranges(&view),
            [
                "0-4095 8001 8002 8003",
                "4096-8191 8002 8001 8003",
                "8192-12287 8003 8001 8002",
                "12288-16383 8001 8002 8003",
            ]
        );
    }

    #[test]
    fn a_node_that_leads_no_shard_is_a_slave_of_the_node_that_leads_most_of_its_shards() {
        let view = view([Some(1), Some(1), Some(3), Some(1)], &[1, 2, 3]);
        let lines = view.nodes(7);
        assert!(lines.contains(
            "8002@8002 myself,slave 1111111111111111111111111111111111111111 0 7 12 connected\n"
        ));
        assert!(lines.contains("8001@8001 master - 0 7 12 connected 0-8191 12288-16383\n"));
        assert_eq!(
            ranges(&view)[0],
            "0-8191 8001 8002 8003",
            "adjacent shards form one range"
        );
    }

    #[test]
    fn a_replica_replaces_an_unreachable_leader() {
        let view = view([Some(1), Some(2), Some(1), None], &[2, 3]);
        assert_eq!(ranges(&view), ["0-8191 8002 8003", "8192-16383 8003 8002"]);
        let lines = view.nodes(7);
        assert!(lines.contains(
            "8001@8001 slave,fail 2222222222222222222222222222222222222222 0 0 12 disconnected\n"
        ));
        let info = view.info(0);
        let facts = [
            "cluster_state:fail",
            "cluster_slots_ok:4096",
            "cluster_slots_fail:12288",
            "cluster_size:2",
        ];
        for fact in facts {
            assert!(info.contains(&format!("{fact}\r\n")), "{fact} in {info}");
        }
    }

    #[test]
    fn shards_and_slots_have_the_format_of_redis() {
        let mut view = view([Some(1), Some(2), Some(3), Some(1)], &[2, 3]);
        view.set_offset(1, 2, 42);
        let shards = written(|reply| view.shards(reply));
        let node = |name: char, port: u16, ip: &str, role: &str, offset: u64, health: &str| {
            format!(
                "*14 $2 id $40 {} $4 port :{port} $2 ip ${} {ip} $8 endpoint ${} {ip} $4 role ${} {role} \
                 $18 replication-offset :{offset} $6 health ${} {health} ",
                name.to_string().repeat(40),
                ip.len(),
                ip.len(),
                role.len(),
                health.len()
            )
        };
        let first = [
            "*2 *4 $5 slots *2 :0 :8191 $5 nodes *2 ",
            &node('2', 8002, "127.0.0.1", "master", 42, "online"),
            &node('1', 8001, "127.0.0.1", "replica", 0, "fail"),
            "*4 $5 slots *2 :8192 :16383 $5 nodes *1 ",
            &node('3', 8003, "fd00::3", "master", 0, "online"),
        ];
        assert_eq!(shards, first.concat());
        let slots = written(|reply| view.slots(reply));
        let first = format!(
            "*2 *3 :0 :8191 *4 $9 127.0.0.1 :8002 $40 {} *0 *3 ",
            "2".repeat(40)
        );
        assert!(slots.starts_with(&first), "{slots}");
    }

    #[test]
    fn libraries_get_one_entry_for_each_master() {
        let view = view([Some(1), Some(3), Some(1), Some(1)], &[1, 2, 3]);
        let shards = written(|reply| view.shards(reply));
        assert!(
            shards.starts_with("*2 *4 $5 slots *4 :0 :4095 :8192 :16383 $5 nodes *2 "),
            "{shards}"
        );
        assert_eq!(shards.matches("$4 port").count(), 3, "each node once");
    }

    #[test]
    fn a_node_without_a_map_sees_itself() {
        let view = View::of_single_node("abc", "127.0.0.1:8001".parse().unwrap());
        assert_eq!(
            view.nodes(7),
            "abc 127.0.0.1:8001@8001 myself,master - 0 7 0 connected\n"
        );
        assert_eq!(written(|reply| view.slots(reply)), "*0 ");
        assert!(
            view.info(0)
                .starts_with("cluster_state:fail\r\ncluster_slots_assigned:0\r\n")
        );
    }
}
