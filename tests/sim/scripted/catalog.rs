//! Shared settings and tables while a cluster starts, is upgraded, or loses its leader.

use std::time::Duration;

use super::seed;
use super::world::World;
use super::world::plan::Plan;

fn timeouts(world: &World) -> Vec<&str> {
    let nodes = (1..=3).filter_map(|node| world.node(node));
    nodes
        .map(|node| node.config.values.get("timeout"))
        .collect()
}

#[test]
fn a_setting_from_before_the_bootstrap_reaches_all_nodes() {
    let mut world = World::new(Plan::new(seed()));
    world.start(2);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.request(2, "CONFIG SET timeout 600"), "OK");
    assert_eq!(timeouts(&world), ["600"]);
    world.start(1);
    world.start(3);
    world.run_until("all have the setting", |world| {
        timeouts(world) == ["600"; 3]
    });
}

#[test]
fn a_setting_is_stored_although_a_node_is_lost_and_reaches_it_later() {
    for lost in 1..=3 {
        let mut world = World::bootstrapped(Plan::new(seed()));
        world.crash(lost);
        assert_eq!(world.request(lost % 3 + 1, "CONFIG SET timeout 600"), "OK");
        assert_eq!(timeouts(&world), ["600"; 2]);
        world.start(lost);
        world.run_until("all have the setting", |world| {
            timeouts(world) == ["600"; 3]
        });
    }
}
