//! Leaders that crash, are partitioned or paused.

use std::time::Duration;

use marline::order::closing::NOT_EXECUTED;

use super::script::{play_bootstrapped, play_in};
use super::seed;
use super::world::World;
use super::world::plan::Plan;

#[test]
fn every_node_serves_every_shard() {
    play_bootstrapped(
        seed(),
        "node 1: SET a 1 -> OK
         node 2: SET b 2 -> OK
         node 3: SET c 3 -> OK
         node 1: GET c -> 3
         node 2: GET a -> 1
         node 3: GET b -> 2
         replicas are equal",
    );
}

#[test]
fn a_crashed_leader_is_replaced_without_data_loss() {
    for seed in seed()..seed() + 5 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             other is follower of a
             crash old
             a has a leader within 2 s
             node other: GET a -> 1
             node other: SET a 2 -> OK
             start old
             node old: GET a -> 2
             replicas are equal",
        );
    }
}

#[test]
fn an_isolated_leader_serves_no_stale_reads() {
    for seed in seed()..seed() + 5 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             other is follower of a
             node old: GET a -> 1
             partition old from rest
             a has a leader within 2 s
             node other: SET a 2 -> OK
             node old receives GET a
             node old receives SET a 3
             node other: GET a -> 2
             sleep 1 s
             heal
             node old replies 2 or 3 or -TRYAGAIN* or -CLUSTERDOWN*
             node old replies OK or -UNKNOWN* or -TRYAGAIN*
             replicas are equal",
        );
    }
}

#[test]
fn only_a_leader_with_a_quorum_creates_a_backup() {
    for seed in seed()..seed() + 3 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             other is follower of a
             node old: BACKUP one 1 -> OK
             node other: BACKUP one 1 -> -ERR this node does not lead shard 1*
             node other: BACKUP one 2 -> -ERR there is no such shard
             partition old from rest
             a has a leader within 2 s
             node other: SET a 2 -> OK
             node old receives BACKUP two 1
             node old replies -ERR this node does not lead shard 1*
             heal",
        );
    }
}

#[test]
fn a_leader_with_one_way_links_serves_no_stale_reads() {
    for how in [
        "cut 1 to 2 3",
        "cut 2 to 1\ncut 3 to 1",
        "cut 1 to 2\ncut 3 to 1",
    ] {
        for key in ["a", "b", "c", "d"] {
            let text = format!(
                "node 1: SET {key} 1 -> OK
                 node 1: GET {key} -> 1
                 {how}
                 sleep 3 s
                 node 2: SET {key} 2 -> OK or -UNKNOWN* or -CLUSTERDOWN*
                 node 1 receives GET {key}
                 sleep 1 s
                 heal
                 node 1 replies 1 or 2
                 sleep 3 s
                 node 3: SET {key} 3 -> OK
                 node 1: GET {key} -> 3
                 replicas are equal"
            );
            play_bootstrapped(seed(), &text);
        }
    }
}

#[test]
fn a_minority_acknowledges_no_writes() {
    for seed in seed()..seed() + 3 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             other is follower of a
             partition old from rest
             node old receives SET a minority
             node old receives INCR count
             a has a leader within 2 s
             node other: SET a 2 -> OK
             node old replies -UNKNOWN* or -CLUSTERDOWN* or -TRYAGAIN*
             node old replies OK or 1 or -UNKNOWN* or -CLUSTERDOWN* or -TRYAGAIN*
             heal
             sleep 2 s
             node old: GET a -> 2
             replicas are equal",
        );
    }
}

#[test]
fn one_of_three_nodes_serves_nothing() {
    for seed in seed()..seed() + 3 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             crash old
             a has a leader within 2 s
             next is leader of a
             crash next
             last is follower of a
             node last: SET a 2 -> -CLUSTERDOWN* or -UNKNOWN*
             node last: GET a -> -CLUSTERDOWN*
             start old
             all have leaders within 4 s
             node last: SET a 3 -> OK
             start next
             node next: GET a -> 3
             replicas are equal",
        );
    }
}

#[test]
fn a_paused_leader_resumes_as_a_follower() {
    for seed in seed()..seed() + 5 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             other is follower of a
             node old: GET a -> 1
             pause old
             node old receives GET a
             a has a leader within 2 s
             node other: SET a 2 -> OK
             sleep 1 s
             resume old
             node old replies 2 or -TRYAGAIN*
             node old: SET a 3 -> OK
             node other: GET a -> 3
             replicas are equal",
        );
    }
}

