//! A subscriber gets every message once, or learns that it has a gap.

use std::time::Duration;

use super::seed;
use super::world::plan::Plan;
use super::world::troubles::BALANCER;
use super::world::{Client, World};

const WAIT: Duration = Duration::from_secs(20);
const NOTICE: &str = ">2 missed \"messages may have been lost\"";

fn cluster(nodes: usize) -> World {
    let mut world = World::bootstrapped(Plan {
        db: 0,
        nodes,
        shards: 1,
        ..Plan::new(seed())
    });
    world.start_balancer_with(1);
    world.run_for(Duration::from_secs(2));
    world
}

/// All lines that have arrived.
fn lines(world: &mut World, client: Client) -> Vec<String> {
    std::iter::from_fn(|| world.line(client)).collect()
}

fn subscribe(world: &mut World, client: Client, hello: &str) -> Client {
    world.send(client, &format!("HELLO {hello}\nPSUBSCRIBE *"));
    world.run_for(Duration::from_millis(200));
    assert!(lines(world, client).concat().contains("psubscribe"));
    client
}

/// Subscribers of the balancer, in RESP2, RESP3 and lines.
fn subscribers(world: &mut World) -> [Client; 3] {
    ["2", "3", "LINE"].map(|hello| {
        let client = world.connect_to_balancer();
        subscribe(world, client, hello)
    })
}

/// The numbers that follow a prefix in the words of some lines.
fn numbers(lines: &[String], prefix: &str) -> Vec<usize> {
    let words = lines.iter().flat_map(|line| line.split(' '));
    let numbers = words.filter_map(|word| word.strip_prefix(prefix)?.parse().ok());
    numbers.collect()
}

/// Publishes numbered messages and key events through two nodes, while `node` departs.
fn check_departure(world: &mut World, node: usize, depart: impl Fn(&mut World)) {
    const COUNT: usize = 1_000;
    let rule = "CONFIG SET notify-keyspace-events E$";
    assert_eq!(world.request(node, rule), "OK");
    let subscribers = subscribers(world);
    assert_eq!(world.nodes_of_balanced_clients(), [node; 3]);
    world.set_round_trips(Duration::from_millis(8));
    let others: Vec<usize> = world.nodes().filter(|&it| it != node).collect();
    let [first, second, writer] = [0, 1, 1].map(|at| world.connect(others[at]));
    for number in 0..COUNT {
        if number == 100 {
            depart(world);
        }
        world.send(first, &format!("PUBLISH news first{number}"));
        world.send(second, &format!("PUBLISH news second{number}"));
        world.send(writer, &format!("SET key{number} 1"));
        world.run_for(Duration::from_millis(3));
    }
    world.run_for(WAIT);
    assert!(!world.nodes_of_balanced_clients().contains(&node));
    for subscriber in subscribers {
        let lines = lines(world, subscriber);
        assert!(!world.is_closed(subscriber) && !lines.iter().any(|it| it == NOTICE));
        let expected: Vec<usize> = (0..COUNT).collect();
        assert_eq!(numbers(&lines, "first"), expected);
        assert_eq!(numbers(&lines, "second"), expected);
        // A new leader may report the last events of the former one again.
        let mut keys = numbers(&lines, "key");
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys, expected);
    }
}

#[test]
fn subscribers_get_each_message_once_while_their_node_stops() {
    let mut world = cluster(3);
    let node = world.leader(0).unwrap();
    check_departure(&mut world, node, |world| world.stop(node));
}

#[test]
fn subscribers_get_each_message_once_while_their_node_leaves_the_cluster() {
    let mut world = cluster(4);
    let node = world.leader(0).unwrap();
    check_departure(&mut world, node, |world| {
        let admin = world.connect(node);
        world.send(admin, "CLUSTER LEAVE");
    });
}

#[test]
fn subscribers_stay_on_their_node_when_the_leader_changes() {
    let mut world = cluster(3);
    let node = world.leader(0).unwrap();
    let subscribers = subscribers(&mut world);
    assert_eq!(world.request(node, "FAILOVER"), "OK");
    for _ in 0..200 {
        world.send(subscribers[1], "INCR n");
        world.run_for(Duration::from_millis(5));
    }
    let leader = world.leader(0).unwrap();
    assert_ne!(leader, node);
    world.kill(leader);
    world.run_for(WAIT);
    assert_eq!(world.nodes_of_balanced_clients(), [node; 3]);
    assert_eq!(world.request(node, "GET n"), "200");
    assert_eq!(world.request(node, "PUBLISH news last"), "3");
    world.run_for(Duration::from_millis(100));
    for subscriber in subscribers {
        let lines = lines(&mut world, subscriber);
        assert!(lines.last().unwrap().ends_with("last") && !lines.iter().any(|it| it == NOTICE));
    }
}

