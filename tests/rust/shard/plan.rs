//! The cluster map: its encoding, and the changes that the planner makes. Scenarios in text files, and random ones.
//!
//! A scenario is a file in `tests/golden/cluster/`. Lines that begin with `> ` are commands; each is followed by the
//! lines of the map that it changed, or by the error:
//!
//! ```text
//!   > bootstrap 4 shards, 3 replicas: a b c       node `a` has the name aaaa… and the address 127.0.0.1:8001
//!   > join d 8004                                 a node joins on that port, at which no member answers
//!   > move d 8005                                 a member has moved to that port
//!   > leave 2      > forget 2      > cancel 3
//!   > next         > complete 3    > complete meta
//!   > finish                                      next and complete, until the target placement is reached
//!   > map                                         prints the whole map
//! ```

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use marline::config::address::Address;
use marline::script::library::LIBRARIES_BYTES_MAX;
use marline::topology::map::{EPOCH_MAX, META, Map, Member, NodeId, Placement, ReplicaId};
use marline::topology::plan::{self, MembershipError};
use marline::topology::target::{Absences, Moves};

const SCENARIOS: [&str; 5] = ["bootstrap", "join", "leave", "wiped", "rejected"];

fn name(letter: &str) -> String {
    letter.repeat(40)
}

fn address(port: u16) -> Address {
    Address::new("127.0.0.1", port).unwrap()
}

/// A node joins while no member can be reached at its address.
fn join(map: &Map, name: &str, address: &Address) -> Result<Map, MembershipError> {
    plan::join(map, name, address, |_| false)
}

fn path(scenario: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden/cluster")
        .join(scenario)
        .with_extension("txt")
}

/// The lines that were removed and added.
fn difference(old: &Map, new: &Map) -> String {
    let (old, new) = (old.encode(), new.encode());
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let mut lines = Vec::new();
    lines.extend(
        old.iter()
            .filter(|line| !new.contains(line))
            .map(|line| format!("- {line}")),
    );
    lines.extend(
        new.iter()
            .filter(|line| !old.contains(line))
            .map(|line| format!("+ {line}")),
    );
    match lines.is_empty() {
        true => "(no change)\n".to_owned(),
        false => lines.join("\n") + "\n",
    }
}

/// Parses `4 shards, 3 replicas: a b c`.
fn bootstrap(text: &str) -> Map {
    let (numbers, letters) = text.split_once(": ").unwrap();
    let mut numbers = numbers
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|word| word.parse::<u16>().ok());
    let (shards, replicas) = (numbers.next().unwrap(), numbers.next().unwrap() as u8);
    let members = letters.split(' ').map(name).zip((8001..).map(address));
    plan::bootstrap(0x00c0_ffee_00c0_ffee, shards, replicas, members.collect()).unwrap()
}

fn step(old: &Map, command: &str) -> Result<Map, String> {
    let words: Vec<&str> = command.split(' ').collect();
    let shard = |word: &str| {
        if word == "meta" {
            META
        } else {
            word.parse().unwrap()
        }
    };
    let text = |error: MembershipError| error.text(old);
    match words[..] {
        ["join", letter, port] => {
            join(old, &name(letter), &address(port.parse().unwrap())).map_err(text)
        }
        ["move", letter, port] => {
            let node = old.node_by_name(&name(letter)).unwrap();
            let moved = vec![(node, address(port.parse().unwrap()))];
            plan::locate(old, moved).ok_or("the epochs are used up".to_owned())
        }
        ["leave", node] => plan::leave(old, node.parse().unwrap()).map_err(text),
        ["forget", node] => plan::forget(old, node.parse().unwrap()).map_err(text),
        ["next"] => plan::next(old, &Absences::default()).ok_or("nothing to do now".to_owned()),
        ["complete", word] => {
            plan::complete(old, shard(word)).ok_or("no pending change".to_owned())
        }
        ["cancel", word] => plan::cancel(old, shard(word)).ok_or("no pending change".to_owned()),
        _ => panic!("no such command: {command}"),
    }
}

