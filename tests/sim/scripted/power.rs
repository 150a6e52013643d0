//! Power failures of all nodes at once.

use super::script::play_bootstrapped;
use super::seed;

#[test]
fn acknowledged_writes_survive_a_power_failure_of_all_nodes() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            "node 1: SET a 1 -> OK
             node 2: SET b 2 -> OK
             node 3: INCR a -> 2
             power off
             start all
             all have leaders within 4 s
             node 1: GET a -> 2
             node 2: GET b -> 2
             node 3: INCR a -> 3
             replicas are equal
             node 1 receives SET a 9
             power off
             start 3
             sleep 2 s
             start 1 2
             all have leaders within 4 s
             node 3: GET a -> 3 or 9
             replicas are equal",
        );
    }
}
