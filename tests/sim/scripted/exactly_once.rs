//! The loss of a leader is a pause for the clients of a surviving node and of the balancer.

mod bursts;
mod rebalancing;
mod shared;

use std::time::Duration;

use super::once::Once;
use super::seed;
use super::world::plan::Plan;
use super::world::{Entrance, World};

fn run_for(world: &mut World, clients: &mut Once, ms: u64) {
    let end = world.net.now() + ms * 1_000_000;
    while world.net.now() < end {
        clients.run(world);
        world.run_within(Duration::from_millis(5), World::take_has_received);
    }
}

/// Runs clients through a fault of the leader, at a moment when they wait for replies. Returns their longest pause.
fn fail_leader(
    world: &mut World,
    fault: fn(&mut World, usize),
    repair: fn(&mut World, usize),
) -> Duration {
    let leader = world.leader(0).unwrap();
    let [one, other] = [1, 2].map(|step| Entrance::Node((leader + step - 1) % 3 + 1));
    let mut clients = Once::new(&[Entrance::Balancer, one, other].repeat(4));
    run_for(world, &mut clients, 500);
    world.run_until("a client waits", |world| {
        clients.run(world);
        clients.is_waiting()
    });
    world.run_for(Duration::from_micros(world.net.random() % 3_000));
    fault(world, leader);
    run_for(world, &mut clients, 4_000);
    repair(world, leader);
    run_for(world, &mut clients, 2_500);
    assert_eq!(clients.interruptions, [""; 0]);
    assert!(clients.replies > 1_000, "{} replies", clients.replies);
    clients.disconnect_all(world);
    // Their last commands may still be on their way.
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.request(1, "FLUSHALL"), "OK");
    Duration::from_nanos(clients.longest_ns)
}

#[test]
fn no_client_gets_an_error_or_runs_a_command_twice_while_leaders_fail() {
    type Step = fn(&mut World, usize);
    let faults: [(Step, Step); 5] = [
        (World::kill, World::start),
        (World::crash, World::start),
        (World::vanish, World::start),
        (World::pause, World::resume),
        (World::isolate, |world, _| world.heal()),
    ];
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        snapshot_interval: Some(Duration::from_secs(1)),
        ..Plan::new(seed())
    });
    world.start_balancer();
    world.run_for(Duration::from_secs(1));
    for (fault, repair) in faults.repeat(4) {
        let pause = fail_leader(&mut world, fault, repair);
        assert!(pause < Duration::from_secs(3), "a pause of {pause:?}");
        world.wait_until_replicas_are_equal();
    }
}

#[test]
fn a_rolling_restart_behind_the_balancer_pauses_no_client_for_300_ms() {
    let mut world = World::bootstrapped(Plan::new(seed()));
    world.start_balancer();
    world.run_for(Duration::from_secs(1));
    let mut clients = Once::new(&[Entrance::Balancer; 8]);
    for node in [1, 2, 3, 1, 2, 3] {
        run_for(&mut world, &mut clients, 3_000);
        world.stop(node);
        while world.is_up(node) {
            run_for(&mut world, &mut clients, 10);
        }
        world.start(node);
    }
    assert_eq!(clients.interruptions, [""; 0]);
    assert!(
        clients.longest_ns < 300_000_000,
        "{} ns",
        clients.longest_ns
    );
}

#[test]
fn a_read_after_watch_is_not_older_than_the_watch_at_the_next_leader() {
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        ..Plan::new(seed())
    });
    let (old, time) = (world.leader(0).unwrap(), Duration::from_secs(9));
    assert_eq!(world.request(old, "SET w 1"), "OK");
    let (writer, watcher) = (world.connect(old), world.connect(old));
    world.isolate(old);
    // The reply to WATCH waits for the commit of this write, which never comes.
    world.send(writer, "SET w 2");
    world.run_for(Duration::from_millis(5));
    world.send(watcher, "WATCH w\nGET w");
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.request(old % 3 + 1, "SET w 3"), "OK");
    world.heal();
    let lines = [(); 2].map(|()| world.wait_for_line(watcher, time).unwrap_or_default());
    assert_eq!(lines, ["OK", "3"]);
}

#[test]
fn a_pipeline_that_outlasts_several_leaders_runs_once() {
    const UNITS: usize = 400;
    for is_balanced in [true, false] {
        let mut world = World::bootstrapped(Plan {
            shards: 3,
            db: 0,
            ..Plan::new(seed())
        });
        world.start_balancer();
        world.run_for(Duration::from_secs(3));
        world.set_round_trips(Duration::from_millis(40));
        let entrance = world.leader(2).unwrap();
        let client = match is_balanced {
            true => world.connect_to_balancer(),
            false => world.connect(entrance),
        };
        // Each unit borrows a key, which takes several round trips.
        let unit = "EVAL \"redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])\" 2 b c";
        world.send(client, &[unit; UNITS].join("\n"));
        let victims = (1..=3).filter(|&node| is_balanced || node != entrance);
        for node in victims.cycle().take(8) {
            world.run_for(Duration::from_secs(3));
            world.kill(node);
            world.run_for(Duration::from_secs(1));
            world.start(node);
        }
        for count in 1..=UNITS {
            let line = world.wait_for_line(client, Duration::from_secs(9));
            let number = line.and_then(|it| it.trim_matches([':', '\r']).parse().ok());
            assert_eq!(number, Some(count), "through the balancer: {is_balanced}");
        }
    }
}
