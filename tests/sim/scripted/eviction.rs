//! `maxmemory` in a cluster: which keys are evicted, how many, and when writes are rejected.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use marline::node::shortage::Demand;
use marline::testing::buggify::{self, Size};

use super::seed;
use super::world::World;
use super::world::plan::Plan;
use crate::sim::moves;

const SECOND: Duration = Duration::from_secs(1);
const VALUE_BYTES: usize = 500;
/// The keys `s:N` in `main`, each of which is used once a second.
const SESSIONS: usize = 100;
/// The keys `c:N` that fit. They are spread, and never used again.
const CACHED: usize = 600;
/// A round uses so many sessions, and writes as many new keys.
const ROUND_KEYS: usize = 20;
const ROUND: Duration = Duration::from_millis(200);

fn cluster(nodes: usize, shards: u16, eviction: &'static str) -> World {
    World::bootstrapped(Plan {
        nodes,
        shards,
        eviction,
        resolution_ns: 1_000_000,
        ..Plan::new(seed())
    })
}

/// Sends commands to a running node, and returns the replies.
fn pipeline(world: &mut World, commands: &[String]) -> Vec<String> {
    let node = world.nodes().find(|&it| world.is_up(it)).unwrap();
    let client = world.connect(node);
    world.send(client, &commands.join("\n"));
    let mut reply = |_| world.wait_for_line(client, 15 * SECOND).unwrap_or_default();
    let replies = commands.iter().map(&mut reply).collect();
    world.close(client);
    replies
}

fn set(key: &str, options: &str) -> String {
    format!("SET {key} {} {options}", "x".repeat(VALUE_BYTES))
}

/// Writes the keys `PREFIX0`, `PREFIX1` and so on.
fn fill(world: &mut World, prefix: &str, count: usize, options: &str) {
    let commands: Vec<String> = (0..count)
        .map(|it| set(&format!("{prefix}{it}"), options))
        .collect();
    for chunk in commands.chunks(100) {
        assert_eq!(pipeline(world, chunk), vec!["OK"; chunk.len()]);
    }
}

fn bytes(world: &World, node: usize) -> usize {
    world.node(node).unwrap().engine.keyspace.dataset_bytes()
}

/// Whether the leader of its shard has a key. This is no use of the key.
fn exists(world: &World, key: &str) -> bool {
    let leader = world.leader(world.shard_of(key)).unwrap();
    let engine = &world.node(leader).unwrap().engine;
    engine.keyspace.exists(0, key.as_bytes(), engine.at_ms())
}

fn count(world: &World, prefix: &str, keys: usize) -> usize {
    let is_there = |it: &usize| exists(world, &format!("{prefix}{it}"));
    (0..keys).filter(is_there).count()
}

fn follower_of(world: &World, shard: u16) -> usize {
    let mut nodes = world.nodes_with_replica(shard).into_iter();
    nodes.find(|&it| Some(it) != world.leader(shard)).unwrap()
}

fn run_move(world: &mut World, words: &str) {
    assert_eq!(world.request(1, &format!("CLUSTER {words}")), "OK");
    moves::finish(world);
    world.wait_until_balanced(60 * SECOND);
}

/// A full cache with hot sessions and an inflow of cold keys, and a model of the order in which keys should go.
struct Cache {
    world: World,
    policy: &'static str,
    /// By node: its `maxmemory`.
    limits: BTreeMap<usize, usize>,
    /// The keys that exist, with the round of their last use. Sessions have the latest.
    keys: BTreeMap<String, usize>,
    rounds: usize,
    /// For each evicted key: the part of the keys that the policy should have evicted before it, on the node that has
    /// the fewest of them.
    errors: Vec<f64>,
}

impl Cache {
    fn new(nodes: usize, policy: &'static str) -> Cache {
        let mut world = cluster(nodes, 1, policy);
        run_move(&mut world, &format!("RESHARD {}", nodes + 1));
        run_move(&mut world, "SPREAD c: FORCE");
        fill(&mut world, "s:", SESSIONS, "EX 900000");
        let mut cache = Cache {
            world,
            policy,
            limits: BTreeMap::new(),
            keys: (0..SESSIONS)
                .map(|it| (format!("s:{it}"), usize::MAX))
                .collect(),
            rounds: 0,
            errors: Vec::new(),
        };
        cache.run(CACHED / ROUND_KEYS, true);
        cache.world.wait_until_balanced(60 * SECOND);
        cache.run(SESSIONS / ROUND_KEYS, true);
        let world = &cache.world;
        cache.limits = world.nodes().map(|it| (it, bytes(world, it))).collect();
        cache
    }

