//! Five nodes that exchange the messages of their leases.

use super::*;

const SECOND: Nanos = 1_000_000_000;

/// A map of five nodes with one shard. The catalog differs in each epoch.
fn map(epoch: u64, meta: &str, shard: &str) -> Map {
    let node = |number| format!("node {number} {number:040} 127.0.0.1:800{number}\n");
    let nodes: String = (1..=5).map(node).collect();
    let text = format!(
        "cluster 0000000000000001\nepoch {epoch}\nshards 1\nreplicas 3\nnext-node 6\n{nodes}meta {meta}\n\
         shard 0 {shard}\nuser u{epoch} on\n"
    );
    Map::decode(text.as_bytes()).unwrap()
}

/// `meta` on the nodes 1 to 3, the shard on 3 to 5.
fn spread(epoch: u64) -> Map {
    map(epoch, "1.1 2.1 3.1", "3.1 4.1 5.1")
}

struct Cluster {
    now: Nanos,
    leases: BTreeMap<NodeId, Lease>,
}

impl Cluster {
    /// Five nodes that have this map and have just exchanged grants.
    fn new(map: &Map) -> Cluster {
        let leases = BTreeMap::new();
        let mut cluster = Cluster { now: 0, leases };
        (1..=5).for_each(|node| cluster.start(node, map));
        cluster.connect(&[1, 2, 3, 4, 5]);
        cluster
    }

    fn clocks(&self) -> Clocks {
        let (now, wall_ms) = (self.now, self.now / 1_000_000);
        Clocks { now, wall_ms }
    }

    fn at(&mut self, node: NodeId) -> &mut Lease {
        self.leases.get_mut(&node).unwrap()
    }

    fn start(&mut self, node: NodeId, map: &Map) {
        let random = fastrand::Rng::with_seed(self.now + u64::from(node)).u64(..);
        self.leases.insert(node, Lease::new(self.now, random));
        self.store(&[node], map);
    }

    fn store(&mut self, nodes: &[NodeId], map: &Map) {
        for &node in nodes {
            self.at(node).on_map(node, map);
            self.at(node).on_persisted(map.epoch);
        }
    }

    fn message(&mut self, from: NodeId, to: NodeId) -> Message {
        let clocks = self.clocks();
        self.at(from).advance(clocks);
        self.at(from).message_for(to, false)
    }

    /// Each of these nodes begins a round, and they exchange messages until nothing changes.
    fn connect(&mut self, nodes: &[NodeId]) {
        let clocks = self.clocks();
        for &node in nodes {
            self.at(node).begin_round(clocks);
        }
        for &from in nodes.repeat(3).iter() {
            for &to in nodes.iter().filter(|&&to| to != from) {
                let message = self.message(from, to);
                self.at(to).on_message(clocks.now, from, message);
            }
        }
    }

    fn remaining(&self, node: NodeId) -> Nanos {
        self.leases[&node].remaining(self.clocks())
    }
}

#[test]
fn a_message_is_parsed_from_its_text_and_malformed_ones_are_rejected() {
    let parse = |text: &str| Message::parse(text.split(' ').map(str::as_bytes));
    let text = format!("1 {} 3 4 5 1", u64::MAX);
    assert_eq!(parse(&text).unwrap().to_string(), text);
    assert_eq!(parse("1 2 3 4 5"), None);
    assert_eq!(parse("1 2 3 -4 5 0"), None);
}

#[test]
fn a_change_that_all_nodes_have_is_confirmed_without_a_delay() {
    let mut cluster = Cluster::new(&spread(1));
    cluster.store(&[1, 2, 3, 4, 5], &spread(2));
    assert_eq!(cluster.at(1).confirmed(), 1);
    cluster.connect(&[1, 2, 3, 4, 5]);
    assert_eq!(cluster.at(1).confirmed(), 2);
}

#[test]
fn a_silent_node_delays_a_change_until_its_lease_has_ended() {
    let mut cluster = Cluster::new(&spread(1));
    cluster.store(&[1, 2, 3, 4], &spread(2));
    cluster.now = LEASE_NANOS;
    cluster.connect(&[1, 2, 3, 4]);
    assert_eq!((cluster.remaining(5), cluster.at(1).confirmed()), (0, 1));
    cluster.now = GRANT_NANOS;
    cluster.connect(&[1, 2, 3, 4]);
    assert_eq!(cluster.at(1).confirmed(), 2);
}

#[test]
fn a_grant_counts_only_when_its_holder_has_the_epoch_of_the_grantor() {
    let mut cluster = Cluster::new(&spread(1));
    cluster.store(&[4], &spread(2));
    cluster.now = 3 * SECOND;
    cluster.connect(&[4, 5]);
    assert_eq!(cluster.remaining(5), 0);
    assert_eq!(cluster.at(5).source(|_| true), Some(4));
    assert_eq!(cluster.at(5).source(|_| false), None);
    cluster.now += SECOND / 2;
    cluster.store(&[5], &spread(2));
    assert_eq!(cluster.remaining(5), LEASE_NANOS - SECOND / 2);
}

