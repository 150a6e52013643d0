//! Scripts whose calls on a large key of another shard depend on each other.

use super::remote::{fill, lent_bytes, three_nodes, transaction};
use super::{cluster, finish, reply, send};
use crate::sim::world::World;

const JOBS: u64 = 2_000;
/// Each key has so many bytes besides its jobs, so that no image is cheaper than its calls.
const BALLAST_BYTES: u64 = 16 << 20;

/// Takes the first job of the sorted set.
const TAKE: &str =
    "local job = redis.call('ZRANGE', '{c}z', 0, 0)[1] redis.call('ZREM', '{c}z', job)";

/// The bodies of loops, each with the most runs that it may need. `b` is in `main`, and `{a}l` in a third shard.
fn loops() -> [(String, u64); 7] {
    let chase = "last = redis.call('HGET', '{c}h', last or 'job-1') redis.call('HSET', '{c}h', 'seen', last)";
    let renumber = "redis.call('ZADD', '{c}z', 1e6 + redis.call('INCR', '{b}n'), job)";
    let both =
        "redis.call('HDEL', '{c}h', job) redis.call('RPUSH', 'b', redis.call('HLEN', '{c}h'))";
    // With the guess that the counter stands still, this never ends. So each of its 24 calls may need a run.
    let spin = "local n = redis.call('INCR', '{b}n') while n == last do end last = n";
    [
        (format!("{TAKE} redis.call('RPUSH', 'b', job)"), 12),
        (format!("{TAKE} redis.call('RPUSH', '{{a}}l', job)"), 40),
        (chase.to_owned(), 12),
        (format!("{TAKE} {renumber}"), 40),
        (format!("{TAKE} {both}"), 14),
        (
            format!("{TAKE} if redis.call('EXISTS', '{{c}}z') == 0 then break end"),
            12,
        ),
        (format!("if i > 12 then break end {TAKE} {spin}"), 26),
    ]
}

/// Gives the sorted set and the hash their jobs again.
fn refill(world: &mut World) {
    let body = format!(
        "for i = 1, {JOBS} do redis.call('ZADD', t .. 'z', i, 'job-' .. i) \
         redis.call('HSET', t .. 'h', 'job-' .. i, 'job-' .. (i * 7 % {JOBS} + 1)) end"
    );
    fill(world, "{c}", &body);
}

fn prepare(world: &mut World) {
    for (tag, command) in [
        ("{c}", "'ZADD', t .. 'z', 1e9, long"),
        ("{c}", "'HSET', t .. 'h', i, long"),
        ("{a}", "'RPUSH', t .. 'l', long"),
    ] {
        let body = format!(
            "for i = 1, 16 do local long = i .. string.rep('x', {}) redis.call({command}) end",
            BALLAST_BYTES / 16
        );
        fill(world, tag, &body);
    }
    refill(world);
}

const STATE: &str = "ZCARD {c}z; ZRANGE {c}z -1e9 2e6 BYSCORE LIMIT 0 2 WITHSCORES; HLEN {c}h; HGET {c}h seen; \
                     LLEN b; LRANGE b -2 -1; LLEN {a}l; GET {b}n";

/// The runs that were undone, and the calls that lenders have executed.
fn work(world: &World) -> (u64, u64) {
    let stats = || {
        world
            .nodes()
            .map(|it| &world.node(it).unwrap().metrics.stats.loans)
    };
    (
        stats().map(|it| it.reruns).sum(),
        stats().map(|it| it.calls).sum(),
    )
}

/// Runs a unit in both worlds, and compares its result and its cost.
fn compare([one, three]: &mut [World; 2], unit: &str, runs_max: u64) {
    let (bytes, (runs, calls)) = (lent_bytes(three), work(three));
    assert_eq!(
        transaction(three, 1, unit),
        transaction(one, 1, unit),
        "{unit}"
    );
    let (runs, calls) = (work(three).0 - runs, work(three).1 - calls);
    assert!(
        runs <= runs_max && calls <= 4 * JOBS * runs_max.min(24),
        "{runs} runs and {calls} calls: {unit}"
    );
    assert!(lent_bytes(three) - bytes < BALLAST_BYTES, "{unit}");
    assert_eq!(
        transaction(three, 1, STATE),
        transaction(one, 1, STATE),
        "{unit}"
    );
    refill(one);
    refill(three);
}

