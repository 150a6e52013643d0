//! A connection with a pending write is not just closed: a library would send the write again.

use std::time::Duration;

use marline::topology::map::META;

use super::seed;
use super::world::plan::Plan;
use super::world::{Client, World};

const WAIT: Duration = Duration::from_secs(60);
const DEFAULT: &str = "error-and-disconnect";

fn cluster(unknown_outcome: &'static str) -> World {
    let mut world = World::bootstrapped(Plan {
        db: 0,
        shards: 1,
        unknown_outcome,
        ..Plan::new(seed())
    });
    world.start_balancer();
    world.run_for(Duration::from_secs(2));
    world
}

/// A client of the leader and one of the balancer, whose replies are in RESP.
fn clients(world: &mut World) -> [Client; 2] {
    let leader = world.leader(0).unwrap();
    let clients = [world.connect_silently(leader), world.connect_to_balancer()];
    for client in clients {
        world.send(client, "RPUSH jobs a b");
        assert!(world.wait_for_line(client, WAIT).unwrap().starts_with(':'));
    }
    clients
}

fn followers(world: &World) -> Vec<usize> {
    let leader = world.leader(0);
    world.nodes().filter(|&it| Some(it) != leader).collect()
}

/// The first word of each reply until the connection is closed.
fn last_words(world: &mut World, client: Client) -> Vec<String> {
    assert!(world.run_within(WAIT, |world| world.is_closed(client)));
    let lines = std::iter::from_fn(|| world.line(client));
    let word = |line: String| line.split(' ').next().unwrap().to_owned();
    lines.map(word).collect()
}

/// What the clients of the leader and of the balancer get for a pipeline while both followers stand still.
fn while_followers_stall(unknown_outcome: &'static str, pipeline: &str) -> [Vec<String>; 2] {
    let mut world = cluster(unknown_outcome);
    let clients = clients(&mut world);
    for follower in followers(&world) {
        world.pause(follower);
    }
    for client in clients {
        world.send(client, pipeline);
    }
    clients.map(|client| last_words(&mut world, client))
}

#[test]
fn the_error_for_an_overlong_reply_follows_the_reply_to_a_pending_write() {
    let mut world = cluster(DEFAULT);
    let leader = world.leader(0).unwrap();
    let limit = "CONFIG SET client-output-limit 1mb";
    assert_eq!(world.request(leader, limit), "OK");
    let [client, _] = clients(&mut world);
    world.set_round_trips(Duration::from_millis(100));
    world.send(client, "INCR n");
    world.send_args(client, &["ECHO", &"x".repeat(1_100_000)]);
    world.send(client, "INCR n");
    world.run_for(Duration::from_secs(5));
    let lines: Vec<String> = std::iter::from_fn(|| world.line(client)).collect();
    let too_long = "-ERR the command was executed, but its reply is too long";
    assert_eq!(lines, [":1", too_long, ":2"]);
}

#[test]
fn each_pending_write_gets_unknown_before_its_connection_is_closed() {
    for words in while_followers_stall(DEFAULT, "INCR n\nINCR n\nGET n\nMULTI\nINCR n\nEXEC") {
        assert_eq!(words.len(), 6, "{words:?}");
        assert_eq!(words[..3], ["-UNKNOWN", "-UNKNOWN", "-TRYAGAIN"]);
        // The transaction may still wait for the read.
        assert!(words[5] == "-UNKNOWN" || words[5] == "-TRYAGAIN");
    }
}

#[test]
fn requests_that_have_not_started_get_an_error_too() {
    let count = 20_000;
    for words in while_followers_stall(DEFAULT, &vec!["INCR n"; count].join("\n")) {
        assert_eq!((words.len(), words[0].as_str()), (count, "-UNKNOWN"));
        assert!(words.iter().all(|it| it == "-UNKNOWN" || it == "-TRYAGAIN"));
    }
}

#[test]
fn a_blocking_pop_is_only_closed() {
    for (pipeline, expected) in [
        ("BLPOP jobs 0", &[][..]),
        ("INCR n\nBLPOP jobs 0", &["-UNKNOWN"]),
    ] {
        let mut world = cluster(DEFAULT);
        let clients = clients(&mut world);
        for follower in followers(&world) {
            world.pause(follower);
        }
        for client in clients {
            world.send(client, pipeline);
        }
        assert_eq!(last_words(&mut world, clients[0]), expected);
        // The balancer may let the pop wait for the next leader.
        world.run_for(WAIT);
        let lines: Vec<String> = std::iter::from_fn(|| world.line(clients[1])).collect();
        assert_eq!(lines.len(), expected.len(), "{lines:?}");
        assert!(lines.iter().all(|it| it.starts_with("-UNKNOWN")));
    }
}

#[test]
fn the_option_disconnect_sends_no_error() {
    for words in while_followers_stall("disconnect", "INCR n") {
        assert!(words.is_empty(), "{words:?}");
    }
}

