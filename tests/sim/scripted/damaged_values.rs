//! Value files that are damaged while their node runs: the scrub, the health, repairs, and the tools.

use std::time::Duration;

use marline::directory::damaged_keys::Salvage;
use marline::node::stats::finding::{Finding, Level};
use marline::store::HashSeed;
use marline::testing::buggify::{self, Size};
use marline::tools::check::Check;
use marline::tools::offline::Verdict;

use super::script::play_in;
use super::seed;
use super::tiering::{check, cluster, files, fill, hot_keys, save, standalone, value};
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);
const KEYS: usize = 20;

/// Makes all values of all nodes cold, with their stubs in snapshots. Afterwards nothing is spilled.
fn filled(mut world: World) -> World {
    fill(&mut world, KEYS);
    for node in world.members() {
        world.run_until("all values are cold", |world| hot_keys(world, node) == 0);
        assert_eq!(world.request(node, "SAVE"), "OK");
    }
    world.run_for(SECOND);
    buggify::set(Size::HotBytes, None);
    world
}

/// A [`filled`] standalone node, each of whose values has a block of its own.
fn filled_singly() -> World {
    let world = standalone(seed());
    buggify::set(Size::ValueFile, Some(8 << 10));
    filled(world)
}

/// Flips a bit of the value of a key. Returns the name of its file.
fn damage(world: &mut World, node: usize, number: usize) -> String {
    damage_text(world, node, &value(number))
}

/// The same for the value or the element with this text.
pub(super) fn damage_text(world: &mut World, node: usize, text: &str) -> String {
    let needle = &text.as_bytes()[200..220];
    let own = world.files(node).into_iter();
    let mut own = own.filter(|(name, _)| name.starts_with("values-"));
    let found = own.find_map(|(name, bytes)| {
        Some((
            name,
            bytes.windows(needle.len()).position(|it| it == needle)?,
        ))
    });
    let (name, offset) = found.expect("a file has the value");
    world.flip(node, &name, offset);
    name
}

/// The finding of a node about any value file.
fn finding(world: &World, node: usize) -> Option<Finding> {
    let findings = world.node(node)?.health(0).findings;
    findings
        .into_iter()
        .find(|it| it.text.contains("value file"))
}

fn count_events(world: &World, text: &str) -> usize {
    let events = world.events().iter();
    events.filter(|it| it.text.contains(text)).count()
}

/// Sends a command that reads all values and blocks on the disk, and waits for the end of node 1.
fn abort(world: &mut World) {
    let client = world.connect(1);
    world.send(client, "REPL DIGEST");
    world.run_until("the node stops", |world| !world.is_up(1));
}

/// Starts node 1, which must stop by itself and name the remedy.
fn assert_refused(world: &mut World) {
    let before = count_events(world, "marline recover --drop-damaged");
    world.start(1);
    world.run_until("the node stops", |world| !world.is_up(1));
    assert_eq!(
        count_events(world, "marline recover --drop-damaged"),
        before + 1
    );
}

/// The verdict of `marline check` on node 1, and the keys that it names.
fn checked(world: &World) -> (Verdict, Vec<String>) {
    let check = Check {
        disk: world.open_files(1).disk,
        backups: None,
        keyring: None,
        seed: HashSeed(1, 2),
        is_verbose: false,
    };
    let mut keys = Vec::new();
    let verdict = check.run(&mut |line| {
        let key = line
            .strip_prefix("damaged key ")
            .and_then(|it| it.split(' ').next());
        keys.extend(key.map(|it| it.trim_matches('"').to_owned()));
    });
    (verdict.unwrap(), keys)
}

/// Drops the damaged keys of node 1, which `marline check` must name too, and starts it. Returns these keys.
pub(super) fn drop_damaged(world: &mut World) -> Vec<String> {
    let (verdict, named) = checked(world);
    let own = world.open_files(1);
    let salvage = Salvage::load(&own).unwrap();
    let keys = salvage
        .keys
        .iter()
        .map(|it| String::from_utf8(it.key.clone()).unwrap());
    assert_eq!(
        (verdict, Vec::from_iter(keys)),
        (Verdict::Damaged, named.clone())
    );
    salvage.write(&own).unwrap();
    assert_eq!(checked(world), (Verdict::Intact, vec![]));
    world.start(1);
    world.run_for(SECOND);
    named
}