#[test]
fn a_subscriber_whose_node_fails_gets_its_pending_replies_and_then_learns_of_the_gap() {
    let mut world = cluster(3);
    let node = world.leader(0).unwrap();
    let [idle, writer, typist] = subscribers(&mut world);
    world.pause(node);
    world.send(writer, "INCR n\nINCR n");
    world.run_for(Duration::from_millis(20));
    world.kill(node);
    world.run_for(WAIT);
    assert!(world.is_closed(idle) && world.is_closed(writer));
    assert!(lines(&mut world, idle).is_empty());
    assert_eq!(lines(&mut world, writer), [":1", ":2"]);
    assert_eq!(world.request(node % 3 + 1, "PUBLISH news next"), "1");
    world.run_for(Duration::from_millis(100));
    assert_eq!(
        lines(&mut world, typist),
        [NOTICE, ">4 pmessage \"*\" news next"]
    );
}

#[test]
fn subscribers_of_a_node_learn_of_the_messages_that_a_link_has_lost() {
    for publishes in [false, true] {
        let mut world = cluster(3);
        let [program, typist] = ["2", "LINE"].map(|hello| {
            let client = world.connect_silently(2);
            subscribe(&mut world, client, hello)
        });
        assert_eq!(world.request(3, "PUBLISH news before"), "2");
        world.partition(2, 3);
        world.reset_connections(2, 3);
        if publishes {
            assert_eq!(world.request(3, "PUBLISH news lost"), "0");
        }
        world.heal();
        world.run_for(WAIT);
        assert_eq!(world.is_closed(program), publishes);
        let has_notice = lines(&mut world, typist).iter().any(|it| it == NOTICE);
        assert_eq!((has_notice, world.is_closed(typist)), (publishes, false));
    }
}

/// A subscriber of a node, in RESP2.
fn subscriber_of(world: &mut World, node: usize) -> Client {
    let client = world.connect_silently(node);
    subscribe(world, client, "2")
}

/// Stops a node as planned, and waits for its exit.
fn stop(world: &mut World, node: usize) {
    world.stop(node);
    world.run_until("the node exits", |world| !world.is_up(node));
}

#[test]
fn subscribers_learn_of_a_lost_message_although_its_node_ends_before_the_link_works_again() {
    for ending in ["kill", "stop", "forget"] {
        let mut world = cluster(4);
        let subscriber = subscriber_of(&mut world, 2);
        world.partition(2, 3);
        world.reset_connections(2, 3);
        assert_eq!(world.request(3, "PUBLISH news lost"), "0");
        match ending {
            "stop" => stop(&mut world, 3),
            _ => world.kill(3),
        }
        world.heal();
        world.run_for(Duration::from_secs(5));
        assert!(!world.is_closed(subscriber));
        if ending == "forget" {
            assert_eq!(world.request(2, "CLUSTER FORGET 3"), "OK");
        } else {
            world.start(3);
        }
        world.run_for(WAIT);
        assert!(world.is_closed(subscriber), "{ending}");
    }
}

#[test]
fn a_subscriber_of_the_events_of_sentinel_stays_when_another_node_returns_from_a_crash() {
    let mut world = cluster(3);
    let client = world.connect_silently(2);
    world.send(client, "SUBSCRIBE +switch-master");
    world.kill(3);
    world.run_for(Duration::from_secs(3));
    world.start(3);
    world.run_for(Duration::from_secs(5));
    assert!(lines(&mut world, client).concat().contains("subscribe"));
    assert!(!world.is_closed(client));
}

#[test]
fn a_planned_restart_of_another_node_disconnects_no_subscriber() {
    let mut world = cluster(3);
    let subscriber = subscriber_of(&mut world, 2);
    for node in [1, 3, 1] {
        assert_eq!(world.request(node, "PUBLISH news before"), "1");
        stop(&mut world, node);
        world.start(node);
        world.run_for(Duration::from_secs(5));
        assert_eq!(world.request(node, "PUBLISH news after"), "1");
    }
    assert!(!world.is_closed(subscriber));
}