    /// Runs rounds, in which sessions are used or not.
    fn run(&mut self, rounds: usize, uses_sessions: bool) {
        for _ in 0..rounds {
            for (&node, &limit) in &self.limits {
                let options = self.world.node(node).map(|it| &it.config.options);
                if options.is_some_and(|it| it.memory.bytes_max != limit) {
                    self.world.set_maxmemory(node, limit);
                }
            }
            let mut commands = Vec::new();
            for number in self.rounds * ROUND_KEYS..(self.rounds + 1) * ROUND_KEYS {
                let (key, session) = (format!("c:{number}"), number % SESSIONS);
                commands.push(set(&key, "EX 9000"));
                self.keys.insert(key, self.rounds);
                commands.extend(uses_sessions.then(|| match self.policy.ends_with("lrm") {
                    true => format!("SETBIT s:{session} 0 {}", number / SESSIONS % 2),
                    false => format!("STRLEN s:{session}"),
                }));
            }
            let replies = pipeline(&mut self.world, &commands);
            assert!(!replies.iter().any(|it| it.starts_with('-')), "{replies:?}");
            self.world.run_for(ROUND);
            self.rounds += 1;
            self.note_evictions();
        }
    }

    fn note_evictions(&mut self) {
        self.world.run_until("leaders", |it| it.has_leaders());
        let world = &self.world;
        let is_gone = |key: &String, _: &mut usize| !self.limits.is_empty() && !exists(world, key);
        let evicted: Vec<(String, usize)> = self.keys.extract_if(.., is_gone).collect();
        let mut by_shard = BTreeMap::<u16, Vec<usize>>::new();
        for (key, &used) in self.keys.iter().filter(|_| !evicted.is_empty()) {
            by_shard.entry(world.shard_of(key)).or_default().push(used);
        }
        let error = |node: usize, used: usize| {
            let keyspace = &world.node(node).unwrap().engine.keyspace;
            let held = by_shard.iter().filter(|it| !keyspace.is_absent(*it.0));
            let all: Vec<usize> = held.flat_map(|it| it.1).copied().collect();
            all.iter().filter(|&&it| it < used).count() as f64 / all.len() as f64
        };
        for (key, used) in evicted {
            let nodes = world.nodes_with_replica(world.shard_of(&key)).into_iter();
            let errors = nodes.map(|node| error(node, used));
            self.errors.push(errors.fold(1.0, f64::min));
        }
    }

    fn sessions(&self) -> usize {
        count(&self.world, "s:", SESSIONS)
    }

    /// Checks that a key was evicted only if the policy would choose it among all keys of a full node, within the error
    /// of sampling, and that the nodes are as full as they may be.
    fn check(&mut self) {
        let (policy, evicted) = (self.policy, self.errors.len());
        assert!(evicted > 100, "{policy}: {evicted} keys were evicted");
        if policy.ends_with("random") {
            // A session is as likely to go as any other key that has existed from the beginning.
            let sessions = self.sessions() as f64 / SESSIONS as f64;
            let cached = count(&self.world, "c:", CACHED) as f64 / CACHED as f64;
            let is_fair = (sessions - cached).abs() < 0.2;
            assert!(is_fair, "{policy}: {sessions} and {cached} are left");
        } else {
            assert_eq!(self.sessions(), SESSIONS, "{policy}: hot keys were evicted");
        }
        if !policy.ends_with("random") && !policy.ends_with("lfu") {
            // The best of five samples leaves a sixth of the keys before it, and a random choice half.
            let error = self.errors.iter().sum::<f64>() / evicted as f64;
            assert!(error < 0.25, "{policy}: the mean rank is {error}");
        }
        self.world.run_for(2 * SECOND);
        let running = self.limits.iter().filter(|it| self.world.is_up(*it.0));
        let percents =
            running.map(|(&node, limit)| bytes(&self.world, node) as f64 / *limit as f64);
        let fullest = percents.fold(0.0, f64::max);
        assert!((0.97..=1.0).contains(&fullest), "{policy}: {fullest} full");
    }

