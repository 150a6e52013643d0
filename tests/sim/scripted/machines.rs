//! Machines and links: nodes that disappear from the network, connections that are reset, links that deliver nothing
//! for a while, disks that hang, and disks that are replaced by backups.

use super::script::play_bootstrapped;
use super::seed;

#[test]
fn a_leader_whose_machine_disappears_is_replaced_and_may_return() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             vanish old
             a has a leader within 4 s
             new is leader of a
             node new: INCR a -> 2
             sleep 20 s
             node new: INCR a -> 3
             start old
             sleep 6 s
             node old: GET a -> 3
             vanish old
             start old
             sleep 6 s
             node old: INCR a -> 4
             replicas are equal",
        );
    }
}

/// TCP retries to other nodes become rare over time. But the returned node connects itself, and its peers connect back.
#[test]
fn a_machine_that_returns_is_reachable_at_once() {
    for seed in seed()..seed() + 10 {
        for away in ["700 ms", "3 s", "8 s", "20 s"] {
            play_bootstrapped(
                seed,
                &format!(
                    "node 1: SET a 1 -> OK
                     old is follower of a
                     new is leader of a
                     vanish old
                     node new: INCR a -> 2
                     sleep {away}
                     node new: INCR a -> 3
                     start old
                     sleep 1500 ms
                     node old: READONLY -> OK
                     node old: GET a -> 3
                     replicas are equal"
                ),
            );
        }
    }
}

/// TCP repeats what was lost less and less often: after a minute without a network, the next time is 40 s later.
#[test]
fn a_node_takes_part_3_s_after_its_network_is_back() {
    for seed in seed()..seed() + 5 {
        for away in ["700 ms", "2 s", "5 s", "20 s", "60 s", "300 s"] {
            for side in ["follower", "leader"] {
                play_bootstrapped(
                    seed,
                    &format!(
                        "node 1: SET a 1 -> OK
                         old is {side} of a
                         partition old from rest
                         sleep {away}
                         heal
                         sleep 3 s
                         node old receives INCR a
                         node old replies 2 within 100 ms
                         node 1: INCR a -> 3
                         node 2: INCR a -> 4
                         node 3: INCR a -> 5"
                    ),
                );
            }
        }
    }
}

/// The node crashed after the handshake request, and its RST was lost. Its peer must not wait for the reply forever.
#[test]
fn a_link_without_a_handshake_reply_is_replaced() {
    for seed in seed()..seed() + 20 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             new is leader of a
             old is follower of a
             third is follower of a
             crash old
             sleep 1 s
             slow old from new by 400 ms
             partition old from third
             halt old at link-accepted after 1
             start old
             old halts within 3 s
             cut old to new
             start old
             sleep 500 ms
             kill old
             heal
             start old
             sleep 3 s
             node old: READONLY -> OK
             node old: GET a -> 1
             node new: SET a 2 -> OK
             replicas are equal",
        );
    }
}

#[test]
fn connection_resets_lose_no_acknowledged_writes() {
    for seed in seed()..seed() + 10 {
        let world = play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             reset 1 and 2 3
             sleep 1 s
             node 2: INCR a -> 2
             reset 2 and 3
             sleep 300 ms
             reset 2 and 1 3
             sleep 1 s
             node 3: INCR a -> 3
             sleep 1 s
             node 1: GET a -> 3
             replicas are equal",
        );
        assert!(world.net.fired()["reset"] >= 10);
    }
}

#[test]
fn late_messages_of_a_clogged_link_are_harmless() {
    for seed in seed()..seed() + 10 {
        let world = play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             clog old to all for 6 s
             a has a leader within 4 s
             sleep 8 s
             node 1: INCR a -> 2
             node 2: INCR a -> 3
             node 3: INCR a -> 4
             replicas are equal",
        );
        assert!(world.net.fired()["clog"] > 0);
    }
}

#[test]
fn a_node_continues_after_its_disk_has_hung_for_30_s() {
    for seed in seed()..seed() + 10 {
        let world = play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             disk of old hangs for 30 s
             node old receives INCR a
             sleep 40 s
             node old: SET b 1 -> OK
             node 1: GET a -> 2
             node 2: INCR a -> 3
             replicas are equal",
        );
        assert!(world.net.fired()["stalled job"] > 0);
    }
}

#[test]
fn a_node_on_an_old_backup_gets_the_missing_entries_again() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             other is follower of a
             back up other
             node 1: INCR a -> 2
             node 1: INCR a -> 3
             replicas are equal
             restore other
             start other
             sleep 5 s
             node other: GET a -> 3
             replicas are equal
             node other: INCR a -> 4
             replicas are equal
             # The same for a leader.
             old is leader of a
             back up old
             node 1: INCR a -> 5
             replicas are equal
             restore old
             start old
             a has a leader within 4 s
             node old: GET a -> 5
             replicas are equal",
        );
    }
}

/// An isolated leader gets its disk back as it was then, with an entry that was never committed.
const OLD_BACKUP: &str = "
    node 1: SET a 1 -> OK
    old is leader of a
    other is follower of a
    partition old from rest
    node old receives SET a alone
    sleep 300 ms
    back up old
    a has a leader within 3 s
    node other: SET a 2 -> OK
    node other: SET a 3 -> OK
    heal
    node old replies -UNKNOWN* or -TRYAGAIN* or -CLUSTERDOWN*
    replicas are equal
    restore old";

#[test]
fn uncommitted_entries_of_an_old_backup_are_replaced() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            &format!(
                "{OLD_BACKUP}
                 start old
                 sleep 5 s
                 node old: GET a -> 3
                 replicas are equal"
            ),
        );
    }
}

/// The log is as long as the committed one. A new commit index must not cover its last entry.
#[test]
fn uncommitted_entries_of_an_old_backup_are_replaced_if_the_log_is_as_long() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             old is leader of a
             partition old from rest
             node old receives SET a alone
             sleep 300 ms
             back up old
             a has a leader within 3 s
             heal
             node old replies -UNKNOWN* or -TRYAGAIN* or -CLUSTERDOWN*
             replicas are equal
             restore old
             start old
             sleep 5 s
             node old: GET a -> 1
             replicas are equal",
        );
    }
}

/// The leader receives the length of the log long before the entries are rejected, and sends its commit index
/// meanwhile.
#[test]
fn uncommitted_entries_of_an_old_backup_are_replaced_on_a_slow_disk() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            &format!(
                "{OLD_BACKUP}
                 disk of old takes 800 ms
                 start old
                 sleep 10 s
                 disk of old takes 1 ms
                 node old: GET a -> 3
                 replicas are equal"
            ),
        );
    }
}