/// The shard with a pending change.
fn changing(map: &Map) -> Option<u16> {
    let mut placements = map.every_placement();
    placements
        .find(|(_, placement)| placement.next.is_some())
        .map(|(shard, _)| shard)
}

/// One step of `finish`; `None` if the target placement is reached.
fn advance(map: &Map) -> Option<Map> {
    match changing(map) {
        Some(shard) => plan::complete(map, shard),
        None => plan::next(map, &Absences::default()),
    }
}

/// Runs a scenario; returns its text with the actual results.
fn run(script: &str) -> String {
    let mut map: Option<Map> = None;
    let mut text = String::new();
    for line in script.lines() {
        let Some(command) = line.strip_prefix("> ") else {
            if line.starts_with('#') || line.is_empty() {
                text += &format!("{line}\n");
            }
            continue;
        };
        text += &format!("> {command}\n");
        if let Some(members) = command.strip_prefix("bootstrap ") {
            text += &map.insert(bootstrap(members)).encode();
            continue;
        }
        let now = map.as_mut().unwrap();
        match command {
            "map" => text += &now.encode(),
            "finish" => {
                while let Some(next) = advance(now) {
                    let lines = difference(now, &next);
                    let shown = lines
                        .lines()
                        .filter(|line| !line[2..].starts_with("epoch "));
                    let shown: Vec<&str> = shown
                        .filter(|line| line.starts_with('+') || line.contains(" node "))
                        .collect();
                    text += &format!("{}: {}\n", next.epoch, shown.join("\n    "));
                    *now = next;
                }
            }
            _ => match step(now, command) {
                Ok(next) => {
                    text += &difference(now, &next);
                    *now = next;
                }
                Err(reason) => text += &format!("error: {reason}\n"),
            },
        }
        let decoded = Map::decode(now.encode().as_bytes());
        assert_eq!(decoded.as_ref(), Ok(&*now), "after {command}");
    }
    text
}

#[test]
#[ignore = "writes the results into the scenarios in tests/golden/cluster"]
fn write_scenarios() {
    for scenario in SCENARIOS {
        let script = fs::read_to_string(path(scenario)).unwrap();
        fs::write(path(scenario), run(&script)).unwrap();
    }
}

#[test]
fn scenarios_have_the_recorded_results() {
    for scenario in SCENARIOS {
        let script = fs::read_to_string(path(scenario)).unwrap();
        assert_eq!(script, run(&script), "{scenario}");
    }
}