/// Checks that node 1 has all values except those of the dropped keys, which are absent.
fn check_all_but(world: &mut World, dropped: &[String]) {
    for number in 0..KEYS {
        match dropped.contains(&format!("key{number}")) {
            true => assert_eq!(world.request(1, &format!("EXISTS key{number}")), "0"),
            false => check(world, [number]),
        }
    }
}

/// Waits until these nodes are new members, and checks that all replicas have all values.
fn assert_repaired(mut world: World, nodes: &[usize]) {
    let is_repaired = |world: &mut World| nodes.iter().all(|&it| !world.has_rot(it));
    assert!(world.run_within(200 * SECOND, is_repaired), "no repair");
    let mut world = play_in(
        world,
        "rebalanced within 60 s\nreplicas are equal\nsleep 3 s",
    );
    check(&mut world, 0..KEYS);
    for &node in nodes {
        assert!(!world.map().unwrap().nodes.contains_key(&(node as u32)));
        assert_eq!(files(&world, node, "damaged.values-"), []);
        assert_eq!(finding(&world, node), None);
    }
}

#[test]
fn a_failed_backup_makes_the_health_critical_until_the_damaged_keys_are_replaced() {
    let mut world = filled_singly();
    let name = damage(&mut world, 1, 7);
    world.run_for(SECOND);
    assert_eq!(finding(&world, 1), None);
    assert!(world.request(1, "BACKUP all").starts_with('-'));
    world.run_for(SECOND);
    let found = finding(&world, 1).unwrap();
    assert!(found.text.contains(&name[..28]) && found.fix.contains("--drop-damaged"));
    assert_eq!(found.level, Level::Danger);
    // Compaction fails, and keeps the file.
    save(&mut world);
    assert!(finding(&world, 1).is_some());
    assert_eq!(world.request(1, "DEL key7"), "1");
    save(&mut world);
    assert_eq!(finding(&world, 1), None);
    check(&mut world, (0..7).chain(8..KEYS));
}

#[test]
fn a_read_of_a_damaged_value_is_an_error_and_makes_the_health_critical() {
    let mut world = filled_singly();
    damage(&mut world, 1, 7);
    let mut world = play_in(world, "node 1: GET key7 -> -IOERR*\nsleep 1 s");
    assert_eq!(finding(&world, 1).unwrap().level, Level::Danger);
    check(&mut world, [6, 8]);
    play_in(world, "node 1: SET key7 new -> OK\nnode 1: GET key7 -> new");
}

#[test]
fn a_unit_across_shards_names_the_damaged_key_of_any_of_them() {
    buggify::set(Size::HotBytes, Some(1));
    buggify::set(Size::ValueFile, Some(8 << 10));
    let mut world = filled(World::bootstrapped(Plan {
        nodes: 1,
        replicas: 1,
        shards: 3,
        ..Plan::new(seed())
    }));
    let shard_of = |world: &World, number: usize| {
        let keyspace = &world.node(1).unwrap().engine.keyspace;
        keyspace.shard_of(format!("key{number}").as_bytes())
    };
    let [own, lent, sound] =
        [0, 1, 2].map(|shard| (0..KEYS).find(|&it| shard_of(&world, it) == shard).unwrap());
    for number in [own, lent] {
        damage(&mut world, 1, number);
        let error = format!("-IOERR cannot read the value of 'key{number}'");
        let keys = format!("key{sound} key{number}");
        let script = "redis.call('DEL', KEYS[1]) return redis.call('GET', KEYS[2])";
        for line in [
            format!("EVAL \"{script}\" 2 {keys}"),
            format!("BITOP OR key{sound} {keys}"),
            format!("COPY key{number} key{sound} REPLACE"),
            format!("LCS {keys}"),
        ] {
            let reply = world.request(1, &line);
            assert!(reply.starts_with(&error), "{line}: {reply:.100}");
        }
        check(&mut world, [sound]);
    }
    assert_eq!(world.request(1, &format!("DEL key{own} key{lent}")), "2");
    assert_eq!(world.incarnation(1), 1);
}

