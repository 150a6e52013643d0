//! The cluster secret: who is let in, and how it is replaced.

use std::time::Duration;

use marline::command::spec::CommandSpec;
use marline::command::table;

use super::script::{play_bootstrapped, play_in};
use super::seed;
use super::world::plan::Plan;
use super::world::{Client, World};

const NAME: &str = "0123456789012345678901234567890123456789";

fn plan() -> Plan {
    Plan {
        has_secret: true,
        ..Plan::new(seed())
    }
}

/// The commands that only nodes may send, with some arguments.
fn peer_commands() -> Vec<String> {
    let others = [
        "help", "status", "digest", "tail", "once", "ack", "fence", "guard", "script", "hello",
        "prove", "marks", "raw", "commands", "relogin", "standby", "share", "takeover", "lost",
    ];
    let commands = table::subcommands(table::find(b"repl").unwrap());
    let commands = commands.filter(|spec| !others.iter().any(|name| spec.name.ends_with(name)));
    let line = |spec: &CommandSpec| {
        let arguments = " 1".repeat(usize::from(spec.arity.unsigned_abs()) - 2);
        format!("{}{arguments}", spec.name.replace('|', " "))
    };
    commands.map(line).collect()
}

fn request(world: &mut World, client: Client, text: &str) -> String {
    world.send(client, text);
    let line = world.wait_for_line(client, Duration::from_secs(5));
    line.unwrap_or_else(|| "(none)".to_owned())
}

/// The name of a member and the id of the cluster are no secrets: CLUSTER NODES returns them.
#[test]
fn a_stranger_with_the_name_of_a_member_can_run_no_command_between_nodes() {
    let mut world = World::bootstrapped(plan());
    let map = world.map().unwrap().clone();
    let (cluster, member) = (map.cluster, &map.nodes[&2].name);
    let hello =
        format!("REPL HELLO 11 {cluster:016x} {member} {NAME}/30 127.0.0.1:8002 127.0.0.1:8001 1");
    let nonce = "0".repeat(64);
    for command in peer_commands() {
        let client = world.connect(1);
        let reply = request(&mut world, client, &command);
        assert!(reply.starts_with("-NOPERM"), "{command}: {reply}");
        let reply = request(&mut world, client, &format!("{hello} {nonce}"));
        assert!(reply.starts_with("11 "), "{reply}");
        let reply = request(&mut world, client, &command);
        assert!(reply.starts_with("-NOPERM"), "{command}: {reply}");
        let reply = request(&mut world, client, &format!("REPL PROVE {nonce}"));
        assert!(reply.starts_with("-ERR cluster secret rejected"), "{reply}");
        world.run_for(Duration::from_millis(100));
        assert!(world.is_closed(client));
    }
    let client = world.connect(1);
    let reply = request(&mut world, client, &hello);
    assert!(reply.starts_with("-ERR cluster secret required"), "{reply}");
    assert_eq!(world.map().unwrap().encode(), map.encode());
    assert_eq!(world.request(1, "INCR a"), "1");
    world.wait_until_replicas_are_equal();
}

#[test]
fn malformed_handshakes_are_refused() {
    let mut world = World::bootstrapped(plan());
    let long = "1".repeat(2_000);
    for arguments in [
        "HELLO 11",
        "HELLO 11 -",
        &format!("HELLO 11 - {NAME}"),
        &format!("HELLO 11 - {NAME} 1 x y 0 1"),
        &format!("HELLO 11 - {NAME} {long} node:9 node:8 0 1"),
        "PROVE 00",
    ] {
        let client = world.connect(1);
        let reply = request(&mut world, client, &format!("REPL {arguments}"));
        assert!(reply.starts_with("-ERR"), "{arguments}: {reply}");
    }
    assert_eq!(world.request(1, "INCR a"), "1");
}

#[test]
fn a_node_with_a_wrong_secret_stays_out_and_disturbs_nothing() {
    for seed in seed()..seed() + 2 {
        let plan = Plan { seed, ..plan() };
        let world = play_in(
            World::bootstrapped(plan),
            "node 1: SET a 1 -> OK
             kill 3
             secrets of 3 are wrong
             load begins
             start 3
             sleep 15 s
             load ends
             node 1: INCR a -> 2
             node 3: GET a -> -CLUSTERDOWN*
             secrets of 3 are right
             sleep 3 s
             node 3: INCR a -> 3
             replicas are equal",
        );
        let refusals = &world.node(1).unwrap().access.admission.refusals;
        assert!(refusals.is_empty(), "{refusals:?}");
    }
}