    /// Evicts a quarter of the keys before any session is used again.
    fn run_without_reads(&mut self) {
        self.world.run_until("leaders", |it| it.has_leaders());
        self.run(CACHED / 4 / ROUND_KEYS, false);
    }
}

fn hot_keys_stay(nodes: usize, policies: &[&'static str]) {
    for policy in policies {
        let mut cache = Cache::new(nodes, policy);
        cache.run(40, true);
        cache.check();
    }
}

#[test]
fn three_nodes_evict_the_coldest_of_all_keys() {
    hot_keys_stay(3, &["allkeys-lru", "allkeys-lfu", "allkeys-lrm"]);
}

#[test]
fn a_node_that_is_fuller_than_the_others_does_not_empty_its_own_shards() {
    let mut cache = Cache::new(3, "allkeys-lru");
    let fullest = cache.world.leader(0).unwrap();
    for (_, limit) in cache.limits.iter_mut().filter(|it| *it.0 != fullest) {
        *limit += *limit / 20;
    }
    cache.run(40, true);
    cache.check();
}

#[test]
fn three_nodes_evict_the_coldest_of_the_expiring_keys() {
    hot_keys_stay(3, &["volatile-lru", "volatile-lfu", "volatile-ttl"]);
}

#[test]
fn six_nodes_evict_the_coldest_keys_of_their_shards() {
    hot_keys_stay(6, &["volatile-lru", "allkeys-lfu"]);
}

#[test]
fn random_eviction_is_fair_by_the_number_of_keys() {
    hot_keys_stay(3, &["allkeys-random"]);
    hot_keys_stay(6, &["volatile-random"]);
}

#[test]
fn the_coldest_keys_are_evicted_while_messages_are_late_or_lost() {
    let mut rng = Rng::with_seed(seed());
    let policy = ["allkeys-lru", "volatile-lrm", "volatile-ttl"][rng.usize(..3)];
    let mut cache = Cache::new(rng.usize(3..=6), policy);
    for _ in 0..12 {
        let mut nodes: Vec<usize> = cache.world.nodes().collect();
        rng.shuffle(&mut nodes);
        let time = Duration::from_millis(rng.u64(1..300));
        match rng.u8(..3) {
            0 => cache.world.delay_link(nodes[0], nodes[1], time / 10, 5),
            1 => cache.world.clog(nodes[0], nodes[1], time),
            _ => cache.world.reset_connections(nodes[0], nodes[1]),
        }
        cache.run(3, true);
    }
    cache.world.heal();
    cache.check();
}

#[test]
fn a_new_leader_knows_the_reads_of_the_former_one() {
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let mut cache = Cache::new(3, policy);
        cache.run(20, true);
        cache.world.crash(cache.world.leader(0).unwrap());
        cache.run_without_reads();
        cache.check();
    }
}

#[test]
fn reads_are_remembered_through_a_rolling_restart() {
    let mut cache = Cache::new(3, "allkeys-lru");
    for node in 1..=3 {
        cache.world.kill(node);
        cache.world.start(node);
        cache.world.run_for(3 * SECOND);
        cache.world.wait_until_replicas_are_equal();
    }
    cache.run_without_reads();
    cache.check();
}

#[test]
fn a_node_that_is_full_when_it_starts_evicts_no_hot_key() {
    let mut cache = Cache::new(3, "allkeys-lru");
    for node in 1..=3 {
        let limit = bytes(&cache.world, node) * 95 / 100;
        cache.world.kill(node);
        cache.world.start(node);
        cache.world.set_maxmemory(node, limit);
        cache.world.run_for(5 * SECOND);
        cache.world.wait_until_replicas_are_equal();
        assert_eq!(cache.sessions(), SESSIONS, "after the start of {node}");
        assert!(bytes(&cache.world, node) <= limit);
    }
}

#[test]
fn after_a_restart_of_all_nodes_no_shard_is_colder_than_the_others() {
    let mut cache = Cache::new(3, "allkeys-lru");
    (1..=3).for_each(|node| cache.world.kill(node));
    (1..=3).for_each(|node| cache.world.start(node));
    cache.world.wait_until_balanced(60 * SECOND);
    cache.run_without_reads();
    // They were written first. A random choice leaves four fifths.
    assert!(cache.sessions() > 60, "{} are left", cache.sessions());
}