/// The map of a random cluster, which random events change.
struct World {
    map: Map,
    random: fastrand::Rng,
    /// Number of node names used so far.
    names: u32,
    seed: u64,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = fastrand::Rng::with_seed(seed);
        let members = random.u32(1..6);
        let names =
            (0..members).map(|number| (format!("{number:040x}"), address(8001 + number as u16)));
        let (shards, replicas) = (random.u16(1..40), random.u8(1..6));
        let map = plan::bootstrap(seed, shards, replicas, names.collect()).unwrap();
        World {
            map,
            random,
            names: members,
            seed,
        }
    }

    fn each(&self) -> usize {
        usize::from(self.map.replicas).min(self.map.active_nodes().len())
    }

    /// Number of replicas of every shard on active nodes.
    fn safe(&self, map: &Map) -> Vec<usize> {
        let active = self.map.active_nodes();
        let stays = |replica: &&ReplicaId| active.contains(&replica.node());
        map.every_placement()
            .map(|(_, placement)| placement.replicas.iter().filter(stays).count())
            .collect()
    }

    fn a_node(&mut self) -> NodeId {
        let nodes: Vec<NodeId> = self.map.nodes.keys().copied().collect();
        nodes[self.random.usize(..nodes.len())]
    }

    /// A random event: a node joins, joins again, moves, loses its data or leaves, or a change is cancelled.
    fn random_event(&mut self) {
        let node = self.a_node();
        let member = self.map.nodes[&node].clone();
        let port = address(8001 + self.random.u16(..12));
        let new = format!("{:040x}", self.names);
        let changed = match self.random.u8(..6) {
            0 | 1 => join(&self.map, &new, &port),
            2 => join(&self.map, &new, &member.address),
            3 => Ok(plan::locate(&self.map, vec![(node, port)]).unwrap()),
            4 => plan::leave(&self.map, node),
            _ => Ok(changing(&self.map)
                .and_then(|shard| plan::cancel(&self.map, shard))
                .unwrap_or(self.map.clone())),
        };
        self.names += 1;
        match changed {
            Ok(map) => self.follow(map),
            Err(error) => assert_eq!(error, MembershipError::Last(node), "seed {}", self.seed),
        }
    }

    fn follow(&mut self, next: Map) {
        let seed = self.seed;
        let is_same = next == self.map;
        assert!(is_same || next.epoch == self.map.epoch + 1, "seed {seed}");
        assert_eq!(
            Map::decode(next.encode().as_bytes()).as_ref(),
            Ok(&next),
            "seed {seed}"
        );
        self.map = next;
    }

    /// Takes one step and checks that it is small and safe; returns whether there was one.
    fn step(&mut self) -> bool {
        let Some(next) = advance(&self.map) else {
            return false;
        };
        let seed = self.seed;
        let lists = |map: &Map| -> Vec<BTreeSet<ReplicaId>> {
            map.every_placement()
                .map(|(_, placement)| placement.replicas.iter().copied().collect())
                .collect()
        };
        let (old, new) = (lists(&self.map), lists(&next));
        let changed: Vec<usize> = (0..old.len()).filter(|&at| old[at] != new[at]).collect();
        assert!(changed.len() <= 1, "seed {seed}: one shard at a time");
        for &at in &changed {
            assert!(
                new[at].difference(&old[at]).count() <= 1,
                "seed {seed}: one replica at a time"
            );
            assert!(
                old[at].difference(&new[at]).count() <= 1,
                "seed {seed}: one replica at a time"
            );
        }
        // A node that holds the new replica may have begun to leave since the change was planned.
        if let Some(after) = changing(&next).and_then(|shard| plan::complete(&next, shard)) {
            for (was, is) in self.safe(&self.map).into_iter().zip(self.safe(&after)) {
                let least = was.min(self.each());
                assert!(is >= least, "seed {seed}: {was} -> {is} replicas are safe");
            }
        }
        self.follow(next);
        true
    }

    /// Takes steps until there are none, and checks that they are not too many.
    fn settle(&mut self) -> usize {
        let lists = self.map.placements.len() + 1;
        let most = lists * 2 * (2 * 7) + 1 + self.map.nodes.len();
        let steps = (0..=most).take_while(|_| self.step()).count();
        assert!(steps < most, "seed {}: the plan terminates", self.seed);
        steps
    }

    fn assert_balanced(&self) {
        let (seed, each) = (self.seed, self.each());
        let active = self.map.active_nodes();
        assert_eq!(
            Vec::from_iter(self.map.nodes.keys().copied()),
            active,
            "seed {seed}: draining nodes are forgotten"
        );
        let (mut loads, mut leads) = (BTreeMap::new(), BTreeMap::new());
        for (shard, placement) in self.map.every_placement() {
            assert_eq!(placement.replicas.len(), each, "seed {seed}: shard {shard}");
            if shard != META {
                *leads.entry(placement.replicas[0].node()).or_insert(0) += 1;
                for replica in &placement.replicas {
                    *loads.entry(replica.node()).or_insert(0) += 1;
                }
            }
        }
        assert_eq!(plan::moves(&self.map), Moves::default(), "seed {seed}");
        for had in [loads, leads] {
            let of = |node| had.get(node).copied().unwrap_or(0);
            let (least, most) = (active.iter().map(of).min(), active.iter().map(of).max());
            assert!(most.unwrap() - least.unwrap() <= 1, "seed {seed}: {had:?}");
        }
    }
}

