//! Users and libraries of functions are part of the cluster map: all nodes agree on them, whatever fails.

use super::script::{play_bootstrapped, play_in};
use super::seed;
use super::world::World;
use super::world::plan::Plan;

const DENIED: &str = "\"User app has no permissions to access the 'b' key\"";

#[test]
fn a_user_has_the_same_rights_on_every_node() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            &format!(
                "node 1: ACL SETUSER app on >secret ~a* +@all -> OK
                 node 1: ACL DRYRUN app GET a -> OK
                 node 2: ACL DRYRUN app GET b -> {DENIED}
                 node 3: ACL SETUSER app ~b* -> OK
                 node 3: ACL DRYRUN app GET b -> OK
                 node 2: ACL SETUSER other on >secret -> OK
                 node 1: ACL DELUSER app nobody -> 1
                 node 2: ACL DRYRUN app GET a -> -ERR User 'app' not found
                 node 3: ACL DELUSER app -> 0
                 node 3: ACL DRYRUN other PING -> \"User other has no permissions to run the 'ping' command\"
                 node 1: ACL SETUSER default nonsense -> -ERR Error in ACL SETUSER modifier 'nonsense': Syntax error"
            ),
        );
    }
}

#[test]
fn acknowledged_users_survive_power_failures_and_lost_leaders() {
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            "node 1: ACL SETUSER one on nopass ~* +@all -> OK
             power off
             start all
             all have leaders within 10 s
             sleep 2 s
             node 2: ACL DRYRUN one GET a -> OK
             old is leader of a
             vanish old
             new is follower of a
             node new: ACL SETUSER two on nopass ~* +@all -> OK or -UNKNOWN *
             node new: ACL SETUSER two on nopass ~* +@all -> OK
             start old
             sleep 10 s
             node old: ACL DRYRUN two GET a -> OK",
        );
    }
}

#[test]
fn acknowledged_functions_survive_power_failures_and_lost_leaders() {
    let load = |name: &str| {
        let code = format!("redis.register_function('{name}', function() return 1 end)");
        format!(r##"FUNCTION LOAD "#!lua name={name}\n{code}""##)
    };
    for seed in seed()..seed() + 10 {
        play_bootstrapped(
            seed,
            &format!(
                "node 1: {} -> one
                 node 2: FCALL one 1 a -> 1
                 node 3: FCALL one 1 b -> 1
                 power off
                 start all
                 all have leaders within 10 s
                 sleep 2 s
                 node 2: FCALL one 1 a -> 1
                 old is leader of a
                 vanish old
                 new is follower of a
                 node new: {} -> two or -UNKNOWN *
                 start old
                 sleep 10 s
                 node old: FCALL one 1 a -> 1
                 node old: FUNCTION DELETE one -> OK
                 node new: FCALL one 1 a -> -ERR Function not found",
                load("one"),
                load("two")
            ),
        );
    }
}

#[test]
fn a_connection_from_before_the_node_has_joined_needs_a_password_afterwards() {
    let plan = Plan {
        joiners: 1,
        has_secret: true,
        ..Plan::new(seed())
    };
    play_in(
        World::bootstrapped(plan),
        "node 1: ACL SETUSER default >secret -> OK
         node 1: SET a 1 -> OK
         join 4
         partition 4 from 1 2 3
         node 4: PING -> PONG
         heal
         sleep 20 s
         node 4: GET a -> -NOAUTH*
         node 4: AUTH secret -> OK
         node 4: GET a -> 1",
    );
}
