//! Queries at moments that random faults seldom produce.

use std::collections::BTreeSet;
use std::time::Duration;

use marline::testing::buggify::{self, Size};

use super::seed;
use super::world::World;
use super::world::plan::Plan;
use crate::sim::documents::replicas;

const SECOND: Duration = Duration::from_secs(1);

/// Three nodes with slow links and the index `i`, and the leader of `main`. Of three shards, `main` has the key `b`,
/// and another one has `c`.
fn cluster(shards: u16) -> (World, usize) {
    let mut world = World::bootstrapped(Plan {
        shards,
        ..Plan::new(seed())
    });
    world.run_for(3 * SECOND);
    assert_eq!(
        world.request(1, "FT.CREATE i ON JSON SCHEMA $[0] AS n NUMERIC"),
        "OK"
    );
    world.set_round_trips(Duration::from_millis(40));
    world.run_for(SECOND);
    let leader = world.leader(0).unwrap();
    (world, leader)
}

fn transaction(world: &mut World, node: usize, commands: [&str; 2]) -> String {
    assert_eq!(world.request(node, "MULTI"), "OK");
    assert_eq!(commands.map(|it| world.request(node, it)), ["QUEUED"; 2]);
    world.request(node, "EXEC")
}

#[test]
fn an_index_keeps_no_write_that_is_undone() {
    let (mut world, leader) = cluster(1);
    let [first, second] = [(); 2].map(|()| world.connect(leader));
    world.run_for(SECOND);
    world.send(first, "JSON.SET b $ [1]");
    world.run_for(Duration::from_millis(30));
    for follower in world.nodes().filter(|it| *it != leader) {
        world.cut(leader, follower);
    }
    world.send(second, "JSON.SET b $ [2]");
    assert_eq!(world.wait_for_line(first, SECOND).unwrap(), "OK");
    world.run_for(5 * SECOND);
    replicas::check_indexes(&mut world);
    let reply = world.request(leader % 3 + 1, "JSON.GET b");
    assert_eq!(reply, "[1]");
}

#[test]
fn a_query_finds_a_large_document_that_its_unit_has_renamed_into_main() {
    let (mut world, leader) = cluster(3);
    let set = format!("JSON.SET c $ '[7,\"{}\"]'", "x".repeat(20_000));
    assert_eq!(world.request(leader, &set), "OK");
    let reply = transaction(
        &mut world,
        leader,
        ["RENAME c b", "FT.SEARCH i '@n:[7 7]' NOCONTENT"],
    );
    assert!(
        reply.contains(" id b values *0 total_results 1 "),
        "{reply}"
    );
}

#[test]
fn a_key_expires_at_the_same_time_for_the_query_and_the_other_commands_of_a_unit() {
    let (mut world, leader) = cluster(3);
    for key in ["b", "c"] {
        let mut outcomes = BTreeSet::new();
        for ms in (20..400).step_by(20) {
            assert_eq!(
                world.request(leader, &format!("JSON.SET {key} $ [1]")),
                "OK"
            );
            assert_eq!(world.request(leader, &format!("PEXPIRE {key} {ms}")), "1");
            let reply = transaction(&mut world, leader, ["FT.SEARCH i *", &format!("DEL {key}")]);
            let is_found = reply.contains("total_results 1");
            assert_eq!(
                is_found,
                reply.ends_with(" 1"),
                "{key} with {ms} ms: {reply}"
            );
            outcomes.insert(is_found);
        }
        assert_eq!(outcomes.len(), 2, "{key} has expired always or never");
    }
}

#[test]
fn a_deletion_that_has_begun_never_drops_the_next_index_of_its_alias() {
    let (mut world, leader) = cluster(3);
    let client = world.connect(leader);
    let fill = "EVAL \"for n = 1, 300 do redis.call('HSET', '{b}' .. n, 'n', n) end\" 1 b";
    assert_eq!(
        world.request(leader, "FT.CREATE new PREFIX 1 c SCHEMA n TAG"),
        "OK"
    );
    assert_eq!(world.request(leader, "HSET c n 1"), "1");
    let mut outcomes = BTreeSet::new();
    for ms in (0..180).step_by(20) {
        world.request(leader, "FT.CREATE old PREFIX 1 {b} SCHEMA n TAG");
        world.request(leader, fill);
        assert_eq!(world.request(leader, "FT.ALIASUPDATE a old"), "OK");
        world.run_for(SECOND);
        world.send(client, "FT.DROPINDEX a DD");
        world.run_for(Duration::from_millis(ms));
        assert_eq!(world.request(leader, "FT.ALIASUPDATE a new"), "OK");
        let reply = world.wait_for_line(client, 5 * SECOND).unwrap();
        assert!(
            reply == "OK" || reply.contains("index has changed"),
            "{reply}"
        );
        assert_eq!(world.request(leader, "EXISTS c"), "1", "after {ms} ms");
        outcomes.insert(reply);
        world.request(leader, "FT.DROPINDEX old");
    }
    assert_eq!(outcomes.len(), 2, "{outcomes:?}");
}

