//! The units of a connection take effect in their order, and a write that was given up does not arrive late.

use std::time::Duration;

use super::seed;
use super::world::plan::Plan;
use super::world::troubles::BALANCER;
use super::world::{Client, World};

const WAIT: Duration = Duration::from_secs(20);

fn balanced(shards: u16) -> World {
    with_balancer(Plan {
        shards,
        ..Plan::new(seed())
    })
}

fn with_balancer(plan: Plan) -> World {
    let mut world = World::bootstrapped(Plan { db: 0, ..plan });
    world.start_balancer();
    world.run_for(Duration::from_secs(2));
    world
}

fn lines(world: &mut World, client: Client, count: usize) -> String {
    let line = |_| world.wait_for_line(client, WAIT).unwrap_or_default();
    let lines: Vec<String> = (0..count).map(line).collect();
    lines.join(" ").replace('\r', "")
}

/// Sends a pipeline through the balancer to the leader of `key` while that is cut off, for each of many durations.
/// `check` gets the client afterwards.
fn while_the_leader_is_replaced(
    world: &mut World,
    [key, prepare, pipeline]: [&str; 3],
    check: impl Fn(&mut World, Client),
) {
    for cut_ms in (1_000..2_000).step_by(70) {
        world.request(1, "FLUSHALL");
        world.request(1, prepare);
        let (client, leader) = (
            world.connect_to_balancer(),
            world.leader(world.shard_of(key)),
        );
        world.isolate(leader.unwrap());
        world.send(client, pipeline);
        world.run_for(Duration::from_millis(cut_ms));
        world.heal();
        check(world, client);
        world.close(client);
        world.run_for(Duration::from_secs(3));
    }
}

#[test]
fn a_blocking_command_does_not_overtake_a_write_that_the_balancer_repeats() {
    let commands = [
        "jobs",
        "RPUSH jobs deleted",
        "DEL jobs\nBLMOVE jobs active LEFT LEFT 0",
    ];
    while_the_leader_is_replaced(&mut balanced(1), commands, |world, client| {
        assert_eq!(lines(world, client, 1), ":1");
        let leader = world.leader(0).unwrap();
        assert_eq!(world.request(leader, "RPUSH jobs new"), "1");
        assert_eq!(lines(world, client, 2), "$3 new");
    });
}

#[test]
fn a_read_in_parts_does_not_overtake_a_write_that_the_balancer_repeats() {
    let commands = ["a", "SET a old", "SET a new\nMGET a b\nINCR a{a}"];
    while_the_leader_is_replaced(&mut balanced(2), commands, |world, client| {
        assert_eq!(lines(world, client, 6), "+OK *2 $3 new $-1 :1");
    });
}

#[test]
fn a_transaction_of_a_deposed_leader_runs_once_at_the_next_one() {
    let mut world = balanced(1);
    let old = world.leader(0).unwrap();
    let client = world.connect(old);
    world.isolate(old);
    world.send(client, "MULTI\nINCR n\nEXEC\nGET n");
    world.run_for(Duration::from_millis(2_500));
    world.heal();
    assert_eq!(lines(&mut world, client, 4), "OK QUEUED *1 1 1");
}

#[test]
fn a_write_in_the_socket_of_a_stopped_node_does_not_follow_a_later_one() {
    let mut world = balanced(1);
    let cases = [
        ("CLIENT REPLY ON", "SET k old"),
        ("SET k first", "SET k old\nQUIT"),
    ];
    for (opening, write) in cases.repeat(2) {
        let (client, stopped) = (world.connect_to_balancer(), world.leader(0).unwrap());
        world.send(client, opening);
        assert!(world.wait_for_line(client, WAIT).is_some());
        world.pause(stopped);
        world.send(client, write);
        assert!(world.run_within(WAIT, |world| world.is_closed(client)));
        let next = world.connect_to_balancer();
        world.send(next, "SET k new");
        assert_eq!(lines(&mut world, next, 1), "+OK");
        world.resume(stopped);
        world.run_for(Duration::from_secs(4));
        assert_eq!(world.request(stopped, "GET k"), "new", "{write}");
    }
}

