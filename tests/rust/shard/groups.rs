//! Raft groups of three replicas without nodes. Messages are sent over a simulated network; a seed decides about
//! losses, delays and failures. Times are in milliseconds.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::collections::BTreeMap;

use marline::command::op::{Action, Op, Set, SetAnswer, SetExpiry};
use marline::shard::Shard;
use marline::shard::members::Members;
use marline::shard::meta::Part;
use marline::shard::peer;
use marline::shard::recovery::{Received, Recovery};
use marline::shard::section;
use marline::shard::state::TICK_NANOS;
use marline::store::{HashSeed, Stamp};
use marline::wire::reply::Reply;
use marline_storage::store::Taker;

const SEED: HashSeed = HashSeed(1, 2);
const NODES: u64 = 3;
const TICK_MS: u64 = 100;

/// The replica id on a node.
fn replica(node: u64) -> u64 {
    node << 32 | 1
}

struct Replica {
    shard: Shard,
    /// The persisted records.
    log: Vec<Vec<u8>>,
    /// The persisted snapshot.
    snapshot: Option<Snapshot>,
    record: Vec<u8>,
    number: u64,
    /// The record that is being written: when it will be persisted, its bytes, its number.
    writing: Option<(u64, Vec<u8>, u64)>,
    tick_at: u64,
    is_up: bool,
}

/// A snapshot of a shard.
#[derive(Clone)]
struct Snapshot {
    part: Part,
    blocks: Vec<Vec<u8>>,
}

impl Snapshot {
    fn of(shard: &mut Shard, receiver: u64) -> Snapshot {
        let mut part = shard.part();
        part.replica = receiver;
        (part.state.term, part.state.vote) = (part.applied.term, 0);
        let store = shard.store_mut();
        store.begin_snapshot();
        while !store.advance_snapshot(Taker::Saver, 1_000) {}
        let mut blocks = Vec::new();
        while store.snapshot_bytes(Taker::Saver) > 0 {
            blocks.push(store.take_snapshot_block(Taker::Saver, 64 << 10));
        }
        Snapshot { part, blocks }
    }

    fn load(&self) -> Recovery {
        let mut recovery = Recovery::new(0, SEED);
        recovery.begin_load(&self.part, 0);
        for block in &self.blocks {
            recovery.load(block).unwrap();
        }
        recovery
    }
}

struct World {
    rng: fastrand::Rng,
    now: u64,
    replicas: BTreeMap<u64, Replica>,
    /// Messages by time of arrival and order of sending: from, to, bytes.
    network: BTreeMap<(u64, u64), (u64, u64, Vec<u8>)>,
    order: u64,
    /// Percentage of messages that are lost.
    lost: u32,
    cut_off: Vec<u64>,
    sync_ms: u64,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// Number of snapshots sent.
    sent: usize,
    /// Whether a snapshot waits for the test to load it.
    keeps_snapshots_in_files: bool,
}

impl World {
    fn new(seed: u64, lost: u32) -> World {
        let mut rng = fastrand::Rng::with_seed(seed);
        let members: Vec<u64> = (1..=NODES).map(replica).collect();
        let members = Members::from_voters(&members);
        let mut replicas = BTreeMap::new();
        for node in 1..=NODES {
            let base = Recovery::bootstrap(replica(node), &members, Vec::new());
            let mut recovery = Recovery::new(0, SEED);
            recovery.apply_base(&base).unwrap();
            let mut record = Vec::new();
            recovery.write_base(&base, &mut record);
            let mut shard = recovery.finish();
            shard.end_vote_delay();
            let fresh = Replica {
                shard,
                log: vec![record],
                snapshot: None,
                record: Vec::new(),
                number: 1,
                writing: None,
                tick_at: rng.u64(0..TICK_MS),
                is_up: true,
            };
            replicas.insert(node, fresh);
        }
        World {
            rng,
            now: 0,
            replicas,
            network: BTreeMap::new(),
            order: 0,
            lost,
            cut_off: Vec::new(),
            sync_ms: 4,
            leaders: BTreeMap::new(),
            sent: 0,
            keeps_snapshots_in_files: false,
        }
    }