#[test]
fn a_slow_disk_does_not_delay_other_nodes() {
    for node in 1..=3 {
        let text = format!(
            "disk of {node} takes 300 ms
             node 1: SET a 1 -> OK
             node 2: SET b 1 -> OK
             node 3: INCR a -> 2
             node 2: INCR b -> 2
             node 1: GET b -> 2
             disk of {node} takes 1 ms
             replicas are equal"
        );
        play_bootstrapped(seed(), &text);
    }
}

#[test]
fn a_cluster_works_with_slow_and_lossy_links() {
    play_bootstrapped(
        seed(),
        "slow 1 from 2 3 by 60 ms
         node 1: SET a 1 -> OK
         node 2: GET a -> 1
         lossy 1 from 2 3 by 20 %
         lossy 2 from 3 by 20 %
         node 3: INCR a -> 2 or -UNKNOWN* or -TRYAGAIN*
         sleep 5 s
         node 1: SET b 1 -> OK or -UNKNOWN* or -TRYAGAIN*
         heal
         sleep 2 s
         node 2: SET a 5 -> OK
         node 3: GET a -> 5
         replicas are equal",
    );
}

/// Commands of its first term must not get the outcome of entries of its second term.
#[test]
fn a_reelected_leader_does_not_confuse_its_old_and_new_commands() {
    for rest_ms in (0..1_000).step_by(100) {
        let key = "a";
        let text = format!(
            "node 1: SET {key} 0 -> OK
             old is leader of {key}
             partition old from rest
             node old receives SET {key} 1
             sleep 20 ms
             node old receives SET {key} 2
             sleep 20 ms
             node old receives SET {key} 3
             sleep 20 ms
             node old receives SET {key} 4
             {key} has a leader within 2 s
             new is leader of {key}
             heal
             sleep 300 ms
             crash new
             third is follower of {key}
             pause third
             sleep {rest_ms} ms
             resume third
             sleep 1500 ms
             node old: SET {key} 5 -> OK
             node old: GET {key} -> 5
             node old: INCR {key} -> 6
             start new
             node new: GET {key} -> 6
             node old replies -UNKNOWN* or -TRYAGAIN*
             node old replies -UNKNOWN* or -TRYAGAIN*
             node old replies -UNKNOWN* or -TRYAGAIN*
             node old replies -UNKNOWN* or -TRYAGAIN*
             replicas are equal"
        );
        play_bootstrapped(seed(), &text);
    }
}

/// The connection to the old leader stays open, and nothing arrives.
#[test]
fn commands_forwarded_to_an_unreachable_leader_run_on_the_next_one() {
    play_bootstrapped(
        seed(),
        "node 1: SET a 1 -> OK
         old is leader of a
         other is follower of a
         partition old from rest
         node other receives SET a 2
         node other receives GET a
         a has a leader within 2 s
         node other: SET a 3 -> OK
         node other: GET a -> 3
         node other replies OK
         node other replies 1 or 2
         sleep 3 s
         node other: GET a -> 3
         heal
         sleep 3 s
         node old: GET a -> 3
         replicas are equal",
    );
}

#[test]
fn both_ends_of_a_failed_link_serve_every_shard() {
    for fault in [
        "partition old from other",
        "cut old to other",
        "cut other to old",
    ] {
        play_bootstrapped(
            seed(),
            &format!(
                "sleep 5 s
                 old is leader of a
                 other is follower of a
                 {fault}
                 node other receives INCR a
                 node other replies 1 within 5 s
                 sleep 20 s
                 node old: INCR a -> 2
                 node other: INCR a -> 3
                 node old: INCR b -> 1
                 node other: INCR b -> 2
                 heal
                 rebalanced within 10 s"
            ),
        );
    }
}

/// The links carry 3 MB/s, so the values take several election timeouts.
#[test]
fn long_values_delay_no_heartbeats() {
    let world = play_bootstrapped(
        seed(),
        "write 2 values of 1 KiB
         sleep 1 s
         slow 1 from 2 3 by 10 ms
         slow 2 from 3 by 10 ms",
    );
    let terms = |world: &World| -> Vec<u64> {
        let shards = world.shards().into_iter();
        let terms = shards.flat_map(|shard| world.replicas(shard));
        terms.map(|(_, status)| status.term).collect()
    };
    let before = terms(&world);
    // One of them is written through another node than the leader.
    let world = play_in(
        world,
        "write 4 values of 16384 KiB
         replicas are equal",
    );
    assert_eq!(terms(&world), before);
}

