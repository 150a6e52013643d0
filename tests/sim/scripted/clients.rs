//! Commands about the clients of all nodes, in simulated time, where no node is too slow to answer.

use std::time::Duration;

use super::seed;
use super::world::World;
use super::world::plan::Plan;

fn subscribe_on_each_node(world: &mut World) {
    for node in 1..=3 {
        let client = world.connect(node);
        world.send(client, "SUBSCRIBE news");
    }
    world.run_for(Duration::from_millis(100));
}

#[test]
fn a_paused_node_delays_a_command_for_all_nodes_by_less_than_a_second() {
    let mut world = World::bootstrapped(Plan::new(seed()));
    subscribe_on_each_node(&mut world);
    assert_eq!(world.request(1, "PUBSUB NUMSUB news"), "*2 news 3");
    world.pause(3);
    let client = world.connect(1);
    world.send(client, "CLIENT KILL TYPE pubsub");
    let reply = world.wait_for_line(client, Duration::from_secs(1));
    assert_eq!(reply.as_deref(), Some("2"));
}
