//! Events in an order that random faults seldom produce. Each test detects a mutation: see ../mutations/scenarios.txt.

use std::time::Duration;

use marline::disk::wal::manifest::MANIFEST;
use marline::node::stats::status::ReplicaStatus;
use marline::topology::map::META;

use super::seed;
use super::world::plan::Plan;
use super::world::{Client, World};

const WAIT: Duration = Duration::from_secs(20);
/// Long enough for a few messages, and shorter than a tick.
const MOMENT: Duration = Duration::from_millis(5);
/// The duration of a write or a sync on a slow disk.
const SLOW_DISK: Duration = Duration::from_millis(20);

/// A cluster of one shard, its leader, and its two followers. The last one does not lead the meta shard either.
fn cluster() -> (World, [usize; 3]) {
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        ..Plan::new(seed())
    });
    world.run_for(Duration::from_secs(3));
    let leaders = [0, META].map(|shard| world.leader(shard).unwrap());
    let last = world.nodes().find(|node| !leaders.contains(node)).unwrap();
    (world, [leaders[0], 6 - leaders[0] - last, last])
}

/// The replica of shard 0 on a node.
fn replica(world: &World, node: usize) -> ReplicaStatus<'_> {
    let mut replicas = world.node(node).unwrap().replica_statuses();
    replicas.find(|status| status.shard == 0).unwrap()
}

/// Connects a client, and waits until its node has accepted it.
fn connect(world: &mut World, node: usize) -> Client {
    let client = world.connect(node);
    assert_eq!(request(world, client, "PING"), "PONG");
    client
}

/// The next replies and messages of a client, separated by commas.
fn replies(world: &mut World, client: Client, count: usize) -> String {
    let reply = |_| world.wait_for_line(client, WAIT);
    let replies = (0..count).map(reply);
    let replies: Vec<String> = replies.map(|it| it.unwrap_or("(none)".into())).collect();
    replies.join(", ")
}

fn request(world: &mut World, client: Client, text: &str) -> String {
    world.send(client, text);
    replies(world, client, text.lines().count())
}

fn failover_command(world: &World, to: usize) -> String {
    let address = world.address(to);
    format!("FAILOVER TO {} {}", address.ip(), address.port())
}

fn transfer_leadership(world: &mut World, from: usize, to: usize) {
    assert_eq!(world.request(from, &failover_command(world, to)), "OK");
    assert_eq!(world.leader(0), Some(to));
    world.run_for(MOMENT);
}

/// Lets a follower wait five seconds before it gives up its leader.
fn delay_elections(world: &mut World, node: usize) {
    world.set_election_timeout(node, 5_000);
    world.run_for(Duration::from_millis(200));
}

/// Connects a client that has cached `price`.
fn caching_client(world: &mut World, node: usize) -> Client {
    assert_eq!(world.request(node, "SET price 1"), "OK");
    let client = connect(world, node);
    assert_eq!(request(world, client, "CLIENT TRACKING ON"), "OK");
    // The other nodes empty the cache when they learn of it.
    world.run_for(Duration::from_secs(1));
    while world.line(client).is_some() {}
    assert_eq!(request(world, client, "GET price"), "1");
    client
}

#[test]
fn cache_is_emptied_before_a_new_leader_answers_if_the_invalidation_of_the_old_one_is_late() {
    let (mut world, [old, new, follower]) = cluster();
    let client = caching_client(&mut world, follower);
    delay_elections(&mut world, follower);
    world.cut(old, follower);
    assert_eq!(world.request(old, "MSET price 2 stock 7"), "OK");
    transfer_leadership(&mut world, old, new);
    let first = request(&mut world, client, "GET stock");
    assert_eq!(first, ">2 invalidate (nil)", "the former price is cached");
    assert_eq!(replies(&mut world, client, 1), "7");
}

#[test]
fn reply_of_a_script_is_invalidated_if_a_new_leader_has_changed_its_key_before_it_arrives() {
    let (mut world, [old, new, follower]) = cluster();
    let client = caching_client(&mut world, follower);
    assert_eq!(world.request(old, "SET stock 6"), "OK");
    delay_elections(&mut world, follower);
    world.clog(old, follower, Duration::from_millis(400));
    world.send(client, "EVAL \"return redis.call('GET', 'stock')\" 1 other");
    world.run_for(MOMENT);
    transfer_leadership(&mut world, old, new);
    assert_eq!(world.request(new, "SET stock 7"), "OK");
    world.run_for(Duration::from_secs(2));
    let lines: Vec<String> = std::iter::from_fn(|| world.line(client)).collect();
    let expected = ["6", ">2 invalidate (nil)"].map(str::to_owned);
    assert!(lines.ends_with(&expected), "{lines:?}");
}

