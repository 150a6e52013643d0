//! An acknowledged change of the catalog holds for every later command on every node, and nodes keep serving.

use std::time::Duration;

use marline::topology::map::META;

use super::script::play_in;
use super::seed;
use super::world::plan::Plan;
use super::world::{Client, World};

const SECOND: Duration = Duration::from_secs(1);
/// Longer than any command waits.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Keys in both of two shards.
const KEYS: [&str; 2] = ["a", "b"];

/// A cluster with the user `app` and the function `version`, which returns 1.
fn cluster(plan: Plan) -> World {
    let mut world = World::bootstrapped(plan);
    world.run_for(5 * SECOND);
    create(&mut world, 1);
    world
}

fn create(world: &mut World, node: usize) {
    let rules = "ACL SETUSER app on >old ~* &* +@all";
    assert_eq!(world.request(node, rules), "OK");
    load(world, node, 1);
}

fn load(world: &mut World, node: usize, version: u32) {
    let code = format!("redis.register_function('version', function() return {version} end)");
    let command = format!(r##"FUNCTION LOAD REPLACE "#!lua name=lib\n{code}""##);
    assert_eq!(world.request(node, &command), "lib");
}

/// Deletes the user and replaces the function. Returns how long that has taken.
fn withdraw(world: &mut World, node: usize) -> Duration {
    let began = world.net.now();
    assert_eq!(world.request(node, "ACL DELUSER app"), "1");
    load(world, node, 2);
    Duration::from_nanos(world.net.now() - began)
}

fn reply(world: &mut World, client: Client) -> String {
    let reply = world.wait_for_line(client, REPLY_TIMEOUT);
    let silence = ["(timeout)", "(closed)"][usize::from(world.is_closed(client))];
    reply.unwrap_or_else(|| silence.to_owned())
}

fn call(world: &mut World, client: Client, command: &str) -> String {
    world.send(client, command);
    reply(world, client)
}

fn log_in(world: &mut World, node: usize) -> Client {
    let client = world.connect(node);
    assert_eq!(call(world, client, "AUTH app old"), "OK");
    client
}

/// The meta leader and two other nodes.
fn roles(world: &World) -> [usize; 3] {
    let leader = world.leader(META).unwrap();
    [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
}

/// Commands that a node receives right after [`withdraw`], each with the beginning of its reply.
struct Probes(Vec<(Client, &'static str, &'static str)>);

impl Probes {
    /// `open`: a connection of `app`.
    fn send(world: &mut World, node: usize, open: Client) -> Probes {
        world.send(open, "SET leak 1");
        let mut probes = vec![(open, "SET leak 1", "(closed)")];
        for (command, expected) in [
            ("AUTH app old", "-WRONGPASS"),
            ("FCALL version 1 a", "2"),
            ("FCALL version 1 b", "2"),
        ] {
            let client = world.connect(node);
            world.send(client, command);
            probes.push((client, command, expected));
        }
        Probes(probes)
    }

    fn check(self, world: &mut World, healthy: usize) {
        for (client, command, expected) in self.0 {
            let mut reply = reply(world, client);
            // The node may not have noticed yet that it leads no more.
            if reply.starts_with("-TRYAGAIN") && command.starts_with("FCALL") {
                reply = call(world, client, command);
            }
            let is_logged_out = expected == "(closed)" && reply.starts_with("-NOAUTH");
            assert!(
                reply.starts_with(expected) || is_logged_out,
                "{reply}, not {expected}"
            );
        }
        world.run_for(3 * SECOND);
        assert_eq!(world.request(healthy, "GET leak"), "(nil)");
    }
}

#[test]
fn a_node_without_its_link_to_the_meta_leader_gets_changes_and_keeps_serving() {
    for (seed, case) in (seed()..).zip(0..12) {
        let mut world = cluster(Plan::new(seed));
        let [leader, cut, third] = roles(&world);
        let open = log_in(&mut world, cut);
        match case % 3 {
            0 => world.partition(leader, cut),
            1 => world.cut(leader, cut),
            _ => world.cut(cut, leader),
        }
        world.run_for(SECOND * 5 * (case / 6));
        withdraw(&mut world, [leader, third][case as usize % 2]);
        world.send(open, "SET leak 1");
        assert_eq!(reply(&mut world, open), "(closed)");
        world.run_for(10 * SECOND);
        assert!(world.request(cut, "AUTH app old").starts_with("-WRONGPASS"));
        for key in KEYS {
            let command = format!("FCALL version 1 {key}");
            assert_eq!(world.request(third, &command), "2");
            assert_eq!(world.request(cut, &command), "2");
        }
        assert_eq!(world.request(third, "GET leak"), "(nil)");
    }
}

#[test]
fn a_node_that_stood_still_runs_nothing_with_the_former_catalog() {
    for (seed, case) in (seed()..).zip(0..12) {
        let mut world = cluster(Plan::new(seed));
        let (still, other) = (case % 3 + 1, (case + 1) % 3 + 1);
        let open = log_in(&mut world, still);
        [World::pause, World::suspend][case % 2](&mut world, still);
        // A change that is sent to a leader that stands still has an unknown outcome.
        if world.leader(META) == Some(still) {
            world.run_for(8 * SECOND);
        }
        assert!(withdraw(&mut world, other) < 3 * SECOND);
        let probes = Probes::send(&mut world, still, open);
        world.run_for(SECOND * 10 * (case as u32 / 6));
        world.resume(still);
        probes.check(&mut world, other);
    }
}

#[test]
fn a_change_waits_for_a_short_pause_and_for_no_node_that_has_long_been_dead() {
    let mut world = cluster(Plan::new(seed()));
    let [leader, still, _] = roles(&world);
    let (open, admin) = (log_in(&mut world, still), world.connect(leader));
    world.pause(still);
    world.send(admin, "ACL DELUSER app");
    assert_eq!(world.wait_for_line(admin, SECOND), None);
    world.resume(still);
    assert_eq!(world.wait_for_line(admin, SECOND / 4).unwrap(), "1");
    assert_eq!(call(&mut world, open, "PING"), "(closed)");
    world.vanish(still);
    world.run_for(3 * SECOND);
    create(&mut world, leader);
    assert!(withdraw(&mut world, leader) < SECOND / 4);
}

#[test]
fn a_restarted_node_runs_nothing_with_its_stored_catalog() {
    for seed in seed()..seed() + 6 {
        let mut world = cluster(Plan::new(seed));
        let [leader, down, _] = roles(&world);
        let open = log_in(&mut world, down);
        world.crash(down);
        withdraw(&mut world, leader);
        if seed % 2 == 0 {
            world.partition(leader, down);
        }
        world.start(down);
        let early = world.connect(down);
        assert!(call(&mut world, early, "AUTH app old").starts_with("-WRONGPASS"));
        world.heal();
        Probes::send(&mut world, down, open).check(&mut world, leader);
    }
}

#[test]
fn a_node_that_is_cut_off_answers_stale_reads_but_passes_nothing_on_when_it_returns() {
    for seed in seed()..seed() + 4 {
        let mut world = cluster(Plan::new(seed));
        let [leader, cut, _] = roles(&world);
        assert_eq!(world.request(leader, "SET a 1"), "OK");
        world.wait_until_replicas_are_equal();
        let (earlier, idle) = (log_in(&mut world, cut), log_in(&mut world, cut));
        world.isolate(cut);
        assert_eq!(
            world.request(leader, "ACL SETUSER app resetpass >new"),
            "OK"
        );
        let [reader, writer, transaction] = [(); 3].map(|()| log_in(&mut world, cut));
        assert_eq!(call(&mut world, reader, "READONLY"), "OK");
        assert_eq!(call(&mut world, reader, "GET a"), "1");
        assert_eq!(call(&mut world, reader, "MULTI"), "OK");
        assert_eq!(call(&mut world, reader, "SET leak 1"), "QUEUED");
        assert!(call(&mut world, reader, "EXEC").starts_with("-CLUSTERDOWN"));
        assert_eq!(call(&mut world, transaction, "MULTI"), "OK");
        assert_eq!(
            call(&mut world, transaction, "CONFIG SET timeout 600"),
            "QUEUED"
        );
        assert_eq!(call(&mut world, transaction, "EXEC"), "*1 OK");
        world.send(writer, "SET leak 1");
        world.send(reader, "ACL SETUSER leak on");
        world.send(earlier, "INCR a");
        world.run_for(SECOND);
        world.heal();
        assert_eq!(reply(&mut world, earlier), "2");
        assert_eq!(call(&mut world, idle, "GET a"), "2");
        world.run_for(3 * SECOND);
        assert!(
            [reader, writer, transaction]
                .iter()
                .all(|&it| world.is_closed(it))
        );
        assert_eq!(world.request(leader, "GET leak"), "(nil)");
        assert_eq!(world.request(leader, "ACL GETUSER leak"), "(nil)");
        for node in [leader, cut] {
            assert_eq!(world.node(node).unwrap().config.values.get("timeout"), "0");
        }
    }
}

/// The turn begins while the node knows that it is cut off, but still has its lease.
#[test]
fn nothing_that_a_stalled_turn_admits_after_the_end_of_the_lease_outlasts_the_partition() {
    for stall_after_ms in (1_300..2_000).step_by(100) {
        let mut world = cluster(Plan::new(seed()));
        let [leader, cut, _] = roles(&world);
        let transaction = log_in(&mut world, cut);
        let late = world.connect(cut);
        assert_eq!(call(&mut world, late, "PING"), "PONG");
        world.isolate(cut);
        world.run_for(Duration::from_millis(stall_after_ms));
        let left = world.stall_turn(cut, 5 * SECOND);
        let resumes_at = world.net.now() + left.as_nanos() as u64;
        let change = "ACL SETUSER app resetpass >new -config";
        assert_eq!(world.request(leader, change), "OK");
        assert!(world.net.now() < resumes_at);
        world.send(late, "AUTH app old");
        for command in ["MULTI", "CONFIG SET timeout 600", "EXEC"] {
            world.send(transaction, command);
        }
        world.run_until("the turn goes on", |it| it.net.now() > resumes_at);
        world.heal();
        world.run_for(10 * SECOND);
        let is_refused = reply(&mut world, late).starts_with("-WRONGPASS");
        assert!(
            is_refused || world.is_closed(late),
            "the former password holds after a stall at {stall_after_ms} ms"
        );
        for node in [leader, cut] {
            let timeout = world.node(node).unwrap().config.values.get("timeout");
            assert_eq!(timeout, "0", "a stall at {stall_after_ms} ms");
        }
    }
}

#[test]
fn the_commands_of_a_pipeline_wait_for_the_lease_together() {
    let mut world = cluster(Plan::new(seed()));
    let client = world.connect(1);
    world.isolate(1);
    world.run_for(3 * SECOND);
    (0..20).for_each(|_| world.send(client, "INCR a"));
    world.run_for(11 * SECOND);
    for _ in 0..20 {
        assert!(world.line(client).unwrap().starts_with("-CLUSTERDOWN"));
    }
    world.send(client, "INCR a");
    world.run_for(SECOND);
    world.heal();
    assert_eq!(reply(&mut world, client), "1");
}

#[test]
fn a_connection_that_a_paused_node_accepts_needs_the_new_default_password() {
    for seed in seed()..seed() + 4 {
        let mut world = cluster(Plan::new(seed));
        let [leader, still, _] = roles(&world);
        world.pause(still);
        assert_eq!(world.request(leader, "ACL SETUSER default >secret"), "OK");
        let client = world.connect_silently(still);
        world.send(client, "SET leak 1");
        world.resume(still);
        assert!(reply(&mut world, client).starts_with("-NOAUTH"));
    }
}

#[test]
fn a_subscriber_on_a_node_that_lags_receives_nothing_after_its_user_is_deleted() {
    for seed in seed()..seed() + 4 {
        let mut world = cluster(Plan::new(seed));
        let [leader, still, third] = roles(&world);
        let subscriber = log_in(&mut world, still);
        assert!(call(&mut world, subscriber, "SUBSCRIBE news").contains("news"));
        // The map reaches the node only on request, later than the first messages.
        world.partition(leader, still);
        world.clog(still, third, 3 * SECOND);
        assert_eq!(world.request(leader, "ACL DELUSER app"), "1");
        world.run_until("the third node reaches it", |world| {
            world.request(third, "PUBLISH news secret");
            world.run_for(SECOND / 50);
            world.is_closed(subscriber)
        });
        assert_eq!(world.line(subscriber), None);
    }
}

#[test]
fn a_change_holds_on_all_nodes_although_the_meta_leader_is_lost_during_it() {
    for (seed, delay_ms) in (seed()..).zip([0, 1, 2, 3, 5, 8, 13, 21]) {
        let mut world = cluster(Plan::new(seed));
        let [leader, origin, _] = roles(&world);
        let (open, admin) = (log_in(&mut world, leader), world.connect(origin));
        world.send(admin, "ACL DELUSER app");
        world.run_for(Duration::from_millis(delay_ms));
        world.pause(leader);
        assert_eq!(reply(&mut world, admin), "1");
        world.send(open, "SET leak 1");
        world.resume(leader);
        assert_ne!(reply(&mut world, open), "OK");
        world.run_for(3 * SECOND);
        assert_eq!(world.request(origin, "GET leak"), "(nil)");
    }
}

/// Executed twice, the command would find its own library.
#[test]
fn a_change_is_made_once_although_the_meta_leader_is_lost_during_it() {
    let code = "redis.register_function('other', function() return 7 end)";
    for (seed, delay_ms) in (seed()..).zip([0, 1, 2, 3, 4, 5, 6, 8, 13, 21]) {
        let mut world = cluster(Plan::new(seed));
        let [leader, origin, _] = roles(&world);
        let admin = world.connect(origin);
        world.cut(leader, origin);
        world.send(
            admin,
            &format!(r##"FUNCTION LOAD "#!lua name=new\n{code}""##),
        );
        world.run_for(Duration::from_millis(delay_ms));
        world.crash(leader);
        assert_eq!(reply(&mut world, admin), "new");
        assert_eq!(world.request(origin, "FCALL other 0"), "7");
    }
}

/// Five nodes with 16 shards. Returns two replicas of `meta`, and a key whose shard has a majority without them.
fn five_nodes(seed: u64) -> (World, [usize; 2], String) {
    let plan = Plan {
        nodes: 5,
        shards: 16,
        ..Plan::new(seed)
    };
    let world = cluster(plan);
    let meta = world.nodes_with_replica(META);
    let is_spared = |key: &String| {
        let nodes = world.nodes_with_replica(world.shard_of(key));
        nodes.iter().filter(|it| meta[..2].contains(it)).count() < 2
    };
    let key = (0..).map(|nth| format!("k{nth}")).find(is_spared).unwrap();
    (world, [meta[0], meta[1]], key)
}

#[test]
fn a_shard_with_a_majority_keeps_serving_while_meta_has_none() {
    let (mut world, lost, key) = five_nodes(seed());
    lost.into_iter().for_each(|node| world.vanish(node));
    let rest: Vec<usize> = world.members();
    world.kill(rest[0]);
    world.start(rest[0]);
    world.run_for(20 * SECOND);
    assert_eq!(world.leader(META), None);
    for (count, node) in (1..).zip(rest) {
        let client = log_in(&mut world, node);
        assert_eq!(
            call(&mut world, client, &format!("INCR {key}")),
            count.to_string()
        );
        assert_eq!(
            call(&mut world, client, &format!("FCALL version 1 {key}")),
            "1"
        );
    }
}

#[test]
fn a_change_is_not_acknowledged_while_a_shard_serves_beyond_a_partition() {
    let (mut world, meta, key) = five_nodes(seed());
    let rest: Vec<usize> = world.nodes().filter(|it| !meta.contains(it)).collect();
    let open = log_in(&mut world, rest[0]);
    for node in meta {
        rest.iter().for_each(|&other| world.partition(node, other));
    }
    world.run_for(5 * SECOND);
    // The repetitions change nothing.
    for command in [
        "SETUSER app off",
        "SETUSER app off",
        "DELUSER app",
        "DELUSER app",
    ] {
        let reply = world.request(meta[0], &format!("ACL {command}"));
        assert!(
            reply.starts_with("-UNKNOWN the change is stored"),
            "{reply}"
        );
    }
    assert_eq!(call(&mut world, open, &format!("INCR {key}")), "1");
    world.heal();
    assert_eq!(world.request(meta[0], "ACL DELUSER app"), "0");
    assert_eq!(call(&mut world, open, &format!("INCR {key}")), "(closed)");
}

#[test]
fn a_change_holds_on_each_of_five_nodes_that_stood_still() {
    for still in 1..=5 {
        let (mut world, ..) = five_nodes(seed());
        // A node without a replica of `meta` may try the paused one first, with an unknown outcome.
        let mut meta = world.nodes_with_replica(META).into_iter();
        let other = meta.find(|&node| node != still).unwrap();
        let open = log_in(&mut world, still);
        world.pause(still);
        if world.leader(META) == Some(still) {
            world.run_for(8 * SECOND);
        }
        withdraw(&mut world, other);
        let probes = Probes::send(&mut world, still, open);
        world.resume(still);
        probes.check(&mut world, other);
    }
}

#[test]
fn a_removed_node_serves_its_clients_until_the_catalog_changes() {
    let plan = Plan {
        nodes: 4,
        ..Plan::new(seed())
    };
    let mut world = cluster(plan);
    let open = log_in(&mut world, 4);
    assert_eq!(world.request(4, "CLUSTER LEAVE"), "OK");
    world.run_until("the node is removed", |world| !world.is_in_map(4));
    world.run_for(5 * SECOND);
    assert_eq!(call(&mut world, open, "INCR a"), "1");
    withdraw(&mut world, 1);
    assert!(call(&mut world, open, "INCR a").starts_with("-CLUSTERDOWN removed from the cluster"));
    assert_eq!(world.request(1, "GET a"), "1");
}

#[test]
fn a_change_holds_from_the_first_command_after_a_power_failure() {
    play_in(
        cluster(Plan::new(seed())),
        "node 1: ACL DELUSER app -> 1
         power off
         start all
         node 1 receives AUTH app old
         node 2 receives AUTH app old
         node 3 receives AUTH app old
         node 1 replies -WRONGPASS*
         node 2 replies -WRONGPASS*
         node 3 replies -WRONGPASS*",
    );
}

#[test]
fn a_command_waits_ten_seconds_for_a_lease_after_another_one_has_waited() {
    for (first, reply, command) in [
        ("PING", "PONG", "GET k"),
        ("PING", "PONG", "ACL SETUSER u on"),
        ("ECHO x", "NOPERM", "GET k"),
    ] {
        let mut world = World::bootstrapped(Plan {
            db: 0,
            ..Plan::new(seed())
        });
        let admin = world.connect(1);
        world.send(admin, "ACL SETUSER default -echo");
        assert_eq!(
            world.wait_for_line(admin, Duration::from_secs(10)).unwrap(),
            "OK"
        );
        world.send(admin, "SAVE");
        world.run_for(Duration::from_secs(3));
        (1..=3).for_each(|node| world.kill(node));
        world.start(1);
        world.run_for(Duration::from_millis(500));
        let client = world.connect(1);
        world.send(client, first);
        assert_eq!(
            world.wait_for_line(client, Duration::from_millis(500)),
            None
        );
        let line = world.wait_for_line(client, Duration::from_secs(3)).unwrap();
        assert!(line.contains(reply), "{line}");
        world.send(client, command);
        assert_eq!(
            world.wait_for_line(client, Duration::from_millis(9_700)),
            None
        );
        let error = world.wait_for_line(client, Duration::from_secs(1)).unwrap();
        assert!(error.contains("CLUSTERDOWN"), "{error}");
    }
}
