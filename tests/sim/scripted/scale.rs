//! A cluster of a hundred nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use marline::testing::failpoint::{self, Point};

use super::seed;
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);
const NODES: usize = 100;
const SHARDS: u16 = 1_000;
const KEYS: usize = 3_000;

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|it| format!("c:{it}"))
}

fn report_idle_costs(world: &mut World) {
    let received = || failpoint::hits()[&Point::MessageReceived] as usize;
    world.run_for(2 * SECOND);
    let before = received();
    world.run_for(SECOND);
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let resident_kb: usize = status
        .split_whitespace()
        .skip_while(|it| *it != "VmRSS:")
        .nth(1)
        .unwrap()
        .parse()
        .unwrap();
    println!(
        "an idle node: {} Raft messages in a second, {} kB with its simulated disk and network",
        (received() - before) / NODES,
        resident_kb / NODES
    );
}

#[test]
#[ignore = "takes minutes: scripts/verify hundred"]
fn a_hundred_nodes_spread_over_a_thousand_shards_lose_a_zone_and_heal() {
    let mut world = World::bootstrapped(Plan {
        nodes: NODES,
        shards: 1,
        zones: 5,
        resolution_ns: 10_000_000,
        ..Plan::new(seed())
    });
    let pairs: String = keys().map(|key| format!(" {key} 1")).collect();
    assert_eq!(world.request(1, &format!("MSET{pairs}")), "OK");
    println!("{} ms: bootstrapped", world.net.now() / 1_000_000);
    assert_eq!(world.request(1, &format!("CLUSTER RESHARD {SHARDS}")), "OK");
    assert_eq!(world.request(1, "CLUSTER SPREAD c:"), "OK");
    world.run_until("the keys are spread", |it| {
        it.layout().unwrap().moves.is_empty()
    });
    println!("{} ms: spread", world.net.now() / 1_000_000);
    let owners: BTreeSet<u16> = keys().map(|key| world.shard_of(&key)).collect();
    assert!(owners.len() > usize::from(SHARDS) / 2);
    report_idle_costs(&mut world);

    let lost: Vec<usize> = world
        .nodes()
        .filter(|node| (node - 1) / 2 % 5 == 1)
        .collect();
    lost.iter().for_each(|&node| world.crash(node));
    let client = world.connect(1);
    keys().for_each(|key| world.send(client, &format!("INCR {key}")));
    keys().for_each(|_| assert_eq!(world.wait_for_line(client, 15 * SECOND).unwrap(), "2"));
    println!(
        "{} ms: wrote all keys without a zone",
        world.net.now() / 1_000_000
    );
    lost.iter().for_each(|&node| world.start(node));
    world.run_for(5 * SECOND);
    for shard in 0..SHARDS {
        assert_eq!(
            (world.replicas(shard).len(), world.replica_difference(shard)),
            (3, None)
        );
    }
    assert_eq!(world.request(lost[0], "DBSIZE"), KEYS.to_string());
}