    /// Transfers the snapshots that the leader on this node has to send. This takes no time.
    fn send_snapshots(&mut self, node: u64) {
        let Some(leader) = self.replicas.get_mut(&node) else {
            return;
        };
        let wanted = leader.shard.take_snapshot_requests();
        for to in wanted {
            let Some(leader) = self.replicas.get_mut(&node) else {
                return;
            };
            leader.shard.begin_snapshot_send(to);
            let snapshot = Snapshot::of(&mut leader.shard, to);
            let there = self.replicas.get_mut(&(to >> 32)).unwrap();
            if !there.is_up || self.cut_off.contains(&node) || self.cut_off.contains(&(to >> 32)) {
                continue;
            }
            there.shard.stage(match self.keeps_snapshots_in_files {
                true => Received::InFile(snapshot.part.applied),
                false => Received::Loaded(Box::new(snapshot.load())),
            });
            let (at, members) = (snapshot.part.applied, snapshot.part.members.clone());
            there.snapshot = Some(snapshot);
            self.sent += 1;
            let leader = self.replicas.get_mut(&node).unwrap();
            leader.shard.on_snapshot_staged(to, at, members);
        }
    }

    /// Advances the time by one millisecond.
    fn step(&mut self) {
        self.now += 1;
        let later = self.network.split_off(&(self.now + 1, 0));
        let arrived = std::mem::replace(&mut self.network, later);
        for (from, to, bytes) in arrived.into_values() {
            let is_cut = self.cut_off.contains(&from) || self.cut_off.contains(&to);
            let Some(there) = self
                .replicas
                .get_mut(&to)
                .filter(|there| there.is_up && !is_cut)
            else {
                continue;
            };
            let (_, message, _) = peer::decode(&bytes).unwrap();
            let _ = there.shard.step(self.now * 1_000_000, message, from as u32);
        }
        for node in 1..=NODES {
            self.turn(node);
        }
    }

    fn turn(&mut self, node: u64) {
        let now = self.now;
        let Some(one) = self.replicas.get_mut(&node).filter(|one| one.is_up) else {
            return;
        };
        if one.tick_at <= now {
            one.tick_at += TICK_MS;
            one.shard.tick(now * 1_000_000, TICK_NANOS);
        }
        if let Some((_, record, number)) = one.writing.take_if(|writing| writing.0 <= now) {
            one.log.push(record);
            one.shard.on_persisted(number);
        }
        one.shard.process_ready(Some(&mut one.record), one.number);
        if one.writing.is_none() && !one.record.is_empty() {
            let record = std::mem::take(&mut one.record);
            one.writing = Some((now + self.rng.u64(1..=self.sync_ms), record, one.number));
            one.number += 1;
        }
        while one.shard.next_committed().is_some() {
            one.shard.apply_entry(&mut |_, _, _| {}, &mut |_, _| {});
        }
        one.shard.advance_expiry();
        one.shard.announce(one.shard.applied().index);
        if one.shard.is_leader() {
            let term = one.shard.hard_state().term;
            let leader = *self.leaders.entry(term).or_insert(node);
            assert_eq!(leader, node, "term {term} has one leader");
        }
        let messages = one.shard.take_outbox();
        self.send_snapshots(node);
        for message in messages {
            let one = self.replicas.get_mut(&node).unwrap();
            if self.rng.u32(0..100) < self.lost {
                one.shard.report_unreachable(message.to);
                continue;
            }
            let mut bytes = Vec::new();
            peer::encode(0, &message, &mut bytes);
            self.order += 1;
            let at = now + self.rng.u64(0..3);
            let to = message.to >> 32;
            self.network.insert((at, self.order), (node, to, bytes));
        }
    }

    fn run_for(&mut self, ms: u64) {
        (0..ms).for_each(|_| self.step());
    }

    /// The node of the leader that all connected replicas agree on.
    fn leader(&self) -> Option<u64> {
        let here = |node: &&u64| !self.cut_off.contains(node);
        let up = self
            .replicas
            .iter()
            .filter(|(node, one)| one.is_up && here(node));
        let mut leaders: Vec<_> = up.map(|(_, one)| one.shard.leader()).collect();
        leaders.dedup();
        match leaders[..] {
            [Some(leader)] => Some(leader >> 32),
            _ => None,
        }
    }

    /// Runs until there is a leader; returns how long that took.
    fn elect(&mut self) -> u64 {
        let began = self.now;
        while self.leader().is_none() {
            self.step();
            assert!(self.now < began + 20_000, "no leader was elected");
        }
        self.now - began
    }