#[test]
fn invalidation_precedes_a_pending_reply_that_depends_on_its_write() {
    for role in [0, 2] {
        let (mut world, nodes) = cluster();
        let client = caching_client(&mut world, nodes[role]);
        let writer = connect(&mut world, nodes[0]);
        for node in nodes {
            world.steady_disk(node, SLOW_DISK);
        }
        world.send(writer, "MSET price 2 stock 7");
        world.run_for(MOMENT);
        world.send(client, "INCR stock");
        let received = replies(&mut world, client, 2);
        assert_eq!(received, ">2 invalidate *1 price, 8", "wrong order");
    }
}

#[test]
fn write_does_not_overtake_a_rejected_one_if_the_node_leads_again() {
    let (mut world, [leader, other, follower]) = cluster();
    let client = connect(&mut world, follower);
    delay_elections(&mut world, follower);
    // The follower must keep its links and its lease on the catalog, so nothing waits longer than necessary.
    let (first, second) = (connect(&mut world, leader), connect(&mut world, other));
    world.send(first, &failover_command(&world, other));
    world.run_until("the transfer begins", |world| {
        replica(world, leader).is_transferring
    });
    world.cut(leader, follower);
    world.cut(other, follower);
    world.run_until("another node leads", |world| world.leader(0) == Some(other));
    world.run_for(MOMENT);
    world.send(client, "RPUSH list first");
    world.send(second, &failover_command(&world, leader));
    world.run_until("the node leads again", |world| {
        world.leader(0) == Some(leader)
    });
    world.run_for(MOMENT);
    world.send(client, "RPUSH list second");
    world.run_for(MOMENT);
    world.heal();
    assert_eq!(replies(&mut world, client, 2), "1, 2", "wrong order");
}

#[test]
fn write_does_not_overtake_one_that_is_on_its_way_to_the_former_leader() {
    let (mut world, [old, new, follower]) = cluster();
    let client = connect(&mut world, follower);
    let operator = connect(&mut world, old);
    world.send(operator, &failover_command(&world, new));
    world.run_until("the transfer begins", |world| {
        replica(world, old).is_transferring
    });
    world.cut(follower, old);
    world.send(client, "RPUSH list first");
    world.run_until("another node leads", |world| world.leader(0) == Some(new));
    world.run_for(MOMENT);
    world.send(client, "RPUSH list second");
    world.run_for(MOMENT);
    world.heal();
    assert_eq!(replies(&mut world, client, 2), "1, 2", "wrong order");
}

#[test]
fn write_does_not_overtake_a_transaction_that_a_deposed_leader_undoes() {
    let (mut world, [old, ..]) = cluster();
    let client = connect(&mut world, old);
    world.isolate(old);
    world.send(client, "MULTI\nRPUSH list first\nEXEC");
    world.run_until("the leader is replaced", |world| {
        !replica(world, old).is_leader && world.leader(0).is_some()
    });
    world.send(client, "RPUSH list second");
    world.run_for(MOMENT);
    world.heal();
    let received = replies(&mut world, client, 4);
    assert_eq!(received, "OK, QUEUED, *1 1, 2", "wrong order");
}

#[test]
fn no_update_is_lost_if_a_readonly_client_watches_a_key_on_a_lagging_follower() {
    let (mut world, [leader, _, follower]) = cluster();
    let client = connect(&mut world, follower);
    assert_eq!(request(&mut world, client, "INCR n\nREADONLY"), "1, OK");
    world.run_for(Duration::from_secs(1));
    world.stall_disk(follower, Duration::from_millis(500));
    assert_eq!(world.request(leader, "INCR n"), "2");
    assert_eq!(request(&mut world, client, "WATCH n"), "OK");
    let read: u64 = request(&mut world, client, "GET n").parse().unwrap();
    let update = format!("MULTI\nSET n {}\nEXEC", read + 1);
    assert_eq!(request(&mut world, client, &update), "OK, QUEUED, *1 OK");
    assert_eq!(world.request(leader, "GET n"), "3", "an update is lost");
}