#[test]
fn a_passing_read_error_moves_the_leadership_and_needs_no_repair() {
    buggify::set(Size::ScrubPeriod, Some(1_000));
    let mut world = filled(cluster(Plan::new(seed())));
    world.run_until("a read fails", |world| {
        world.fail_read(1, 0);
        finding(world, 1).is_some()
    });
    assert!(finding(&world, 1).unwrap().text.contains("cannot read"));
    world.run_until("another node leads", |world| {
        world.fail_read(1, 0);
        world.leader(0).is_some_and(|it| it != 1)
    });
    world.repair_disk(1);
    world.run_for(10 * SECOND);
    assert_eq!((finding(&world, 1), world.incarnation(1)), (None, 1));
}

#[test]
fn the_scrub_finds_damage_in_any_file_although_the_node_restarts_often() {
    for number in [0, KEYS / 2, KEYS - 1] {
        let mut world = standalone(seed());
        buggify::set(Size::ValueFile, Some(2 << 10));
        buggify::set(Size::ScrubPeriod, Some(60_000));
        world = filled(world);
        assert!(files(&world, 1, "values-").len() >= KEYS / 2);
        damage(&mut world, 1, number);
        let is_found = (0..32).any(|_| {
            world.kill(1);
            world.start(1);
            world.run_within(2 * SECOND, |world| finding(world, 1).is_some())
        });
        assert!(is_found, "key{number}");
    }
}

#[test]
fn a_node_without_value_files_has_no_scrub() {
    buggify::set(Size::ScrubPeriod, Some(100));
    let mut world = standalone(seed());
    assert_eq!(world.request(1, "SET short 1"), "OK");
    world.run_for(SECOND);
    assert_eq!(files(&world, 1, "scrub"), []);
}

#[test]
fn a_leader_with_a_damaged_value_hands_over_and_is_repaired_while_a_client_writes() {
    buggify::set(Size::ScrubPeriod, Some(2_000));
    let mut world = filled(cluster(Plan::new(seed())));
    damage(&mut world, 1, 7);
    let mut has_handed_over = false;
    for count in 1..=200 {
        assert_eq!(world.request(2, "INCR a"), count.to_string());
        world.run_for(SECOND / 20);
        let is_known = world.incarnation(1) == 1 && finding(&world, 2).is_some();
        has_handed_over |= is_known && world.leader(0).is_some_and(|it| it != 1);
    }
    assert!(has_handed_over && world.incarnation(1) == 2);
    assert_repaired(world, &[1]);
}

#[test]
fn a_damaged_member_keeps_voting_while_another_one_is_down() {
    buggify::set(Size::ScrubPeriod, Some(2_000));
    let mut world = play_in(filled(cluster(Plan::new(seed()))), "kill 2");
    damage(&mut world, 3, 7);
    let world = play_in(world, "sleep 20 s\nnode 1: INCR a -> 1");
    assert!(finding(&world, 3).is_some() && world.incarnation(3) == 1);
    assert_repaired(play_in(world, "start 2"), &[3]);
}

#[test]
fn a_member_whose_repair_is_not_admitted_votes_again() {
    buggify::set(Size::ScrubPeriod, Some(2_000));
    let mut world = filled(cluster(Plan::new(seed())));
    damage(&mut world, 3, 7);
    world.run_until("the node restarts", |world| world.incarnation(3) == 2);
    let world = play_in(world, "kill 2\nsleep 15 s\nnode 1: INCR a -> 1");
    assert!(finding(&world, 3).is_some() && world.map().unwrap().next_node == 4);
    assert_repaired(play_in(world, "start 2"), &[3]);
}

#[test]
fn two_damaged_members_are_repaired_one_after_the_other() {
    buggify::set(Size::ScrubPeriod, Some(1_000));
    let mut world = filled(cluster(Plan::new(seed())));
    damage(&mut world, 1, 3);
    damage(&mut world, 2, 12);
    world.run_until("node 2 restarts", |world| world.incarnation(2) == 2);
    assert!(!world.map().unwrap().nodes.contains_key(&1));
    assert_repaired(world, &[1, 2]);
}

#[test]
fn no_member_is_repaired_if_all_are_damaged() {
    buggify::set(Size::ScrubPeriod, Some(1_000));
    let mut world = filled(cluster(Plan::new(seed())));
    for node in 1..=3 {
        damage(&mut world, node, 5 * node);
    }
    let world = play_in(world, "sleep 20 s\nnode 1: INCR a -> 1");
    assert_eq!([1, 2, 3].map(|it| world.incarnation(it)), [1; 3]);
}