#[test]
fn refusals_do_not_prolong_the_wait_for_a_machine_that_vanishes_during_a_handshake() {
    let mut world = play_in(
        World::bootstrapped(plan()),
        "kill 3
         secrets of 3 are wrong
         start 3
         sleep 5 s",
    );
    world.pause(3);
    world.run_for(Duration::from_millis(700));
    world.vanish(3);
    let world = play_in(world, "secrets of 3 are right\nstart 3\nsleep 3 s");
    let peers = world.node(1).unwrap().cluster.peers().unwrap();
    assert!(peers.is_reachable(3));
}

#[test]
fn nodes_without_a_secret_and_nodes_with_one_refuse_each_other() {
    let mut world = World::new(plan());
    world.remove_secrets(3);
    (1..=3).for_each(|node| world.start(node));
    world.run_for(Duration::from_secs(4));
    let reason = |node: usize| marline::cluster::health::waiting_reason(world.node(node).unwrap());
    let same = "start all nodes with the same --cluster-secret-file";
    assert_eq!(
        reason(1),
        format!("no link to 127.0.0.1:8003: this node has no cluster secret: {same}")
    );
    assert_eq!(
        reason(3),
        format!(
            "no link to 127.0.0.1:8001: cluster secret required: {same}; \
             no link to 127.0.0.1:8002: cluster secret required: {same}"
        )
    );
}

/// In the order that `docs/reference/security.md` describes. No link is interrupted, so no command fails.
#[test]
fn a_secret_is_replaced_under_load_without_closing_a_link() {
    for seed in seed()..seed() + 2 {
        let mut world = World::bootstrapped(Plan { seed, ..plan() });
        world.run_for(Duration::from_secs(1));
        let connections = |world: &World| -> Vec<_> {
            let peers = (1..=3).map(|node| world.node(node).unwrap().cluster.peers().unwrap());
            let links = peers.flat_map(|peers| peers.links.iter());
            links.map(|(_, link)| link.conn.unwrap()).collect()
        };
        let before = connections(&world);
        world.start_load();
        for names in [&["right", "new"][..], &["new", "right"], &["new"]] {
            for node in 1..=3 {
                world.set_secrets(node, names);
                world.run_for(Duration::from_secs(1));
            }
        }
        world.finish_load().unwrap();
        assert_eq!(connections(&world), before);
        play_in(
            world,
            "secrets of 3 are right
             sleep 1 s
             node 3 receives SET a 1
             secrets of 3 are new
             node 3 replies OK within 5 s
             replicas are equal",
        );
    }
}

#[test]
fn a_removed_member_is_refused() {
    let plan = Plan {
        joiners: 1,
        ..plan()
    };
    let world = play_in(
        World::bootstrapped(plan),
        "node 1: SET a 1 -> OK
         join 4
         rebalanced within 60 s
         node 1: CLUSTER FORGET 4 -> OK
         rebalanced within 60 s
         node 4: GET a -> 1
         # Its connections are closed after a minute.
         sleep 61 s
         node 4: GET a -> -CLUSTERDOWN*
         restart 4
         sleep 3 s
         node 4: GET a -> -CLUSTERDOWN*
         node 1: INCR a -> 2",
    );
    let refusals = &world.node(1).unwrap().access.admission.refusals;
    let reason = refusals.values().next().unwrap();
    assert!(reason.starts_with("removed from the cluster"), "{reason}");
}

#[test]
fn a_secret_lets_nodes_of_other_hosts_in_but_no_clients() {
    let mut world = World::bootstrapped(Plan {
        has_containers: true,
        is_insecure: false,
        ..Plan::new(seed())
    });
    let member = format!("REPL HELLO 11 - {NAME} 1/30 node:9 node:8 0 1");
    for command in ["GET a", "REPL STATUS"] {
        let client = world.connect_silently(1);
        let reply = request(&mut world, client, command);
        assert!(reply.starts_with("-DENIED"), "{reply}");
        let client = world.connect_silently(1);
        let reply = request(&mut world, client, &member);
        assert!(reply.starts_with("+11 "), "{reply}");
        let reply = request(&mut world, client, command);
        assert!(reply.starts_with("-DENIED"), "{reply}");
    }
}

#[test]
fn nodes_of_one_machine_need_no_secret() {
    play_bootstrapped(seed(), "node 1: SET a 1 -> OK");
}