#[test]
fn number_of_moves_is_known_in_advance() {
    for seed in 0..60 {
        let mut world = World::new(seed);
        for round in 0..4 {
            let port = address(9000 + round);
            let changed = match world.random.bool() {
                true => join(&world.map, &format!("{round:a>40}"), &port),
                false => {
                    let node = world.a_node();
                    plan::leave(&world.map, node)
                }
            };
            let Ok(map) = changed else { continue };
            world.follow(map);
            let mut left = plan::moves(&world.map);
            while world.step() {
                let now = plan::moves(&world.map);
                let is_made = changing(&world.map).is_none() && now != left;
                let changes = left.changes - usize::from(is_made);
                assert_eq!(now.changes, changes, "seed {seed}, round {round}");
                left = now;
            }
        }
    }
}

#[test]
fn plan_reaches_a_balanced_placement_after_any_events() {
    for seed in 0..150 {
        let mut world = World::new(seed);
        world.assert_balanced();
        assert!(!world.step(), "seed {seed}: a new cluster is balanced");
        for _ in 0..6 {
            for _ in 0..world.random.usize(1..4) {
                world.random_event();
                for _ in 0..world.random.usize(..9) {
                    world.step();
                }
            }
            world.settle();
            world.assert_balanced();
        }
    }
}

#[test]
fn replicas_of_lost_nodes_are_replaced_before_those_of_draining_nodes() {
    let node = |id: u32, port: u16, state: &str| {
        format!(
            "node {id} {} 127.0.0.1:{port}{state}\n",
            name(&id.to_string())
        )
    };
    let nodes = [
        node(1, 8001, ""),
        node(2, 8002, " leaving"),
        node(3, 8004, " lost"),
        node(4, 8004, ""),
        node(5, 8005, ""),
    ];
    let nodes = nodes.concat();
    let text = format!(
        "cluster 00c0ffee00c0ffee\nepoch 12\nshards 1\nreplicas 3\nnext-node 6\n{nodes}\
         meta 1.1 4.1 5.1\nshard 0 2.1 3.1 1.1\n"
    );
    let next = plan::next(&Map::decode(text.as_bytes()).unwrap(), &Absences::default()).unwrap();
    let changed = next.placement(0).unwrap().next.clone().unwrap();
    let mut nodes: Vec<NodeId> = changed.iter().map(|id| id.node()).collect();
    nodes.retain(|node| [2, 3].contains(node));
    assert_eq!(nodes, [2], "the replica of node 3 is lost");
}

#[test]
fn replica_ids_are_never_reused() {
    for seed in 1000..1060 {
        let mut world = World::new(seed);
        let mut named: BTreeMap<u16, BTreeSet<ReplicaId>> = BTreeMap::new();
        let mut before: BTreeMap<u16, BTreeSet<ReplicaId>> = BTreeMap::new();
        for step in 0..400 {
            for (shard, placement) in world.map.every_placement() {
                let now: BTreeSet<ReplicaId> = placement.all().collect();
                let was = before.insert(shard, now.clone()).unwrap_or_default();
                for replica in now.difference(&was) {
                    let is_new = named.entry(shard).or_default().insert(*replica);
                    assert!(
                        is_new,
                        "seed {seed}: shard {shard} had a replica {replica} before"
                    );
                }
            }
            match step % 10 {
                0 => world.random_event(),
                _ => _ = world.step(),
            }
        }
    }
}

#[test]
fn joining_a_balanced_cluster_moves_only_the_new_nodes_share() {
    let map = bootstrap("16 shards, 3 replicas: a b c");
    let mut map = join(&map, &name("d"), &address(8004)).unwrap();
    let mut changes = 0;
    while let Some(next) = advance(&map) {
        changes += usize::from(changing(&next).is_some());
        map = next;
    }
    assert_eq!(changes, 12, "of 48 replicas, and none of the meta shard");
    assert_eq!(map.replicas_on(4).len(), 12);
}

/// A map with every element of the format.
const EXAMPLE: &str = "cluster 00c0ffee00c0ffee\nepoch 12\nshards 2\nreplicas 3\nnext-node 5\n\
    node 1 aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 127.0.0.1:8001\n\
    node 2 bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb [::1]:8002 leaving\n\
    node 3 cccccccccccccccccccccccccccccccccccccccc 127.0.0.1:8004 lost\n\
    node 4 dddddddddddddddddddddddddddddddddddddddd 127.0.0.1:8004\n\
    meta 1.1 2.1 3.1\nshard 0 1.1 2.1 3.1\nshard 1 2.1 3.1 1.1 > 2.1 4.12 1.1\n";