    /// Proposes a write on the leader; returns its index and term.
    fn write(&mut self, key: &str, value: &str) -> Option<(u64, u64)> {
        let leader = self.leader()?;
        let one = self.replicas.get_mut(&leader)?;
        let set = Set {
            value: value.as_bytes(),
            expiry: SetExpiry::Clear,
            condition: None,
            answer: SetAnswer::Silent,
        };
        let op = Op {
            db: 0,
            key: key.as_bytes(),
            action: Action::Set(set),
        };
        if !one.shard.is_leader() || !one.shard.has_earlier_terms() {
            return None;
        }
        self.order += 1;
        let at = Stamp {
            at_ms: self.now,
            mark: self.order,
        };
        one.shard
            .execute(&op, at, &mut Reply::discarded(&mut Vec::new()));
        one.shard
            .propose()
            .map(|entries| (entries.last, entries.term))
    }

    /// Stops a replica. Records that are being written are lost.
    fn kill(&mut self, node: u64) {
        self.replicas.get_mut(&node).unwrap().is_up = false;
    }

    /// Starts a replica from its persisted snapshot and records.
    fn start(&mut self, node: u64) {
        let one = self.replicas.get_mut(&node).unwrap();
        let mut recovery = match &one.snapshot {
            Some(snapshot) => snapshot.load(),
            None => Recovery::new(0, SEED),
        };
        for record in &one.log {
            for section in section::read(record).unwrap() {
                recovery.replay(&section, &mut |_, _| {}).unwrap();
            }
        }
        recovery.check().unwrap();
        one.shard = recovery.finish();
        (one.record, one.number, one.writing) = (Vec::new(), one.number + 1, None);
        (one.tick_at, one.is_up) = (self.now + TICK_MS, true);
    }

    /// Ends all failures, waits, and checks that all replicas are equal.
    fn end(&mut self) {
        (self.lost, self.cut_off) = (0, Vec::new());
        for node in 1..=NODES {
            if !self.replicas[&node].is_up {
                self.start(node);
            }
        }
        self.run_for(4_000);
        self.elect();
        self.run_for(1_000);
        let digests: Vec<(u64, u64)> = self
            .replicas
            .values()
            .map(|one| {
                (
                    one.shard.applied().index,
                    one.shard.store().digest(self.now),
                )
            })
            .collect();
        assert!(
            digests.windows(2).all(|pair| pair[0] == pair[1]),
            "{digests:?}"
        );
    }
}

#[test]
fn silent_replicas_cause_no_election_while_their_nodes_are_reported_busy() {
    for is_leader_busy in [true, false] {
        let mut world = World::new(1, 0);
        world.elect();
        world.run_for(1_000);
        let (leader, terms) = (world.leader().unwrap(), world.leaders.clone());
        let (busy, others): (Vec<u64>, Vec<u64>) =
            (1..=NODES).partition(|&node| (node == leader) == is_leader_busy);
        busy.iter().for_each(|&node| world.kill(node));
        for _ in 0..50 {
            for other in &others {
                let shard = &mut world.replicas.get_mut(other).unwrap().shard;
                busy.iter().for_each(|&node| shard.on_busy(node as u32));
            }
            world.run_for(TICK_MS);
        }
        assert_eq!((world.leader(), &world.leaders), (Some(leader), &terms));
        world.run_for(5_000);
        assert_ne!(
            world.leader(),
            Some(leader),
            "without reports, silence is a failure"
        );
    }
}

#[test]
fn leader_is_elected_within_2_s_and_replaced_within_1500_ms() {
    for seed in 0..20 {
        let mut world = World::new(seed, 0);
        let first = world.elect();
        assert!(
            first < 2_000,
            "seed {seed}: the first election took {first} ms"
        );
        world.run_for(1_000);
        let leader = world.leader().unwrap();
        world.kill(leader);
        let began = world.now;
        while world.leader().is_none_or(|new| new == leader) {
            world.step();
            assert!(
                world.now < began + 1_500,
                "seed {seed}: no leader replaced {leader}"
            );
        }
        world.start(leader);
        world.end();
    }
}