#[test]
fn a_node_that_leaves_and_then_stops_disconnects_no_subscriber_of_another_node() {
    let mut world = cluster(4);
    let subscriber = subscriber_of(&mut world, 2);
    assert_eq!(world.request(3, "PUBLISH news before"), "1");
    let admin = world.connect(3);
    world.send(admin, "CLUSTER LEAVE");
    world.run_for(WAIT);
    stop(&mut world, 3);
    world.run_for(4 * WAIT);
    assert_eq!(world.request(1, "PUBLISH news after"), "1");
    assert!(!world.is_closed(subscriber));
}

#[test]
fn subscribers_of_a_node_that_has_just_started_learn_of_the_messages_before_its_first_link() {
    for publishes in [false, true] {
        let mut world = cluster(3);
        stop(&mut world, 2);
        assert_eq!(world.request(3, "PUBLISH news earlier"), "0");
        world.run_for(Duration::from_secs(5));
        world.partition(2, 3);
        world.start(2);
        assert_eq!(world.request(2, "PING"), "PONG");
        world.run_for(Duration::from_secs(1));
        let subscriber = subscriber_of(&mut world, 2);
        if publishes {
            assert_eq!(world.request(3, "PUBLISH news lost"), "0");
        }
        world.heal();
        world.run_for(WAIT);
        assert_eq!(world.is_closed(subscriber), publishes);
    }
}

#[test]
fn consecutive_messages_through_different_nodes_keep_their_order_in_a_handover() {
    // Each node is once the one whose marker is late, because any of them may take over.
    for rotation in 0..3 {
        let mut world = cluster(4);
        let node = world.leader(0).unwrap();
        let subscribers = subscribers(&mut world);
        let mut others: Vec<usize> = world.nodes().filter(|&it| it != node).collect();
        others.rotate_left(rotation);
        world.stop(node);
        world.delay_link(others[0], others[1], Duration::from_millis(100), 0);
        let mut count = 0;
        while world.is_up(node) {
            let publisher = others[1 + count % 2];
            world.request(publisher, &format!("PUBLISH news number{count}"));
            count += 1;
        }
        world.run_for(Duration::from_secs(1));
        let expected: Vec<usize> = (0..count).collect();
        for subscriber in subscribers {
            assert_eq!(numbers(&lines(&mut world, subscriber), "number"), expected);
        }
    }
}

#[test]
fn a_client_that_subscribes_while_its_node_becomes_unready_has_no_gap() {
    let mut world = cluster(3);
    let node = world.leader(0).unwrap();
    let client = world.connect_to_balancer();
    world.run_for(Duration::from_millis(100));
    // The balancer moves the clients of the node at its next tick, at which the confirmation is pending.
    world.clog(node, BALANCER, Duration::from_millis(250));
    world.send(client, "SUBSCRIBE news");
    world.run_for(Duration::from_millis(10));
    world.run_while_unready(node, Duration::from_millis(400));
    assert!(lines(&mut world, client).concat().contains("subscribe"));
    world.send(client, "PING");
    world.run_while_unready(node, Duration::from_millis(200));
    assert!(lines(&mut world, client).concat().contains("pong"));
    assert!(!world.is_closed(client));
    assert_eq!(world.nodes_of_balanced_clients(), [node]);
}

/// Sends a subscription, and reads its confirmation.
fn listen(world: &mut World, client: Client, requests: &str) -> Client {
    world.send(client, requests);
    world.run_for(Duration::from_millis(200));
    assert!(lines(world, client).concat().contains("subscribe"));
    client
}

#[test]
fn subscribers_of_a_channel_learn_of_the_messages_that_were_sent_to_a_failing_node() {
    for is_killed in [false, true] {
        let mut world = cluster(3);
        let node = world.leader(0).unwrap();
        let balanced = world.connect_to_balancer();
        listen(&mut world, balanced, "SUBSCRIBE news");
        assert_eq!(world.request(node, "FAILOVER"), "OK");
        world.run_for(Duration::from_secs(2));
        let leader = world.leader(0).unwrap();
        assert_ne!(leader, node);
        let mut affected = vec![balanced];
        let mut unaffected = Vec::new();
        for other in (1..=3).filter(|&it| it != leader) {
            for requests in ["SUBSCRIBE news", "PSUBSCRIBE n*", "SSUBSCRIBE part"] {
                let client = world.connect_silently(other);
                affected.push(listen(&mut world, client, requests));
            }
            for requests in ["SUBSCRIBE part", "PSUBSCRIBE p*", "SSUBSCRIBE news"] {
                let client = world.connect_silently(other);
                unaffected.push(listen(&mut world, client, requests));
            }
        }
        let typist = world.connect_silently(node);
        listen(&mut world, typist, "HELLO LINE\nSUBSCRIBE news");
        let publisher = world.connect_to_balancer();
        world.send(publisher, "PUBLISH nobody before\nPING");
        world.run_for(Duration::from_millis(200));
        assert_eq!(lines(&mut world, publisher), [":2", "+PONG"]);

        world.pause(leader);
        world.send(publisher, "PUBLISH news a\nPUBLISH news b\nSPUBLISH part c");
        world.run_for(Duration::from_millis(20));
        if is_killed {
            world.kill(leader);
        }
        world.run_for(WAIT);

        assert_eq!(lines(&mut world, publisher), [":0"; 3]);
        assert!(!world.is_closed(publisher));
        assert!(affected.iter().all(|&it| world.is_closed(it)));
        assert!(!unaffected.iter().any(|&it| world.is_closed(it)));
        assert_eq!(lines(&mut world, typist), [NOTICE]);
    }
}