#[test]
fn a_line_client_of_a_stopped_node_continues_and_its_write_does_not_arrive_late() {
    let mut world = balanced(1);
    let unknown = "-UNKNOWN the node that ran the command was lost: it may have been executed";
    let cases = [
        ("SET k old", "OK".to_owned()),
        ("SET k old\nCONFIG RESETSTAT", [unknown; 2].join(" ")),
    ];
    for (write, replies) in cases.iter().chain(&cases) {
        let (client, stopped) = (world.connect_to_balancer(), world.leader(0).unwrap());
        world.send(client, "HELLO LINE");
        assert!(world.wait_for_line(client, WAIT).is_some());
        world.pause(stopped);
        world.send(client, write);
        assert_eq!(lines(&mut world, client, write.lines().count()), *replies);
        world.send(client, "SET k new");
        assert_eq!(lines(&mut world, client, 1), "OK");
        world.resume(stopped);
        world.run_for(Duration::from_secs(4));
        assert_eq!(world.request(stopped, "GET k"), "new", "{write}");
    }
}

#[test]
fn a_write_in_the_socket_of_a_stopped_follower_does_not_follow_a_later_one() {
    give_up_writes_on_followers(1);
}

#[test]
fn a_write_that_one_loop_has_given_up_does_not_follow_a_later_one_through_another_loop() {
    give_up_writes_on_followers(2);
}

/// Lets a balancer with so many loops give up writes that stopped followers have, and overwrites them.
fn give_up_writes_on_followers(loops: usize) {
    let mut world = World::bootstrapped(Plan {
        db: 0,
        shards: 1,
        ..Plan::new(seed())
    });
    world.start_balancer_with(loops);
    world.run_for(Duration::from_secs(2));
    let mut followers = 0;
    for _ in 0..6 {
        let client = settled_client(&mut world, "READONLY");
        world.send(client, "CLIENT REPLY ON\nCONFIG GET port");
        let replies = lines(&mut world, client, 6);
        let stopped = usize::from(replies.as_bytes()[replies.len() - 1] - b'0');
        followers += usize::from(Some(stopped) != world.leader(0));
        world.pause(stopped);
        world.send(client, "SET k old");
        world.run_for(Duration::from_millis(5));
        // The node gets the write, but not the end of its connection.
        world.cut(BALANCER, stopped);
        assert!(world.run_within(WAIT, |world| world.is_closed(client)));
        let next = world.connect_to_balancer();
        world.send(next, "SET k new");
        assert_eq!(lines(&mut world, next, 1), "+OK");
        world.resume(stopped);
        world.run_for(Duration::from_secs(4));
        assert_eq!(world.request(stopped, "GET k"), "new");
        world.heal();
        world.run_for(Duration::from_secs(3));
    }
    assert!(followers > 0);
}

#[test]
fn a_pipeline_that_ends_in_quit_continues_on_the_next_leader() {
    let commands = ["n", "SET n 1", "INCR n\nGET n\nQUIT\nINCR n"];
    while_the_leader_is_replaced(&mut balanced(1), commands, |world, client| {
        assert_eq!(lines(world, client, 4), ":2 $1 2 +OK");
        assert!(world.run_within(WAIT, |world| world.is_closed(client)));
        assert_eq!(world.request(world.leader(0).unwrap(), "GET n"), "2");
    });
}

#[test]
fn the_balancer_answers_the_writes_that_follow_a_blocking_command_and_a_half_close() {
    let mut world = balanced(1);
    world.request(1, "RPUSH jobs a b");
    let client = world.connect_to_balancer();
    let pop = "BLMOVE jobs active LEFT LEFT 1";
    world.send(client, &format!("{pop}\nINCR n\n{pop}\nINCR n"));
    world.half_close(client);
    assert_eq!(lines(&mut world, client, 6), "$1 a :1 $1 b :2");
}

#[test]
fn the_writes_of_a_client_that_its_node_has_disconnected_do_not_follow_a_later_read() {
    let mut world = balanced(1);
    let follower = world.leader(0).unwrap() % 3 + 1;
    let client = world.connect(follower);
    world.run_for(Duration::from_millis(100));
    world.isolate(follower);
    world.send(client, "INCR n\nBLMOVE jobs active LEFT LEFT 0");
    assert!(world.run_within(WAIT, |world| world.is_closed(client)));
    let next = world.connect(follower);
    world.send(next, "GET n\nRPUSH jobs a");
    world.heal();
    let first = lines(&mut world, next, 2);
    world.run_for(Duration::from_secs(3));
    world.send(next, "GET n\nLLEN jobs");
    assert_eq!(lines(&mut world, next, 2), first);
}