/// Ends all nodes at once, and starts them again after longer than any key has been idle.
fn restart_all(cache: &mut Cache, end: fn(&mut World, usize)) {
    let nodes: Vec<usize> = cache.world.nodes().collect();
    nodes.iter().for_each(|&node| end(&mut cache.world, node));
    cache.world.run_for(30 * SECOND);
    nodes.iter().for_each(|&node| cache.world.start(node));
    cache.world.wait_until_balanced(60 * SECOND);
}

#[test]
fn hot_keys_stay_after_all_nodes_have_stopped_or_crashed() {
    for (nodes, policy) in [(1, "allkeys-lru"), (1, "volatile-lfu"), (3, "volatile-lru")] {
        for end in [World::stop, World::crash] {
            let mut cache = Cache::new(nodes, policy);
            cache.run(40, true);
            restart_all(&mut cache, end);
            cache.run_without_reads();
            // After a crash, the summary can be two seconds old. This cache turns over in six, and replicas merge
            // their usage, so a sample may then have no colder key.
            let (lost, lost_max) = (SESSIONS - cache.sessions(), if nodes > 1 { 3 } else { 0 });
            assert!(lost <= lost_max, "{nodes} nodes, {policy}: {lost} are lost");
        }
    }
}

#[test]
fn hot_keys_stay_after_a_crash_that_follows_a_snapshot() {
    for policy in ["allkeys-lru", "allkeys-lrm"] {
        let mut cache = Cache::new(1, policy);
        cache.run(40, true);
        assert_eq!(cache.world.request(1, "SAVE"), "OK");
        restart_all(&mut cache, World::crash);
        cache.run_without_reads();
        assert_eq!(cache.sessions(), SESSIONS, "{policy}");
    }
}

#[test]
fn hot_keys_stay_while_a_full_cache_is_resharded() {
    let mut cache = Cache::new(3, "allkeys-lru");
    assert_eq!(cache.world.request(1, "CLUSTER RESHARD 3"), "OK");
    cache.run(30, true);
    moves::finish(&mut cache.world);
    cache.run(5, true);
    cache.check();
}

#[test]
fn moved_and_lent_keys_keep_their_idle_time_and_their_frequency() {
    for (policy, field) in [("allkeys-lru", "IDLETIME"), ("allkeys-lfu", "FREQ")] {
        let mut world = cluster(4, 1, policy);
        let ask = |world: &mut World| -> Vec<u64> {
            let commands = (0..30).map(|it| format!("OBJECT {field} c:{it}"));
            let replies = pipeline(world, &commands.collect::<Vec<_>>());
            replies.iter().map(|it| it.parse().unwrap()).collect()
        };
        assert_eq!(world.request(1, "CONFIG SET lfu-log-factor 0"), "OK");
        assert_eq!(world.request(1, "CONFIG SET lfu-decay-time 0"), "OK");
        run_move(&mut world, "RESHARD 4");
        fill(&mut world, "c:", 30, "");
        let reads = (0..300).map(|it| format!("STRLEN c:{}", it % 30));
        pipeline(&mut world, &reads.collect::<Vec<_>>());
        world.run_for(15 * SECOND);
        for words in [
            "SPREAD c: FORCE",
            "RESHARD 3",
            "GATHER c:",
            "SPREAD c: FORCE",
        ] {
            run_move(&mut world, words);
            let usages = ask(&mut world);
            assert!(usages.iter().all(|&it| it >= 14), "{words}: {usages:?}");
        }
        world.crash(world.leader(world.shard_of("c:0")).unwrap());
        world.run_until("leaders", |it| it.has_leaders());
        let usages = ask(&mut world);
        assert!(usages.iter().all(|&it| it >= 14), "election: {usages:?}");
        let script = "EVAL \"for _, it in ipairs(KEYS) do redis.call('APPEND', it, 'x') end\" 30";
        let keys: String = (0..30).map(|it| format!(" c:{it}")).collect();
        pipeline(&mut world, &[format!("{script}{keys}")]);
        let is_used = |it: &u64| if field == "FREQ" { *it > 15 } else { *it <= 1 };
        let usages = ask(&mut world);
        assert!(usages.iter().all(is_used), "loan: {usages:?}");
    }
}