#[test]
fn a_deletion_that_a_failover_repeats_continues_only_with_its_own_index() {
    for (shards, tag, target) in [(1, "b", "new"), (3, "c", "new"), (3, "c", "old")] {
        let (mut world, leader) = cluster(shards);
        let (entrance, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let fill = format!("for n = 1, 300 do redis.call('HSET', '{{{tag}}}' .. n, 'n', n) end");
        world.request(leader, &format!("EVAL \"{fill}\" 1 {tag}"));
        assert_eq!(world.request(leader, "HSET kept n 1"), "1");
        for command in [
            "FT.CREATE new PREFIX 1 kept SCHEMA n TAG",
            "FT.CREATE old PREFIX 1 { SCHEMA n TAG",
            "FT.ALIASADD a old",
        ] {
            assert_eq!(world.request(leader, command), "OK");
        }
        let client = world.connect(entrance);
        world.run_for(SECOND);
        world.send(client, "FT.DROPINDEX a DD");
        let has_deleted = |it: &World, node| it.node(node).unwrap().engine.keyspace.len() < 301;
        assert!(world.run_within(5 * SECOND, |it| (1..=3).any(|node| has_deleted(it, node))));
        // The first deletions reach the followers, and the last unit does not begin.
        world.run_for(Duration::from_micros(500));
        world.pause(leader);
        world.run_for(Duration::from_millis(30));
        world.pause(entrance);
        world.kill(leader);
        world.start(leader);
        world.run_for(3 * SECOND);
        assert_eq!(
            world.request(other, &format!("FT.ALIASUPDATE a {target}")),
            "OK"
        );
        world.resume(entrance);
        let reply = world.wait_for_line(client, 10 * SECOND).unwrap();
        assert_eq!(world.request(other, "EXISTS kept"), "1", "{shards} shards");
        let expected = if target == "old" {
            "OK"
        } else {
            "index has changed"
        };
        assert!(reply.contains(expected), "{shards} shards: {reply}");
    }
}

#[test]
fn the_health_shows_a_graph_that_is_built_and_a_failover_prefers_a_ready_replica() {
    for turn in 0..2 {
        let (mut world, leader) = cluster(1);
        let followers = Vec::from_iter(world.nodes().filter(|it| *it != leader));
        let (slow, ready) = (followers[turn], followers[1 - turn]);
        // Its graphs wait for their files, as on a disk that stalls.
        world
            .node_mut(slow)
            .unwrap()
            .indexes
            .stall_graph_files(true);
        let field = "v VECTOR HNSW 8 TYPE UINT8 DIM 4 DISTANCE_METRIC L2 EF_CONSTRUCTION 10";
        assert_eq!(
            world.request(leader, &format!("FT.CREATE v SCHEMA {field}")),
            "OK"
        );
        world.request(
            leader,
            "EVAL \"for n = 1000, 2200 do redis.call('HSET', n, 'v', n) end\" 0",
        );
        world.run_for(5 * SECOND);
        let health = world.request(leader, "INFO NODES");
        assert!(health.contains("has added 0 % of the vectors"), "{health}");
        assert_eq!(world.request(leader, "FAILOVER"), "OK");
        assert_eq!(world.leader(0), Some(ready));
    }
}

#[test]
fn a_sole_replica_of_main_serves_no_query_until_its_node_has_loaded_the_layout() {
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        replicas: 1,
        ..Plan::new(seed())
    });
    let main = world.leader(0).unwrap();
    assert_eq!(world.request(main, "FT.CREATE i SCHEMA n NUMERIC"), "OK");
    assert_eq!(world.request(main, "HSET b n 1"), "1");
    assert_eq!(world.request(main, "CLUSTER RESHARD 3"), "OK");
    // The new shards are created, but no step gives them the index.
    world.pause_commands(main, 3 * SECOND, false);
    world.run_for(2 * SECOND);
    assert!(world.leader(1).is_some_and(|it| it != main));
    assert_eq!(world.layout().unwrap().shards, 1, "a step has been taken");
    world.kill(main);
    world.steady_disk(main, SECOND / 10);
    world.start(main);
    // Until it has the layout, the node counts all shards of its directory, although the new ones lack the index.
    world.run_until("the log is replayed", |it| {
        it.node(main).unwrap().engine.owners().shards() == 3 && it.leader(0).is_some()
    });
    replicas::check_leaders(&mut world);
    let query = "FT.SEARCH i * NOCONTENT";
    let early = world.connect_silently(main);
    world.send(early, query);
    let reply = world.wait_for_line(early, SECOND).unwrap();
    assert!(reply.starts_with("-LOADING"), "{reply}");
    world.run_until("the move has ended", |it| {
        replicas::check_leaders(it);
        it.layout().is_some_and(|it| it.moves.is_empty())
    });
    let reply = world.request(main, query);
    assert!(reply.contains(" total_results 1 "), "{reply}");
}

#[test]
fn a_job_stops_as_soon_as_its_request_has_ended() {
    let (mut world, leader) = cluster(1);
    let follower = leader % 3 + 1;
    let document = format!("JSON.SET a $ {:?}", Vec::from_iter(0..500)).replace(", ", ",");
    assert_eq!(world.request(leader, &document), "OK");
    world.set_round_trips(Duration::from_millis(1));
    buggify::set(Size::Job, Some(1));
    let stop_flag = |world: &World| {
        let mut all = world.node(leader)?.waiting.requests.carried.values();
        all.find_map(|it| Some(it.document.as_ref()?.task.stop.clone()))
    };
    world.slow_disk(leader, Some(2 * SECOND));
    let client = world.connect(follower);
    world.send(client, "JSON.GET a $[?(@>498)]");
    world.run_until("the job has begun", |world| stop_flag(world).is_some());
    let stop = stop_flag(&world).unwrap();
    assert_eq!(world.request(follower, "CLUSTER FAILOVER"), "OK");
    world.run_until("the request has left", |world| stop_flag(world).is_none());
    assert!(stop.is_set());
    world.slow_disk(leader, None);
    let reply = world.wait_for_line(client, 5 * SECOND).unwrap();
    assert!(reply.contains("[499]"), "{reply}");
    world.run_for(3 * SECOND);
    assert_eq!(world.incarnation(leader), 1);
}