#[test]
fn the_unsynced_write_of_a_killed_client_does_not_follow_a_later_read() {
    for is_standalone in [true, false] {
        let mut world = World::bootstrapped(Plan {
            nodes: 1,
            replicas: 1,
            is_standalone,
            ..Plan::new(seed())
        });
        world.run_for(Duration::from_secs(3));
        let (client, next) = (world.connect(1), world.connect(1));
        world.send(client, "CLIENT ID");
        let id = lines(&mut world, client, 1);
        world.stall_disk(1, Duration::from_millis(400));
        world.send(client, "SET k old");
        world.run_for(Duration::from_millis(50));
        world.send(next, &format!("CLIENT KILL ID {id}"));
        assert_eq!(lines(&mut world, next, 1), "1");
        assert!(world.run_within(WAIT, |world| world.is_closed(client)));
        world.send(next, "GET k");
        assert_eq!(lines(&mut world, next, 1), "old");
    }
}

/// A client of the balancer that is connected to its node, which may be a follower after READONLY.
fn settled_client(world: &mut World, mode: &str) -> Client {
    let client = world.connect_to_balancer();
    for command in [mode, "SET k first"] {
        world.send(client, command);
        assert_eq!(lines(world, client, 1), "+OK");
    }
    client
}

#[test]
fn a_write_whose_error_is_lost_does_not_follow_a_later_one() {
    for mode in ["READWRITE", "READONLY"] {
        let mut world = balanced(1);
        assert_eq!(world.request(1, "ACL SETUSER default -getset"), "OK");
        let client = settled_client(&mut world, mode);
        (1..=3).for_each(|node| world.cut(node, BALANCER));
        world.send(client, "GETSET k old\nSET k new");
        world.run_for(Duration::from_millis(500));
        assert_eq!(world.request(1, "GET k"), "new");
        assert_eq!(world.request(1, "ACL SETUSER default +getset"), "OK");
        (1..=3).for_each(|node| world.reset_connections(node, BALANCER));
        world.heal();
        let replies = lines(&mut world, client, 2);
        assert!(
            replies.starts_with("-TRYAGAIN ") && replies.ends_with(" +OK"),
            "{replies}"
        );
        assert_eq!(world.request(1, "GET k"), "new");
    }
}

#[test]
fn a_refused_write_keeps_its_place_when_the_leader_is_replaced() {
    let mut world = balanced(1);
    for cut_ms in (0..40).step_by(4) {
        let client = settled_client(&mut world, "READONLY");
        let leader = world.leader(0).unwrap();
        world.set_maxmemory(leader, 1);
        (1..=3).for_each(|node| world.cut(node, BALANCER));
        world.send(client, "SET k second\nDEL k");
        world.run_for(Duration::from_millis(cut_ms));
        world.isolate(leader);
        world.run_for(Duration::from_secs(3));
        (1..=3).for_each(|node| world.reset_connections(node, BALANCER));
        world.set_maxmemory(leader, 0);
        world.heal();
        let replies = lines(&mut world, client, 2);
        assert!(
            replies.ends_with(" :1") && !replies.starts_with("-TRYAGAIN"),
            "{replies}"
        );
        world.run_for(Duration::from_secs(3));
        assert_eq!(world.request(leader, "EXISTS k"), "0", "{cut_ms} ms");
        world.close(client);
    }
}

#[test]
fn a_blocking_command_whose_timeout_is_lost_takes_no_element_behind_a_later_read() {
    let mut world = balanced(1);
    let client = settled_client(&mut world, "READWRITE");
    (1..=3).for_each(|node| world.cut(node, BALANCER));
    world.send(client, "BLPOP jobs 0.1\nLLEN jobs\nSET k new");
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.request(1, "RPUSH jobs a"), "1");
    (1..=3).for_each(|node| world.reset_connections(node, BALANCER));
    world.heal();
    assert_eq!(lines(&mut world, client, 3), "*-1 :0 +OK");
    assert_eq!(world.request(1, "LLEN jobs"), "1");
}

#[test]
fn reads_whose_replies_are_lost_return_the_same_when_they_are_repeated() {
    let mut world = balanced(1);
    world.request(1, "XADD s 1-1 f v");
    let entry = "*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 v";
    for mode in ["READWRITE", "READONLY", "READONLY", "READONLY"] {
        for (reads, expected) in [
            ("XREAD STREAMS s 0\nGET k", format!("{entry} $5 first +OK")),
            (
                "XREAD BLOCK 0 STREAMS s 0\nGET k",
                format!("{entry} $5 first +OK"),
            ),
            ("GET k", "$5 first +OK".to_owned()),
        ] {
            let client = settled_client(&mut world, mode);
            world.run_for(Duration::from_secs(1));
            (1..=3).for_each(|node| world.cut(node, BALANCER));
            world.send(client, &format!("{reads}\nSET k new"));
            world.run_for(Duration::from_millis(300));
            (1..=3).for_each(|node| world.reset_connections(node, BALANCER));
            world.heal();
            let count = expected.split(' ').count();
            assert_eq!(lines(&mut world, client, count), expected, "{mode}");
            world.close(client);
            world.run_for(Duration::from_secs(2));
        }
    }
}