#[test]
fn the_keys_of_a_tag_that_is_copied_keep_their_idle_time() {
    buggify::set(Size::StepKeys, Some(10));
    let mut world = cluster(4, 1, "allkeys-lru");
    run_move(&mut world, "RESHARD 3");
    fill(&mut world, "{c:q}", 60, "");
    world.run_for(15 * SECOND);
    for words in ["SPREAD c: FORCE", "GATHER c:"] {
        run_move(&mut world, words);
        let commands = (0..60).map(|it| format!("OBJECT IDLETIME {{c:q}}{it}"));
        let times = pipeline(&mut world, &commands.collect::<Vec<_>>());
        let is_old = |it: &String| it.parse::<u64>().unwrap() >= 14;
        assert!(times.iter().all(is_old), "{words}: {times:?}");
    }
}

#[test]
fn three_full_replicas_evict_one_excess_once() {
    for shards in [1, 6] {
        let mut world = cluster(3, shards, "allkeys-lru");
        fill(&mut world, "k", 1_000, "");
        world.run_for(3 * SECOND);
        let limit = bytes(&world, 1);
        (1..=3).for_each(|node| world.set_maxmemory(node, limit));
        let long = format!("SET long {}", "x".repeat(limit / 10));
        assert_eq!(pipeline(&mut world, &[long]), ["OK"]);
        world.run_for(2 * SECOND);
        assert!(exists(&world, "long"));
        let used = bytes(&world, 1);
        assert!(
            (limit * 97 / 100..=limit).contains(&used),
            "{used} of {limit}"
        );
        (1..=3).for_each(|node| world.set_maxmemory(node, limit / 2));
        world.run_for(2 * SECOND);
        let used = bytes(&world, 1);
        assert!(
            (limit * 46 / 100..=limit / 2).contains(&used),
            "{used} of half of {limit}"
        );
    }
}

#[test]
fn a_node_that_leads_no_shard_keeps_its_lower_limit() {
    let mut world = cluster(3, 1, "allkeys-random");
    fill(&mut world, "k", 400, "");
    let (small, limit) = (follower_of(&world, 0), bytes(&world, 1) * 3 / 4);
    world.set_maxmemory(small, limit);
    fill(&mut world, "more", 400, "");
    world.run_for(SECOND);
    let used = bytes(&world, small);
    assert!(
        (limit * 97 / 100..=limit).contains(&used),
        "{used} of {limit}"
    );
    assert_ne!(world.leader(0), Some(small));
}

#[test]
fn a_full_follower_that_lags_does_not_empty_the_cache() {
    let mut world = cluster(3, 1, "allkeys-lru");
    fill(&mut world, "k", 400, "");
    world.run_for(SECOND);
    let (small, limit) = (follower_of(&world, 0), bytes(&world, 1) * 9 / 10);
    world.cut(world.leader(0).unwrap(), small);
    world.set_maxmemory(small, limit);
    world.run_for(10 * SECOND);
    world.heal();
    world.run_for(10 * SECOND);
    let used = bytes(&world, small);
    assert!(
        (limit * 97 / 100..=limit).contains(&used),
        "{used} of {limit}"
    );
}

/// Two shards with different leaders: that of `{b}` has the colder keys. Returns the leader of `{a}`.
fn cold_keys_elsewhere(world: &mut World, options: &str) -> usize {
    world.wait_until_balanced(60 * SECOND);
    fill(world, "{b}", 200, "EX 9000");
    world.run_for(5 * SECOND);
    fill(world, "{a}", 200, options);
    world.run_for(SECOND);
    let leaders = ["{a}", "{b}"].map(|it| world.leader(world.shard_of(it)).unwrap());
    assert_ne!(leaders[0], leaders[1]);
    leaders[0]
}

#[test]
fn a_leader_without_expiring_keys_accepts_writes_while_its_other_replicas_have_some() {
    let mut world = cluster(3, 2, "volatile-lru");
    let node = cold_keys_elsewhere(&mut world, "");
    let limit = bytes(&world, node);
    world.set_maxmemory(node, limit);
    fill(&mut world, "{a}more", 100, "");
    world.run_for(SECOND);
    assert!((90..=105).contains(&count(&world, "{b}", 200)));
    let commands: Vec<String> = (0..120)
        .map(|it| set(&format!("{{a}}last{it}"), ""))
        .collect();
    pipeline(&mut world, &commands);
    world.run_for(SECOND);
    assert!(world.request(node, "SET {a} 1").starts_with("-OOM"));
    assert_eq!(
        [count(&world, "{a}", 200), count(&world, "{b}", 200)],
        [200, 0]
    );
}

