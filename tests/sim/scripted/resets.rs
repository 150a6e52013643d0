//! A connection that is reset is no crash of its node.

use std::time::Duration;

use super::seed;
use super::world::World;
use super::world::plan::Plan;
use super::world::troubles::BALANCER;

#[test]
fn no_command_through_the_balancer_fails_while_a_firewall_resets_the_connections_of_one_machine() {
    let mut world = World::bootstrapped(Plan {
        db: 0,
        nodes: 5,
        shards: 8,
        ..Plan::new(seed())
    });
    world.start_balancer();
    world.run_for(Duration::from_secs(5));
    let clients: Vec<_> = (0..10).map(|_| world.connect_to_balancer()).collect();
    let machines: Vec<usize> = world.nodes().chain([BALANCER]).collect();
    let mut sent = 0;
    for &victim in &machines {
        let before = sent;
        for _ in 0..50 {
            sent += 1;
            for (number, &client) in clients.iter().enumerate() {
                let text = match number {
                    0 => "INCR n".to_owned(),
                    _ => format!("EXISTS key{number}-{sent}"),
                };
                world.send(client, &text);
            }
            // A firewall resets a connection when it is used, so the others still seem to work.
            world.run_for(Duration::from_micros(world.net.random() % 500));
            for &other in machines.iter().filter(|&&it| it != victim) {
                world.reset_connections(victim, other);
                world.run_for(Duration::from_millis(4));
            }
        }
        for (number, &client) in clients.iter().enumerate() {
            for count in before + 1..=sent {
                let reply = world.wait_for_line(client, Duration::from_secs(20));
                let expected = format!(":{}", if number == 0 { count } else { 0 });
                assert_eq!(reply, Some(expected), "resets at machine {victim}");
            }
        }
        world.run_for(Duration::from_secs(5));
    }
}

#[test]
fn a_request_whose_reply_exceeds_the_limit_of_its_node_is_not_repeated() {
    let mut world = World::bootstrapped(Plan {
        db: 0,
        shards: 1,
        ..Plan::new(seed())
    });
    world.start_balancer_with(1);
    world.run_for(Duration::from_secs(2));
    let leader = world.leader(0).unwrap();
    let limit = "CONFIG SET client-output-limit 1mb";
    assert_eq!(world.request(leader, limit), "OK");
    let client = world.connect_to_balancer();
    world.send(client, "PING");
    // A command on keys would get an error instead.
    world.send_args(client, &["ECHO", &"x".repeat(1_100_000)]);
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.line(client).unwrap(), "+PONG");
    assert_eq!(world.line(client), None);
    assert!(world.is_closed(client));
    assert_eq!(world.balancer_counters().repeated.get(), 0);
}