#[test]
fn a_client_that_is_killed_or_loses_its_user_gets_unknown_for_its_pending_write() {
    for command in ["CLIENT KILL USER app", "ACL DELUSER app"] {
        let mut world = cluster(DEFAULT);
        let leader = world.leader(0).unwrap();
        let rule = "ACL SETUSER app on nopass ~* +@all";
        assert_eq!(world.request(leader, rule), "OK");
        let (admin, clients) = (world.connect(leader), clients(&mut world));
        for client in clients {
            world.send(client, "AUTH app any");
            assert_eq!(world.wait_for_line(client, WAIT).unwrap(), "+OK");
        }
        for node in world.nodes() {
            world.stall_disk(node, Duration::from_millis(500));
        }
        for client in clients {
            world.send(client, "INCR n");
        }
        world.run_for(Duration::from_millis(20));
        world.send(admin, command);
        for client in clients {
            // The deletion of a user waits for the disks too, so the write may have its reply first.
            let words = last_words(&mut world, client);
            let has_reply = command.starts_with("ACL") && words.concat().starts_with(':');
            assert!(words == ["-UNKNOWN"] || has_reply, "{command}: {words:?}");
        }
    }
}

#[test]
fn a_node_that_stops_answers_the_writes_whose_leader_is_silent() {
    let mut world = cluster(DEFAULT);
    let follower = followers(&world)[0];
    let client = world.connect_silently(follower);
    world.run_for(Duration::from_millis(100));
    world.isolate(follower);
    world.send(client, "INCR n");
    world.run_for(Duration::from_millis(20));
    world.stop(follower);
    assert_eq!(last_words(&mut world, client), ["-UNKNOWN"]);
}

/// What the clients of the leader and of the balancer get if they are killed after the reply to `first`, while a read
/// waits. `is_pipelined`: they have sent both together.
fn killed_during_read(first: &str, is_pipelined: bool) -> [Vec<String>; 2] {
    // It waits for more replicas than there are.
    const READS: &str = "WAIT 9 0\nGET n";
    let mut world = cluster(DEFAULT);
    let leader = world.leader(0).unwrap();
    let rule = "ACL SETUSER app on nopass ~* +@all";
    assert_eq!(world.request(leader, rule), "OK");
    let clients = clients(&mut world);
    for client in clients {
        world.send(client, "AUTH app any");
        assert_eq!(world.wait_for_line(client, WAIT).unwrap(), "+OK");
        match is_pipelined {
            true => world.send(client, &format!("{first}\n{READS}")),
            false => world.send(client, first),
        }
        assert!(world.wait_for_line(client, WAIT).unwrap().starts_with(':'));
        if !is_pipelined {
            world.send(client, READS);
        }
    }
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.request(leader, "CLIENT KILL USER app"), "2");
    clients.map(|client| last_words(&mut world, client))
}

#[test]
fn reads_get_errors_after_an_answered_write_of_their_pipeline() {
    for words in killed_during_read("INCR n", true) {
        assert_eq!(words, ["-TRYAGAIN", "-TRYAGAIN"]);
    }
}

#[test]
fn a_pipeline_that_only_reads_is_only_closed() {
    for (first, is_pipelined) in [("EXISTS n", true), ("INCR n", false)] {
        for words in killed_during_read(first, is_pipelined) {
            assert!(words.is_empty(), "{first}: {words:?}");
        }
    }
}

#[test]
fn a_write_that_a_stop_holds_gets_an_error_only_after_a_write_of_its_pipeline() {
    for (first, expected) in [
        ("INCR n", &[":1", "-TRYAGAIN", "-TRYAGAIN"][..]),
        ("EXISTS n", &[":0"]),
    ] {
        let mut world = cluster(DEFAULT);
        let follower = followers(&world)[0];
        let client = world.connect_silently(follower);
        world.run_for(Duration::from_millis(100));
        // A forwarded write keeps the node from exiting, so it reaches the phase in which it holds writes.
        let slow = world.connect_silently(follower);
        world.stop(follower);
        world.run_for(Duration::from_millis(1_200));
        world.send(client, &format!("{first}\nDEBUG SLEEP 0.6\nINCR n\nGET n"));
        world.run_for(Duration::from_millis(100));
        world.clog(
            world.leader(0).unwrap(),
            follower,
            Duration::from_millis(1_200),
        );
        world.send(slow, "INCR other");
        let mut words = last_words(&mut world, client);
        assert_eq!(words.remove(1), "+OK");
        assert_eq!(words, expected);
    }
}

#[test]
fn a_subscriber_whose_node_misses_a_change_of_the_catalog_gets_unknown_for_its_pending_write() {
    let mut world = cluster(DEFAULT);
    let leader = world.leader(0).unwrap();
    let meta_leader = world.leader(META).unwrap();
    let is_lagging = |node: &usize| *node != leader && *node != meta_leader;
    let lagging = world.nodes().find(is_lagging).unwrap();
    let admin = world.connect(meta_leader);
    let client = world.connect_silently(lagging);
    world.send(client, "HELLO 3\nSUBSCRIBE news");
    world.run_for(Duration::from_millis(200));
    while world.line(client).is_some() {}
    world.partition(leader, lagging);
    world.send(client, "INCR n");
    world.run_for(Duration::from_millis(10));
    // Its lease ends meanwhile, and the third node then reports the change before it sends the map.
    world.pause(lagging);
    world.send(admin, "ACL SETUSER app on nopass");
    world.run_for(Duration::from_millis(3_000));
    world.resume(lagging);
    // The write alone would keep the connection open for seconds.
    world.run_for(Duration::from_millis(900));
    assert!(world.is_closed(client));
    assert_eq!(last_words(&mut world, client), ["-UNKNOWN"]);
}