#[test]
fn a_node_evicts_its_own_keys_if_the_leader_of_colder_ones_does_not_answer() {
    let mut world = World::bootstrapped(Plan {
        eviction: "allkeys-lru",
        ..Plan::new(seed())
    });
    let node = cold_keys_elsewhere(&mut world, "");
    let other = world.leader(world.shard_of("{b}")).unwrap();
    let options = &mut world.node_mut(other).unwrap().config.options;
    options.memory.eviction = None;
    let limit = bytes(&world, node) - 50 * VALUE_BYTES;
    world.set_maxmemory(node, limit);
    world.run_for(5 * SECOND);
    assert!(bytes(&world, node) <= limit);
    assert!((145..=160).contains(&count(&world, "{a}", 200)));
    assert_eq!(count(&world, "{b}", 200), 200);
}

/// A node that leads no shard, is just above its limit, and applies nothing for so long. Returns it with its limit.
fn lagging_node(stall: Duration) -> (World, usize, usize) {
    let mut world = cluster(3, 2, "allkeys-lru");
    let leader = cold_keys_elsewhere(&mut world, "");
    let leaders = [Some(leader), world.leader(world.shard_of("{b}"))];
    let node = world.nodes().find(|&it| !leaders.contains(&Some(it)));
    let node = node.unwrap();
    let limit = bytes(&world, node) - 20 * VALUE_BYTES;
    world.stall_disk(node, stall);
    world.set_maxmemory(node, limit);
    (world, node, limit)
}

#[test]
fn a_node_that_lags_in_the_shard_of_the_cold_keys_evicts_no_hot_ones() {
    let (mut world, node, limit) = lagging_node(8 * SECOND);
    world.run_for(12 * SECOND);
    assert_eq!(count(&world, "{a}", 200), 200);
    assert!((limit * 97 / 100..=limit).contains(&bytes(&world, node)));
}

#[test]
fn a_node_that_lags_for_long_chooses_among_its_other_shards() {
    let (mut world, _, _) = lagging_node(60 * SECOND);
    world.run_for(25 * SECOND);
    assert_eq!(count(&world, "{a}", 200), 200);
    world.run_for(10 * SECOND);
    assert!(count(&world, "{a}", 200) < 200);
}

#[test]
fn a_node_that_lags_makes_room_for_a_long_write() {
    let (mut world, node, _) = lagging_node(60 * SECOND);
    world.run_for(5 * SECOND);
    assert_eq!(count(&world, "{a}", 200), 200);
    let memory = &mut world.node_mut(node).unwrap().memory;
    memory.hard_limit.demand = Demand {
        key_bytes_min: 0,
        bytes: memory.account.room().unsigned_abs() + 20 * VALUE_BYTES,
        until: u64::MAX,
    };
    world.run_for(2 * SECOND);
    assert!(count(&world, "{a}", 200) < 200);
}

/// The keys of a snapshot have its time, which may be in the same second as its installation.
#[test]
fn a_node_that_gets_a_fresh_snapshot_learns_which_keys_are_cold() {
    for phase in 0..5 {
        let mut world = cluster(3, 2, "allkeys-lru");
        let leader = cold_keys_elsewhere(&mut world, "");
        let leaders = [Some(leader), world.leader(world.shard_of("{b}"))];
        let node = world.nodes().find(|&it| !leaders.contains(&Some(it)));
        let node = node.unwrap();
        world.kill(node);
        world.run_for(35 * SECOND);
        let long = format!("SET {{b}}long {}", "x".repeat(60_000));
        (0..350).for_each(|_| assert_eq!(world.request(leader, &long), "OK"));
        fill(&mut world, "{a}", 200, "");
        world.run_for(2 * SECOND + phase * SECOND / 5);
        assert_eq!(world.request(leader, "DEL {b}long"), "1");
        world.start(node);
        world.run_for(3 * SECOND);
        let peers = world.node(node).unwrap().cluster.peers();
        assert_eq!(peers.unwrap().snapshots.received, 1);
        world.set_maxmemory(node, bytes(&world, node) - 20 * VALUE_BYTES);
        world.run_for(SECOND);
        assert_eq!(count(&world, "{a}", 200), 200, "phase {phase}");
        assert!(count(&world, "{b}", 200) < 200);
    }
}