#[test]
fn a_shard_beyond_a_partition_keeps_its_leases_and_prevents_confirmations() {
    let mut cluster = Cluster::new(&spread(1));
    cluster.store(&[1, 2, 3], &spread(2));
    cluster.now = 60 * SECOND;
    cluster.connect(&[1, 2, 3]);
    cluster.connect(&[4, 5]);
    assert_eq!(cluster.remaining(5), LEASE_NANOS);
    assert_eq!(cluster.at(1).confirmed(), 1);
}

#[test]
fn a_map_that_is_not_on_disk_is_not_settled() {
    let mut cluster = Cluster::new(&spread(1));
    (1..=5).for_each(|node| cluster.at(node).on_map(node, &spread(2)));
    cluster.connect(&[1, 2, 3, 4, 5]);
    assert_eq!(cluster.at(1).confirmed(), 1);
}

#[test]
fn a_restarted_node_honours_the_grants_that_it_has_forgotten() {
    let mut cluster = Cluster::new(&spread(1));
    cluster.now = 60 * SECOND;
    cluster.connect(&[4, 5]);
    cluster.start(4, &spread(1));
    cluster.store(&[1, 2, 3, 4], &spread(2));
    cluster.connect(&[1, 2, 3, 4]);
    assert_eq!(cluster.remaining(5), LEASE_NANOS);
    assert_eq!(cluster.at(1).confirmed(), 1);
}

#[test]
fn a_lease_ends_by_the_wall_clock_if_the_monotonic_one_stood_still() {
    let mut cluster = Cluster::new(&spread(1));
    let (now, wall_ms) = (0, LEASE_NANOS / 1_000_000);
    assert_eq!(cluster.at(5).remaining(Clocks { now, wall_ms }), 0);
}

#[test]
fn while_a_replica_moves_a_quorum_of_the_former_ones_is_not_enough() {
    let moving = map(2, "1.1 2.1 3.1", "3.1 4.1 5.1 > 3.1 4.1 1.2");
    let mut cluster = Cluster::new(&moving);
    cluster.now = 3 * SECOND;
    cluster.connect(&[4, 5]);
    assert_eq!(cluster.remaining(5), 0);
    cluster.connect(&[3, 4]);
    assert_eq!(cluster.remaining(4), LEASE_NANOS);
    assert!(cluster.at(4).is_settled_by(&moving.placements[0]));
    cluster.at(4).on_map(
        4,
        &Map {
            epoch: 3,
            ..moving.clone()
        },
    );
    assert!(!cluster.at(4).is_settled_by(&moving.placements[0]));
}

#[test]
fn a_node_outside_of_the_map_gets_grants_until_the_catalog_changes() {
    let mut cluster = Cluster::new(&spread(1));
    let message = cluster.message(5, 1);
    assert!(cluster.at(1).on_message_of_other(0, message));
    cluster.store(&[1, 2, 3, 4, 5], &spread(2));
    assert!(!cluster.at(1).on_message_of_other(0, message));
    cluster.connect(&[1, 2, 3, 4, 5]);
    assert!(!cluster.at(1).is_settled() && cluster.at(2).is_settled());
}

/// Messages are delayed, maps arrive in any order of nodes, and nodes restart with the map on their disk.
#[test]
fn no_node_has_a_lease_with_an_epoch_before_a_confirmed_one() {
    let (mut confirmations, mut leases) = (0, 0);
    for seed in 0..60 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let shard = ["3.1 4.1 5.1", "4.1 5.1", "5.1"][seed as usize % 3];
        let maps: Vec<Map> = (1..=12).map(|it| map(it, "1.1 2.1 3.1", shard)).collect();
        let mut cluster = Cluster::new(&maps[0]);
        let mut links = BTreeMap::<(NodeId, NodeId), VecDeque<Message>>::new();
        let (mut confirmed, mut silent) = (1, 0);
        for _ in 0..3_000 {
            let (node, other, clocks) = (rng.u32(1..=5), rng.u32(1..=5), cluster.clocks());
            let (epoch, persisted) = (cluster.at(node).epoch, cluster.at(node).persisted);
            match rng.u32(..300) {
                0 => silent = node,
                1 => {
                    links.retain(|&(from, to), _| from != node && to != node);
                    cluster.start(node, &maps[persisted as usize - 1]);
                }
                2..30 => cluster.now += rng.u64(..SECOND / 8),
                _ if node == silent || node == other => {}
                30..36 => cluster
                    .at(node)
                    .on_map(node, &maps[(confirmed as usize).min(11)]),
                36..46 => cluster.at(node).on_persisted(epoch),
                46..70 => cluster.at(node).begin_round(clocks),
                70..170 => {
                    let message = cluster.message(node, other);
                    links.entry((node, other)).or_default().push_back(message);
                }
                _ => {
                    if let Some(message) = links.entry((other, node)).or_default().pop_front() {
                        cluster.at(node).on_message(clocks.now, other, message);
                    }
                }
            }
            confirmed = confirmed.max(cluster.at(node).confirmed());
            for node in (1..=5).filter(|&node| cluster.remaining(node) > 0) {
                assert!(cluster.leases[&node].epoch >= confirmed, "seed {seed}");
                leases += 1;
            }
        }
        confirmations += confirmed - 1;
    }
    assert!(
        confirmations > 60 && leases > 60_000,
        "{confirmations}, {leases}"
    );
}