#[test]
fn a_leader_that_finds_its_damage_during_a_repair_lets_another_one_send_the_snapshot() {
    let mut world = filled(cluster(Plan::new(seed())));
    damage(&mut world, 1, 7);
    assert_repaired(play_in(world, "wipe 3\nstart 3"), &[1]);
}

#[test]
fn a_follower_that_cannot_apply_a_write_is_repaired_at_its_next_start() {
    let mut world = filled(cluster(Plan::new(seed())));
    damage(&mut world, 3, 7);
    let first = &value(7)[..1];
    assert_eq!(world.request(1, &format!("SETRANGE key7 0 {first}")), "500");
    world.run_until("the node stops", |world| !world.is_up(3));
    assert!(world.files(3).contains_key("damage"));
    assert_repaired(play_in(world, "start 3"), &[3]);
}

#[test]
fn a_standalone_node_that_cannot_read_a_value_starts_only_without_the_damaged_keys() {
    let mut world = filled(standalone(seed()));
    damage(&mut world, 1, 7);
    abort(&mut world);
    assert_refused(&mut world);
    let dropped = drop_damaged(&mut world);
    assert!(dropped.contains(&"key7".to_owned()) && dropped.len() <= 2);
    check_all_but(&mut world, &dropped);
    assert_eq!(world.request(1, "SET new 1"), "OK");
    let mut world = play_in(world, "restart 1\nsleep 1 s\nnode 1: INCR new -> 2");
    check_all_but(&mut world, &dropped);
}

#[test]
fn a_start_needs_no_repair_if_the_log_has_the_damaged_value() {
    let mut world = standalone(seed());
    fill(&mut world, KEYS);
    damage(&mut world, 1, 7);
    abort(&mut world);
    assert!(world.files(1).contains_key("damage"));
    buggify::set(Size::HotBytes, None);
    let mut world = play_in(world, "start 1\nsleep 1 s");
    check(&mut world, 0..KEYS);
    assert!(!world.files(1).contains_key("damage"));
}

#[test]
fn keys_are_dropped_if_writes_in_the_log_depend_on_their_damaged_values() {
    let mut world = play_in(
        filled_singly(),
        "node 1: APPEND key1 x -> 501
         node 1: RENAME key1 renamed -> OK
         node 1: COPY key2 copied -> 1
         node 1: APPEND key3 x -> 501
         node 1: SET key3 new -> OK
         node 1: APPEND key3 er -> 5
         node 1: PEXPIRE key4 500 -> 1
         node 1: GETEX key4 PERSIST -> *
         sleep 1 s
         node 1: APPEND key4 x -> 501
         node 1: APPEND key5 x -> 501
         kill 1",
    );
    (1..=4).for_each(|number| drop(damage(&mut world, 1, number)));
    assert_refused(&mut world);
    assert_eq!(
        drop_damaged(&mut world),
        ["copied", "key2", "key4", "renamed"]
    );
    check(&mut world, 6..KEYS);
    play_in(
        world,
        "node 1: EXISTS copied key1 key2 key4 renamed -> 0
         node 1: GET key3 -> newer
         node 1: STRLEN key5 -> 501",
    );
}

#[test]
fn the_keys_of_a_missing_or_truncated_value_file_are_dropped() {
    for is_missing in [false, true] {
        let mut world = play_in(filled(standalone(seed())), "kill 1");
        let name = damage(&mut world, 1, 7);
        match is_missing {
            true => world.open_files(1).disk.remove(&name).unwrap(),
            false => world.install_file(1, &name, &world.files(1)[&name][..300]),
        }
        assert_refused(&mut world);
        let dropped = drop_damaged(&mut world);
        assert!(dropped.contains(&"key7".to_owned()));
        check_all_but(&mut world, &dropped);
    }
}

#[test]
fn a_backup_of_an_earlier_state_that_needs_a_damaged_value_is_an_error() {
    let mut world = play_in(filled(standalone(seed())), "node 1: APPEND key7 x -> 501");
    let index = world.replicas(0)[0].1.applied.index;
    assert_eq!(
        world.request(1, &format!("BACKUP intact AT 0 {index}")),
        "OK"
    );
    let name = damage(&mut world, 1, 7);
    let reply = world.request(1, &format!("BACKUP damaged AT 0 {index}"));
    assert!(
        reply.starts_with("-ERR") && reply.contains(&name),
        "{reply}"
    );
    assert_eq!(world.request(1, "STRLEN key7"), "501");
}
