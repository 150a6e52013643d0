//! Scripts, transactions and pipelines that need many cold values, while other clients continue.

use std::time::Duration;

use super::script::play_in;
use super::tiering_size::{
    KEYS, blocking_reads, cold_keys, fill, is_cold, pipeline, plan, tiered, value,
};
use super::world::World;

const SECOND: Duration = Duration::from_secs(1);

fn filled(nodes: usize) -> World {
    let mut world = tiered(plan(nodes), 10 << 20);
    fill(&mut world, 0..KEYS);
    world.run_for(SECOND);
    world
}

fn words(numbers: &[usize]) -> String {
    String::from_iter(numbers.iter().map(|it| format!(" {it}")))
}

#[test]
fn a_script_with_undeclared_cold_keys_takes_effect_once_and_blocks_no_reactor() {
    let mut world = filled(3);
    let keys: [usize; 202] = cold_keys(&world);
    let source = "local runs = redis.call('INCR', 'runs') redis.call('PUBLISH', 'runs', runs) \
        for _, it in ipairs(ARGV) do \
        if redis.call('GET', 'key' .. it) then redis.call('APPEND', 'key' .. it, '!') end end return runs";
    let subscriber = world.connect(1);
    world.send(subscriber, "SUBSCRIBE runs");
    world.wait_for_line(subscriber, SECOND).unwrap();
    // Node 2 forwards.
    for (node, numbers, runs) in [
        (1, &keys[..2], "1"),
        (1, &keys[2..102], "2"),
        (2, &keys[102..], "3"),
    ] {
        let script = format!("EVAL \"{source}\" 0{}", words(numbers));
        assert_eq!(world.request(node, &script), runs);
        assert!(
            world
                .wait_for_line(subscriber, SECOND)
                .unwrap()
                .ends_with(runs)
        );
    }
    assert_eq!(world.wait_for_line(subscriber, SECOND), None);
    let reads = world
        .node(1)
        .unwrap()
        .engine
        .tiering_report()
        .counts
        .blocking_reads;
    assert_eq!(reads, 0);
    for number in keys {
        assert_eq!(world.request(1, &format!("STRLEN key{number}")), "1001");
    }
    play_in(world, "replicas are equal");
}

#[test]
fn a_script_that_finds_one_cold_key_in_each_run_blocks_after_sixteen_runs() {
    let mut world = filled(1);
    let keys: [usize; 20] = cold_keys(&world);
    // It fails for an absent key.
    let source = "local sum = 0 for _, it in ipairs(ARGV) do sum = sum + #redis.call('GET', 'key' .. it) end return sum";
    let script = format!("EVAL \"{source}\" 0{}", words(&keys));
    assert_eq!(world.request(1, &script), "20000");
    assert_eq!(blocking_reads(&mut world), 4);
}

#[test]
fn a_trial_ends_before_a_function_and_before_a_command_that_no_undo_takes_back() {
    let library = "#!lua name=counter\\nlocal calls = 0 \
        redis.register_function('count', function() calls = calls + 1 return calls end)";
    for (command, reply) in [
        ("FCALL count 0", "1"),
        ("CLIENT GETNAME\nCLIENT SETNAME late", "early OK"),
    ] {
        let mut world = filled(1);
        assert_eq!(
            world.request(1, &format!("FUNCTION LOAD \"{library}\"")),
            "counter"
        );
        let [number] = cold_keys(&world);
        let script = format!("EVAL \"return redis.call('GET', 'key{number}')\" 0");
        let commands = format!("CLIENT SETNAME early\nMULTI\n{script}\n{command}\nEXEC");
        let replies = pipeline(&mut world, 1, commands.lines().map(String::from));
        let results = replies.last().unwrap();
        assert!(
            results.ends_with(&format!("{} {reply}", value(number))),
            "{results}"
        );
        assert_eq!(blocking_reads(&mut world), 0);
    }
}

#[test]
fn a_transaction_with_unwatch_checks_its_watches_again_after_its_trial() {
    let mut world = filled(1);
    let ([number], client) = (cold_keys(&world), world.connect(1));
    world.slow_reads(1, SECOND);
    let script = format!("EVAL \"return redis.call('GET', 'key{number}')\" 0");
    world.send(
        client,
        &format!("WATCH w\nMULTI\nUNWATCH\n{script}\nSET w own\nUNWATCH\nEXEC"),
    );
    world.run_for(SECOND / 2);
    assert_eq!(world.request(1, "SET w other"), "OK");
    world.run_for(SECOND);
    assert_eq!(world.request(1, "GET w"), "other");
}

#[test]
fn a_unit_whose_cold_values_do_not_fit_is_refused_and_changes_nothing() {
    let mut world = filled(1);
    let [number] = cold_keys(&world);
    let script = format!(
        "EVAL \"redis.call('INCR', 'runs') return redis.pcall('APPEND', 'key{number}', '!')\" 0"
    );
    let transaction = [
        "MULTI",
        "INCR runs",
        &format!("APPEND key{number} !"),
        "EXEC",
    ]
    .map(String::from);
    world.set_spare_bytes(1, Some(2_000));
    for commands in [
        &[format!("APPEND key{number} !")][..],
        &[script],
        &transaction,
    ] {
        let replies = pipeline(&mut world, 1, commands.iter().cloned());
        assert!(replies.last().unwrap().contains("OOM "), "{replies:?}");
    }
    world.set_spare_bytes(1, None);
    assert_eq!(world.request(1, "EXISTS runs"), "0");
    assert_eq!(world.request(1, &format!("APPEND key{number} !")), "1001");
}

#[test]
fn the_replies_to_skipped_commands_reach_no_client() {
    let mut world = filled(1);
    let [first, second] = cold_keys(&world);
    let source = format!(
        "return {{redis.call('SETRANGE', 'key{first}', 1000, 'x'), redis.call('GETDEL', 'key{second}'), \
         redis.call('MGET', 'key{second}', 'key{first}')}}"
    );
    let reply = world.request(1, &format!("EVAL \"{source}\" 0"));
    assert!(
        reply.contains(&format!("1001 {}", value(second))),
        "{reply}"
    );
    assert!(reply.ends_with(&format!("{}x", value(first))), "{reply}");
    assert_eq!(blocking_reads(&mut world), 0);
}

#[test]
fn pipelined_writes_through_the_balancer_read_their_values_together() {
    const READ_TIME: Duration = Duration::from_millis(100);
    let mut world = filled(3);
    world.start_balancer();
    world.run_for(SECOND);
    let client = world.connect_to_balancer();
    // A client shares a connection only after its first commands.
    for _ in 0..5 {
        world.send(client, "INCR counter");
        world.wait_for_line(client, SECOND).unwrap();
    }
    let keys: [usize; 8] = cold_keys(&world);
    world.slow_reads(1, READ_TIME);
    world.send(
        client,
        &keys.map(|it| format!("APPEND key{it} !")).join("\n"),
    );
    world.run_for(READ_TIME * 5 / 2);
    assert!(
        keys.iter()
            .all(|it| !is_cold(&world, 1, &format!("key{it}")))
    );
    for _ in keys {
        assert_eq!(world.wait_for_line(client, SECOND).unwrap(), ":1001");
    }
}
