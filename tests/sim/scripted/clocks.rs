//! Wrong clocks. With wrong wall clocks, keys may expire early or late, but at the same entry on all replicas.
//! Monotonic clocks that run too fast or too slow only cause other leaders.

use super::script::{play, play_bootstrapped};
use super::seed;

#[test]
fn replicas_stay_equal_when_wall_clocks_jump() {
    for seed in seed()..seed() + 3 {
        for jump in ["3 h", "-3 h"] {
            for node in 1..=3 {
                let text = format!(
                    "node 1: SET a 1 EX 100 -> OK
                     node 1: SET b 1 EX 100000 -> OK
                     node 1: SET c 1 -> OK
                     clock of {node} jumps {jump}
                     sleep 1 s
                     node 2: GET c -> 1
                     node {node}: SET d 1 EX 50 -> OK
                     node {node}: SET c 2 -> OK
                     old is leader of a
                     crash old
                     a has a leader within 2 s
                     sleep 1 s
                     start old
                     sleep 1 s
                     node 1: APPEND a x -> 1 or 2
                     node 2: APPEND d x -> 1 or 2
                     node 3: APPEND b x -> 1 or 2
                     old is leader of b
                     crash old
                     b has a leader within 2 s
                     start old
                     sleep 1 s
                     node 1: APPEND a y -> 1 or 2 or 3
                     node 2: APPEND d y -> 1 or 2 or 3
                     node 3: APPEND b y -> 1 or 2 or 3
                     replicas are equal"
                );
                play_bootstrapped(seed, &text);
            }
        }
    }
}

#[test]
fn a_cluster_works_while_monotonic_clocks_drift() {
    let drifts = [(20, -20), (-20, 20), (20, 20), (-20, 0)];
    for (seed, (one, other)) in (seed()..).zip(drifts) {
        let text = format!(
            "clock of 1 drifts {one} %
             clock of 2 drifts {other} %
             load begins
             sleep 5 s
             load ends
             node 1: SET a 1 -> OK
             old is leader of a
             crash old
             a has a leader within 4 s
             clock of 1 drifts {other} %
             clock of 2 drifts {one} %
             clock of 3 drifts 20 %
             start old
             sleep 3 s
             node 1: INCR a -> 2
             node 2: INCR a -> 3
             node 3: GET a -> 3
             replicas are equal"
        );
        let world = play_bootstrapped(seed, &text);
        assert_eq!(world.net.fired()["drift"], 5);
    }
}

#[test]
fn a_resumed_machine_returns_no_value_that_a_newer_leader_has_overwritten() {
    for seed in seed()..seed() + 3 {
        let text = "node 1: SET a 1 -> OK
             sleep 3 s
             old is leader of a
             node old: GET a -> 1
             node old: GET a -> 1
             suspend old
             partition old from rest
             a has a leader within 4 s
             new is leader of a
             node new: SET a 2 -> OK
             resume old
             node old receives GET a
             sleep 50 ms
             heal
             node old replies 2";
        play_bootstrapped(seed, text);
    }
}

#[test]
fn keys_expire_in_time_although_a_clock_is_or_was_wrong() {
    for seed in seed()..seed() + 3 {
        for node in 1..=3 {
            for jump in ["720 h", "-720 h"] {
                let back = jump
                    .strip_prefix('-')
                    .map_or(format!("-{jump}"), str::to_owned);
                let text = format!(
                    "node 1: SET session 1 EX 1000 -> OK
                     clock of {node} jumps {jump}
                     sleep 2 s
                     node {node}: SET lock me NX PX 1000 -> OK
                     node 1: SET a 1 -> OK
                     node 2: SET b 1 -> OK
                     old is leader of lock
                     crash old
                     lock has a leader within 3 s
                     start old
                     sleep 1500 ms
                     node 2: SET lock me NX PX 1000 -> OK
                     clock of {node} jumps {back}
                     sleep 1500 ms
                     node 3: SET lock me NX PX 1000 -> OK
                     sleep 500 ms
                     node {node}: SET lock me NX PX 1000 -> (nil)
                     node {node}: GET session -> 1
                     replicas are equal"
                );
                play_bootstrapped(seed, &text);
            }
        }
    }
}

/// Most clocks were wrong for a moment. Commands are received by every node, so most are forwarded.
#[test]
fn absolute_expiries_follow_the_clocks_after_most_were_ahead() {
    for node in 1..=3 {
        let text = format!(
            "clock of 1 jumps 720 h
             clock of 2 jumps 720 h
             sleep 2 s
             node 1: SET a 1 -> OK
             clock of 1 jumps -720 h
             clock of 2 jumps -720 h
             sleep 2 s
             node {node}: SET a 1 EXAT 1700000100 -> OK
             node {node}: SET b 1 -> OK
             node {node}: EXPIREAT b 1700000100 -> 1
             sleep 1 s
             old is leader of a
             crash old
             a has a leader within 3 s
             start old
             sleep 2 s
             node 1: GET a -> 1
             node 2: GET b -> 1
             node 3: EXPIRETIME a -> 170000010*
             node 1: EXPIRETIME b -> 170000010*
             sleep 105 s
             node 1: GET a -> (nil)
             node 2: GET b -> (nil)
             replicas are equal"
        );
        play_bootstrapped(seed(), &text);
    }
}

#[test]
fn a_clock_that_is_ahead_when_the_cluster_is_bootstrapped_has_no_effect() {
    for node in 1..=3 {
        let text = format!(
            "clock of {node} jumps 720 h
             start 1 2 3
             all have leaders within 10 s
             node {node}: SET lock me NX PX 1000 -> OK
             node {node}: SET session 1 EX 1000 -> OK
             clock of {node} jumps -720 h
             sleep 1500 ms
             node 1: SET lock me NX PX 1000 -> OK
             node 2: GET session -> 1
             node 3: TIME -> *2 17000000*"
        );
        play(seed(), &text);
    }
}
