//! The order of pipelined commands of one client, for any distribution of leaders, and `CLIENT ACK`.

use super::script::{play_bootstrapped, play_in};
use super::seed;
use super::world::World;
use super::world::plan::Plan;

#[test]
fn pipelined_commands_run_in_order() {
    let mut world = World::bootstrapped(Plan::new(seed()));
    for node in world.nodes() {
        let client = world.connect(node);
        for text in [
            "SET a 1", "GET a", "SET a 2", "GET a", "INCR b", "GET b", "INCR b", "GET b",
        ] {
            world.send(client, text);
        }
        let timeout = std::time::Duration::from_secs(5);
        let received: Vec<String> = (0..8)
            .filter_map(|_| world.wait_for_line(client, timeout))
            .collect();
        let b = |count: usize| (2 * (node - 1) + count).to_string();
        let expected = ["OK", "1", "OK", "2", &b(1), &b(1), &b(2), &b(2)];
        assert_eq!(received, expected, "node {node}");
    }
}

#[test]
fn an_isolated_leader_acknowledges_writes_with_client_ack_leader() {
    for seed in seed()..seed() + 3 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             other is follower of a
             node old: CLIENT ACK LEADER -> OK
             node old: SET a 2 -> OK
             # Other clients see it after its commit.
             sleep 100 ms
             node other: GET a -> 2
             partition old from rest
             node old: SET a 3 -> OK
             # The reply to INCR is unknown before it is applied, so this waits.
             node old receives INCR {a}count
             a has a leader within 2 s
             # The acknowledged write may be lost, and is.
             node other: GET a -> 2
             heal
             node old replies -UNKNOWN* or -TRYAGAIN* or -CLUSTERDOWN*
             sleep 2 s
             node old: GET a -> 2
             node old: GET {a}count -> (nil)
             node old: CLIENT ACK QUORUM -> OK
             node old: SET a 4 -> OK
             node other: GET a -> 4
             replicas are equal",
        );
    }
}

#[test]
fn a_watch_that_was_refused_does_not_break_the_next_transaction() {
    for seed in seed()..seed() + 3 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             lone is follower of a
             partition lone from rest
             node lone: WATCH a -> -CLUSTERDOWN*
             heal
             all have leaders within 4 s
             other is follower of a
             node other: SET a 2 -> OK
             node lone: MULTI -> OK
             node lone: SET {a}b 1 -> QUEUED
             node lone: EXEC -> *1 OK",
        );
    }
}

#[test]
fn a_watch_ends_with_the_leader_also_if_another_key_is_watched_later() {
    for seed in seed()..seed() + 3 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             own is follower of a
             node own: WATCH a -> OK
             crash old
             a has a leader within 2 s
             next is leader of a
             node next: SET a 2 -> OK
             node own: WATCH {a}b -> OK
             node own: MULTI -> OK
             node own: SET {a}c 1 -> QUEUED
             node own: EXEC -> (nil)",
        );
    }
}

#[test]
fn forwarded_writes_keep_the_ack_mode_of_the_client() {
    for seed in seed()..seed() + 3 {
        let plan = Plan {
            nodes: 4,
            ..Plan::new(seed)
        };
        play_in(
            World::bootstrapped(plan),
            "node 1: SET a 1 -> OK
             old is leader of a
             away has no replica of a
             one is follower of a
             two is follower of a
             node away: CLIENT ACK LEADER -> OK
             partition old from one two
             node away: SET a 2 -> OK
             node away: MSET {a}b 2 {a}c 2 -> OK
             # The read waits for the earlier writes, which no other replica has.
             node away receives GET a
             heal
             node away replies 1 or 2
             sleep 2 s
             replicas are equal",
        );
    }
}

#[test]
fn a_client_reads_its_own_writes_with_client_ack_leader() {
    let mut world = World::bootstrapped(Plan::new(seed()));
    for node in world.nodes() {
        let client = world.connect(node);
        world.send(client, "CLIENT ACK LEADER");
        let timeout = std::time::Duration::from_secs(5);
        assert_eq!(world.wait_for_line(client, timeout).as_deref(), Some("OK"));
        for count in 1..=20 {
            for (text, expected) in [
                (format!("SET a {count}"), "OK".to_owned()),
                ("GET a".to_owned(), count.to_string()),
                ("INCR a".to_owned(), (count + 1).to_string()),
            ] {
                world.send(client, &text);
                assert_eq!(
                    world.wait_for_line(client, timeout),
                    Some(expected),
                    "{text}"
                );
            }
        }
    }
}