/// A cluster with a balancer and one shard, whose log segments are short.
fn with_short_segments() -> World {
    with_balancer(Plan {
        shards: 1,
        segment_bytes: 96 << 10,
        ..Plan::new(seed())
    })
}

/// Fills the disks of the followers. Returns a deletion that is executed, and then undone for lack of space.
fn fill_followers(world: &mut World) -> String {
    let leader = world.leader(0).unwrap();
    let keys: Vec<String> = (0..50).map(|at| format!("{at:01000}")).collect();
    for key in &keys {
        assert_eq!(world.request(leader, &format!("SET {key} 1")), "OK");
    }
    for follower in (1..=3).filter(|&node| node != leader) {
        world.limit_disk(follower, Some(0));
    }
    while world.request(leader, &format!("SET filler {}", keys[0])) == "OK" {
        // The followers announce their space at ticks.
        world.run_for(Duration::from_millis(200));
    }
    let deletion = format!("DEL {}", keys.join(" "));
    let reply = world.request(leader, &deletion);
    assert!(reply.ends_with("it was not applied"), "{reply}");
    deletion
}

#[test]
fn a_repeated_write_gets_its_first_reply_beside_writes_that_find_no_space() {
    let mut world = with_short_segments();
    let client = settled_client(&mut world, "READWRITE");
    let deletion = fill_followers(&mut world);
    let leader = world.leader(0).unwrap();
    (1..=3).for_each(|node| world.cut(node, BALANCER));
    world.send(client, "DEL k");
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.request(leader, "EXISTS k"), "0");
    let other = world.connect(leader);
    for round in 0..100 {
        if round == 30 {
            (1..=3).for_each(|node| world.reset_connections(node, BALANCER));
            world.heal();
        }
        world.send(other, &deletion);
        world.run_for(Duration::from_millis(5));
    }
    assert_eq!(lines(&mut world, client, 1), ":1");
}

#[test]
fn a_blocking_command_does_not_overtake_the_reads_behind_a_write_that_finds_no_space() {
    let mut world = with_short_segments();
    assert_eq!(world.request(1, "RPUSH jobs a"), "1");
    let deletion = fill_followers(&mut world);
    let client = world.connect(world.leader(0).unwrap() % 3 + 1);
    let pipeline = format!("{deletion} jobs\nLLEN jobs\nLLEN jobs\nBLPOP jobs 1");
    world.send(client, &pipeline);
    let replies = lines(&mut world, client, 4);
    assert!(replies.ends_with("not applied 1 1 *2 jobs a"), "{replies}");
}

/// The node to which the balancer sends the commands of a client.
fn node_of(world: &mut World, client: Client) -> usize {
    world.send(client, "CLUSTER MYID");
    let id = lines(world, client, 2);
    let node = (1..=3).find(|&node| id.ends_with(&world.request(node, "CLUSTER MYID")));
    node.unwrap()
}

/// A client of the balancer whose commands go through a follower, and that follower.
fn client_of_a_follower(world: &mut World) -> (Client, usize) {
    loop {
        let client = settled_client(world, "READONLY");
        let node = node_of(world, client);
        if Some(node) != world.leader(0) {
            return (client, node);
        }
    }
}

#[test]
fn a_repeated_write_that_gets_nospace_is_not_executed_by_a_later_leader() {
    for has_room in [true, false] {
        let mut world = with_short_segments();
        let (client, follower) = client_of_a_follower(&mut world);
        fill_followers(&mut world);
        let leader = world.leader(0).unwrap();
        while !has_room && !world.request(leader, "EXPIRE k 9000").starts_with('-') {}
        // The first attempt waits on the follower, and the balancer repeats it elsewhere.
        world.isolate(follower);
        world.send(client, "INCR n");
        world.run_for(Duration::from_millis(50));
        world.partition(follower, BALANCER);
        world.reset_connections(follower, BALANCER);
        let reply = world.wait_for_line(client, WAIT);
        let is_refused = reply.as_ref().is_some_and(|it| it.starts_with("-NOSPACE"));
        let is_unknown = reply.as_ref().is_some_and(|it| it.starts_with("-UNKNOWN"));
        assert!(is_refused || !has_room && is_unknown, "{reply:?}");
        world.kill(leader);
        world.heal();
        for node in 1..=3 {
            world.partition(node, BALANCER);
            world.limit_disk(node, None);
        }
        world.start(leader);
        world.run_for(Duration::from_secs(10));
        let count = world.request(leader, "GET n");
        assert!(count == "(nil)" || count == "1" && !is_refused, "{count}");
    }
}