/// The reply to a command that reaches a new leader before it knows that `SET n 1` was committed.
fn first_reply_of_a_new_leader(command: &str) -> String {
    let (mut world, [old, new, other]) = cluster();
    let (writer, client) = (connect(&mut world, old), connect(&mut world, new));
    let last_index = replica(&world, new).last_index;
    world.cut(old, other);
    world.send(writer, "SET n 1");
    world.run_until("a follower has the entry", |world| {
        replica(world, new).last_index > last_index
    });
    world.cut(old, new);
    assert_eq!(replies(&mut world, writer, 1), "OK");
    world.kill(old);
    world.steady_disk(other, SLOW_DISK);
    world.run_until("it leads", |world| world.leader(0) == Some(new));
    assert_eq!(replica(&world, new).applied.index, last_index);
    request(&mut world, client, command)
}

#[test]
fn first_read_of_a_new_leader_sees_the_last_write_of_the_former_one() {
    assert_eq!(first_reply_of_a_new_leader("GET n"), "1", "a stale read");
}

#[test]
fn first_write_of_a_new_leader_runs_after_the_last_write_of_the_former_one() {
    assert_eq!(first_reply_of_a_new_leader("INCR n"), "2", "reply to INCR");
}

#[test]
fn read_does_not_see_a_write_that_is_never_committed() {
    let (mut world, [old, other, _]) = cluster();
    let writer = connect(&mut world, old);
    assert_eq!(world.request(old, "SET k kept"), "OK");
    assert_eq!(world.request(old, "GET k"), "kept");
    world.isolate(old);
    world.send(writer, "SET k undone");
    world.run_for(MOMENT);
    let read = world.request(old, "GET k");
    world.kill(old);
    assert_eq!(world.request(other, "GET k"), "kept");
    assert_eq!(read, "kept", "a dirty read");
}

#[test]
fn leader_that_misses_the_end_of_its_transfer_serves_no_stale_read() {
    let (mut world, [old, new, other]) = cluster();
    let (operator, reader) = (connect(&mut world, old), connect(&mut world, old));
    assert_eq!(request(&mut world, reader, "SET k old"), "OK");
    assert_eq!(request(&mut world, reader, "GET k"), "old");
    world.run_for(MOMENT);
    world.send(operator, &failover_command(&world, new));
    world.run_until("the transfer begins", |world| {
        replica(world, old).is_transferring
    });
    world.cut(new, old);
    world.cut(other, old);
    world.run_until("another node leads", |world| world.leader(0) == Some(new));
    assert_eq!(world.request(new, "SET k new"), "OK");
    world.send(reader, "GET k");
    world.run_for(MOMENT);
    world.heal();
    assert_eq!(replies(&mut world, reader, 1), "new", "a stale read");
}

/// The leader and the added replica are a majority of the new voters, the two others a majority of the former ones.
#[test]
fn no_acknowledged_write_is_lost_if_a_partition_separates_the_former_voters_from_the_new_ones() {
    let mut world = World::bootstrapped(Plan {
        shards: 1,
        joiners: 1,
        ..Plan::new(seed())
    });
    world.start(4);
    world.wait_until_balanced(WAIT);
    world.run_for(Duration::from_secs(3));
    let (voters, leader) = (world.nodes_with_replica(0), world.leader(0).unwrap());
    let followers: Vec<usize> = voters.iter().copied().filter(|&it| it != leader).collect();
    let (staying, removed) = (followers[0], followers[1]);
    let added = world.nodes().find(|node| !voters.contains(node)).unwrap();
    let (operator, writer) = (connect(&mut world, leader), connect(&mut world, leader));
    assert_eq!(request(&mut world, writer, "SET k old"), "OK");
    let former = replica(&world, leader).members.voters.clone();
    world.send(operator, &format!("CLUSTER FORGET {removed}"));
    world.run_until("the new replica is a learner", |world| {
        !replica(world, leader).members.learners.is_empty()
    });
    world.partition(leader, staying);
    world.run_until("the leader changes the voters", |world| {
        replica(world, leader).members.voters != former
    });
    world.partition(leader, removed);
    world.partition(added, staying);
    world.partition(added, removed);
    world.send(writer, "SET k new");
    // The former voters elect a leader only if neither knows that the change is committed.
    world.run_within(Duration::from_secs(5), |world| {
        followers.iter().any(|&node| replica(world, node).is_leader)
    });
    world.run_for(Duration::from_millis(500));
    let is_acknowledged = world.line(writer).is_some_and(|reply| reply == "OK");
    world.kill(leader);
    world.heal();
    let value = world.request(staying, "GET k");
    assert!(
        value == "new" || value == "old" && !is_acknowledged,
        "GET returns {value}; SET k new was acknowledged: {is_acknowledged}"
    );
}