#[test]
fn map_answers_queries_about_nodes_and_placements() {
    let map = Map::decode(EXAMPLE.as_bytes()).unwrap();
    assert_eq!(map.encode(), EXAMPLE);
    assert_eq!(map.node_by_name(&name("c")), Some(3));
    assert_eq!(map.node_by_name(&name("e")), None);
    assert_eq!(map.active_nodes(), [1, 4]);
    assert_eq!(map.voters(META), map.meta.replicas);
    assert_eq!(map.voters(0), [1, 2, 3].map(|node| ReplicaId::new(node, 1)));
    assert_eq!((map.voters(2), map.placement(2)), (&[][..], None));
    assert_eq!(map.replicas_on(4), [(1, ReplicaId::new(4, 12))]);
    let first = ReplicaId::new(1, 1);
    assert_eq!(map.replicas_on(1), [(0, first), (1, first), (META, first)]);
    assert_eq!("4.17".parse(), Ok(ReplicaId(4 << 32 | 17)));
    for wrong in [
        "",
        "4",
        "4.",
        "0.1",
        "1.0",
        "+1.1",
        "01.1",
        "1.1.1",
        "4294967296.1",
    ] {
        assert!(wrong.parse::<ReplicaId>().is_err(), "{wrong}");
    }
}

#[test]
#[rustfmt::skip]
fn invalid_maps_are_rejected_with_line_and_reason() {
    for (was, is, reason) in [
        ("cluster 00c0ffee00c0ffee", "cluster c0ffee00c0ffee", "line 1: not in canonical form"),
        ("cluster 00c0ffee00c0ffee", "cluster 00C0FFEE00C0FFEE", "line 1: not in canonical form"),
        ("cluster 00c0ffee00c0ffee", "cluster coffee", "line 1: the cluster id must be 16 hex digits"),
        ("epoch 12\n", "epoch 12\r\n", "line 2: not in canonical form"),
        ("epoch 12\n", "epoch  12\n", "line 2: ' 12' is not a valid number"),
        ("epoch 12\n", "epoch 012\n", "line 2: not in canonical form"),
        ("epoch 12\n", "epoch 11\n", "shard 1: replica 4.12 is from a later epoch than the map"),
        ("epoch 12\n", "epoch 0\n", "epoch must be between 1 and 4294967294"),
        ("epoch 12\n", "epoch 4294967295\n", "epoch must be between 1 and 4294967294"),
        ("epoch 12\n", "", "line 2: expected 'epoch …'"),
        ("shards 2", "shards 3", "line 13: expected 'shard 2 …'"),
        ("shards 2", "shards 1", "line 12: expected 'user …', 'library …', 'table …' or 'setting …'"),
        ("shards 2", "shards 16385", "line 13: expected 'shard 2 …'"),
        ("replicas 3", "replicas 8", "replicas must be between 1 and 7"),
        ("next-node 5", "next-node 4", "node 4: its number was never assigned"),
        ("node 4", "node 3", "line 9: nodes must be ordered by number"),
        ("node 1 aaaa", "node 1 Aaaa", "node 1: its name must be 40 lower-case hex digits"),
        ("node 1 aaaa", "node 1 aaa", "node 1: its name must be 40 lower-case hex digits"),
        ("node 4 dddddddddddddddddddddddddddddddddddddddd", "node 4 cccccccccccccccccccccccccccccccccccccccc",
            "node 4: another node has its name"),
        ("127.0.0.1:8001", "127.0.0.1:0", "node 1: its address cannot be connected to"),
        ("127.0.0.1:8001", "0.0.0.0:8001", "node 1: its address cannot be connected to"),
        ("127.0.0.1:8001", "Node-1:8001", "line 6: not in canonical form"),
        ("127.0.0.1:8001", "8001", "line 6: '8001' is not an address; write it as node-1:8001, 10.0.0.1:8001 or [fd00::1]:8001"),
        ("[::1]:8002", "[0::1]:8002", "line 7: not in canonical form"),
        (" lost", " lost leaving", "line 8: not in canonical form"),
        (" lost", " dead", "line 8: a node is 'leaving' or 'lost', not 'dead'"),
        ("meta 1.1 2.1 3.1", "meta 1.1 2.1 5.1", "meta: the node of replica 5.1 is not in the map"),
        ("meta 1.1 2.1 3.1", "meta 1.1 2.1 1.2", "meta: node 1 has two replicas"),
        ("meta 1.1 2.1 3.1", "meta", "line 10: expected 'node …' or 'meta …'"),
        ("meta 1.1 2.1 3.1", "meta ", "line 10: '' is not a replica id: expected node.generation"),
        ("shard 0 1.1 2.1 3.1", "shard 0 1.1 2.1  3.1", "line 11: '' is not a replica id: expected node.generation"),
        ("> 2.1 4.12 1.1", "> 2.1 3.1 1.1", "shard 1: a change replaces, adds or removes one replica"),
        ("> 2.1 4.12 1.1", "> 1.1 3.1 2.1", "shard 1: a change replaces, adds or removes one replica"),
        ("> 2.1 4.12 1.1", "> 1.1", "shard 1: a change replaces, adds or removes one replica"),
        ("> 2.1 4.12 1.1", "> 2.1 3.12 1.1", "shard 1: a change adds a replica to a node that has one"),
        ("> 2.1 4.12 1.1", ">", "line 12: '>' is not a replica id: expected node.generation"),
        ("4.12 1.1\n", "4.12 1.1", "the last line is not terminated"),
        ("4.12 1.1\n", "4.12 1.1\n\n", "line 13: expected 'user …', 'library …', 'table …' or 'setting …'"),
    ] {
        assert!(EXAMPLE.contains(was), "{was}");
        let text = EXAMPLE.replace(was, is);
        assert_eq!(Map::decode(text.as_bytes()).unwrap_err(), reason, "{was} -> {is}");
    }
    assert!(Map::decode(b"").is_err() && Map::decode(b"\xff").is_err());
    let all_leave = EXAMPLE.replace("8001\n", "8001 leaving\n").replace("8004\n", "8004 leaving\n");
    assert_eq!(Map::decode(all_leave.as_bytes()).unwrap_err(), "every node is leaving");
}