#[test]
fn a_candidate_that_has_lost_its_expiry_is_not_evicted() {
    let mut world = cluster(3, 1, "volatile-random");
    fill(&mut world, "k", 100, "EX 9000");
    let leader = world.leader(0).unwrap();
    world.set_maxmemory(leader, bytes(&world, leader) - 1);
    world.run_for(SECOND);
    let commands: Vec<String> = (0..100).map(|it| format!("PERSIST k{it}")).collect();
    world.set_maxmemory(leader, 0);
    pipeline(&mut world, &commands);
    fill(&mut world, "expiring", 3, "EX 9000");
    let kept = count(&world, "k", 100);
    world.set_maxmemory(leader, 1);
    world.run_for(SECOND);
    assert_eq!(
        [count(&world, "k", 100), count(&world, "expiring", 3)],
        [kept, 0]
    );
}

#[test]
fn writes_are_rejected_while_a_follower_is_full_and_has_nothing_to_evict() {
    for policy in ["noeviction", "volatile-lru"] {
        let mut world = cluster(3, 1, policy);
        fill(&mut world, "k", 100, "");
        let (leader, small) = (world.leader(0).unwrap(), follower_of(&world, 0));
        let overfill = |world: &mut World| {
            world.set_maxmemory(small, bytes(world, leader) - 5 * VALUE_BYTES);
            world.run_for(SECOND);
            assert!(world.request(leader, "SET new 1").starts_with("-OOM"));
        };
        overfill(&mut world);
        let script = "EVAL \"return redis.call('SET', 'new', 1)\" 0";
        assert!(world.request(small, script).starts_with("-OOM"));
        let keys: String = (0..10).map(|it| format!(" k{it}")).collect();
        let commands = [format!("DEL{keys}"), "SET new 1".to_owned()];
        assert_eq!(pipeline(&mut world, &commands), ["10", "OK"]);
        overfill(&mut world);
        world.set_maxmemory(small, 0);
        world.run_for(SECOND / 5);
        assert_eq!(world.request(leader, "SET new 2"), "OK");
        overfill(&mut world);
        world.crash(small);
        world.run_for(2 * SECOND);
        assert_eq!(world.request(leader, "SET new 3"), "OK");
    }
}

#[test]
fn the_report_of_a_full_follower_ends_with_its_link() {
    let mut world = cluster(3, 1, "noeviction");
    fill(&mut world, "k", 100, "");
    let (leader, small) = (world.leader(0).unwrap(), follower_of(&world, 0));
    world.set_maxmemory(small, 1);
    world.run_for(SECOND);
    assert!(world.request(leader, "SET new 1").starts_with("-OOM"));
    world.kill(small);
    world.run_for(SECOND / 10);
    assert_eq!(world.request(leader, "SET new 1"), "OK");
}

#[test]
fn writes_do_not_each_search_for_a_key_while_a_cut_locks_all_that_may_be_evicted() {
    const WRITES: usize = 500;
    let mut world = cluster(3, 1, "volatile-lru");
    run_move(&mut world, "RESHARD 4");
    run_move(&mut world, "SPREAD c: FORCE");
    fill(&mut world, "c:", CACHED, "EX 900000");
    let main = world.leader(0).unwrap();
    let limit = bytes(&world, main);
    world.set_maxmemory(main, limit);
    let token = world.request(main, "BACKUP CUT BEGIN");
    let writes = Vec::from_iter((0..WRITES).map(|it| format!("SET s:{it} 1")));
    assert_eq!(pipeline(&mut world, &writes), vec!["OK"; WRITES]);
    let searches = world.node(main).unwrap().evictions.vain_searches();
    assert!((1..WRITES as u64 / 2).contains(&searches), "{searches}");
    assert_eq!(
        world.request(main, &format!("BACKUP CUT END {token}")),
        "OK"
    );
    world.run_for(2 * SECOND);
    assert!(bytes(&world, main) <= limit);
}