#[test]
fn members_that_spop_has_returned_are_missing_on_the_next_leader() {
    let (mut world, [old, new, _]) = cluster();
    let members: Vec<String> = (0..100).map(|number| format!("m{number}")).collect();
    let add = format!("SADD set {}", members.join(" "));
    assert_eq!(world.request(old, &add), "100");
    let popped: Vec<String> = (0..10).map(|_| world.request(old, "SPOP set")).collect();
    transfer_leadership(&mut world, old, new);
    let remove = format!("SREM set {}", popped.join(" "));
    assert_eq!(world.request(new, &remove), "0", "popped members are back");
    assert_eq!(world.request(new, "SCARD set"), "90");
}

#[test]
fn write_without_an_effect_is_not_answered_by_a_deposed_leader() {
    let (mut world, [old, ..]) = cluster();
    let client = connect(&mut world, old);
    assert_eq!(request(&mut world, client, "SET other v"), "OK");
    world.isolate(old);
    world.pause(old);
    let new_leader = |world: &World| world.leader(0).filter(|&it| it != old);
    world.run_until("another node leads", |world| new_leader(world).is_some());
    assert_eq!(world.request(new_leader(&world).unwrap(), "SET k v"), "OK");
    world.send(client, "DEL k");
    world.resume(old);
    world.run_for(MOMENT);
    world.heal();
    assert_ne!(replies(&mut world, client, 1), "0", "a stale reply");
}

#[test]
fn entry_that_a_group_has_delivered_is_not_new_on_the_next_leader() {
    let (mut world, [old, new, _]) = cluster();
    let read = "XREADGROUP GROUP workers one STREAMS jobs >";
    assert_eq!(world.request(old, "XADD jobs 1-1 f v"), "1-1");
    assert_eq!(world.request(old, "XGROUP CREATE jobs workers 0"), "OK");
    assert!(world.request(old, read).contains("1-1"));
    transfer_leadership(&mut world, old, new);
    assert_eq!(world.request(new, read), "(nil)", "delivered twice");
}

#[test]
fn damaged_record_before_later_ones_is_not_the_end_of_the_log() {
    let mut world = World::bootstrapped(Plan {
        nodes: 1,
        replicas: 1,
        is_standalone: true,
        ..Plan::new(seed())
    });
    world.run_for(Duration::from_secs(3));
    for write in ["SET first damaged", "SET second v", "SET third v"] {
        assert_eq!(world.request(1, write), "OK");
    }
    world.kill(1);
    let place = world
        .files(1)
        .into_iter()
        .find_map(|(name, bytes)| Some((name, bytes.windows(7).position(|it| it == b"damaged")?)));
    let (name, offset) = place.unwrap();
    world.flip(1, &name, offset);
    // Earlier releases have no manifest, which would show the loss too.
    world.open_files(1).disk.remove(MANIFEST).unwrap();
    world.start(1);
    world.run_for(Duration::from_secs(3));
    assert!(
        world.has_stopped_by_rot(1),
        "writes are lost without an error"
    );
}

#[test]
fn a_request_survives_any_number_of_reset_connections() {
    let (mut world, [leader, _, follower]) = cluster();
    let client = connect(&mut world, follower);
    world.set_round_trips(Duration::from_millis(20));
    world.send(client, "INCR n");
    for _ in 0..3 {
        world.run_until("the request is sent", |world| {
            let peers = world.node(follower).unwrap().cluster.peers().unwrap();
            !peers.requests.busy().is_empty()
        });
        world.reset_connections(follower, leader);
        world.run_for(Duration::from_millis(25));
    }
    assert_eq!(replies(&mut world, client, 1), "1");
}