#[test]
fn replica_that_loads_a_snapshot_votes_but_does_not_campaign() {
    let value = "x".repeat(200_000);
    for seed in 0..6 {
        let mut world = World::new(seed, 0);
        world.keeps_snapshots_in_files = true;
        world.elect();
        let leader = world.leader().unwrap();
        let mut followers = (1..=NODES).filter(|&node| node != leader);
        let (loading, complete) = (followers.next().unwrap(), followers.next().unwrap());
        world.kill(loading);
        for round in 0..120 {
            world.write(&format!("k{}", round % 7), &value);
            world.run_for(20);
        }
        world.start(loading);
        world.run_for(2_000);
        assert!(world.replicas[&loading].shard.is_loading(), "seed {seed}");
        world.kill(leader);
        world.run_for(3_000);
        assert_eq!(world.leader(), Some(complete), "seed {seed}");
        let one = world.replicas.get_mut(&loading).unwrap();
        one.shard.on_loaded(one.snapshot.as_ref().unwrap().load());
        world.keeps_snapshots_in_files = false;
        world.end();
    }
}

#[test]
fn follower_that_lags_behind_the_log_receives_a_snapshot() {
    let value = "x".repeat(200_000);
    for seed in 0..10 {
        let mut world = World::new(seed, 0);
        world.elect();
        let away = world.leader().unwrap() % NODES + 1;
        world.kill(away);
        for round in 0..120 {
            world.write(&format!("k{}", round % 7), &format!("{round}{value}"));
            world.run_for(20);
        }
        world.start(away);
        world.run_for(1_000);
        assert!(world.sent > 0, "seed {seed}: no snapshot was necessary");
        let there = world.replicas[&away].shard.applied().index;
        assert!(
            there > 100,
            "seed {seed}: it has applied entry {there} only"
        );
        // The snapshot survives a restart.
        world.kill(away);
        world.start(away);
        let there = world.replicas[&away].shard.applied().index;
        assert!(there > 100, "seed {seed}: it restarts at entry {there}");
        for round in 0..20 {
            world.write(&format!("k{}", round % 7), &format!("{round}"));
            world.run_for(20);
        }
        world.end();
    }
}

#[test]
fn committed_writes_survive_crashes_partitions_and_message_loss() {
    for seed in 0..40 {
        println!("seed {seed}");
        let mut world = World::new(seed, 5);
        let mut committed: BTreeMap<String, String> = BTreeMap::new();
        let mut pending: Vec<(u64, u64, String, String)> = Vec::new();
        for round in 0..1_500 {
            match world.rng.u32(0..200) {
                0 => {
                    let node = world.rng.u64(1..=NODES);
                    if world.replicas.values().filter(|one| one.is_up).count() > 2 {
                        world.kill(node);
                    }
                }
                1..4 => {
                    let down = world.replicas.iter().find(|(_, one)| !one.is_up);
                    if let Some(node) = down.map(|(&node, _)| node) {
                        world.start(node);
                    }
                }
                4 => world.cut_off = vec![world.rng.u64(1..=NODES)],
                5..8 => world.cut_off.clear(),
                _ => {}
            }
            let (key, value) = (format!("k{}", round % 50), round.to_string());
            if let Some((index, term)) = world.write(&key, &value) {
                pending.push((index, term, key, value));
            }
            world.run_for(20);
            // An entry that the leader of its term has applied is committed.
            pending.retain(|(index, term, key, value)| {
                let leads = |one: &&Replica| one.is_up && one.shard.is_leader();
                let leader = world.replicas.values().filter(leads);
                let done = leader.filter(|one| one.shard.hard_state().term == *term);
                let is_done = done.clone().any(|one| one.shard.applied().index >= *index);
                if is_done {
                    committed.insert(key.clone(), value.clone());
                }
                !is_done
            });
        }
        world.end();
        assert!(
            committed.len() > 20,
            "seed {seed}: only {} writes",
            committed.len()
        );
        for one in world.replicas.values() {
            for (key, value) in &committed {
                let entry = one.shard.lookup(0, key.as_bytes(), world.now).unwrap();
                let found: u64 = std::str::from_utf8(entry.read().value)
                    .unwrap()
                    .parse()
                    .unwrap();
                assert!(
                    found >= value.parse().unwrap(),
                    "seed {seed}: {key} has an older value"
                );
            }
        }
    }
}