/// A former leader forwards the commands that it had accepted when it learns about its successor. Until then, no later
/// command of the same client may overtake them.
#[test]
fn a_former_leader_forwards_commands_in_the_order_of_the_client() {
    let timeout = std::time::Duration::from_secs(15);
    for seed in seed()..seed() + 60 {
        for last in ["INCR a", "MSET a 7 b 7 c 7 d 7"] {
            let mut world = World::bootstrapped(Plan::new(seed));
            assert_eq!(world.request(1, "SET a 1"), "OK");
            let old = world.leader(world.shard_of("a")).unwrap();
            let client = world.connect(old);
            world.isolate(old);
            world.pause(old);
            world.run_for(std::time::Duration::from_secs(3));
            for text in ["GET a", "SET a 5", "MGET a b c d", last] {
                world.send(client, text);
            }
            world.run_for(std::time::Duration::from_micros(200));
            world.resume(old);
            // The old leader has accepted the first commands when it learns that it is no longer the leader.
            world.run_for(std::time::Duration::from_micros(10 + seed % 60));
            world.heal();
            let received = world.wait_for_line(client, timeout);
            assert_eq!(
                received.as_deref(),
                Some("1"),
                "seed {seed}, GET before {last}"
            );
        }
    }
}

#[test]
fn long_replies_of_another_node_are_requested_as_fast_as_they_are_read() {
    const READS: usize = 1_500;
    let mut world = World::bootstrapped(Plan::new(seed()));
    let value = "v".repeat(20_000);
    assert_eq!(world.request(1, &format!("SET a {value}")), "OK");
    let leader = world.leader(world.shard_of("a")).unwrap();
    let other = world.nodes().find(|&node| node != leader).unwrap();
    let client = world.connect(other);
    for _ in 0..READS {
        world.send(client, "GET a");
    }
    let (mut replies, mut unsent_max) = (0, 0);
    for _ in 0..20_000 {
        world.run_for(std::time::Duration::from_micros(500));
        let usage = world.nodes().filter_map(|node| world.resource_usage(node));
        unsent_max = usage
            .map(|usage| usage.unsent_bytes)
            .fold(unsent_max, usize::max);
        while let Some(line) = world.line(client) {
            assert_eq!(line.len(), value.len());
            replies += 1;
        }
        if replies == READS {
            break;
        }
    }
    assert_eq!(replies, READS);
    assert!(unsent_max < 4 << 20, "{unsent_max} bytes were not sent");
}

#[test]
fn a_node_connects_to_others_that_have_the_maximum_number_of_clients() {
    let mut world = World::bootstrapped(Plan::new(seed()));
    let fill = |world: &mut World, node| {
        for _ in 0..20 {
            world.connect(node);
        }
        world.run_for(std::time::Duration::from_millis(20));
    };
    assert_eq!(world.request(1, "CONFIG SET maxclients 6"), "OK");
    (1..=2).for_each(|node| fill(&mut world, node));
    world.crash(3);
    world.run_for(std::time::Duration::from_secs(1));
    (1..=2).for_each(|node| fill(&mut world, node));
    world.start(3);
    world.run_for(std::time::Duration::from_secs(3));
    assert_eq!(world.request(3, "SET a 1"), "OK");
    assert_eq!(world.request(3, "INCR b"), "1");
}

/// The command waits for its keys on the leader. By the time they are free, another node leads the shard.
#[test]
fn a_deposed_leader_undoes_a_command_on_several_keys() {
    for command in [
        "RENAME {a}1 {a}2",
        "RENAMENX {a}1 {a}2",
        "COPY {a}1 {a}2",
        "BITOP NOT {a}2 {a}1",
        "MSETNX {a}1 5 {a}2 5",
    ] {
        let text = format!(
            "node 1: SET {{a}}1 1 -> OK
             old is leader of a
             partition old from rest
             node old receives SET {{a}}1 2
             sleep 50 ms
             node old receives {command}
             a has a leader within 2 s
             heal
             node old replies -UNKNOWN* or -TRYAGAIN*
             node old replies -UNKNOWN* or -TRYAGAIN* or OK or 0 or 1
             node old: GET {{a}}1 -> 1 or (nil)

             # The cluster map prefers the old leader. The client of the command is still connected.
             rebalanced within 60 s
             node old: SET {{a}}1 3 -> OK
             node old: SET {{a}}2 3 -> OK"
        );
        let world = play_bootstrapped(seed(), &text);
        for node in world.nodes() {
            let pending = world.node(node).unwrap().pending_work();
            assert!(pending.contains(&("waits", 0)), "{command}: {pending:?}");
        }
    }
}
