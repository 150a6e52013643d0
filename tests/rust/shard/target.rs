//! The steps of the planner in random clusters with zones and unreachable members.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::collections::BTreeSet;

use fastrand::Rng;
use marline::config::address::Address;
use marline::topology::map::Map;
use marline::topology::plan;
use marline::topology::target::Absences;
use marline::topology::zones;

use crate::settings::seed;

fn member(number: u32, host: u32) -> (String, Address) {
    (
        format!("{number:040}"),
        Address::new(&format!("host-{host}"), 8000 + number as u16).unwrap(),
    )
}

/// A cluster that was placed on one host, and whose members have then moved to these.
fn moved(hosts: &[u32], shards: u16, replicas: u8) -> Map {
    let members = (1..).zip(hosts).map(|(number, _)| member(number, 0));
    let mut map = plan::bootstrap(1, shards, replicas, members.collect()).unwrap();
    for (node, &host) in map.nodes.values_mut().zip(hosts) {
        let number = (1..).find(|&it| member(it, 0).0 == node.name).unwrap();
        node.address = member(number, host).1;
    }
    map
}

/// Number of groups that lose their majority with one zone.
fn weak_groups(map: &Map) -> usize {
    let zones = map.zones();
    map.every_placement()
        .filter_map(|(_, it)| zones::indispensable(&zones, it))
        .count()
}

/// Takes all steps, and checks that each is safe.
fn finish(mut map: Map, absences: &Absences) -> Map {
    for _ in 0..20 * (map.shards + 2) {
        let Some(next) = plan::next(&map, absences) else {
            return map;
        };
        next.check().unwrap();
        let Some((shard, placement)) = next.every_placement().find(|(_, it)| it.next.is_some())
        else {
            map = next;
            continue;
        };
        let after = placement.next.as_ref().unwrap();
        let down: Vec<_> = after
            .iter()
            .filter(|it| absences.unreachable.contains(&it.node()))
            .collect();
        let is_safe =
            down.len() * 2 < after.len() && down.iter().all(|it| placement.replicas.contains(it));
        assert!(is_safe, "{absences:?}\n{}", next.encode());
        map = plan::complete(&next, shard).unwrap();
    }
    panic!("the steps do not end: {absences:?}\n{}", map.encode());
}

#[test]
fn six_nodes_on_three_hosts_get_even_shares_and_tolerate_any_host() {
    let map = moved(&[1, 1, 2, 2, 3, 3], 16, 3);
    assert!(weak_groups(&map) > 0);
    let map = finish(map, &Absences::default());
    assert_eq!(weak_groups(&map), 0);
    for node in 1..=6 {
        assert_eq!(
            map.replicas_on(node)
                .iter()
                .filter(|(shard, _)| *shard < 16)
                .count(),
            8
        );
    }
}

#[test]
fn steps_are_safe_and_end_with_separate_zones_whatever_happens() {
    for seed in seed() * 1_000..seed() * 1_000 + 400 {
        let mut rng = Rng::with_seed(seed);
        let count = rng.u32(1..6);
        let hosts: Vec<u32> = (0..rng.usize(3..10)).map(|_| rng.u32(..count)).collect();
        let mut map = moved(&hosts, rng.u16(1..12), 3);
        for _ in 0..6 {
            let (name, address) = member(map.next_node, rng.u32(..count));
            match rng.u8(..3) {
                0 => map = plan::join(&map, &name, &address, |_| true).unwrap(),
                1 => {
                    map = plan::leave(&map, rng.choice(map.active_nodes()).unwrap()).unwrap_or(map);
                }
                _ => map.replicas = [1, 2, 3, 3, 3, 4, 5, 7][rng.usize(..8)],
            }
            let unreachable: BTreeSet<_> = map
                .nodes
                .keys()
                .copied()
                .filter(|_| rng.u8(..5) == 0)
                .collect();
            let overdue = unreachable.iter().copied().filter(|_| rng.bool()).collect();
            map = finish(
                map,
                &Absences {
                    unreachable,
                    overdue,
                    too_small: BTreeSet::new(),
                },
            );
        }
        let map = finish(map, &Absences::default());
        assert_eq!(plan::moves(&map).changes, 0, "seed {seed}");
        let zones: BTreeSet<_> = map.zones().into_values().collect();
        if zones.len() >= 3 && map.replicas == 3 {
            assert_eq!(weak_groups(&map), 0, "seed {seed}\n{}", map.encode());
        }
    }
}

#[test]
fn a_node_that_is_too_small_gets_no_missing_replica_of_one_of_several_shards() {
    for (shards, expected) in [(4, vec![1, 3]), (1, vec![1, 2, 3])] {
        let member = |node: u16| {
            (
                format!("{node:040x}"),
                format!("127.0.0.1:{node}").parse().unwrap(),
            )
        };
        let mut map = plan::bootstrap(1, shards, 3, (1..=3).map(member).collect()).unwrap();
        for placement in &mut map.placements {
            placement.replicas.retain(|it| it.node() == 1);
        }
        let absences = Absences {
            too_small: [2].into(),
            ..Absences::default()
        };
        while let Some(next) = plan::next(&map, &absences) {
            map = (0..shards)
                .find_map(|shard| plan::complete(&next, shard))
                .unwrap_or(next);
        }
        for shard in 0..shards {
            let nodes: BTreeSet<u32> = map.voters(shard).iter().map(|it| it.node()).collect();
            assert_eq!(Vec::from_iter(nodes), expected, "{shards} shards");
        }
    }
}
