//! Units across shards, in interleavings that random faults seldom produce.
//!
//! There are three shards: `b` and `f` are in `main`, `c` and `g` in shard 1, `a` and `d` in shard 2.

mod rehearsals;
mod remote;

use std::time::Duration;

use marline::directory::recover::Survivor;
use marline::store::ledger::Ledger;
use marline::testing::buggify::{self, Size};

use super::script::play_in;
use super::seed;
use super::world::plan::Plan;
use super::world::{Client, World};

const SECOND: Duration = Duration::from_secs(1);

/// A cluster in which each node leads one shard, and those nodes. Each message takes 20 ms.
fn cluster(sync: &'static str) -> (World, [usize; 3]) {
    let mut world = World::bootstrapped(Plan {
        shards: 3,
        sync,
        ..Plan::new(seed())
    });
    assert_eq!(
        ["b", "f", "c", "g", "a", "d"].map(|it| world.shard_of(it)),
        [0, 0, 1, 1, 2, 2]
    );
    world.run_for(3 * SECOND);
    let leaders = [0, 1, 2].map(|it| world.leader(it).unwrap());
    assert_eq!(leaders.iter().product::<usize>(), 6);
    world.set_round_trips(Duration::from_millis(40));
    (world, leaders)
}

fn send(world: &mut World, node: usize, text: &str) -> Client {
    let client = world.connect(node);
    world.send(client, text);
    client
}

fn reply(world: &mut World, client: Client) -> String {
    world.wait_for_line(client, 15 * SECOND).unwrap_or_default()
}

fn until(world: &mut World, (node, shard): (usize, u16), condition: impl Fn(&Ledger) -> bool) {
    world.run_until("the loan has advanced", |it| {
        condition(it.node(node).unwrap().engine.keyspace.ledger(shard))
    });
}

fn is_locked(ledger: &Ledger) -> bool {
    !ledger.committed().locks().is_empty()
}

/// Ends all faults, checks the reply of a command, and that all loans have ended.
fn finish(world: World, step: &str) {
    let world = play_in(
        world,
        &format!("heal\nsleep 6 s\nnode 1: {step}\nsleep 1 s\nreplicas are equal"),
    );
    for node in world.members() {
        let pending = world.node(node).unwrap().pending_work();
        assert!(pending.contains(&("locks and returns", 0)), "{pending:?}");
    }
}

/// Increments its declared keys, and those that its arguments name.
fn increment(keys: &str) -> String {
    format!(
        "EVAL \"for _, l in ipairs{{KEYS, ARGV}} do for _, k in ipairs(l) do redis.call('INCR', k) end end return 1\" {keys}"
    )
}

#[test]
fn no_key_is_granted_before_its_lock_is_committed() {
    let (mut world, [main, x, y]) = cluster("always");
    world.stall_disk(main, SECOND / 2);
    world.stall_disk(y, SECOND / 2);
    let client = send(&mut world, main, &increment("2 b c"));
    until(&mut world, (x, 1), Ledger::has_locks);
    world.run_for(SECOND / 4);
    assert_eq!(world.node(main).unwrap().metrics.stats.loans.units, 0);
    world.crash(x);
    assert_eq!(reply(&mut world, client), "1");
    world.start(x);
    finish(world, "MGET b c -> *2 1 1");
}

#[test]
fn a_unit_has_one_effect_whichever_leader_is_lost_at_whichever_step() {
    for (keys, lost) in [
        ("3 a b c", 0),
        ("3 a b c", 1),
        ("1 c a b", 0),
        ("1 c a b", 1),
    ] {
        for step in 0..12 {
            let (mut world, leaders) = cluster("always");
            let client = send(&mut world, leaders[2], &increment(keys));
            world.run_for(Duration::from_millis(20 + 30 * step));
            world.isolate(leaders[lost]);
            let later = send(&mut world, leaders[2], "INCRBY c 10");
            assert_eq!(reply(&mut world, client), "1");
            assert!(["10", "11"].contains(&&*reply(&mut world, later)));
            finish(world, "MGET a b c -> *3 1 1 11");
        }
    }
}