#[test]
fn a_node_that_stops_redirects_its_clients_also_after_a_long_handover() {
    for (shards, round_trip_ms) in [(128, 1), (16, 250)] {
        let mut world = World::bootstrapped(Plan {
            shards,
            db: 0,
            ..Plan::new(seed())
        });
        world.wait_until_balanced(Duration::from_secs(60));
        assert_eq!(world.request(1, "CONFIG SET cluster-redirects *"), "OK");
        world.set_round_trips(Duration::from_millis(round_trip_ms));
        let client = world.connect_silently(1);
        world.stop(1);
        loop {
            world.run_for(Duration::from_millis(300));
            world.send_args(client, &["DEL", "k"]);
            match world.wait_for_line(client, Duration::from_secs(5)) {
                Some(reply) if reply.starts_with("-MOVED ") => break,
                Some(reply) if reply.starts_with(":0") => {}
                reply => panic!("{shards} shards: {reply:?}"),
            }
        }
    }
}

/// Once in each election timeout, Raft forgets which followers have answered.
#[test]
fn a_leader_hands_over_whenever_it_is_stopped() {
    for delay_ms in (0..1_100).step_by(40) {
        let mut world = World::bootstrapped(Plan {
            shards: 1,
            ..Plan::new(seed())
        });
        world.wait_until_balanced(Duration::from_secs(60));
        world.set_round_trips(Duration::from_millis(50));
        world.run_for(Duration::from_millis(2_000 + delay_ms));
        let old = world.leader(0).unwrap();
        world.stop(old);
        while world.is_up(old) {
            world.run_for(Duration::from_millis(10));
        }
        // Too short for an election.
        world.run_for(Duration::from_millis(200));
        let new = world.leader(0);
        assert!(new.is_some_and(|it| it != old), "after {delay_ms} ms");
    }
}

#[test]
fn no_leadership_returns_to_a_node_that_is_slow_to_stop() {
    let mut world = World::bootstrapped(Plan::new(seed()));
    world.wait_until_balanced(Duration::from_secs(60));
    let shard = world.shard_of("a");
    let old = world.leader(shard).unwrap();
    let term = |world: &World| world.replicas(shard).iter().map(|it| it.1.term).max();
    let before = term(&world).unwrap();
    // Its client delays the end of the handover.
    world.connect_silently(old);
    world.stop(old);
    world.run_for(Duration::from_millis(1_400));
    assert!(world.leader(shard).is_some_and(|it| it != old));
    world.stall_disk(old, Duration::from_millis(900));
    world.run_for(Duration::from_secs(8));
    assert_eq!(term(&world), Some(before + 1));
}

#[test]
fn a_node_that_stops_answers_every_write_that_it_has_forwarded() {
    let cases = ["error", "disconnect", "error-and-disconnect"]
        .map(|it| [(it, "LPOP q"), (it, "BLPOP q 0")]);
    for (unknown_outcome, command) in cases.into_iter().flatten() {
        let mut world = World::bootstrapped(Plan {
            unknown_outcome,
            ..Plan::new(seed())
        });
        assert_eq!(
            world.request(2, &format!("RPUSH q{}", " x".repeat(1_000))),
            "1000"
        );
        world.set_round_trips(Duration::from_millis(40));
        let (client, mut lines) = (world.connect_silently(1), Vec::new());
        world.stop(1);
        while world.is_up(1) || !world.is_closed(client) {
            world.send(client, command);
            world.run_for(Duration::from_millis(10));
            lines.extend(std::iter::from_fn(|| world.line(client)));
        }
        let popped = lines.iter().filter(|it| it.trim_end() == "x").count();
        assert!(popped > 10, "{lines:?}");
        assert_eq!(world.request(2, "LLEN q"), (1_000 - popped).to_string());
        let mut errors = lines.iter().filter_map(|it| it.strip_prefix('-'));
        match (unknown_outcome, command) {
            ("error", _) => {}
            // The pops overlap, so a library would repeat them all as one pipeline.
            ("error-and-disconnect", "LPOP q") => {
                let is_unexecuted = |it: &str| it.trim_end() == NOT_EXECUTED.text;
                assert!(errors.all(is_unexecuted), "{lines:?}");
            }
            _ => assert_eq!(errors.next(), None),
        }
    }
}