#[test]
fn a_map_with_users_and_libraries_is_read_back() {
    let lines = "user app on ~a* +@all\nlibrary l \"#!lua name=l\\nreturn \\\"\\xff ü\\\"\"\n";
    let text = format!("{EXAMPLE}{lines}").replace("node 1 ", "version 10\nnode 1 ");
    let map = Map::decode(text.as_bytes()).unwrap();
    assert_eq!(map.encode(), text);
    assert_eq!(
        *map.catalog.libraries["l"],
        *b"#!lua name=l\nreturn \"\xff \xc3\xbc\""
    );
    let mut catalog = map.catalog.clone();
    let code = vec![0; LIBRARIES_BYTES_MAX];
    catalog.libraries.insert("m".to_owned(), code.into());
    assert!(plan::with_catalog(&map, catalog).is_err());
    let later = format!("{text}table t \"'t.csv'\"\nsetting timeout \"1\"\n");
    // A member that has never returned keeps the version of a map low.
    assert_eq!(Map::decode(later.as_bytes()).unwrap().encode(), later);
}

#[test]
fn decoded_maps_are_encoded_to_the_same_text() {
    let seed = 7;
    let mut random = fastrand::Rng::with_seed(seed);
    let mut read = 0;
    for round in 0..20_000 {
        let mut text = EXAMPLE.as_bytes().to_vec();
        for _ in 0..random.usize(1..4) {
            let at = random.usize(..text.len());
            match random.u8(..3) {
                0 => text[at] = *random.choice(b"0123456789af .>:\n\xff").unwrap(),
                1 => _ = text.remove(at),
                _ => text.insert(at, text[random.usize(..text.len())]),
            }
        }
        if let Ok(map) = Map::decode(&text) {
            assert_eq!(map.encode().as_bytes(), text, "seed {seed}, round {round}");
            assert_can_plan(map);
            read += 1;
        }
    }
    assert!(read > 100, "seed {seed}: only {read} texts were valid");
}