#[test]
fn a_gap_of_subscribers_that_also_publish_causes_no_further_gap() {
    let mut world = cluster(3);
    let clients = [(); 2].map(|()| {
        let client = world.connect_to_balancer();
        listen(&mut world, client, "HELLO LINE\nSUBSCRIBE news")
    });
    // It gets one notice for each report. The others move, and may meet the same report on their next node.
    let observer = world.connect_silently(3);
    listen(&mut world, observer, "HELLO LINE\nSUBSCRIBE news");
    let reporter = world.connect_silently(1);
    world.set_round_trips(Duration::from_millis(8));
    for number in 0..600 {
        if number == 100 {
            world.send(reporter, "REPL LOST PUBLISH news");
        }
        for client in clients {
            world.send(client, &format!("PUBLISH news number{number}"));
        }
        world.run_for(Duration::from_millis(3));
    }
    world.run_for(WAIT);
    for client in clients {
        assert!(lines(&mut world, client).iter().any(|it| it == NOTICE));
        assert!(!world.is_closed(client));
    }
    let lines = lines(&mut world, observer);
    assert_eq!(lines.iter().filter(|it| *it == NOTICE).count(), 1);
    let expected: Vec<usize> = (0..600).flat_map(|it| [it, it]).collect();
    let mut received = numbers(&lines, "number");
    received.sort_unstable();
    assert_eq!(received, expected);
}

#[test]
fn a_report_of_a_lost_message_needs_the_permission_to_publish_it() {
    let mut world = cluster(3);
    let rules = "ACL SETUSER ann on >secret resetchannels &own +publish";
    assert_eq!(world.request(1, rules), "OK");
    let [own, foreign, shard] = ["SUBSCRIBE own", "SUBSCRIBE news", "SSUBSCRIBE own"].map(|it| {
        let client = world.connect_silently(2);
        listen(&mut world, client, it)
    });
    let ann = world.connect_silently(1);
    world.send(ann, "AUTH ann secret");
    assert_eq!(world.wait_for_line(ann, WAIT).unwrap(), "+OK");
    for (report, expected) in [
        ("PUBLISH news", "-NOPERM"),
        ("SPUBLISH own", "-NOPERM"),
        ("SET own", "-NOPERM"),
        ("PUBLISH own", ":0"),
    ] {
        world.send(ann, &format!("REPL LOST {report}"));
        let reply = world.wait_for_line(ann, WAIT).unwrap();
        assert!(reply.starts_with(expected), "{report}: {reply}");
    }
    world.run_for(Duration::from_secs(1));
    assert!(world.is_closed(own) && lines(&mut world, own).is_empty());
    assert!(!world.is_closed(foreign) && !world.is_closed(shard));
}

#[test]
fn a_planned_stop_loses_no_message_of_a_publisher_behind_the_balancer() {
    const COUNT: usize = 600;
    for other_request in ["", "INCR n\n", "BLPOP none 0.002\n"] {
        let mut world = cluster(3);
        let node = world.leader(0).unwrap();
        let subscriber = subscriber_of(&mut world, node % 3 + 1);
        let publisher = world.connect_to_balancer();
        world.set_round_trips(Duration::from_millis(8));
        for number in 0..COUNT {
            if number == 100 {
                world.stop(node);
            }
            let requests = format!("{other_request}PUBLISH news number{number}");
            world.send(publisher, &requests);
            world.run_for(Duration::from_millis(3));
        }
        for _ in 0..6 {
            world.run_for(WAIT);
        }
        assert!(!world.is_up(node));
        assert!(!world.is_closed(subscriber), "{other_request}");
        let expected: Vec<usize> = (0..COUNT).collect();
        let received = numbers(&lines(&mut world, subscriber), "number");
        assert_eq!(received, expected, "{other_request}");
    }
}