#[test]
fn the_leader_of_both_shards_monitors_a_referred_script_once() {
    let (mut world, [main, x, _]) = cluster("always");
    assert_eq!(world.request(main, "CLUSTER FAILOVER"), "OK");
    world.run_until("one node leads both", |it| it.leader(1) == Some(main));
    let monitor = send(&mut world, main, "MONITOR");
    assert_eq!(reply(&mut world, monitor), "OK");
    for entrance in [x, main] {
        assert_eq!(world.request(entrance, &increment("1 c b")), "1");
        world.run_for(SECOND);
        let lines: Vec<String> = std::iter::from_fn(|| world.line(monitor)).collect();
        let count = |name| lines.iter().filter(|it| it.contains(name)).count();
        assert_eq!((count("EVAL"), count("lua]")), (1, 2), "{lines:?}");
    }
}

#[test]
fn a_repeated_return_does_not_overwrite_later_writes() {
    let (mut world, [main, x, _]) = cluster("always");
    assert_eq!(world.request(main, "MSET b 1 c 1"), "OK");
    until(&mut world, (x, 1), |it| !it.has_locks());
    let steps = format!("crash {main}\nnode {x}: SET c 2 -> OK\nsleep 3 s\nstart {main}");
    finish(play_in(world, &steps), "MGET b c -> *2 1 2");
}

#[test]
fn a_read_waits_until_the_return_is_committed() {
    let (mut world, [main, x, y]) = cluster("always");
    assert_eq!(world.request(main, "MSET b 1 c 1"), "OK");
    let early = send(&mut world, x, "GET c");
    world.stall_disk(main, SECOND / 4);
    world.stall_disk(y, SECOND / 4);
    until(&mut world, (x, 1), |it| it.latest().locks().is_empty());
    assert_eq!(world.request(x, "GET c"), "1");
    assert_eq!(reply(&mut world, early), "1");
}

#[test]
fn a_write_to_a_watched_key_of_a_lender_ends_the_transaction() {
    let (world, [_, x, y]) = cluster("always");
    let steps = format!(
        "node {y}: WATCH b c -> OK
         node {x}: SET c 1 -> OK
         node {y}: MULTI -> OK
         node {y}: SET b 1 -> QUEUED
         node {y}: EXEC -> (nil)"
    );
    finish(play_in(world, &steps), "EXISTS b -> 0");
}