/// Any valid map can be planned with.
fn assert_can_plan(mut map: Map) {
    for _ in 0..60 {
        match advance(&map) {
            Some(next) => map = next,
            None => return map.check().unwrap(),
        }
    }
}

#[test]
fn limits_of_nodes_shards_and_replicas_are_enforced() {
    let members = |count: u32| {
        let member = |number: u32| (format!("{number:040x}"), address(8001 + number as u16));
        (0..count).map(member).collect()
    };
    let largest = plan::bootstrap(1, 16_384, 7, members(1000)).unwrap();
    let text = largest.encode();
    assert!(text.len() < 4 << 20, "{}", text.len());
    assert_eq!(Map::decode(text.as_bytes()), Ok(largest.clone()));
    assert_eq!(
        join(&largest, &name("a"), &address(1)),
        Err(MembershipError::Full)
    );
    for (shards, replicas, count) in [
        (0, 3, 3),
        (16_385, 3, 3),
        (1, 0, 3),
        (1, 8, 3),
        (1, 3, 0),
        (1, 3, 1001),
    ] {
        let result = plan::bootstrap(1, shards, replicas, members(count));
        assert!(result.is_err(), "{shards} {replicas} {count}");
    }
    let twice = vec![(name("a"), address(1)), (name("a"), address(2))];
    assert_eq!(
        plan::bootstrap(1, 1, 1, twice).unwrap_err(),
        "node 2: another node has its name"
    );
}

#[test]
fn changes_fail_when_epochs_or_node_numbers_are_used_up() {
    let mut map = bootstrap("4 shards, 3 replicas: a b c");
    map.epoch = EPOCH_MAX;
    assert_eq!(plan::leave(&map, 1), Err(MembershipError::Exhausted));
    assert_eq!(
        join(&map, &name("d"), &address(8004)),
        Err(MembershipError::Exhausted)
    );
    let member = Member {
        name: name("d"),
        address: address(8004),
        is_draining: false,
        is_lost: false,
    };
    map.nodes.insert(4, member);
    map.next_node = 5;
    assert_eq!(plan::next(&map, &Absences::default()), None);
    map.epoch = 7;
    assert!(plan::next(&map, &Absences::default()).is_some());
    map.next_node = NodeId::MAX;
    assert_eq!(
        join(&map, &name("e"), &address(8005)),
        Err(MembershipError::Exhausted)
    );
    let alone = vec![ReplicaId::new(1, 1)];
    assert_eq!(Placement::new(alone).to_string(), "1.1");
}

#[test]
fn member_that_an_earlier_process_has_requested_is_lost_when_the_running_one_answers() {
    let members =
        [("a", 8001), ("b", 8002), ("c", 8003)].map(|(it, port)| (name(it), address(port)));
    let mut map = plan::bootstrap(1, 1, 3, members.into()).unwrap();
    for letter in ["d", "e"] {
        map = plan::replace(&map, 3, &name(letter), &address(8003), |_| false).unwrap();
    }
    let map = plan::locate(&map, vec![(4, address(8003))]).unwrap();
    assert_eq!(
        [3, 4, 5].map(|node| map.nodes[&node].is_lost),
        [true, false, true]
    );
}

#[test]
fn member_is_lost_when_a_new_one_is_found_at_its_address() {
    let members =
        [("a", 8001), ("b", 8002), ("c", 8003)].map(|(it, port)| (name(it), address(port)));
    let map = plan::bootstrap(1, 1, 3, members.into()).unwrap();
    let exchanged = plan::locate(&map, vec![(2, address(8003))]).unwrap();
    assert!(!exchanged.nodes[&3].is_lost);
    let map = plan::join(&map, &name("d"), &address(9003), |_| false).unwrap();
    let map = plan::locate(&map, vec![(4, address(8003))]).unwrap();
    assert_eq!([3, 4].map(|node| map.nodes[&node].is_lost), [true, false]);
}
