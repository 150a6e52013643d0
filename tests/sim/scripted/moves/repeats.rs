//! A balancer repeats a pipeline whose keys have moved: only a request that has failed before fails again.

use super::{SECOND, attempt, begin_half, cluster, keys, reply, run_move, seed, send};
use crate::sim::moves;
use crate::sim::world::plan::Plan;
use crate::sim::world::{Client, World};

/// The guard of a second connection, which repeats the requests 1 and 2.
const REPEATING: &str = r#"8:2 "\x01\x02""#;

/// Sends requests to a node, on a connection with this guard.
fn guarded(world: &mut World, node: usize, guard: &str, requests: &str) -> Client {
    let client = send(world, node, &format!("REPL GUARD {guard}"));
    assert!(reply(world, client).starts_with("OK"));
    world.send(client, requests);
    client
}

#[test]
fn a_crash_during_or_after_a_move_rejects_no_pipelined_write() {
    for (is_finished, nth) in [true, false]
        .into_iter()
        .flat_map(|it| [(it, 0), (it, 1), (it, 2)])
    {
        let mut world = cluster("always");
        run_move(&mut world, 1, "SPREAD c:");
        world.start_balancer();
        world.run_for(2 * SECOND);
        begin_half(&mut world, "RESHARD 5");
        if is_finished {
            moves::finish(&mut world);
        }
        let client = world.connect_to_balancer();
        world.send(client, &format!("SELECT {}", world.plan().db));
        assert_eq!(reply(&mut world, client).trim(), "+OK");
        let node = world.nodes_of_balanced_clients()[0];
        let slow = world.nodes().filter(|&it| it != node).nth(nth).unwrap();
        world.cut(node, slow);
        let round: Vec<String> = keys().take(40).map(|it| format!("INCR {it}")).collect();
        world.send(client, &[&round[..], &round].concat().join("\n"));
        world.run_for(SECOND * 2 / 5);
        world.crash(node);
        for expected in [":2", ":3"].into_iter().flat_map(|it| [it; 40]) {
            assert_eq!(
                reply(&mut world, client).trim(),
                expected,
                "{is_finished} {nth}"
            );
        }
    }
}

#[test]
fn a_request_that_has_not_arrived_runs_in_the_shard_of_a_later_one() {
    let mut world = cluster("always");
    run_move(&mut world, 1, "SPREAD c:");
    let [one, other] = [1, 2].map(|shard| keys().find(|it| world.shard_of(it) == shard).unwrap());
    let first = attempt(&mut world, "8:1", &format!("REPL ONCE 1 9:2 INCR {one}"));
    assert_eq!(reply(&mut world, first), "2");
    run_move(&mut world, 1, "RESHARD 2");
    assert_eq!(world.shard_of(&other), 1);
    let requests = format!("REPL ONCE 2 9:1 INCR {other}\nREPL ONCE 2 9:2 INCR {one}");
    let second = attempt(&mut world, REPEATING, &requests);
    assert_eq!([(); 2].map(|()| reply(&mut world, second)), ["2", "2"]);
}

#[test]
fn a_rejected_write_does_not_follow_a_later_one_at_the_next_leader_or_owner() {
    for (is_forwarded, is_moved) in [(false, false), (true, false), (true, true)] {
        let mut world = cluster("always");
        run_move(&mut world, 1, "SPREAD c:");
        let leader = world.leader(world.shard_of("c:0")).unwrap();
        let node = if is_forwarded { leader % 4 + 1 } else { leader };
        assert_eq!(world.request(1, "ACL SETUSER default -getset"), "OK");
        let requests = "REPL ONCE 1 9:1 GETSET c:0 old\nREPL ONCE 1 9:2 SET c:0 new";
        let first = guarded(&mut world, node, "8:1", requests);
        assert!(reply(&mut world, first).starts_with("-NOPERM"));
        assert_eq!(reply(&mut world, first), "OK");
        assert_eq!(world.request(1, "ACL SETUSER default +getset"), "OK");
        if is_moved {
            run_move(&mut world, 1, "GATHER c:");
        }
        // Only the log has the mark afterwards.
        world.nodes().for_each(|it| world.crash(it));
        world.nodes().for_each(|it| world.start(it));
        world.run_for(5 * SECOND);
        let second = attempt(&mut world, REPEATING, "REPL ONCE 2 9:1 GETSET c:0 old");
        assert!(reply(&mut world, second).starts_with("-TRYAGAIN"));
        assert_eq!(world.request(1, "GET c:0"), "new");
    }
}

#[test]
fn a_write_without_space_does_not_follow_a_later_one_at_the_next_leader() {
    let mut world = cluster("always");
    run_move(&mut world, 1, "SPREAD c:");
    let shard = world.shard_of("c:0");
    world.nodes().for_each(|it| world.limit_disk(it, Some(0)));
    let filler = format!("APPEND c:0 {}", "x".repeat(1_000));
    assert!((0..2_000).any(|_| {
        world.run_for(SECOND / 5);
        world.request(1, &filler).starts_with("-NOSPACE")
    }));
    let leader = world.leader(shard).unwrap();
    let replicas = world.nodes_with_replica(shard);
    let node = world.nodes().find(|it| !replicas.contains(it)).unwrap();
    for follower in replicas.into_iter().filter(|&it| it != leader) {
        world.cut(leader, follower);
    }
    let first = guarded(
        &mut world,
        node,
        "8:1",
        &format!("REPL ONCE 1 9:1 {filler}"),
    );
    assert!(reply(&mut world, first).starts_with("-NOSPACE"));
    world.crash(leader);
    world.nodes().for_each(|it| world.limit_disk(it, None));
    world.run_for(5 * SECOND);
    world.send(first, "REPL ONCE 1 9:2 SET c:0 new");
    assert_eq!(reply(&mut world, first), "OK");
    world.heal();
    world.start(leader);
    world.run_for(3 * SECOND);
    run_move(&mut world, node, "GATHER c:");
    let second = guarded(
        &mut world,
        node,
        REPEATING,
        &format!("REPL ONCE 2 9:1 {filler}"),
    );
    let error = reply(&mut world, second);
    assert!(error.starts_with("-TRYAGAIN"), "{error}");
    assert_eq!(world.request(node, "GET c:0"), "new");
}

/// Restarts all nodes at once.
fn restart_all(world: &mut World) {
    world.nodes().for_each(|it| world.crash(it));
    world.nodes().for_each(|it| world.start(it));
    world.run_for(8 * SECOND);
}

#[test]
fn an_unmarked_request_follows_a_later_one() {
    let mut world = World::bootstrapped(Plan {
        nodes: 3,
        shards: 1,
        sync: "always",
        ..Plan::new(seed())
    });
    run_move(&mut world, 1, "RESHARD 3");
    // The first request of each session has no mark, so it has not arrived.
    let requests = "REPL ONCE 1 9:2 SET stays new\nREPL ONCE 1 10:2 SET c:0 new";
    let first = attempt(&mut world, "8:1", requests);
    assert_eq!([(); 2].map(|()| reply(&mut world, first)), ["OK", "OK"]);
    run_move(&mut world, 1, "SPREAD c:");
    (0..2).for_each(|_| restart_all(&mut world));
    for request in ["9:1 SET stays old", "10:1 SET c:0 old"] {
        let second = attempt(&mut world, REPEATING, &format!("REPL ONCE 2 {request}"));
        assert_eq!(reply(&mut world, second), "OK", "{request}");
    }
}