#[test]
fn a_read_sees_no_earlier_state_than_a_numbered_read_before_it() {
    let mut world = balanced(6);
    let client = settled_client(&mut world, "READWRITE");
    let node = node_of(&mut world, client);
    let key = |is_local: bool| {
        let mut keys = (0..).map(|number| format!("k{number}"));
        keys.find(|it| (world.leader(world.shard_of(it)) == Some(node)) == is_local)
    };
    let (local, remote) = (key(true).unwrap(), key(false).unwrap());
    assert_eq!(world.request(node, &format!("SET {remote} old")), "OK");
    (1..=3).for_each(|node| world.stall_disk(node, Duration::from_millis(300)));
    let writer = world.connect(node);
    world.send(writer, &format!("SET {remote} new"));
    world.run_for(Duration::from_millis(20));
    // The first read gets a number because a write follows. That write is answered at once.
    world.send(
        client,
        &format!("GET {remote}\nCOPY {local} {local}\nGET {remote}"),
    );
    let replies = lines(&mut world, client, 5);
    assert!(replies.starts_with("$3 new -ERR"), "{replies}");
    assert!(replies.ends_with(" $3 new"), "{replies}");
}

#[test]
fn a_refused_write_whose_error_is_lost_stays_refused_after_a_batch_finds_no_space() {
    let mut world = with_short_segments();
    assert_eq!(world.request(1, "SET k old"), "OK");
    let deletion = fill_followers(&mut world);
    let leader = world.leader(0).unwrap();
    let follower = leader % 3 + 1;
    let client = world.connect(follower);
    world.send(client, "PING");
    assert_eq!(lines(&mut world, client, 1), "PONG");
    world.cut(leader, follower);
    world.send(client, &format!("SET k new\n{deletion}\nGET k\nSET j 1"));
    world.run_for(Duration::from_millis(100));
    (1..=3).for_each(|node| world.limit_disk(node, None));
    let has_space = |world: &mut World| !world.node(leader).unwrap().engine.lacks_space(0);
    world.run_until("there is space", has_space);
    world.reset_connections(leader, follower);
    world.heal();
    let replies = [(); 4].map(|()| lines(&mut world, client, 1));
    let value = if replies[0] == "OK" { "new" } else { "old" };
    assert_eq!(replies[2], value, "{replies:?}");
    assert_eq!(world.request(leader, "GET k"), value);
}

#[test]
fn a_numbered_read_does_not_return_an_undone_write_in_another_shard_of_a_standalone_node() {
    let mut world = World::bootstrapped(Plan {
        nodes: 1,
        is_standalone: true,
        shards: 4,
        segment_bytes: 16 << 10,
        ..Plan::new(seed())
    });
    assert_ne!(world.shard_of("a"), 0, "shard 0 keeps the replies");
    assert_eq!(world.request(1, "SET a 1"), "OK");
    world.limit_disk(1, Some(0));
    while world.request(1, "SET filler 1") == "OK" {}
    while world.request(1, "EXPIRE a 9000") == "1" {}
    let client = world.connect(1);
    world.send(client, "DEL a\nREPL ONCE 1 9:1 GET a");
    let replies = lines(&mut world, client, 2);
    assert!(
        replies.starts_with("-NOSPACE") && replies.ends_with(" 1"),
        "{replies}"
    );
}

/// The write was on its way when the pause began.
#[test]
fn a_forwarded_read_that_waits_for_the_lease_does_not_stay_behind_a_paused_write() {
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        ..Plan::new(seed())
    });
    world.run_for(Duration::from_secs(3));
    let leader = world.leader(0).unwrap();
    let follower = leader % 3 + 1;
    assert_eq!(world.request(follower, "SET n 1"), "OK");
    world.pause_commands(leader, Duration::from_secs(8), false);
    let writer = world.connect(follower);
    world.send(writer, "INCR n\nGET n");
    let reader = world.connect(follower);
    for _ in 0..2 {
        // Without reads, the lease ends.
        world.run_for(Duration::from_secs(2));
        world.send(reader, "GET n");
        let reply = world.wait_for_line(reader, Duration::from_secs(1));
        assert_eq!(reply.as_deref(), Some("1"));
    }
    assert_eq!(lines(&mut world, writer, 2), "2 2");
}
