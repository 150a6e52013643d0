//! Scripts and functions that are proved to use only their declared keys run beside the commands of other shards.

use std::time::Duration;

use marline::topology::map::META;

use super::seed;
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);
const ROUND_TRIP: Duration = Duration::from_millis(40);
const LIMITER: &str = "local key, ms = KEYS[1], ARGV[1] local n = redis.call('INCR', key) redis.call('PEXPIRE', key, ms) return n";
const READS_C: &str =
    "local name = KEYS[1] if name then name = 'c' end return redis.call('GET', name)";

/// A cluster in which each node leads one shard, and the leaders of the keys `b`, `c` and `a`.
fn cluster() -> (World, [usize; 3]) {
    let mut world = World::bootstrapped(Plan {
        shards: 3,
        ..Plan::new(seed())
    });
    world.run_for(3 * SECOND);
    let leaders = ["b", "c", "a"].map(|it| world.leader(world.shard_of(it)).unwrap());
    assert_eq!(leaders.iter().product::<usize>(), 6);
    world.set_round_trips(ROUND_TRIP);
    (world, leaders)
}

/// The command that makes a script the function `f`.
fn load(script: &str) -> String {
    format!(
        "FUNCTION LOAD REPLACE \"#!lua name=l\\nredis.register_function('f', function(KEYS, ARGV) {script} end)\""
    )
}

#[test]
fn a_pipeline_of_confined_calls_shares_its_round_trips() {
    let (mut world, [main, ..]) = cluster();
    assert_eq!(world.request(main, &load(LIMITER)), "l");
    for (command, first) in [
        (format!("EVAL \"{LIMITER}\""), 1),
        ("FCALL f".to_owned(), 11),
    ] {
        let client = world.connect(main);
        let pair = format!("{command} 1 c 60000\n{command} 1 a 60000");
        world.send(client, &vec![pair; 10].join("\n"));
        // One after the other, the calls would take forty round trips.
        world.run_for(10 * ROUND_TRIP);
        for count in (first..first + 10).flat_map(|it| [it, it]) {
            assert_eq!(world.line(client), Some(count.to_string()), "{command}");
        }
    }
}

#[test]
fn a_call_that_is_not_confined_precedes_a_later_write_in_another_shard() {
    let (mut world, [_, x, _]) = cluster();
    assert_eq!(world.request(x, &load(READS_C)), "l");
    for command in [format!("EVAL \"{READS_C}\""), "FCALL f".to_owned()] {
        let client = world.connect(x);
        world.send(client, &format!("{command} 1 a\nINCR c\nDEL c"));
        world.send(client, &format!("{command} 1 a\nINCR c"));
        let replies = [(); 5].map(|()| world.wait_for_line(client, 5 * SECOND).unwrap());
        assert_eq!(replies, ["(nil)", "1", "1", "(nil)", "1"], "{command}");
        assert_eq!(world.request(x, "DEL c"), "1");
    }
}

/// Sends commands in which `CALL` stands for a call of `f`, and `KEY` for a key in another shard. While they are
/// forwarded, `f` is replaced by a function that reads that key. Returns the lines of their replies.
fn replace_during<const N: usize>(commands: &str) -> [String; N] {
    let (mut world, [main, x, y]) = cluster();
    assert_eq!(world.request(main, &load(LIMITER)), "l");
    // The link that delays the call must not delay the new library.
    let meta = world.leader(META).unwrap();
    let (sender, key) = if meta == x { (main, "b") } else { (x, "c") };
    assert_eq!(world.request(sender, &format!("SET {key} 7")), "OK");
    let (client, admin) = (world.connect(sender), world.connect(meta));
    world.run_for(SECOND);
    world.clog(sender, y, 15 * ROUND_TRIP);
    let commands = commands.replace("CALL", "FCALL f 1 a 60000 KEY");
    world.send(client, &commands.replace("KEY", key));
    world.send(admin, &load("return redis.call('GET', ARGV[2])"));
    assert_eq!(world.wait_for_line(admin, 5 * SECOND).unwrap(), "l");
    [(); N].map(|()| world.wait_for_line(client, 5 * SECOND).unwrap())
}

#[test]
fn a_function_that_is_replaced_during_its_call_does_not_see_a_later_write() {
    let [call, write] = replace_during("CALL\nINCR KEY");
    assert!(call.starts_with("-TRYAGAIN the function was"), "{call}");
    assert_eq!(write, "8");
}

#[test]
fn a_transaction_runs_the_function_that_has_replaced_its_own() {
    let replies = replace_during("MULTI\nSET a 1\nCALL\nEXEC");
    assert_eq!(replies, ["OK", "QUEUED", "QUEUED", "*2 OK 7"]);
}
