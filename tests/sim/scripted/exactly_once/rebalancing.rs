//! The balancer moves clients between nodes that work: it repeats no request, and keeps their order and state.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::settings::seed;
use crate::sim::moves;
use crate::sim::world::plan::Plan;
use crate::sim::world::{Client, World};

/// Keys of a client, and its requests in flight.
const KEYS: usize = 20;

/// A client of the balancer that always has requests in flight. It increments its keys in turn, in database 3.
struct Counter {
    client: Client,
    prefix: String,
    sent: usize,
    expected: VecDeque<String>,
}

impl Counter {
    fn new(world: &mut World, prefix: String) -> Counter {
        let client = world.connect_to_balancer();
        world.send(client, "SELECT 3");
        Counter {
            client,
            prefix,
            sent: 0,
            expected: ["+OK".to_owned()].into(),
        }
    }

    fn step(&mut self, world: &mut World) {
        while let Some(line) = world.line(self.client) {
            assert_eq!(Some(line.trim()), self.expected.pop_front().as_deref());
        }
        assert!(!world.is_closed(self.client), "{} is closed", self.prefix);
        // One at a time, so that the replies never arrive all at once.
        if self.expected.len() < KEYS {
            let key = format!("{}{}", self.prefix, self.sent % KEYS);
            world.send(self.client, &format!("INCR {key}"));
            (self.expected).push_back(format!(":{}", self.sent / KEYS + 1));
            self.sent += 1;
        }
    }
}

/// Four nodes with one shard that can be spread over five others, and a balancer.
pub(super) fn cluster() -> World {
    let mut world = World::bootstrapped(Plan {
        nodes: 4,
        shards: 1,
        resolution_ns: 1_000_000,
        ..Plan::new(seed())
    });
    assert_eq!(world.request(1, "CLUSTER RESHARD 6"), "OK");
    moves::finish(&mut world);
    world.start_balancer_with(1);
    world.run_for(Duration::from_secs(3));
    world.set_round_trips(Duration::from_millis(30));
    world
}

fn counters(world: &mut World, prefix: &str, count: usize) -> Vec<Counter> {
    let counter = |number| Counter::new(world, format!("{prefix}{number}:"));
    (0..count).map(counter).collect()
}

fn run(world: &mut World, counters: &mut [Counter], ms: u64) {
    for _ in 0..ms / 10 {
        counters.iter_mut().for_each(|it| it.step(world));
        world.run_for(Duration::from_millis(10));
    }
}

fn spread(world: &mut World, counters: &mut [Counter]) {
    assert_eq!(world.request(1, "CLUSTER SPREAD c: FORCE"), "OK");
    while world.layout().is_none_or(|it| !it.moves.is_empty()) {
        run(world, counters, 100);
    }
}

/// Checks that every client still gets replies.
fn check_progress(world: &mut World, counters: &mut [Counter]) {
    let before: Vec<usize> = counters.iter().map(|it| it.sent).collect();
    run(world, counters, 1_500);
    for (counter, before) in counters.iter().zip(before) {
        assert!(counter.sent > before + KEYS, "{} waits", counter.prefix);
    }
}

#[test]
fn busy_clients_are_divided_after_a_spread_and_those_of_main_stay_with_its_leader() {
    let mut world = cluster();
    let mut all = counters(&mut world, "c:", 8);
    all.extend(counters(&mut world, "queue:", 1));
    run(&mut world, &mut all, 300);
    let main = world.leader(0).unwrap();
    assert_eq!(world.nodes_of_balanced_clients(), [main; 9]);
    spread(&mut world, &mut all);
    run(&mut world, &mut all, 2_500);
    check_progress(&mut world, &mut all);
    let nodes = world.nodes_of_balanced_clients();
    assert_eq!(BTreeSet::from_iter(&nodes).len(), 4, "{nodes:?}");
    assert_eq!(nodes[8], main);
    assert_eq!(world.balancer_counters().repeated.get(), 0);
}

#[test]
fn a_client_with_one_tag_goes_to_the_leader_of_its_shard() {
    let mut world = cluster();
    spread(&mut world, &mut []);
    let tag = |number| format!("{{c:{number}}}");
    let mut all: Vec<Counter> = (0..4).map(|it| Counter::new(&mut world, tag(it))).collect();
    run(&mut world, &mut all, 2_500);
    let leader = |number| world.leader(world.shard_of(&tag(number))).unwrap();
    assert_eq!(world.nodes_of_balanced_clients(), [0, 1, 2, 3].map(leader));
}

#[test]
fn no_request_is_repeated_when_a_node_stops_soon_after_a_move() {
    let mut world = cluster();
    let mut all = counters(&mut world, "c:", 4);
    spread(&mut world, &mut all);
    run(&mut world, &mut all, 1_000);
    let node = world.nodes_of_balanced_clients()[0];
    world.stop(node);
    while world.is_up(node) {
        run(&mut world, &mut all, 100);
    }
    check_progress(&mut world, &mut all);
    assert_eq!(world.balancer_counters().repeated.get(), 0);
}