fn looping(body: &str) -> String {
    format!("local last for i = 1, {JOBS} do {body} end return last or 0")
}

#[test]
fn a_loop_of_dependent_calls_needs_few_runs_and_has_the_result_of_one_shard() {
    let mut worlds = [three_nodes(1), three_nodes(3)];
    worlds.iter_mut().for_each(prepare);
    for (body, runs_max) in loops() {
        let unit = format!(
            "EVAL \"{}\" 5 b {{b}}n {{c}}z {{c}}h {{a}}l",
            looping(&body)
        );
        compare(&mut worlds, &unit, runs_max);
    }
    let script = looping(&loops()[0].0);
    let unit = format!("ZADD {{c}}z 0 first; EVAL \"{script}\" 2 b {{c}}z; ZPOPMIN {{c}}z");
    compare(&mut worlds, &unit, 14);
    let library = format!(
        "FUNCTION LOAD \"#!lua name=jobs\\nlocal calls = 0 \
         redis.register_function('move', function() calls = calls + 1 {script} end) \
         redis.register_function('calls', function() return calls end)\""
    );
    for world in &mut worlds {
        assert_eq!(world.request(1, &library), "jobs");
    }
    compare(&mut worlds, "FCALL move 2 b {c}z", 14);
    let [_, mut three] = worlds;
    if three.leader(0) != three.leader(1) {
        let calls = three.request(1, "FCALL calls 1 {c}z");
        assert_eq!(
            calls, "0",
            "a rehearsal has changed the variables of a library"
        );
    }
}

#[test]
fn a_forecast_that_would_exceed_a_grant_fails_no_script() {
    let mut worlds = [three_nodes(1), three_nodes(3)];
    worlds.iter_mut().for_each(prepare);
    let reads = "for i = 1, 6 do last = #redis.call('ZRANGE', '{c}z', 0, -1) end";
    for ending in [
        // The counter seems to stand still, so the lender expects the reads of the whole key.
        format!("if redis.call('INCR', '{{b}}n') == n then {reads} end"),
        format!("redis.call('DEL', '{{c}}z') redis.call('ZADD', '{{c}}z', 1, 'only') {reads}"),
    ] {
        let unit = format!(
            "EVAL \"local n, last = redis.call('INCR', '{{b}}n'), 0 for i = 1, 20 do {TAKE} end {ending} return last\" \
             2 {{b}}n {{c}}z"
        );
        compare(&mut worlds, &unit, 14);
    }
}

fn script_that_moves(jobs: u64) -> String {
    format!(
        "EVAL \"for i = 1, {jobs} do {TAKE} redis.call('RPUSH', 'b', job) end return 1\" 2 b {{c}}z"
    )
}

#[test]
fn each_job_moves_once_if_the_lender_is_lost_in_any_round() {
    for runs in 3..8 {
        let (mut world, [main, lender, _]) = cluster("always");
        prepare(&mut world);
        let client = send(&mut world, main, &script_that_moves(JOBS));
        world.run_until("the script has had its runs", |world| {
            let stats = &world.node(main).unwrap().metrics.stats.loans;
            stats.reruns >= runs || stats.units > 0
        });
        world.crash(lender);
        assert_eq!(reply(&mut world, client), "1");
        world.start(lender);
        assert_eq!(world.request(main, "ZCARD {c}z"), "16");
        assert_eq!(world.request(main, "LINDEX b -1"), format!("job-{JOBS}"));
        finish(world, &format!("LLEN b -> {JOBS}"));
    }
}