#[test]
fn clients_are_served_while_one_loan_of_their_key_follows_another() {
    for (command, expected) in [
        ("BLPOP c a 0", "*2 c job"),
        ("BLPOP c 0", "*2 c job"),
        ("XLEN c", "-WRONGTYPE"),
    ] {
        let (mut world, [main, x, _]) = cluster("always");
        world.request(main, &format!("RPUSH b{}", " job".repeat(999)));
        let worker = command
            .starts_with('B')
            .then(|| send(&mut world, x, command));
        world.run_for(SECOND);
        for _ in 0..3 {
            send(&mut world, main, &"LMOVE b c LEFT LEFT\n".repeat(100));
        }
        world.run_for(SECOND / 2);
        let client = worker.unwrap_or_else(|| send(&mut world, x, command));
        let reply = world.wait_for_line(client, SECOND).unwrap_or_default();
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
}

#[test]
fn a_woken_client_does_not_write_to_a_lent_key() {
    let (mut world, [main, x, _]) = cluster("always");
    let worker = send(&mut world, x, "BLMOVE c g LEFT RIGHT 0");
    assert_eq!(world.request(main, "RPUSH b first"), "1");
    let mover = send(&mut world, main, "LMOVE b g LEFT RIGHT");
    until(&mut world, (x, 1), is_locked);
    assert_eq!(world.request(x, "RPUSH c second"), "1");
    assert_eq!(
        [mover, worker].map(|it| reply(&mut world, it)),
        ["first", "second"]
    );
    finish(world, "LRANGE g 0 -1 -> *2 first second");
}

#[test]
fn a_repeated_script_does_not_take_another_branch_in_its_own_shard() {
    let (mut world, [main, x, y]) = cluster("always");
    let client = send(
        &mut world,
        y,
        "EVAL \"if redis.call('INCR', KEYS[1]) == 1 then return redis.call('INCR', 'b') end\" 1 c",
    );
    until(&mut world, (main, 0), |it| {
        !it.committed().outbox().is_empty()
    });
    world.crash(x);
    assert_eq!(reply(&mut world, client), "1");
    world.start(x);
    finish(world, "MGET b c -> *2 1 1");
}

#[test]
fn a_unit_survives_a_power_failure_although_other_writes_are_not_synced() {
    for step in 0..6 {
        let (world, [main, ..]) = cluster("never");
        let steps = format!(
            "node {main}: MSET a 1 b 1 c 1 -> OK\nsleep {} ms\npower off\nstart all",
            step * 40
        );
        finish(play_in(world, &steps), "MGET a b c -> *3 1 1 1");
    }
}

#[test]
fn a_script_ends_although_its_names_change_while_it_borrows() {
    let (mut world, [main, ..]) = cluster("always");
    let counter = world.connect(main);
    for name in [
        "redis.call('INCR', 'b')",
        "redis.call('XADD', 'f', '*', 'k', 'v')",
        "redis.call('TIME')[2]",
        "math.random(1e9)",
    ] {
        let client = send(
            &mut world,
            main,
            &format!("EVAL \"local n = {name} redis.call('SET', '{{c}}' .. n, 'job') return n\" 0"),
        );
        let id = (0..600).find_map(|_| {
            world.send(counter, "INCR b");
            world.wait_for_line(client, Duration::from_millis(5))
        });
        assert_eq!(
            world.request(main, &format!("GET {{c}}{}", id.unwrap())),
            "job",
            "{name}"
        );
    }
}

#[test]
fn a_script_that_follows_a_chain_delays_no_other_write() {
    let (mut world, [main, ..]) = cluster("always");
    let chain: String = (0..200)
        .map(|it| format!(" {{c}}{it} {{c}}{}", it + 1))
        .collect();
    assert_eq!(world.request(main, &format!("MSET{chain}")), "OK");
    let follow = |count| {
        format!(
            "EVAL \"local k = '{{c}}0' for i = 1, {count} do k = redis.call('GET', k) end return k\" 0"
        )
    };
    assert_eq!(world.request(main, &follow(20)), "{c}20");
    let client = send(&mut world, main, &follow(200));
    world.run_for(2 * SECOND);
    let mut world = play_in(
        world,
        &format!("node {main} receives SET b 1\nnode {main} replies OK within 100 ms"),
    );
    assert!(reply(&mut world, client).starts_with("-ERR the script keeps naming further keys"));
}

#[test]
fn a_forwarded_command_does_not_hold_back_the_return_that_it_waits_for() {
    let (mut world, [main, x, _]) = cluster("always");
    send(&mut world, main, "MSET b 1 c 1");
    until(&mut world, (x, 1), Ledger::has_locks);
    let steps = format!("node {main} receives INCR c\nnode {main} replies 2 within 400 ms");
    finish(play_in(world, &steps), "MGET b c -> *2 1 2");
}

#[test]
fn a_key_that_has_expired_during_its_loan_stays_expired() {
    let (mut world, [main, x, _]) = cluster("always");
    assert_eq!(world.request(x, "SET c 1 PX 400"), "OK");
    let client = send(&mut world, main, "COPY c b");
    until(&mut world, (x, 1), Ledger::has_locks);
    world.pause(main);
    world.run_for(SECOND / 2);
    world.resume(main);
    assert_eq!(reply(&mut world, client), "0");
    let steps = format!("node {x}: GET c -> (nil)");
    finish(play_in(world, &steps), "DBSIZE -> 0");
}

#[test]
fn a_cut_follows_the_returns_of_earlier_units_and_fails_if_its_locks_were_released() {
    let (mut world, [main, x, y]) = cluster("always");
    let begin = |world: &mut World| world.request(main, "BACKUP CUT BEGIN");
    assert_eq!(world.request(main, "MSET b 1 c 1"), "OK");
    let token = begin(&mut world);
    assert_eq!(
        world
            .node(x)
            .unwrap()
            .engine
            .keyspace
            .shard(1)
            .store()
            .len(),
        1
    );
    let writer = send(&mut world, x, "SET g 1");
    assert_eq!(world.wait_for_line(writer, 2 * SECOND), None);
    assert_eq!(world.request(y, &format!("BACKUP CUT END {token}")), "OK");
    assert_eq!(reply(&mut world, writer), "OK");
    for fault in [String::new(), format!("crash {main}")] {
        let token = begin(&mut world);
        world = play_in(
            world,
            &format!(
                "{fault}\nnode {x}: SET g 2 -> OK\nnode {y}: BACKUP CUT END {token} -> -TRYAGAIN*"
            ),
        );
    }
}

#[test]
fn cuts_that_no_client_ends_lock_the_shards_only_once() {
    let (mut world, [main, x, y]) = cluster("always");
    let clients = [main, x, y].map(|node| send(&mut world, node, "BACKUP CUT BEGIN"));
    world.run_for(SECOND);
    let writer = send(&mut world, x, "MSET a 1 c 1");
    assert_eq!(
        world.wait_for_line(writer, 4 * SECOND).as_deref(),
        Some("OK")
    );
    let replies = clients.map(|client| reply(&mut world, client));
    let failed = replies.iter().filter(|it| it.starts_with("-TRYAGAIN"));
    assert_eq!(failed.count(), 2, "{replies:?}");
    let token = world.request(y, "BACKUP CUT BEGIN");
    assert_eq!(world.request(y, &format!("BACKUP CUT END {token}")), "OK");
    finish(world, "MGET a c -> *2 1 1");
}

#[test]
fn a_cut_that_was_not_ended_fails_none_of_a_later_term() {
    let (mut world, _) = cluster("always");
    for _ in 0..12 {
        let main = world.leader(0).unwrap();
        let token = world.request(main, "BACKUP CUT BEGIN");
        assert!(!token.starts_with('-'), "{token}");
        world.run_for(4 * SECOND);
        world.pause(main);
        world.run_for(3 * SECOND);
        world.resume(main);
        world.run_for(4 * SECOND);
    }
}

#[test]
fn data_precede_their_signal_and_a_pipeline_shares_its_commits() {
    for write in ["INCR c", "EVAL \"redis.call('INCR', KEYS[1])\" 1 c"] {
        let (mut world, [main, x, _]) = cluster("always");
        let worker = send(&mut world, main, "BLPOP b 0");
        world.pause(x);
        send(
            &mut world,
            main,
            &format!("{write}\nRPUSH b job\n").repeat(50),
        );
        assert_eq!(world.wait_for_line(worker, SECOND / 4), None);
        world.resume(x);
        assert_eq!(reply(&mut world, worker), "*2 b job");
        play_in(
            world,
            "sleep 1 s\nnode 1: LLEN b -> 49\nnode 1: GET c -> 50",
        );
    }
}

#[test]
fn a_deferred_push_does_not_wait_for_the_timeout_of_a_later_write() {
    let (mut world, [main, lender, third]) = cluster("always");
    world.cut(lender, main);
    send(&mut world, main, "MSET b 1 g 1");
    until(&mut world, (lender, 1), is_locked);
    let sent_at = world.net.now();
    let client = send(&mut world, third, "SET c 1\nRPUSH d 1\nRPUSH d 2\nSET g 2");
    assert_eq!(
        [(); 3].map(|()| reply(&mut world, client)),
        ["OK", "1", "2"]
    );
    assert!(world.net.now() - sent_at < 2 * SECOND.as_nanos() as u64);
    assert_eq!(world.line(client), None, "the later write has not waited");
    finish(world, "LLEN d -> 2");
}

#[test]
fn the_deferred_writes_of_a_client_that_has_left_are_executed() {
    let (mut world, [main, x, _]) = cluster("always");
    world.pause(x);
    let client = send(&mut world, main, "SET f 1\nSET a 1\nSET c 1\nRPUSH b job\n");
    world.run_for(SECOND / 50);
    world.close(client);
    world.run_for(SECOND / 4);
    world.resume(x);
    finish(world, "EXISTS a b c f -> 4");
}

#[test]
fn a_lock_ends_although_its_attempt_is_lost_with_the_leader_of_main() {
    let (mut world, [main, x, _]) = cluster("always");
    send(&mut world, main, "MSET b 1 c 1");
    until(&mut world, (x, 1), Ledger::has_locks);
    let steps = format!("crash {main}\nnode {x}: INCR c -> 1\nstart {main}");
    finish(play_in(world, &steps), "DBSIZE -> 1");
}

#[test]
fn a_return_that_its_lender_has_not_committed_is_repeated_to_the_next_leader() {
    for lost in 0..2 {
        let (mut world, leaders @ [main, x, y]) = cluster("always");
        assert_eq!(world.request(main, "MSET b 1 c 1"), "OK");
        // The return stays uncommitted, while messages get through.
        world.stall_disk(x, SECOND);
        world.stall_disk(y, SECOND);
        world.run_for(SECOND / 2);
        assert!(
            !world
                .node(main)
                .unwrap()
                .engine
                .keyspace
                .ledger(0)
                .latest()
                .outbox()
                .is_empty()
        );
        world.crash(leaders[lost]);
        world.start(leaders[lost]);
        finish(world, "MGET b c -> *2 1 1");
    }
}

#[test]
fn a_script_with_undeclared_keys_keeps_its_place_in_a_pipeline() {
    let (mut world, [_, x, _]) = cluster("always");
    let client = send(
        &mut world,
        x,
        &format!("INCR c\n{}\nINCR c", increment("1 a c")),
    );
    assert_eq!([(); 3].map(|()| reply(&mut world, client)), ["1", "1", "3"]);
}

#[test]
fn a_lender_that_grants_nothing_fails_its_units_and_hardly_delays_others() {
    let (mut world, [main, x, y]) = cluster("always");
    world.pause_commands(x, 12 * SECOND, false);
    let other =
        format!("sleep 900 ms\nnode {y} receives GET a\nnode {y} replies (nil) within 100 ms\n")
            .repeat(8);
    let steps = format!(
        "node {main}: SINTERCARD 2 a c -> 0
         node {main} receives MSET a 1 c 1
         sleep 1 s
         {other}
         node {main} replies -CLUSTERDOWN* within 1700 ms"
    );
    finish(play_in(world, &steps), "DBSIZE -> 0");
}

#[test]
fn units_within_one_shard_borrow_nothing() {
    let (mut world, _) = cluster("always");
    for (node, keys) in [(1, "2 c g"), (2, "1 c g"), (3, "0 b f")] {
        assert_eq!(world.request(node, &increment(keys)), "1");
    }
    assert!(
        world
            .nodes()
            .all(|it| world.node(it).unwrap().metrics.stats.loans.units == 0)
    );
}

#[test]
fn recovery_completes_a_unit_whose_lock_the_member_has_or_lacks() {
    for lacks_lock in [false, true] {
        let (mut world, [main, x, y]) = cluster("always");
        if lacks_lock {
            world.cut(x, y);
        }
        send(&mut world, main, "MSET b 1 c 1");
        until(&mut world, (y, 0), |it| !it.committed().outbox().is_empty());
        let mut world = play_in(world, "power off\nheal");
        let files = world.open_files(y);
        let recovered = Survivor::load(&files.disk, &|id| files.secret(id))
            .unwrap()
            .recover(&files)
            .unwrap();
        assert_eq!(
            (recovered.keys, recovered.warnings.len()),
            (2, lacks_lock.into())
        );
        world.start(y);
        play_in(
            world,
            &format!(
                "sleep 1 s\nnode {y}: MGET b c -> *2 1 1\nnode {y}: MSET b 2 c 2 -> OK\nnode {y}: GET c -> 2"
            ),
        );
    }
}

#[test]
fn a_unit_with_locks_does_not_starve_on_an_overloaded_node() {
    buggify::set(Size::Uncommitted, Some(1));
    let (mut world, [main, x, y]) = cluster("always");
    for node in [main, x, y] {
        send(&mut world, node, &"INCR f\n".repeat(500));
    }
    let client = send(&mut world, main, &increment("2 b c"));
    assert_eq!(
        world.wait_for_line(client, 3 * SECOND).as_deref(),
        Some("1")
    );
}

/// Connects a client that has cached `c`.
fn caching_client(world: &mut World, node: usize) -> Client {
    assert_eq!(world.request(node, "SET c 1"), "OK");
    let client = send(world, node, "CLIENT TRACKING ON");
    // The other nodes empty the cache when they learn of it.
    world.run_for(SECOND);
    while world.line(client).is_some() {}
    world.send(client, "GET c");
    assert_eq!(reply(world, client), "1");
    client
}

#[test]
fn an_invalidation_of_a_lender_precedes_the_element_that_main_has_borrowed() {
    let (mut world, [_, lender, own]) = cluster("always");
    let client = caching_client(&mut world, own);
    world.send(client, "BLPOP g b 0");
    world.run_for(SECOND);
    world.clog(lender, own, Duration::from_millis(450));
    send(&mut world, lender, "MULTI\nSET c 2\nRPUSH g job\nEXEC");
    assert_eq!(reply(&mut world, client), ">2 invalidate *1 c");
    assert_eq!(reply(&mut world, client), "*2 g job");
}

#[test]
fn a_local_reply_follows_the_invalidation_of_an_earlier_write_in_another_shard() {
    for (delay_ms, message) in [(300, "*1 c"), (1_200, "(nil)")] {
        let (mut world, [_, other, own]) = cluster("always");
        let client = caching_client(&mut world, own);
        world.clog(other, own, Duration::from_millis(delay_ms));
        assert_eq!(world.request(other, "SET c 2"), "OK");
        assert_eq!(world.request(own, "SET a 7"), "OK");
        world.send(client, "GET a\nPING\nGET d");
        let first = world.wait_for_line(client, Duration::from_millis(700));
        assert_eq!(first, Some(format!(">2 invalidate {message}")));
        world.run_for(SECOND);
        let lines = std::iter::from_fn(|| world.line(client));
        let replies: Vec<String> = lines.filter(|it| !it.starts_with('>')).collect();
        assert_eq!(replies, ["7", "PONG", "(nil)"]);
    }
}

#[test]
fn a_client_with_a_cache_gets_its_last_reply_before_its_connection_is_closed() {
    let (mut world, [.., own]) = cluster("always");
    let client = caching_client(&mut world, own);
    world.send(client, "CLIENT ID");
    let id = reply(&mut world, client);
    world.send(client, &format!("CLIENT KILL ID {id} SKIPME no"));
    assert_eq!(reply(&mut world, client), ">2 invalidate (nil)");
    assert_eq!(reply(&mut world, client), "1");
    world.run_until("it is closed", |it| it.is_closed(client));
}
